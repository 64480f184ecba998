"""Outgoing TCP connections. All code dials through this module, so that every connection has TCP keepalive, as in Go.

Without keepalive, a connection that only waits for data outlives a host that has vanished, and a NAT forgets it while it is
idle. Keepalive reaches only as far as the next proxy, so a client still needs deadlines of its own.

No function here has a timeout: the caller sets one.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Any

_KEEPALIVE_OPTIONS = {"TCP_KEEPIDLE": 30, "TCP_KEEPALIVE": 30, "TCP_KEEPINTVL": 15, "TCP_KEEPCNT": 9}
"""The first probe after 30 s of silence, as in etcd and client-go, and nine probes 15 s apart, which are Go's defaults.

So the connection of a host that has vanished closes after 165 s. TCP_KEEPALIVE is the name of TCP_KEEPIDLE on macOS.
"""


async def dial_streams(
    host: str | None, port: int | None, **options: Any
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connects like `asyncio.open_connection`, which gets the options, such as `ssl`. Raises OSError."""
    reader, writer = await asyncio.open_connection(host, port, **options)
    _enable_transport_keepalive(writer.transport)
    return reader, writer


async def dial_protocol[P: asyncio.BaseProtocol](
    build: Callable[[], P], host: str, port: int, **options: Any
) -> tuple[asyncio.Transport, P]:
    """Connects like the event loop's `create_connection`, which gets the options, such as `ssl`. Raises OSError."""
    transport, protocol = await asyncio.get_running_loop().create_connection(build, host, port, **options)
    _enable_transport_keepalive(transport)
    return transport, protocol


async def dial_socket(sock: socket.socket, host: str, port: int) -> None:
    """Connects the caller's non-blocking TCP socket, such as one of another network namespace. Raises OSError."""
    enable_keepalive(sock)
    await asyncio.get_running_loop().sock_connect(sock, (host, port))


def new_tcp_socket(address_info: tuple[int, int, int, str, Any]) -> socket.socket:
    """Returns an unconnected socket for a result of `getaddrinfo`. It is the `socket_factory` of aiohttp's connectors."""
    family, kind, protocol, _, _ = address_info
    sock = socket.socket(family, kind, protocol)
    enable_keepalive(sock)
    return sock


def enable_keepalive(sock: socket.socket) -> None:
    """Turns on TCP keepalive. A system without one of the options keeps its own timing."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in _KEEPALIVE_OPTIONS.items():
        if hasattr(socket, name):
            with suppress(OSError):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def _enable_transport_keepalive(transport: asyncio.BaseTransport) -> None:
    """Does nothing if the server has already closed the connection. The protocol learns that, with the reason."""
    if transport.is_closing():
        return
    sock = transport.get_extra_info("socket")
    if sock is not None:
        with suppress(OSError):
            enable_keepalive(sock)
