"""A snapshot file that is read page by page gives the same results as one in memory."""

from __future__ import annotations

import hashlib
import os
import random
import tracemalloc
from collections.abc import Callable
from pathlib import Path

import pytest

from kvcluster import pb
from kvcluster.bolt import REVISION
from kvcluster.client import RemoteClient, connect
from kvcluster.config import ServerConfig
from kvcluster.errors import CorruptSnapshotError
from kvcluster.mvcc import KeyValue
from kvcluster.server import MemberServer, describe_backup, extract_database, open_database, restore_snapshot
from kvcluster.server.snapshot_file import SnapshotFile, count_keys
from tests.kvcluster.bolt.test_writer import write


async def download(client: RemoteClient) -> bytes:
    return b"".join([chunk async for chunk in client.snapshot()])


@pytest.fixture
async def saved(server: MemberServer, tmp_path: Path) -> Path:
    async with await connect(server.client_url) as client:
        await client.put(b"key", b"value")
        (tmp_path / "saved.db").write_bytes(await download(client))
    return tmp_path / "saved.db"


@pytest.mark.parametrize("seed", range(3))
async def test_counting_keys_agrees_with_the_store(server: MemberServer, tmp_path: Path, seed: int):
    generator, path = random.Random(seed), tmp_path / "saved.db"
    async with await connect(server.client_url) as client:
        for _ in range(8):
            path.write_bytes(await download(client))
            live = await client.range(b"\0", b"\0", count_only=True)
            expected = describe_backup(extract_database(path.read_bytes()))
            assert (expected.revision, expected.key_count) == (live.revision, live.count)
            with open_database(path) as database:
                assert isinstance(database, SnapshotFile)
                assert (*count_keys(database), len(database)) == describe_backup(database) == expected

            for _ in range(4):
                await client.put(b"%d" % generator.randrange(8), bytes(generator.choice([0, 900, 9000])))
            deleted = await client.delete(b"%d" % generator.randrange(8))
            if generator.random() < 0.4:
                await client.compact(deleted.revision)


@pytest.mark.parametrize("offset", [0, 9000, -1])
def test_a_damaged_file_is_rejected(saved: Path, offset: int):
    content = bytearray(saved.read_bytes())
    content[offset] ^= 1
    saved.write_bytes(content)
    with pytest.raises(CorruptSnapshotError, match="its hash does not match"), open_database(saved):
        pass


def test_a_file_that_changes_after_its_check_is_rejected(saved: Path):
    with open_database(saved) as database:
        saved.write_bytes(bytes(100))
        with pytest.raises(CorruptSnapshotError, match="has changed while it was read"):
            describe_backup(database)


def build_database(count: int, value_bytes: int, key_count: int, *, is_compacted: bool = False) -> bytes:
    """Returns a database in which `count` puts have written to `key_count` keys in turn."""
    versions = {}
    for number in range(count):
        kv = pb.KeyValue(key=b"%d" % (number % key_count), value=bytes(value_bytes), version=1)
        versions[REVISION.pack(number + 2, b"_", 0)] = kv.SerializeToString()
    meta = {b"scheduledCompactRev": max(versions)} if is_compacted else {b"term": b""}
    return write({b"key": versions, b"meta": meta})


def add_hash(database: bytes) -> bytes:
    return database + hashlib.sha256(database).digest()


def restore(path: Path, *, skip: bool = False) -> None:
    with open_database(path, skip=skip) as database:
        restore_snapshot(ServerConfig(data_dir=f"{path}.restored/data", unsafe_no_fsync=True), database)


def describe(path: Path) -> None:
    with open_database(path) as database:
        describe_backup(database)


def reject(path: Path) -> None:
    with pytest.raises(CorruptSnapshotError, match="its hash does not match"):
        restore(path)


@pytest.mark.parametrize(
    ("command", "build_file"),
    [
        pytest.param(describe, lambda size: add_hash(build_database(size, 50_000, size)), id="status"),
        pytest.param(restore, lambda size: add_hash(build_database(size, 50_000, size)), id="restore"),
        pytest.param(
            restore, lambda size: add_hash(build_database(size, 50_000, size, is_compacted=True)), id="compacted"
        ),
        pytest.param(
            lambda path: restore(path, skip=True), lambda size: build_database(size, 50_000, size), id="no hash"
        ),
        pytest.param(reject, lambda size: build_database(size, 50_000, size) + bytes(32), id="damaged"),
        pytest.param(
            restore,
            lambda size: add_hash(build_database(100 * size, 300, 10)),
            id="versions",
            marks=pytest.mark.integration,
        ),
    ],
)
def test_the_memory_does_not_grow_with_the_file(
    tmp_path: Path, command: Callable[[Path], None], build_file: Callable[[int], bytes]
):
    def measure(size: int) -> tuple[int, int]:
        path = tmp_path / f"{size}.db"
        file_bytes = path.write_bytes(build_file(size))
        tracemalloc.start()
        try:
            command(path)
            return file_bytes, tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    measure(1)  # imports the modules
    (small_file, small_peak), (large_file, large_peak) = measure(20), measure(160)
    assert large_peak - small_peak < (large_file - small_file) / 20


def test_a_file_that_is_corrupt_at_its_end_leaves_nothing_behind(tmp_path: Path):
    path = tmp_path / "saved.db"
    database = build_database(10, 50_000, 10)
    path.write_bytes(add_hash(database.replace(REVISION.pack(11, b"_", 0), REVISION.pack(3, b"_", 0))))
    for command in (describe, restore):
        with pytest.raises(CorruptSnapshotError, match="the revisions are corrupt or out of order"):
            command(path)
    assert list(tmp_path.iterdir()) == [path]


@pytest.mark.skipif(not Path("/dev/fd").exists(), reason="needs /dev/fd")
def test_a_pipe_is_read_as_a_whole(saved: Path):
    reading, writing = os.pipe()
    with open(reading, "rb"), open(writing, "wb", buffering=0) as pipe:
        os.set_blocking(writing, False)
        assert pipe.write(saved.read_bytes()) == saved.stat().st_size
        source = open_database(f"/dev/fd/{reading}")
        pipe.close()
        with source as database:
            assert describe_backup(database).key_count == 1


def test_the_size_of_a_version_is_that_of_its_encoding():
    """The first pass of a backup lays out the pages by these sizes."""
    generator = random.Random(0)
    for _ in range(500):
        key, value = (bytes(generator.choice([0, 1, 127, 128, 16384])) for _ in range(2))
        numbers = sorted(2 ** generator.randrange(63) - generator.randrange(2) for _ in range(3))
        kv = KeyValue(key, value, *numbers, generator.choice([0, 1, -1, 2**63 - 1, -(2**63)]))
        assert kv.wire_size_bytes == len(kv.wire)
