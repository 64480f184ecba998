"""The deletion of a load test's keys."""

from __future__ import annotations

import pytest

from kvcluster import AsyncCluster
from kvcluster.bench import LoadError, Plan, cleanup, delete_keys

pytestmark = pytest.mark.integration

BENCH_KEYS = [b"bench/0000000001", b"bench/0000000002", b"bench/0000000002/0", b"bench/0000000009",
            b"bench/new/123456789/000/000000000007"]  # fmt: skip
OTHER_KEYS = [b"bench/0000000005.txt", b"bench/7", b"bench/notes", b"bench0000000001"]


async def test_only_keys_of_load_tests_are_deleted(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(cleanup, "PAGE_KEYS", 3)
    async with AsyncCluster(members=1) as cluster:
        client = cluster.client()
        for key in BENCH_KEYS + OTHER_KEYS:
            await client.put(key, b"")
        assert await delete_keys(Plan(workload="put", endpoints=[await cluster.listen()])) == len(BENCH_KEYS)
        assert [kv.key for kv in (await client.range(b"\0", b"\0")).kvs] == OTHER_KEYS


async def test_an_unreachable_server_is_reported():
    with pytest.raises(LoadError, match="were not all deleted"):
        await delete_keys(Plan(workload="put", endpoints=["127.0.0.1:1"], timeout_s=0.05))
