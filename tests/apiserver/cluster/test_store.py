"""The embedded stores of Kubernetes clusters."""

from __future__ import annotations

from pathlib import Path

import pytest

from apiserver import AsyncLocalCluster
from apiserver.cluster.store import ClusterStore, StoreSettings
from apiserver.envtest.store import MEMBER_SEED, HostedStore
from kvcluster import AsyncCluster, TlsConfig, TlsFiles
from kvcluster.client import Client
from kvcluster.raft import chunks_of
from kvcluster.support.errors import ConfigError, KvClusterError
from kvcluster.support.security.pki import issue_client, issue_serving, make_ca, write_pair
from tests.helpers.builders import config_map


async def check_that_a_compaction_frees_the_space(client: Client) -> None:
    await client.put(b"a", bytes(100_000))
    await client.put(b"a", b"")
    await client.compact((await client.status()).revision, physical=True)
    status = await client.status()
    assert status.db_size_bytes == status.db_size_in_use_bytes < 100_000


async def test_the_store_of_a_fake_cluster_never_fragments():
    store = ClusterStore(StoreSettings(1, None, None, None, (), tune_gc=False))
    try:
        await check_that_a_compaction_frees_the_space(await store.open(None, 0))
    finally:
        await store.close()


async def test_the_store_of_envtest_never_fragments(tmp_path: Path):
    async with HostedStore(tmp_path, "real") as store:
        await check_that_a_compaction_frees_the_space(store.client())


async def test_the_store_of_envtest_keeps_a_restored_state_and_later_writes(tmp_path: Path):
    async with HostedStore(tmp_path, "real") as store:
        await store.client().put(b"kept", b"1")
        snapshot = await store.snapshots.create()
        for _ in range(2):
            await store.client().put(b"undone", b"2")
            await store.snapshots.restore(snapshot)
        await store.client().put(b"later", b"3")
    for _ in range(2):
        async with HostedStore(tmp_path, "real") as store:
            assert [kv.key for kv in (await store.client().range(b"a", b"z")).kvs] == [b"kept", b"later"]


async def test_the_store_of_envtest_opens_a_state_that_was_saved_without_a_wal(tmp_path: Path):
    async with AsyncCluster(seed=MEMBER_SEED) as earlier:
        await earlier.client().put(b"old", b"1")
        (tmp_path / "store.snapshot").write_bytes(b"".join(chunks_of((await earlier.snapshots.create()).data)))
    async with HostedStore(tmp_path, "real") as store:
        await store.client().put(b"new", b"2")
    async with HostedStore(tmp_path, "real") as store:
        assert [kv.key for kv in (await store.client().range(b"a", b"z")).kvs] == [b"new", b"old"]


def write_certificates(directory: Path) -> tuple[TlsFiles, TlsConfig]:
    """Returns the files of a store that requires client certificates, and those of a client."""
    authority = make_ca()
    write_pair(directory, "ca", authority)
    write_pair(directory, "store", issue_serving(authority, ["127.0.0.1"]))
    write_pair(directory, "client", issue_client(authority, "apiserver"))
    files = {path.name: str(path) for path in directory.iterdir()}
    store = TlsFiles(files["store.crt"], files["store.key"], trusted_ca_file=files["ca.crt"], client_cert_auth=True)
    return store, TlsConfig(files["ca.crt"], files["client.crt"], files["client.key"])


async def test_a_cluster_uses_an_external_store_that_requires_client_certificates(tmp_path: Path):
    store_tls, tls = write_certificates(tmp_path)
    async with AsyncCluster() as store:
        url = await store.listen(tls=store_tls)
        alone = {"etcd_servers": [url], "nodes": 0, "controllers": None, "scheduler": None}
        async with AsyncLocalCluster(**alone, etcd_tls=tls) as kube:
            await kube.create(config_map("settings"))
            assert await store.client().get(b"/registry/configmaps/default/settings")
            assert (kube.store_url, kube.store_tls) == (url, tls)
            assert [member.state for member in await kube._backend.cluster_store.query_members()] == ["leader"]


@pytest.mark.integration
async def test_the_start_says_that_the_client_certificate_is_missing(tmp_path: Path):
    store_tls, tls = write_certificates(tmp_path)
    async with AsyncCluster() as store:
        alone = {"etcd_servers": [await store.listen(tls=store_tls)], "nodes": 0}
        with pytest.raises(KvClusterError, match="certificate"):
            await AsyncLocalCluster(**alone, etcd_tls=TlsConfig(tls.ca_file)).start()
        with pytest.raises(ConfigError, match=r"client key.*missing\.key"):
            await AsyncLocalCluster(**alone, etcd_tls=tls._replace(key_file=str(tmp_path / "missing.key"))).start()


@pytest.mark.parametrize("etcd_servers", [[], ["http://127.0.0.1:1"]])
def test_tls_settings_that_no_connection_would_use_are_rejected(etcd_servers: list[str]):
    with pytest.raises(ValueError, match="etcd_tls has no effect without an https:// URL"):
        AsyncLocalCluster(etcd_servers=etcd_servers, etcd_tls=TlsConfig(ca_file="ca.crt"))
