"""The mocks of a test do not reach the cluster: it works and keeps its timeouts, or it fails with a clear error."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.apiserver.pytest_plugin.runs import run_pytest_process
from tests.helpers.repetitions import slow_after

# In a process of its own, our modules are first imported while a mock is active.
SUITE = """
import time
from unittest import mock

REAL_YEAR = time.gmtime().tm_year

def patch_time():
    return mock.patch.multiple(time, time=lambda: 1e9, monotonic=lambda: 1e9, sleep=mock.Mock())

MOCKS = {
    "freezegun": lambda: pytest.importorskip("freezegun").freeze_time("2001-02-03"),
    "time_machine": lambda: pytest.importorskip("time_machine").travel(1e9, tick=False),
    "asyncio.sleep": lambda: mock.patch("asyncio.sleep", mock.AsyncMock()),
    "time": patch_time,
}

@pytest.mark.kube(authorization="RBAC")
@pytest.mark.parametrize(("name", "is_first"), CASES)
def test_with_a_mock(request, name, is_first):
    if not is_first:
        request.getfixturevalue("kube"), request.getfixturevalue("etcd")
    with MOCKS[name]():
        kube, etcd = request.getfixturevalue("kube"), request.getfixturevalue("etcd")
        kube.apply(POD)
        created = kube.wait("pod/web", "Ready")["metadata"]["creationTimestamp"]
        assert int(created[:4]) - REAL_YEAR in (0, 1)
        kube.settle()
        with kube.env(service_account="default/default"):  # it needs a valid certificate and a valid token
            asyncio.run(list_pods(kube))
        for block in (
            lambda: kube.wait("pod/web", "deleted", timeout_s=0.02),
            lambda: kube.wait("site/blog", timeout_s=0.02),
            lambda: kube.requests.wait(verb="deletecollection", timeout_s=0.02),
            lambda: kube.hang(user="nobody", optional=True).wait(timeout_s=0.02),
        ):
            with pytest.raises(TimeoutError):
                block()
        kube.reset()
        etcd.put("greeting", "hello")

async def list_pods(kube):
    from apiserver import StatusError

    async with kube.client() as client:
        with pytest.raises(StatusError, match='User "system:serviceaccount:default:default" cannot list'):
            await client.list_all("pods")
"""
MOCKS = ("freezegun", "time_machine", "asyncio.sleep", "time")


@pytest.mark.parametrize("count", slow_after(1, [1, len(MOCKS)]))
@pytest.mark.parametrize("first", MOCKS)
def test_mocks_of_time_and_sleep_change_nothing(tmp_path: Path, first: str, count: int):
    """The first mock is active when the cluster starts. The next `count` mocks begin while a cluster runs."""
    later = (2 * MOCKS)[MOCKS.index(first) + 1 :][:count]
    cases = [(first, True), *((name, False) for name in later)]
    report = run_pytest_process(tmp_path, f"import asyncio\nCASES = {cases}\n{SUITE}", "-p", "no:randomly")
    assert f"{len(cases)} passed" in report, report


def test_pyfakefs_is_a_clear_error_unless_it_is_paused(tmp_path: Path):
    suite = """
pytest_plugins = ["pyfakefs.pytest_plugin"]

def test_kube_after_fs(fs, kube): ...

def test_etcd_after_fs(fs, etcd): ...

def test_active(kube, fs):
    kube.apply(POD)

def test_paused(kube, fs):
    fs.pause()
    kube.apply(POD)
    kube.wait("pod/web", "Running")
    fs.resume()

def test_later(kube):
    kube.apply(POD)
    kube.wait("pod/web", "Running")
"""
    report = run_pytest_process(tmp_path, suite, "-p", "no:randomly", "--tb=line")
    assert "1 failed, 2 passed, 2 errors" in report, report
    assert report.count("RuntimeError: pyfakefs is active") >= 3, report
