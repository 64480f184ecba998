"""Makes an aiohttp session send each write at most once, as Go's net/http does.

If a connection breaks before the response, aiohttp sends a PUT or DELETE again, because HTTP calls these methods idempotent.
But the server may have applied the first request. Then a second PUT gets a Conflict, and a second DELETE gets NotFound or
removes the object's replacement. `send_writes_once` prevents that retry.

The retry also hides that a server has closed an idle connection. `IdleCheckingConnector` notices that before a request is sent.
A session that keeps its connections needs both.
"""

from __future__ import annotations

import asyncio
import selectors
from typing import Any
from weakref import WeakSet

import aiohttp
from aiohttp.connector import Connection

from kvcluster.support.http_errors import describe_http_error

_Selector = getattr(selectors, "PollSelector", selectors.DefaultSelector)
"""`poll` checks a socket with one system call. The default selector needs four, because the kernel has to create it."""
_SAFE_METHODS = frozenset(("GET", "HEAD", "OPTIONS", "TRACE"))
"""The methods that change nothing (RFC 9110, section 9.2.1). Go's net/http retries the same ones."""


async def send_writes_once(
    request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """A client middleware that keeps aiohttp from retrying a write.

    Raises:
        aiohttp.ClientConnectionError: The connection broke before the response to a write, so its outcome is unknown.
    """
    try:
        return await handler(request)
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        if request.method in _SAFE_METHODS:
            raise
        # aiohttp retries after these two errors, but not after their base class.
        raise aiohttp.ClientConnectionError(describe_http_error(error)) from error


class IdleCheckingConnector(aiohttp.BaseConnector):
    """A base class for connectors that do not reuse a connection which the server has closed.

    aiohttp notices the close only when the event loop reads the socket. That is too late if the loop was busy or blocked, for
    example by a test that has restarted the server. A close that is still on its way fails the request, as it does in Go.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._used_protocols: WeakSet[object] = WeakSet()
        self._retired_protocols: WeakSet[object] = WeakSet()

    def retire_connections(self) -> None:
        """Sends no further request on any present connection. Requests in flight continue."""
        self._retired_protocols = self._used_protocols.copy()

    async def connect(self, *arguments: Any, **options: Any) -> Connection:
        """Returns an idle connection that is still open, or else a new one."""
        while True:
            connection = await super().connect(*arguments, **options)
            if connection.protocol not in self._used_protocols:
                # A new connection is not checked, because it may have unread session tickets of TLS 1.3.
                self._used_protocols.add(connection.protocol)
                return connection
            if connection.protocol not in self._retired_protocols and _is_reusable(connection.transport):
                return connection
            connection.close()


def _is_reusable(transport: asyncio.Transport | None) -> bool:
    """Returns whether an idle connection is open and silent. Between two requests, a server sends nothing but its close."""
    if transport is None or transport.is_closing():
        return False
    try:
        with _Selector() as selector:
            selector.register(transport.get_extra_info("socket"), selectors.EVENT_READ)
            return not selector.select(timeout=0)
    except OSError, ValueError:  # the socket below a TLS transport is already closed
        return False
