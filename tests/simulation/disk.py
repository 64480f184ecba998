"""The disk of a simulated host. A power failure loses any subset of the unsynced writes."""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterable, Iterator
from random import Random
from typing import Any

from kvcluster.wal import SECTOR_BYTES


class Disk:
    """An in-memory implementation of kvcluster.wal.Files.

    Attributes:
        sync_steps: The fsync latency, in steps. `repair` resets it to its initial value.
        snapshot_steps: The additional steps that the sync of a received snapshot takes.
        size_bytes: The capacity, or None for a disk that only the fault `is_full` can fill.
        is_full: Whether writes fail with ENOSPC. An append is then partial.
        is_broken: Whether syncs fail with EIO.
    """

    def __init__(
        self, random: Random, sync_steps: int = 0, snapshot_steps: int = 0, size_bytes: int | None = None
    ) -> None:
        self.size_bytes = size_bytes
        self.snapshot_steps = snapshot_steps
        self._random = random
        self._usual_sync_steps = sync_steps
        self._files: dict[str, Any] = {}
        """The files by name: a bytearray for each append-only file, bytes for each file that `write` created."""
        self._synced_bytes: dict[str, int] = {}
        self._overwritten: dict[str, list[bytes]] = {}
        """The versions of each overwritten file since its last `write`. They are not durable."""
        self.repair()

    def repair(self) -> None:
        """Clears all faults: restores the initial latency, free space and working syncs."""
        self.sync_steps = self._usual_sync_steps
        self.is_full = self.is_broken = False

    def lose_power(self) -> None:
        """Simulates a power failure: truncates unsynced data at a random offset, and zeroes random sectors of it."""
        random = self._random
        for name, data in self._files.items():
            synced_bytes = self._synced_bytes[name]
            if synced_bytes < len(data) and random.random() < 0.7:
                del data[random.randint(synced_bytes, len(data)) :]
                for at in range(synced_bytes, len(data), SECTOR_BYTES):
                    if random.random() < 0.3:
                        size = len(data[at : at + SECTOR_BYTES])
                        data[at : at + size] = bytes(size)
            self._synced_bytes[name] = len(data)
        for name, contents in self._overwritten.items():
            self._files[name] = random.choice(contents)
            contents[:] = [self._files[name]]

    # ---- Files ----

    def names(self) -> list[str]:
        return sorted(self._files)

    def available_bytes(self) -> int:
        if self.is_full:
            return 0
        if self.size_bytes is None:
            return 1 << 40
        return self.size_bytes - sum(map(len, self._files.values()))

    def read(self, name: str, offset: int = 0, size_bytes: int = -1) -> bytes:
        end = None if size_bytes < 0 else offset + size_bytes
        return bytes(self._files[name][offset:end])

    def read_chunks(self, name: str, size_bytes: int) -> Iterator[bytes]:
        data = self.read(name)
        return (data[start : start + size_bytes] for start in range(0, len(data), size_bytes))

    def append(self, name: str, data: bytes) -> None:
        file = self._files.setdefault(name, bytearray())
        self._synced_bytes.setdefault(name, 0)
        if self.is_full:
            file += data[: self._random.randrange(len(data))]
            raise _no_space()
        free_bytes = self.available_bytes()
        file += data[:free_bytes]
        if len(data) > free_bytes:
            raise _no_space()

    def sync(self, name: str) -> None:
        if self.is_broken:
            raise OSError(errno.EIO, "input/output error")
        self._synced_bytes[name] = len(self._files[name])

    def write(self, name: str, chunks: Iterable[bytes], header: Callable[[], bytes] = bytes) -> None:
        data = b"".join(chunks)
        if len(data) > self.available_bytes():  # an empty file needs no block, so a full disk takes it
            raise _no_space()
        self._files[name] = header() + data[len(header()) :]
        self._synced_bytes[name] = len(self._files[name])
        self._overwritten.pop(name, None)

    def overwrite(self, name: str, data: bytes) -> None:
        before = self._files[name]
        self._files[name] = data + before[len(data) :]
        self._overwritten.setdefault(name, [before]).append(self._files[name])

    def rewrite(self, name: str, data: memoryview) -> None:
        self._files[name] = bytearray(data)
        self._synced_bytes[name] = len(data)

    def truncate(self, name: str, size_bytes: int) -> None:
        del self._files[name][size_bytes:]
        self._synced_bytes[name] = size_bytes

    def remove(self, name: str) -> None:
        if name not in self._files:
            raise FileNotFoundError(errno.ENOENT, "no such file", name)
        del self._files[name], self._synced_bytes[name]


def _no_space() -> OSError:
    return OSError(errno.ENOSPC, "no space left on device")
