"""The watch hub: fans events out to synced and unsynced watchers. Upstream: server/storage/mvcc/watchable_store.go.

The hub keeps the subscriptions and their positions, but no events: for a watcher that cannot accept an event it stores only
the next revision that it needs, and reads the store's history later. So its memory is limited by the number of subscriptions.
Streams, watch ids, fragments and progress notifications belong to kvcluster.rpc.

    subscribe --start > current + 1--> FUTURE
        |                                |  publish(start - 1)
        |---start = current + 1------> SYNCED --receiver full-----> UNSYNCED (full)
        |                                ^                            |  resume
        '---start <= current-----------> | <--catch_up, caught up-- UNSYNCED (ready)
                                         |                            |  next < compacted revision: receiver.compacted
                              any --cancel--> GONE <------------------'

The member calls `publish` for every revision, at once and in order, and `flush` after the last revision that was committed
together. It calls `catch_up`, which does bounded work, until that returns False. Receivers call `resume` when they can accept
more. So a watcher costs one call of its receiver for each batch of committed entries, not one per event. This does not delay
events, because the results of a batch leave the member together anyway.

A large revision (Store.max_small_events) is not handled in one call. For synced watchers, `prepare_large` builds the deliveries
in steps before the transaction commits, and `publish_large` hands them over. An unsynced watcher that reaches such a revision
is *parked*, and `catch_up` builds its delivery in steps while it goes on serving the others.

Guarantees for each subscription: it gets exactly the matching events from its start revision on, in order, without loss or
duplicates, whole revisions in one delivery, until it is cancelled or compacted. Revisions whose events are all filtered out are
not delivered. Receivers are called only inside flush and catch_up; subscribe and a large publish call flush. Within a group,
subscriptions are served in order of creation; the order of groups is not specified, but always the same.

Progress: while `is_synced(s)` is true, s has received every event up to `hub.revision`, and none at or below it will follow. A
progress notification may then carry hub.revision (rpc puts it into the same queue as the events).

Cost: a revision costs one look-up per event and one append per matching group; a flush costs one call per synced watcher of
those groups.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Sequence
from itertools import islice
from operator import attrgetter
from typing import Any

from kvcluster.errors import CompactedError, WatchRangeEmptyError
from kvcluster.mvcc import DELETE, FIRST_REVISION, FROM_KEY, Event, Store, Txn
from kvcluster.steps import RECORD_COST, Steps, batched
from kvcluster.watch.catchup import collect_batches
from kvcluster.watch.large_revision import LargeDelivery, collect_large_revision
from kvcluster.watch.limits import CatchUpLimits
from kvcluster.watch.ranges import GroupTable
from kvcluster.watch.subscription import EventReceiver, GroupKey, Subscription, WatcherGroup, WatcherState


class WatchHub:
    """All watchers of one store. `revision` is the last one published; initially that of the store."""

    __slots__ = ("revision", "_store", "_limits", "_groups", "_table", "_all", "_future", "_ready", "_created",
                 "_touched", "_pending_bytes", "_flushed", "_parked", "_parked_steps", "_latecomers")  # fmt: skip

    def __init__(self, store: Store, *, limits: CatchUpLimits | None = None) -> None:
        self.revision = store.revision
        self._store = store
        self._limits = limits or CatchUpLimits()
        self._groups: dict[GroupKey, WatcherGroup] = {}
        self._table = GroupTable()
        self._all: dict[Subscription, None] = {}
        self._future: list[Subscription] = []  # sorted by (next_revision, order)
        self._ready: dict[Subscription, None] = {}  # unsynced and not full: a queue
        self._created = 0
        self._touched: list[WatcherGroup] = []  # groups with events that are published and not flushed
        self._pending_bytes = 0
        self._flushed = store.revision  # every synced watcher has received everything up to here
        self._parked: dict[Subscription, None] = {}  # unsynced, not full, and at a large revision: a queue
        self._parked_steps: Steps[None] | None = None  # serves the parked watchers of one revision
        self._latecomers: dict[Subscription, None] | None = (
            None  # synced since `prepare_large` began; None if it has not
        )

    # -- subscriptions ----------------------------------------------------------------------------------------------

    def subscribe(
        self,
        key: bytes,
        range_end: bytes = b"",
        start_revision: int = 0,
        *,
        prev_kv: bool = False,
        no_put: bool = False,
        no_delete: bool = False,
        as_records: bool = False,
        receiver: EventReceiver,
        tag: Any = None,
    ) -> Subscription:
        """Adds a watcher of [key, range_end), from start_revision on (0: from the next revision).

        See Store.range for `range_end`, and WatcherGroup for `as_records`. The caller replaces an empty key with a zero byte,
        as in etcd's watch API. A start below the compacted revision is accepted; the next catch_up calls `receiver.compacted`.
        Raises WatchRangeEmptyError for key >= range_end, CompactedError for a negative start_revision (compact_revision 0).
        """
        if range_end and range_end != FROM_KEY and key >= range_end:
            raise WatchRangeEmptyError
        if start_revision < 0:
            raise CompactedError
        self.flush()  # earlier events must not reach the new watcher
        group = self._get_or_create_group((key, range_end, prev_kv, no_put, no_delete, as_records))
        group.size += 1
        self._created += 1
        next_revision = start_revision or self.revision + 1
        # If revision 1 is compacted, the watcher must keep it as its start, so that it gets the error.
        if next_revision == FIRST_REVISION and self._store.compacted_revision <= FIRST_REVISION:
            next_revision += 1  # the first revision has no events
        subscription = Subscription(receiver, tag, group, self._created, start_revision, next_revision)
        self._all[subscription] = None
        self._place(subscription)
        return subscription

    def cancel(self, subscription: Subscription) -> None:
        """Cancels the subscription; its receiver is not called again. Idempotent."""
        if subscription.state is WatcherState.GONE:
            return
        self._remove(subscription)
        subscription.state = WatcherState.GONE
        del self._all[subscription]
        group = subscription.group
        group.size -= 1
        if not group.size:
            self._table.remove(group)
            del self._groups[group.identity]

    def resume(self, subscription: Subscription) -> None:
        """Resumes a subscription whose receiver returned False and can accept events again.

        Does nothing if the receiver was not full, or if the subscription is cancelled.
        """
        if subscription.is_full and subscription.state is WatcherState.UNSYNCED:
            subscription.is_full = False
            self._ready[subscription] = None

    def is_synced(self, subscription: Subscription) -> bool:
        """Returns whether everything up to `revision` has been delivered (or will be with `flush`).

        False while `revision` is below the requested start revision: no progress is reported before it.
        """
        return subscription.state is WatcherState.SYNCED and subscription.start_revision <= self.revision

    def __len__(self) -> int:
        return len(self._all)

    def count(self, state: WatcherState) -> int:
        """Returns the number of subscriptions in a state. For metrics: it visits every group."""
        synced = sum(len(group.synced) for group in self._groups.values())
        if state is WatcherState.SYNCED:
            return synced
        if state is WatcherState.FUTURE:
            return len(self._future)
        return len(self._all) - synced - len(self._future) if state is WatcherState.UNSYNCED else 0

    # -- events -----------------------------------------------------------------------------------------------------

    def publish(self, revision: int, events: Sequence[Event]) -> None:
        """Adds the events of a revision for every matching synced watcher; `flush` delivers them.

        Call it once for each revision, in order, right after the store created it. Does nothing without events (a transaction
        that changed nothing). Raises ValueError for any revision but the next one, because watchers would lose events.
        """
        if not events:
            return
        if revision != self.revision + 1:
            raise ValueError(f"revision {revision} published after {self.revision}")
        self.revision = revision
        if not self._all:
            return
        find, touched, cache = self._table.find, self._touched, self._store.wire_cache
        for event in events:
            is_delete = event.type == DELETE
            for group in find(event.kv.key):
                # Unsynced watchers read this event from the history later, so it is not encoded for them now.
                if not group.synced or (group.no_delete if is_delete else group.no_put):
                    continue
                if not group.pending:
                    touched.append(group)
                group.pending_revision = revision
                if group.as_records:
                    group.pending.append(event)
                    continue
                wire = event.wire_with_prev(cache) if group.prev_kv else event.wire(cache)
                group.pending.append(wire)
                self._pending_bytes += len(wire)
        if self._future:
            # Flushed first, because a watcher that becomes synced would get the pending events from before its start.
            self.flush()
            self._start_future()
        elif self._pending_bytes >= self._limits.max_batch_bytes:
            self.flush()

    def prepare_large(self, txn: Txn) -> Steps[dict[WatcherGroup, LargeDelivery]]:
        """Builds the deliveries of a large transaction that has made all of its changes, for `publish_large`."""
        self._latecomers = {}
        if not self._all:
            return {}
        batches = batched(txn.records, txn.view.step_records)
        return (yield from collect_large_revision(txn.view, batches, self._table, _has_synced, self._store.wire_cache))

    def publish_large(self, revision: int, deliveries: dict[WatcherGroup, LargeDelivery]) -> None:
        """Delivers the result of `prepare_large`. Call it instead of `publish`, right after the commit."""
        assert revision == self.revision + 1 and self._latecomers is not None
        self.flush()
        self.revision = self._flushed = revision

        # The delivery of a latecomer's group may lack the first events, so a latecomer reads the history instead.
        latecomers, self._latecomers = self._latecomers, None
        for subscription in latecomers:
            if subscription.state is WatcherState.SYNCED:
                self._remove(subscription)
                subscription.next_revision = revision
                self._place(subscription)

        full: list[Subscription] = []
        for group, delivery in deliveries.items():
            events = delivery.events()
            for subscription in group.synced:
                if not subscription.receiver.deliver(subscription, revision, events, delivery.count):
                    full.append(subscription)
        self._mark_unsynced(full, revision)
        self._start_future()

    def flush(self) -> None:
        """Delivers everything published since the last call: one delivery per watcher, whatever the number of revisions."""
        touched = self._touched
        if not touched:
            self._flushed = self.revision
            return
        full: list[Subscription] = []
        for group in touched:
            pending, revision = group.pending, group.pending_revision
            count = len(pending)
            events = pending if group.as_records else pending[0] if count == 1 else b"".join(pending)
            group.pending = []
            for subscription in group.synced:
                if not subscription.receiver.deliver(subscription, revision, events, count):
                    # Marked after the loop, because that changes `group.synced`.
                    full.append(subscription)
        self._touched = []
        self._pending_bytes = 0
        if full:
            # A receiver accepts all of a delivery or nothing, so these watchers continue after the previous flush.
            self._mark_unsynced(full, self._flushed + 1)
        self._flushed = self.revision

    def catch_up(self) -> bool:
        """Serves some of the unsynced watchers. Returns whether there is more to do.

        Takes the watchers that have waited longest, and reads the history from the first watcher's next revision. All
        chosen watchers whose next revision is in the range read are served. The others keep their place at the front.
        """
        # Otherwise a watcher that catches up here would get the pending events twice: from the history and from its
        # group.
        self.flush()
        if self._ready:
            chosen = self._drop_compacted(list(islice(self._ready, self._limits.max_watchers_per_round)))
            if chosen:
                self._serve(chosen)
        if self._parked and self._parked_steps is None:
            self._parked_steps = self._serve_parked()
        if self._parked_steps is not None:
            budget = RECORD_COST * self._limits.max_round_events
            for cost in self._parked_steps:
                budget -= cost
                if budget <= 0:
                    return True
            self._parked_steps = None
        return bool(self._ready or self._parked)

    def _drop_compacted(self, subscriptions: list[Subscription]) -> list[Subscription]:
        """Cancels the unsynced watchers whose next revision is compacted. Returns the others."""
        compacted = self._store.compacted_revision
        for subscription in subscriptions:
            if subscription.next_revision < compacted:
                self.cancel(subscription)
                subscription.receiver.compacted(subscription, compacted)
        return [subscription for subscription in subscriptions if subscription.state is WatcherState.UNSYNCED]

    def _serve_parked(self) -> Steps[None]:
        """Delivers one large revision to all watchers that are parked at it: that of the one which has waited longest."""
        revision = next(iter(self._parked)).next_revision
        chosen = self._drop_compacted([parked for parked in self._parked if parked.next_revision == revision])
        if not chosen:
            return
        groups = {subscription.group for subscription in chosen}
        with self._store.view() as view:
            deliveries = yield from collect_large_revision(
                view, view.changes(revision, revision), self._table, groups.__contains__, self._store.wire_cache
            )
        for subscription in chosen:
            if subscription.state is WatcherState.GONE:
                continue
            del self._parked[subscription]
            delivery = deliveries.get(subscription.group)
            if delivery is None or subscription.receiver.deliver(
                subscription, revision, delivery.events(), delivery.count
            ):
                subscription.next_revision = revision + 1
                self._place(subscription)
            else:
                subscription.is_full = True
            yield RECORD_COST

    def _serve(self, chosen: list[Subscription]) -> None:
        """Walks the history once from the position of chosen[0]. The watchers must be unsynced, ready and not compacted."""
        limits = self._limits
        first = chosen[0].next_revision
        max_revisions = min(limits.max_batch_revisions, self.revision + 1 - first)
        revision_count = self._store.count_small_revisions(first, max_revisions, limits.max_round_events)
        if not revision_count:
            for subscription in chosen:
                if subscription.next_revision == first:
                    del self._ready[subscription]
                    self._parked[subscription] = None
            return
        batches = self._store.batches(first, revision_count)
        end = first + len(batches)
        chosen = [subscription for subscription in chosen if first <= subscription.next_revision < end]
        portions = collect_batches(chosen, self._table, first, batches, limits, self._store.wire_cache)
        for subscription in chosen:
            # `_place` queues it again at the end, so that a watcher that is far behind cannot starve the others.
            del self._ready[subscription]
            portion = portions[(subscription.group, subscription.next_revision)]
            if portion.count and not subscription.receiver.deliver(
                subscription, portion.end - 1, portion.events(), portion.count
            ):
                subscription.is_full = True
                continue
            subscription.next_revision = portion.end
            self._place(subscription)

    def replace_store(self, store: Store) -> None:
        """Switches to `store`, which may be the same object, after the member has loaded a snapshot into it.

        Synced watchers may have missed revisions and become unsynced. No watcher loses an event or gets it twice.
        """
        self.flush()
        # Before the switch, while `revision` is still the last one that these watchers have received.
        for subscription in self._all:
            if subscription.state is WatcherState.SYNCED:
                subscription.group.remove_synced(subscription)
                subscription.state = WatcherState.UNSYNCED
                subscription.next_revision = self.revision + 1
                self._ready[subscription] = None
        self._store = store
        self.revision = self._flushed = store.revision
        self._start_future()
        # The snapshot may have no new revision. Watchers that have missed nothing must leave the queue.
        for subscription in list(self._ready):
            if subscription.next_revision > self.revision:
                del self._ready[subscription]
                self._place(subscription)

    # -- moving between states --------------------------------------------------------------------------------------

    def _get_or_create_group(self, key: GroupKey) -> WatcherGroup:
        group = self._groups.get(key)
        if group is None:
            group = WatcherGroup(*key)
            self._groups[group.identity] = group
            self._table.add(group)
        return group

    def _place(self, subscription: Subscription) -> None:
        """Adds a subscription to the table of the state that its next revision implies."""
        if subscription.next_revision <= self.revision:
            subscription.state = WatcherState.UNSYNCED
            self._ready[subscription] = None
        elif subscription.next_revision == self.revision + 1:
            subscription.state = WatcherState.SYNCED
            subscription.group.add_synced(subscription)
            if self._latecomers is not None:
                self._latecomers[subscription] = None
        else:
            subscription.state = WatcherState.FUTURE
            insort(self._future, subscription, key=_sort_key)

    def _remove(self, subscription: Subscription) -> None:
        """Removes a subscription from the table of its state."""
        if subscription.state is WatcherState.SYNCED:
            subscription.group.remove_synced(subscription)
        elif subscription.state is WatcherState.FUTURE:
            del self._future[bisect_left(self._future, _sort_key(subscription), key=_sort_key)]
        else:
            self._ready.pop(subscription, None)  # a subscription is not in `_ready` while its receiver is full
            self._parked.pop(subscription, None)

    def _start_future(self) -> None:
        """Starts the watchers that wait for the next revision or an earlier one; the latter read the history."""
        count = bisect_left(self._future, self.revision + 2, key=_next_revision)
        due = self._future[:count]
        del self._future[:count]
        for subscription in due:
            self._place(subscription)

    def _mark_unsynced(self, full: list[Subscription], revision: int) -> None:
        """Marks watchers whose receivers could not accept `revision` as unsynced, in one pass, because there may be many."""
        for subscription in full:
            subscription.state = WatcherState.UNSYNCED
            subscription.next_revision = revision
            subscription.is_full = True
        for group in dict.fromkeys(subscription.group for subscription in full):
            group.synced = [subscription for subscription in group.synced if subscription.state is WatcherState.SYNCED]

    def check_invariants(self) -> None:
        """Raises AssertionError if an invariant is broken. For tests."""
        self._table.check_invariants(list(self._groups.values()))
        synced = [subscription for group in self._groups.values() for subscription in group.synced]
        full = [s for s in self._all if s.state is WatcherState.UNSYNCED and s.is_full]
        assert self._touched == [] or self._flushed < self.revision
        assert all(group.pending for group in self._touched)
        placed = [*synced, *self._future, *self._ready, *self._parked, *full]
        assert sorted(s.order for s in placed) == [s.order for s in self._all]
        assert all(s.state is WatcherState.SYNCED and not s.is_full for s in synced)
        assert all(s.state is WatcherState.FUTURE and s.next_revision > self.revision + 1 for s in self._future)
        assert all(s.state is WatcherState.UNSYNCED and not s.is_full for s in self._ready)
        assert all(s.next_revision <= self.revision for s in [*self._ready, *self._parked, *full])
        assert [_sort_key(s) for s in self._future] == sorted(_sort_key(s) for s in self._future)
        for group in self._groups.values():
            assert group.size == sum(s.group is group for s in self._all) > 0
            assert [s.order for s in group.synced] == sorted(s.order for s in group.synced)


_next_revision = attrgetter("next_revision")


def _has_synced(group: WatcherGroup) -> bool:
    return bool(group.synced)


def _sort_key(subscription: Subscription) -> tuple[int, int]:
    return (subscription.next_revision, subscription.order)
