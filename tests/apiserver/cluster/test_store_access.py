"""Access to the store of a local cluster: by Unix socket, and by port with or without TLS."""

from __future__ import annotations

import os
import stat
import sys
from pathlib import Path

import pytest

from apiserver.testing.local_backend import LocalBackend
from kvcluster import connect
from kvcluster.client import TlsConfig
from kvcluster.errors import ConnectionLostError

API_SERVER_ONLY = {"nodes": 0, "controllers": None, "scheduler": None}
KEY = b"/registry/namespaces/default"


def find_listening_ports() -> set[int]:
    """TCP ports that this process listens on."""
    inodes = set()
    for descriptor in os.listdir("/proc/self/fd"):
        try:
            inodes.add(os.readlink(f"/proc/self/fd/{descriptor}"))
        except OSError:
            pass  # the descriptor of the listing itself, which is closed again
    rows = [line.split() for line in Path("/proc/self/net/tcp").read_text().splitlines()[1:]]
    return {int(row[1].split(":")[1], 16) for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in inodes}


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize("members", [1, 3])
async def test_the_store_has_no_port_by_default(members: int):
    before = find_listening_ports()
    async with LocalBackend(**API_SERVER_ONLY, members=members) as cluster:
        assert len(find_listening_ports() - before) == 1, "only the API server should have a port"
        with pytest.raises(RuntimeError, match="use store_port=0"):
            _ = cluster.cluster_store.url


async def test_without_access_control_anybody_can_use_the_port_of_the_store():
    async with (
        LocalBackend(**API_SERVER_ONLY, store_port=0) as cluster,
        await connect(cluster.cluster_store.url) as client,
    ):
        assert cluster.cluster_store.url.startswith("http://127.0.0.1:")
        assert (await client.get(KEY)).kv is not None


@pytest.mark.integration
async def test_with_access_control_the_store_requires_its_own_certificates(tmp_path: Path):
    async with LocalBackend(**API_SERVER_ONLY, authorization="RBAC", store_port=0, members=3) as cluster:
        assert all(url.startswith("https://127.0.0.1:") for url in cluster.store_urls)
        async with await connect(cluster.store_urls, tls=cluster.store_tls) as client:
            assert (await client.get(KEY)).kv is not None
        files = cluster.store_tls
        assert stat.S_IMODE(os.stat(files.key_file).st_mode) == 0o600
        credentials = cluster.credentials
        (tmp_path / "admin.crt").write_bytes(credentials.certificate)
        (tmp_path / "admin.key").write_bytes(credentials.key)
        admin = TlsConfig(files.ca_file, str(tmp_path / "admin.crt"), str(tmp_path / "admin.key"))
        for settings in (TlsConfig(files.ca_file), admin):
            with pytest.raises(ConnectionLostError):
                await connect(cluster.cluster_store.url, tls=settings, timeout_s=0.5)
    assert not Path(files.ca_file).parent.exists()  # noqa: ASYNC240 - takes microseconds


@pytest.mark.integration
async def test_unix_sockets_get_another_path_if_theirs_is_too_long_or_in_use(tmp_path: Path):
    deep = tmp_path / ("x" * 90)
    async with (
        LocalBackend(**API_SERVER_ONLY, socket_dir=str(tmp_path)) as first,
        LocalBackend(**API_SERVER_ONLY, socket_dir=tmp_path) as second,
        LocalBackend(**API_SERVER_ONLY, socket_dir=deep) as third,
    ):
        assert first.cluster_store.url == f"unix://{tmp_path}/store.sock"
        paths = [cluster.cluster_store.url.removeprefix("unix://") for cluster in (first, second, third)]
        assert len(set(paths)) == 3
        for path in paths:
            assert stat.S_IMODE(os.stat(path).st_mode) == 0o600
            async with await connect(f"unix://{path}") as client:
                assert (await client.get(KEY)).kv is not None
        assert all(stat.S_IMODE(os.stat(path).st_mode & 0o077) == 0 for path in map(os.path.dirname, paths[1:]))
    assert not any(map(os.path.exists, paths))
