"""Files in memory that simulate full disks, failing syncs and crashes."""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterable, Iterator

import pytest

from kvcluster.wal import SECTOR_BYTES


class MemoryFiles(dict[str, bytes]):
    """Implements kvcluster.wal.Files as a dict of names and contents.

    Attributes:
        free_bytes: The space left on the simulated disk. An append that does not fit is written partially and raises.
        sync_fails: Whether `sync` raises.
    """

    def __init__(self) -> None:
        self.free_bytes = 1 << 40
        self.sync_fails = False
        self.synced: dict[str, int] = {}
        self.growing: set[str] = set()  # files whose data may be followed by zeros
        self.overwritten: dict[str, list[bytes]] = {}  # contents since `write`, which are not durable

    def names(self) -> list[str]:
        return sorted(self)

    def available_bytes(self) -> int:
        return self.free_bytes

    def read(self, name: str, offset: int = 0, size_bytes: int = -1) -> bytes:
        end = None if size_bytes < 0 else offset + size_bytes
        return bytes(self[name][offset:end])

    def read_chunks(self, name: str, size_bytes: int) -> Iterator[bytes]:
        data = self.read(name)
        return (data[start : start + size_bytes] for start in range(0, len(data), size_bytes))

    def append(self, name: str, data: bytes) -> None:
        self.growing.add(name)
        fits = data[: self.free_bytes]
        self[name] = self.get(name, b"") + fits
        self.free_bytes -= len(fits)
        if len(fits) < len(data):
            raise OSError(errno.ENOSPC, "no space left on device")

    def sync(self, name: str) -> None:
        if self.sync_fails:
            raise OSError(errno.EIO, "input/output error")
        self.synced[name] = len(self[name])

    def write(self, name: str, chunks: Iterable[bytes], header: Callable[[], bytes] = bytes) -> None:
        data = b"".join(chunks)
        data = header() + data[len(header()) :]
        if self.free_bytes < len(data):
            raise OSError(errno.ENOSPC, "no space left on device")
        self.free_bytes += len(self.get(name, b"")) - len(data)
        self[name] = data
        self.synced[name] = len(self[name])
        self.overwritten.pop(name, None)

    def overwrite(self, name: str, data: bytes) -> None:
        self.overwritten.setdefault(name, [self[name]]).append(data)
        self[name] = data

    def rewrite(self, name: str, data: memoryview) -> None:
        self.truncate(name, len(data))

    def truncate(self, name: str, size_bytes: int) -> None:
        self.free_bytes += len(self[name]) - size_bytes
        self[name] = self[name][:size_bytes]
        self.synced[name] = size_bytes
        self.growing.discard(name)

    def remove(self, name: str) -> None:
        self.free_bytes += len(self.pop(name))

    def crash(self, pick: Callable[[int], int]) -> None:
        """Loses a part of the unsynced data, as described in `Files`. pick(n) returns a number below n and decides which."""
        for name, data in self.items():
            synced = self.synced.get(name, 0)
            if synced == len(data) and name not in self.growing:
                continue
            kept = bytearray(data[: synced + pick(len(data) - synced + 1)])
            for at in range(synced, len(kept), SECTOR_BYTES):
                if pick(2):
                    kept[at : at + SECTOR_BYTES] = bytes(len(kept[at : at + SECTOR_BYTES]))
            if name in self.growing and pick(2):  # `Files` may write zeros ahead of the data
                del kept[len(kept) - len(kept) % SECTOR_BYTES :]
                kept += bytes(SECTOR_BYTES * pick(4))
            self[name] = bytes(kept)
        for name, contents in self.overwritten.items():
            self[name] = contents[pick(len(contents))]
            contents[:] = [self[name]]


@pytest.fixture
def new_files() -> type[MemoryFiles]:
    return MemoryFiles
