"""The load tester's HTTP client for API servers: loads credentials, and reports errors with their likely cause."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import aiohttp

from kvcluster.bench.connections import LoadError
from kvcluster.bench.plan import Plan
from kvcluster.support.kubeconfig import KubeconfigError, load_kubeconfig
from kvcluster.support.process.user_files import read_file, read_text_file
from kvcluster.support.security.trust import build_client_context, load_ca_bundle

CONNECT_TIMEOUT_S = 5.0
"""The same as for the store (bench/connections.py)."""
READ_BUFFER_BYTES = 1024 * 1024
"""Above aiohttp's default, so that a burst of events does not pause the connection, which would count as latency."""
TRANSPORT_ERRORS = (aiohttp.ClientError, TimeoutError, OSError)
"""The exceptions raised when a request receives no response."""


class HttpStatusError(LoadError):
    """A response with a status of 400 or above."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class Api:
    """Sends requests to plan.endpoints, or to the server of plan.kubeconfig; `server` is the endpoint's index."""

    def __init__(self, plan: Plan) -> None:
        headers = {"Accept": "application/json", "Accept-Encoding": "identity"}
        token = ""
        tls = None
        endpoints = plan.endpoints
        try:
            if plan.kubeconfig:
                loaded = load_kubeconfig(plan.kubeconfig)
                token = loaded.token
                tls = loaded.ssl_context
                endpoints = endpoints or [loaded.server]
            if plan.token_file:
                token = read_text_file(plan.token_file).strip()
            if plan.ca_file:
                ca_bundle = read_file(plan.ca_file)
                tls = tls or build_client_context(ca_bundle)
                load_ca_bundle(tls, ca_bundle)  # in addition to the kubeconfig's CA
        except KubeconfigError as error:
            raise LoadError(str(error)) from error
        except (OSError, ValueError) as error:
            raise LoadError(f"token_file or ca_file: {error}") from error
        if token:
            headers["Authorization"] = f"Bearer {token}"
        self._urls = [base_url(endpoint) for endpoint in endpoints]
        if tls is None and any(url.startswith("https:") for url in self._urls):
            tls = build_client_context()
        self._timeout_s = plan.timeout_s
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0, ssl=tls or True), headers=headers, read_bufsize=READ_BUFFER_BYTES
        )

    async def request(
        self, method: str, path: str, body: Any = None, *, content_type: str = "application/json", server: int = 0
    ) -> Mapping[str, Any]:
        """Returns the decoded JSON object. Raises HttpStatusError, and LoadError if no response arrived."""
        url = self._urls[server % len(self._urls)]
        timeout = aiohttp.ClientTimeout(total=self._timeout_s, sock_connect=CONNECT_TIMEOUT_S)
        try:
            async with self._session.request(
                method, url + path, data=None if body is None else json.dumps(body), timeout=timeout,
                headers={"Content-Type": content_type} if body is not None else None,
            ) as response:  # fmt: skip
                payload = await response.read()
        except TRANSPORT_ERRORS as error:
            raise LoadError(describe_transport_error(url, error)) from error
        if response.status >= 400:
            raise HttpStatusError(response.status, f"{method} {path}: {error_message(response.status, payload)}")
        try:
            return dict(json.loads(payload))
        except (ValueError, TypeError):
            raise LoadError(f"{url}{path} did not respond with JSON: is it an API server?") from None

    async def open_watch(self, path: str, *, server: int = 0) -> aiohttp.ClientResponse:
        """Opens a watch; the response yields its lines. Raises like `request`."""
        url = self._urls[server % len(self._urls)]
        timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S)
        try:
            response = await self._session.get(url + path, timeout=timeout)
            if response.status >= 400:
                raise HttpStatusError(
                    response.status, f"GET {path}: {error_message(response.status, await response.read())}"
                )
        except TRANSPORT_ERRORS as error:
            raise LoadError(describe_transport_error(url, error)) from error
        return response

    async def close(self) -> None:
        await self._session.close()


def base_url(endpoint: str) -> str:
    return (endpoint if "://" in endpoint else f"http://{endpoint}").rstrip("/")


def describe_transport_error(url: str, error: BaseException) -> str:
    if isinstance(error, TimeoutError):
        return f"{url} did not respond in time"
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return f"{url}: its certificate is not trusted: {error.certificate_error}"
    if isinstance(error, aiohttp.ClientConnectorError):
        return f"{url}: {error.os_error.strerror or error.os_error}"
    return f"{url}: {str(error) or type(error).__name__}"


def error_message(status: int, payload: bytes) -> str:
    """Formats an error response: its HTTP status, and the message of the Status object or the start of the body."""
    try:
        message = json.loads(payload)["message"]
    except (ValueError, KeyError, TypeError):
        message = payload[:200].decode("utf-8", "replace").strip()
    return f"{status} {message}".strip()
