"""A test does not pass in silence if a check in its callback has failed, or if the outcome of a Job was assumed."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.apiserver.pytest_plugin.runs import run_pytest

CALLBACKS = """
import asyncio
from apiserver import LocalCluster, StatusError
from apiserver.controllers import Controller
from apiserver.scheduler import SchedulerConfig

def by_assert(*_):
    assert False, "the check of the test"

def by_fail(*_):
    pytest.fail("the check of the test")

def by_another_error(*_):
    raise OSError("a simulated failure")

def build_controller(place, check):
    class Checker(Controller):
        def __init__(self, context):
            super().__init__(context)
            context.informers.informer("pods").add_handler(on_add=check if place == "handler" else self.enqueue)

        async def reconcile(self, key):
            if place == "timer":
                asyncio.get_running_loop().call_soon(check)
            elif place == "task group":
                async def run():
                    check()
                async with asyncio.TaskGroup() as group:
                    group.create_task(run())
            else:
                check()
    return Checker

def build_scheduler(place, check):
    async def check_later(*_):
        check()
    plugin = type("Checker", (), {"name": "Checker", place: check_later if place == "pre_bind" else check})
    return SchedulerConfig(plugins=[plugin()])

@pytest.mark.parametrize("check", [by_assert, by_fail, by_another_error])
@pytest.mark.parametrize("place", ["reconcile", "handler", "timer", "task group", "filter", "pre_bind"])
def test_component(place, check):
    arguments = {"controllers": ["*", build_controller(place, check)]}
    if place in ("filter", "pre_bind"):
        arguments = {"scheduler": build_scheduler(place, check)}
    with LocalCluster(time="manual", **arguments) as kube:
        kube.apply(POD)
        kube.advance(0.1)

@pytest.mark.parametrize("check", [by_assert, by_fail, by_another_error])
def test_log_handler(kube_session, check):
    kube_session.pods().on_logs(check)
    kube_session.apply(POD)
    kube_session.wait("pod/web", "Ready")
    with pytest.raises(StatusError):
        kube_session.logs("pod/web")

@pytest.mark.kube(time="manual", controllers=["*", build_controller("reconcile", by_assert)])
def test_later_error(kube):
    kube.apply(POD)
    kube.advance(0.1)
    raise TimeoutError("the consequence")
"""

JOBS = """
from apiserver import LocalCluster

SPEC = {"restartPolicy": "Never", "containers": [{"name": "c", "image": "busybox", "command": ["./check"]}]}
JOB = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "smoke"}, "spec": {"template": {"spec": SPEC}}}

@pytest.fixture(scope="session")
def kube_arguments():
    return {"time": "auto"}

def run_job(kube):
    kube.apply(JOB)
    kube.wait("job/smoke", "Complete")
    kube.delete("job/smoke")

def test_assumed(kube):
    run_job(kube)

def test_assumed_before_a_reset(kube):
    run_job(kube)
    kube.reset()

def test_assumed_in_own_cluster():
    with LocalCluster(time="auto") as kube:
        run_job(kube)

@pytest.mark.parametrize("attempt", [1, 2])
def test_assumed_in_session(kube_session, attempt):
    run_job(kube_session)

def test_only_a_server(kube_session):
    kube_session.apply(POD)
    kube_session.wait("pod/web", "Ready")

def test_stated(kube):
    kube.pods().finish()
    run_job(kube)
"""


def list_tests(report: str, outcome: str) -> set[str]:
    return set(re.findall(rf"^{outcome} \S*::(\w+(?:\[.*?\])?)", report, re.MULTILINE))


@pytest.mark.logs_errors("test_suite.py")
def test_a_failed_check_in_any_callback_fails_its_test_and_no_other(tmp_path: Path):
    report = run_pytest(tmp_path, CALLBACKS, "-rA", "--tb=native", "--show-capture=no")
    passed, failed = list_tests(report, "PASSED"), list_tests(report, "FAILED")
    assert (len(passed), len(failed), list_tests(report, "ERROR")) == (7, 15, set()), report
    assert all("by_another_error" in name for name in passed)
    assert report.count("This check has failed in a callback") >= 14
    assert "Before this error, a check had failed in a callback" in report


def test_a_passed_test_is_warned_of_an_assumed_success(tmp_path: Path):
    report = run_pytest(tmp_path, JOBS, "-rA", "--tb=native", "-W", "error::apiserver.AssumedOutcomeWarning")
    assert list_tests(report, "PASSED") == {"test_only_a_server", "test_stated"}, report
    assert (len(list_tests(report, "FAILED")), list_tests(report, "ERROR")) == (5, set())
    assert "container c: `./check` succeeds" in report
