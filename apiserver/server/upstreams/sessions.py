"""aiohttp client sessions with a custom dial function."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import aiohttp

from kvcluster.support.http_writes import IdleCheckingConnector, send_writes_once

Connect = Callable[[Callable[[], Any]], Awaitable[tuple[Any, Any]]]
"""A dial function that takes a protocol factory, and returns (transport, protocol) or raises OSError."""


class _Connector(IdleCheckingConnector):
    def __init__(self, connect: Connect, *, keeps_connections: bool) -> None:
        super().__init__(force_close=not keeps_connections)
        self._connect_protocol = connect

    async def _create_connection(self, *_: Any) -> Any:
        """Opens a new connection. aiohttp calls this method."""
        return (await self._connect_protocol(self._factory))[1]


def new_session(connect: Connect, *, keeps_connections: bool = False) -> aiohttp.ClientSession:
    """Creates a session without decompression and timeouts. `keeps_connections` enables keep-alive.

    A proxy passes compressed bodies on as they are. So a request asks for compression only if its caller sets Accept-Encoding.
    A write is sent at most once, also if its connection breaks.
    """
    return aiohttp.ClientSession(
        connector=_Connector(connect, keeps_connections=keeps_connections), cookie_jar=aiohttp.DummyCookieJar(),
        timeout=aiohttp.ClientTimeout(total=None), auto_decompress=False, skip_auto_headers=("accept-encoding",),
        middlewares=(send_writes_once,),
    )  # fmt: skip
