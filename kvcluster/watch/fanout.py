"""Delivers the events of small revisions to the synced watchers, in steps (kvcluster/steps.py).

    match    finds the groups that want each event
    encode   joins the events of each group, once for all of its watchers
    send     calls each watcher's receiver

One put may match a million watchers, so each of the three can pause. Watchers come and go meanwhile. One that has become synced
after a revision was published has a higher `next_revision`, and does not get that revision.

Upstream: notify in server/storage/mvcc/watchable_store.go.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Sequence
from itertools import batched, chain
from operator import attrgetter
from typing import Any, Final

from kvcluster.mvcc import DELETE, Event, WireCache
from kvcluster.steps import RECORD_COST, Steps
from kvcluster.watch.large_revision import max_encoded_bytes
from kvcluster.watch.limits import CatchUpLimits
from kvcluster.watch.ranges import GroupTable
from kvcluster.watch.subscription import EventReceiver, Subscription, WatcherGroup, WatcherState

DELIVERY_COST: Final = 2 * RECORD_COST
"""The cost of calling a receiver, which includes a share of the write to its socket. A turn makes at most 4,096 such calls."""
MATCH_COST: Final = RECORD_COST // 2
"""The cost of noting that an event matches a group, or of sorting a watcher."""
MAX_MATCHES: Final = 1_000_000
"""A batch ends with the revision at which it has this many pairs of an event and a group, which bounds its memory."""

Revision = tuple[int, Sequence[Event]]
"""A published revision, and its events."""
Delivery = tuple[int, Any, int]
"""The arguments `revision`, `events` and `count` of `EventReceiver.deliver`."""

_mod_revision = attrgetter("kv.mod_revision")


class Batch:
    """Consecutive revisions, beginning with `first`, for which each watcher gets one delivery."""

    __slots__ = ("first", "_limits", "_step_cost", "_matches")

    def __init__(self, first: int, limits: CatchUpLimits) -> None:
        self.first = first
        self._limits = limits
        self._step_cost = limits.turn_cost // 8
        self._matches: dict[WatcherGroup, list[Event]] = {}

    def match(self, revisions: deque[Revision], table: GroupTable) -> Steps[None]:
        """Takes as many of the revisions as fit into one response, at least one."""
        matches = self._matches
        size_bytes = match_count = cost = 0
        while revisions and match_count < MAX_MATCHES:
            events = revisions[0][1]
            added_bytes = max_encoded_bytes(events) if size_bytes else 0
            if size_bytes + added_bytes >= self._limits.max_batch_bytes:
                break
            revisions.popleft()
            count_before = match_count
            for event in events:
                is_delete = event.type == DELETE
                for groups in table.find_in_parts(event.kv.key):
                    for group in groups:
                        # Unsynced watchers read this event from the history later.
                        if not group.synced or (group.no_delete if is_delete else group.no_put):
                            continue
                        match_count += 1
                        if group in matches:
                            matches[group].append(event)
                        else:
                            matches[group] = [event]
                    cost += MATCH_COST * (1 + len(groups))
                    if cost > self._step_cost:
                        yield cost
                        cost = 0
            if match_count > count_before and revisions:
                size_bytes += added_bytes or max_encoded_bytes(events)
        yield cost

    def send(self, cache: WireCache, on_step: Callable[[int, list[Subscription], int], object]) -> Steps[None]:
        """Delivers what `match` has found.

        After each step, `on_step` gets the number of delivered events, the watchers whose receivers were full, and `first`.
        """
        first, matches = self.first, self._matches
        deliveries: dict[WatcherGroup, Delivery] = {}
        subscriptions: list[Subscription] = []
        cost = 0
        for group, events in matches.items():
            deliveries[group] = _encode(group, events, cache)
            subscriptions += group.synced
            cost += MATCH_COST * (2 + len(events))
            if cost > self._step_cost:
                yield cost
                cost = 0
        if DELIVERY_COST * len(subscriptions) > self._limits.turn_cost and len(matches) > 1:
            subscriptions = yield from self._sort_by_receiver(subscriptions)

        synced = WatcherState.SYNCED
        for step in batched(subscriptions, self._step_cost // DELIVERY_COST + 1, strict=False):
            full: list[Subscription] = []
            event_count = 0
            for subscription in step:
                if subscription.state is not synced:
                    continue  # it was cancelled during a pause
                revision, encoded, count = deliveries[subscription.group]
                if subscription.next_revision > first:
                    if subscription.next_revision > revision:
                        continue
                    events = matches[subscription.group]
                    events = events[bisect_left(events, subscription.next_revision, key=_mod_revision) :]
                    revision, encoded, count = _encode(subscription.group, events, cache)
                    cost += MATCH_COST * count
                if subscription.receiver.deliver(subscription, revision, encoded, count):
                    event_count += count
                else:
                    full.append(subscription)
            on_step(event_count, full, first)
            yield cost + DELIVERY_COST * len(step)
            cost = 0

        # Freeing the objects of half a million groups at once would be a long step.
        while len(matches) * MATCH_COST > self._step_cost:
            for _ in range(min(self._step_cost // MATCH_COST + 1, len(matches))):
                matches.popitem()
                deliveries.popitem()
            yield self._step_cost

    def _sort_by_receiver(self, subscriptions: list[Subscription]) -> Steps[list[Subscription]]:
        """Brings the watchers of each receiver together. Otherwise every turn would write a few bytes to every connection."""
        by_receiver: dict[EventReceiver, list[Subscription]] = {}
        for step in batched(subscriptions, self._step_cost // MATCH_COST + 1, strict=False):
            for subscription in step:
                if subscription.receiver in by_receiver:
                    by_receiver[subscription.receiver].append(subscription)
                else:
                    by_receiver[subscription.receiver] = [subscription]
            yield MATCH_COST * len(step)
        return list(chain.from_iterable(by_receiver.values()))


def _encode(group: WatcherGroup, events: list[Event], cache: WireCache) -> Delivery:
    revision = events[-1].kv.mod_revision
    if group.as_records:
        return revision, events, len(events)
    if group.prev_kv:
        return revision, b"".join([event.wire_with_prev(cache) for event in events]), len(events)
    return revision, b"".join([event.wire(cache) for event in events]), len(events)
