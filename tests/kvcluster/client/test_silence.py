"""A client with a single endpoint and short calls, whose connection goes silent. The time is virtual."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from kvcluster import AsyncCluster, connect
from kvcluster.client import Client
from kvcluster.client.channel import PROBE_INTERVAL_S, SILENT_PROBE_INTERVALS, Channel
from tests.kvcluster.failover.virtual import in_virtual_time

AFTER_PROBE_S = (SILENT_PROBE_INTERVALS + 1) * PROBE_INTERVAL_S


@asynccontextmanager
async def after_a_timeout(timeout_s: float) -> AsyncIterator[tuple[Client, Channel]]:
    """Yields a client whose call has just timed out, and its channel, which reads nothing."""
    with tempfile.TemporaryDirectory() as directory:
        async with AsyncCluster(members=1) as etcd:
            await etcd.listen(0, path=f"{directory}/socket")
            async with await connect(etcd.urls, timeout_s=10) as client:
                channel = await client._pool.acquire()
                channel._transport.pause_reading()
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(client.get(b"k"), timeout_s)
                yield client, channel


@pytest.mark.parametrize("timeout_s", [0.01, 1.0])
def test_a_silent_connection_is_replaced(timeout_s, caplog):
    async def main() -> None:
        async with after_a_timeout(timeout_s) as (client, channel):
            await asyncio.sleep(AFTER_PROBE_S)
            await asyncio.wait_for(client.put(b"k", b"v"), 1)
            await asyncio.sleep(30)
            assert channel.is_closed

    in_virtual_time(main())
    assert "did not respond to a health check" in caplog.text


def test_a_connection_that_responds_is_kept():
    async def main() -> None:
        async with after_a_timeout(1.0) as (_, channel):
            channel._transport.resume_reading()
            await asyncio.sleep(AFTER_PROBE_S)
            assert channel.is_usable

    in_virtual_time(main())


def test_a_write_in_flight_outlasts_a_failed_probe():
    async def main() -> None:
        async with after_a_timeout(1.0) as (client, channel):
            asyncio.get_running_loop().call_later(AFTER_PROBE_S, channel._transport.resume_reading)
            await client.put(b"k", b"v")
            assert not channel.is_usable

    in_virtual_time(main())
