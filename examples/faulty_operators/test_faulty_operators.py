"""Each kind of fault reveals the bug of one operator, and no fault breaks the corrected forms.

pytest faulty_operators                one bug
pytest faulty_operators -m repeated    the other bugs; each corrected form and each replay ten times
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from apiserver import LocalCluster

HERE = Path(__file__).parent
PATIENCE_S = 3
"""These operators retry after 0.1 s, so a run that stays wrong need not wait for long."""
REPETITIONS = 10

pytestmark = pytest.mark.kube(nodes=1, apply=[HERE / "site-crd.yaml"])


def create(kube: LocalCluster) -> None:
    kube.apply(HERE / "site.yaml")
    kube.wait("site/blog", "Ready")


def create_and_delete(kube: LocalCluster) -> None:
    create(kube)
    kube.delete("site/blog")


def create_and_upgrade(kube: LocalCluster) -> None:
    create(kube)
    kube.patch("site/blog", {"spec": {"image": "nginx:1.29"}})
    kube.wait("site/blog", lambda site: site["status"]["observedGeneration"] == 2)


class Bug(NamedTuple):
    """An operator, the scenario and the id of a run that show its bug, and what the alarm or the warning says."""

    module: str
    scenario: Callable[[LocalCluster], None]
    run_id: str
    verdict: str
    symptom: str

    def explore(self, kube: LocalCluster, form: str, **options):
        return kube.explore(self.scenario, operator=[sys.executable, HERE / f"{self.module}.py", form], **options)

    def assert_found(self, kube: LocalCluster, **options) -> None:
        result = self.explore(kube, "faulty", patience_s=PATIENCE_S, check=False, **options)
        [run] = [each for each in result.runs if each.fault.id == self.run_id]
        assert run.verdict == self.verdict
        assert self.symptom in "\n".join(run.symptoms)


WRONG, FAILED, WARNING = "wrong state", "scenario failed", "warning"
ROUTE = "409:update:configmaps:routes:data.blog=hash-5943@1:1"
BUGS = [
    Bug("crash", create, "kill:create:secrets:blog:1", WRONG, "configmap/blog is missing"),
    Bug("lost_response", create, "lost-response:create:secrets:blog-database:1", WRONG, "password does not match"),
    Bug("server_error", create_and_delete, "500:delete:configmaps:blog:1", WRONG, "configmap/blog remains"),
    Bug("rate_limit", create, "429:create:configmaps:blog:1", FAILED, "site/blog"),
    Bug("conflict", create, ROUTE, WRONG, "configmap/routes: data is missing"),
    Bug("stale_cache", create, "stale-cache:create:pods:blog-%:1:pods", WARNING, "created once too often"),
    Bug("downtime", create_and_delete, "down:step:2", WRONG, "service/blog remains"),
    Bug("expired_watch", create, "expired:step:1", FAILED, "site/blog"),
    Bug("stale_restart", create_and_upgrade, "stale-restart:delete:pods:blog:1", WRONG, "pod/blog was deleted twice"),
]
ALL = [pytest.param(bug, id=bug.module) for bug in BUGS]
ONE_IS_QUICK = [ALL[0], *(pytest.param(bug, id=bug.module, marks=pytest.mark.repeated) for bug in BUGS[1:])]
REPEATED = [pytest.param(number, marks=pytest.mark.repeated) for number in range(1, REPETITIONS + 1)]


@pytest.mark.parametrize("bug", ONE_IS_QUICK)
def test_its_kind_of_fault_reveals_the_bug(kube, bug):
    bug.assert_found(kube, faults=[bug.run_id.partition(":")[0]])


@pytest.mark.parametrize("bug", ALL)
@pytest.mark.parametrize("repetition", REPEATED)
def test_no_fault_breaks_the_corrected_form(kube, bug, repetition):
    bug.explore(kube, "corrected")


@pytest.mark.parametrize("bug", ALL)
@pytest.mark.parametrize("repetition", REPEATED)
def test_a_replay_gives_the_same_verdict(kube, bug, repetition):
    bug.assert_found(kube, only=bug.run_id)
