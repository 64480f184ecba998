"""Authentication: identifies the user of a request by the first of these credentials that it presents:

    front proxy → client certificate → static token → service account token → bootstrap token → anonymous

Invalid tokens lead to 401; only requests without a token are anonymous. A server without access control (`is_open`: plain HTTP on
a loopback address) treats everybody as UNSECURED_USER, even with an unknown token, but still checks service account tokens.
Tokens are never logged.

Upstream: pkg/kubeapiserver/authenticator.
"""

from __future__ import annotations

import base64
import binascii
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from apiserver.errors import unauthorized
from apiserver.server.auth.authorization import Authorizer
from apiserver.server.auth.credentials import BootstrapTokens, find_certificate_user
from apiserver.server.auth.front_proxy import FrontProxies
from apiserver.server.auth.service_account_tokens import InvalidTokenError, ServiceAccountTokens
from apiserver.server.auth.user import ALL_AUTHENTICATED, ANONYMOUS_USER, MASTERS, User, with_authenticated

UNSECURED_USER = User("system:unsecured", groups=(MASTERS, ALL_AUTHENTICATED))

MAX_CERTIFICATES = 1024
"""Maximum number of client certificates that are cached with their users."""

BEARER_PROTOCOL = "base64url.bearer.authorization.k8s.io."
"""WebSocket clients in browsers cannot send an Authorization header, so they send the token as the name of a protocol."""

INVALID_BEARER = "invalid bearer token"


class TokenResult(NamedTuple):
    """The result of a TokenReview: the user and the audiences of the token, or None and an error."""

    user: User | None
    audiences: tuple[str, ...] = ()
    error: str = ""


class Authenticator:
    """Finds the user of each request.

    tokens     static tokens, with their users
    accounts   verifies service account tokens
    anonymous  accept requests without credentials, as system:anonymous
    is_open    treat everybody as UNSECURED_USER
    proxies    the front proxies that may pass users in headers; None: no proxy
    bootstrap  verifies the bootstrap tokens of joining nodes; None: they are not accepted
    """

    def __init__(
        self,
        tokens: Mapping[str, User],
        accounts: ServiceAccountTokens,
        *,
        anonymous: bool = True,
        is_open: bool = False,
        proxies: FrontProxies | None = None,
        bootstrap: BootstrapTokens | None = None,
    ) -> None:
        self._bootstrap = bootstrap
        self._proxies = proxies
        self._tokens = {token: with_authenticated(user) for token, user in tokens.items()}
        self._accounts = accounts
        self._anonymous = anonymous
        self._is_open = is_open

    def __repr__(self) -> str:
        return f"Authenticator({len(self._tokens)} tokens)"

    async def authenticate(self, headers: Mapping[str, str], certificate: bytes = b"") -> User:
        """Returns the user. Raises StatusError Unauthorized.

        headers: with lower-case names. certificate: the client's certificate (DER), already verified by TLS.
        """
        return self.find_user(headers, certificate) or await self._authenticate_account(find_bearer(headers))

    def find_user(self, headers: Mapping[str, str], certificate: bytes) -> User | None:
        """Like `authenticate`, but returns None for a token that has to be verified."""
        if certificate:
            user = self._find_certified(headers, certificate)
            if user is not None:
                return user
        token = find_bearer(headers)
        if token:
            return self._tokens.get(token)
        if self._is_open:
            return UNSECURED_USER
        if self._anonymous:
            return ANONYMOUS_USER
        raise unauthorized()

    def _find_certified(self, headers: Mapping[str, str], der: bytes) -> User | None:
        if self._proxies is not None:
            user = self._proxies.find_user(headers, der)
            if user is not None:
                return with_authenticated(user)
            if not self._proxies.is_clients(der):
                return None
        return _read_certificate(der)

    async def _authenticate_account(self, token: str) -> User:
        if self._accounts.is_ours(token):
            try:
                return (await self._accounts.verify(token, self._accounts.audiences)).user
            except InvalidTokenError:
                raise unauthorized() from None
        if self._is_open:
            return UNSECURED_USER
        user = None if self._bootstrap is None else await self._bootstrap.find_user(token)
        if user is None:
            raise unauthorized()
        return user

    async def review(self, token: str, audiences: Sequence[str] = ()) -> TokenResult:
        """Verifies a token for a TokenReview. audiences: the token has to be for one of them; default: the API server's."""
        own = self._accounts.audiences
        wanted = tuple(audiences) or own
        user = self._tokens.get(token)
        if user is None and self._bootstrap is not None:
            user = await self._bootstrap.find_user(token)
        if user is not None:
            common = tuple(each for each in wanted if each in own)
            return TokenResult(user, common) if common else TokenResult(None)
        if not self._accounts.is_ours(token):
            return TokenResult(None, error=INVALID_BEARER)
        try:
            verified = await self._accounts.verify(token, wanted)
        except InvalidTokenError as error:
            return TokenResult(None, error=f"[{INVALID_BEARER}, {error}]")
        return TokenResult(verified.user, verified.audiences)


class AuthChain(NamedTuple):
    """How a server authenticates and authorizes requests. accounts: issues tokens. is_open: requests need no credentials."""

    authenticator: Authenticator
    authorizer: Authorizer
    accounts: ServiceAccountTokens
    is_open: bool


@lru_cache(MAX_CERTIFICATES)
def _read_certificate(der: bytes) -> User | None:
    try:
        user = find_certificate_user(der)
    except ValueError:
        return None
    return None if user is None else with_authenticated(user)


def find_bearer(headers: Mapping[str, str]) -> str:
    """The bearer token of a request; "" if there is none."""
    authorization = headers.get("authorization")
    if authorization:
        parts = authorization.split()
        return parts[1] if len(parts) >= 2 and parts[0].lower() == "bearer" else ""
    protocols = headers.get("sec-websocket-protocol")
    if not protocols or BEARER_PROTOCOL not in protocols:
        return ""
    return _decode_protocol(next(part for part in protocols.split(",") if BEARER_PROTOCOL in part))


def without_bearer(headers: Mapping[str, str]) -> Mapping[str, str]:
    """The headers without the token that a WebSocket client has sent, which no other server may see."""
    protocols = headers.get("sec-websocket-protocol", "")
    if BEARER_PROTOCOL not in protocols:
        return headers
    others = [part.strip() for part in protocols.split(",") if BEARER_PROTOCOL not in part]
    kept = {name: value for name, value in headers.items() if name != "sec-websocket-protocol"}
    return {**kept, "sec-websocket-protocol": ", ".join(others)} if others else kept


def _decode_protocol(part: str) -> str:
    text = part.strip().removeprefix(BEARER_PROTOCOL)
    try:
        return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4)).decode("ascii")
    except (binascii.Error, UnicodeDecodeError, ValueError):
        raise unauthorized() from None
