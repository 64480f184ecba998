"""Applies log entries: dispatches each to the handler of its operation. The result depends only on the log.

This is the only place where entries change the replicated state. It does not repeat the checks made before a request is proposed
(checks.py, and `check_forwarded` for requests from other members): invalid requests never enter the log. An entry that cannot be
decoded, from a newer version or a malicious member, is rejected by all members alike.

Payloads are the client's own request bytes. The member that proposed an entry has already parsed them, and passes the message on.

Upstream: server/etcdserver/apply.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from kvcluster import pb
from kvcluster.apply import ops
from kvcluster.apply.alarm import NOSPACE, alarm_error, apply_alarm, needs_space
from kvcluster.apply.applied import Applied
from kvcluster.apply.attributes import apply_attributes, apply_downgrade
from kvcluster.apply.auth import AUTH_TABLE, check_access, has_credentials_for, split_identity
from kvcluster.apply.checks import check_delete_range, check_put, check_txn
from kvcluster.apply.kv import apply_compact, apply_delete_range, apply_put
from kvcluster.apply.lease import apply_lease_grant, apply_lease_revoke
from kvcluster.apply.membership import apply_membership, decode_change
from kvcluster.apply.outcomes import Outcomes
from kvcluster.apply.ranges import key_body, range_body
from kvcluster.apply.requests import KeyRead, parse_put
from kvcluster.apply.state import State
from kvcluster.apply.txn import apply_txn, read_txn, record_rejected_txn
from kvcluster.apply.txn_plan import TxnPlan, parse_txn
from kvcluster.auth import ANONYMOUS, AuthInfo
from kvcluster.errors import EtcdError, UnreadableEntryError
from kvcluster.steps import Steps, finish

# op → (payload parser, handler)
_TABLE: Final[dict[int, tuple[Callable[[bytes], Any], Callable[..., Applied | Steps[Applied]]]]] = {
    ops.PUT: (parse_put, apply_put),
    ops.DELETE_RANGE: (pb.DeleteRangeRequest.FromString, apply_delete_range),
    ops.TXN: (parse_txn, apply_txn),
    ops.COMPACT: (pb.CompactionRequest.FromString, apply_compact),
    ops.LEASE_GRANT: (pb.LeaseGrantRequest.FromString, apply_lease_grant),
    ops.LEASE_REVOKE: (pb.LeaseRevokeRequest.FromString, apply_lease_revoke),
    ops.MEMBER_ATTRIBUTES: (pb.Member.FromString, apply_attributes),
    ops.ALARM: (pb.AlarmRequest.FromString, apply_alarm),
    ops.DOWNGRADE: (pb.DowngradeRequest.FromString, apply_downgrade),
    ops.MEMBERSHIP: (decode_change, apply_membership),
    **AUTH_TABLE,
}

_OPS_IN_STEPS: Final = (ops.TXN, ops.DELETE_RANGE, ops.LEASE_REVOKE)
"""The operations that may touch any number of keys. Their handlers take `needs_response`, and may return steps.

Steps return a rejection as their result, instead of raising it.
"""


_CHECKS: Final[dict[int, Callable[[Any], None]]] = {
    ops.PUT: check_put,
    ops.DELETE_RANGE: check_delete_range,
    ops.TXN: partial(check_txn, max_ops=sys.maxsize),  # the limit is checked by the member that received the request
}


def check_forwarded(op: int, payload: bytes) -> Any:
    """Validates a request that another member forwarded: its operation must be known, its payload decodable and valid.

    The other member has authenticated the user; members authenticate each other when they connect.

    Returns:
        The request in the form that `Applier.apply` takes as `parsed`, so that it is decoded once.

    Raises:
        ValueError: The request must not be proposed.
    """
    try:
        auth_info = None
        if op >= ops.AUTHORIZED:
            op -= ops.AUTHORIZED
            auth_info, payload = split_identity(payload)
        request = _TABLE[op][0](payload)
        check = _CHECKS.get(op)
        if check is not None:
            check(request)
        return request if auth_info is None else (auth_info, request)
    except Exception as error:
        raise ValueError(f"a forwarded request of kind {op} cannot be proposed: {error!r}") from error


def find_revoked_lease(op: int, payload: bytes) -> int:
    """Returns the ID of the lease that an entry tries to revoke, or 0 for any other entry."""
    try:
        if op == ops.LEASE_REVOKE + ops.AUTHORIZED:
            payload = split_identity(payload)[1]
        elif op != ops.LEASE_REVOKE:
            return 0
        return pb.LeaseRevokeRequest.FromString(payload).ID
    except Exception:  # `Applier.begin` rejects such an entry
        return 0


def _record_rejection(outcomes: Outcomes, op: int, request: Any, error: EtcdError) -> None:
    """Records the error that a handler raised, if its request concerns keys."""
    if op == ops.PUT:
        outcomes.add_rejection("Put", error, request.key, lease=request.lease)
    elif op == ops.DELETE_RANGE:
        outcomes.add_rejection("DeleteRange", error, request.key, request.range_end)
    elif op == ops.TXN:
        record_rejected_txn(outcomes, request, error)
    elif op == ops.COMPACT:
        outcomes.add_rejection("Compact", error, revision=request.revision)


class Applier:
    """Applies log entries to `state`, the replicated state machine, and serves reads from it."""

    __slots__ = ("state",)

    def __init__(self, state: State) -> None:
        self.state = state

    def apply(self, op: int, payload: bytes, parsed: Any = None) -> Applied:
        """Applies one entry without a pause. A running member uses `begin`."""
        outcome = self.begin(op, payload, parsed, True)
        return outcome if isinstance(outcome, Applied) else finish(outcome)

    def find_early_error(self, op: int, payload: bytes, parsed: Any, auth_info: AuthInfo | None) -> EtcdError | None:
        """Returns the error of a valid request that must not enter the log, or None.

        These are requests without valid credentials, and requests that the alarm NOSPACE forbids.
        """
        state = self.state
        if auth_info is not None and state.auth.is_enabled and not has_credentials_for(state.auth, op, auth_info):
            request = parsed if parsed is not None else _TABLE[op][0](payload)
            try:
                state.auth.check_authenticated(auth_info)  # even for a transaction that names no key
                check_access(state, op, auth_info, request)
            except EtcdError as error:
                return error
        return self._find_no_space_error(op, payload, parsed, auth_info) if state.alarms else None

    def _find_no_space_error(
        self, op: int, payload: bytes, parsed: Any, auth_info: AuthInfo | None
    ) -> EtcdError | None:
        """Returns the error that `apply` would return now for a valid request that the alarm NOSPACE forbids, or None."""
        state = self.state
        if not any(kind == NOSPACE for kind, _ in state.alarms):
            return None
        request = parsed if parsed is not None else _TABLE[op][0](payload)
        if not needs_space(op, request):
            return None
        try:
            check_access(state, op, auth_info or ANONYMOUS, request)
        except EtcdError as error:
            return error
        return alarm_error(state, op, request)

    def begin(self, op: int, payload: bytes, parsed: Any, needs_response: bool) -> Applied | Steps[Applied]:
        """Applies one entry, or returns the steps that apply it. They must end before the next entry begins.

        An invalid request yields a result with an error, the same on all members.

        Args:
            op: The operation code.
            payload: The request's bytes. They are not needed if `parsed` is given.
            parsed: The decoded request, or None. If the entry contains a user, it is (user, request).
            needs_response: False if no client waits here. The entry's reads are then skipped, and the body is incomplete.
        """
        state, auth_info = self.state, ANONYMOUS
        try:
            if op >= ops.AUTHORIZED:
                op -= ops.AUTHORIZED
                if parsed is None:
                    auth_info, payload = split_identity(payload)
                else:
                    auth_info, parsed = parsed
            parse, handler = _TABLE[op]
            request = parsed if parsed is not None else parse(payload)
        except Exception:  # a parse error depends only on the bytes, so it is deterministic
            return Applied(state.store.revision, b"", UnreadableEntryError())
        try:
            if state.auth.is_enabled:
                check_access(state, op, auth_info, request)
            if state.alarms:
                rejection = alarm_error(state, op, request)
                if rejection is not None:
                    raise rejection
            if op not in _OPS_IN_STEPS:
                return handler(state, request)
            return handler(state, request, needs_response)
        except EtcdError as error:
            if needs_response and state.outcomes is not None:
                _record_rejection(state.outcomes, op, request, error)
            return Applied(state.store.revision, b"", error)

    def range(self, request: KeyRead | pb.RangeRequest) -> Steps[Applied]:
        """Reads this member's own state as it is at the first step: serializable, or linearizable after a read barrier."""
        self.state.range_count += 1
        outcomes = self.state.outcomes
        with self.state.store.view() as view:
            try:
                pieces = yield from range_body(view, request)
            except EtcdError as error:
                if outcomes is not None:
                    outcomes.add_rejection("Range", error, request.key, request.range_end, revision=request.revision)
                return Applied(view.revision, b"", error)
        if outcomes is not None and not any(pieces):
            outcomes.add_empty_range(request.key, request.range_end, request.revision, request.count_only)
        return Applied.from_pieces(view.revision, pieces)

    def get(self, key: bytes) -> list[bytes]:
        """The fast path of `range` for a KeyRead. Returns the pieces of the body."""
        self.state.range_count += 1
        kv = self.state.store.get(key)
        if kv is None and self.state.outcomes is not None:
            self.state.outcomes.add_empty_range(key)
        return key_body(kv)

    def read_txn(self, plan: TxnPlan) -> Steps[Applied]:
        """Runs a read-only transaction, without a log entry, on the state at its first step."""
        return read_txn(self.state, plan)
