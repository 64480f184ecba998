"""Serves port-forward, which connects a client to the ports of a pod.

Each connection to a port has two streams: one for its data, and one for an error. With SPDY the client opens them when it needs
them, with the headers port, requestid and streamtype. In a WebSocket there is one connection for each port in the query; channels
2n and 2n + 1 belong to the n-th port, and both begin with the port number.

The API server itself uses `Upgrade: tcp`, a kvcluster extension: the upgraded connection carries the bytes of one port. It
stands for the pod network. So a webhook call or a proxy request reaches the pod's address, and a port-forward its localhost.

Upstream: k8s.io/kubelet/pkg/cri/streaming/portforward.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Awaitable, Callable

from aiohttp import web

from apiserver.nodes.streaming.channels import ChannelSession
from apiserver.nodes.streaming.spdy_streams import SpdySession
from apiserver.nodes.streaming.streams import Link, SocketLink, Stream, run_while_reading
from apiserver.protocols.forwarding import write_and_drain
from apiserver.protocols.upgrading import choose_protocol, reject_protocol, upgrade_and_proxy, upgrade_to_spdy
from apiserver.protocols.web_sockets import upgrade_to_websocket
from kvcluster.support.concurrency.tasks import Nursery

TUNNEL = "SPDY/3.1+portforward.k8s.io"
SOCKET_PROTOCOLS = (TUNNEL, "v4.channel.k8s.io", "v4.base64.channel.k8s.io", "")
SPDY_PROTOCOLS = ("portforward.k8s.io",)
MAX_PORTS = 100
"""The ports of a WebSocket session: a round number below 128, as each takes two of 256 channels. Further ports get none."""
READ_BYTES = 64 * 1024
"""The default buffer limit of asyncio's streams, so one read takes about all that is there."""

Connect = Callable[[int, bool], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]
"""Connects to a port of the pod: with True at its localhost, and with False at its address. It raises OSError."""


async def serve_ports(request: web.BaseRequest, connect: Connect) -> web.StreamResponse:
    """Forwards ports until the client disconnects."""
    match request.headers.get("Upgrade", "").lower():
        case "websocket":
            if (protocol := choose_protocol(request, SOCKET_PROTOCOLS)) is None:
                return reject_protocol(request, SOCKET_PROTOCOLS)
            try:
                ports = [_parse_port(value) for value in request.query.getall("port", [])]
            except ValueError as error:
                return web.Response(status=400, text=str(error))
            if not ports and protocol != TUNNEL:
                return web.Response(status=400, text='query parameter "port" is required')
            socket = await upgrade_to_websocket(request, protocol)
            if protocol == TUNNEL:
                await _serve_spdy(SocketLink(socket), connect)
            else:
                session = ChannelSession(socket, protocol, 2 * len(ports[:MAX_PORTS]))
                await run_while_reading(session, _forward_channels(session, ports, connect))
            await socket.close()
            return socket.response
        case "spdy/3.1":
            if (protocol := choose_protocol(request, SPDY_PROTOCOLS)) is None:
                return reject_protocol(request, SPDY_PROTOCOLS)
            connection = await upgrade_to_spdy(request, protocol)
            await _serve_spdy(connection, connect)
            await connection.close_gracefully()
            return connection.response
        case "tcp":
            return await _tunnel_port(request, connect)
    return web.Response(status=400, text="the client has to upgrade the connection to a WebSocket or to SPDY/3.1")


async def _tunnel_port(request: web.BaseRequest, connect: Connect) -> web.StreamResponse:
    try:
        reader, writer = await connect(_parse_port(request.query.get("port", "")), False)
    except (OSError, ValueError) as failure:
        return web.Response(status=502, text=str(failure))
    return await upgrade_and_proxy(request, {"Connection": "Upgrade", "Upgrade": "tcp"}, reader, writer)


def _parse_port(value: str) -> int:
    if not value.isdecimal() or not 0 < int(value) < 65536:
        raise ValueError(f"port {value!r} is not a number from 1 to 65535")
    return int(value)


async def _serve_spdy(link: Link, connect: Connect) -> None:
    session = SpdySession(link)
    await run_while_reading(session, _forward_spdy_streams(session, connect))


async def _forward_spdy_streams(session: SpdySession, connect: Connect) -> None:
    """Forwards each pair of streams that the client opens."""
    waiting: dict[str, Stream] = {}
    async with Nursery() as nursery:
        while stream := await session.accept():
            other = waiting.pop(stream.headers.get("requestid", ""), None)
            if other is None:
                waiting[stream.headers.get("requestid", "")] = stream
                continue
            data, error = (stream, other) if stream.headers.get("streamtype") == "data" else (other, stream)
            nursery.start(_forward(data.headers.get("port", ""), data, error, connect), "forwarded connection")


async def _forward_channels(session: ChannelSession, ports: list[int], connect: Connect) -> None:
    async with Nursery() as nursery:
        for port, data, error in zip(ports, session.streams[::2], session.streams[1::2], strict=False):
            for stream in (data, error):
                await stream.write(struct.pack("<H", port))
            nursery.start(_forward(str(port), data, error, connect), "forwarded connection")


async def _forward(port: str, data: Stream, error: Stream, connect: Connect) -> None:
    """Forwards one connection to the port, until both sides have closed it."""
    try:
        reader, writer = await connect(_parse_port(port), True)
    except (OSError, ValueError) as failure:
        await error.write(f"error forwarding port {port}: {failure}".encode())
    else:
        try:
            async with Nursery() as nursery:
                nursery.start(_send(data, writer), "input of a forwarded connection", is_daemon=True)
                while chunk := await reader.read(READ_BYTES):
                    await data.write(chunk)
        except OSError as failure:
            await error.write(f"error forwarding port {port}: {failure}".encode())
        finally:
            writer.close()
    await data.close()
    await error.close()


async def _send(data: Stream, writer: asyncio.StreamWriter) -> None:
    try:
        async for chunk in data:
            await write_and_drain(writer, chunk)
        if data.disconnected.is_set():
            writer.close()  # The client is gone. The pod still gets the buffered data.
        elif not writer.is_closing():
            writer.write_eof()
    except OSError:
        async for _ in data:  # The pod has stopped reading.
            pass
