"""Authenticates and authorizes calls, if authentication is enabled (member.auth.is_enabled).

    a token (metadata "token" or "authorization")       its user, with the auth revision at which it was issued
    no token, but a client certificate                  the user named in it (--client-cert-auth; not through the gateway)
    neither                                             no user

Changes carry the user into the log, and are authorized when applied (kvcluster/apply/auth.py); Member.propose keeps those without
valid credentials out of the log. Reads, and calls that concern only this member, are authorized here. A simple token may not have
reached this member yet: the call then waits for it.

Upstream: AuthInfoFromCtx in server/etcdserver/v3_server.go.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from kvcluster.auth import ANONYMOUS, SYSTEM, AuthInfo
from kvcluster.errors import EtcdError, InvalidAuthTokenError
from kvcluster.member import Applied, Member
from kvcluster.rpc.status import status_of
from kvcluster.rpc.tokens import Tokens
from kvcluster.wire import ServiceCall

GATEWAY_METADATA_KEY: Final = "grpcgateway-accept"
"""Metadata key that marks JSON gateway calls. In etcd such calls carry the gateway's certificate, not the client's."""


def extract_token(call: ServiceCall) -> str | None:
    metadata = call.metadata
    token = metadata.get("token")
    if token is None:
        token = metadata.get("authorization")
        token = None if token is None else _as_str(token).removeprefix("Bearer ")
    return None if token is None else _as_str(token)


def _as_str(value: str | bytes) -> str:
    return value if isinstance(value, str) else value.decode("latin-1")


class RpcAuthorizer:
    """Resolves the user of a call and checks permissions.

    Args:
        use_common_name: The Common Name of a client certificate is the user (etcd's --client-cert-auth).
        trusts_callers: Calls without credentials come from the server itself.
    """

    __slots__ = ("auth", "_member", "_tokens", "_use_common_name", "_anonymous")

    def __init__(
        self, member: Member, tokens: Tokens, *, use_common_name: bool = False, trusts_callers: bool = False
    ) -> None:
        self.auth = member.auth
        self._member = member
        self._tokens = tokens
        self._use_common_name = use_common_name
        self._anonymous = SYSTEM if trusts_callers else ANONYMOUS

    def get_auth_info(self, call: ServiceCall) -> AuthInfo:
        """Returns the user of a call. Raises InvalidAuthTokenError."""
        token = extract_token(call)
        if token is not None:
            auth_info = self._tokens.find(token)
            if auth_info is None:
                raise InvalidAuthTokenError
            return auth_info
        if self._use_common_name and call.common_name and GATEWAY_METADATA_KEY not in call.metadata:
            return AuthInfo(call.common_name, self.auth.revision)
        return self._anonymous

    def peek_user(self, call: ServiceCall) -> str:
        """Returns the name of a call's user, or "". It keeps no token alive, so a request log can use it."""
        token = extract_token(call)
        return self.get_auth_info(call).user if token is None else self._tokens.peek_user(token)

    def resolve(self, call: ServiceCall, then: Callable[[AuthInfo], object]) -> None:
        """Calls then(user), at once or when this member has the token; if the token is invalid, the call fails.

        `then` is not called if the call is cancelled first.
        """
        token = extract_token(call)
        if token is not None and self._tokens.must_wait_for(token):
            self._member.read_barrier(lambda error: self._resolve(call, then, error) if call.is_active else None)
        else:
            self._resolve(call, then, None)

    def _resolve(self, call: ServiceCall, then: Callable[[AuthInfo], object], error: EtcdError | None) -> None:
        try:
            if error is not None:
                raise error
            auth_info = self.get_auth_info(call) if self.auth.is_enabled else ANONYMOUS
        except EtcdError as rejection:
            call.fail(*status_of(rejection))
            return
        then(auth_info)

    def propose(
        self, call: ServiceCall, op: int, payload: bytes, done: Callable[[Applied], object], parsed: Any = None
    ) -> None:
        """Calls Member.propose with the user of the call."""
        member = self._member
        # With a leader, the write is proposed in this turn, before its client can cancel it.
        is_cancelled = None if member.leader else lambda: not call.is_active
        if self.auth.is_enabled:
            self.resolve(call, lambda auth_info: member.propose(op, payload, done, parsed, auth_info, is_cancelled))
        else:
            member.propose(op, payload, done, parsed, None, is_cancelled)

    def propose_and_respond(self, call: ServiceCall, op: int, payload: bytes, parsed: Any = None) -> None:
        """Proposes a change with the user of the call, and replies when it is applied."""
        self.propose(call, op, payload, partial(self.respond, call), parsed)

    def respond(self, call: ServiceCall, applied: Applied) -> None:
        if applied.error is not None:
            call.fail(*status_of(applied.error))
        elif applied.tail:
            call.respond(self._member.header(applied.revision), applied.body, *applied.tail)
        else:  # a call without * is faster
            call.respond(self._member.header(applied.revision), applied.body)

    def check(self, call: ServiceCall, check: Callable[[AuthInfo], None], then: Callable[[], object]) -> None:
        """Calls then() if `check` accepts the user or authentication is disabled. Otherwise fails the call."""
        if not self.auth.is_enabled:
            then()
            return

        def checked(auth_info: AuthInfo) -> None:
            try:
                check(auth_info)
            except EtcdError as error:
                call.fail(*status_of(error))
                return
            then()

        self.resolve(call, checked)

    def guard(
        self, check: Callable[[RpcAuthorizer, AuthInfo], None], handler: Callable[..., None]
    ) -> Callable[..., None]:
        """Wraps a unary handler so that it runs only for users whom `check` accepts."""

        def guarded(call: ServiceCall, payload: bytes) -> None:
            self.check(call, lambda auth_info: check(self, auth_info), lambda: handler(call, payload))

        return guarded


def require_user(authorizer: RpcAuthorizer, auth_info: AuthInfo) -> None:
    authorizer.auth.check_authenticated(auth_info)


def require_admin(authorizer: RpcAuthorizer, auth_info: AuthInfo) -> None:
    authorizer.auth.check_admin(auth_info)
