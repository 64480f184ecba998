"""The Auth service: users, roles, permissions, and tokens in exchange for passwords.

Changes go through the log, but passwords do not: they are hashed or compared first, on threads (`offload`), because
bcrypt is slow on purpose. Reads wait for a read barrier.

    Authenticate: barrier ─▶ the user's hash ─▶ compare (offload) ─▶ has the auth data changed? ─no─▶ token
                     ▲────────────────────────────────────────────────────yes──┘

Upstream: server/etcdserver/api/v3rpc/auth.go.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from kvcluster import pb
from kvcluster.auth import AuthInfo
from kvcluster.errors import AuthFailedError, EtcdError, InvalidAuthTokenError, PermissionDeniedError
from kvcluster.member import Applied, Member, ops
from kvcluster.rpc.authorizer import RpcAuthorizer
from kvcluster.rpc.decoding import UnaryHandler, build_unary_handler
from kvcluster.rpc.passwords import Offload, PasswordQueue, check_length, check_password, dummy_hash, hash_password
from kvcluster.rpc.status import status_of
from kvcluster.rpc.tokens import JwtTokens, SimpleTokens
from kvcluster.wire import ServiceCall

# RPC → (request, operation): changes whose request is proposed unchanged.
_CHANGES: Final[dict[str, tuple[Any, int]]] = {
    "AuthEnable": (pb.AuthEnableRequest, ops.AUTH_ENABLE),
    "AuthDisable": (pb.AuthDisableRequest, ops.AUTH_DISABLE),
    "UserDelete": (pb.AuthUserDeleteRequest, ops.USER_DELETE),
    "UserGrantRole": (pb.AuthUserGrantRoleRequest, ops.USER_GRANT_ROLE),
    "UserRevokeRole": (pb.AuthUserRevokeRoleRequest, ops.USER_REVOKE_ROLE),
    "RoleAdd": (pb.AuthRoleAddRequest, ops.ROLE_ADD),
    "RoleDelete": (pb.AuthRoleDeleteRequest, ops.ROLE_DELETE),
    "RoleGrantPermission": (pb.AuthRoleGrantPermissionRequest, ops.ROLE_GRANT_PERMISSION),
    "RoleRevokePermission": (pb.AuthRoleRevokePermissionRequest, ops.ROLE_REVOKE_PERMISSION),
}


class AuthService:
    """The handlers of the Auth RPCs. `bcrypt_cost` is etcd's --bcrypt-cost."""

    __slots__ = ("_member", "_auth", "_authorizer", "_tokens", "_bcrypt_cost", "_password_queue")

    def __init__(
        self,
        member: Member,
        authorizer: RpcAuthorizer,
        tokens: SimpleTokens | JwtTokens,
        *,
        bcrypt_cost: int,
        offload: Offload,
    ) -> None:
        self._member = member
        self._auth = member.auth
        self._authorizer = authorizer
        self._tokens = tokens
        self._bcrypt_cost = bcrypt_cost
        self._password_queue = PasswordQueue(offload)

    def handlers(self) -> dict[bytes, UnaryHandler]:
        """Returns the handlers of the service, by method path."""
        handlers = {
            **{
                name: build_unary_handler(self._member, message, partial(self._change, op))
                for name, (message, op) in _CHANGES.items()
            },
            "Authenticate": build_unary_handler(self._member, pb.AuthenticateRequest, self._authenticate),
            "AuthStatus": self._read_handler(pb.AuthStatusRequest, self._admit_anyone, self._status),
            "UserAdd": build_unary_handler(self._member, pb.AuthUserAddRequest, self._user_add),
            "UserChangePassword": build_unary_handler(
                self._member, pb.AuthUserChangePasswordRequest, self._change_password
            ),
            "UserGet": self._read_handler(pb.AuthUserGetRequest, self._require_user_or_admin, self._user_get),
            "UserList": self._read_handler(pb.AuthUserListRequest, self._require_admin, self._user_list),
            "RoleGet": self._read_handler(pb.AuthRoleGetRequest, self._require_role_or_admin, self._role_get),
            "RoleList": self._read_handler(pb.AuthRoleListRequest, self._require_admin, self._role_list),
        }
        return {f"/etcdserverpb.Auth/{name}".encode(): handler for name, handler in handlers.items()}

    # ---- changes ----

    def _change(self, op: int, call: ServiceCall, request: Any) -> None:
        self._authorizer.propose_and_respond(call, op, request.SerializeToString(), request)

    def _user_add(self, call: ServiceCall, request: pb.AuthUserAddRequest) -> None:
        self._hash_and_propose(call, ops.USER_ADD, request, request.options.no_password)

    def _change_password(self, call: ServiceCall, request: pb.AuthUserChangePasswordRequest) -> None:
        self._hash_and_propose(call, ops.USER_CHANGE_PASSWORD, request, False)

    def _hash_and_propose(self, call: ServiceCall, op: int, request: Any, no_password: bool) -> None:
        password = request.password
        request.password = ""
        request.hashedPassword = ""
        try:
            check_length(password)
        except EtcdError as error:
            call.fail(*status_of(error))
            return

        def propose(hashed: str) -> None:
            request.hashedPassword = hashed
            self._change(op, call, request)

        def start_hashing() -> None:
            if no_password:
                propose("")
            else:
                self._password_queue.run(call, lambda: hash_password(password, self._bcrypt_cost), propose)

        # Checked before hashing, and not only when the change is applied, so that only administrators can trigger
        # bcrypt.
        self._authorizer.check(call, self._auth.check_admin, start_hashing)

    # ---- tokens ----

    def _authenticate(self, call: ServiceCall, request: pb.AuthenticateRequest) -> None:
        self._member.read_barrier(lambda error: self._compare(call, request, error))

    def _compare(self, call: ServiceCall, request: pb.AuthenticateRequest, error: EtcdError | None) -> None:
        try:
            if error is not None:
                raise error
            hashed = self._auth.password_hash(request.name)
        except AuthFailedError:
            # There is no such user. To prevent user enumeration, the response must take as long as for a wrong
            # password.
            hashed = dummy_hash(self._bcrypt_cost)
        except EtcdError as rejection:
            call.fail(*status_of(rejection))
            return
        revision, password = self._auth.revision, request.password

        def compared(matches: bool) -> None:
            if not matches:
                call.fail(*status_of(AuthFailedError()))
            elif revision != self._auth.revision:
                self._compare(call, request, None)
            else:
                self._issue_token(call, request.name, revision)

        self._password_queue.run(call, lambda: check_password(password, hashed), compared)

    def _issue_token(self, call: ServiceCall, name: str, revision: int) -> None:
        tokens = self._tokens
        if isinstance(tokens, JwtTokens):
            token = tokens.sign(name, revision)
            if token is None:  # etcd's message: this member can only verify tokens
                call.fail(*status_of(InvalidAuthTokenError()))
            else:
                body = pb.AuthenticateResponse(token=token).SerializeToString()
                self._authorizer.respond(call, Applied(self._member.store.revision, body))
            return
        prefix = tokens.new_prefix()
        entry = pb.AuthenticateRequest(name=name, password=prefix)

        def done(applied: Applied) -> None:
            if applied.error is None:
                applied.body = pb.AuthenticateResponse(token=tokens.build_token(prefix)).SerializeToString()
            self._authorizer.respond(call, applied)

        self._member.propose(ops.AUTHENTICATE, entry.SerializeToString(), done, entry)

    # ---- reads ----

    def _read_handler(
        self, message: Any, authorize: Callable[[AuthInfo, Any], None], read: Callable[[Any], bytes]
    ) -> UnaryHandler:
        """Builds a handler that waits for a barrier and replies with read(request), unless `authorize` raises."""

        def respond(call: ServiceCall, request: Any, error: EtcdError | None) -> None:
            try:
                if error is not None:
                    raise error
                if self._auth.is_enabled:
                    authorize(self._authorizer.get_auth_info(call), request)
                body = read(request)
            except EtcdError as rejection:
                call.fail(*status_of(rejection))
                return
            call.respond(self._member.header(self._member.store.revision), body)

        def handle(call: ServiceCall, request: Any) -> None:
            self._member.read_barrier(lambda error: respond(call, request, error))

        return build_unary_handler(self._member, message, handle)

    def _admit_anyone(self, auth_info: AuthInfo, request: Any) -> None:
        """Needs no user. As in etcd, a call with an invalid token has failed before."""

    def _require_admin(self, auth_info: AuthInfo, request: Any) -> None:
        self._auth.check_admin(auth_info)

    def _require_user_or_admin(self, auth_info: AuthInfo, request: pb.AuthUserGetRequest) -> None:
        if auth_info.user != request.name or not auth_info.user:
            self._auth.check_admin(auth_info)

    def _require_role_or_admin(self, auth_info: AuthInfo, request: pb.AuthRoleGetRequest) -> None:
        try:
            self._auth.check_admin(auth_info)
        except PermissionDeniedError:
            if not self._auth.has_role(auth_info.user, request.role):
                raise

    def _status(self, request: pb.AuthStatusRequest) -> bytes:
        response = pb.AuthStatusResponse(enabled=self._auth.is_enabled, authRevision=self._auth.revision)
        return response.SerializeToString()

    def _user_get(self, request: pb.AuthUserGetRequest) -> bytes:
        return pb.AuthUserGetResponse(roles=self._auth.user(request.name).roles).SerializeToString()

    def _user_list(self, request: pb.AuthUserListRequest) -> bytes:
        return pb.AuthUserListResponse(users=self._auth.user_names()).SerializeToString()

    def _role_get(self, request: pb.AuthRoleGetRequest) -> bytes:
        granted = self._auth.permissions(request.role)
        perms = [pb.Permission(permType=type, key=key, range_end=end) for type, key, end in granted]
        return pb.AuthRoleGetResponse(perm=perms).SerializeToString()

    def _role_list(self, request: pb.AuthRoleListRequest) -> bytes:
        return pb.AuthRoleListResponse(roles=self._auth.role_names()).SerializeToString()
