"""Authenticates ID tokens with the keys that it fetches from their OIDC issuers.

    at the start, until it succeeds       the discovery document, which has the URL of the keys
    if no known key has signed a token    the keys, unless those of the last response are still fresh

Known keys stay valid until a response replaces them, so an outage of an issuer locks nobody out.

Upstream: apiserver/plugin/pkg/authenticator/token/oidc, and remoteKeySet in coreos/go-oidc.
"""

from __future__ import annotations

import asyncio
import base64
import logging
import re
from collections import OrderedDict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from email.utils import parsedate_to_datetime
from hashlib import sha256
from urllib.parse import urlsplit

import aiohttp

from apiserver.objects.meta import Object
from apiserver.server.auth import InvalidTokenError, User, id_tokens, issuer_documents
from apiserver.server.upstreams import Egress, Upstream, open_session, tls_context
from apiserver.server.upstreams.responses import MAX_REDIRECTS, find_redirect, keep_encoding, read_body
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.http_errors import describe_http_error
from kvcluster.support.timing.timers import TimerClock

log = logging.getLogger(__name__)

DISCOVERY_INTERVAL_S = 10.0
"""The time between attempts at discovery, as upstream."""
FIRST_DISCOVERY_WAIT_S = 5.0
"""How long a token waits for the first attempt. kube-apiserver takes about this long to start, and discovers meanwhile."""
FETCH_TIMEOUT_S = 30.0
"""The timeout of upstream's HTTP client for issuers."""
EXPIRY_MARGIN_S = 30.0
"""Keys that expire within this time are no longer fresh, as in go-oidc."""
TOKEN_CACHE_S = 10.0
"""How long a verified token stays valid, even if it expires or its key is withdrawn. Upstream: TokenSuccessCacheTTL."""
MAX_CACHED_TOKENS = 1024
"""Enough for a thousand users who are active at once. Beyond it, the oldest token has to be verified again."""
MAX_DOCUMENT_BYTES = 1024 * 1024
"""Enough for hundreds of keys with their certificates. A larger response fails the fetch."""


class FetchError(Exception):
    """An issuer did not respond with a usable document."""


class OidcIssuers:
    """The token authenticator for all issuers. They are outside of the cluster, so `clock` must have the real time."""

    def __init__(self, issuers: Iterable[id_tokens.Issuer], clock: TimerClock, egress: Egress) -> None:
        self._tasks = Tasks(on_failure=lambda _: None)  # the tokens that needed the task are rejected
        self._clients = {issuer.url: _IssuerClient(issuer, clock, egress, self._tasks) for issuer in issuers}
        self._is_started = False
        self._clock = clock
        self._verified: OrderedDict[bytes, tuple[User, float]] = OrderedDict()  # each with its time of expiry

    def start(self) -> None:
        """Starts discovery in the background, so that readiness depends on no issuer. It is idempotent."""
        if self._is_started:
            return
        self._is_started = True
        for url, client in self._clients.items():
            self._tasks.keep_trying(client.discover, f"discovery of {url}")

    async def stop(self) -> None:
        self._clients = {}  # a late request must not start another fetch
        await self._tasks.stop()

    async def find_user(self, token: str) -> User | None:
        """Returns the user of a token, or None if it names none of the issuers. Raises InvalidTokenError."""
        claims = id_tokens.read_claims(token)
        client = self._clients.get(id_tokens.issuer_url_of(claims))
        if client is None:
            return None
        digest = sha256(token.encode(errors="surrogatepass")).digest()
        cached = self._verified.get(digest)
        if cached is not None and self._clock.monotonic_s() < cached[1]:
            return cached[0]
        user = await client.verify(token, claims)
        self._verified[digest] = user, self._clock.monotonic_s() + TOKEN_CACHE_S
        self._verified.move_to_end(digest)
        if len(self._verified) > MAX_CACHED_TOKENS:
            self._verified.popitem(last=False)
        return user


class _IssuerClient:
    """Fetches and keeps the keys of one issuer."""

    def __init__(self, issuer: id_tokens.Issuer, clock: TimerClock, egress: Egress, tasks: Tasks) -> None:
        self._issuer = issuer
        self._clock = clock
        self._egress = egress
        self._tasks = tasks
        self._tls = tls_context(base64.b64encode(issuer.ca_bundle).decode())
        self._has_tried_discovery = asyncio.Event()
        self._keys_url: str | None = None
        self._keys: list[id_tokens.IssuerKey] = []
        self._fresh_until_s = clock.monotonic_s()
        self._refresh: asyncio.Task[str] | None = None

    async def discover(self) -> None:
        """Tries until it has the URL of the keys."""
        issuer = self._issuer
        while True:
            try:
                body, _ = await self._fetch(issuer.discovery_url)
                document = issuer_documents.parse_discovery(body)
                if document.issuer != issuer.url:
                    raise FetchError(f"the document names another issuer: {document.issuer!r:.200}")
                self._keys_url = document.keys_url
                return
            except (FetchError, ValueError) as error:
                log.warning("discovery of the OIDC issuer %s failed, so its tokens are rejected: %s", issuer.url, error)
            finally:
                self._has_tried_discovery.set()
            await self._clock.sleep(DISCOVERY_INTERVAL_S)

    async def verify(self, token: str, claims: Object) -> User:
        """Returns the user of a token that names this issuer. Raises InvalidTokenError."""
        if not self._has_tried_discovery.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout(FIRST_DISCOVERY_WAIT_S):
                    await self._has_tried_discovery.wait()
        if self._keys_url is None:
            raise InvalidTokenError("oidc: authenticator not initialized")

        key_id = id_tokens.check_token(self._issuer, token, claims, self._clock.now_s())
        is_signed = id_tokens.is_signed_by(token, key_id, self._keys)
        if not is_signed and self._clock.monotonic_s() >= self._fresh_until_s:
            # Concurrent requests share one fetch, which continues if their clients disconnect.
            if self._refresh is None or self._refresh.done():
                self._refresh = self._tasks.start(self._refresh_keys(self._keys_url), f"keys of {self._issuer.url}")
            refresh = self._refresh
            await asyncio.wait([refresh])
            failure = "context canceled" if refresh.cancelled() else refresh.result()
            if failure:
                raise id_tokens.verification_error(f"failed to verify signature: fetching keys {failure}")
            is_signed = id_tokens.is_signed_by(token, key_id, self._keys)
        if not is_signed:
            raise id_tokens.verification_error("failed to verify signature: failed to verify id token signature")
        return id_tokens.map_user(self._issuer, claims)

    async def _refresh_keys(self, url: str) -> str:
        """Replaces the keys. Returns the reason of a failure, or ""."""
        try:
            key_set, headers = await self._fetch(url)
            self._keys = issuer_documents.parse_keys(key_set)
        except (FetchError, ValueError) as error:
            return f"oidc: get keys failed: {error}"
        self._fresh_until_s = self._clock.monotonic_s() + _lifetime_s(headers, self._clock.now_s()) - EXPIRY_MARGIN_S
        return ""

    async def _fetch(self, url: str) -> tuple[bytes, Mapping[str, str]]:
        """Returns the body at a URL, and the headers of the response. Raises FetchError."""
        try:
            async with asyncio.timeout(FETCH_TIMEOUT_S):
                for _ in range(MAX_REDIRECTS):  # a session reaches only one server, so aiohttp cannot follow them
                    parsed, proxy = urlsplit(url), self._egress.find_proxy(url)
                    async with (
                        open_session(Upstream(f"{parsed.scheme}://{parsed.netloc}"), self._tls, proxy=proxy) as session,
                        session.get(
                            keep_encoding(url), allow_redirects=False, headers={"Accept-Encoding": "gzip"}
                        ) as response,
                    ):
                        if not (redirect := find_redirect(url, response)):
                            return await _read_document(response), response.headers
                        url = redirect
            reason = f"stopped after {MAX_REDIRECTS} redirects"
        except TimeoutError:
            reason = "context deadline exceeded"
        except (aiohttp.ClientError, OSError, ValueError) as error:
            reason = describe_http_error(error) or "EOF"
        raise FetchError(f'Get "{url}": {reason}')


async def _read_document(response: aiohttp.ClientResponse) -> bytes:
    if response.status != 200:
        raise FetchError(f"{response.status} {response.reason}")
    return await read_body(response, MAX_DOCUMENT_BYTES)


def _lifetime_s(headers: Mapping[str, str], now_s: float) -> float:
    """Returns the freshness lifetime of a response in a shared cache (RFC 9111, section 4.2.1); 0 if it names none."""
    for directive in ("s-maxage", "max-age"):
        if match := re.search(rf'\b{directive}="?([0-9]{{1,10}})', headers.get("Cache-Control", "").lower()):
            return int(match[1])
    try:
        return parsedate_to_datetime(headers.get("Expires", "")).timestamp() - now_s
    except OverflowError, ValueError:
        return 0
