"""Members on a small real file system: it fills up, and delete, compact and defragment free it."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path

import pytest

from kvcluster import ProcessCluster, connect
from kvcluster.config import ServerConfig
from kvcluster.embedded import EmbeddedClient
from kvcluster.errors import KvClusterError, NoSpaceError
from kvcluster.server import MemberServer, restore_snapshot
from tests.helpers.ports import free_ports
from tests.helpers.repetitions import integration_after

from .conftest import StartServer
from .test_snapshot_file import build_database

pytestmark = pytest.mark.logs_errors("the disk is full", "cannot be written")

VALUE = bytes(30_000)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A tmpfs of 12 MiB. It is mounted in the namespace of another process, and disappears with that process."""
    if shutil.which("unshare") is None:
        pytest.skip("needs unshare")
    script = 'mount -t tmpfs -o size=12m none "$0" && cd "$0" && echo mounted && exec cat'
    command = ["unshare", "-rm", "sh", "-c", script, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        if not process.stdout.readline():
            pytest.skip("the host forbids user namespaces")
        yield Path(f"/proc/{process.pid}/cwd")


def client_of(server: MemberServer) -> EmbeddedClient:
    return EmbeddedClient(lambda: server.driver)


async def fill(server: MemberServer) -> int:
    """Writes keys until one is rejected, and returns their number."""
    with suppress(NoSpaceError):
        for number in count():
            await client_of(server).put(b"k%04d" % number, VALUE)
    return number


async def free(server: MemberServer, key_count: int) -> None:
    """Deletes the first keys, compacts, defragments, and waits for the end of the alarm."""
    async with await connect(server.client_url) as client:
        await client.compact((await client.delete(b"k", b"k%04d" % key_count)).revision)
        await client.defragment()
    assert server.member.disk.has_space
    await server.driver.until(lambda: not server.member.has_no_space_alarm)


@pytest.mark.parametrize("deleted_share", [1.0, 0.2])
@pytest.mark.parametrize("restarts_first", integration_after(1, [False, True]))
async def test_a_disk_that_the_log_has_filled_can_be_freed(
    start: StartServer, small_disk: Path, deleted_share: float, restarts_first: bool
):
    server = await start(data_dir=str(small_disk / "m"))
    written = await fill(server)
    if restarts_first:
        await server.stop()
        server = await start(data_dir=str(small_disk / "m"))
    deleted = int(deleted_share * written)
    await free(server, deleted)
    await client_of(server).put(b"a", VALUE)
    assert shutil.disk_usage(small_disk).used < server.member.store.size_bytes + (2 << 20)
    await server.stop()
    server = await start(data_dir=str(small_disk / "m"))
    await client_of(server).put(b"a", VALUE)
    assert (await client_of(server).range(b"k", b"l", count_only=True)).count == written - deleted
    await server.stop()


async def test_a_burst_that_is_larger_than_the_disk_does_not_block_the_log(start: StartServer, small_disk: Path):
    server = await start(data_dir=str(small_disk / "m"))
    puts = [client_of(server).put(b"k%04d" % number, 10 * VALUE) for number in range(60)]
    results = await asyncio.gather(*puts, return_exceptions=True)
    assert {type(result) for result in results if isinstance(result, Exception)} == {NoSpaceError}
    await free(server, 10)
    await server.stop()


@pytest.mark.integration
async def test_a_small_store_can_write_more_than_its_disk_holds(start: StartServer, small_disk: Path):
    server = await start(data_dir=str(small_disk / "m"))
    client = client_of(server)
    for _ in range(600):
        await client.compact((await client.put(b"k", VALUE)).revision)
        await server.driver.until(lambda: shutil.disk_usage(small_disk).free > 3 << 20)
    await server.stop()


@pytest.mark.integration
async def test_a_cluster_of_processes_starts_again_on_a_full_disk(small_disk: Path, tmp_path: Path):
    options = {"members": 1, "base_port": 0, "state_dir": tmp_path / "state", "data_dir": small_disk / "data"}
    async with ProcessCluster(**options) as cluster, await connect(cluster.client_urls) as client:
        await client.put(b"k", b"v")
    (small_disk / "other").write_bytes(bytes(shutil.disk_usage(small_disk).free))
    async with ProcessCluster(**options) as cluster, await connect(cluster.client_urls) as client:
        assert (await client.get(b"k")).kv.value == b"v"


async def test_defragment_says_what_is_missing_if_other_files_have_taken_its_room(start: StartServer, small_disk: Path):
    server = await start(data_dir=str(small_disk / "m"))
    written = await fill(server)
    (small_disk / "other").write_bytes(bytes(shutil.disk_usage(small_disk).free))
    with pytest.raises(KvClusterError, match="no space left for a snapshot: .* more bytes are needed"):
        await free(server, 1)
    await free(server, written)
    await server.stop()


def plan_cluster(start: StartServer, small_disk: Path, large_disk: Path) -> Callable[[str], Awaitable[MemberServer]]:
    """Returns a function that starts the member "a", "b" or "c". Only "a" has the small disk."""
    all_urls = [f"http://127.0.0.1:{port}" for port in free_ports(6)]
    urls = dict(zip("abc", all_urls[:3], strict=True))
    client_urls = dict(zip("abc", all_urls[3:], strict=True))  # fixed, so that a restart needs no write to publish them

    async def start_member(name: str) -> MemberServer:
        return await start(
            name=name,
            data_dir=str((small_disk if name == "a" else large_disk) / name),
            unsafe_no_fsync=True,
            listen_client_urls=(client_urls[name],),
            listen_peer_urls=(urls[name],),
            initial_advertise_peer_urls=(urls[name],),
            initial_cluster=",".join(map("=".join, urls.items())),
        )

    return start_member


@pytest.mark.integration
@pytest.mark.parametrize("restarts", [False, True])
async def test_a_follower_with_a_small_disk_catches_up_once_the_store_fits(
    start: StartServer, small_disk: Path, tmp_path: Path, restarts: bool
):
    start_member = plan_cluster(start, small_disk, tmp_path)
    small, other, _ = await asyncio.gather(*map(start_member, "abc"))
    await small.stop()
    await other.driver.until(lambda: other.member.leader not in (0, small.member.id))
    for number in range(50):
        await client_of(other).put(b"k%04d" % number, 10 * VALUE)
    small = await start_member("a")
    await small.driver.until(lambda: bool(small.member.disk_problem))
    assert "no space left for the leader's entries" in (await client_of(small).status()).errors[0]
    if restarts:
        await small.stop()

    # A third of the disk remains.
    await client_of(other).compact((await client_of(other).delete(b"k", b"k0037")).revision)
    if restarts:
        small = await start_member("a")
    revision = (await client_of(other).put(b"a", VALUE)).revision
    await small.driver.until(lambda: small.member.store.revision == revision and small.member.disk.has_space)
    assert (await client_of(small).status()).errors == []
    await small.stop()


@pytest.mark.integration
@pytest.mark.parametrize("is_leader_full", [False, True])
async def test_a_cluster_spares_and_frees_the_disk_of_one_member(
    start: StartServer, small_disk: Path, tmp_path: Path, is_leader_full: bool
):
    start_member = plan_cluster(start, small_disk, tmp_path)
    servers = await asyncio.gather(*map(start_member, "abc"))
    full, other, _ = servers
    leader = next(server for server in servers if server.member.is_leader)
    async with await connect(leader.client_url) as client:
        await client.move_leader((full if is_leader_full else other).member.id)
    written = await fill(full)

    # An alarm that is disarmed too early returns.
    async with await connect(full.client_url) as client:
        await full.driver.until(lambda: full.member.has_no_space_alarm)
        await client.disarm(*await client.alarms())
    await full.driver.until(lambda: full.member.has_no_space_alarm)

    last_index = full.driver.storage.last_index()
    for server in servers:
        async with await connect(server.client_url) as client:
            assert len(await client.alarms()) == 1
            with pytest.raises(NoSpaceError):
                await client.put(b"a", VALUE)
    assert full.driver.storage.last_index() == last_index
    await free(full, written // 2)
    await client_of(other).put(b"a", VALUE)
    await full.stop()


@pytest.mark.parametrize("free_bytes", [0, 400_000], ids=["for the scratch file", "for the snapshot"])
@pytest.mark.parametrize("name", ["empty", "empty/new/parents/data"])
def test_a_restore_without_space_names_the_directory_and_leaves_nothing(small_disk: Path, name: str, free_bytes: int):
    (small_disk / "empty").mkdir()
    with open(small_disk / "filler", "wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(small_disk).free - free_bytes)
    config, database = ServerConfig(data_dir=str(small_disk / name)), build_database(10, len(VALUE), 10)
    with pytest.raises(OSError, match=f"space left.*: '{config.data_dir}'$"):
        restore_snapshot(config, database)
    assert list((small_disk / "empty").iterdir()) == []

    (small_disk / "filler").unlink()
    restore_snapshot(config, database)
    assert (small_disk / name / "member.json").exists()
