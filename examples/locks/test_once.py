"""Tests of asyncio code that uses etcd: concurrent workers, an expired lock, and a partitioned network."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from urllib.parse import urlsplit

import aetcd
import pytest
from once import LostLock, run_once

# With time="manual", leases expire only when a test calls `advance`.
pytestmark = pytest.mark.etcd(members=3, time="manual", request_timeout_s=0.5)


@pytest.fixture
async def workers(etcd) -> AsyncIterator[list[aetcd.Client]]:
    """Yields three clients, each connected to a different member."""
    clients = [aetcd.Client(urlsplit(url).hostname, urlsplit(url).port) for url in etcd.urls]
    yield clients
    for client in clients:
        await client.close()


async def test_only_one_worker_does_the_task(workers):
    done = []

    async def do() -> bytes:
        done.append(1)
        return b"42"

    assert await asyncio.gather(*(run_once(worker, "sum", do) for worker in workers)) == [b"42"] * 3
    assert len(done) == 1


async def test_a_worker_whose_lock_has_expired_stores_nothing(etcd, workers):
    async def work_slowly() -> bytes:
        await etcd.aio.advance(seconds=11)  # the lock expires
        assert await run_once(workers[1], "sum", work) == b"quick"
        return b"late"

    async def work() -> bytes:
        return b"quick"

    with pytest.raises(LostLock):
        await run_once(workers[0], "sum", work_slowly)
    assert etcd.get("results/sum") == "quick"


async def test_a_worker_without_a_quorum_fails_and_the_others_continue(etcd, workers):
    async def do() -> bytes:
        return b"42"

    leader = etcd.leader()
    isolated = (leader + 1) % 3
    etcd.partition([isolated], [member for member in range(3) if member != isolated])
    # As in etcd, the error depends on whether the member has already noticed that it has lost its leader.
    timeouts = (aetcd.ConnectionFailedError, aetcd.ConnectionTimeoutError)
    with pytest.raises(timeouts, match="request timed out|context deadline exceeded"):
        await run_once(workers[isolated], "sum", do)
    assert await run_once(workers[leader], "sum", do) == b"42"
    etcd.heal()
    assert await run_once(workers[isolated], "sum", do) == b"42"
