"""Random operations on the watch hub, compared with a list of all events.

The operations are small and large writes, ticks, watches from past, present and future revisions, receivers that are full at
random, catching up with small limits, compactions (logical and physical), cancelled watches, and stores that are replaced by a
snapshot. At any time a watcher has received its first matching events, in whole revisions; all of them if it is synced. A watch
ends with a compact revision only if the compaction has removed events that it needed. No compaction affects a watcher that was
synced before a large revision, until it has caught up, HOLD_TICKS have passed, or a snapshot has arrived.

With a tiny budget the hub lags, so that all of this also happens in the middle of a delivery.
"""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule, run_state_machine_as_test

from kvcluster import pb
from kvcluster.mvcc import DELETE, Event, Store
from kvcluster.steps import TURN_COST, finish
from kvcluster.watch import CatchUpLimits, Subscription, WatcherState, WatchHub
from tests.helpers.repetitions import divide_seeds

HOLD_TICKS = 3
KEYS = st.sampled_from([b"a", b"ab", b"b", b"c"])
RANGES = st.sampled_from(
    [(b"a", b""), (b"ab", b""), (b"a", b"b"), (b"a", b"c"), (b"b", b"\x00"), (b"\x00", b"\x00"), (b"x", b"")]
)
CAPACITY = st.integers(0, 2) | st.just(1000)
PLAIN = {"prev_kv": False, "no_put": False, "no_delete": False}
OPTIONS = st.just(PLAIN) | st.fixed_dictionaries({name: st.booleans() for name in PLAIN})
SeenEvent = tuple[int, bytes, int, bytes | None]  # type, key, revision, value before


class ModelReceiver:
    """Collects the events that it receives, and checks them. It accepts `capacity` deliveries, and is full while that is 0.

    `through` is the revision up to which it has received all events.
    """

    def __init__(
        self,
        machine: HubComparedWithModel,
        key_range: tuple[bytes, bytes],
        options: dict[str, bool],
        start: int,
        capacity: int,
    ) -> None:
        self.machine = machine
        self.key, self.range_end = key_range
        self.options = options
        self.start = start
        self.capacity = capacity
        self.rejected = False
        self.seen: list[SeenEvent] = []
        self.through = start - 1
        self.subscription: Subscription
        self.compact_revision: int | None = None
        self.cancelled = False
        self.held_until_tick = 0

    def is_held(self) -> bool:
        return self.machine.now_tick < self.held_until_tick and not self.machine.lags

    def has_room(self, subscription: Subscription) -> bool:
        assert self.compact_revision is None and not self.cancelled and not self.rejected
        self.rejected = not self.capacity
        return not self.rejected

    def deliver(self, subscription: Subscription, revision: int, events: bytes | tuple[bytes, ...], count: int) -> bool:
        assert subscription is self.subscription
        assert self.compact_revision is None and not self.cancelled and not self.rejected
        if not self.capacity:
            self.rejected = True
            if subscription.state is WatcherState.SYNCED:
                self.held_until_tick = self.machine.hold_end_tick
            return False
        self.capacity -= 1
        is_large = isinstance(events, tuple)
        parsed = pb.WatchResponse.FromString(b"".join(events) if isinstance(events, tuple) else events).events
        assert len(parsed) == count > 0
        assert self.through < parsed[0].kv.mod_revision and parsed[-1].kv.mod_revision <= revision
        for event in parsed:
            before = event.prev_kv.value if event.HasField("prev_kv") else None
            self.seen.append((event.type, event.kv.key, event.kv.mod_revision, before))
        self.through = revision
        expected = self.expected(revision)
        assert [seen[:3] for seen in self.seen] == [seen[:3] for seen in expected], (
            "the events differ from the expected ones"
        )
        for seen, wanted in zip(self.seen[-count:], expected[-count:], strict=True):
            if not self.options["prev_kv"]:
                assert seen[3] is None
            elif wanted[2] > self.machine.store.compacted_revision or self.is_held():
                assert seen[3] == wanted[3]
            elif is_large or self.machine.lags:
                assert seen[3] in (None, wanted[3])  # the compaction may have come while the delivery was built
            else:
                assert seen[3] is None
        return True

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        assert subscription is self.subscription and self.compact_revision is None
        assert compact_revision == self.machine.store.compacted_revision
        assert self.start < compact_revision and self.through < compact_revision
        assert not self.is_held()
        self.compact_revision = compact_revision

    def wants(self, seen: SeenEvent) -> bool:
        kind, key, revision, _ = seen
        if revision < self.start or self.options["no_delete" if kind == DELETE else "no_put"]:
            return False
        if not self.range_end:
            return key == self.key
        return key >= self.key and (self.range_end == b"\x00" or key < self.range_end)

    def expected(self, through: int) -> list[SeenEvent]:
        return [seen for seen in self.machine.log if seen[2] <= through and self.wants(seen)]


class HubComparedWithModel(RuleBasedStateMachine):
    def __init__(self, max_batch_bytes: int = 60, turn_cost: int = TURN_COST) -> None:
        super().__init__()
        self.lags = turn_cost < TURN_COST
        self.store = Store(step_records=2)
        self.store.max_small_events = 2
        self.now_tick = 0
        self.hold_end_tick = 0
        limits = CatchUpLimits(
            max_batch_revisions=4,
            max_watchers_per_round=3,
            max_batch_bytes=max_batch_bytes,
            max_round_bytes=150,
            max_unsent_bytes=300,
            max_queued_revisions=3,
            max_round_events=6,
            max_kept_bytes=400,
            hold_ticks=HOLD_TICKS,
            turn_cost=turn_cost,
            max_waiting_events=30,
        )
        self.hub = WatchHub(self.store, limits=limits)
        self.log: list[SeenEvent] = []
        self.receivers: list[ModelReceiver] = []
        self.cancelled_receivers: list[ModelReceiver] = []

    def _log(self, events: list[Event]) -> None:
        for event in events:
            before = event.prev.value if event.prev else None
            self.log.append((event.type, event.kv.key, event.kv.mod_revision, before))

    @rule(puts=st.lists(st.tuples(KEYS, st.binary(max_size=20), st.booleans()), min_size=1, max_size=6))
    def put(self, puts: list[tuple[bytes, bytes, bool]]) -> None:
        """Puts (key, value, flush). Without a flush, the next put is delivered together with this one."""
        for key, value, flush in puts:
            event = self.store.put(key, value)
            self._log([event])
            self.hub.publish(self.store.revision, [event])
            if flush:
                self.hub.flush()
        self.hub.flush()

    @rule(changes=st.lists(st.tuples(KEYS, st.booleans()), min_size=1, max_size=6))
    def transact(self, changes: list[tuple[bytes, bool]]) -> None:
        txn = self.store.begin()
        for key, is_put in dict(changes).items():
            if is_put:
                txn.put(key, b"in a transaction")
            else:
                txn.delete_range(key)
        if not txn.is_large:
            events = txn.commit()
            self._log(events)
            self.hub.publish(self.store.revision, events)
            self.hub.flush()
            return
        self._log([txn.view.event_of(kv) for kv in txn.records])
        for receiver in self.receivers:
            is_affected = any(receiver.wants(seen) for seen in self.log[-len(txn.records) :])
            if is_affected and receiver.subscription.state is WatcherState.SYNCED:
                receiver.held_until_tick = self.hold_end_tick = self.now_tick + HOLD_TICKS
        groups = finish(self.hub.prepare_large(txn))
        txn.commit()
        self.hub.publish_large(self.store.revision, groups)

    @rule()
    def tick(self) -> None:
        self.now_tick += 1
        self.hub.tick()

    @rule(key_range=RANGES, back=st.integers(-6, 12) | st.none(), options=OPTIONS, capacity=CAPACITY)
    def subscribe(
        self, key_range: tuple[bytes, bytes], back: int | None, options: dict[str, bool], capacity: int
    ) -> None:
        """Watches from `back` revisions ago; None: from now on."""
        start = 0 if back is None else max(1, self.store.revision - back)
        receiver = ModelReceiver(self, key_range, options, start or self.store.revision + 1, capacity)
        self.receivers.append(receiver)
        receiver.subscription = self.hub.subscribe(
            *key_range, start, receiver=receiver, tag=len(self.receivers), **options
        )

    @rule(capacities=st.lists(CAPACITY, min_size=1, max_size=4))
    def give_capacity(self, capacities: list[int]) -> None:
        """Changes the capacity of the newest receivers. Those that have capacity now resume."""
        for receiver, capacity in zip(reversed(self.receivers), capacities, strict=False):
            receiver.capacity = capacity
            if capacity:
                receiver.rejected = False
                self.hub.resume(receiver.subscription)

    @precondition(lambda self: len(self.receivers) > 3)
    @rule(which=st.integers(0, 3))
    def cancel(self, which: int) -> None:
        receiver = self.receivers.pop(which)
        receiver.cancelled = True
        self.hub.cancel(receiver.subscription)
        self.cancelled_receivers.append(receiver)

    @rule(back=st.integers(0, 8))
    def compact(self, back: int) -> None:
        revision = self.store.revision - back
        if revision > self.store.compacted_revision:
            self.store.compact(revision)

    @rule(budget=st.integers(1, 4))
    def compact_step(self, budget: int) -> None:
        self.store.compact_step(budget)

    @rule(times=st.integers(1, 3))
    def catch_up(self, times: int) -> None:
        for _ in range(times):
            self.hub.catch_up()

    @rule()
    def request_progress(self) -> None:
        requested_revision = self.hub.revision

        def report(revision: int) -> None:
            assert requested_revision <= revision <= self.hub.revision
            for receiver in self.receivers:
                if self.hub.has_reached(receiver.subscription, revision):
                    assert [seen[:3] for seen in receiver.seen] == [seen[:3] for seen in receiver.expected(revision)]

        self.hub.after_delivery(report)

    @rule(keys=st.lists(KEYS, max_size=4), back=st.integers(0, 6))
    def receive_snapshot(self, keys: list[bytes], back: int) -> None:
        """The member gets a snapshot of another one that is ahead and has compacted its store."""
        ahead = Store.restore(self.store.snapshot())
        for key in keys:
            self._log([ahead.put(key, b"ahead")])
        if ahead.revision - back > ahead.compacted_revision:
            ahead.compact(ahead.revision - back)
        self.store.load(ahead.snapshot())
        self.hub.replace_store(self.store)
        assert not self.hub._large and not self.hub._holds, "the hub keeps records of the old content in memory"
        for receiver in self.receivers:
            receiver.held_until_tick = 0

    @precondition(lambda self: self.receivers)
    @rule()
    def settle(self) -> None:
        """Gives all receivers capacity, and catches up until no watcher is unsynced."""
        for receiver in self.receivers:
            receiver.capacity, receiver.rejected = 1000, False
            self.hub.resume(receiver.subscription)
        rounds = 0
        while self.hub.catch_up():
            self.hub.check_invariants()
            rounds += 1
            assert rounds < 5000
        for receiver in self.receivers:
            assert receiver.subscription.state is not WatcherState.UNSYNCED
        assert self.hub.unsent.size_bytes == 0
        self.store.finish_compaction()
        assert self.store.freed_revision == self.store.compacted_revision, "the hub still holds back a compaction"

    @invariant()
    def watchers_have_seen_their_events(self) -> None:
        self.hub.check_invariants()
        for receiver in [*self.receivers, *self.cancelled_receivers]:
            if not self.hub.is_lagging and self.hub.has_reached(receiver.subscription, self.hub.revision):
                receiver.held_until_tick = 0
                assert receiver.seen[-1:] == [] or receiver.seen[-1][2] <= self.hub.revision
                assert [seen[:3] for seen in receiver.seen] == [
                    seen[:3] for seen in receiver.expected(self.hub.revision)
                ]
            elif receiver.subscription.state is WatcherState.FUTURE:
                assert not receiver.seen and (receiver.start > self.hub.revision or self.hub.is_lagging)
            elif receiver.subscription.state is WatcherState.GONE:
                assert receiver.cancelled or receiver.compact_revision is not None


@pytest.mark.parametrize("examples", [15, pytest.param(300, marks=pytest.mark.slow)])
def test_the_hub_behaves_like_a_simple_model(examples: int):
    run_state_machine_as_test(HubComparedWithModel, settings=settings(max_examples=examples, stateful_step_count=50))


@pytest.mark.parametrize("seed", divide_seeds(test=5, ci=10, total=40))
@pytest.mark.parametrize("turn_cost", [TURN_COST, 500, 3000])
def test_long_random_histories(seed: int, turn_cost: int):
    """The same operations in longer runs, with more events than Hypothesis chooses."""
    random = Random(seed)
    machine = HubComparedWithModel([60, 1000][seed % 2], turn_cost)  # with 1000, revisions share a flush
    keys = [b"a", b"ab", b"b", b"c"]
    ranges = [(b"a", b""), (b"ab", b""), (b"a", b"b"), (b"a", b"c"), (b"b", b"\x00"), (b"\x00", b"\x00")]
    capacities = [0, 1, 2, 5, 1000]
    steps = [
        (
            30,
            lambda: machine.put(
                [
                    (random.choice(keys), bytes(random.randrange(20)), random.random() < 0.5)
                    for _ in range(random.randint(1, 4))
                ]
            ),
        ),
        (
            10,
            lambda: machine.transact(
                [(random.choice(keys), random.random() < 0.6) for _ in range(random.randint(1, 6))]
            ),
        ),
        (
            10,
            lambda: machine.subscribe(
                random.choice(ranges),
                random.choice([None, *range(-6, 13)]),
                {name: random.random() < 0.2 for name in PLAIN},
                random.choice(capacities),
            ),
        ),
        (15, lambda: machine.give_capacity([random.choice(capacities) for _ in range(4)])),
        (3, lambda: len(machine.receivers) > 8 and machine.cancel(random.randrange(4))),
        (6, lambda: machine.compact(random.randrange(8))),
        (4, machine.tick),
        (8, machine.request_progress),
        (5, lambda: machine.compact_step(random.randint(1, 4))),
        (15, lambda: machine.catch_up(random.randint(1, 3))),
        (
            1,
            lambda: machine.receive_snapshot(
                [random.choice(keys) for _ in range(random.randrange(4))], random.randrange(7)
            ),
        ),
        (1, machine.settle),
    ]
    weights = [weight for weight, _ in steps]
    for _ in range(150):
        random.choices(steps, weights)[0][1]()
        machine.watchers_have_seen_their_events()
    machine.settle()
    machine.watchers_have_seen_their_events()
