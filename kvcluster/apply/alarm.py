"""Cluster-wide alarms, and the requests that they block. Upstream: server/etcdserver/apply.

    NOSPACE    a member's store exceeds its quota: rejects everything that adds data; deletes, compaction and reads still work
    CORRUPT    the members' data differ: rejects all reads and writes through the log

An alarm is (type, member). It stays active until it is disarmed, even if its cause is resolved.
"""

from __future__ import annotations

from typing import Any, Final

from kvcluster import pb
from kvcluster.apply import ops
from kvcluster.apply.applied import Applied
from kvcluster.apply.state import State
from kvcluster.apply.txn_plan import PUT, TXN, TxnPlan, plan_txn
from kvcluster.errors import CorruptClusterError, EtcdError, NoSpaceError

NOSPACE: Final = 1
CORRUPT: Final = 2

_NEEDS_SPACE: Final = (ops.PUT, ops.TXN, ops.LEASE_GRANT)
_DATA_OPS: Final = (ops.PUT, ops.DELETE_RANGE, ops.TXN, ops.COMPACT, ops.LEASE_GRANT, ops.LEASE_REVOKE)


def apply_alarm(state: State, request: pb.AlarmRequest) -> Applied:
    """Activates or disarms an alarm. The response lists that alarm, or none if an alarm to disarm is not active."""
    alarm = (request.alarm, request.memberID)
    changed: list[tuple[int, int]] = []
    if request.action == pb.AlarmRequest.ACTIVATE and request.alarm in (NOSPACE, CORRUPT):
        state.alarms[alarm] = None
        changed.append(alarm)
    elif request.action == pb.AlarmRequest.DEACTIVATE and alarm in state.alarms:
        del state.alarms[alarm]
        changed.append(alarm)
    return Applied(state.store.revision, alarms_body(changed))


def alarms_body(alarms: list[tuple[int, int]]) -> bytes:
    """Encodes an AlarmResponse without its header."""
    members = [pb.AlarmMember(memberID=member, alarm=kind) for kind, member in alarms]
    return pb.AlarmResponse(alarms=members).SerializeToString()


def alarm_error(state: State, op: int, request: Any) -> EtcdError | None:
    """Returns the error for an entry that an active alarm forbids, or None."""
    alarm_types = {kind for kind, _ in state.alarms}
    if CORRUPT in alarm_types and op in _DATA_OPS:
        return CorruptClusterError()
    if NOSPACE in alarm_types and needs_space(op, request):
        return NoSpaceError()
    return None


def needs_space(op: int, request: Any) -> bool:
    """Returns whether the alarm NOSPACE forbids a request."""
    return op in _NEEDS_SPACE and (op != ops.TXN or has_puts(request))


def has_puts(request: pb.TxnRequest | TxnPlan) -> bool:
    """Whether either branch contains a put, including in nested transactions."""
    plan = request if isinstance(request, TxnPlan) else plan_txn(request)
    return any(kind == PUT or (kind == TXN and has_puts(inner)) for kind, inner in (*plan.success, *plan.failure))
