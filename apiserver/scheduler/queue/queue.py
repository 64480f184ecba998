"""The scheduling queue: active, backoff, unschedulable and gated pods.

                  add ──▶ gated (pre_enqueue rejected; checked again when the pod is updated, or after a named event)
                   │
                   ▼               pop                        unschedulable
                active ───────────────────────▶ in flight ──────────────────────▶ waiting, with equivalent pods
                   ▲                                │ error                           │ an event that can help,
                   │  backoff over                  ▼                                 │ or max_unschedulable_s over
                   └─────────────────────────── backoff ◀─────────────────────────────┘

`active` is a heap, ordered by the profile's sort key. A pod that does not fit anywhere waits for an event that may change this
(`events` of the plugins that rejected it), and then for its backoff: 1 s, doubling up to 10 s. That backoff only gives way to
other pods: while no pod is active, the pod whose backoff ends first is popped at once. After an error, a pod always waits, and
only consecutive errors count for its backoff. Events that happen while the pod is in flight count too, so that none is missed.
A pod that is rejected after it was assumed frees its node, which is an event for the others. Two such pods would wake each
other without end, so they never skip their backoff for that event.

If a pod does not fit, equivalent pods do not fit either. So they wait together, and only one of them, the probe, is retried after
an event; the next one follows when the probe has a node or a nomination. The probe is the first of them in the order of `active`,
so they get their nodes in the same order as if all were retried. No operation scans all pods.

The queue has no tasks: `next_due_s()` returns when the scheduler should call `pop` again.

Upstream: pkg/scheduler/backend/queue.
"""

from __future__ import annotations

import heapq
import math
from collections import OrderedDict
from collections.abc import Callable, Collection, Hashable
from itertools import islice
from typing import Any

from apiserver.scheduler.cache.pod_info import PodInfo, PodKey
from apiserver.scheduler.events import ANY_POD_UPDATE, POLL
from kvcluster.support.timing.clock import Clock, backoff_s, is_backoff_repeated

ANY_EVENT = "*"
"""Stands for the events of an attempt that has ended with an error. The pod is retried after its backoff."""
REPORT_EVERY_S = 10.0
"""The minimum interval, in seconds, between reports of a new reason for a group of equivalent unschedulable pods.

It equals the default maximum backoff. A reason may be out of date for this long.
"""

MayHelp = Callable[[PodInfo, Collection[str]], bool]
"""Returns whether an event may help a waiting pod, given the pod and the names of the plugins that have rejected it."""
Rank = tuple[tuple[Any, ...], int]
"""The place of a pod in the queue: its sort key, and then the number of its arrival."""


def _event_type(event: str) -> str:
    """Returns the event without its object key. The result still differs from an event that names no object."""
    return event.partition(" ")[0] + " " if " " in event else event


def _scheduling_fields(info: PodInfo) -> tuple[Any, ...]:
    """Returns the fields of a pod that can affect whether it fits."""
    return info.spec, info.labels, (info.pod.get("status") or {}).get("resourceClaimStatuses")


def _other_fields(info: PodInfo) -> tuple[Any, ...]:
    """Returns what else a third-party plugin may read of a pod, except what the scheduler's own reports change."""
    metadata = {**info.pod["metadata"], "resourceVersion": None, "managedFields": None}
    status = info.pod.get("status") or {}
    conditions = [condition for condition in status.get("conditions") or () if condition.get("type") != "PodScheduled"]
    return metadata, {**status, "conditions": conditions, "nominatedNodeName": None}


def _discard(index: dict[str, dict[Any, None]], event: str, key: Hashable) -> None:
    """Removes a key from an event's index entry. Empty entries are deleted, because events may name single objects."""
    keys = index.get(event, {})
    keys.pop(key, None)
    if not keys:
        index.pop(event, None)


class QueuedPod:
    """A pod and its scheduling history (upstream: QueuedPodInfo).

    Attributes:
        arrival: A number that increases from pod to pod. On a virtual clock, many pods have the same `added_s`.
        rank: Its place in the queue, as of its last activation.
        equivalence_key: A key that is equal for pods that fit on the same nodes.
        rejections: The number of attempts in which the pod was unschedulable.
        group_rejections: The `rejections` of its group when the pod joined it.
        errors: The number of consecutive errors since the last rejection.
        ungated_by: The events after which a gated pod is checked again.
        gated_by: The plugin that has gated it last, and that plugin's reason.
        holds: How often `pre_enqueue` has held the pod.
        was_assumed: Whether its last attempt ended after a node had been chosen.
        attempted_info: The version of the pod with which its last attempt began.
        is_activated: Whether a plugin has asked for a retry during the current attempt.
    """

    __slots__ = (
        "info",
        "added_s",
        "arrival",
        "rank",
        "unschedulable_since_s",
        "attempts",
        "rejections",
        "group_rejections",
        "errors",
        "equivalence_key",
        "ungated_by",
        "gated_by",
        "holds",
        "was_assumed",
        "attempted_info",
        "is_activated",
    )

    def __init__(self, info: PodInfo, now_s: float, arrival: int) -> None:
        self.info = info
        self.added_s = now_s
        self.arrival = arrival
        self.rank: Rank = (), arrival
        self.unschedulable_since_s = now_s
        self.attempts = self.rejections = self.group_rejections = self.errors = 0
        self.equivalence_key: Hashable = None
        self.ungated_by: Collection[str] = ()
        self.gated_by = "", ""
        self.holds = 0
        self.was_assumed = False
        self.attempted_info = info
        self.is_activated = False


class UnschedulableGroup:
    """Equivalent pods that are unschedulable.

    Attributes:
        pods: The waiting pods, in the order of their last attempts.
        queueing_hints: The events after which one of them is retried.
        rejected_by: The plugins that have rejected the pod that was tried last. Their reasons apply to all of the pods.
        probe: The pod that is being retried.
        rejections: How often a probe was rejected.
        rejected_s: When a probe was last rejected.
        rechecked: The pod that is being retried to check that it still belongs to the group.
        rechecked_s: When such a check last began.
        reported_s: When a new reason was last reported for one of them.
    """

    __slots__ = (
        "pods",
        "queueing_hints",
        "rejected_by",
        "tried_s",
        "probe",
        "rejections",
        "rejected_s",
        "rechecked",
        "rechecked_s",
        "reported_s",
        "_by_rank",
    )

    def __init__(self) -> None:
        self.pods: dict[PodKey, QueuedPod] = {}
        self.queueing_hints: Collection[str] = ()
        self.rejected_by: Collection[str] = ()
        self.tried_s = 0.0
        self.probe: PodKey | None = None
        self.rejections = 0
        self.rejected_s = 0.0
        self.rechecked: PodKey | None = None
        self.rechecked_s = -math.inf
        self.reported_s = -REPORT_EVERY_S
        self._by_rank: list[tuple[Rank, PodKey]] = []  # a heap, which may still have entries of pods that have left

    def add(self, queued: QueuedPod) -> None:
        self.pods[queued.info.key] = queued
        queued.group_rejections = self.rejections
        heapq.heappush(self._by_rank, (queued.rank, queued.info.key))
        if len(self._by_rank) > 2 * len(self.pods):  # most entries are obsolete
            self._by_rank = [(pod.rank, key) for key, pod in self.pods.items()]
            heapq.heapify(self._by_rank)

    def pop_first(self) -> QueuedPod:
        """Removes and returns the pod with the lowest rank. The group must have a pod."""
        while True:
            rank, key = heapq.heappop(self._by_rank)
            if key in self.pods and self.pods[key].rank == rank:
                return self.pop(key)

    def pop(self, key: PodKey) -> QueuedPod:
        """Removes and returns a pod, with the backoff that it would have if it had been rejected along with each probe.

        With a shorter backoff, it would overtake older pods of other groups.
        """
        queued = self.pods.pop(key)
        if self.rejections > queued.group_rejections:
            queued.rejections += self.rejections - queued.group_rejections
            queued.unschedulable_since_s = self.rejected_s
        return queued


class SchedulingQueue:
    """The pending pods: active, in flight, backing off, unschedulable or gated.

    Args:
        clock: The clock for backoffs and timeouts.
        sort_key: Returns the sort key of an active pod, given the pod and the time at which it was added.
        pre_enqueue: Returns None to admit a pod, or else the events after which it is checked again.
        initial_backoff_s: The backoff after the first failed attempt. It doubles with each further one.
        max_backoff_s: The maximum backoff.
        max_unschedulable_s: The time after which a pod is retried even without an event.
        pops_from_backoff: Whether a rejected pod skips its backoff while no pod is active (the gate SchedulerPopFromBackoffQ).
    """

    def __init__(
        self,
        clock: Clock,
        sort_key: Callable[[PodInfo, float], tuple[Any, ...]],
        pre_enqueue: Callable[[PodInfo], Collection[str] | None],
        *,
        initial_backoff_s: float = 1.0,
        max_backoff_s: float = 10.0,
        max_unschedulable_s: float = 300.0,
        pops_from_backoff: bool = True,
    ) -> None:
        self._clock = clock
        self._sort_key = sort_key
        self._pre_enqueue = pre_enqueue
        self._initial_backoff_s = initial_backoff_s
        self._max_backoff_s = max_backoff_s
        self._max_unschedulable_s = max_unschedulable_s
        self._pops_from_backoff = pops_from_backoff
        self._pods: dict[PodKey, QueuedPod] = {}
        self._active: list[tuple[Rank, int, PodKey]] = []
        self._active_keys: dict[PodKey, int] = {}
        self._backoff: list[tuple[float, int, PodKey]] = []
        self._backoff_keys: dict[PodKey, int] = {}
        # The pods that may skip their backoff, by the whole second at which it ends, and then by their sort key, as upstream.
        self._skippable: list[tuple[int, Rank, int, PodKey]] = []
        self._skippable_keys: dict[PodKey, int] = {}
        # The keys in `_backoff_keys` that count for `is_backing_off`, each with the whole duration of its backoff.
        self._urgent_keys: dict[PodKey, float] = {}
        # When to retry each pod whose plugin has asked to be polled.
        self._polls: list[tuple[float, int, PodKey]] = []
        self._poll_keys: dict[PodKey, int] = {}
        # For each pod whose victims are being deleted, whether it is to be retried afterward.
        self._preempting: dict[PodKey, bool] = {}
        self._waiting: OrderedDict[Hashable, UnschedulableGroup] = OrderedDict()  # ordered by tried_s
        self._waiting_by_event: dict[str, dict[Hashable, None]] = {}  # The keys in _waiting that each event may help.
        self._gated: dict[PodKey, QueuedPod] = {}
        self._gated_by_event: dict[str, dict[PodKey, None]] = {}  # the gated pods to recheck after each event
        self._in_flight: dict[PodKey, int] = {}  # the event count when each pod was popped
        self._last_events: dict[str, int] = {}  # the event count at the last event of each type
        self._events = 0
        self._sequence = 0

    def __len__(self) -> int:
        """Returns the number of pods in the queue, including those in flight."""
        return len(self._pods)

    def __contains__(self, key: PodKey) -> bool:
        return key in self._pods

    def counts(self) -> dict[str, int]:
        """Returns the number of pods in each state: active, backoff, unschedulable, gated, in_flight."""
        by_state = {
            "active": len(self._active_keys),
            "backoff": len(self._backoff_keys) + len(self._skippable_keys),
            "gated": len(self._gated),
            "in_flight": len(self._in_flight),
        }
        return {**by_state, "unschedulable": len(self._pods) - sum(by_state.values())}

    def find(self, key: PodKey) -> QueuedPod | None:
        """Returns a pod of the queue, in whichever state."""
        return self._pods.get(key)

    # ---- pod changes ----

    def add(self, info: PodInfo) -> None:
        """Adds a pod without a node, or updates it."""
        known = self._pods.get(info.key)
        if known is not None:
            self._update(known, info)
            return
        self._sequence += 1
        queued = self._pods[info.key] = QueuedPod(info, self._clock.monotonic_s(), self._sequence)
        self._admit(queued)

    def _admit(self, queued: QueuedPod) -> None:
        queued.gated_by = "", ""
        events = self._pre_enqueue(queued.info)
        if events is None:
            self._activate(queued)
            return
        queued.ungated_by = events
        self._gated[queued.info.key] = queued
        for event in events:
            self._gated_by_event.setdefault(event, {})[queued.info.key] = None
        queued.holds += 1
        if POLL in events:
            self._poll(queued.info.key, queued.holds)

    def _poll(self, key: PodKey, failures: int) -> None:
        self._sequence += 1
        self._poll_keys[key] = self._sequence
        heapq.heappush(self._polls, (self._clock.monotonic_s() + self.backoff_s(failures), self._sequence, key))

    def _ungate(self, key: PodKey) -> QueuedPod | None:
        queued = self._gated.pop(key, None)
        for event in queued.ungated_by if queued is not None else ():
            _discard(self._gated_by_event, event, key)
        return queued

    def _update(self, queued: QueuedPod, info: PodInfo) -> None:
        old = queued.info
        spec_changed = _scheduling_fields(old) != _scheduling_fields(info)
        queued.info = info
        key = info.key
        if self._ungate(key) is not None:
            self._admit(queued)
        elif spec_changed and key in self._in_flight:
            self._in_flight[key] = -1
        elif spec_changed or self._waits_for_any_update(queued) and _other_fields(old) != _other_fields(info):
            self.retry(key)

    def _waits_for_any_update(self, queued: QueuedPod) -> bool:
        waiting = self._waiting.get(queued.equivalence_key)
        return waiting is not None and ANY_POD_UPDATE in waiting.queueing_hints

    def activate(self, key: PodKey, *, is_repeated: bool = False) -> None:
        """Retries a pod for a plugin, without its backoff. Upstream: Activate.

        `is_repeated` says that the pod has just been activated. If it is still gated, it is checked again after a backoff.
        """
        queued = self._pods.get(key)
        if queued is None or key in self._active_keys:
            return
        if key in self._in_flight:
            queued.is_activated = True
        elif is_repeated and key in self._gated:
            self._poll(key, queued.holds)
        elif self._ungate(key) is not None:
            self._admit(queued)
        else:
            self.retry(key)
            self._urgent_keys.pop(key, None)
            if self._backoff_keys.pop(key, None) is not None or self._skippable_keys.pop(key, None) is not None:
                self._activate(queued)

    def retry(self, key: PodKey) -> None:
        """Retries a waiting pod after a change that may set it apart from its group. Does nothing for other pods."""
        queued = self._pods.get(key)
        if queued is None:
            return
        if self._is_rechecked(queued):
            self._remove_from_group(queued)
        elif key in self._waiting.get(queued.equivalence_key, UnschedulableGroup()).pods:
            self._remove_from_group(queued)
            self._activate_after_backoff(queued)

    def _is_rechecked(self, queued: QueuedPod) -> bool:
        waiting = self._waiting.get(queued.equivalence_key)
        return waiting is not None and waiting.rechecked == queued.info.key

    def separate(self, key: PodKey) -> None:
        """Makes a waiting pod wait on its own, because its nomination lets it fit where equivalent pods do not."""
        queued = self._pods.get(key)
        if queued is None or queued.equivalence_key == key:
            return
        waiting = self._waiting.get(queued.equivalence_key)
        if waiting is not None and key in waiting.pods:
            del waiting.pods[key]
            self._join_group(queued, key, waiting.queueing_hints, waiting.rejected_by)
        elif self._is_rechecked(queued):
            self._remove_from_group(queued)

    def on_assumed(self, key: PodKey) -> None:
        """Activates the next equivalent pod of a pod that has got a node, before a pod of lower priority can take its room."""
        queued = self._pods.get(key)
        if queued is None:
            return
        queued.was_assumed = True
        if self._remove_from_group(queued):
            self._activate_probe(queued.equivalence_key)

    def remove(self, key: PodKey) -> None:
        """Removes a pod that was deleted or bound to a node."""
        queued = self._pods.pop(key, None)
        self._active_keys.pop(key, None)
        self._backoff_keys.pop(key, None)
        self._skippable_keys.pop(key, None)
        self._urgent_keys.pop(key, None)
        self._poll_keys.pop(key, None)
        self._preempting.pop(key, None)
        self._ungate(key)
        self._in_flight.pop(key, None)
        if queued is not None and self._remove_from_group(queued):
            self._activate_probe(queued.equivalence_key)

    # ---- active pods ----

    def _activate(self, queued: QueuedPod) -> None:
        self._sequence += 1
        key = queued.info.key
        self._active_keys[key] = self._sequence
        queued.rank = self._sort_key(queued.info, queued.added_s), queued.arrival
        heapq.heappush(self._active, (queued.rank, self._sequence, key))

    def _activate_after_backoff(self, queued: QueuedPod, *, may_skip: bool = True) -> None:
        """Moves the pod to `active`, or to the backoff queue if its backoff has not expired."""
        key = queued.info.key
        if key in self._preempting:
            self._preempting[key] = True
            return
        failures = queued.errors or queued.rejections
        delay_s = self.backoff_s(failures)
        due_s = queued.unschedulable_since_s + delay_s
        if due_s <= self._clock.monotonic_s():
            self._activate(queued)
            return
        self._sequence += 1
        if self._pops_from_backoff and may_skip and not queued.errors:
            self._skippable_keys[key] = self._sequence
            queued.rank = self._sort_key(queued.info, queued.added_s), queued.arrival
            heapq.heappush(self._skippable, (math.ceil(due_s), queued.rank, self._sequence, key))
        else:
            self._backoff_keys[key] = self._sequence
            heapq.heappush(self._backoff, (due_s, self._sequence, key))
            if may_skip or queued.errors:
                # With a podMaxBackoffSeconds of 1, a pod that always fails would otherwise run a manual clock away.
                is_endless = is_backoff_repeated(failures, self._initial_backoff_s, self._max_backoff_s)
                self._urgent_keys[key] = math.inf if is_endless else delay_s

    def backoff_s(self, failures: int) -> float:
        """Returns the backoff after this many failed attempts: by default 1, 2, 4, 8, 10, 10 … seconds."""
        return backoff_s(failures, self._initial_backoff_s, self._max_backoff_s)

    def pop(self) -> QueuedPod | None:
        """Returns the next pod, which is then in flight until `remove` or `add_unschedulable`; None if no pod is ready."""
        self._flush()
        while self._active:
            _, sequence, key = heapq.heappop(self._active)
            if self._active_keys.get(key) == sequence:
                del self._active_keys[key]
                return self._start_attempt(key)
        while self._skippable:
            _, _, sequence, key = heapq.heappop(self._skippable)
            if self._skippable_keys.get(key) == sequence:
                del self._skippable_keys[key]
                return self._start_attempt(key)
        return None

    def _start_attempt(self, key: PodKey) -> QueuedPod:
        queued = self._pods[key]
        queued.attempts += 1
        queued.attempted_info = queued.info
        queued.was_assumed = queued.is_activated = False
        self._poll_keys.pop(key, None)
        self._in_flight[key] = self._events
        return queued

    def _flush(self) -> None:
        now_s = self._clock.monotonic_s()
        while self._skippable and self._skippable[0][0] <= now_s:
            _, _, sequence, key = heapq.heappop(self._skippable)
            if self._skippable_keys.get(key) == sequence:
                del self._skippable_keys[key]
                self._activate(self._pods[key])
        while self._backoff and self._backoff[0][0] <= now_s:
            _, sequence, key = heapq.heappop(self._backoff)
            if self._backoff_keys.get(key) == sequence:
                del self._backoff_keys[key]
                self._urgent_keys.pop(key, None)
                self._activate(self._pods[key])
        due_polls = []  # collected first, because a pod that is held again gets its next poll at once
        while self._polls and self._polls[0][0] <= now_s:
            due_polls.append(heapq.heappop(self._polls))
        for _, sequence, key in due_polls:
            if self._poll_keys.get(key) == sequence:
                del self._poll_keys[key]
                self.activate(key)
        while self._waiting:
            equivalence_key, waiting = next(iter(self._waiting.items()))
            if now_s < self._retry_s(waiting):
                break
            waiting.tried_s = now_s
            self._waiting.move_to_end(equivalence_key)
            self._activate_probe(equivalence_key)

    # ---- unschedulable pods ----

    def add_unschedulable(
        self,
        queued: QueuedPod,
        queueing_hints: Collection[str],
        equivalence_key: Hashable = None,
        rejected_by: Collection[str] = (),
        narrow_key: Hashable = None,
    ) -> bool:
        """Requeues an in-flight pod that could not be placed. Returns False if the pod was removed meanwhile.

        It is retried after one of the `queueing_hints`, or for {"*"} after its backoff. `equivalence_key` is equal for pods that
        fit on the same nodes, and None for a pod without equivalents. `rejected_by` names the plugins that have rejected it.
        `narrow_key` is the key that the pod has after other rejections, which apply to only some of these pods.
        """
        key = queued.info.key
        popped = self._in_flight.pop(key, None)
        if popped is None:
            return False
        queued.unschedulable_since_s = self._clock.monotonic_s()
        if ANY_EVENT in queueing_hints:
            queued.errors += 1
        else:
            queued.rejections, queued.errors = queued.rejections + 1, 0
        missed = popped < 0 or any(self._last_events.get(_event_type(event), 0) > popped for event in queueing_hints)
        if ANY_POD_UPDATE in queueing_hints and queued.attempted_info is not queued.info:
            missed = missed or _other_fields(queued.attempted_info) != _other_fields(queued.info)
        if missed or queued.is_activated or ANY_EVENT in queueing_hints:
            self._activate_after_backoff(queued, may_skip=not (queued.was_assumed or queued.is_activated))
            if ANY_EVENT in queueing_hints and self._remove_from_group(queued):
                self._activate_probe(queued.equivalence_key)  # the error may concern this pod only
            return True
        group_key: Hashable = key if equivalence_key is None else (equivalence_key, queued.info.priority)
        was_probe = self._remove_from_group(queued)
        is_in_narrow_group = queued.equivalence_key == (narrow_key, queued.info.priority)
        if was_probe and is_in_narrow_group and self._waiting[queued.equivalence_key].pods:
            # The rejection applies to its group too. Moving the group would take an attempt for each pod.
            group_key = queued.equivalence_key
        if was_probe and group_key != queued.equivalence_key:
            # The probe has fared differently, for example by preempting pods. So it says nothing about the rest of its group.
            self._activate_probe(queued.equivalence_key)
        elif was_probe:
            waiting = self._waiting[group_key]
            waiting.rejections += 1
            waiting.rejected_s = queued.unschedulable_since_s
        self._join_group(queued, group_key, queueing_hints, rejected_by)
        if POLL in queueing_hints:
            self._poll(key, queued.rejections)
        if was_probe:
            self._recheck_one(self._waiting[group_key])
        return True

    def _recheck_one(self, waiting: UnschedulableGroup) -> None:
        """Activates the pod whose last attempt is the oldest, at most once per `max_unschedulable_s`.

        A pod can stop being equivalent while it waits, for example if a plugin's `sign` reads other objects.
        Without this check, it would wait forever behind a probe that never fits.
        """
        now_s = self._clock.monotonic_s()
        key, oldest = next(iter(waiting.pods.items()))
        due_s = max(oldest.unschedulable_since_s, waiting.rechecked_s) + self._max_unschedulable_s
        if waiting.probe is None and len(waiting.pods) > 1 and due_s <= now_s:
            waiting.pop(key)
            waiting.rechecked = key
            waiting.rechecked_s = now_s
            self._activate(oldest)

    def _join_group(
        self, queued: QueuedPod, group_key: Hashable, queueing_hints: Collection[str], rejected_by: Collection[str]
    ) -> None:
        queued.equivalence_key = group_key
        waiting = self._waiting.setdefault(group_key, UnschedulableGroup())
        waiting.add(queued)
        for event in waiting.queueing_hints:
            _discard(self._waiting_by_event, event, group_key)
        waiting.queueing_hints = queueing_hints
        waiting.rejected_by = rejected_by
        if waiting.probe is None:
            self._wait_for_event(group_key)

    def start_preemption(self, key: PodKey) -> None:
        """Keeps an in-flight pod from being retried until `end_preemption`, so that it does not select more victims."""
        if key in self._pods:
            self._preempting[key] = False

    def end_preemption(self, key: PodKey, *, has_failed: bool) -> None:
        """Retries the pod if an event has come meanwhile, or if a victim could not be deleted, so that no event will come."""
        is_due = self._preempting.pop(key, None)
        if is_due is None:  # the pod was removed
            return
        queued = self._pods[key]
        if has_failed:
            queued.errors += 1
            if self._remove_from_group(queued):
                self._activate_probe(queued.equivalence_key)
        if is_due or has_failed:
            self._activate_after_backoff(queued)

    def should_report(self, queued: QueuedPod) -> bool:
        """Returns whether to report why an in-flight pod does not fit. Every pod is reported once.

        A new reason applies to all equivalent pods, but writing it for each of them after every event would be too
        expensive. So it is reported for only one of them, every REPORT_EVERY_S.
        """
        waiting = self._waiting.get(queued.equivalence_key)
        if waiting is None or not waiting.pods or self._is_rechecked(queued):
            return True
        now_s = self._clock.monotonic_s()
        if now_s - waiting.reported_s < REPORT_EVERY_S:
            return False
        waiting.reported_s = now_s
        return True

    def on_event(self, event: str, may_help: MayHelp | None = None, *, is_from_rejection: bool = False) -> None:
        """Handles a cluster event such as "Node/Add": retries the pods that wait for it, unless `may_help` returns False.

        `is_from_rejection` says that nothing has happened, except that the scheduler has taken an assumed pod off its node.
        """
        self._events += 1
        self._last_events[_event_type(event)] = self._events
        for equivalence_key in list(self._waiting_by_event.get(event, ())):
            waiting = self._waiting[equivalence_key]
            example = next(reversed(waiting.pods.values()), None)
            if example is None or may_help is None or may_help(example.info, waiting.rejected_by):
                self._activate_probe(equivalence_key, is_from_rejection=is_from_rejection)
        for key in list(self._gated_by_event.get(event, ())):
            gated = self._ungate(key)
            if gated is not None:
                self._admit(gated)

    def _wait_for_event(self, equivalence_key: Hashable) -> None:
        """Makes a group of equivalent pods wait for the next event."""
        waiting = self._waiting.get(equivalence_key)
        if waiting is not None:
            waiting.tried_s = self._clock.monotonic_s()
            self._waiting.move_to_end(equivalence_key)
            for event in waiting.queueing_hints:
                self._waiting_by_event.setdefault(event, {})[equivalence_key] = None

    def _activate_probe(self, equivalence_key: Hashable, *, is_from_rejection: bool = False) -> None:
        """Activates the first of these equivalent pods."""
        waiting = self._waiting.get(equivalence_key)
        if waiting is None or waiting.probe is not None:
            return
        for event in waiting.queueing_hints:
            _discard(self._waiting_by_event, event, equivalence_key)
        if waiting.rechecked is not None and waiting.rechecked in self._active_keys:
            # There may be room now, which this pod must not take out of turn.
            del self._active_keys[waiting.rechecked]
            waiting.add(self._pods[waiting.rechecked])
            waiting.rechecked = None
        if not waiting.pods:
            del self._waiting[equivalence_key]
            return
        probe = waiting.pop_first()
        waiting.probe = probe.info.key
        self._activate_after_backoff(probe, may_skip=not (is_from_rejection and probe.was_assumed))

    def _remove_from_group(self, queued: QueuedPod) -> bool:
        """Removes the pod from its unschedulable group. Returns True if it was the group's probe."""
        waiting = self._waiting.get(queued.equivalence_key)
        if waiting is None:
            return False
        waiting.pods.pop(queued.info.key, None)
        if waiting.rechecked == queued.info.key:
            waiting.rechecked = None
        if waiting.probe != queued.info.key:
            return False
        waiting.probe = None
        return True

    @property
    def is_backing_off(self) -> bool:
        """Whether any pod is waiting for its backoff to expire, and not for an event.

        Polls, and pods that wake each other, do not count. They can go on forever, so a virtual clock must not skip to them.
        """
        return bool(self._urgent_keys)

    @property
    def shortest_backoff_s(self) -> float:
        """The whole duration of the shortest backoff that counts for `is_backing_off`; inf if there is none.

        A backoff that has stopped growing counts as endless.
        """
        return min(self._urgent_keys.values(), default=math.inf)

    def next_due_s(self) -> float | None:
        """Returns the seconds until a pod becomes active without an event: 0 if one can be popped, None if none will."""
        if self._active_keys or self._skippable_keys:
            return 0.0
        due = [due_s for due_s, _, _ in (*self._backoff[:1], *self._polls[:1])]
        due += map(self._retry_s, islice(self._waiting.values(), 1))
        return max(min(due) - self._clock.monotonic_s(), 0.0) if due else None

    def _retry_s(self, waiting: UnschedulableGroup) -> float:
        """Returns the time at which one of these equivalent pods is retried even without an event."""
        return waiting.tried_s + self._max_unschedulable_s
