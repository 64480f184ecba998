"""The tables of the decisions which pod the operator's process takes, and when it leaves that pod."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from apiserver.nodes.pods.running_containers import MIN_GRACE_S
from apiserver.testing.operator.placement import (
    DRAIN_ADVICE,
    NODE_ADVICE,
    REVISION,
    Candidate,
    Place,
    Step,
    Tenant,
    View,
    build_view,
    choose_candidate,
    choose_departure,
    choose_move,
    choose_step,
    expects_process,
    explain_absence,
    explain_missing_pod,
    find_pod_on_failed_node,
    is_rollout_unchecked,
    is_stranded,
    is_stuck_on_failed_node,
    must_reserve,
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
STARTING = build_candidate("starting", is_running=False)
STARTING.pod["spec"]["nodeName"] = "node-1"
LOST = build_candidate("lost", is_running=False, year=2026)._replace(is_on_failed_node=True)
LOST.pod["spec"]["nodeName"] = "node-0"


@pytest.mark.parametrize(
    ("candidates", "must_run", "name"),
    [
        pytest.param([], False, None, id="no pod"),
        pytest.param([PENDING], False, "pending", id="a pending pod is better than none"),
        pytest.param([PENDING], True, None, id="but not for the successor of a running one"),
        pytest.param([PENDING, OLD_TEMPLATE], False, "old", id="running counts most"),
        pytest.param([OLD_TEMPLATE, FREE], True, "free", id="then the template"),
        pytest.param([FREE, build_candidate("a", year=2026)], True, "a", id="then the age"),
        pytest.param([LOST], False, None, id="never a pod on a failed node"),
        pytest.param([LOST, STARTING], False, "starting", id="even if it is the newest"),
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


# ---- further pods ----


def build_owned_pod(template_hash: str, *, owner: str = "web", is_ready: bool = False, **metadata: Any) -> Any:
    reference = {"name": f"{owner}-{template_hash}", "uid": template_hash, "controller": True}
    metadata = {
        "uid": f"pod-{template_hash}",
        "namespace": "ops",
        "creationTimestamp": "2025-01-01T00:00:00Z",
        "labels": {"pod-template-hash": template_hash},
        "ownerReferences": [reference],
        **metadata,
    }
    conditions = [{"type": "Ready", "status": str(is_ready)}]
    return pod(template_hash, metadata=metadata, status={"phase": "Running", "conditions": conditions})


OLD, NEW = Candidate(build_owned_pod("old"), {}, True, False), Candidate(build_owned_pod("new"), {}, True, True)
LEAVING = Tenant("new", is_leaving=True)


@pytest.mark.parametrize(
    ("tenants", "candidates", "name"),
    [
        pytest.param([], [OLD], "old", id="a block without a pod takes any"),
        pytest.param([Tenant("new")], [OLD, NEW], None, id="a current pod is not replaced"),
        pytest.param([Tenant("old")], [OLD, NEW], "new", id="an older template is"),
        pytest.param([Tenant("older")], [OLD], None, id="but only by the present one"),
        pytest.param([Tenant("old")], [NEW._replace(is_running=False)], None, id="and only by a running pod"),
        pytest.param([Tenant("old"), Tenant("new")], [NEW], None, id="one successor is enough"),
        pytest.param([LEAVING], [OLD], "old", id="any template replaces a deleted pod"),
        pytest.param([Tenant(None)], [NEW], None, id="an invented pod is not replaced"),
    ],
)
@pytest.mark.parametrize("may_overlap", [True, False])
def test_the_further_pod_of_a_block(
    tenants: list[Tenant], candidates: list[Candidate], name: str | None, may_overlap: bool
):
    move = choose_move(tenants, View(DEPLOYMENT, candidates), must_run=False, may_overlap=may_overlap)
    assert (move and move.candidate.pod["metadata"]["name"]) == name
    assert move is None or move.must_stop_first == (bool(tenants) and not may_overlap)


@pytest.mark.parametrize(
    ("free_pod", "tenants", "has_lost_process", "expected"),
    [
        pytest.param(NEW.pod, [Tenant("old")], False, True, id="the new pod of a rollout"),
        pytest.param(NEW.pod, [LEAVING], False, True, id="the replacement of a deleted pod"),
        pytest.param(NEW.pod, [Tenant("new")], False, False, id="a second replica"),
        pytest.param(OLD.pod, [Tenant("new")], False, False, id="an outdated pod, which the block would never take"),
        pytest.param(build_owned_pod("new", is_ready=True), [], False, False, id="a pod that is ready already"),
        pytest.param(build_owned_pod("new", is_ready=True), [], True, True, id="unless its process was lost"),
        pytest.param(build_owned_pod("new", owner="db"), [], False, False, id="another Deployment"),
        pytest.param(build_owned_pod("new", namespace="other"), [], False, False, id="another namespace"),
        pytest.param(
            build_owned_pod("new", deletionTimestamp="2025-01-01T00:00:00Z"), [], False, False, id="a deleted pod"
        ),
    ],
)
def test_which_free_pods_do_not_become_ready(
    free_pod: Any, tenants: list[Tenant], has_lost_process: bool, expected: bool
):
    view = View({"metadata": {"namespace": "ops", "name": "web"}}, outdated_hashes=frozenset(["old"]))
    assert must_reserve(free_pod, tenants, view, has_lost_process=has_lost_process) == expected


@pytest.mark.parametrize(("observed_generation", "current", "outdated"), [(2, ["new"], {"old"}), (1, [], set())])
def test_no_template_is_current_or_outdated_until_the_controller_has_seen_the_change(
    observed_generation: int, current: list[str], outdated: set[str]
):
    def build_replica_set(template_hash: str, revision: str) -> Any:
        metadata = {
            "uid": template_hash,
            "labels": {"pod-template-hash": template_hash},
            "annotations": {REVISION: revision},
        }
        return {
            "metadata": metadata | {"ownerReferences": [{"uid": "first", "controller": True}]},
            "spec": {"template": {}},
        }

    deployment = build_deployment(observedGeneration=observed_generation)
    deployment["metadata"] |= {"generation": 2, "annotations": {REVISION: "2"}}
    replica_sets = [build_replica_set("old", "1"), build_replica_set("new", "2")]
    view = build_view(
        deployment,
        replica_sets,
        [OLD.pod, NEW.pod],
        is_taken=lambda uid: False,
        is_node_working=lambda node: True,
        has_node_failed=lambda node: False,
    )
    assert [candidate.pod["metadata"]["name"] for candidate in view.candidates if candidate.is_current] == current
    assert view.outdated_hashes == outdated


@pytest.mark.parametrize(
    ("facts", "step"),
    [
        ("", Step.STAY),
        ("needs_start", Step.START),
        ("needs_start must_depart", Step.DEPART),
        ("has_rebooted", Step.REBOOT),
        ("has_rebooted must_depart", Step.DEPART),
        ("is_stopping needs_start", Step.STAY),
        ("is_stopping must_depart", Step.HURRY),
        ("is_stopping must_depart has_rebooted", Step.KILL),
    ],
)
def test_the_next_step_in_one_pod(facts: str, step: Step):
    names = ("must_depart", "is_stopping", "has_rebooted", "needs_start")
    assert choose_step(**{name: name in facts.split() for name in names}) is step


READY = NEW._replace(pod=build_owned_pod("new", is_ready=True))


@pytest.mark.parametrize(
    ("tenants", "candidates", "expected"),
    [
        ([], [READY], True),
        ([], [NEW], False),
        ([LEAVING], [READY], True),
        ([Tenant("new")], [READY], False),
        ([Tenant("new", is_moving_in=True, is_ready=True)], [], True),
        ([Tenant("new", is_moving_in=True)], [], False),
    ],
)
def test_a_webhook_call_waits_only_if_a_ready_pod_is_about_to_get_the_process(
    tenants: list[Tenant], candidates: list[Candidate], expected: bool
):
    assert expects_process(tenants, View(DEPLOYMENT, candidates)) == expected


@pytest.mark.parametrize(
    ("tenants", "view", "expected"),
    [
        ([], View(DEPLOYMENT, [PENDING]), True),
        ([], View(DEPLOYMENT), True),
        ([], View(DEPLOYMENT, [FREE]), False),
        ([], View(build_deployment(0)), False),
        ([], View(None), False),
        ([Tenant("new")], View(DEPLOYMENT), False),
    ],
)
def test_when_a_block_is_stranded(tenants: list[Tenant], view: View, expected: bool):
    assert is_stranded(tenants, view) == expected


@pytest.mark.parametrize(
    ("own", "view", "advice"),
    [
        ({"pod": LIVE}, waiting_for("node-0", phase="Running"), NODE_ADVICE),
        ({"pod": LIVE}, waiting_for(), NODE_ADVICE),
        ({"is_node_working": True}, waiting_for(conditions=[CORDONED]), DRAIN_ADVICE),
    ],
)
def test_the_message_of_a_stranded_block_names_the_node_and_the_way_out(own: dict[str, Any], view: View, advice: str):
    departure = choose_departure(RUNNING, View(DEPLOYMENT, **own))
    assert departure is not None
    message = explain_absence("ops/web", view, RUNNING, departure)
    assert "the node node-0" in message
    assert message.endswith(advice)


@pytest.mark.parametrize(
    ("view", "expected"),
    [
        pytest.param(View(DEPLOYMENT, [LOST]), LOST.pod, id="the only pod is on a failed node"),
        pytest.param(View(DEPLOYMENT, [PENDING, LOST]), LOST.pod, id="and another one has no node"),
        pytest.param(View(DEPLOYMENT, [LOST, FREE]), None, id="another pod runs"),
        pytest.param(View(DEPLOYMENT, [LOST, STARTING]), None, id="another pod is starting on a working node"),
        pytest.param(View(build_deployment(0), [LOST]), None, id="the Deployment was scaled to 0"),
        pytest.param(View(DEPLOYMENT, [PENDING]), None, id="a cluster without nodes"),
        pytest.param(View(DEPLOYMENT), None, id="no free pod"),
    ],
)
def test_when_a_failed_node_keeps_a_block_from_starting(view: View, expected: Any):
    assert find_pod_on_failed_node(view) == expected


@pytest.mark.parametrize(
    ("place", "view", "is_node_working", "expected"),
    [
        pytest.param(RUNNING, View(DEPLOYMENT, pods={"uid": LIVE}), False, True, id="a failed node"),
        pytest.param(RUNNING, View(DEPLOYMENT, [PENDING], pods={"uid": LIVE}), False, True, id="and a pending pod"),
        pytest.param(RUNNING, View(DEPLOYMENT, [FREE], pods={"uid": LIVE}), False, False, id="another pod runs"),
        pytest.param(RUNNING, View(DEPLOYMENT, pods={"uid": LIVE}), True, False, id="a working node"),
        pytest.param(RUNNING, View(DEPLOYMENT, pods={"uid": DELETING}), False, False, id="an evicted pod"),
        pytest.param(RUNNING, View(DEPLOYMENT), False, False, id="a pod that is gone"),
        pytest.param(RUNNING, View(build_deployment(0), pods={"uid": LIVE}), False, False, id="0 replicas"),
        pytest.param(UNSCHEDULED, View(DEPLOYMENT, pods={"uid": pod()}), False, False, id="a pod that has never run"),
        pytest.param(INVENTED, View(DEPLOYMENT), False, False, id="an invented pod"),
    ],
)
def test_when_a_failed_node_keeps_a_block_from_restarting(
    place: Place, view: View, is_node_working: bool, expected: bool
):
    assert is_stuck_on_failed_node(place, view, is_node_working=is_node_working) == expected


def build_template(version: str, **labels: str) -> dict[str, Any]:
    return {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "manager", "image": version}]}}


@pytest.mark.parametrize(
    ("tenants", "spec", "started_versions", "expected"),
    [
        pytest.param([Tenant("new")], {}, ["new"], False, id="no rollout"),
        pytest.param([Tenant("old")], {}, ["old"], True, id="right after the change"),
        pytest.param([Tenant("old"), Tenant("new")], {}, ["old"], True, id="the new process is starting"),
        pytest.param([], {}, ["old"], True, id="between the pods of the strategy Recreate"),
        pytest.param([Tenant("old"), Tenant("new")], {}, ["old", "new"], False, id="the new process has started"),
        pytest.param([], {}, ["new"], False, id="a deleted pod is no rollout"),
        pytest.param([Tenant("old")], {"paused": True}, ["old"], False, id="a paused Deployment"),
        pytest.param([Tenant("old")], {"replicas": 0}, ["old"], False, id="0 replicas"),
        pytest.param([Tenant("old")], None, ["old"], False, id="a deleted Deployment"),
        pytest.param([Tenant(None)], {}, ["old"], False, id="an invented pod"),
    ],
)
def test_when_a_rollout_is_unchecked(tenants: list[Tenant], spec: Any, started_versions: list[str], expected: bool):
    deployment = None if spec is None else {"spec": {"replicas": 1, "template": build_template("new"), **spec}}
    templates = [build_template(version, **{"pod-template-hash": version}) for version in started_versions]
    assert is_rollout_unchecked(tenants, View(deployment), templates) == expected
