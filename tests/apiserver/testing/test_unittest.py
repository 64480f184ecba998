"""ClusterTestCase fails the test that deserves it, once, and no other."""

from __future__ import annotations

import unittest
from contextlib import suppress

import pytest

from apiserver import LocalCluster, StatusError
from kvcluster import Cluster, ClusterTestCase
from tests.helpers.builders import pod


def list_failed(case: type[unittest.TestCase]) -> list[str]:
    result = unittest.TestResult()
    unittest.defaultTestLoader.loadTestsFromTestCase(case).run(result)
    assert not result.errors
    assert not result.unexpectedSuccesses
    return [test.id().rpartition(".")[2] for test, _ in result.failures]


def test_only_a_test_that_passes_is_checked():
    class Tests(ClusterTestCase, unittest.IsolatedAsyncioTestCase):
        def setUp(self):
            self.enterContext(self.enter_cluster(Cluster()).fail())
            if self.id().endswith("in_setup"):
                self.skipTest("a tool is missing")

        def test_broken(self):
            self.fail()

        @unittest.expectedFailure
        def test_expected(self):
            pass

        async def test_skipped(self):
            self.skipTest("a tool is missing")

        def test_skipped_in_setup(self):
            pass

        async def test_unused(self):
            pass

    assert list_failed(Tests) == ["test_broken", "test_unused"]


@pytest.mark.logs_errors("the on_logs callback failed")
def test_a_callback_that_raises_fails_its_test(monkeypatch):
    monkeypatch.delenv("PYTEST_CURRENT_TEST")

    class Tests(ClusterTestCase):
        def test_typo(self):
            kube = self.enter_cluster(LocalCluster())
            kube.pods().on_logs(lambda pod, container: pod["missing"])
            kube.create(pod("web"))
            kube.wait("pod/web", "Running")
            with suppress(StatusError):
                kube.logs("web")

    assert list_failed(Tests) == ["test_typo"]


def test_a_skipped_subtest_excuses_only_its_own_faults():
    class Tests(ClusterTestCase):
        def setUp(self):
            self.etcd = self.enter_cluster(Cluster())

        def test_skipped(self):
            with self.subTest("skipped"):
                self.etcd.fail()
                self.enter_cluster(Cluster()).fail()
                self.skipTest("a tool is missing")

        def test_unused(self):
            with self.subTest(row=1):
                self.etcd.fail()
            with self.subTest(row=2):
                self.skipTest("a tool is missing")

    assert list_failed(Tests) == ["test_unused"]
