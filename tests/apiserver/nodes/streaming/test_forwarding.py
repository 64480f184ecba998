"""Forwarded connections: a disconnect is an ordinary error, and a bug ends only its connection."""

from __future__ import annotations

import asyncio
import socket
from contextlib import closing
from unittest.mock import AsyncMock

import pytest
import uvloop

from apiserver.protocols import forwarding


def test_data_for_a_closed_connection_raises_a_connection_error():
    async def relay_after_close() -> None:
        near, far = socket.socketpair()
        with far:
            reader, writer = await asyncio.open_connection(sock=near)
            writer.close()
            await writer.wait_closed()
            late = asyncio.StreamReader()
            late.feed_data(b"late")
            await forwarding.relay(late, writer, reader, writer)

    with pytest.raises(ConnectionError):
        uvloop.run(relay_after_close())


@pytest.mark.logs_errors("planted")
async def test_a_bug_is_reported_and_closes_its_connection(caplog):
    listener = socket.create_server(("127.0.0.1", 0))
    address = listener.getsockname()
    async with await forwarding.serve_connections(listener, AsyncMock(side_effect=KeyError("planted")), "echo"):
        reader, writer = await asyncio.open_connection(*address)
        with closing(writer):
            assert await reader.read() == b""
    assert "a bug in kvcluster" in caplog.text
