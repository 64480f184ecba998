"""Random operations on the store, compared with a simple model that keeps a copy of all keys for each revision.

The operations are puts, deletes, transactions (committed or rolled back), logical and physical compactions, snapshots and reads.
After each of them the invariants of the store are checked, and everything that clients can see is compared.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule, run_state_machine_as_test

from kvcluster.errors import CompactedError, FutureRevisionError
from kvcluster.mvcc import DELETE, PUT, Event, SnapshotEncoder, Store, history
from kvcluster.steps import finish
from tests.helpers.repetitions import divide_seeds

Pair = tuple[bytes, bytes, int, int, int, int]  # key, value, create, mod, version, lease
Change = tuple[int, bytes, Pair | None, Pair | None]  # type, key, new, before


class ModelStore:
    """For each revision, all keys with their values, and the list of changes."""

    def __init__(self) -> None:
        self.states: dict[int, dict[bytes, Pair]] = {1: {}}
        self.changes: dict[int, list[Change]] = {}
        self.revision = 1
        self.compacted_revision = -1

    def apply(self, operations: list[tuple]) -> None:
        """Applies all operations in one revision: ("put", key, value, lease) or ("delete", key, range_end)."""
        state = dict(self.states[self.revision])
        revision = self.revision + 1
        changes: list[Change] = []
        for operation in operations:
            if operation[0] == "put":
                _, key, value, lease = operation
                before = state.get(key)
                create, version = (before[2], before[4] + 1) if before else (revision, 1)
                state[key] = (key, value, create, revision, version, lease)
                changes.append((PUT, key, state[key], before))
            else:
                for key in self.select(state, *operation[1:]):
                    changes.append((DELETE, key, None, state.pop(key)))
        if changes:
            self.revision = revision
            self.states[revision] = state
            self.changes[revision] = changes

    @staticmethod
    def select(state: dict[bytes, Pair], key: bytes, range_end: bytes) -> list[bytes]:
        if not range_end:
            return [key] if key in state else []
        return [found for found in sorted(state) if found >= key and (range_end == b"\x00" or found < range_end)]

    def range(self, key: bytes, range_end: bytes, revision: int) -> list[Pair]:
        if revision > self.revision:
            raise FutureRevisionError
        if revision < self.compacted_revision:
            raise CompactedError
        state = self.states[max(revision, 1)]
        return [state[found] for found in self.select(state, key, range_end)]


def pair(kv) -> Pair:
    return (kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease)


def change(event: Event) -> Change:
    new = pair(event.kv) if event.type == PUT else None
    return (event.type, event.kv.key, new, pair(event.prev) if event.prev else None)


KEYS = st.sampled_from([b"a", b"ab", b"b", b"c", b"c\x00", b"\xff"])
ENDS = st.sampled_from([b"", b"\x00", b"b", b"c", b"c\x00", b"\xff\xff"])
VALUES = st.binary(max_size=4)
PUTS = st.tuples(st.just("put"), KEYS, VALUES, st.integers(0, 3))
DELETES = st.tuples(st.just("delete"), KEYS, ENDS)


class StoreComparedWithModel(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.store = Store()
        self.model = ModelStore()
        self.encoder: SnapshotEncoder | None = None
        self.expected_snapshot = b""

    @rule(operations=st.lists(PUTS | DELETES, min_size=1, max_size=6))
    def write(self, operations: list[tuple]) -> None:
        """Each operation gets its own revision."""
        for operation in operations:
            if operation[0] == "put":
                events = [self.store.put(*operation[1:])]
            else:
                txn = self.store.begin()
                txn.delete_range(*operation[1:])
                events = txn.commit()
            self.model.apply([operation])
            assert [change(event) for event in events] == (self.model.changes[self.model.revision] if events else [])

    @rule(operations=st.lists(PUTS | DELETES, max_size=5), commit=st.booleans(), key_range=st.tuples(KEYS, ENDS))
    def transact(self, operations: list[tuple], commit: bool, key_range: tuple[bytes, bytes]) -> None:
        txn = self.store.begin()
        for operation in operations:
            if operation[0] == "put":
                txn.put(*operation[1:])
            else:
                txn.delete_range(*operation[1:])
        if not commit:
            txn.rollback()
            return
        seen = [pair(kv) for kv in txn.view.cursor(*key_range).read()]
        past = max(1, self.store.compacted_revision, txn.revision - 1 - len(operations))
        before = [pair(kv) for kv in txn.view.cursor(*key_range, past).read()]
        assert before == self.model.range(*key_range, past)
        assert finish(txn.view.count(*key_range)) == len(seen)
        assert finish(txn.view.count(*key_range, past)) == len(before)
        self.read(*key_range, 0, 0)  # other readers do not see the open transaction
        events = txn.commit()
        self.model.apply(operations)
        assert seen == self.model.range(*key_range, self.model.revision)
        assert [change(event) for event in events] == (self.model.changes[self.model.revision] if events else [])

    @rule(back=st.integers(-1, 12))
    def compact(self, back: int) -> None:
        revision = self.model.revision - back
        if revision > self.model.revision:
            with pytest.raises(FutureRevisionError):
                self.store.compact(revision)
        elif revision <= self.model.compacted_revision:
            with pytest.raises(CompactedError):
                self.store.compact(revision)
        else:
            self.store.compact(revision)
            self.model.compacted_revision = revision

    @rule(budget=st.integers(1, 5))
    def compact_step(self, budget: int) -> None:
        self.store.compact_step(budget)

    @rule()
    def begin_snapshot(self) -> None:
        """The next operations change the store while the snapshot is being written."""
        if self.encoder is None:
            self.expected_snapshot = self.store.snapshot()
            self.encoder = self.store.begin_snapshot()

    @rule(budget=st.integers(1, 20))
    def step_snapshot(self, budget: int) -> None:
        if self.encoder is not None and not self.encoder.step(budget):
            written = b"".join(self.encoder.image.chunks())
            restored = Store.restore(written)
            restored.check_invariants()
            assert written == restored.snapshot() == self.expected_snapshot
            assert self.encoder.image.size_bytes == len(written)
            self.end_snapshot()

    @rule()
    def end_snapshot(self) -> None:
        self.encoder = None
        self.store.end_snapshot()

    @rule(in_place=st.booleans())
    def snapshot_and_restore(self, in_place: bool) -> None:
        """A restored store equals one whose physical compaction has finished."""
        self.end_snapshot()
        snapshot, number = self.store.snapshot(), self.store.hash()
        while self.store.compact_step():
            pass
        assert self.store.snapshot() == snapshot and self.store.hash() == number
        assert Store.restore(snapshot).size_bytes == self.store.size_bytes
        if in_place:
            self.store.load(snapshot)
        else:
            self.store = Store.restore(snapshot)
        assert self.store.snapshot() == snapshot and self.store.hash() == number

    @rule(key=KEYS, range_end=ENDS, back=st.integers(-1, 15), limit=st.integers(0, 4))
    def read(self, key: bytes, range_end: bytes, back: int, limit: int) -> None:
        revision = max(1, self.model.revision - back)
        try:
            expected = self.model.range(key, range_end, revision)
        except (CompactedError, FutureRevisionError) as error:
            with pytest.raises(type(error)):
                self.store.range(key, range_end, revision=revision)
            return
        result = self.store.range(key, range_end, revision=revision, limit=limit)
        assert [pair(kv) for kv in result.kvs] == (expected[:limit] if limit else expected)
        assert result.count == len(expected) and result.more == bool(limit and len(expected) > limit)
        assert self.store.range(key, range_end, revision=revision, count_only=True).count == len(expected)

    @rule(key=KEYS, range_end=ENDS, back=st.integers(0, 15))
    def read_history(self, key: bytes, range_end: bytes, back: int) -> None:
        first = max(self.model.revision - back, self.model.compacted_revision, 2)
        expected = []
        for revision in range(first, self.model.revision + 1):
            changes = [
                (kind, name, new, before if revision > self.model.compacted_revision else None)
                for kind, name, new, before in self.model.changes[revision]
                if ModelStore.select({name: ()}, key, range_end)
            ]
            if changes:
                expected.append((revision, changes))
        found = self.store.events(key, range_end, first)
        assert [(revision, [change(event) for event in events]) for revision, events in found] == expected

    @invariant()
    def equals_the_model(self) -> None:
        self.store.check_invariants()
        assert self.store.revision == self.model.revision
        assert self.store.compacted_revision == self.model.compacted_revision
        newest = self.model.states[self.model.revision]
        assert [pair(kv) for kv in self.store.range(b"", b"\x00").kvs] == [newest[key] for key in sorted(newest)]
        for key in (b"a", b"c"):
            kv = self.store.get(key)
            assert (pair(kv) if kv else None) == newest.get(key)


@pytest.fixture(scope="module", autouse=True)
def small_blocks() -> Iterator[None]:
    """With small blocks, a dozen revisions are enough for condensed and dropped blocks."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(history, "BLOCK", 3)
        patch.setattr(history, "LARGE_BATCH", 2)
        yield


@pytest.mark.parametrize("examples", [15, pytest.param(300, marks=pytest.mark.slow)])
def test_the_store_behaves_like_a_simple_model(examples: int):
    run_state_machine_as_test(StoreComparedWithModel, settings=settings(max_examples=examples, stateful_step_count=40))


@pytest.mark.parametrize("seed", divide_seeds(test=2, ci=8, total=20))
def test_long_random_histories(seed: int):
    """The same operations in longer runs, with more writes than Hypothesis chooses."""
    random = Random(seed)
    machine = StoreComparedWithModel()
    keys, ends = [b"a", b"ab", b"b", b"c", b"c\x00", b"\xff"], [b"", b"", b"\x00", b"b", b"c", b"c\x00", b"\xff\xff"]

    def operation() -> tuple:
        if random.random() < 0.7:
            return ("put", random.choice(keys), bytes(random.randrange(4)), random.randrange(3))
        return ("delete", random.choice(keys), random.choice(ends))

    def random_range() -> tuple[bytes, bytes]:
        return (random.choice(keys), random.choice(ends))

    steps = [
        (40, lambda: machine.write([operation() for _ in range(random.randint(1, 4))])),
        (
            15,
            lambda: machine.transact(
                [operation() for _ in range(random.randrange(5))], random.random() < 0.7, random_range()
            ),
        ),
        (6, lambda: machine.compact(random.randint(-1, 12))),
        (6, lambda: machine.compact_step(random.randint(1, 5))),
        (4, machine.begin_snapshot),
        (20, lambda: machine.step_snapshot(random.randint(1, 20))),
        (1, machine.end_snapshot),
        (2, lambda: machine.snapshot_and_restore(random.random() < 0.5)),
        (20, lambda: machine.read(*random_range(), random.randint(-1, 15), random.randrange(5))),
        (10, lambda: machine.read_history(*random_range(), random.randrange(16))),
    ]
    weights = [weight for weight, _ in steps]
    for _ in range(150):
        random.choices(steps, weights)[0][1]()
        machine.equals_the_model()
