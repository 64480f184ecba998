"""The states of pods and new Jobs, and the rules for their end. This module does no I/O; all times are real time.

A state does not end as soon as it is sent, because the client must be able to act on it. For example, a client that has
received ContainerCreating and then asks for the log must get the error of that state.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from apiserver.client import Object, is_deleting, is_mirror, is_ready, key_of
from apiserver.objects.kinds.core.pod_row import pod_status

POLLS = 3
"""A state ends when the client has received it this many times by the same request.

A client that repeats a request has acted on the previous response, however slow the host is. Two would be too few:
clients often wait for a state in one function, and read the pod again in the next one before they act.
"""
AFTER_POLL_S = 3.0
"""The time that a client has to act after a get or a list, if it does not repeat the request.

A further request takes milliseconds, so this allows for a very busy host. Only slow pollers wait this long.
"""
AFTER_EVENT_S = 0.5
"""The time that a client has to act on a watch event. Nothing shows when it has done so, so each state takes this long."""
MAX_STATES = 30
"""The states that are kept of one pod. Older ones are dropped, because a pod in a crash loop has no last state."""
MAX_REPORTED = 6
"""The pods and Jobs in a failure report, which should fit on a screen. Older ones are only counted."""


class State(NamedTuple):
    """A state of a pod or a Job: its name in reports, and the values whose change begins another state."""

    name: str
    details: Hashable = ()


NO_POD = State("no pod yet")


def read_pod_state(pod: Object) -> State:
    """Returns the state of a pod: its node, its deletion, its phase, its conditions and the states of its containers."""
    status = pod.get("status") or {}
    node = pod["spec"].get("nodeName")
    conditions = frozenset(
        (condition["type"], condition.get("status"), condition.get("reason"))
        for condition in status.get("conditions") or ()
    )
    containers = []
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        progress = container.get("started"), container.get("ready"), container.get("restartCount")
        for kind, state in (container.get("state") or {}).items():
            containers.append((container["name"], kind, state.get("reason"), progress))

    name = pod_status(pod)  # the column STATUS of kubectl
    if name == "Pending":
        name = "scheduled" if node else "not scheduled"
    elif name == "Running" and not is_ready(pod):
        name = "Running but not ready"
    return State(name, (node, is_deleting(pod), status.get("phase"), conditions, tuple(containers)))


def is_container_running(pod: Object, name: str) -> bool:
    """Returns whether a container or an init container runs. As in a request for a log, "" names the only container."""
    name = name or pod["spec"]["containers"][0]["name"]
    status = pod.get("status") or {}
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        if container["name"] == name:
            return "running" in (container.get("state") or {})
    return False


def read_job_state(job: Object) -> State | None:
    """Returns NO_POD for a Job that its controller has yet to start, and None for any other Job."""
    if (job.get("status") or {}).get("startTime") or job["spec"].get("suspend") or is_deleting(job):
        return None
    return NO_POD


@dataclass(eq=False)
class Hold:
    """One stay of an object in a state.

    Attributes:
        revision: The first resourceVersion with the state.
        timeout_s: The longest wait for the client, both before and after it has seen the state.
        until_s: The time from which the object may leave the state.
    """

    state: State
    revision: int
    timeout_s: float
    until_s: float
    is_seen: bool = False
    _polls: Counter[Hashable] = field(default_factory=Counter)

    def on_poll(self, request: Hashable, now_s: float) -> None:
        """Records that the response to a get or a list has contained the state. Repeated requests are equal."""
        self._see(now_s, AFTER_POLL_S)
        self._polls[request] += 1
        if self._polls[request] >= POLLS:
            self.end()

    def on_event(self, now_s: float) -> None:
        """Records that the client has the state, and waits for the next one with a watch."""
        self._see(now_s, AFTER_EVENT_S)

    def end(self) -> None:
        self.until_s = -inf

    def _see(self, now_s: float, reaction_s: float) -> None:
        reacted_s = now_s + min(reaction_s, self.timeout_s)
        if not self.is_seen and now_s < self.until_s:
            self.until_s = reacted_s  # even a client that comes just before the timeout has time to act
        else:
            self.until_s = min(self.until_s, reacted_s)
        self.is_seen = True


class Timeline:
    """The states of one pod or Job.

    Attributes:
        kind: "pod" or "job".
        obj: The newest known version of the object.
        revision: The resourceVersion of that version.
        holds: The stays in a state, oldest first.
        current: The last of them; None if the object is gone, or is a Job that has started.
    """

    def __init__(self, kind: str, obj: Object, timeout_s: float) -> None:
        self.kind = kind
        self.obj = obj
        self.revision = 0
        self.holds: deque[Hold] = deque(maxlen=MAX_STATES)
        self.current: Hold | None = None
        self._timeout_s = timeout_s

    def update(self, obj: Object, revision: int, now_s: float) -> None:
        """Records a version of the object. Several sources report each version, so an older one is ignored."""
        if revision <= self.revision:
            return
        self.obj, self.revision = obj, revision
        state = read_pod_state(obj) if self.kind == "pod" else read_job_state(obj)
        if state is None:
            self.current = None
        elif self.current is None or self.current.state != state:
            self.current = Hold(state, revision, self._timeout_s, now_s + self._timeout_s)
            self.holds.append(self.current)

    def on_delete(self, revision: int) -> None:
        self.revision = max(self.revision, revision)
        self.current = None

    def find(self, revision: int) -> Hold | None:
        """Returns the stay that a response from this revision shows. A stale list shows an earlier one."""
        if self.kind == "job" and self.current is None:
            return None
        return next((hold for hold in reversed(self.holds) if hold.revision <= revision), None)


class JobPolls:
    """Decides when a client waits for a Job alone, so that nobody will see the states of the Job's pods.

    That is so if it has received one version of the Job POLLS times by the same request, and has not read pods in between.
    """

    def __init__(self) -> None:
        self._by_uid: dict[str, tuple[int, Counter[Hashable]]] = {}  # the resourceVersion, and how often it was read

    def on_poll(self, uid: str, revision: int, request: Hashable) -> bool:
        """Records that a response has contained a version of a Job. Returns whether the pods of the Job may go on."""
        known_revision, polls = self._by_uid.get(uid, (0, Counter()))
        if revision != known_revision:
            polls = Counter()
        self._by_uid[uid] = revision, polls
        polls[request] += 1
        return polls[request] >= POLLS

    def on_pods_read(self) -> None:
        self._by_uid.clear()

    def forget(self, uid: str) -> None:
        self._by_uid.pop(uid, None)


def describe_timelines(timelines: Iterable[Timeline]) -> str:
    """Returns the lines of a failure report that say which states the client has seen; "" if there were no states."""
    lines = []
    for timeline in timelines:
        names: list[str] = []
        for hold in timeline.holds:
            name = hold.state.name if hold.is_seen else f"[{hold.state.name}]"
            if name not in names[-1:]:  # states that differ only in a condition have the same name
                names.append(name)
        if names and not is_mirror(timeline.obj):  # the pods of the control plane are never held
            lines.append(f"  {timeline.kind} {key_of(timeline.obj)}: {', '.join(names)}")
    if not lines:
        return ""
    if len(lines) > MAX_REPORTED:
        lines[:-MAX_REPORTED] = [f"  {len(lines) - MAX_REPORTED} older ones are left out"]
    return "\n".join(["States that the client saw, and [not seen]:", *lines])
