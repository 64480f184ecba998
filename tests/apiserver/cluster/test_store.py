"""The embedded stores of Kubernetes clusters."""

from __future__ import annotations

from pathlib import Path

from apiserver.cluster.store import ClusterStore, StoreSettings
from apiserver.envtest.store import HostedStore
from kvcluster.client import Client


async def check_that_a_compaction_frees_the_space(client: Client) -> None:
    await client.put(b"a", bytes(100_000))
    await client.put(b"a", b"")
    await client.compact((await client.status()).revision, physical=True)
    status = await client.status()
    assert status.db_size_bytes == status.db_size_in_use_bytes < 100_000


async def test_the_store_of_a_fake_cluster_never_fragments():
    store = ClusterStore(StoreSettings(1, None, None, None, (), tune_gc=False))
    try:
        await check_that_a_compaction_frees_the_space(await store.open(None, 0, is_secured=False))
    finally:
        await store.close()


async def test_the_store_of_envtest_never_fragments(tmp_path: Path):
    async with HostedStore(tmp_path, "real") as store:
        await check_that_a_compaction_frees_the_space(store.client())
