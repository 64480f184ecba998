"""Counts the outcomes that a gRPC status does not show, such as a failed compare, for the report of a failed test.

Only the members of a cluster that logs its requests have such a record, and they share one. It is not replicated state:
no handler reads it. A request that finds its keys records nothing. A request that does not records a few numbers, and its
repetitions only count. The record never holds a value. The sentences are made in kvcluster/testing/etcd_report.py.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from enum import IntEnum, auto
from typing import Any, Final, NamedTuple

from kvcluster.errors import EtcdError
from kvcluster.lease import Lease
from kvcluster.watch import Subscription

MAX_OUTCOMES: Final = 100
"""The number of different outcomes of each kind that are kept. One more drops the one that occurred longest ago.

Each kind has its own limit, so that a client that polls for many keys cannot evict the one lease that expired.
"""
MAX_LEASE_KEYS: Final = 5
"""The number of a lease's keys that are kept. The others are only counted. More would not fit into a line of a report."""


class OutcomeKind(IntEnum):
    """The kinds of outcomes. The rare ones are first, as in a report."""

    COMPACTED_WATCH = auto()
    ENDED_LEASE = auto()
    DETACHED_KEY = auto()
    MISSING_LEASE = auto()
    REJECTION = auto()
    FAILED_COMPARE = auto()
    EMPTY_DELETE = auto()
    EMPTY_RANGE = auto()


class LeaseEnd(IntEnum):
    """Why a lease ended. FORCED means that a test called `expire`."""

    REVOKED = auto()
    EXPIRED = auto()
    FORCED = auto()


class CompactedWatch(NamedTuple):
    """A watch that was canceled, because it needed `revision`."""

    key: bytes
    range_end: bytes
    revision: int
    compacted_revision: int


class LeaseSummary(NamedTuple):
    """A lease with the first of its `key_count` keys."""

    id: int
    ttl_s: int
    keys: Sequence[bytes]
    key_count: int


class EndedLease(NamedTuple):
    lease: LeaseSummary
    end: LeaseEnd


class DetachedKey(NamedTuple):
    """A key that has lost its lease, because a put named none."""

    key: bytes
    lease: int


class MissingLease(NamedTuple):
    """A LeaseKeepAlive or a LeaseTimeToLive for a lease that does not exist."""

    method: str
    id: int


class Rejection(NamedTuple):
    """A request that the store's state did not allow, such as a read at a compacted revision.

    The key is empty, and the revision and the lease are 0, if the request has none.
    """

    method: str
    message: str
    key: bytes
    range_end: bytes
    revision: int
    lease: int


class FailedCompare(NamedTuple):
    """The first compare of a transaction that was false.

    Attributes:
        target: The enum Compare.target.
        result: The enum Compare.result.
        expected: The operand; None for the compare of a value.
        actual: The key's number; None for the compare of a value or of a range.
        exists: Whether the key existed; None for a range.
    """

    key: bytes
    range_end: bytes
    target: int
    result: int
    expected: int | None
    actual: int | None
    exists: bool | None


class NoMatch(NamedTuple):
    """A read or a delete that found no key. `revision` is the one that a read asked for, or 0."""

    key: bytes
    range_end: bytes
    revision: int


class Outcome(NamedTuple):
    """An outcome that occurred `times` times. `details` are those of the last time, in one of the classes above."""

    kind: OutcomeKind
    details: Any
    times: int


def summarize_lease(lease: Lease) -> LeaseSummary:
    return LeaseSummary(lease.id, lease.ttl_s, lease.keys[:MAX_LEASE_KEYS], len(lease.keys))


class Outcomes:
    """The latest outcomes of a cluster.

    Attributes:
        dropped: The number of outcomes that were dropped. If it is not 0, an outcome may have occurred more often than it says.
    """

    __slots__ = ("dropped", "_by_kind", "_expiring")

    def __init__(self) -> None:
        self.dropped = 0
        self._by_kind: dict[OutcomeKind, dict[Hashable, tuple[Any, int]]] = {}
        self._expiring: dict[int, LeaseEnd] = {}

    def clear(self) -> None:
        self.dropped = 0
        self._by_kind.clear()
        self._expiring.clear()

    def list_newest_first(self) -> list[Outcome]:
        """Returns the outcomes by kind, and those of one kind from the newest to the oldest."""
        outcomes = []
        for kind in sorted(self._by_kind):
            for details, times in reversed(self._by_kind[kind].values()):
                outcomes.append(Outcome(kind, details, times))
        return outcomes

    def _add(self, kind: OutcomeKind, identity: Hashable, details: Any) -> None:
        """Records an outcome. It is a repetition of an earlier one that has the same kind and `identity`."""
        kept = self._by_kind.setdefault(kind, {})
        _, times = kept.pop(identity, (None, 0))
        kept[identity] = details, times + 1
        if len(kept) > MAX_OUTCOMES:
            _, dropped_times = kept.pop(next(iter(kept)))
            self.dropped += dropped_times

    def add_empty_range(self, key: bytes, range_end: bytes = b"", revision: int = 0, count_only: bool = False) -> None:
        if not range_end and (key == b"\0" or count_only):
            return  # clients read this key, or count a single key, only to learn the current revision
        self._add(OutcomeKind.EMPTY_RANGE, (key, range_end, revision > 0), NoMatch(key, range_end, revision))

    def add_empty_delete(self, key: bytes, range_end: bytes) -> None:
        self._add(OutcomeKind.EMPTY_DELETE, (key, range_end), NoMatch(key, range_end, 0))

    def add_failed_compare(self, compare: FailedCompare) -> None:
        self._add(OutcomeKind.FAILED_COMPARE, (compare.key, compare.range_end, compare.target, compare.result), compare)

    def add_compacted_watch(self, subscription: Subscription, compacted_revision: int) -> None:
        group = subscription.group
        watch = CompactedWatch(group.key, group.range_end, subscription.next_revision, compacted_revision)
        self._add(OutcomeKind.COMPACTED_WATCH, (group.key, group.range_end), watch)

    def add_rejection(
        self,
        method: str,
        error: EtcdError,
        key: bytes = b"",
        range_end: bytes = b"",
        *,
        revision: int = 0,
        lease: int = 0,
    ) -> None:
        rejection = Rejection(method, error.message, key, range_end, revision, lease)
        self._add(OutcomeKind.REJECTION, (method, error.message, key, range_end, lease), rejection)

    def add_detached_key(self, key: bytes, lease: int) -> None:
        """Records a put without a lease for a key that had one. Every member calls it, and the first counts."""
        detached = DetachedKey(key, lease)
        if detached not in self._by_kind.get(OutcomeKind.DETACHED_KEY, ()):
            self._add(OutcomeKind.DETACHED_KEY, detached, detached)

    def add_missing_lease(self, method: str, id: int) -> None:
        self._add(OutcomeKind.MISSING_LEASE, (method, id), MissingLease(method, id))

    def note_expiry(self, id: int, end: LeaseEnd = LeaseEnd.EXPIRED) -> None:
        """Notes why a lease is about to be revoked. In the Raft log, an expiry looks like the revocation by a client."""
        self._expiring[id] = end

    def forget_expiry(self, id: int) -> None:
        """Reverts `note_expiry`, unless the lease has ended meanwhile."""
        self._expiring.pop(id, None)

    def add_ended_lease(self, lease: Lease, revision: int) -> None:
        """Records a lease that is revoked while the store has this revision. Every member calls it, and the first counts."""
        end = self._expiring.pop(lease.id, LeaseEnd.REVOKED)
        if (lease.id, revision) not in self._by_kind.get(OutcomeKind.ENDED_LEASE, ()):
            self._add(OutcomeKind.ENDED_LEASE, (lease.id, revision), EndedLease(summarize_lease(lease), end))
