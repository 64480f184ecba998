"""Lets the tests that were written for HTTP/1.1 run over HTTP/2 too: `reach` translates their requests into streams."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import h11
import pytest

from apiserver.server import ApiServer
from tests.helpers.http2_client import READ_BYTES, Http2Client, connect_http2

HTTP1, HTTP2 = "HTTP/1.1", "HTTP/2"


def each_protocol() -> Any:
    """Returns a fixture with both protocols. Name it `protocol`. `make test` runs the first, and `make integration` the other."""

    @pytest.fixture(params=[HTTP1, pytest.param(HTTP2, marks=pytest.mark.integration)])
    def protocol(request: pytest.FixtureRequest) -> str:
        return request.param

    return protocol


async def open_tls(server: ApiServer) -> str:
    """Returns an HTTPS URL of a server. A server without TLS opens a second port.

    Its clients get the user of the plain port, so that a test expects the same responses over both protocols.
    """
    url, _ = await server.listener.open_tls()
    authenticator = server.pipeline.auth.authenticator
    authenticator.authenticate = lambda *request, is_tls=False: type(authenticator).authenticate(
        authenticator, *request
    )
    return url


# -- HTTP/1.1 clients over HTTP/2 ---------------------------------------------------------------------------------------


@asynccontextmanager
async def reach(server: ApiServer, protocol: str) -> AsyncIterator[str]:
    """Yields a URL for clients of plain HTTP/1.1, whose requests then arrive at the server in this protocol.

    With HTTP/2, a stream that is reset breaks its client's connection. The one HTTP/2 connection must survive the test.
    """
    if protocol == HTTP1:
        yield server.url
        return
    async with connect_http2(await open_tls(server)) as client:
        tasks: list[asyncio.Task[None]] = []

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            tasks.append(asyncio.create_task(_translate_connection(client, reader, writer)))

        listener = await asyncio.start_server(accept, "127.0.0.1", 0)
        try:
            yield f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}"
            assert client.goaway is None or server.web is None, "the server has ended the connection"
        finally:
            listener.close()
            for task in tasks:
                task.cancel()
            for result in await asyncio.gather(*tasks, return_exceptions=True):
                if isinstance(result, Exception):
                    raise result


async def _translate_connection(
    client: Http2Client, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Translates one request. The response says `Connection: close`, so the client sends no further one."""
    http1 = h11.Connection(h11.SERVER, max_incomplete_event_size=1 << 20)

    async def next_event() -> Any:
        while (event := http1.next_event()) is h11.NEED_DATA:
            http1.receive_data(await reader.read(READ_BYTES))
        return event

    async def send_request() -> None:
        """Returns when the client has disconnected."""
        with suppress(OSError, h11.RemoteProtocolError):
            while isinstance(event := await next_event(), h11.Data):
                await stream.send(bytes(event.data), end=False)
            if has_body:
                await stream.send(b"")
            await reader.read()

    async def send_response() -> None:
        with suppress(OSError):
            status = await stream.status()
            writer.write(
                http1.send(h11.Response(status_code=status, headers=[*stream.headers[1:], ("connection", "close")]))
            )
            while data := await stream.read_some():
                writer.write(http1.send(h11.Data(data)))
                await writer.drain()
            writer.write(http1.send(h11.EndOfMessage()))
            if http1.their_state is h11.SEND_BODY:
                await sending  # a client whose body is cut off would not read the response

    try:
        request = await next_event()
        if not isinstance(request, h11.Request):
            return
        fields = dict(request.headers)
        has_body = b"transfer-encoding" in fields or fields.get(b"content-length", b"0") != b"0"
        pseudo = [
            (":method", request.method),
            (":scheme", "https"),
            (":authority", fields[b"host"]),
            (":path", request.target),
        ]
        headers = [field for field in request.headers if field[0] not in (b"host", b"connection", b"transfer-encoding")]
        stream = client.open_with([*pseudo, *headers], has_body=has_body)
        sending, responding = asyncio.create_task(send_request()), asyncio.create_task(send_response())
        try:
            done, _ = await asyncio.wait([sending, responding], return_when=asyncio.FIRST_COMPLETED)
            done.pop().result()
        finally:
            sending.cancel()
            responding.cancel()
            stream.cancel()
    finally:
        writer.close()
