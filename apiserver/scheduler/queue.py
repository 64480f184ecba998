"""The scheduling queue: active, backoff, unschedulable and gated pods (upstream: pkg/scheduler/backend/queue).

                  add ──▶ gated (pre_enqueue rejected; asked again when the pod is updated, or after an event that it has named)
                   │
                   ▼               pop                        unschedulable
                active ───────────────────────▶ in flight ──────────────────────▶ waiting, with equal pods
                   ▲                                │ error                           │ an event that can help,
                   │  backoff over                  ▼                                 │ or max_unschedulable_s over
                   └─────────────────────────── backoff ◀─────────────────────────────┘

`active` is a heap, ordered by the profile's sort key. A pod that does not fit anywhere waits for an event that may change this
(`events` of the plugins that rejected it), and then for its backoff: 1 s, doubling up to 10 s. After an error, only the errors in
a row count for the backoff, so that a pod that has waited long is not delayed by it. Events that happen while the pod is in
flight count too, so that none is missed. An event is a string such as "Node/Add"; one about a single object ends with a space and
its key: "resource.k8s.io/v1/resourceclaims/Add default/gpu".

If a pod does not fit, equivalent pods do not fit either. So they wait together, and only one of them, the probe, is retried after
an event; the next one follows when the probe has a node. No operation looks at all pods.

The queue has no tasks: `next_due_s()` tells the scheduler when to call `pop` again.
"""

from __future__ import annotations

import heapq
from collections import OrderedDict
from collections.abc import Callable, Collection, Hashable
from itertools import islice
from typing import Any

from apiserver.scheduler.pod_info import PodInfo, PodKey
from kvcluster.timing.clock import Clock, backoff_s

ANY_EVENT = "*"
REPORT_EVERY_S = 10.0
"""How often a new reason is reported for one of many equivalent unschedulable pods."""


def _kind(event: str) -> str:
    """The event without its object key. It still differs from an event that names no object."""
    return event.partition(" ")[0] + " " if " " in event else event


def _relevant(info: PodInfo) -> tuple[Any, ...]:
    """The fields of a pod that can affect whether it fits."""
    return info.spec, info.labels, (info.pod.get("status") or {}).get("resourceClaimStatuses")


def _discard(index: dict[str, dict[Any, None]], event: str, key: Hashable) -> None:
    """Removes a key, and the event if it has no others: there are as many events as objects."""
    keys = index.get(event, {})
    keys.pop(key, None)
    if not keys:
        index.pop(event, None)


class QueuedPod:
    """A pod and its scheduling history (upstream: QueuedPodInfo).

    Attributes:
        alike: Equal for pods that fit on the same nodes.
        rejections: How often the pod was unschedulable.
        errors: The number of consecutive errors since the last rejection.
        opened_by: The events after which a gated pod is checked again.
    """

    __slots__ = ("info", "added_s", "parked_s", "attempts", "rejections", "errors", "due_s", "alike", "opened_by")

    def __init__(self, info: PodInfo, now_s: float) -> None:
        self.info = info
        self.added_s = now_s
        self.parked_s = now_s
        self.attempts = self.rejections = self.errors = 0
        self.due_s = 0.0
        self.alike: Hashable = None
        self.opened_by: Collection[str] = ()


class UnschedulableGroup:
    """Equivalent pods that are unschedulable.

    Attributes:
        queueing_hints: The events after which one of them is retried.
        probe: The pod that is being retried.
        reported_s: When a new reason was last reported for one of them.
    """

    __slots__ = ("pods", "queueing_hints", "tried_s", "probe", "reported_s")

    def __init__(self) -> None:
        self.pods: dict[PodKey, QueuedPod] = {}
        self.queueing_hints: Collection[str] = ()
        self.tried_s = 0.0
        self.probe: PodKey | None = None
        self.reported_s = -REPORT_EVERY_S


class SchedulingQueue:
    """The pending pods: active, in flight, backing off, unschedulable or gated.

    sort_key(info, added_s)  the order of `active`
    gate(info)               None, or the events after which to ask again if a pre_enqueue method rejects the pod
    initial_backoff_s        after the first failed attempt; doubled by each further one, up to max_backoff_s
    max_unschedulable_s      after this time, a pod is tried again even without an event
    """

    def __init__(
        self,
        clock: Clock,
        sort_key: Callable[[PodInfo, float], tuple[Any, ...]],
        gate: Callable[[PodInfo], Collection[str] | None],
        *,
        initial_backoff_s: float = 1.0,
        max_backoff_s: float = 10.0,
        max_unschedulable_s: float = 300.0,
    ) -> None:
        self._clock = clock
        self._sort_key = sort_key
        self._gate = gate
        self._initial_backoff_s = initial_backoff_s
        self._max_backoff_s = max_backoff_s
        self._max_unschedulable_s = max_unschedulable_s
        self._pods: dict[PodKey, QueuedPod] = {}
        self._active: list[tuple[tuple[Any, ...], int, PodKey]] = []
        self._active_keys: dict[PodKey, int] = {}
        self._backoff: list[tuple[float, int, PodKey]] = []
        self._backoff_keys: dict[PodKey, int] = {}
        self._waiting: OrderedDict[Hashable, UnschedulableGroup] = OrderedDict()  # by tried_s
        self._helped: dict[str, dict[Hashable, None]] = {}  # event → the keys in _waiting that it may help
        self._gated: dict[PodKey, QueuedPod] = {}
        self._opened: dict[str, dict[PodKey, None]] = {}  # event → the gated pods that are asked again after it
        self._in_flight: dict[PodKey, int] = {}  # the number of events before it
        self._last_events: dict[str, int] = {}  # the number of events up to the last one of each kind
        self._events = 0
        self._sequence = 0

    def __len__(self) -> int:
        """The number of pods in the queue, including those in flight."""
        return len(self._pods)

    def __contains__(self, key: PodKey) -> bool:
        return key in self._pods

    def counts(self) -> dict[str, int]:
        """The number of pods in each state: active, backoff, unschedulable, gated, in_flight."""
        others = {
            "active": len(self._active_keys),
            "backoff": len(self._backoff_keys),
            "gated": len(self._gated),
            "in_flight": len(self._in_flight),
        }
        return {**others, "unschedulable": len(self._pods) - sum(others.values())}

    # ---- changes of pods ----

    def add(self, info: PodInfo) -> None:
        """Adds a pod without a node, or updates it."""
        known = self._pods.get(info.key)
        if known is not None:
            self._update(known, info)
            return
        queued = self._pods[info.key] = QueuedPod(info, self._clock.monotonic_s())
        self._admit(queued)

    def _admit(self, queued: QueuedPod) -> None:
        events = self._gate(queued.info)
        if events is None:
            self._activate(queued)
            return
        queued.opened_by = events
        self._gated[queued.info.key] = queued
        for event in events:
            self._opened.setdefault(event, {})[queued.info.key] = None

    def _ungate(self, key: PodKey) -> QueuedPod | None:
        queued = self._gated.pop(key, None)
        for event in queued.opened_by if queued is not None else ():
            _discard(self._opened, event, key)
        return queued

    def _update(self, queued: QueuedPod, info: PodInfo) -> None:
        spec_changed = _relevant(queued.info) != _relevant(info)
        queued.info = info
        key = info.key
        if self._ungate(key) is not None:
            self._admit(queued)
        elif spec_changed and key in self._in_flight:
            self._in_flight[key] = -1
        elif spec_changed and key in self._waiting.get(queued.alike, UnschedulableGroup()).pods:
            self._leave(queued)
            self._activate_after_backoff(queued)

    def remove(self, key: PodKey) -> None:
        """Removes a pod that was deleted or bound to a node."""
        queued = self._pods.pop(key, None)
        self._active_keys.pop(key, None)
        self._backoff_keys.pop(key, None)
        self._ungate(key)
        self._in_flight.pop(key, None)
        if queued is not None and self._leave(queued):
            self._activate_probe(queued.alike)

    # ---- pods that are ready ----

    def _activate(self, queued: QueuedPod) -> None:
        self._sequence += 1
        key = queued.info.key
        self._active_keys[key] = self._sequence
        heapq.heappush(self._active, (self._sort_key(queued.info, queued.added_s), self._sequence, key))

    def _activate_after_backoff(self, queued: QueuedPod) -> None:
        """Moves the pod to `active`, or to backoff if that is not over."""
        queued.due_s = queued.parked_s + self.backoff_s(queued.errors or queued.rejections)
        if queued.due_s <= self._clock.monotonic_s():
            self._activate(queued)
            return
        self._sequence += 1
        self._backoff_keys[queued.info.key] = self._sequence
        heapq.heappush(self._backoff, (queued.due_s, self._sequence, queued.info.key))

    def backoff_s(self, failures: int) -> float:
        """1, 2, 4, 8, 10, 10 … seconds after the first, second … failed attempt."""
        return backoff_s(failures, self._initial_backoff_s, self._max_backoff_s)

    def pop(self) -> QueuedPod | None:
        """Returns the next pod, which is then in flight until `remove` or `park`; None if no pod is ready."""
        self._flush()
        while self._active:
            _, sequence, key = heapq.heappop(self._active)
            if self._active_keys.get(key) == sequence:
                del self._active_keys[key]
                queued = self._pods[key]
                queued.attempts += 1
                self._in_flight[key] = self._events
                return queued
        return None

    def _flush(self) -> None:
        now_s = self._clock.monotonic_s()
        while self._backoff and self._backoff[0][0] <= now_s:
            _, sequence, key = heapq.heappop(self._backoff)
            if self._backoff_keys.get(key) == sequence:
                del self._backoff_keys[key]
                self._activate(self._pods[key])
        while self._waiting:
            alike, waiting = next(iter(self._waiting.items()))
            if now_s < self._retry_s(waiting):
                break
            self._rest(alike)
            self._activate_probe(alike)

    # ---- unschedulable pods ----

    def park(self, queued: QueuedPod, queueing_hints: Collection[str], alike: Hashable = None) -> bool:
        """Requeues an in-flight pod that could not be placed. Returns False if the pod was removed meanwhile.

        It is retried after one of the `queueing_hints`, or for {"*"} after its backoff. `alike` is equal for pods that
        fit on the same nodes, and None for a pod without equivalents.
        """
        key = queued.info.key
        popped = self._in_flight.pop(key, None)
        if popped is None:
            return False
        queued.parked_s = self._clock.monotonic_s()
        if ANY_EVENT in queueing_hints:
            queued.errors += 1
        else:
            queued.rejections, queued.errors = queued.rejections + 1, 0
        missed = popped < 0 or any(self._last_events.get(_kind(event), 0) > popped for event in queueing_hints)
        if missed or ANY_EVENT in queueing_hints:
            self._activate_after_backoff(queued)
            if ANY_EVENT in queueing_hints and self._leave(queued):
                self._activate_probe(queued.alike)  # the error may concern this pod only
            return True
        if self._leave(queued):
            self._rest(queued.alike)
        queued.alike = key if alike is None else (alike, queued.info.priority)
        waiting = self._waiting.setdefault(queued.alike, UnschedulableGroup())
        waiting.pods[key] = queued
        waiting.queueing_hints = queueing_hints
        if waiting.probe is None:
            self._rest(queued.alike)
        return True

    def should_report(self, queued: QueuedPod) -> bool:
        """Whether to report to users why a pod in flight does not fit. This happens once for every pod.

        A new reason is valid for all equal pods, but to write it for each of them after every event would be too much. So it is
        reported for one of them only, every REPORT_EVERY_S.
        """
        waiting = self._waiting.get(queued.alike)
        if waiting is None or not waiting.pods:
            return True
        now_s = self._clock.monotonic_s()
        if now_s - waiting.reported_s < REPORT_EVERY_S:
            return False
        waiting.reported_s = now_s
        return True

    def on_event(self, event: str) -> None:
        """Called after a cluster event ("Node/Add", "Pod/Delete", …). Pods that it may help are tried again."""
        self._events += 1
        self._last_events[_kind(event)] = self._events
        for alike in list(self._helped.get(event, ())):
            self._activate_probe(alike)
        for key in list(self._opened.get(event, ())):
            gated = self._ungate(key)
            if gated is not None:
                self._admit(gated)

    def _rest(self, alike: Hashable) -> None:
        """Lets equal pods wait for the next event."""
        waiting = self._waiting.get(alike)
        if waiting is not None:
            waiting.tried_s = self._clock.monotonic_s()
            self._waiting.move_to_end(alike)
            for event in waiting.queueing_hints:
                self._helped.setdefault(event, {})[alike] = None

    def _activate_probe(self, alike: Hashable) -> None:
        """Activates the longest-waiting of these equivalent pods."""
        waiting = self._waiting.get(alike)
        if waiting is None or waiting.probe is not None:
            return
        for event in waiting.queueing_hints:
            _discard(self._helped, event, alike)
        if not waiting.pods:
            del self._waiting[alike]
            return
        waiting.probe = next(iter(waiting.pods))
        self._activate_after_backoff(waiting.pods.pop(waiting.probe))

    def _leave(self, queued: QueuedPod) -> bool:
        """Removes the pod from its unschedulable group. Returns True if it was the group's probe."""
        waiting = self._waiting.get(queued.alike)
        if waiting is None:
            return False
        waiting.pods.pop(queued.info.key, None)
        if waiting.probe != queued.info.key:
            return False
        waiting.probe = None
        return True

    @property
    def is_backing_off(self) -> bool:
        """Whether a pod waits for the end of its backoff, and not for an event."""
        return bool(self._backoff_keys)

    def next_due_s(self) -> float | None:
        """Seconds until a pod becomes active by time alone; 0 if one is active, None if none will."""
        if self._active_keys:
            return 0.0
        due = [due_s for due_s, _, _ in self._backoff[:1]]
        due += map(self._retry_s, islice(self._waiting.values(), 1))
        return max(min(due) - self._clock.monotonic_s(), 0.0) if due else None

    def _retry_s(self, waiting: UnschedulableGroup) -> float:
        """When one of these equal pods is tried even without an event."""
        return waiting.tried_s + self._max_unschedulable_s
