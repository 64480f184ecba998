"""The storage quota (--quota-backend-bytes): rejects writes if the quota or disk is full, and raises NOSPACE.

As in etcd, each member checks the quota before a request enters the log, so requests in flight may exceed the limit
slightly. Writes through members with a higher limit, or without a limit, activate the alarm once they are applied here.
The alarm stays active until an administrator disarms it, unless a full disk has raised it (server/disk_policy.py). As
in etcd, the cost of a request is the maximum number of bytes that it may add, and the space that a compaction has freed
counts until a defragmentation, if the store fragments (mvcc/fragmentation.py).

Upstream: server/storage/quota.go.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from kvcluster.errors import NoSpaceError
from kvcluster.member import Member, PutFields, TxnPlan, check_access, txn_plan
from kvcluster.mvcc import VERSION_OVERHEAD_BYTES
from kvcluster.rpc.authorizer import RpcAuthorizer
from kvcluster.rpc.status import status_of
from kvcluster.wire import ServiceCall

LEASE_COST_BYTES: Final = 64
"""etcd's leaseOverhead: what a lease counts toward the quota."""
PUT_COST_BYTES: Final = 256
"""etcd's kvOverhead: what a put counts besides its key and value."""
UNLIMITED_BYTES: Final = 2**62
ALLOWANCE_DIVISOR: Final = 8
"""The allowance is the free space divided by this number.

So the allowances of up to eight members together fit into the free space.
"""


class _Usage(NamedTuple):
    """A member's store at one tick."""

    put_count: int = 0
    revision: int = 0
    size_bytes: int = 0
    peak_bytes: int = 0


class Quota:
    """Checks writes against `limit_bytes` (0: no limit).

    Writers subtract the highest possible cost from `allowance_bytes`, and calculate the real cost
    only when the allowance is used up:

        quota.allowance_bytes -= highest_cost
        if quota.allowance_bytes < 0 and quota.is_exceeded_by(cost): quota.reject(…)

    So the size of the store is checked once for many writes. The allowance is a fraction of the free space, and is renewed with
    every tick, because clients of other members fill the same store.
    """

    __slots__ = ("allowance_bytes", "_authorizer", "_limit_bytes", "_member", "_usage")

    def __init__(self, member: Member, authorizer: RpcAuthorizer, limit_bytes: int) -> None:
        self.allowance_bytes = 0 if limit_bytes else UNLIMITED_BYTES
        self._authorizer = authorizer
        self._limit_bytes = limit_bytes
        self._member = member
        self._usage = _Usage()

    def tick(self) -> None:
        """Resets the allowance, and activates the alarm if keys were put since the last tick and the store is full.

        Without new keys, an alarm that an administrator has disarmed stays disarmed.
        """
        member = self._member
        if self._limit_bytes or not member.disk.has_space:
            self.allowance_bytes = 0
        store = member.store
        before = self._usage
        self._usage = _Usage(member.applier.state.put_count, store.revision, store.size_bytes, store.peak_bytes)
        if self._limit_bytes and _has_overflowed(before, self._usage, self._limit_bytes):
            member.raise_no_space()

    def is_exceeded_by(self, cost_bytes: int) -> bool:
        """Returns whether a write would exceed the available space. Writes without cost never do."""
        member = self._member
        free_bytes = (self._limit_bytes or UNLIMITED_BYTES) - member.store.allocated_bytes
        if not cost_bytes or (cost_bytes < free_bytes and member.disk.has_space):
            self.allowance_bytes = max(free_bytes - cost_bytes, 0) // ALLOWANCE_DIVISOR
            return False
        return True

    def reject(self, call: ServiceCall, op: int, request: Any) -> None:
        """Fails a call for lack of space. Activates the alarm, which stops all writes, only if the user may write."""

        def reject() -> None:
            if self._member.disk.has_space:  # the alarm of a full disk needs more checks (server/disk_policy.py)
                store = self._member.store
                if store.fragmentation is not None:
                    store.fragmentation.observe_rejection(store.allocated_bytes, self._limit_bytes)
                self._member.raise_no_space()
            call.fail(*status_of(NoSpaceError()))

        state = self._member.applier.state
        self._authorizer.check(call, lambda auth_info: check_access(state, op, auth_info, request), reject)


def _has_overflowed(before: _Usage, after: _Usage, limit_bytes: int) -> bool:
    """Returns whether a member has applied puts between two ticks for which its quota had no room."""
    puts = after.put_count - before.put_count
    if not puts:
        return False
    if max(after.size_bytes, after.peak_bytes) >= limit_bytes:
        return True

    # If another member rejected the writes, the peak here is just below the limit, and new puts do not raise it.
    # etcd checks the cost of each put on every member, so a member that was not defragmented raises the alarm for
    # writes through the others.
    peak_bytes = min(before.peak_bytes, after.peak_bytes)  # a peak from between the ticks may include these puts
    if not peak_bytes or not 0 < after.revision - before.revision <= puts:
        return False  # with more revisions than puts, deletes or a leader's snapshot have changed the size too
    average_put_bytes = (after.size_bytes - before.size_bytes) // puts - VERSION_OVERHEAD_BYTES
    return peak_bytes + PUT_COST_BYTES + average_put_bytes >= limit_bytes


def put_cost(request: PutFields) -> int:
    return PUT_COST_BYTES + len(request.key) + len(request.value)


def txn_cost(plan: TxnPlan) -> int:
    """Returns the cost of the more expensive branch."""
    return max(_branch_cost(plan.success), _branch_cost(plan.failure))


def _branch_cost(branch: list[txn_plan.Op]) -> int:
    cost = 0
    for kind, request in branch:
        if kind == txn_plan.PUT:
            cost += put_cost(request)
        elif kind == txn_plan.TXN:
            cost += txn_cost(request)
    return cost
