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
from kvcluster.apply.auth import AUTH_TABLE, check_access, split_identity
from kvcluster.apply.checks import check_delete_range, check_put, check_txn
from kvcluster.apply.kv import apply_compact, apply_delete_range, apply_put
from kvcluster.apply.lease import apply_lease_grant, apply_lease_revoke
from kvcluster.apply.membership import apply_membership, decode_change
from kvcluster.apply.ranges import range_body
from kvcluster.apply.requests import KeyRead, parse_put
from kvcluster.apply.state import State
from kvcluster.apply.txn import apply_txn
from kvcluster.apply.txn_plan import TxnPlan, parse_txn
from kvcluster.auth import ANONYMOUS, AuthInfo
from kvcluster.errors import EtcdError, UnreadableEntryError

# op → (payload parser, handler)
_TABLE: Final[dict[int, tuple[Callable[[bytes], Any], Callable[[State, Any], Applied]]]] = {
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


class Applier:
    """Applies log entries to `state`, the replicated state machine, and serves reads from it."""

    __slots__ = ("state",)

    def __init__(self, state: State) -> None:
        self.state = state

    def apply(self, op: int, payload: bytes, parsed: Any = None) -> Applied:
        """Applies one entry. An invalid request yields a result with an error, the same on all members."""
        state = self.state
        if op >= ops.AUTHORIZED or state.auth.is_enabled or state.alarms:
            return self._apply_guarded(op, payload, parsed)
        try:
            parse, handler = _TABLE[op]
            request = parsed if parsed is not None else parse(payload)
        except Exception:  # a parse error depends only on the bytes, so it is deterministic
            return Applied(state.store.revision, b"", UnreadableEntryError())
        try:
            return handler(state, request)
        except EtcdError as error:
            return Applied(state.store.revision, b"", error)

    def find_no_space_error(self, op: int, payload: bytes, parsed: Any, auth_info: AuthInfo | None) -> EtcdError | None:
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

    def _apply_guarded(self, op: int, payload: bytes, parsed: Any) -> Applied:
        """Applies an entry while alarms or authentication are active.

        If the entry contains a user, `parsed` is (user, message).
        """
        state, auth_info = self.state, ANONYMOUS
        try:
            if op >= ops.AUTHORIZED:
                op -= ops.AUTHORIZED
                auth_info, payload, parsed = (
                    (parsed[0], b"", parsed[1]) if parsed is not None else (*split_identity(payload), None)
                )
            parse, handler = _TABLE[op]
            request = parsed if parsed is not None else parse(payload)
        except Exception:  # deterministic, as in `apply`
            return Applied(state.store.revision, b"", UnreadableEntryError())
        try:
            check_access(state, op, auth_info, request)
            error = alarm_error(state, op, request)
            if error is not None:
                raise error
            return handler(state, request)
        except EtcdError as error:
            return Applied(state.store.revision, b"", error)

    def range(self, request: KeyRead | pb.RangeRequest) -> Applied:
        """Reads this member's own state: serializable, or linearizable after a read barrier."""
        try:
            revision, pieces = self.range_chunks(request)
        except EtcdError as error:
            return Applied(self.state.store.revision, b"", error)
        return Applied(revision, b"".join(pieces))

    def range_chunks(self, request: KeyRead | pb.RangeRequest) -> tuple[int, list[bytes]]:
        """Like `range`, but does not copy large values: returns (revision, chunks of the body).

        Raises CompactedError or FutureRevisionError.
        """
        store = self.state.store
        self.state.range_count += 1
        return store.revision, range_body(store, request, store.wire_cache)

    def read_txn(self, request: pb.TxnRequest | TxnPlan) -> Applied:
        """Runs a read-only transaction, without a log entry."""
        try:
            return apply_txn(self.state, request)
        except EtcdError as error:
            return Applied(self.state.store.revision, b"", error)
