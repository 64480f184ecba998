"""Promise 5: the phases of periods, such as those of heartbeats and resyncs, do not depend on earlier tests."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from apiserver import LocalCluster
from apiserver.testing.access import backend_of, thread_of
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
    kube_session.apply(POD)
    kube_session.advance(SETUP_S)


@pytest.mark.parametrize("position", [1, 2])
def test_a_node_is_lost(installed, kube, position):
    durations_s.append(lose_a_node(kube))
    assert durations_s[-1] == pytest.approx(durations_s[0], abs=1e-5)
"""


@pytest.mark.parametrize("setup_s", [0, 3])
def test_the_first_test_of_a_shared_cluster_is_like_the_next(tmp_path: Path, setup_s: float):
    report = run_pytest(tmp_path, f"{SHARED_CLUSTER}\nSETUP_S = {setup_s}", "-p", "no:randomly")
    assert "2 passed" in report, report


RESTORES = """
from apiserver.testing.local_backend.snapshots import ClusterSnapshots

restores = []


@pytest.fixture(scope="session")
def kube_arguments():
    return {"time": "manual", "nodes": 0}


@pytest.fixture(scope="session", autouse=True)
def count_restores():
    async def reset(snapshots):
        restores.append("reset")
        await snapshots.restore(snapshots.baseline)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ClusterSnapshots, "reset", reset)
        yield


@pytest.fixture(scope="session")
def watch(kube_session):
    with urlopen(kube_session.url + "/api/v1/secrets?watch=true") as response:
        yield response


@pytest.fixture(scope="class")
def unrelated():
    pass


@pytest.fixture(scope="class")
def advancing_afterward(kube_session):
    yield
    kube_session.advance(3)


def test_the_first_test_keeps_a_watch_if_no_time_has_passed(watch, kube):
    kube.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}})
    assert json.loads(watch.readline())["type"] == "ADDED"


class TestWithOtherFixtures:
    def test_they_cost_no_restore(self, unrelated, advancing_afterward, kube):
        assert len(restores) == 1


def test_a_test_without_the_cluster_costs_none(request):
    assert len(restores) == 2


def test_the_next_test_with_the_cluster_begins_with_one(kube_session):
    assert len(restores) == 3
"""


def test_a_shared_cluster_is_restored_before_a_test_only_if_its_periods_have_shifted(tmp_path: Path):
    report = run_pytest(tmp_path, RESTORES, "-p", "no:randomly")
    assert "4 passed" in report, report


FAILING_RESTORE = """
from apiserver.testing.local_backend.operators import Operators


@pytest.fixture(scope="session")
def kube_arguments():
    return {"time": "manual", "nodes": 0}


@pytest.fixture(scope="session")
def exited_operator(kube_session):
    async def report_once(operators):
        patch.undo()
        raise AssertionError("the operator has exited")

    kube_session.advance(3)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Operators, "close_for_restore", report_once)
        yield


def test_first(exited_operator, kube):
    pass


def test_second(exited_operator, kube):
    pass
"""


def test_a_failure_of_the_restore_before_a_test_is_reported_once(tmp_path: Path):
    report = run_pytest(tmp_path, FAILING_RESTORE, "-p", "no:randomly")
    assert "the operator has exited" in report and "2 passed, 1 error" in report, report


def test_the_latency_of_a_change_passes_no_deadline():
    with LocalCluster(time="manual", delays="realistic") as kube:
        kube.apply(builders.pod("p", containers=[builders.container(command=["sleep", "30"])], restartPolicy="Never"))
        kube.advance(5)
        fired = []
        thread_of(kube).run(backend_of(kube).clock.call_later, 0.01, fired.append, True)
        kube.patch("pod/p", {"metadata": {"labels": {"touched": "yes"}}})
        kube.settle()
        assert not fired
        kube.advance(0.01)
        assert fired
