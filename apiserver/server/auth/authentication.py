"""Authentication: identifies the user of a request by the first of these credentials that it presents:

    front proxy → client certificate → static token → service account token → bootstrap token → ID token → anonymous

Invalid tokens lead to 401; only requests without a token are anonymous. An open server (`is_open`) treats every client of its
plain HTTP port as UNSECURED_USER, even with an unknown token, but still checks service account tokens. Over TLS, no server does.
Tokens are never logged.

Upstream: pkg/kubeapiserver/authenticator.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import lru_cache, partial
from typing import NamedTuple

from apiserver.errors import unauthorized
from apiserver.objects.meta import decode_base64url
from apiserver.server.auth.authorization import Authorizer
from apiserver.server.auth.credentials import find_certificate_user
from apiserver.server.auth.front_proxy import FrontProxies
from apiserver.server.auth.service_account_tokens import InvalidTokenError, ServiceAccountTokens, VerifiedToken
from apiserver.server.auth.user import ALL_AUTHENTICATED, ANONYMOUS_USER, MASTERS, User, with_authenticated

UNSECURED_USER = User("system:unsecured", groups=(MASTERS, ALL_AUTHENTICATED))

MAX_CERTIFICATES = 1024
"""Maximum number of client certificates that are cached with their users.

It allows one for each of a thousand nodes. An evicted certificate is parsed again.
"""

BEARER_PROTOCOL = "base64url.bearer.authorization.k8s.io."
"""The prefix of the WebSocket subprotocol that carries a token. Browsers cannot send an Authorization header."""

INVALID_BEARER = "invalid bearer token"

FindUser = Callable[[str], Awaitable[User | None]]
"""Returns the user of a token, or None to ask the next authenticator. It raises InvalidTokenError to reject the token."""


class _TokenAuthenticator(NamedTuple):
    """One kind of bearer token. `verify` takes a token and the wanted audiences, and is called only if it `applies_to` it."""

    applies_to: Callable[[str], bool]
    verify: Callable[[str, Sequence[str]], Awaitable[VerifiedToken | None]]


class TokenResult(NamedTuple):
    """The result of a TokenReview: the user and the audiences of the token, or None and an error."""

    user: User | None
    audiences: tuple[str, ...] = ()
    error: str = ""


class Authenticator:
    """Authenticates requests.

    Args:
        tokens: The static tokens, with their users.
        accounts: The verifier of service account tokens.
        anonymous: Whether to accept requests without credentials, as system:anonymous.
        anonymous_paths: The only paths for such requests; empty for all paths.
        is_open: Whether to treat every client without TLS as UNSECURED_USER.
        proxies: The front proxies that may pass users in headers, or None.
        others: The authenticators of further tokens, in order, such as bootstrap tokens and ID tokens.
    """

    def __init__(
        self,
        tokens: Mapping[str, User],
        accounts: ServiceAccountTokens,
        *,
        anonymous: bool = True,
        anonymous_paths: Collection[str] = (),
        is_open: bool = False,
        proxies: FrontProxies | None = None,
        others: Sequence[FindUser] = (),
    ) -> None:
        self._proxies = proxies
        self._tokens = {token: with_authenticated(user) for token, user in tokens.items()}
        self._accounts = accounts
        self._anonymous = anonymous
        self._anonymous_paths = anonymous_paths
        self._is_open = is_open
        self._token_authenticators = [
            _TokenAuthenticator(self._tokens.__contains__, partial(self._verify_for_server, self._find_static_user)),
            _TokenAuthenticator(accounts.has_known_issuer, accounts.verify),
        ]
        for find_user in others:
            self._token_authenticators.append(_TokenAuthenticator(bool, partial(self._verify_for_server, find_user)))

    def __repr__(self) -> str:
        return f"Authenticator({len(self._tokens)} tokens)"

    async def authenticate(
        self,
        headers: Mapping[str, str],
        certificate: bytes = b"",
        warn: Callable[[str], None] | None = None,
        path: str = "",
        *,
        is_tls: bool = False,
    ) -> User:
        """Returns the user. Raises StatusError Unauthorized.

        Header names are in lower case. `certificate` is the client certificate (DER), already verified by TLS.
        `warn` receives warnings for the client. `path` is the decoded path of the request.
        """
        if certificate:
            user = self._find_certificate_user(headers, certificate)
            if user is not None:
                return user
        token = find_bearer_token(headers)
        if token:
            if token in self._tokens:  # hot path: the result of the first authenticator, without its calls
                return self._tokens[token]
            try:
                verified = await self._verify(token, self._accounts.audiences)
            except InvalidTokenError:
                raise unauthorized() from None
            if verified is not None:
                if verified.warning and warn is not None:
                    warn(verified.warning)
                return verified.user
        if self._is_open and not is_tls:
            return UNSECURED_USER
        if not token and self._anonymous and (not self._anonymous_paths or path in self._anonymous_paths):
            return ANONYMOUS_USER
        raise unauthorized()

    def _find_certificate_user(self, headers: Mapping[str, str], der: bytes) -> User | None:
        if self._proxies is not None:
            user = self._proxies.find_user(headers, der)
            if user is not None:
                return with_authenticated(user)
            if not self._proxies.is_client_certificate(der):
                return None
        return _read_certificate(der)

    async def _verify(self, token: str, audiences: Sequence[str]) -> VerifiedToken | None:
        """Verifies the token of a request or a TokenReview. Returns None if it is unknown. Raises InvalidTokenError."""
        for applies_to, verify in self._token_authenticators:
            if applies_to(token):
                verified = await verify(token, audiences)
                if verified is not None:
                    return verified
        return None

    async def _verify_for_server(
        self, find_user: FindUser, token: str, audiences: Sequence[str]
    ) -> VerifiedToken | None:
        """Verifies a token that is valid for the API server's audiences only. Upstream: WrapAudienceAgnosticToken."""
        common = tuple(audience for audience in self._accounts.audiences if audience in audiences)
        if not common:
            return None
        user = await find_user(token)
        return None if user is None else VerifiedToken(user, common)

    async def _find_static_user(self, token: str) -> User | None:
        return self._tokens.get(token)

    async def review(self, token: str, audiences: Sequence[str] = ()) -> TokenResult:
        """Verifies a token for a TokenReview. It must be valid for one of `audiences`, by default the API server's."""
        try:
            verified = await self._verify(token, audiences or self._accounts.audiences)
        except InvalidTokenError as error:
            return TokenResult(None, error=f"[{INVALID_BEARER}, {error}]")
        if verified is None:
            return TokenResult(None, error=INVALID_BEARER)
        return TokenResult(verified.user, verified.audiences)


class AuthChain(NamedTuple):
    """The authenticator and authorizer of a server.

    `accounts` issues service account tokens. With `is_open`, requests without TLS need no credentials. With `is_local`,
    they must address the server by a local name, because no TLS protects it from DNS rebinding. `store_roles` exists while
    the default Roles and bindings are yet to be stored, and stores them.
    """

    authenticator: Authenticator
    authorizer: Authorizer
    accounts: ServiceAccountTokens
    is_open: bool
    is_local: bool
    store_roles: Callable[[], Awaitable[object]] | None = None


@lru_cache(MAX_CERTIFICATES)
def _read_certificate(der: bytes) -> User | None:
    try:
        user = find_certificate_user(der)
    except ValueError:
        return None
    return None if user is None else with_authenticated(user)


def find_bearer_token(headers: Mapping[str, str]) -> str:
    """Returns the bearer token of a request; "" if there is none. Raises Unauthorized for a malformed subprotocol."""
    if "authorization" not in headers and "sec-websocket-protocol" not in headers:
        return ""  # hot path: most clients of a fake cluster send no token
    return find_header_token(headers) or _find_websocket_token(headers)


def find_header_token(headers: Mapping[str, str]) -> str:
    """Returns the token in the Authorization header, or "". As upstream, it must follow exactly one space."""
    scheme, _, rest = headers.get("authorization", "").strip().partition(" ")
    return rest.partition(" ")[0] if scheme.lower() == "bearer" else ""


def is_websocket_request(headers: Mapping[str, str]) -> bool:
    """Returns whether a request asks for a WebSocket. Upstream: wsstream.IsWebSocketRequest."""
    return headers.get("upgrade", "").lower() == "websocket" and "upgrade" in headers.get("connection", "").lower()


def without_websocket_token(headers: Mapping[str, str]) -> Mapping[str, str]:
    """Returns the headers without the token that a WebSocket client has sent, which no other server may see."""
    protocols = headers.get("sec-websocket-protocol", "")
    if BEARER_PROTOCOL not in protocols:
        return headers
    remaining = [protocol.strip() for protocol in protocols.split(",") if BEARER_PROTOCOL not in protocol]
    kept = {name: value for name, value in headers.items() if name != "sec-websocket-protocol"}
    return {**kept, "sec-websocket-protocol": ", ".join(remaining)} if remaining else kept


def _find_websocket_token(headers: Mapping[str, str]) -> str:
    offered = headers.get("sec-websocket-protocol", "")
    if BEARER_PROTOCOL not in offered or not is_websocket_request(headers):
        return ""
    protocols = [protocol.strip() for protocol in offered.split(",")]
    tokens = [protocol for protocol in protocols if protocol.startswith(BEARER_PROTOCOL)]
    if not tokens:
        return ""
    if len(tokens) > 1 or len(protocols) == 1:  # the response must name a subprotocol, and never the token
        raise unauthorized()
    try:
        return decode_base64url(tokens[0].removeprefix(BEARER_PROTOCOL)).decode()
    except ValueError:
        raise unauthorized() from None
