"""Sends a case exactly as it is. Ordinary HTTP clients would correct its path and its method."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from urllib.parse import urlsplit

import h11

from tests.apiserver.differential.request_heads.cases import Case
from tests.helpers.http2_client import StreamResetError, connect_http2

TOKEN = "token-of-admin"
Send = Callable[[Case], Awaitable[tuple[int, bytes]]]
"""Returns the status and the body of the response. The body of what may be a watch is not read."""


def _list_headers(case: Case) -> list[tuple[str, str]]:
    own = [("authorization", f"Bearer {TOKEN}"), ("user-agent", "test"), ("content-length", str(len(case.body)))]
    return own + [(name, value) for name, value in case.headers]


def _may_be_watch(case: Case, status: int) -> bool:
    return status == 200 and "watch" in case.target


class _Http1Client:
    """Uses one connection at a time, for as many requests as possible."""

    def __init__(self, url: str) -> None:
        self._address = urlsplit(url)
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname, self._tls.verify_mode = False, ssl.CERT_NONE
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def send(self, case: Case) -> tuple[int, bytes]:
        if self._streams is None:
            self._streams = await asyncio.open_connection(self._address.hostname, self._address.port, ssl=self._tls)
        reader, writer = self._streams
        parser = h11.Connection(h11.CLIENT)
        head = h11.Request(
            method=case.method, target=case.target, headers=[("host", "localhost"), *_list_headers(case)]
        )
        writer.write(parser.send(head) + case.body.encode())
        status, body = 0, b""
        while parser.their_state in (h11.SEND_RESPONSE, h11.SEND_BODY) and not _may_be_watch(case, status):
            event = parser.next_event()
            if event is h11.NEED_DATA:
                parser.receive_data(await reader.read(1 << 16))
            elif isinstance(event, h11.Response):
                status = event.status_code
            elif isinstance(event, h11.Data):
                body += event.data
        if parser.their_state is not h11.DONE:
            self.close()
        return status, body

    def close(self) -> None:
        if self._streams is not None:
            self._streams[1].transport.abort()
            self._streams = None


@asynccontextmanager
async def over_http1(url: str) -> AsyncIterator[Send]:
    client = _Http1Client(url)
    try:
        yield client.send
    finally:
        client.close()


@asynccontextmanager
async def over_http2(url: str) -> AsyncIterator[Send]:
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(connect_http2(url))

        async def send(case: Case) -> tuple[int, bytes]:
            nonlocal client
            if client.goaway is not None:  # after a request that was rejected before its authentication
                await stack.aclose()
                client = await stack.enter_async_context(connect_http2(url))
            stream = client.open(case.method, case.target, _list_headers(case), has_body=bool(case.body))
            try:
                if case.body:
                    await stream.send(case.body.encode())
                status = await stream.status()
            except StreamResetError:  # how HTTP/2 rejects a malformed request
                return 400, b""
            if _may_be_watch(case, status):
                stream.cancel()
                return status, b""
            return status, await stream.read()

        yield send


PROTOCOLS = {"http1": over_http1, "http2": over_http2}
