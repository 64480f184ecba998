"""The Raft log on disk: recovery after crashes, detection of corrupt files, full disks, and failing syncs."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

import pytest

from kvcluster.errors import ConfigError, CorruptLogError
from kvcluster.raft import ConfState, Entry, HardState, LogStorage, Snapshot, build_entries, chunks_of
from kvcluster.wal import SECTOR_BYTES, DirFiles, DiskStorage
from tests.helpers.repetitions import integration_after, slow_after

VOTERS = (1, 2, 3)


def open_log(files: Any, voters: Sequence[int] = VOTERS, **options: Any) -> DiskStorage:
    """Opens a log with small segments, so that a test has several of them."""
    return DiskStorage(files, voters, segment_bytes=4 * SECTOR_BYTES, **options)


def entries_of(storage: LogStorage) -> list[Entry]:
    entries: list[Entry] = []
    while batch := storage.entries(storage.first_index() + len(entries), storage.last_index() + 1, 1 << 40):
        entries += batch
    return entries


def data_of(storage: LogStorage) -> list[bytes]:
    return [entry.data for entry in entries_of(storage)]


def append_and_sync(storage: DiskStorage, first_index: int, *datas: bytes, term: int = 1) -> None:
    storage.append(build_entries(term, first_index, datas))
    storage.set_hard_state(HardState(term, 2, first_index - 1))
    storage.sync()


class RandomMember:
    """Changes a storage at random, in the ways a member does, and crashes it. pick(n) returns a random number below n.

    Attributes:
        committed: The commit index.
        snapshot_index: The index of the last snapshot.
        synced: The state at the last sync.
    """

    def __init__(self, files: Any, pick: Callable[[int], int]) -> None:
        self.files, self.pick = files, pick
        self.term = 1
        self.committed = self.snapshot_index = 0
        self.storage = open_log(files, snapshot_entries=1)
        self.synced = self.state()

    def state(self) -> tuple[HardState, int, list[Entry]]:
        return self.storage.initial_state()[0], self.storage.last_index(), entries_of(self.storage)

    def append(self) -> None:
        last = self.storage.last_index()
        first = last + 1 - self.pick(last - self.committed + 1)
        self.term += first <= last
        datas = [bytes([self.term]) * self.pick(1500) for _ in range(self.pick(5))]
        self.storage.append(build_entries(self.term, first, datas, self.pick(2)))
        self.commit(self.committed)

    def receive_snapshot(self) -> None:
        self.term += 1
        index = self.snapshot_index = self.storage.last_index() + 1 + self.pick(5)
        self.storage.apply_snapshot(Snapshot(index, self.term, ConfState((1, 2), (3,)), b"%d" % index))
        self.commit(index)

    def create_snapshot(self) -> None:
        if self.storage.wants_snapshot and self.committed > self.snapshot_index:
            self.snapshot_index = self.committed
            self.storage.create_snapshot(self.snapshot_index, [b"%d" % self.snapshot_index])

    def save_snapshot(self) -> None:
        self.storage.save_snapshot()

    def reclaim(self) -> None:
        self.storage.start_segment()
        self.storage.drop_backlog(self.storage.saved_index)

    def commit(self, index: int) -> None:
        self.committed = index
        self.storage.set_hard_state(HardState(self.term, self.pick(3), index))

    def sync(self) -> None:
        self.storage.sync()
        self.synced = self.state()
        self.commit(self.committed + self.pick(self.storage.last_index() - self.committed + 1))

    def crash_in_sync(self) -> None:
        self.files.sync_fails = True
        with suppress(OSError):
            self.storage.sync()
        self.files.sync_fails = False
        self.crash()

    def crash(self) -> None:
        """Crashes and recovers, and checks that the storage has the last synced state or the newest, and a suitable snapshot."""
        newest = self.state()
        self.files.crash(self.pick)
        self.storage = storage = open_log(self.files, snapshot_entries=1)
        found = self.state()
        assert found[:2] in (self.synced[:2], newest[:2])
        before = self.synced if found[:2] == self.synced[:2] else newest
        assert all(mine == other for mine, other in zip(reversed(found[2]), reversed(before[2]), strict=False))
        snapshot = storage.snapshot()
        assert storage.first_index() - 1 <= snapshot.index <= storage.last_index()
        assert not snapshot.index or snapshot.data == b"%d" % snapshot.index
        self.term, _, self.committed = found[0]
        self.snapshot_index = snapshot.index
        self.committed = max(self.committed, snapshot.index)
        self.synced = found


@pytest.mark.parametrize("length", integration_after(2, [5, 10, 20, 40]))
@pytest.mark.parametrize("seeds", slow_after(1, [150, 500]))
def test_a_crash_loses_only_unsynced_changes(length: int, seeds: int, new_files: Any) -> None:
    steps = [*2 * ["append", "sync"], "receive_snapshot", "create_snapshot", "save_snapshot", "crash", "crash_in_sync"]
    steps.append("reclaim")
    for seed in range(seeds):
        random = Random(seed)
        member = RandomMember(new_files(), random.randrange)
        for step in [*random.choices(steps, k=length), "sync", "crash"]:
            getattr(member, step)()


def test_a_log_may_only_lose_an_end_that_was_never_synced(new_files: Any) -> None:
    """Truncates the log at every byte: the last frame was being written when the power went off, the others are acknowledged."""
    files = new_files()
    storage = open_log(files)
    append_and_sync(storage, 1, b"first")
    append_and_sync(storage, 2, b"second" * 50, b"third" * 50)
    files.sync_fails = True
    with pytest.raises(OSError, match="input/output error"):
        append_and_sync(storage, 4, b"fourth" * 200)
    files.sync_fails = False
    name, acknowledged = "00000001.log", 3 * SECTOR_BYTES
    whole, synced = files[name], files["synced"]
    for size in range(len(whole) + 1):
        files[name], files["synced"] = whole[:size], synced
        if size < acknowledged:
            with pytest.raises(CorruptLogError, match=f"{name} is truncated: {acknowledged} bytes were written"):
                open_log(files)
            assert files[name] == whole[:size]
            continue
        count = 4 if size == len(whole) else 3
        found = open_log(files)
        assert found.last_index() == count
        append_and_sync(found, count + 1, b"new")
        assert data_of(open_log(files))[-1] == b"new"


def test_a_flipped_bit_in_the_log_is_damage(new_files: Any) -> None:
    """Also in the last frame, although a crash may leave sectors of zeros there: this one contains such sectors as data."""
    files = new_files()
    storage = open_log(files)
    append_and_sync(storage, 1, b"first")
    append_and_sync(storage, 2, bytes(3 * SECTOR_BYTES))
    name = "00000001.log"
    whole = files[name]
    for at in range(len(whole)):
        files[name] = whole[:at] + bytes([whole[at] ^ 1 << at % 8]) + whole[at + 1 :]
        with pytest.raises(CorruptLogError, match=rf"{name} is corrupt at byte (0|512): .* start it with an empty"):
            open_log(files)


def test_an_unwritten_sector_before_newer_data_is_damage(new_files: Any) -> None:
    files = new_files()
    storage = open_log(files)
    for index in range(1, 4):
        append_and_sync(storage, index, b"data")
    name = "00000001.log"
    files[name] = files[name][:SECTOR_BYTES] + bytes(SECTOR_BYTES) + files[name][2 * SECTOR_BYTES :]
    with pytest.raises(CorruptLogError, match="at byte 512: a part was never written, but there is newer data"):
        open_log(files)


def test_a_flipped_bit_in_a_snapshot_is_damage(new_files: Any) -> None:
    files = new_files()
    storage = open_log(files)
    append_and_sync(storage, 1, b"first")
    storage.create_snapshot(1, b"state")
    storage.save_snapshot()
    (name,) = (name for name in files if name.endswith(".snapshot"))
    whole = files[name]
    for at in range(len(whole)):
        files[name] = whole[:at] + bytes([whole[at] ^ 1 << at % 8]) + whole[at + 1 :]
        with pytest.raises(CorruptLogError, match=f"{name} is corrupt: the data does not match its checksum"):
            open_log(files)


@pytest.mark.parametrize(
    "removed", [r"0000000[1-9]\.log", r".*\.log", r".*\.snapshot", "synced", r"synced|.*\.log", ".*"]
)
def test_a_missing_file_is_damage(new_files: Any, removed: str) -> None:
    """Each of the files that match, and all of them; also if they are only empty. Nothing is changed then."""
    files = new_files()
    storage = open_log(files, snapshot_entries=1)
    for index in range(1, 20):
        append_and_sync(storage, index, b"data")
    storage.create_snapshot(14, b"state")
    storage.save_snapshot()
    storage.sync()
    whole = dict(files)
    names = [name for name in whole if re.fullmatch(removed, name)]
    assert len(whole) == 5 and names, "old segments were not removed"
    for lost in [names, *([name] for name in names if name != "reserve")]:
        for is_left in (False, True):
            files.clear()
            files.update(
                {name: b"" if name in lost else data for name, data in whole.items() if is_left or name not in lost}
            )
            before = dict(files)
            with pytest.raises(CorruptLogError, match="is missing|is empty|is corrupt|is truncated"):
                open_log(files, must_exist=True)
            assert files == before
    files.update(whole)
    assert data_of(open_log(files))[-1] == b"data"


def test_a_snapshot_that_is_newer_than_the_log_does_not_keep_its_room(new_files: Any) -> None:
    """The power goes off after a snapshot of the leader was written, and before the log refers to it."""
    files = new_files()
    storage = open_log(files)
    append_and_sync(storage, 1, b"first")
    storage.apply_snapshot(Snapshot(9, 1, ConfState(VOTERS), b"received"))
    files.free_bytes = len(files["reserve"])
    with patch.object(files, "append", side_effect=OSError("power failure")), suppress(OSError):
        storage.sync()

    assert any(name.endswith(".snapshot") for name in files.names())
    storage = open_log(files)
    assert data_of(storage) == [b"first"]
    assert not any(name.endswith(".snapshot") for name in files.names())


def test_a_snapshot_frees_the_segments_of_entries_that_a_new_leader_has_replaced(new_files: Any) -> None:
    files = new_files()
    storage = open_log(files)
    for first_index in (1, 4):
        storage.append(build_entries(1, first_index, [b"old"] * 3))
        storage.sync()
        storage.start_segment()
    storage.append(build_entries(2, 2, [b"new"]))
    storage.set_hard_state(HardState(2, 0, 2))
    storage.sync()
    storage.create_snapshot(2, b"state")
    storage.save_snapshot()
    assert len([name for name in files.names() if name.endswith(".log")]) == 1
    assert data_of(open_log(files)) == [b"new"]


def test_the_retry_of_a_sync_needs_no_room_for_a_second_copy_of_a_received_snapshot(new_files: Any) -> None:
    files = new_files()
    storage = open_log(files)
    storage.apply_snapshot(Snapshot(9, 1, ConfState(VOTERS), bytes(3 << 20)))
    with patch.object(files, "append", side_effect=OSError("no space")), suppress(OSError):
        storage.sync()
    files.free_bytes = 1000
    storage.sync()
    assert open_log(files).snapshot().index == 9


def test_a_sync_on_a_full_disk_changes_nothing_and_can_be_retried(new_files: Any) -> None:
    files = new_files()
    storage = open_log(files)
    append_and_sync(storage, 1, b"first")
    files.free_bytes = 0
    append_and_sync(storage, 2, b"in the space set aside")
    assert storage.is_full and not storage.try_reserve()
    for files.free_bytes in range(0, 2 * SECTOR_BYTES, 100):
        with pytest.raises(OSError, match="no space left"):
            append_and_sync(storage, 3, b"third" * 100)
        assert data_of(open_log(files)) == [b"first", b"in the space set aside"]
    files.free_bytes = 1 << 24
    storage.sync()
    assert data_of(open_log(files))[2:] == [b"third" * 100]
    assert storage.try_reserve() and not storage.is_full


def test_after_a_failed_fsync_all_later_syncs_fail(new_files: Any) -> None:
    """The operating system reports lost data only once: a second fsync would succeed although the data is gone."""
    files = new_files()
    storage = open_log(files)
    files.sync_fails = True
    for _ in range(2):
        with pytest.raises(OSError, match="input/output error"):
            append_and_sync(storage, 1, b"lost")
        files.sync_fails = False


def test_appending_reserves_space_for_later_appends(tmp_path: Path) -> None:
    """The file does not grow with each append, because syncing a file that has grown takes longer."""
    files = DirFiles(tmp_path)
    path = tmp_path / "log"
    files.append("log", b"a")
    size = path.stat().st_size
    files.append("log", b"b")
    assert path.stat().st_size == size and path.read_bytes().rstrip(b"\0") == b"ab"
    files.append("log", b"c" * size)
    assert path.read_bytes().rstrip(b"\0") == b"ab" + b"c" * size
    files.truncate("log", 2)
    files.append("log", b"d")
    assert path.read_bytes().rstrip(b"\0") == b"abd"
    files.close()


def test_a_directory_is_locked_and_keeps_log_and_snapshot(tmp_path: Path) -> None:
    files = DirFiles(tmp_path / "data")
    append_and_sync(open_log(files), 1, b"kept")
    with pytest.raises(ConfigError, match="in use by another process"):
        DirFiles(tmp_path / "data")
    files.close()
    files = DirFiles(tmp_path / "data")
    storage = open_log(files)
    assert data_of(storage) == [b"kept"] and files.names() == ["00000001.log", "lock", "reserve", "synced"]
    storage.create_snapshot(1, [b"st", b"ate"])
    storage.save_snapshot()
    append_and_sync(storage, 2, b"more")
    files.close()
    files = DirFiles(tmp_path / "data")
    storage = open_log(files)
    assert storage.snapshot() == Snapshot(1, 1, ConfState(VOTERS), b"state")
    assert data_of(storage) == [b"kept", b"more"]
    files.close()


def test_other_files_in_the_directory_are_left_alone(tmp_path: Path) -> None:
    names = ["backup.snapshot", "server.log"]
    for name in names:
        (tmp_path / name).touch()
    append_and_sync(open_log(DirFiles(tmp_path), VOTERS), 1, b"a")
    assert set(names) < {path.name for path in tmp_path.iterdir()}


@pytest.mark.pure
def test_a_large_snapshot_is_read_in_chunks_and_verified(tmp_path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("kvcluster.wal.snapshot_file.SNAPSHOT_CHUNK_BYTES", 128 << 10)
    data = bytes(range(251)) * 2000
    files = DirFiles(tmp_path, is_synced=False)
    storage = open_log(files)
    append_and_sync(storage, 1, b"a", b"b")
    storage.create_snapshot(1, data)
    storage.save_snapshot()
    chunks = list(chunks_of(open_log(files).snapshot().data))
    assert len(chunks) > 1 and b"".join(chunks) == data
    (path,) = tmp_path.glob("*.snapshot")
    path.write_bytes(path.read_bytes()[:-1] + b"!")
    with pytest.raises(CorruptLogError, match="checksum"):
        open_log(files)
    files.close()


def test_a_snapshot_is_due_earlier_if_the_store_has_shrunk(new_files):
    storage = open_log(new_files(), snapshot_entries=1)
    append_and_sync(storage, 1, b"a", b"b")
    storage.create_snapshot(1, bytes(100_000))
    append_and_sync(storage, 3, b"c" * 10_000)
    assert not storage.wants_snapshot
    storage.estimate_snapshot_bytes = lambda: 5000
    assert storage.wants_snapshot
