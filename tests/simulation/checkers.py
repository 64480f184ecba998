"""Safety and linearizability checkers. They observe a cluster from outside and share no code with it.

    ElectionSafety     at most one leader per term (Raft paper, figure 3)
    LogMatching        entries with the same index and term are equal on all members, and committed ones never change
    StateEquality      members that have applied the same index have equal state, byte for byte
    Linearizability    every completed operation took effect at one moment between its call and its response
    LeaseExpiry        a member's response about a lease is not older than the revocations that it has committed

Linearizability is checked without a search, because the revisions of the store give the order in which operations took effect.
Replayed in that order, (a) every response must be correct, and (b) an operation that was called after the response to another one
must come later. Both together are linearizability of the whole store (strict serializability of operations and transactions),
checked in linear time. (a) also detects lost writes: the history must contain an acknowledged write at the revision of its
response.

Upstream: etcd's tests/robustness/validate.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import IntEnum

from kvcluster import pb
from kvcluster.member import ops
from kvcluster.member.proposals import ENTRY_HEADER_BYTES
from kvcluster.raft import Entry, LogStorage
from tests.simulation.history import ChangeHistory, Violation


class ElectionSafety:
    """Checks that each term has at most one leader."""

    def __init__(self) -> None:
        self._leaders: dict[int, int] = {}

    def observe_leader(self, id: int, term: int) -> None:
        known = self._leaders.setdefault(term, id)
        if known != id:
            raise Violation(f"members {known} and {id} both led term {term}")

    @property
    def elections(self) -> int:
        return len(self._leaders)


class LogMatching:
    """Records committed entries by index, and compares the logs in the storages.

    `observe_committed` takes the committed entries of a Ready; the first member to commit an index determines its entry.
    """

    def __init__(self) -> None:
        self._committed: dict[int, Entry] = {}

    def observe_committed(self, id: int, entries: list[Entry]) -> None:
        for entry in entries:
            known = self._committed.setdefault(entry.index, entry)
            if known != entry:
                raise Violation(f"member {id} commits {entry} where {known} was committed")

    def compare(self, storages: Mapping[int, LogStorage]) -> None:
        """Raises Violation if two logs have equal entries at an index but not below it, or different entries of the same term."""
        logs: dict[int, dict[int, Entry]] = {}
        for id, storage in storages.items():
            first, last = storage.first_index(), storage.last_index()
            entries = storage.entries(first, last + 1, 1 << 40) if first <= last else []
            logs[id] = {entry.index: entry for entry in entries}
        ids = list(logs)
        for position, one in enumerate(ids):
            for other in ids[position + 1 :]:
                self._compare_pair(one, logs[one], other, logs[other])

    def _compare_pair(self, one: int, log: dict[int, Entry], other: int, other_log: dict[int, Entry]) -> None:
        must_match = False
        for index in sorted(log, reverse=True):
            entry, other_entry = log[index], other_log.get(index)
            if other_entry is None:
                continue
            if entry.term == other_entry.term:
                must_match = True
            if must_match and entry != other_entry:
                raise Violation(
                    f"logs of {one} and {other} agree above index {index}, but differ at it: {entry}, {other_entry}"
                )


class StateEquality:
    """Compares the states of members at equal applied indexes. A state is any comparable value, such as a hash."""

    def __init__(self) -> None:
        self._states: dict[int, tuple[int, object]] = {}

    def observe_state(self, id: int, applied_index: int, state: object) -> None:
        first_id, known = self._states.setdefault(applied_index, (id, state))
        if known != state:
            raise Violation(f"at applied index {applied_index} member {id} has {state}, member {first_id} had {known}")


class LeaseExpiry:
    """Checks the responses to lease requests, which only the leader can serve.

    A lease is reported as expired only after its revocation has been committed, and as alive only if the queried member
    had not committed the revocation yet.
    """

    def __init__(self) -> None:
        self._seen: dict[int, dict[int, None]] = {}
        """For each member, the leases whose revocation it has committed."""

    def observe_committed(self, id: int, entries: list[Entry]) -> None:
        """Records lease revocations. Call it before the member applies the entries."""
        for entry in entries:
            if entry.data and entry.data[0] == ops.LEASE_REVOKE:
                lease = pb.LeaseRevokeRequest.FromString(entry.data[ENTRY_HEADER_BYTES:]).ID
                self._seen.setdefault(id, {})[lease] = None

    def has_seen_revocation(self, id: int, lease: int) -> bool:
        return lease in self._seen.get(id, {})

    def observe_response(self, operation: Operation, *, is_alive: bool, had_seen_revocation: bool) -> None:
        """Checks a lease response. `had_seen_revocation`: the member had committed the revocation before the call."""
        if is_alive and had_seen_revocation:
            raise Violation(f"a revoked lease is reported as alive: {operation}")
        if not is_alive and not any(operation.lease in seen for seen in self._seen.values()):
            raise Violation(f"a lease that is alive is reported as expired: {operation}")


class Kind(IntEnum):
    PUT = 0
    DELETE = 1
    SWAP = 2  # compare-and-swap: a transaction that puts if mod_revision equals `expected`
    READ = 3  # linearizable
    STALE_READ = 4  # serializable: may read a past revision
    GRANT = 5
    COMPACT = 6
    RENEW = 7


class Operation:
    """One call of one client. The fields up to `floor` are set before the call, the rest from its response."""

    __slots__ = ("kind", "client", "member", "key", "value", "expected", "lease", "begin_step", "floor",
                 "end_step", "revision", "succeeded", "mod_revision", "found", "error")  # fmt: skip

    def __init__(self, kind: Kind, client: int, member: int, begin_step: int, floor: int) -> None:
        self.kind = kind
        self.client = client
        self.member = member
        self.key = b""
        self.value = b""
        self.expected = 0
        self.lease = 0
        self.begin_step = begin_step
        self.floor = floor  # the newest revision in any response before this call
        self.end_step: int | None = None
        self.revision = 0
        self.succeeded = False
        self.mod_revision = 0
        self.found: bytes | None = None
        self.error: Exception | None = None

    def __repr__(self) -> str:
        return (
            f"{self.kind.name} {self.key!r} {self.value!r} of client {self.client} at member {self.member}, "
            f"steps {self.begin_step}-{self.end_step}, revision {self.revision}, floor {self.floor}"
        )


class Linearizability:
    """Collects completed operations, and checks each as soon as the history has reached its revision."""

    def __init__(self, history: ChangeHistory) -> None:
        self._history = history
        self._waiting: list[Operation] = []
        self.newest_acknowledged = 1
        self.checked = 0

    def observe_response(self, operation: Operation) -> None:
        """Checks the real-time order: a response must not be older than any response given before the call."""
        if operation.kind is not Kind.STALE_READ and operation.kind is not Kind.RENEW:
            if operation.revision < operation.floor:
                raise Violation(f"stale: {operation}")
            self.newest_acknowledged = max(self.newest_acknowledged, operation.revision)
        self._waiting.append(operation)

    def check(self) -> None:
        """Replays the operations up to the end of the history."""
        if not self._waiting:
            return
        known = self._history.last_revision
        ready = [operation for operation in self._waiting if operation.revision <= known]
        self._waiting = [operation for operation in self._waiting if operation.revision > known]
        for operation in ready:
            _REPLAY[operation.kind](self._history, operation)
            self.checked += 1

    def finish(self) -> None:
        """Raises Violation if an operation remains unchecked: its revision was acknowledged, but no watcher ever saw it."""
        self.check()
        if self._waiting:
            raise Violation(f"lost: the history ends at {self._history.last_revision}: {self._waiting[0]}")


def _check_written(history: ChangeHistory, operation: Operation, value: bytes | None) -> None:
    for change in history.changes(operation.revision):
        if change.key == operation.key and change.value == value:
            return
    raise Violation(f"lost: revision {operation.revision} is {history.changes(operation.revision)}: {operation}")


def _replay_put(history: ChangeHistory, operation: Operation) -> None:
    _check_written(history, operation, operation.value)
    if operation.revision <= operation.floor:
        raise Violation(f"a write took effect before it was called: {operation}")


def _replay_delete(history: ChangeHistory, operation: Operation) -> None:
    if operation.succeeded:
        _check_written(history, operation, None)
        if operation.revision <= operation.floor:
            raise Violation(f"a write took effect before it was called: {operation}")
    elif history.at(operation.key, operation.revision).mod_revision:
        raise Violation(f"deleted nothing, but the key was there: {operation}")


def _replay_swap(history: ChangeHistory, operation: Operation) -> None:
    if operation.succeeded:
        _replay_put(history, operation)
        before = history.at(operation.key, operation.revision - 1).mod_revision
        if before != operation.expected:
            raise Violation(f"swapped at mod_revision {before}, {operation.expected} was expected: {operation}")
    else:
        current = history.at(operation.key, operation.revision).mod_revision
        if current == operation.expected:
            raise Violation(f"the swap failed, although the key was as expected ({current}): {operation}")


def _replay_read(history: ChangeHistory, operation: Operation) -> None:
    written = history.at(operation.key, operation.revision)
    if (written.mod_revision, written.value) != (operation.mod_revision, operation.found):
        raise Violation(
            f"read {operation.mod_revision} {operation.found!r}, but the history has {written}: {operation}"
        )


def _replay_nothing(history: ChangeHistory, operation: Operation) -> None:
    """Does nothing: grants and compactions create no revision, and lease requests are checked on completion."""


_REPLAY: dict[Kind, Callable[[ChangeHistory, Operation], None]] = {
    Kind.PUT: _replay_put,
    Kind.DELETE: _replay_delete,
    Kind.SWAP: _replay_swap,
    Kind.READ: _replay_read,
    Kind.STALE_READ: _replay_read,
    Kind.GRANT: _replay_nothing,
    Kind.COMPACT: _replay_nothing,
    Kind.RENEW: _replay_nothing,
}
