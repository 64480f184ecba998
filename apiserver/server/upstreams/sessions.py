"""aiohttp client sessions with a custom dial function."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import aiohttp

Connect = Callable[[Callable[[], Any]], Awaitable[tuple[Any, Any]]]
"""Connects a protocol object that the given function makes. Returns (transport, protocol). Raises OSError."""


class _Connector(aiohttp.BaseConnector):
    def __init__(self, connect: Connect, *, keeps_connections: bool) -> None:
        super().__init__(force_close=not keeps_connections)
        self._connect_protocol = connect

    async def _create_connection(self, *_: Any) -> Any:
        """The method of a connector that aiohttp calls for each new connection."""
        return (await self._connect_protocol(self._factory))[1]


def new_session(connect: Connect, *, keeps_connections: bool = False) -> aiohttp.ClientSession:
    """The session does not decompress bodies, and has no time limits. keeps_connections: see `open_session`."""
    return aiohttp.ClientSession(
        connector=_Connector(connect, keeps_connections=keeps_connections), cookie_jar=aiohttp.DummyCookieJar(),
        timeout=aiohttp.ClientTimeout(total=None), auto_decompress=False,
    )  # fmt: skip
