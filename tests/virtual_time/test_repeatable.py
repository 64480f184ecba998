"""Promise 5: the phases of periods, such as those of heartbeats and resyncs, do not depend on earlier tests."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from apiserver import LocalCluster
from tests.apiserver.pytest_plugin.runs import run_pytest
from tests.helpers import builders

STEP_S = 0.25


def measure_s(kube: LocalCluster, has_happened: Callable[[], object]) -> float:
    began_s = kube.now_s()
    while not has_happened():
        assert kube.now_s() - began_s < 60
        kube.advance(STEP_S)
    return kube.now_s() - began_s


def lose_a_node(kube: LocalCluster) -> float:
    kube.advance(25)
    kube.node("node-0").fail()
    kube.advance(39)
    return measure_s(kube, lambda: kube.get("node/node-0")["spec"].get("taints"))


def bind_a_late_volume(kube: LocalCluster) -> float:
    kube.apply(builders.pvc("data", storageClassName=""))
    kube.advance(12)
    kube.apply(builders.pv("disk", hostPath={"path": "/data"}))
    return measure_s(kube, lambda: kube.get("pvc/data")["status"]["phase"] == "Bound")


@pytest.mark.parametrize("scenario", [lose_a_node, bind_a_late_volume])
def test_an_earlier_test_shifts_no_period(scenario: Callable[[LocalCluster], float]):
    with LocalCluster(time="manual", delays="realistic") as kube:
        first_s = scenario(kube)
        kube.advance(0.4)
        kube.reset()
        assert scenario(kube) == pytest.approx(first_s, abs=1e-5)


SHARED_CLUSTER = """
import pytest

from tests.virtual_time.test_repeatable import lose_a_node

durations_s = []


@pytest.fixture(scope="session")
def kube_arguments():
    return {"time": "manual"}


@pytest.fixture(scope="session")
def installed(kube_session):
    kube_session.advance(3)


@pytest.mark.parametrize("position", [1, 2])
def test_a_node_is_lost(installed, kube, position):
    durations_s.append(lose_a_node(kube))
    assert durations_s[-1] == pytest.approx(durations_s[0], abs=1e-5)
"""


def test_the_first_test_of_a_shared_cluster_is_like_the_next(tmp_path: Path):
    report = run_pytest(tmp_path, SHARED_CLUSTER, "-p", "no:randomly")
    assert "2 passed" in report, report
