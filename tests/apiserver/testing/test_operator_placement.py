"""The tables of the decisions which pod the operator's process takes, and when it leaves that pod."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from apiserver.nodes.pods.running_containers import MIN_GRACE_S
from apiserver.testing.operator.placement import (
    DRAIN_ADVICE,
    Candidate,
    Place,
    View,
    choose_candidate,
    choose_departure,
    explain_missing_pod,
)
from tests.helpers.builders import pod

STAYS = "stays"
KILLED_AT_ONCE = None


def build_deployment(replicas: int = 1, uid: str = "first", **status: Any) -> dict[str, Any]:
    return {"metadata": {"uid": uid}, "spec": {"replicas": replicas}, "status": status}


def build_candidate(name: str, *, is_running: bool = True, is_current: bool = True, year: int = 2025) -> Candidate:
    return Candidate(pod(name, metadata={"creationTimestamp": f"{year}-01-01T00:00:00Z"}), {}, is_running, is_current)


DEPLOYMENT = build_deployment()
FREE, PENDING = build_candidate("free"), build_candidate("pending", is_running=False)
OLD_TEMPLATE = build_candidate("old", is_current=False, year=2026)


@pytest.mark.parametrize(
    ("candidates", "must_run", "name"),
    [
        pytest.param([], False, None, id="no pod"),
        pytest.param([PENDING], False, "pending", id="a pending pod is better than none"),
        pytest.param([PENDING], True, None, id="but not for the successor of a running one"),
        pytest.param([PENDING, OLD_TEMPLATE], False, "old", id="running counts most"),
        pytest.param([OLD_TEMPLATE, FREE], True, "free", id="then the template"),
        pytest.param([FREE, build_candidate("a", year=2026)], True, "a", id="then the age"),
    ],
)
def test_the_pod_that_a_block_takes(candidates: list[Candidate], must_run: bool, name: str | None):
    for order in (candidates, candidates[::-1]):
        chosen = choose_candidate(order, must_run=must_run)
        assert (chosen and chosen.pod["metadata"]["name"]) == name


UNSCHEDULED = Place("p", "uid", "first", grace_s=30, had_replicas=True)
RUNNING = replace(UNSCHEDULED, node="node-0", has_run=True)
INVENTED = replace(UNSCHEDULED, uid=None)
LIVE = pod(status={"phase": "Running"})
DELETING = pod(metadata={"deletionTimestamp": "2025-01-01T00:00:00Z"}, status={"phase": "Running"})
EVICTED = pod(status={"phase": "Failed"})


def row(name: str, place: Place, outcome: object, deployment: Any = DEPLOYMENT, **view: Any) -> Any:
    return pytest.param(place, View(deployment, **view), outcome, id=name)


@pytest.mark.parametrize(
    ("place", "view", "outcome"),
    [
        row("a running pod", RUNNING, STAYS, pod=LIVE, is_node_working=True, candidates=[FREE]),
        row("an orphaned pod", RUNNING, STAYS, None, pod=LIVE, is_node_working=True),
        row("a preStop hook", RUNNING, STAYS, pod=DELETING, is_node_working=True),
        row("the node's SIGTERM", RUNNING, 7, pod=DELETING, is_node_working=True, signaled_grace_s=7),
        row("the node's eviction", RUNNING, 0, pod=LIVE, is_node_working=True, signaled_grace_s=0),
        row("a pod that has failed without a signal", RUNNING, 30, pod=EVICTED, is_node_working=True),
        row("a forced deletion", RUNNING, MIN_GRACE_S, is_node_working=True),
        row("which shortens a stop", RUNNING, MIN_GRACE_S, is_node_working=True, signaled_grace_s=30),
        row("a failed node", RUNNING, KILLED_AT_ONCE, pod=LIVE),
        row("whose pod is evicted", RUNNING, KILLED_AT_ONCE, pod=DELETING, candidates=[PENDING]),
        row("or deleted by force", RUNNING, KILLED_AT_ONCE),
        row("a node that fails after its SIGTERM", RUNNING, KILLED_AT_ONCE, pod=DELETING, signaled_grace_s=7),
        row("an unscheduled pod", UNSCHEDULED, STAYS, pod=pod(), candidates=[FREE]),
        row("which is deleted", UNSCHEDULED, 30),
        row("or only kept by a finalizer", UNSCHEDULED, 30, pod=DELETING),
        row("an invented pod", INVENTED, STAYS, candidates=[FREE]),
        row("without its Deployment", INVENTED, 30, None),
        row("with another of that name", INVENTED, 30, build_deployment(uid="second")),
        row("scaled down to 0", INVENTED, 30, build_deployment(0)),
        row("at 0 from the start", replace(INVENTED, had_replicas=False), STAYS, build_deployment(0)),
    ],
)
def test_when_the_process_leaves_and_with_which_grace_period(place: Place, view: View, outcome: object):
    departure = choose_departure(place, view)
    assert (STAYS if departure is None else departure.grace_s) == outcome


def waiting_for(node: str = "", **status: Any) -> View:
    waiting = {**PENDING.pod, "spec": {"nodeName": node}, "status": status}
    return View(DEPLOYMENT, [PENDING._replace(pod=waiting)])


CORDONED = {"type": "PodScheduled", "status": "False", "message": "1 node(s) were unschedulable."}
QUOTA = {"type": "ReplicaFailure", "status": "True", "message": "exceeded quota"}
PULLING = {"name": "proxy", "state": {"waiting": {"reason": "ErrImagePull", "message": "not found"}}}


@pytest.mark.parametrize(
    ("view", "ending"),
    [
        (View(None), "ops/web does not exist."),
        (View(build_deployment(0)), "ops/web has 0 replicas."),
        (View(build_deployment(conditions=[QUOTA])), "cannot create a pod: exceeded quota."),
        (View(DEPLOYMENT), "nor taken by another block."),
        (waiting_for(), "it is not scheduled."),
        (waiting_for(conditions=[CORDONED]), f"were unschedulable. {DRAIN_ADVICE}"),
        (waiting_for("node-0"), "it is starting on the node node-0."),
        (waiting_for("node-0", phase="Running"), "its node node-0 has failed."),
        (waiting_for("node-0", containerStatuses=[PULLING]), "proxy waits with the reason ErrImagePull (not found)."),
    ],
)
def test_what_the_next_pod_is_waiting_for(view: View, ending: str):
    assert explain_missing_pod("ops/web", view).endswith(ending)
