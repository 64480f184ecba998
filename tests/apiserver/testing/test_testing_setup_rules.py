"""Rules that only set a test up, and the control row of a parametrized test, need no effect."""

from __future__ import annotations

from urllib.request import urlopen

import pytest

from apiserver import LocalCluster
from kvcluster import Cluster
from kvcluster.support.faults import ledger
from tests.builders import pod

pytestmark = pytest.mark.filterwarnings("error:the rule")


@pytest.fixture
def with_defaults():
    with LocalCluster() as kube, kube.pods().keep_running():
        kube.pods(name="task").finish()
        yield kube


def test_the_rules_of_a_fixture_need_no_pod(with_defaults):
    assert with_defaults.list("pods") == []


@pytest.mark.parametrize("method", ["finish", "keep_running"])
def test_a_rule_of_the_body_warns_if_it_matched_no_pod(method, monkeypatch):
    monkeypatch.setattr(ledger, "GRACE_S", 0)
    with pytest.warns(UserWarning, match="name misspelled matched no pod"), LocalCluster() as kube:
        getattr(kube.pods(name="misspelled"), method)().end()
        getattr(kube.pods(name="other"), method)(optional=True)
        kube.reset()


def test_a_control_row_does_nothing_in_kubernetes():
    with LocalCluster(time="manual") as kube:
        kube.fail(503, times=0)
        kube.delay(0)
        kube.delay(0, verb="delete")
        kube.delay_watches(0)
        kube.pods().crash_loop(times=0)
        kube.pods().slow_start(0)
        kube.create(pod("web"))
        kube.wait("pod/web", "Ready")
        urlopen(f"{kube.url}/api/v1/pods").close()


def test_a_control_row_needs_no_request_in_the_store():
    with Cluster() as etcd, etcd.fail(times=0), etcd.delay(0):
        pass
