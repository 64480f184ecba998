"""Applies changes to users and roles, and authorizes each log entry for its user.

An entry contains its user (ops.AUTHORIZED): the name, and the auth revision seen by the proposing member. Permissions are
checked when the entry is applied, so every member decides with the same data. Only the credentials are also checked before
the entry is proposed, so that a stranger cannot fill the log.

Upstream: server/etcdserver/apply.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from typing import Any, Final

from kvcluster import pb
from kvcluster.apply import ops
from kvcluster.apply.applied import Applied
from kvcluster.apply.state import State
from kvcluster.apply.txn_plan import DELETE_RANGE, PUT, RANGE, TXN, Op, TxnPlan, plan_txn
from kvcluster.auth import ROOT, AuthInfo, AuthStore, KeyPermission
from kvcluster.errors import InvalidAuthManagementError, PermissionDeniedError, PermissionNotGivenError

_IDENTITY_HEADER: Final = struct.Struct(">QH")


def encode_identity(auth_info: AuthInfo) -> bytes:
    """Encodes the user, which goes between an entry's header and the request: revision, name length, name."""
    name = auth_info.user.encode()
    return _IDENTITY_HEADER.pack(auth_info.revision, len(name)) + name


def split_identity(data: bytes) -> tuple[AuthInfo, bytes]:
    """Splits an entry's payload into (user, request)."""
    revision, length = _IDENTITY_HEADER.unpack_from(data)
    end = _IDENTITY_HEADER.size + length
    return AuthInfo(data[_IDENTITY_HEADER.size : end].decode(), revision), data[end:]


# ---- authorization ----


def _check_put(state: State, auth_info: AuthInfo, request: Any) -> None:
    """Authorizes a put. Attaching a key to a lease requires write permission on all keys of that lease."""
    auth = state.auth
    auth.check_put(auth_info, request.key)
    if request.lease:
        check_lease_keys(state, auth_info, request.lease)
    if request.prev_kv:
        auth.check_range(auth_info, request.key)


def _check_delete_range(state: State, auth_info: AuthInfo, request: pb.DeleteRangeRequest) -> None:
    state.auth.check_put(auth_info, request.key, request.range_end)
    if request.prev_kv:
        state.auth.check_range(auth_info, request.key, request.range_end)


def _check_txn(state: State, auth_info: AuthInfo, request: pb.TxnRequest | TxnPlan) -> None:
    """Authorizes both branches of a transaction, and nested transactions. Compares count as reads."""
    plan = request if isinstance(request, TxnPlan) else plan_txn(request)
    check_txn_access(state, auth_info, plan)


def check_txn_access(state: State, auth_info: AuthInfo, plan: TxnPlan) -> None:
    """Authorizes a transaction for `auth_info`. Raises the errors of AuthStore.check_range."""
    for compare in plan.compares:
        state.auth.check_range(auth_info, compare.key, compare.range_end)
    for op in (*plan.success, *plan.failure):
        _check_op(state, auth_info, op)


def _check_op(state: State, auth_info: AuthInfo, op: Op) -> None:
    kind, request = op
    if kind == RANGE:
        state.auth.check_range(auth_info, request.key, request.range_end)
    elif kind == PUT:
        _check_put(state, auth_info, request)
    elif kind == DELETE_RANGE:
        _check_delete_range(state, auth_info, request)
    elif kind == TXN:
        check_txn_access(state, auth_info, request)


def check_lease_keys(state: State, auth_info: AuthInfo, lease: int) -> None:
    """Checks that `auth_info` may write all keys of a lease. Does nothing if the lease does not exist."""
    stored_lease = state.lessor.find(lease)
    if stored_lease is not None:
        check_keys(state.auth.check_put, auth_info, stored_lease.keys)


def check_keys(check: Callable[[AuthInfo, bytes, bytes], None], auth_info: AuthInfo, keys: Sequence[bytes]) -> None:
    """Checks a permission for each of some sorted keys. `check` is AuthStore.check_put or AuthStore.check_range.

    A lease may have a million keys, but a user has few permitted ranges. So this checks the range from the first key to the
    last, and looks at its halves only if that is denied.
    """
    spans = [(0, len(keys) - 1)] if keys else []
    while spans:
        first, last = spans.pop()
        try:
            check(auth_info, keys[first], keys[last] + b"\0")
        except PermissionDeniedError:
            if first == last:
                raise
            middle = (first + last) // 2
            spans += [(first, middle), (middle + 1, last)]


def _check_authenticated(state: State, auth_info: AuthInfo, request: Any) -> None:
    state.auth.check_authenticated(auth_info)


def _check_admin(state: State, auth_info: AuthInfo, request: Any) -> None:
    state.auth.check_admin(auth_info)


_ADMIN_OPS: Final = (ops.AUTH_OPS - {ops.AUTHENTICATE}) | {ops.COMPACT}

_CHECKS: Final[dict[int, Callable[[State, AuthInfo, Any], None]]] = {
    ops.PUT: _check_put,
    ops.DELETE_RANGE: _check_delete_range,
    ops.TXN: _check_txn,
    ops.LEASE_GRANT: _check_authenticated,
    ops.LEASE_REVOKE: lambda state, auth_info, request: check_lease_keys(state, auth_info, request.ID),
    **dict.fromkeys(_ADMIN_OPS, _check_admin),
}


def check_access(state: State, op: int, auth_info: AuthInfo, request: Any) -> None:
    """Raises an error unless the user may apply the entry. Operations that the server itself proposes are not checked."""
    check = _CHECKS.get(op)
    if check is not None:
        check(state, auth_info, request)


def has_credentials_for(auth: AuthStore, op: int, auth_info: AuthInfo) -> bool:
    """Returns whether the user exists, has a current token, and has the role root if the operation needs it.

    It does not look at the request, so it is cheap. `check_access` may still deny the keys of the request.
    """
    if auth_info.revision < auth.revision or not auth.has_user(auth_info.user):
        return False
    return op not in _ADMIN_OPS or auth.has_role(auth_info.user, ROOT)


# ---- changes ----


def _user_add(auth: AuthStore, request: pb.AuthUserAddRequest) -> None:
    auth.add_user(request.name, request.hashedPassword.encode(), no_password=request.options.no_password)


def _change_password(auth: AuthStore, request: pb.AuthUserChangePasswordRequest) -> None:
    auth.change_password(request.name, request.hashedPassword.encode())


def _grant_permission(auth: AuthStore, request: pb.AuthRoleGrantPermissionRequest) -> None:
    if not request.HasField("perm"):
        raise PermissionNotGivenError
    key, range_end = request.perm.key, request.perm.range_end
    if not key or (range_end not in (b"", b"\x00") and key >= range_end):
        raise InvalidAuthManagementError
    auth.grant_permission(request.name, KeyPermission(request.perm.permType, key, range_end))


_CHANGES: Final[dict[int, tuple[Any, Callable[[AuthStore, Any], None]]]] = {
    ops.AUTH_ENABLE: (pb.AuthEnableRequest, lambda auth, request: auth.enable()),
    ops.AUTH_DISABLE: (pb.AuthDisableRequest, lambda auth, request: auth.disable()),
    ops.AUTHENTICATE: (pb.AuthenticateRequest, lambda auth, request: auth.add_token(request.name, request.password)),
    ops.USER_ADD: (pb.AuthUserAddRequest, _user_add),
    ops.USER_DELETE: (pb.AuthUserDeleteRequest, lambda auth, request: auth.delete_user(request.name)),
    ops.USER_CHANGE_PASSWORD: (pb.AuthUserChangePasswordRequest, _change_password),
    ops.USER_GRANT_ROLE: (
        pb.AuthUserGrantRoleRequest,
        lambda auth, request: auth.grant_role(request.user, request.role),
    ),
    ops.USER_REVOKE_ROLE: (
        pb.AuthUserRevokeRoleRequest,
        lambda auth, request: auth.revoke_role(request.name, request.role),
    ),
    ops.ROLE_ADD: (pb.AuthRoleAddRequest, lambda auth, request: auth.add_role(request.name)),
    ops.ROLE_DELETE: (pb.AuthRoleDeleteRequest, lambda auth, request: auth.delete_role(request.role)),
    ops.ROLE_GRANT_PERMISSION: (pb.AuthRoleGrantPermissionRequest, _grant_permission),
    ops.ROLE_REVOKE_PERMISSION: (
        pb.AuthRoleRevokePermissionRequest,
        lambda auth, request: auth.revoke_permission(request.role, request.key, request.range_end),
    ),
}
"""op → (message class, handler).

For AUTHENTICATE, the password was verified before the proposal, and the `password` field holds the token instead.
"""


def _table_entry(op: int) -> tuple[Callable[[bytes], Any], Callable[[State, Any], Applied]]:
    message, change = _CHANGES[op]

    def apply(state: State, request: Any) -> Applied:
        change(state.auth, request)
        return Applied(state.store.revision)

    return message.FromString, apply


AUTH_TABLE: Final = {op: _table_entry(op) for op in _CHANGES}
"""The auth entries of the applier's dispatch table."""
