"""Faults have the same methods and the same effects in every kind of cluster."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from kvcluster import AsyncCluster, ProcessCluster, connect
from kvcluster.errors import CompactedError, LeaseNotFoundError, NoSpaceError
from tests.helpers.repetitions import integration_after


@pytest.fixture(params=integration_after(1, [AsyncCluster, ProcessCluster]))
async def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[AsyncCluster | ProcessCluster]:
    """Three members, whose links can be cut."""
    fast = ["--heartbeat-interval", "50", "--election-timeout", "500"]
    options = {"base_port": 0, "state_dir": tmp_path, "serve_args": fast, "faults": True}
    async with AsyncCluster(members=3) if request.param is AsyncCluster else ProcessCluster(**options) as cluster:
        yield cluster


async def test_faults_of_the_store(cluster: AsyncCluster | ProcessCluster):
    urls = [await cluster.listen()] if isinstance(cluster, AsyncCluster) else cluster.client_urls
    async with await connect(urls) as client:
        await cluster.faults.fill_quota()
        with pytest.raises(NoSpaceError):
            await client.put(b"a", b"1")
        await cluster.faults.free_quota()
        lease = await client.grant(1000)
        first = await client.put(b"a", b"1", lease=lease.id)
        await cluster.faults.expire(lease.id)
        assert (await client.get(b"a")).kv is None
        with pytest.raises(LeaseNotFoundError):
            await cluster.faults.expire(lease.id)
        await cluster.faults.compact()
        with pytest.raises(CompactedError):
            await client.get(b"a", revision=first.revision)


async def test_a_lost_leader_is_replaced(cluster: AsyncCluster | ProcessCluster):
    before = await cluster.wait_leader()
    after = await cluster.faults.lose_leader()
    assert before != after == await cluster.wait_leader(other_than=before)
