"""What counts as the effect of each pod rule, and why a rule has had none. No I/O and no clock.

    PodRun ── an Effect, and the container's Behavior ─► PodRules.record_effect ─► the ledger

A rule that matches a pod has not acted yet. The simulation reports an Effect at the moment when it happens, and the hit
goes to the newest rule that has set that part of the Behavior. Rules with a callback count when a request needs them.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple

from apiserver.client import Object


class Effect(Enum):
    """Something that happens to a container because of its Behavior."""

    WAITS = auto()
    """Nothing else keeps it from being created by now, but its `start_s` has not passed."""
    IS_RELEASED = auto()
    """It is created after its own `start_s`, instead of that of an older rule."""
    PULL_FAILS = auto()
    RUNS = auto()
    IS_UNREADY = auto()
    EXITS = auto()
    """It exits as its `end` says, and not because it was stopped."""
    GETS_SIGTERM = auto()
    IS_EVICTED = auto()


class Need(NamedTuple):
    """What a rule needs for a hit.

    Attributes:
        field: The field of Behavior in which the rule must be the newest, or "" for a rule with a callback.
        effects: Each of them is a hit.
        description: Completes the sentence "It needs …".
    """

    field: str
    effects: tuple[Effect, ...]
    description: str


_EXIT = Need("end", (Effect.EXITS,), "a container that exits by it")
# These rules only set a test up. The test may be about the time in which the container runs.
_SETUP = Need("end", (Effect.RUNS,), "a container that runs under it")
NEEDS = {
    "crash_loop": _EXIT,
    "evict": Need(
        "eviction",
        (Effect.IS_EVICTED,),
        "a container that has run for the rule's seconds, in a pod that is neither terminating nor system-critical",
    ),
    "fail": _EXIT._replace(description="a container that exits by it, after it has run for the rule's seconds"),
    "finish": _SETUP,
    "handle_term": Need(
        "on_term", (Effect.GETS_SIGTERM,), "a running container that gets SIGTERM, as when its pod is deleted"
    ),
    "hold": Need("start_s", (Effect.WAITS,), "a new pod that would have started without it"),
    "image_pull_error": Need("pull_failure", (Effect.PULL_FAILS,), "a container whose image is still to be pulled"),
    "keep_running": _SETUP,
    "not_ready": Need("is_ready", (Effect.IS_UNREADY,), "a running container that would be ready without it"),
    "on_exec": Need("", (), "a client that runs a command in a running container"),
    "on_logs": Need("", (), "a client that reads the log of a container that has started"),
    "out_of_memory": _EXIT,
    # The delay counts even if a virtual clock skips it: it is in cluster time, so it shows in timestamps and deadlines.
    "slow_start": Need(
        "start_s", (Effect.WAITS, Effect.IS_RELEASED), "a new pod that would have started earlier without it"
    ),
    "use": Need(
        "", (), "a request for metrics while the pod is Running, as from `kubectl top` or a HorizontalPodAutoscaler"
    ),
}
"""The need of each rule, by the name of its method."""


def describe_containers(pod: Object, only: str) -> str:
    """Returns the phase of a pod and the states of its containers, or of the container with the name `only`."""
    status = pod.get("status") or {}
    phase = status.get("phase")
    if status.get("reason"):
        phase = f"{phase} ({status['reason']})"
    clauses = [f"it is {phase}"]
    for field, kind in (("initContainerStatuses", "init container"), ("containerStatuses", "container")):
        for container in status.get(field) or ():
            if only in ("", container["name"]):
                clauses.append(f"{kind} {container['name']} {_describe_state(container.get('state') or {})}")
    return ", ".join(clauses)


def _describe_state(state: Object) -> str:
    if "running" in state:
        return f"has been running since {state['running'].get('startedAt')}"
    if "terminated" in state:
        return f"exited with code {state['terminated'].get('exitCode')}"
    waiting = state.get("waiting") or {}
    reason = ": ".join(filter(None, (waiting.get("reason"), waiting.get("message"))))
    return f"is waiting ({reason})"
