"""The MVCC store: etcd's key space with its revisions, in memory. Upstream: server/storage/mvcc/kvstore.go.

`Store` serves reads at any revision that is not compacted, creates one revision for every write, and keeps the events of each
revision for watchers that start in the past. It does not validate requests (empty keys, leases, quota: kvcluster/apply and rpc
do), has no clock and does no I/O. It is synchronous, and used by one thread: apply writes, everything else reads. Readers do
not see the changes of an open transaction.

`range`, `events`, `hash` and `snapshot` work without a pause, so they are for tools and tests. A server reads through `view`.

Semantics: etcd.io/docs, "KV API guarantees" and "Data model". An empty store has revision 1 and compacted revision -1; the first
write is revision 2. Reads at the compacted revision work; below it they raise CompactedError.

    compacted_revision           revision
          |                          |
    ------[==========================]------      reads, hash
    ------(=====]--------------------]------      prev_kv exists for events above the compacted revision only
    ------[==========================]------      watches start: events of the compacted revision itself are kept

Invariants (`check_invariants`): the history contains exactly the changes of the visible revisions (and more until a compaction is
physically finished); every event's kv is the stored record itself.
A method that raises has changed nothing.

The same calls produce the same store on every member. The progress of `compact_step` is visible only in `size_bytes`.
"""

from __future__ import annotations

from typing import Final

from kvcluster.errors import CompactedError, FutureRevisionError
from kvcluster.mvcc.chunks import ChunkReader
from kvcluster.mvcc.compaction import Compaction
from kvcluster.mvcc.deferred_free import DeferredFree
from kvcluster.mvcc.fragmentation import Fragmentation
from kvcluster.mvcc.hashing import hash_all, hash_at
from kvcluster.mvcc.history import Batch, EventHistory, records_of
from kvcluster.mvcc.index import FROM_KEY, KeyIndex, end_of
from kvcluster.mvcc.keyindex import as_list
from kvcluster.mvcc.records import Event, KeyValue, RangeResult, WireCache
from kvcluster.mvcc.snapshot import SnapshotDecoder, SnapshotEncoder, encode_snapshot
from kvcluster.mvcc.txn import Txn
from kvcluster.mvcc.view import ReadView
from kvcluster.mvcc.walk import HistoryWalk
from kvcluster.steps import STEP_RECORDS, finish
from kvcluster.support.encoding.packed import Packed

FIRST_REVISION: Final = 1
NEVER_COMPACTED: Final = -1


class Store:
    """The versioned key space. Its attributes are read only, except `fragmentation`."""

    __slots__ = (
        "revision",
        "compacted_revision",
        "previous_compacted_revision",
        "step_records",
        "max_small_events",
        "wire_cache",
        "fragmentation",
        "_pins",
        "_index",
        "_history",
        "_txn",
        "_compaction",
        "_old_state",
        "_is_held",
        "_holds",
    )

    def __init__(self, step_records: int = STEP_RECORDS) -> None:
        self.revision = FIRST_REVISION
        self.compacted_revision = self.previous_compacted_revision = NEVER_COMPACTED
        self.step_records = step_records
        self.max_small_events = max(step_records // 4, 1)
        """A revision with more events is *large*, and reaches its watchers in steps.

        It is 128 by default, like etcd's --max-txn-ops, so that ordinary transactions of puts are small.
        """
        self.wire_cache = WireCache()
        self.fragmentation: Fragmentation | None = None
        """If the owner sets it, `allocated_bytes` keeps its peak. With None, the store never fragments."""
        self._pins: dict[ReadView, None] = {}
        self._index = KeyIndex()
        self._history = EventHistory(first=FIRST_REVISION + 1)
        self._txn: Txn | None = None
        self._compaction = Compaction(self.compacted_revision)
        self._old_state = DeferredFree()
        self._is_held = False  # while a snapshot is written, nothing is freed
        self._holds = 0  # number of HistoryWalks in progress, for which nothing is freed either

    # -- writes -----------------------------------------------------------------------------------------------------

    def put(self, key: bytes, value: bytes, lease: int = 0) -> Event:
        """Puts one key as one revision, without the cost of a transaction. Raises RuntimeError while a transaction is open."""
        if self._txn is not None:
            raise RuntimeError("a transaction is open")
        revision = self.revision + 1
        event = self._index.put(key, value, lease, revision)
        self._history.append((event,))
        self.revision = revision
        return event

    def begin(self) -> Txn:
        """Opens a write transaction. Raises RuntimeError while another one is open."""
        if self._txn is not None:
            raise RuntimeError("a transaction is open")
        view = self.view()
        view.revision += 1
        self._txn = Txn(self._index, view, self.max_small_events, self._end_txn)
        self._history.uncommitted = self._txn.records
        return self._txn

    def _end_txn(self, records: list[KeyValue], events: list[Event]) -> None:
        self._txn = None
        self._history.uncommitted = []
        # As in etcd, a transaction that changes nothing creates no revision. The history relies on it: it has no gaps.
        if not records:
            return
        if events:
            self._history.append(tuple(events))
        else:
            self._history.append_records(records)
        self.revision += 1

    # -- reads ------------------------------------------------------------------------------------------------------

    def get(self, key: bytes) -> KeyValue | None:
        """Returns the newest version of one key. This is the fast path of reads."""
        if self._txn is not None:
            return self._index.find_at(key, self.revision)
        return self._index.find(key)

    def view(self) -> ReadView:
        """Returns a view of the current revision, for reads in steps."""
        return ReadView(
            self._index, self._history, self.revision, self.compacted_revision, self.step_records, self._pins
        )

    def is_held_back_by(self, view: ReadView) -> bool:
        """Returns whether a pinned view keeps records in memory that a compaction or a snapshot has removed."""
        return view.compacted_revision < self.compacted_revision or not view.reads(self._index)

    def estimate_keys(self, key: bytes, range_end: bytes, revision: int = 0) -> int:
        """Returns about how many keys a cursor visits in a range, without visiting them."""
        end = end_of(key, range_end)
        count = self._index.count(key, end)
        if revision > 0 or self._txn is not None:
            count += self._index.dead.count_between(key, end)
        return count

    @property
    def key_count(self) -> int:
        """The number of keys, for metrics. It includes the changes of an open transaction."""
        return len(self._index.live)

    def range(
        self, key: bytes, range_end: bytes = b"", *, revision: int = 0, limit: int = 0, count_only: bool = False
    ) -> RangeResult:
        """Returns the pairs of [key, range_end) in key order, at `revision` (<= 0: the newest).

        An empty `range_end` selects only `key`; one zero byte selects every key from `key` on. The result is empty if
        key >= range_end. A `limit` <= 0 means no limit. Raises CompactedError below the compacted revision, and
        FutureRevisionError above the current one.
        """
        view = self.view()
        count = finish(view.count(key, range_end, revision))
        if count_only:
            return RangeResult([], count, self.revision, False)
        kvs: list[KeyValue] = []
        cursor = view.cursor(key, range_end, revision, limit)
        while not cursor.is_done:
            kvs += cursor.read()
        return RangeResult(kvs, count, self.revision, count > len(kvs))

    def _check_not_compacted(self, revision: int) -> None:
        if revision < self.compacted_revision:
            raise CompactedError(compact_revision=self.compacted_revision)

    # -- history ----------------------------------------------------------------------------------------------------

    def batches(self, from_revision: int, limit_revisions: int) -> list[Batch]:
        """Returns the events of up to `limit_revisions` revisions, beginning with from_revision, for all keys.

        The batches may belong to the store: do not change them. Raises CompactedError below the compacted revision.
        """
        self._check_not_compacted(from_revision)
        first = self._history.first
        if from_revision < first:  # revisions 0 and 1 have no events
            limit_revisions -= first - from_revision
            from_revision = first
        return list(self.view().batches(from_revision, limit_revisions))

    def count_small_revisions(self, from_revision: int, limit_revisions: int, limit_events: int) -> int:
        """Returns how many revisions `batches` can read in one step: up to either limit, or to the first large revision."""
        count = 0
        for size in self._history.sizes(from_revision, min(limit_revisions, limit_events)):
            if size > self.max_small_events or limit_events <= 0:
                break
            limit_events -= size
            count += 1
        return count

    def events(
        self, key: bytes, range_end: bytes, from_revision: int, to_revision: int = 0, limit_revisions: int = 0
    ) -> list[tuple[int, list[Event]]]:
        """Returns (revision, its events in the range) for each revision that has such events.

        Both bounds are inclusive. A `to_revision` of 0 means the current one, and a `limit_revisions` of 0 means no
        limit. Raises CompactedError below the compacted revision.
        """
        self._check_not_compacted(from_revision)
        revision = max(from_revision, self._history.first)
        last = min(to_revision, self.revision) if to_revision else self.revision
        revisions: list[tuple[int, list[Event]]] = []
        for item in self._history.items(revision, last - revision + 1):
            matching = [kv for kv in records_of(item) if _in_range(kv.key, key, range_end)]
            if matching:
                revisions.append((revision, list(map(self.view().event_of, matching))))
                if len(revisions) == limit_revisions:
                    break
            revision += 1
        return revisions

    # -- compaction -------------------------------------------------------------------------------------------------

    def compact(self, revision: int) -> None:
        """Makes everything below `revision` invisible at once; `compact_step` frees it later.

        Compacting at the current revision is allowed, and at 0 if the store was never compacted. Raises CompactedError at or
        below the compacted revision, FutureRevisionError above the current one.
        """
        if revision <= self.compacted_revision:
            raise CompactedError(compact_revision=self.compacted_revision)
        if revision > self.revision:
            raise FutureRevisionError
        self.previous_compacted_revision, self.compacted_revision = self.compacted_revision, revision

    def compact_step(self, budget: int = STEP_RECORDS) -> bool:
        """Frees up to `budget` compacted records. Returns whether another call could free more at once.

        Frees nothing that a pinned view, a snapshot being written or a HistoryWalk may still read.
        Raises ValueError for a budget below 1.
        """
        if budget < 1:
            raise ValueError("budget must be at least 1 record")
        if self._holds:  # a walk may still be reading the content from before the last `adopt`
            return False
        # Each view holds back only the compactions that came after it. So overlapping reads cannot delay one forever.
        target = self.compacted_revision
        is_old_state_read = False
        for view in self._pins:
            if view.reads(self._index):
                target = min(target, view.compacted_revision)
            else:
                is_old_state_read = True
        compaction = self._compaction
        if target > compaction.revision:
            compaction.begin(target)
        if not compaction.is_done and not self._is_held:
            self.record_peak()
            return compaction.step(self._index, self._history, budget)
        # A snapshot reads only the current content, so the content from before `adopt` can be freed meanwhile.
        return not is_old_state_read and self._old_state.free(budget)

    @property
    def freed_revision(self) -> int:
        """The revision up to which physical compaction is complete."""
        return self._compaction.done_revision

    def finish_compaction(self) -> None:
        """Runs the pending physical compaction to completion, unless a reader delays it."""
        while self.has_garbage and self.compact_step():
            pass

    def share_packed(self, key: bytes, revision: int, value: bytes, packed: Packed) -> None:
        """Replaces this value of `key` with the caller's compressed copy. Does nothing if the stored value differs."""
        kv = self._index.find_at(key, revision)
        if kv is not None and not kv.is_packed and kv.value == value:
            kv.pack(packed)

    # -- maintenance ------------------------------------------------------------------------------------------------

    @property
    def has_garbage(self) -> bool:
        """Whether `compact_step` has yet to free records."""
        return self.freed_revision < self.compacted_revision

    @property
    def size_bytes(self) -> int:
        """Size of all stored versions. It falls when compaction frees them."""
        return self._index.size_bytes

    @property
    def peak_bytes(self) -> int:
        """The largest size from which the store has shrunk since its last defragmentation; 0 if it never fragments."""
        return 0 if self.fragmentation is None else self.fragmentation.peak_bytes

    @property
    def allocated_bytes(self) -> int:
        """The size that counts toward the quota, like that of etcd's file: `size_bytes`, or its peak."""
        return max(self.peak_bytes, self._index.size_bytes)

    def record_peak(self) -> None:
        """Lets the present size count toward the peak. It is called before the size can fall, so writes need not call it."""
        if self.fragmentation is not None:
            self.fragmentation.observe(self._index.size_bytes, self.freed_revision)

    def defragment(self) -> None:
        """Lowers `allocated_bytes` to the size of the versions that are not compacted."""
        if self.fragmentation is not None:
            self.fragmentation.clear(self.compacted_revision)
            # Not in steps: only the stores of tests fragment, and etcd's defragmentation blocks its member too.
            self.finish_compaction()

    def hash(self) -> int:
        """Returns the CRC-32 of everything visible, with the history. It is equal on all members."""
        return finish(hash_all(self.view()))

    def hash_at(self, revision: int) -> int:
        """Returns the CRC-32 of the pairs at `revision` (<= 0: the current one).

        It is equal on all members, and not changed by the compaction of that revision. Raises CompactedError or
        FutureRevisionError.
        """
        return finish(hash_at(self.view(), revision))

    def snapshot(self) -> bytes:
        """Encodes everything visible, with the history that watchers may need, as bytes with a checksum.

        Equal stores give equal bytes.
        """
        if self._txn is not None:
            raise RuntimeError("a transaction is open")
        return encode_snapshot(self._index, self._history, self.revision, self.compacted_revision)

    def begin_snapshot(self) -> SnapshotEncoder:
        """Starts a snapshot of the current state that is written in steps while the store is in use.

        Delays physical compaction until `end_snapshot`. Raises RuntimeError while another snapshot is being written.
        """
        if self._txn is not None:
            raise RuntimeError("a transaction is open")
        if self._is_held:
            raise RuntimeError("a snapshot is being written")
        self._is_held = True
        return SnapshotEncoder(self._index, self._history, self.revision, self.compacted_revision)

    def end_snapshot(self) -> None:
        """Allows physical compaction again, after the snapshot has been written or aborted."""
        self._is_held = False

    def begin_history_walk(self) -> HistoryWalk:
        """Lists all readable versions in the order of their revisions, in steps while the store is in use.

        Delays physical compaction until `end_history_walk`. Several walks may run at the same time.
        """
        self._holds += 1
        return HistoryWalk(self._index, self.view())

    def end_history_walk(self) -> None:
        self._holds -= 1

    def discard_history_walk(self, walk: HistoryWalk) -> None:
        """Takes the records of a walk that is no longer read, so that `compact_step` releases them in steps."""
        self._old_state.add_runs(walk.take_runs())

    @classmethod
    def restore(cls, snapshot: bytes) -> Store:
        """Creates a store from a snapshot. Raises CorruptSnapshotError."""
        store = cls()
        store.load(snapshot)
        return store

    def load(self, snapshot: bytes) -> None:
        """Replaces the content of this store by that of a snapshot. Raises CorruptSnapshotError."""
        source = ChunkReader([snapshot])
        source.begin_section(len(snapshot))
        decoder = SnapshotDecoder(source)
        decoder.step(0)
        self.adopt(decoder)

    def adopt(self, decoded: SnapshotDecoder) -> None:
        """Replaces the content by that of a finished decoder. `compact_step` frees the old content.

        A snapshot that is being written becomes useless, but the caller must still call `end_snapshot`.
        """
        if self._txn is not None:
            raise RuntimeError("a transaction is open")
        self.record_peak()
        # Dropping the last reference would free all records at once, which is a long pause in a large store.
        self._old_state.add(self._index, self._history)
        self._index, self._history = decoded.index, decoded.history
        self.revision, self.compacted_revision = decoded.revision, decoded.compacted_revision
        self.previous_compacted_revision = self.compacted_revision
        self._compaction = Compaction(self.compacted_revision)
        self._is_held = False

    def discard(self, decoded: SnapshotDecoder) -> None:
        """Takes the content of a decoder that will not be adopted, so that `compact_step` frees it in steps."""
        self._old_state.add(decoded.index, decoded.history)

    def check_invariants(self) -> None:
        """Raises AssertionError if an invariant is broken. For tests: it scans the whole store."""
        self._index.check_invariants()
        self._history.check_invariants()
        assert self._history.last == self.revision
        is_compacting = self.freed_revision < self.compacted_revision
        assert is_compacting or self._history.first == max(self.compacted_revision, FIRST_REVISION + 1)
        first = max(self.compacted_revision, self._history.first)
        for revision, events in enumerate(self.batches(first, self.revision + 1 - first), first):
            for event in events:
                kept = as_list(self._index.versions_of(event.kv.key))
                repeated = sum(1 for other in events if other.kv.key == event.kv.key) > 1
                assert any(kv is event.kv for kv in kept) or (repeated and revision == self.compacted_revision), event
                assert event.prev is None or (revision > self.compacted_revision and event.prev.version)


def _in_range(candidate: bytes, key: bytes, range_end: bytes) -> bool:
    if not range_end:
        return candidate == key
    return candidate >= key and (range_end == FROM_KEY or candidate < range_end)
