"""The outputs of a pod's state machine: actions to run (PodAction) and events to record (PodEvent)."""

from __future__ import annotations

from typing import Literal, NamedTuple

from apiserver.nodes.pods.container_tracker import ContainerTracker

RETRY_S = 10.0
"""The default backoff after a failed action. It is the backOffPeriod of the kubelet's pod workers."""

Verb = Literal[
    "mount",
    "run_sandbox",
    "pull",
    "start",
    "hook",
    "probe",
    "resize",
    "stop",
    "stop_sandbox",
    "remove_container",
    "remove_sandbox",
    "remove_pod",
]


class PodAction(NamedTuple):
    """An action to run once. `name` is its container's name or ""; `id` is the runtime ID of the container or sandbox.

    mount             prepare the pod's volumes
    run_sandbox       create and start a sandbox. attempt: the number of earlier sandboxes
    pull              pull the container's image, according to its pull policy. The result is the image ID
    start             create and start the container. attempt: its restart count; detail: the image ID
    hook              run a hook. detail: "postStart" or "preStop"; time_s: its timeout, or 0 for none
    probe             run a probe. detail: "startup", "readiness" or "liveness"; time_s: its timeout
    resize            resize the running container. detail: the new resources, as JSON
    stop              stop the container. time_s: the grace period between TERM and KILL
    remove_container  remove the container and its log
    stop_sandbox, remove_sandbox
    remove_pod        remove the pod's sandboxes and files, and then its object in the API
    """

    verb: Verb
    name: str = ""
    id: str = ""
    attempt: int = 0
    detail: str = ""
    time_s: float = 0.0


class PodEvent(NamedTuple):
    """An Event about the pod, or about one of its containers."""

    type: Literal["Normal", "Warning"]
    reason: str
    message: str
    container: str = ""


class ActionFailure(NamedTuple):
    """Why an action failed. `reason` goes into the event and the status; "" selects the action's default."""

    reason: str
    message: str


class StepContext:
    """The state that the state machine's components share: the current time, the next deadline and the pending events.

    `due_s` is the deadline for the next step, or None to wait for a change.
    """

    __slots__ = ("due_s", "events", "now_s")

    def __init__(self, now_s: float) -> None:
        self.now_s = now_s
        self.due_s: float | None = None
        self.events: list[PodEvent] = []

    def begin(self, now_s: float) -> None:
        """Begins a step of the state machine."""
        self.now_s, self.due_s = now_s, None

    def is_due(self, at_s: float) -> bool:
        """Returns whether `at_s` has been reached. If not, sets `due_s` so that the state machine continues then."""
        if self.now_s >= at_s:
            return True
        self.due_s = at_s if self.due_s is None else min(at_s, self.due_s)
        return False

    def record(
        self, type: Literal["Normal", "Warning"], reason: str, message: str, tracker: ContainerTracker | None = None
    ) -> None:
        self.events.append(PodEvent(type, reason, message, tracker.name if tracker is not None else ""))
