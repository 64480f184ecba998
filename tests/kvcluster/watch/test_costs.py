"""Costs of watchers, counted in function calls and encodings."""

from __future__ import annotations

import pytest

from kvcluster.mvcc import Store
from kvcluster.watch import Subscription, WatchHub
from tests.helpers.call_counter import calls_of


class CountingReceiver:
    """A receiver that accepts all events and counts them. Calls of `deliver` are included in the counted calls."""

    __slots__ = ("event_count",)

    def __init__(self) -> None:
        self.event_count = 0

    def has_room(self, subscription: Subscription) -> bool:
        return True

    def deliver(self, subscription: Subscription, revision: int, events: bytes, count: int) -> bool:
        self.event_count += count
        return True

    def compacted(self, subscription: Subscription, compact_revision: int) -> None: ...


def _publish_cost(watchers: int, ranges: list[tuple[bytes, bytes]]) -> tuple[int, int]:
    """Returns the number of calls and of encodings for publishing one put to `watchers` watchers, spread over `ranges`."""
    store = Store()
    hub = WatchHub(store)
    receivers = [CountingReceiver() for _ in range(watchers)]
    for number, receiver in enumerate(receivers):
        hub.subscribe(*ranges[number % len(ranges)], receiver=receiver, prev_kv=number % 2 == 0)
    store.put(b"a/x", b"before")
    hub.publish(2, store.batches(2, 1)[0])
    hub.flush()
    event = store.put(b"a/x", b"value")
    event.wire(store.wire_cache), event.wire_with_prev(store.wire_cache)
    names = calls_of(lambda: (hub.publish(3, [event]), hub.flush()), "kvcluster", __name__)
    assert all(receiver.event_count == 2 for receiver in receivers)
    return len(names), sum(name in ("splice_event", "encode_key_value") for name in names)


def test_a_synced_watcher_costs_one_call_and_no_encoding():
    few = _publish_cost(10, [(b"a/", b"a0")])
    many = _publish_cost(1010, [(b"a/", b"a0")])
    assert 1000 <= many[0] - few[0] < 1010  # and a few for each step
    assert many[1] == 0


def test_watchers_of_different_ranges_cost_at_most_two_calls_each():
    ranges = [(b"a/", b"a0"), (b"a/x", b""), (b"a", b"\x00"), (b"", b"b"), *((b"a/x", b"a/x%d" % n) for n in range(96))]
    calls_made, encodings = _publish_cost(200, ranges)
    assert calls_made <= 2 * 200 + 20 and encodings == 0


def test_watchers_of_other_keys_cost_nothing():
    store = Store()
    hub = WatchHub(store)
    for number in range(500):
        hub.subscribe(b"k%04d" % number, receiver=CountingReceiver())
        hub.subscribe(b"p%04d/" % number, b"p%04d0" % number, receiver=CountingReceiver())
    event = store.put(b"q", b"")
    assert len(calls_of(lambda: hub.publish(2, [event]))) <= 4


def test_opening_and_closing_a_watcher_does_not_visit_the_ranges_that_it_overlaps():
    store = Store()
    hub = WatchHub(store)
    for number in range(300):
        hub.subscribe(b"%04d" % number, b"%04d" % (number + 300), receiver=CountingReceiver())
    assert len(calls_of(lambda: hub.cancel(hub.subscribe(b"0", b"1", receiver=CountingReceiver())))) < 40


def test_an_event_is_encoded_once_for_watchers_with_different_options():
    """Sixty watchers want the event with prev_kv, without deletes, or as it is."""
    store = Store()
    hub = WatchHub(store)
    for number in range(60):
        options = {"prev_kv": number % 3 == 0, "no_delete": number % 3 == 1}
        hub.subscribe(b"a", receiver=CountingReceiver(), **options)
    store.put(b"a", b"1")
    hub.publish(2, store.batches(2, 1)[0])
    hub.flush()
    event = store.put(b"a", b"2")
    names = calls_of(lambda: (hub.publish(3, [event]), hub.flush()), "kvcluster", __name__)
    assert names.count("encode_key_value") == 1, "the previous version was encoded again"
    assert names.count("splice_event") == 2


def test_late_watchers_share_one_pass_through_the_history():
    store = Store()
    hub = WatchHub(store)
    for revision in range(2, 202):
        hub.publish(revision, [store.put(b"a/%d" % (revision % 7), b"")])
    for number in range(300):
        hub.subscribe(b"a/", b"a0", 2, prev_kv=number % 2 == 0, receiver=CountingReceiver())
    names = calls_of(hub.catch_up, "kvcluster", __name__)
    assert names.count("find") == 200, "there is not exactly one look-up per event"
    assert names.count("deliver") == 300


@pytest.mark.parametrize(("watchers", "key", "expected_events"), [(1, b"", 1200), (20, b"", 1200), (1, b"9", 120)])
def test_a_catch_up_builds_and_encodes_only_its_own_events_and_each_once(
    watchers: int, key: bytes, expected_events: int
):
    """One step takes about 250 of these events, far fewer than the 1,000 revisions that it may read."""
    store = Store()
    for number in range(1200):
        store.put(b"%d/%d" % (number % 10, number), bytes(4200))
    for _ in range(1100):  # so that the history keeps only the records of the above
        store.put(b"other", b"")
    hub = WatchHub(store)
    receivers = [CountingReceiver() for _ in range(watchers)]
    for receiver in receivers:
        hub.subscribe(key, b":", start_revision=2, receiver=receiver)

    def catch_up() -> None:
        while hub.catch_up():
            pass

    names = calls_of(catch_up, "kvcluster")
    assert all(receiver.event_count == expected_events for receiver in receivers)
    assert names.count("encode_key_value") == expected_events
    assert names.count("__init__") < 1.1 * expected_events + 5 * watchers
