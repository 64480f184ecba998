"""Ordinary work on the API server and the scheduler: four scenarios of client-go (kubernetes.go), with protobuf and TLS."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.control_planes import SECURE_FLAGS, ControlPlane, kubernetes, kubernetes_name, start_api_server, up
from benchmarks.phases import build_client, list_metered_rows, list_rows, run_phases

CLIENT = Path(__file__).with_suffix(".go")
COMMON_PHASES = ("create-pod", "list-all")


class Scenario(NamedTuple):
    """A sequence of phases on one control plane.

    Attributes:
        question: The user's question that it answers.
        phases: The titles of its phases, in their order. The first phase creates the objects that the others need.
        more_rows: The rows besides the throughput of each phase and the peak memory.
    """

    question: str
    phases: Mapping[str, str]
    more_rows: Sequence[Row] = ()


SCENARIOS = {
    "api": Scenario(
        "How fast is the API server at ordinary work?",
        {
            "create-pod": "create a pod",
            "update-pod": "update a pod",
            "patch-status": "patch the status of a pod",
            "get-pod": "get a pod",
            "list-by-label": "list 30 of 1,500 pods by label",
            "list-all": "list 1,500 pods",
            "list-as-table": "list 1,500 pods as a Table",
            "apply-new-deployment": "apply a new Deployment",
            "apply-changed-deployment": "apply a changed Deployment",
            "delete-pod": "delete a pod",
        },
    ),
    "selectors": Scenario(
        "How fast does the API server select few objects among many?",
        {
            "create-small-pod": "create a small pod",
            "list-of-node": "list the pod of one node, among 4,000",
            "watch-list-of-node": "watch-list the pod of one node",
            "resume-of-node": "resume the watch of one node, 4,000 changes behind",
            "open-watch": "open one of 2,000 watches with different label selectors",
            "patch-under-watches": "patch a pod under 2,000 watches with different label selectors",
        },
    ),
    "watches": Scenario(
        "What do many watches of one client cost the API server?",
        {
            "open-watch-in-turn": "open one of 1,000 watches of one client, one after the other",
            "event-for-each-watch": "send an event to one of 1,000 watches of one client",
            "event-without-waiting": "send an event to one of 1,000 watches, if the changes do not wait for their events",
        },
        more_rows=[Row("open-watch-in-turn memory_kb", "memory of one of 1,000 watches of one client", "KB")],
    ),
    "scheduler": Scenario(
        "How fast are pods scheduled?",
        {
            "create-node": "create a node, and remove its taint",
            "schedule-300-apps": "create and schedule a pod: 300 applications of three replicas on 1,000 nodes",
            "schedule-300-spread-apps": "create and schedule a pod: 300 applications with spreading over zones and hosts",
        },
    ),
}


def start_control_plane(scenario: str, side: Side) -> AbstractContextManager[ControlPlane]:
    """Starts the control plane of one side. No controllers run."""
    if scenario != "scheduler":
        return start_api_server(side.packages, side.meter)
    if side.packages is None:
        return kubernetes("--feature-gates=WatchList=true", controllers=False)
    return up(0, "--controllers=", *SECURE_FLAGS, packages=side.packages, meter=side.meter)


def measure(scenario: str, side: Side) -> Figures:
    client = build_client(CLIENT)
    phases = list(SCENARIOS[scenario].phases)
    if side.is_quick:
        phases = phases[:1]
    with start_control_plane(scenario, side) as plane:
        return run_phases([str(client), scenario, str(plane.kubeconfig)], phases, plane.pids(), side.meter)


CASES = [
    Case(
        f"kubernetes-{name}",
        scenario.question,
        partial(measure, name),
        kubernetes_name,
        rows=[*list_rows(scenario.phases, COMMON_PHASES, "the control plane"), *scenario.more_rows],
        metered_rows=list_metered_rows(scenario.phases),
        pairs=2,
        headlines=["create-pod per_s"],
    )
    for name, scenario in SCENARIOS.items()
]
