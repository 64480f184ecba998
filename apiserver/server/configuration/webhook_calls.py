"""The HTTP client for admission, conversion and authorization webhooks: posts a review to a URL or a Service.

The messages follow client-go/rest/request.go and apimachinery/pkg/api/errors (NewGenericServerResponse).

Upstream: apiserver/pkg/util/webhook.
"""

from __future__ import annotations

import asyncio
import errno
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from math import ceil
from typing import NamedTuple
from urllib.parse import urlsplit

import aiohttp
from multidict import CIMultiDict
from yarl import URL

from apiserver.errors import StatusError
from apiserver.objects.meta import DEADLINE, AnyObject, Object, encode, go_quote, parse_json, remaining_s
from apiserver.objects.meta.codec import decode_yaml
from apiserver.objects.meta.offloading import offload, yaml_weight
from apiserver.server.admission.webhooks import CallError
from apiserver.server.configuration.webhook_certificates import CertificateExpiries
from apiserver.server.upstreams import Egress, ServiceAddresses, Upstream, open_session, tls_context, tls_context_of
from apiserver.server.upstreams.responses import (
    MAX_REDIRECTS,
    find_media_type_error,
    find_redirect,
    keep_encoding,
    read_body,
)
from kvcluster.support.http_errors import describe_http_error
from kvcluster.support.kubeconfig import Kubeconfig, KubeconfigError
from kvcluster.support.kubeconfig.renewal import RenewedCredentials
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.clock import Clock, SystemClock
from kvcluster.virtual_time.callees import Callees, calling_webhook
from kvcluster.virtual_time.holds import Call

MAX_RESPONSE_BYTES = 64 * 1024 * 1024
"""The maximum response size.

It is high because a conversion webhook responds with a whole list. A larger response fails the call.
"""
_HEADERS = {
    "Accept": "application/json, */*",
    "Accept-Encoding": "gzip",
    "Content-Type": "application/json",
    "User-Agent": "kube-apiserver-admission",
}
_REJECTED = "the server rejected our request for an unknown reason"
_STATUSES = {
    400: _REJECTED,
    401: "the server has asked for the client to provide credentials",
    404: "the server could not find the requested resource",
    405: "the server does not allow this method on the requested resource",
    406: "the server was unable to respond with a content type that the client supports",
    409: "the server reported a conflict",
    422: "the server rejected our request due to an error in our request",
    429: "the server has received too many requests and has asked us to try again later",
    503: "the server is currently unable to handle the request",
    504: "the server was unable to return a response in the time allotted, but may still be processing the request",
}
MAX_IDLE = 64
"""The maximum number of idle connections in the pool.

Beyond it, the oldest is closed, so only a burst of more concurrent calls pays for new TLS handshakes.
"""
MAX_RETRIES = 10
"""The default of client-go for responses with Retry-After. After them, the last response counts."""
TIMEOUT_SKEW_S = 0.1
"""A client that times its request too, as client-go does, can leave this much before the deadline of the write."""
_PASSWORD = re.compile(r"^(https?://[^/:]*):[^/]*@")
_SECONDS = re.compile(r"[+-]?[0-9]{1,9}")


class _Response(NamedTuple):
    """An HTTP response. `retry_after_s` is None unless the webhook asks for another call."""

    status: int
    content_type: str
    body: bytes
    retry_after_s: int | None
    redirect: str


class TransientCallError(CallError):
    """A call failed in a way that an authorizer retries. Upstream: DefaultShouldRetry."""


class WebhookClient:
    """An HTTP client for webhooks, with a connection pool. It must be closed.

    `addresses` finds the webhooks behind Services. `kubeconfig` has the TLS settings and the credentials for all calls.
    `clock` is the cluster's clock. It only causes a warning, because certificates are verified with the real time.
    """

    def __init__(
        self,
        egress: Egress,
        addresses: ServiceAddresses | None = None,
        kubeconfig: Kubeconfig | None = None,
        *,
        clock: Clock | None = None,
    ) -> None:
        self._egress = egress
        self._addresses = addresses
        self._credentials = None if kubeconfig is None else RenewedCredentials(kubeconfig)
        self._expiries = CertificateExpiries(clock or SystemClock())
        self._is_closed = False
        self._callees = Callees(serves_requests=True)
        self._idle: list[tuple[tuple[object, ...], aiohttp.ClientSession]] = []  # each with one connection

    async def __call__(
        self, client: AnyObject, review: Object, timeout_s: float, *, may_fail: bool = False, name: str = ""
    ) -> object:
        """Posts a review, and returns the decoded response body. `client` is a `clientConfig`. Raises CallError.

        The call ends early if the deadline of the request is cancelled. With `may_fail`, as for failurePolicy Ignore, a
        simulated pod counts as a webhook that is down: many charts have such a webhook, and their clients notice nothing.
        `name` is that of an admission webhook, for the messages of a virtual clock.
        """
        service, body = client.get("service"), encode(review)
        query = f"?timeout={ceil(timeout_s)}s"
        if self._credentials is not None:  # only admission rounds it up
            query = f"?timeout={timeout_s:g}s" if timeout_s >= 1 else f"?timeout={timeout_s * 1000:g}ms"
        error_type = CallError
        url = str(client["url"]) if service is None else _service_url(service)
        callee = f"webhook {name} at {_hide_password(url)}" if name else f"webhook {_hide_password(url)}"
        try:
            with calling_webhook(), self._callees.hold(callee) as call:
                async with _cancellable_timeout(timeout_s, call):
                    if service is None:
                        parsed = urlsplit(url)
                        upstream, target = Upstream(f"{parsed.scheme}://{parsed.netloc}"), url
                    else:
                        assert self._addresses is not None
                        port = service.get("port") or 443
                        upstream = await self._addresses.resolve(service["namespace"], service["name"], port)
                        if upstream.pod and not may_fail:
                            upstream = upstream.needed_for(
                                f"a webhook behind service {service['namespace']}/{service['name']}"
                            )
                        target = f"{upstream.url}{service.get('path') or '/'}"
                    post = partial(self._post, upstream, client.get("caBundle") or "", f"{target}{query}", body)
                    response = await post()
                    for _ in range(MAX_RETRIES):
                        if response.retry_after_s is None:
                            break
                        await unpatched.sleep(response.retry_after_s)
                        response = await post()
        except TimeoutError:
            reason = "context deadline exceeded"
        except (aiohttp.ClientError, OSError, ValueError) as error:
            reason = describe_http_error(error) or "EOF"
            if isinstance(error, OSError) and error.errno == errno.ECONNRESET:
                error_type = TransientCallError
        except StatusError as error:
            reason = error.message
        else:
            return await offload(0 if _is_json(response.body) else yaml_weight(response.body), _read, response)
        raise error_type(f'Post "{_hide_password(url)}{query}": {reason}')

    async def _post(self, upstream: Upstream, ca_bundle: str, url: str, body: bytes) -> _Response:
        """Posts the body, and follows redirects. Raises ValueError for too many, or for an invalid caBundle."""
        destination = upstream
        url = str(URL(url))  # only the configured URL is normalized
        content: bytes | None = body
        for _ in range(MAX_REDIRECTS):
            response = await self._send(destination, upstream.ca_bundle or ca_bundle, url, content)
            if not response.redirect:
                return response
            if response.status not in (307, 308):
                content = None
            url = response.redirect
            parsed = urlsplit(url)
            if _origin(url) == _origin(upstream.url) or parsed.hostname == upstream.server_name:
                destination = upstream
            else:
                destination = Upstream(f"{parsed.scheme}://{parsed.netloc}", upstream.server_name)
        raise ValueError(f"stopped after {MAX_REDIRECTS} redirects")

    async def _send(self, upstream: Upstream, ca_bundle: str, url: str, body: bytes | None) -> _Response:
        """Sends one request: a POST, or a GET if there is no body."""
        headers, tls = CIMultiDict(_HEADERS), None
        is_service = bool(upstream.server_name or upstream.socket or upstream.dial)
        proxy = "" if is_service else self._egress.find_proxy(url)
        if self._credentials is not None:
            try:
                kubeconfig = await self._credentials.get()
            except KubeconfigError:  # clients see this error, so only the log has the plugin's output
                raise ValueError("getting credentials: the exec plugin failed") from None
            tls, proxy = tls_context_of(kubeconfig), kubeconfig.proxy_url or proxy
            headers.extend(kubeconfig.headers if tls else ())
            # client-go has no token for an http:// server, and prefers a password in the URL.
            if kubeconfig.token and tls and urlsplit(url).username is None:
                headers["Authorization"] = f"Bearer {kubeconfig.token}"
        elif upstream.url.startswith("https:"):
            tls = tls_context(ca_bundle)

        key = (upstream, tls, proxy)
        index = next((index for index, (known, _) in enumerate(self._idle) if known == key), None)
        if index is not None:
            session = self._idle.pop(index)[1]
        else:
            on_connect = partial(self._expiries.record, upstream)
            session = open_session(upstream, tls, keeps_connections=True, proxy=proxy, on_connect=on_connect)
        try:
            response = await _request(session, url, body, headers)
        except BaseException:
            await session.close()
            raise
        self._expiries.warn_if_expired(upstream)
        if self._credentials is not None:
            self._credentials.record(kubeconfig, response.status)
        self._idle.append((key, session))
        if len(self._idle) > MAX_IDLE or self._is_closed:
            await self._idle.pop(0)[1].close()
        return response

    async def close(self) -> None:
        self._is_closed = True
        if self._credentials is not None:
            await self._credentials.close()
        idle, self._idle = self._idle, []
        for _, session in idle:
            await session.close()


def _origin(url: str) -> tuple[str, str | None, int | None]:
    parsed = URL(url)
    return parsed.scheme, parsed.host, parsed.port


def _hide_password(url: str) -> str:
    """Masks the password in the URL of a kubeconfig, as Go does: even anonymous clients see the errors of an authorizer."""
    return _PASSWORD.sub(r"\1:***@", url)


def _service_url(service: Object) -> str:
    """Returns the URL of a webhook's Service, for error messages. The webhook's certificate must match its host."""
    port, path = service.get("port") or 443, service.get("path") or "/"
    return f"https://{service['name']}.{service['namespace']}.svc:{port}{path}"


@asynccontextmanager
async def _cancellable_timeout(seconds: float, call: Call) -> AsyncIterator[None]:
    """Works like `asyncio.timeout`, but also ends when the deadline of the request is cancelled."""
    interrupts = [] if (deadline := DEADLINE.get()) is None else deadline.on_cancel
    request_ends_s = unpatched.monotonic() + remaining_s()
    async with asyncio.timeout(seconds) as limit:

        def interrupt() -> None:
            if not limit.expired():
                # A request that is cancelled before its own timeout has lost its client. The webhook may be healthy.
                has_timed_out = deadline is not None and deadline.has_timed_out
                call.is_abandoned = not has_timed_out and unpatched.monotonic() < request_ends_s - TIMEOUT_SKEW_S
                limit.reschedule(0)

        interrupts.append(interrupt)
        try:
            yield
        finally:
            interrupts.remove(interrupt)


async def _request(
    session: aiohttp.ClientSession, url: str, body: bytes | None, headers: Mapping[str, str]
) -> _Response:
    method = "GET" if body is None else "POST"
    async with session.request(
        method, keep_encoding(url), data=body, headers=headers, allow_redirects=False
    ) as response:
        status, retry_after = response.status, response.headers.get("Retry-After", "")
        may_retry = (status == 429 or status >= 500) and _SECONDS.fullmatch(retry_after)
        content_type = response.headers.get("Content-Type", "")
        redirect = find_redirect(url, response)
        received = b"" if redirect else await read_body(response, MAX_RESPONSE_BYTES)
        return _Response(status, content_type, received, int(retry_after) if may_retry else None, redirect)


def _is_json(body: bytes) -> bool:
    return body.lstrip().startswith(b"{")


def _decode(body: bytes) -> object:
    """Decodes JSON or YAML. As in kube-apiserver, the Content-Type does not decide which. Raises CallError."""
    if not _is_json(body):
        with suppress(StatusError):
            return decode_yaml(body, max_bytes=MAX_RESPONSE_BYTES)[0]
    return parse_json(body, CallError)


def _read_failure(body: bytes) -> Object | None:
    """Returns the body if it is a Status that reports a failure."""
    with suppress(CallError):
        status = _decode(body)
        if isinstance(status, dict) and (status.get("kind"), status.get("status")) == ("Status", "Failure"):
            return status
    return None


def _is_transient(failure: Object) -> bool:
    """Returns whether a Status asks for a retry. The HTTP status does not matter then. Upstream: DefaultShouldRetry."""
    reason, code, details = failure.get("reason"), failure.get("code"), failure.get("details")
    if reason in ("InternalError", "Timeout", "TooManyRequests") or code == 429:
        return True
    if not reason and code in (500, 504):
        return True
    return isinstance(details, dict) and (reason == "ServerTimeout" or bool(details.get("retryAfterSeconds")))


def _read(response: _Response) -> object:
    status, content_type, body, retry_after_s, _ = response
    if content_type and (problem := find_media_type_error(content_type)):
        raise TransientCallError(f"Internal error occurred: mime: {problem}")
    if 200 <= status <= 206:
        if not body:
            shown = content_type or "application/json"
            raise CallError(f"0-length response with status code: {status} and content type: {shown}")
        return _decode(body)
    failure = _read_failure(body)
    if failure is not None:
        is_transient = _is_transient(failure)
    else:
        is_transient = status == 429 or (status >= 500 and status != 503) or bool(retry_after_s)
    error_type = TransientCallError if is_transient else CallError
    if failure is not None and failure.get("message"):
        raise error_type(str(failure["message"]))
    is_text = not content_type or content_type.lower().startswith("text/")
    text = body[:2048].decode(errors="replace").strip() if is_text else "unknown"
    if status in (403, 415) or (status == 406 and text not in ("", "unknown")):
        raise error_type(text)
    if status in _STATUSES:
        raise error_type(_STATUSES[status])
    if status >= 500:
        raise error_type(f"an error on the server ({go_quote(text)}) has prevented the request from succeeding")
    raise error_type(f"the server responded with the status code {status} but did not return more information")
