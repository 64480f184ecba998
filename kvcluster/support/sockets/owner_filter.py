"""Applies the check of owners.py to the connections of an event loop, without blocking it."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Callable
from typing import cast

from kvcluster.support.sockets.owners import ask_kernel, prepare_search
from kvcluster.support.sockets.rejection import REJECTION_S, Denial, Rejection

log = logging.getLogger(__name__)


async def check_other_user(connection: socket.socket) -> bool:
    """Works like `is_other_user`, in an event loop."""
    if (is_rejected := ask_kernel(connection)) is not None:
        return is_rejected
    return await asyncio.get_running_loop().run_in_executor(None, prepare_search(connection))


class OwnerFilter(asyncio.Protocol):
    """Rejects the clients of other users at a loopback port that needs no credentials.

    Args:
        build: Creates the real protocol.
        denial: What the rejected clients are told.
        listening: The socket of the port. If it is closed during a search, the connection is aborted.
        on_rejected: Called when a rejected client sends a request. A mere probe of the port sends none.
    """

    def __init__(
        self,
        build: Callable[[], asyncio.BaseProtocol],
        denial: Denial,
        listening: socket.socket,
        on_rejected: Callable[[], None] | None = None,
    ) -> None:
        self._build = build
        self._denial = denial
        self._listening = listening
        self._on_rejected = on_rejected
        # What has arrived during a search.
        self._received = b""
        self._has_eof = False

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        self._transport = transport
        connection = transport.get_extra_info("socket")
        try:
            is_rejected = ask_kernel(connection)
            if is_rejected is None:
                search = asyncio.get_running_loop().run_in_executor(None, prepare_search(connection))
                search.add_done_callback(self._on_searched)
                return
        except OSError as error:
            log.debug("cannot find the owner of a new connection: %s", error)
            transport.abort()
            return
        self._hand_over(is_rejected)

    def data_received(self, data: bytes) -> None:
        self._received += data
        self._transport.pause_reading()

    def eof_received(self) -> bool:
        self._has_eof = True
        return self._transport.get_extra_info("sslcontext") is None  # TLS has no half-closed connections

    def _on_searched(self, search: asyncio.Future[bool]) -> None:
        transport = self._transport
        error = None if search.cancelled() else search.exception()
        if isinstance(error, OSError):
            log.debug("cannot find the owner of a new connection: %s", error)
            transport.abort()
            return
        if error is None and transport.is_closing():
            return
        try:
            if search.cancelled() or self._listening.fileno() < 0:
                transport.abort()
                return
            is_rejected = search.result()
            if self._received:
                transport.resume_reading()  # first, because the real protocol may pause again
            self._hand_over(is_rejected)
            # The protocol is looked up each time, because it may pass the connection on.
            if self._received and not transport.is_closing():
                cast(asyncio.Protocol, transport.get_protocol()).data_received(self._received)
            if self._has_eof and not cast(asyncio.Protocol, transport.get_protocol()).eof_received():
                transport.close()
        except BaseException:
            transport.abort()
            raise

    def _hand_over(self, is_rejected: bool) -> None:
        protocol = _Rejecting(self._denial, self._on_rejected) if is_rejected else self._build()
        self._transport.set_protocol(protocol)
        protocol.connection_made(self._transport)


class _Rejecting(asyncio.Protocol):
    """Serves a rejected connection."""

    def __init__(self, denial: Denial, on_request: Callable[[], None] | None) -> None:
        self._rejection = Rejection(denial)
        self._on_request = on_request

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        self._transport = transport
        self._timeout = asyncio.get_running_loop().call_later(REJECTION_S, transport.abort)

    def data_received(self, data: bytes) -> None:
        if self._on_request is not None:
            self._on_request()
        self._transport.write(self._rejection.respond(data))

    def connection_lost(self, error: Exception | None) -> None:
        self._timeout.cancel()
