"""The watch hub: which events a watcher gets, if it starts in the past or future, is slow, or is overtaken by a compaction."""

from __future__ import annotations

from itertools import product

import pytest

from kvcluster import pb
from kvcluster.errors import CompactedError, WatchRangeEmptyError
from kvcluster.mvcc import Event, Store
from kvcluster.steps import STEP_BYTES
from kvcluster.watch import CatchUpLimits, Subscription, WatcherState, WatchHub
from kvcluster.watch.catchup import collect_batches
from kvcluster.watch.responses import PartialResponse


class WatchedStore:
    """A store and its watch hub. Writes are published to the hub, as a member does it."""

    def __init__(self, **limits: int) -> None:
        self.store = Store()
        self.hub = WatchHub(self.store, limits=CatchUpLimits(**limits))

    def commit(self, key: bytes, value: bytes = b"") -> None:
        """Puts a key without flushing the hub, as one of several puts in the same turn of the event loop."""
        event = self.store.put(key, value)
        self.hub.publish(self.store.revision, [event])

    def put(self, key: bytes, value: bytes = b"") -> None:
        self.commit(key, value)
        self.hub.flush()

    def txn(self, *operations: tuple[bytes, bytes | None]) -> None:
        """Applies the operations in one revision: (key, value) puts a key, (key, None) deletes it."""
        txn = self.store.begin()
        for key, value in operations:
            if value is None:
                txn.delete_range(key)
            else:
                txn.put(key, value)
        events = txn.commit()
        self.hub.publish(self.store.revision, events)
        self.hub.flush()
        self.hub.check_invariants()

    def watch(
        self, key: bytes, range_end: bytes = b"", start: int = 0, capacity: int = 10**9, **options: bool
    ) -> Watcher:
        watcher = Watcher(capacity)
        watcher.subscription = self.hub.subscribe(key, range_end, start, receiver=watcher, **options)
        return watcher

    def is_synced(self, subscription: Subscription) -> bool:
        return not self.hub.is_lagging and self.hub.has_reached(subscription, self.hub.revision)


class Watcher:
    """A receiver that accepts `capacity` deliveries, and then is full.

    Attributes:
        deliveries: The revision and the formatted events of each delivery.
        raw: The encoded events.
        compact_revision: Set if a compaction has cancelled the watch.
    """

    subscription: Subscription

    def __init__(self, capacity: int) -> None:
        self.capacity = capacity
        self.deliveries: list[tuple[int, list[bytes]]] = []
        self.raw: list[bytes] = []
        self.compact_revision: int | None = None

    def has_room(self, subscription: Subscription) -> bool:
        return self.capacity > 0

    def deliver(self, subscription: Subscription, revision: int, events: bytes | tuple[bytes, ...], count: int) -> bool:
        assert subscription is self.subscription and self.compact_revision is None
        if not self.capacity:
            return False
        self.capacity -= 1
        events = events if isinstance(events, bytes) else b"".join(events)
        self.raw.append(events)
        parsed = pb.WatchResponse.FromString(events).events
        assert len(parsed) == count > 0
        self.deliveries.append((revision, [_format_event(event) for event in parsed]))
        return True

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        assert subscription is self.subscription
        self.compact_revision = compact_revision

    @property
    def events(self) -> list[bytes]:
        return [event for _, events in self.deliveries for event in events]


def _format_event(event: pb.Event) -> bytes:
    """Formats an event: b"a=1@2" for a put at revision 2, b"a-@3" for a delete, b"a=2@4(1)" with the previous value."""
    text = event.kv.key + (b"-" if event.type == pb.Event.DELETE else b"=" + event.kv.value)
    text += b"@%d" % event.kv.mod_revision
    return text + b"(" + event.prev_kv.value + b")" if event.HasField("prev_kv") else text


class RecordWatcher:
    """A receiver for `as_records`."""

    def __init__(self) -> None:
        self.events: list[Event] = []

    def has_room(self, subscription: Subscription) -> bool:
        return True

    def deliver(self, subscription: Subscription, revision: int, events: list[Event], count: int) -> bool:
        assert len(events) == count and events[-1].kv.mod_revision == revision
        self.events += events
        return True

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        raise AssertionError


# -- synced -----------------------------------------------------------------------------------------------------------


def test_a_new_watcher_gets_later_events_only():
    db = WatchedStore()
    db.put(b"a", b"1")
    watcher = db.watch(b"a")
    db.put(b"b", b"1")
    db.put(b"a", b"2")
    db.txn((b"a", None))
    assert watcher.deliveries == [(4, [b"a=2@4"]), (5, [b"a-@5"])]
    assert db.is_synced(watcher.subscription)


def test_a_watcher_of_records_shares_them_with_the_store():
    db, synced, late = WatchedStore(max_batch_bytes=10), RecordWatcher(), RecordWatcher()
    db.hub.subscribe(b"a", b"c", as_records=True, receiver=synced)
    encoded = db.watch(b"a", b"c")
    for value in (b"1", b"2" * 20, b"3"):
        db.put(b"a", value)
    db.txn((b"b", b"4"), (b"a", None), (b"c", b"5"))
    db.hub.subscribe(b"a", b"c", 2, as_records=True, receiver=late)
    while db.hub.catch_up():
        pass
    versions = [kv for kvs in (db.store.range(b"a", revision=number).kvs for number in (2, 3, 4)) for kv in kvs]
    for watcher in (synced, late):
        assert [event.kv.key for event in watcher.events] == [b"a", b"a", b"a", b"b", b"a"]
        assert all(event.kv is kv for event, kv in zip(watcher.events, versions, strict=False))
    assert len(encoded.events) == 5


@pytest.mark.parametrize(
    ("key", "range_end", "seen"),
    [
        (b"b", b"", [b"b"]),
        (b"b", b"d", [b"b", b"ba", b"c"]),
        (b"b", b"\x00", [b"b", b"ba", b"c", b"d", b"\xff"]),
        (b"\x00", b"\x00", [b"a", b"b", b"ba", b"c", b"d", b"\xff"]),
        (b"e", b"f", []),
    ],
)
def test_a_watcher_gets_the_events_of_its_range(key: bytes, range_end: bytes, seen: list[bytes]):
    db = WatchedStore()
    watcher = db.watch(key, range_end)
    for name in (b"a", b"b", b"ba", b"c", b"d", b"\xff"):
        db.put(name)
    assert [event.split(b"=")[0] for event in watcher.events] == seen


def test_the_events_of_a_revision_are_delivered_together_in_order():
    db = WatchedStore()
    db.put(b"k2", b"old")
    all_keys, one = db.watch(b"k", b"l"), db.watch(b"k3")
    db.txn((b"k9", b"9"), (b"k2", None), (b"x", b""), (b"k3", b"3"))
    assert all_keys.deliveries == [(3, [b"k9=9@3", b"k2-@3", b"k3=3@3"])]
    assert one.deliveries == [(3, [b"k3=3@3"])]


def test_filters_and_prev_kv():
    db = WatchedStore()
    no_put = db.watch(b"a", no_put=True)
    no_delete = db.watch(b"a", no_delete=True, prev_kv=True)
    nothing = db.watch(b"a", no_put=True, no_delete=True)
    db.put(b"a", b"1")
    db.put(b"a", b"2")
    db.txn((b"a", None))
    db.put(b"a", b"3")
    assert no_put.deliveries == [(4, [b"a-@4"])]
    assert no_delete.deliveries == [(2, [b"a=1@2"]), (3, [b"a=2@3(1)"]), (5, [b"a=3@5"])], (
        "the event of a created key has a prev_kv"
    )
    assert nothing.deliveries == [] and db.is_synced(nothing.subscription)


def test_watchers_of_the_same_range_share_one_bytes_object():
    db = WatchedStore()
    watchers = [db.watch(b"a", b"b") for _ in range(5)] + [db.watch(b"a")]
    db.put(b"a", b"1")
    assert len({id(watcher.raw[0]) for watcher in watchers}) == 1
    late = [db.watch(b"a", b"b", 2) for _ in range(5)]
    db.put(b"a", b"2")
    db.hub.catch_up()
    assert len({id(watcher.raw[0]) for watcher in late}) == 1


def test_a_cancelled_watcher_gets_no_events():
    db = WatchedStore()
    watchers = [db.watch(b"a"), db.watch(b"a", b"b"), db.watch(b"a", start=9), db.watch(b"a", start=1)]
    db.put(b"a")
    late = db.watch(b"a", start=2)
    for watcher in [*watchers, late]:
        db.hub.cancel(watcher.subscription)
        db.hub.cancel(watcher.subscription)
        assert watcher.subscription.state is WatcherState.GONE
        db.hub.check_invariants()
    before = [len(watcher.deliveries) for watcher in watchers]
    db.put(b"a")
    assert not db.hub.catch_up()
    assert [len(watcher.deliveries) for watcher in watchers] == before and not late.deliveries
    assert len(db.hub) == 0


# -- from the past, from the future -------------------------------------------------------------------------------------


def test_a_watcher_from_an_old_revision_gets_the_history():
    db = WatchedStore()
    for number in range(4):
        db.put(b"a", b"%d" % number)
    watcher = db.watch(b"a", start=3, prev_kv=True)
    assert not db.is_synced(watcher.subscription) and not watcher.deliveries
    assert db.hub.catch_up() is False
    assert watcher.deliveries == [(5, [b"a=1@3(0)", b"a=2@4(1)", b"a=3@5(2)"])]
    assert db.is_synced(watcher.subscription)
    db.put(b"a", b"4")
    assert watcher.deliveries[1] == (6, [b"a=4@6(3)"])


def test_a_watcher_from_revision_1_gets_all_events():
    """At revision 1 the store is empty; the first write has revision 2."""
    db = WatchedStore()
    early = db.watch(b"a", start=1)
    assert early.subscription.state is WatcherState.SYNCED
    db.put(b"a")
    late = db.watch(b"a", start=1)
    db.hub.catch_up()
    assert early.events == late.events == [b"a=@2"]


def test_a_watcher_from_a_future_revision_gets_no_earlier_events():
    db = WatchedStore()
    watcher, next_one = db.watch(b"a", start=4), db.watch(b"a", start=2)
    assert watcher.subscription.state is WatcherState.FUTURE and next_one.subscription.state is WatcherState.SYNCED
    assert not db.is_synced(next_one.subscription), "progress would be reported before the start revision"
    for number in range(2, 6):
        db.put(b"a", b"%d" % number)
        db.hub.check_invariants()
        assert db.is_synced(watcher.subscription) == (number >= 4)
    assert watcher.events == [b"a=4@4", b"a=5@5"]
    assert len(next_one.events) == 4


def test_each_round_of_catching_up_delivers_whole_revisions():
    db = WatchedStore(max_batch_revisions=3)
    for number in range(2, 6):
        db.txn((b"a", b"%d" % number), (b"b", b""), (b"c", b""))
    watcher = db.watch(b"a", b"c", start=2)
    rounds = 1
    while db.hub.catch_up():
        db.hub.check_invariants()
        rounds += 1
    assert rounds == 2
    assert [(revision, len(events)) for revision, events in watcher.deliveries] == [(4, 6), (5, 2)]


def test_a_catch_up_is_read_in_steps_and_delivered_at_once():
    db = WatchedStore(max_batch_bytes=3000)
    for _ in range(6):
        db.txn((b"a", b"x" * 1000), (b"b", b"y" * 1000))
    watcher = db.watch(b"a", b"c", start=2)
    assert db.hub.catch_up() and db.hub.catch_up() and not watcher.deliveries
    assert not db.hub.catch_up()
    assert [(revision, len(events)) for revision, events in watcher.deliveries] == [(7, 12)]


def test_a_delivery_has_a_size_limit_but_never_splits_a_revision():
    db = WatchedStore(max_batch_bytes=1000, max_round_bytes=5500)
    for _ in range(5):
        db.txn((b"a", b"x" * 1000), (b"b", b"y" * 1000))
    db.txn((b"a", b"x" * 4000), (b"b", b"y" * 4000))
    watcher, small = db.watch(b"a", b"c", start=2), db.watch(b"a", start=2)
    while db.hub.catch_up():
        db.hub.check_invariants()
    assert [(revision, len(events)) for revision, events in watcher.deliveries] == [(3, 4), (5, 4), (6, 2), (7, 2)]
    assert [(revision, len(events)) for revision, events in small.deliveries] == [(6, 5), (7, 1)]


def test_a_round_has_a_size_limit_for_all_watchers_together():
    db = WatchedStore(max_round_bytes=5000)
    for _ in range(6):
        db.put(b"a", b"x" * 1000)
    watchers = [db.watch(b"a", start=2), db.watch(b"a", b"b", start=2), db.watch(b"a", b"c", start=6)]
    assert db.hub.catch_up()
    assert [watcher.subscription.next_revision for watcher in watchers] == [5, 5, 6], "the round has exceeded its limit"
    while db.hub.catch_up():
        db.hub.check_invariants()
    assert [len(watcher.events) for watcher in watchers] == [6, 6, 2]


@pytest.mark.parametrize(("value_bytes", "is_kept"), [(1000, True), (STEP_BYTES, False)])
def test_a_watcher_that_becomes_full_keeps_only_a_small_response(value_bytes: int, is_kept: bool):
    db = WatchedStore(max_batch_bytes=1000)
    for _ in range(4):
        db.put(b"a", b"x" * value_bytes)
    watcher = db.watch(b"a", start=2)
    assert db.hub.catch_up() and db.hub.unsent.size_bytes > 1000
    watcher.capacity = 0
    while db.hub.catch_up():
        db.hub.check_invariants()
    assert (db.hub.unsent.size_bytes > 0) == is_kept
    watcher.capacity = 1
    db.hub.resume(watcher.subscription)
    while db.hub.catch_up():
        db.hub.check_invariants()
    assert [(revision, len(events)) for revision, events in watcher.deliveries] == [(5, 4)]


def test_a_watcher_that_catches_up_with_others_gets_what_it_would_get_alone():
    """Watchers share a batch only if nothing differs that decides its content."""
    watched = WatchedStore()
    for key in (b"a", b"b", b"a", b"a", b"b", b"a"):
        watched.put(key, bytes(100))
    limits = CatchUpLimits(max_batch_revisions=4, max_round_bytes=100_000)
    # What a watcher has collected so far: events, revisions and bytes. With filters, there may be revisions without events.
    responses = [(0, 1, 0), (1, 1, 100), (1, 3, 100), (1, 1, 99_800), (0, 1, 99_990), (1, 1, 99_990)]
    subscriptions = []
    for range_end, start, prev_kv, (count, revisions, size_bytes) in product(
        (b"", b"c"), (2, 4), (False, True), responses
    ):
        subscription = watched.watch(b"a", range_end, start, prev_kv=prev_kv).subscription
        subscription.response = PartialResponse(start, watched.store.revision)
        subscription.response.add((bytes(size_bytes),), count, revisions)
        subscriptions.append(subscription)

    def collect(chosen: list[Subscription]) -> list[object]:
        store = watched.store
        batches, _ = collect_batches(chosen, store.view(), range(2, 8), limits, store.wire_cache)
        return [(batch.end, batch.is_out_of_room, batch.count and batch.events()) for batch in batches]

    assert collect(subscriptions) == [collect([subscription])[0] for subscription in subscriptions]


def test_watchers_at_different_revisions_take_turns():
    db = WatchedStore(max_batch_revisions=2, max_watchers_per_round=3)
    for number in range(40):
        db.put(b"a", b"%d" % number)
    watchers = [db.watch(b"a", start=start) for start in (2, 38, 20, 2, 39, 11)]
    rounds = 0
    while not db.is_synced(watchers[4].subscription):
        assert db.hub.catch_up()
        rounds += 1
    assert rounds <= 2 * len(watchers), "the watcher has waited for more than two turns of the others"
    while db.hub.catch_up():
        pass
    assert [len(watcher.events) for watcher in watchers] == [40, 4, 22, 40, 3, 31]


# -- full -------------------------------------------------------------------------------------------------------------


def test_a_full_watcher_gets_the_rest_later_without_delaying_others():
    db = WatchedStore()
    slow, fast = db.watch(b"a", capacity=1), db.watch(b"a")
    for number in range(4):
        db.put(b"a", b"%d" % number)
        db.hub.check_invariants()
    assert len(slow.deliveries) == 1 and len(fast.deliveries) == 4
    assert not db.is_synced(slow.subscription)
    assert db.hub.catch_up() is False, "the hub tries to serve a watcher that is full"
    slow.capacity = 1
    db.hub.resume(slow.subscription)
    assert db.hub.catch_up() is False
    assert slow.deliveries[1] == (5, [b"a=1@3", b"a=2@4", b"a=3@5"])
    assert db.is_synced(slow.subscription)


def test_a_watcher_may_be_full_while_it_catches_up():
    db = WatchedStore(max_batch_revisions=1)
    for number in range(3):
        db.put(b"a", b"%d" % number)
    watcher = db.watch(b"a", start=2, capacity=1)
    assert db.hub.catch_up()
    assert not db.hub.catch_up()
    db.hub.resume(watcher.subscription)
    db.hub.resume(watcher.subscription)
    assert not db.hub.catch_up(), "the hub tries to serve a watcher that is still full"
    watcher.capacity = 10
    db.hub.resume(watcher.subscription)
    while db.hub.catch_up():
        pass
    assert watcher.events == [b"a=0@2", b"a=1@3", b"a=2@4"]


def test_resuming_a_watcher_that_was_not_full_does_nothing():
    db = WatchedStore()
    watcher, future = db.watch(b"a"), db.watch(b"a", start=5)
    db.hub.resume(watcher.subscription)
    db.hub.resume(future.subscription)
    db.hub.check_invariants()


# -- compacted --------------------------------------------------------------------------------------------------------


def test_a_start_below_the_compacted_revision_ends_in_the_next_round():
    """Not in `subscribe`, because the client must first get the response that the watch was created."""
    db = WatchedStore()
    for number in range(5):
        db.put(b"a", b"%d" % number)
    db.store.compact(4)
    below, at, first = (db.watch(b"a", start=start, prev_kv=True) for start in (3, 4, 1))
    assert below.compact_revision is None
    db.hub.catch_up()
    assert (below.compact_revision, at.compact_revision, first.compact_revision) == (4, None, 4)
    assert below.subscription.state is WatcherState.GONE
    assert at.events == [b"a=2@4", b"a=3@5(2)", b"a=4@6(3)"], (
        "only prev_kv from before the compacted revision is missing"
    )
    db.hub.check_invariants()


def test_a_compaction_ends_the_watch_of_a_slow_watcher():
    db = WatchedStore()
    watcher = db.watch(b"a", capacity=0)
    for number in range(5):
        db.put(b"a", b"%d" % number)
    db.store.compact(5)
    while db.store.compact_step():
        pass
    watcher.capacity = 9
    db.hub.resume(watcher.subscription)
    db.hub.catch_up()
    assert watcher.compact_revision == 5 and not watcher.deliveries and len(db.hub) == 0


def test_a_delete_at_the_compacted_revision_is_delivered():
    db = WatchedStore()
    db.put(b"a")
    db.txn((b"a", None))
    db.store.compact(3)
    db.store.compact_step()
    watcher = db.watch(b"a", start=3, prev_kv=True)
    db.hub.catch_up()
    assert watcher.events == [b"a-@3"]


# -- several revisions per flush ----------------------------------------------------------------------------------------


def test_all_revisions_since_the_last_flush_are_delivered_together():
    db = WatchedStore()
    early = db.watch(b"a", b"z")
    for number in range(5):
        db.commit(b"k", b"%d" % number)
    assert early.deliveries == []
    db.hub.flush()
    assert [(revision, len(events)) for revision, events in early.deliveries] == [(6, 5)]
    db.hub.flush()
    assert len(early.deliveries) == 1, "events were delivered twice"


def test_a_watcher_created_before_the_flush_gets_later_events_only():
    db = WatchedStore()
    early = db.watch(b"k")
    db.hub.publish(2, [db.store.put(b"k", b"1")])
    late = db.watch(b"k")
    db.put(b"k", b"2")
    assert [(revision, len(events)) for revision, events in early.deliveries] == [(3, 2)]
    assert [(revision, len(events)) for revision, events in late.deliveries] == [(3, 1)]


def test_a_watcher_that_was_full_gets_the_whole_delivery_again():
    db = WatchedStore()
    watcher = db.watch(b"k", capacity=0)
    for number in range(3):
        db.commit(b"k", b"%d" % number)
    db.hub.flush()
    assert watcher.deliveries == [] and watcher.subscription.state is WatcherState.UNSYNCED
    watcher.capacity = 10
    db.hub.resume(watcher.subscription)
    db.hub.catch_up()
    assert [(revision, len(events)) for revision, events in watcher.deliveries] == [(4, 3)]


def test_revisions_share_a_delivery_only_below_the_size_limit():
    db = WatchedStore(max_batch_bytes=3000)
    watcher = db.watch(b"k", b"l")
    for number in range(7):
        db.commit(b"k%d" % number, b"x" * 1000)
    db.hub.flush()
    assert [len(events) for _, events in watcher.deliveries] == [2, 2, 2, 1]


# -- errors, and a replaced store ---------------------------------------------------------------------------------------


def test_invalid_watches_and_limits_are_rejected():
    db = WatchedStore()
    for key, range_end in ((b"b", b"a"), (b"b", b"b")):
        with pytest.raises(WatchRangeEmptyError, match="^mvcc: watcher range is empty$"):
            db.watch(key, range_end)
    with pytest.raises(CompactedError) as caught:
        db.watch(b"a", start=-1)
    assert caught.value.compact_revision == 0
    assert len(db.hub) == 0
    with pytest.raises(ValueError, match="at least 1"):
        CatchUpLimits(max_batch_bytes=0)


def test_publishing_must_not_skip_a_revision():
    db = WatchedStore()
    db.store.put(b"a", b"")
    event = db.store.put(b"a", b"")
    with pytest.raises(ValueError, match="revision 3 published after 1"):
        db.hub.publish(3, [event])


def test_watchers_continue_after_the_member_receives_a_snapshot():
    db, ahead = WatchedStore(), WatchedStore()
    db.put(b"a", b"0")
    synced, future, late = db.watch(b"a"), db.watch(b"a", start=7), db.watch(b"a", start=2)
    for number in range(8):
        ahead.put(b"a", b"%d" % number)
    ahead.store.compact(2)
    db.store.load(ahead.store.snapshot())
    db.hub.replace_store(db.store)
    db.hub.check_invariants()
    while db.hub.catch_up():
        pass
    db.put(b"a", b"after")
    assert [event.split(b"@")[1] for event in synced.events] == [b"%d" % revision for revision in range(3, 11)]
    assert [event.split(b"@")[1] for event in future.events] == [b"7", b"8", b"9", b"10"]
    assert len(late.events) == 9
    db.hub.check_invariants()


def test_a_watch_ends_if_a_received_snapshot_lacks_its_events():
    db, ahead = WatchedStore(), WatchedStore()
    watcher = db.watch(b"a")
    for number in range(8):
        ahead.put(b"a", b"%d" % number)
    ahead.store.compact(6)
    db.hub.replace_store(Store.restore(ahead.store.snapshot()))
    db.hub.catch_up()
    assert watcher.compact_revision == 6


def test_count_returns_the_watchers_in_each_state():
    db = WatchedStore()
    db.watch(b"a")
    db.watch(b"a", b"b", start=9)
    db.put(b"a")
    db.watch(b"a", start=2)
    assert [
        db.hub.count(state)
        for state in (WatcherState.SYNCED, WatcherState.FUTURE, WatcherState.UNSYNCED, WatcherState.GONE)
    ] == [
        1,
        1,
        1,
        0,
    ]


def test_a_compaction_during_a_lag_cancels_no_watcher_that_fills_up_after_a_large_revision() -> None:
    db = WatchedStore(turn_cost=2000)
    db.watch(b"large", b"largf")
    watchers = [db.watch(b"k", capacity=0) for _ in range(100)]
    db.txn((b"large1", bytes(STEP_BYTES)), (b"large2", bytes(STEP_BYTES)))
    db.put(b"k")
    db.put(b"other")
    assert db.hub.is_lagging
    db.store.compact(db.store.revision)
    while db.hub.catch_up():
        db.store.compact_step(100)

    for watcher in watchers:
        watcher.capacity = 1
        db.hub.resume(watcher.subscription)
    while db.hub.catch_up():
        db.hub.check_invariants()
    assert [len(watcher.deliveries) for watcher in watchers] == [1] * 100
