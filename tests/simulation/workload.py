"""The simulator's workload: a few sequential clients that contend for a small set of keys.

A client calls the same member until a call fails. It waits for a response for a limited number of steps; after that the
result is unknown, as after a lost connection: the call may still take effect, once. Every value that is put is unique
in the run. Responses go to the Linearizability checker. Calls without a response are not checked, but appear in the
history if they took effect.

Keys b"r0".. are registers (put, delete, swap, read). Keys b"l0".. belong to leases, which expire by themselves.

Upstream: etcd's tests/robustness/traffic.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Protocol

from kvcluster import pb
from kvcluster.errors import EtcdError
from kvcluster.member import Applied, LeaseResponse, Member, ops
from tests.simulation.checkers import Kind, LeaseExpiry, Linearizability, Operation
from tests.simulation.history import Violation


class MemberAccess(Protocol):
    """Gives clients access to members."""

    @property
    def ids(self) -> Sequence[int]: ...

    def find_member(self, id: int) -> Member | None:
        """Returns the running member, or None while it is down or paused."""


@dataclass(frozen=True, kw_only=True)
class WorkloadOptions:
    """The options of the simulated clients.

    Attributes:
        call: The probability that a client begins a call in a step.
        weights: The relative frequency of each operation type.
    """

    clients: int = 5
    registers: int = 3
    leased_keys: int = 3
    call: float = 0.5
    timeout_steps: int = 80
    weights: tuple[tuple[Kind, int], ...] = (
        (Kind.PUT, 30),
        (Kind.DELETE, 5),
        (Kind.SWAP, 25),
        (Kind.READ, 30),
        (Kind.STALE_READ, 5),
        (Kind.GRANT, 8),
        (Kind.COMPACT, 3),
        (Kind.RENEW, 3),
    )


class SimulatedClient:
    """One sequential client. `seen` has each register's last read mod_revision, which compare-and-swap expects."""

    __slots__ = ("number", "member", "pending", "seen", "lease", "queried_lease", "calls")

    def __init__(self, number: int, member: int) -> None:
        self.number = number
        self.member = member
        self.pending: Operation | None = None
        self.seen: dict[bytes, int] = {}
        self.lease = 0
        self.queried_lease = 0
        """The lease that the client queried last. It queries a new lease at once, as sessions do."""
        self.calls = 0


class SimulatedWorkload:
    """Runs all clients, and counts acknowledged, rejected and timed-out calls."""

    def __init__(
        self,
        random: Random,
        options: WorkloadOptions,
        members: MemberAccess,
        checker: Linearizability,
        lease_expiry: LeaseExpiry,
    ) -> None:
        self._random = random
        self._options = options
        self._members = members
        self._checker = checker
        self._lease_expiry = lease_expiry
        self._clients = [SimulatedClient(n, members.ids[n % len(members.ids)]) for n in range(options.clients)]
        self._kinds = [kind for kind, _ in options.weights]
        self._weights = [weight for _, weight in options.weights]
        self.acknowledged = self.rejected = self.unknown = 0

    @property
    def is_idle(self) -> bool:
        return all(client.pending is None for client in self._clients)

    def step(self, now: int, call: float | None = None) -> list[str]:
        """Times out overdue calls and starts new ones. Returns trace lines. `call` overrides WorkloadOptions.call."""
        call = self._options.call if call is None else call
        lines = []
        for client in self._clients:
            pending = client.pending
            if pending is not None and now - pending.begin_step > self._options.timeout_steps:
                client.pending = None
                client.member = self._random.choice(self._members.ids)
                self.unknown += 1
                lines.append(f"unknown {pending!r}")
            if client.pending is None and self._random.random() < call:
                self._call(client, now)
        return lines

    def _call(self, client: SimulatedClient, now: int) -> None:
        member = self._members.find_member(client.member)
        if member is None:
            client.member = self._random.choice(self._members.ids)
            return
        (kind,) = self._random.choices(self._kinds, self._weights)
        if client.lease != client.queried_lease:
            kind = Kind.RENEW
        operation = Operation(kind, client.number, client.member, now, self._checker.newest_acknowledged)
        operation.key = b"r%d" % self._random.randrange(self._options.registers)
        client.pending = operation
        client.calls += 1
        operation.value = b"%d.%d" % (client.number, client.calls)
        _CALLS[kind](self, client, member, operation)

    # One method for each operation type, which builds the request and interprets the response.

    def _put(self, client: SimulatedClient, member: Member, operation: Operation) -> None:
        if client.lease and self._random.random() < 0.3:
            operation.key = b"l%d" % self._random.randrange(self._options.leased_keys)
            operation.lease = client.lease
        request = pb.PutRequest(key=operation.key, value=operation.value, lease=operation.lease)
        self._propose(client, member, operation, ops.PUT, request.SerializeToString(), _record_put)

    def _delete(self, client: SimulatedClient, member: Member, operation: Operation) -> None:
        request = pb.DeleteRangeRequest(key=operation.key, range_end=operation.key + b"\0")  # a range, so it can pause
        self._propose(client, member, operation, ops.DELETE_RANGE, request.SerializeToString(), _record_delete)

    def _swap(self, client: SimulatedClient, member: Member, operation: Operation) -> None:
        operation.expected = client.seen.get(operation.key, 0)
        compare = pb.Compare(
            key=operation.key,
            target=pb.Compare.MOD,
            result=pb.Compare.EQUAL,
            mod_revision=operation.expected,
        )
        put = pb.RequestOp(request_put=pb.PutRequest(key=operation.key, value=operation.value))
        request = pb.TxnRequest(compare=[compare], success=[put])
        self._propose(client, member, operation, ops.TXN, request.SerializeToString(), _record_txn)

    def _grant(self, client: SimulatedClient, member: Member, operation: Operation) -> None:
        operation.lease = 1 + client.number * 100_000 + client.calls
        request = pb.LeaseGrantRequest(ID=operation.lease, TTL=self._random.randint(2, 6))
        self._propose(client, member, operation, ops.LEASE_GRANT, request.SerializeToString(), _record_nothing)

    def _compact(self, client: SimulatedClient, member: Member, operation: Operation) -> None:
        revision = max(1, self._checker.newest_acknowledged - self._random.randint(0, 20))
        request = pb.CompactionRequest(revision=revision)
        self._propose(client, member, operation, ops.COMPACT, request.SerializeToString(), _record_nothing)

    def _renew(self, client: SimulatedClient, member: Member, operation: Operation) -> None:
        """Renews the client's lease, or queries its TTL, on any member, because clients balance their calls."""
        member = self._members.find_member(self._members.ids[client.calls % len(self._members.ids)]) or member
        operation.member = member.id
        lease = operation.lease = client.queried_lease = client.lease
        had_seen_revocation = self._lease_expiry.has_seen_revocation(member.id, lease)
        completed = _CompletionGuard(operation)

        def done(response: LeaseResponse | EtcdError) -> None:
            completed.complete()
            if isinstance(response, LeaseResponse) and lease:
                is_alive = response.granted_ttl_s > 0
                self._lease_expiry.observe_response(
                    operation, is_alive=is_alive, had_seen_revocation=had_seen_revocation
                )
                if not is_alive and client.lease == lease:
                    client.lease = client.queried_lease = 0
            self._complete(client, operation, response if isinstance(response, EtcdError) else None)

        requests = member.leader_requests
        (requests.renew if client.calls % 2 else requests.time_to_live)(lease or 1, done)

    def _read(self, client: SimulatedClient, member: Member, operation: Operation) -> None:
        completed = _CompletionGuard(operation)

        def done(error: Exception | None) -> None:
            completed.complete()
            if error is None:
                _read_store(member, operation)
            self._complete(client, operation, error)

        member.read_barrier(done)

    def _stale_read(self, client: SimulatedClient, member: Member, operation: Operation) -> None:
        _read_store(member, operation)
        self._complete(client, operation, None)

    def _propose(
        self,
        client: SimulatedClient,
        member: Member,
        operation: Operation,
        op: int,
        payload: bytes,
        record: Callable[[Operation, Applied], None],
    ) -> None:
        completed = _CompletionGuard(operation)

        def done(applied: Applied) -> None:
            completed.complete()
            if applied.error is None:
                operation.revision = applied.revision
                record(operation, applied)
            self._complete(client, operation, applied.error)

        member.propose(op, payload, done)

    def _complete(self, client: SimulatedClient, operation: Operation, error: Exception | None) -> None:
        """Handles a response. It is ignored if the call has timed out."""
        if client.pending is not operation:
            return
        client.pending = None
        operation.error = error
        if error is not None:
            self.rejected += 1
            client.member = self._random.choice(self._members.ids)
            return
        self.acknowledged += 1
        self._checker.observe_response(operation)
        if operation.kind is Kind.READ:
            client.seen[operation.key] = operation.mod_revision
        elif operation.kind is Kind.GRANT:
            client.lease = operation.lease


_CALLS: dict[Kind, Callable[[SimulatedWorkload, SimulatedClient, Member, Operation], None]] = {
    Kind.PUT: SimulatedWorkload._put,
    Kind.DELETE: SimulatedWorkload._delete,
    Kind.SWAP: SimulatedWorkload._swap,
    Kind.READ: SimulatedWorkload._read,
    Kind.STALE_READ: SimulatedWorkload._stale_read,
    Kind.GRANT: SimulatedWorkload._grant,
    Kind.COMPACT: SimulatedWorkload._compact,
    Kind.RENEW: SimulatedWorkload._renew,
}


class _CompletionGuard:
    """Checks that a member calls `done` exactly once."""

    __slots__ = ("_operation", "_was_called")

    def __init__(self, operation: Operation) -> None:
        self._operation = operation
        self._was_called = False

    def complete(self) -> None:
        if self._was_called:
            raise Violation(f"completed twice: {self._operation}")
        self._was_called = True


def _read_store(member: Member, operation: Operation) -> None:
    kv = member.store.get(operation.key)
    operation.revision = member.store.revision
    if kv is not None:
        operation.mod_revision = kv.mod_revision
        operation.found = kv.value


def _record_put(operation: Operation, applied: Applied) -> None:
    operation.succeeded = True


def _record_delete(operation: Operation, applied: Applied) -> None:
    operation.succeeded = pb.DeleteRangeResponse.FromString(applied.body).deleted > 0


def _record_txn(operation: Operation, applied: Applied) -> None:
    operation.succeeded = pb.TxnResponse.FromString(applied.body).succeeded


def _record_nothing(operation: Operation, applied: Applied) -> None:
    operation.succeeded = True
