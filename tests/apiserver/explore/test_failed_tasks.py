"""An exploration has no verdict if one of our own tasks failed."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster
from apiserver.explore.explorer import Explorer
from apiserver.testing.access import thread_of
from kvcluster.support.concurrency.failed_checks import TaskFailedError, report_bug


@pytest.mark.logs_errors("the task 'planted' failed")
@pytest.mark.parametrize("place", ["explorer", "cluster"])
def test_a_bug_that_does_not_end_the_runs_fails_the_exploration(monkeypatch: pytest.MonkeyPatch, place: str):
    async def report() -> None:
        report_bug("planted", KeyError())

    async def run(*_: object) -> None:
        if place == "explorer":
            await report()
        else:
            await thread_of(kube).run_from_loop(report)

    monkeypatch.setattr(Explorer, "run", run)
    with LocalCluster(nodes=0) as kube, pytest.raises(TaskFailedError, match="planted"):
        kube.explore(lambda kube: None, operator=["true"])
