"""The WAL's file interface, and its implementation on a real directory.

Upstream: client/pkg/fileutil.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from kvcluster.errors import ConfigError
from kvcluster.support.files.file_locks import acquire_lock_file
from kvcluster.support.files.own_dir import make_data_dir, open_without_link

if sys.platform == "darwin":
    import fcntl

LOCK_FILE = "lock"
UNFINISHED_SUFFIX = ".unfinished"
_WRITE = os.O_WRONLY | getattr(os, "O_BINARY", 0)
"""The flags for opening a file to write. Without O_BINARY, Windows would translate newlines."""

PREALLOCATE_BYTES = 256 << 10
"""Number of zeros that are preallocated ahead of the log, so that most syncs write only data.

A file that grows also needs a commit of the file system's metadata, which doubles the sync time. With this size, about
one in 256 syncs of 1 KiB grows the file. A larger one makes that sync slower.
"""

MAX_UNSYNCED_BYTES = 16 << 20
"""A large file is synced after each time this many bytes, because a sync of the log may have to wait for them.

A disk with 160 MB/s writes them in one heartbeat interval.
"""


class _OpenFile:
    """A file that is open for appending.

    Attributes:
        end: The end of its data, where `descriptor` is positioned.
        zeros_end: The end of the preallocated zeros after the data.
    """

    __slots__ = ("descriptor", "end", "zeros_end")

    def __init__(self, path: Path) -> None:
        self.descriptor = open_without_link(path, _WRITE | os.O_CREAT)
        self.end = self.zeros_end = os.lseek(self.descriptor, 0, os.SEEK_END)


class Files(Protocol):
    """The file operations that the WAL needs, on files identified by name. Every method may raise OSError.

    After a crash, a file that was appended to has any length between its length at the last `sync` and its latest
    length. Any 512-byte sector of the unsynced data may contain zeros instead of what was written, and whole sectors of
    zeros may follow. Everything else is durable when the method returns.
    """

    def names(self) -> list[str]:
        """Returns the names of all files, sorted."""

    def available_bytes(self) -> int:
        """Returns the free space of the file system."""

    def read(self, name: str, offset: int = 0, size_bytes: int = -1) -> bytes:
        """Reads `size_bytes` (-1: the rest) of a file from `offset` on."""

    def read_chunks(self, name: str, size_bytes: int) -> Iterator[bytes]:
        """Reads a file in chunks of `size_bytes`. The last one may be shorter."""

    def append(self, name: str, data: bytes) -> None:
        """Adds data at the end of a file; creates the file if there is none. If it raises, part of the data may be there."""

    def sync(self, name: str) -> None:
        """Makes everything appended to a file durable.

        If it raises, nothing is known about that data: the system may have dropped it, and a second `sync` would
        succeed without it.
        """

    def write(self, name: str, chunks: Iterable[bytes], header: Callable[[], bytes] = bytes) -> None:
        """Atomically creates or replaces a file: after a crash it has either the old or the new content.

        `header` is called after the last chunk, and its result replaces the first bytes. So it can be a checksum of the chunks.
        """

    def overwrite(self, name: str, data: bytes) -> None:
        """Overwrites the start (less than a sector) of a file that `write` has created, without syncing.

        After a crash the file may have any of the contents that it has had since that `write`.
        """

    def rewrite(self, name: str, data: memoryview) -> None:
        """Rewrites the start of a file in place with the data read from it, and truncates the rest.

        This needs no free disk space.
        """

    def truncate(self, name: str, size_bytes: int) -> None:
        """Truncates a file to `size_bytes`, which also removes the preallocated zeros."""

    def remove(self, name: str) -> None: ...


def _hide_from_pods(directory: Path) -> None:
    from kvcluster.support.files.hidden_paths import hide_from_pods  # noqa: PLC0415 - members start faster without it

    hide_from_pods(directory)


class DirFiles:
    """Implements `Files` on a real directory. Only one process at a time can open a directory.

    Args:
        is_synced: False skips fsync. A system crash may then corrupt the files; a process crash does not.
    """

    def __init__(self, directory: Path, *, is_synced: bool = True) -> None:
        """Creates the directory if there is none. Raises ConfigError if another process uses it, or OSError."""
        self._directory = directory
        self._sync = _sync if is_synced else _do_not_sync
        new = [path for path in (directory, *directory.parents) if not path.exists()]
        _hide_from_pods(directory)
        make_data_dir(directory)
        for path in new:
            self._sync_parent_dir(path)
        self._open_files: dict[str, _OpenFile] = {}
        try:
            self._unlock = acquire_lock_file(directory / LOCK_FILE)
        except BlockingIOError:
            raise ConfigError(
                f"{directory} is in use by another process; every member needs its own data directory"
            ) from None

    def close(self) -> None:
        """Closes the files, and unlocks the directory for other processes."""
        for name in list(self._open_files):
            self._close_file(name)
        self._unlock()

    def names(self) -> list[str]:
        return sorted(entry.name for entry in os.scandir(self._directory) if entry.is_file())

    def available_bytes(self) -> int:
        import shutil  # noqa: PLC0415 - a member in memory starts faster without it

        usage = shutil.disk_usage(self._directory)
        return usage.free if usage.total else sys.maxsize  # ramfs and some FUSE file systems report no size

    def read(self, name: str, offset: int = 0, size_bytes: int = -1) -> bytes:
        with open(self._directory / name, "rb", opener=open_without_link) as file:
            file.seek(offset)
            return file.read(size_bytes)

    def read_chunks(self, name: str, size_bytes: int) -> Iterator[bytes]:
        with open(self._directory / name, "rb", opener=open_without_link) as file:
            while chunk := file.read(size_bytes):
                yield chunk

    def append(self, name: str, data: bytes) -> None:
        file = self._open_files.get(name)
        if file is None:
            path = self._directory / name
            is_new = not path.exists()
            file = self._open_files[name] = _OpenFile(path)
            if is_new:
                self._sync_dir()
        end = file.end + len(data)
        _write_all(file.descriptor, data)
        if end > file.zeros_end:
            try:
                _write_all(file.descriptor, bytes(PREALLOCATE_BYTES))
                file.zeros_end = end + PREALLOCATE_BYTES
            except OSError:  # the last bytes of a disk are needed for the requests that free it
                os.ftruncate(file.descriptor, end)
            os.lseek(file.descriptor, end, os.SEEK_SET)
        file.end = end

    def sync(self, name: str) -> None:
        self._sync(self._open_files[name].descriptor)

    def write(self, name: str, chunks: Iterable[bytes], header: Callable[[], bytes] = bytes) -> None:
        """Syncs the new file in steps, and then its directory.

        Two other writers make other promises: `open_private_file` hides a file from pods, and `write_result` keeps a file's
        mode and symlink.
        """
        self._close_file(name)
        path = self._directory / name
        unfinished = self._directory / f"{name}{UNFINISHED_SUFFIX}"
        descriptor = open_without_link(unfinished, _WRITE | os.O_CREAT | os.O_TRUNC)
        try:
            unsynced_bytes = 0
            for chunk in chunks:
                _write_all(descriptor, chunk)
                unsynced_bytes += len(chunk)
                if unsynced_bytes >= MAX_UNSYNCED_BYTES:
                    self._sync(descriptor)
                    unsynced_bytes = 0
            os.lseek(descriptor, 0, os.SEEK_SET)
            _write_all(descriptor, header())
            self._sync(descriptor)
        except OSError:
            unfinished.unlink()
            raise
        finally:
            os.close(descriptor)
        unfinished.replace(path)
        self._sync_dir()

    def overwrite(self, name: str, data: bytes) -> None:
        file = self._open_files.get(name)
        if file is None:
            file = self._open_files[name] = _OpenFile(self._directory / name)
        os.lseek(file.descriptor, 0, os.SEEK_SET)
        _write_all(file.descriptor, data)

    def rewrite(self, name: str, data: memoryview) -> None:
        self._close_file(name)
        with open(self._directory / name, "r+b", buffering=0, opener=open_without_link) as file:
            _write_all(file.fileno(), data)
            file.truncate()
            self._sync(file.fileno())

    def truncate(self, name: str, size_bytes: int) -> None:
        self._close_file(name)
        with open(self._directory / name, "r+b", opener=open_without_link) as file:
            file.truncate(size_bytes)
            self._sync(file.fileno())

    def remove(self, name: str) -> None:
        self._close_file(name)
        (self._directory / name).unlink()
        self._sync_dir()

    def _close_file(self, name: str) -> None:
        if name in self._open_files:
            os.close(self._open_files.pop(name).descriptor)

    def _sync_parent_dir(self, directory: Path) -> None:
        """Makes the entry of a directory durable, if this user may read its parent."""
        with suppress(PermissionError):
            self._sync_dir(directory.parent)

    def _sync_dir(self, directory: Path | None = None) -> None:
        """The default is the WAL's directory."""
        sync_dir(directory or self._directory, self._sync)


def sync_dir(directory: Path, sync: Callable[[int], None] | None = None) -> None:
    """Fsyncs a directory, so that its entries are durable."""
    if not hasattr(os, "O_DIRECTORY"):  # Windows cannot open directories
        return
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        (sync or _sync)(descriptor)
    finally:
        os.close(descriptor)


def _write_all(descriptor: int, data: bytes | memoryview) -> None:
    """Writes all of `data`. The system may write less at once, for example just before the disk is full."""
    written = os.write(descriptor, data)
    while written < len(data):
        data = data[written:]
        written = os.write(descriptor, data)


def _do_not_sync(descriptor: int) -> None:
    pass


def _sync(descriptor: int) -> None:
    """Makes a file durable, in the most reliable way that the system offers."""
    if sys.platform == "darwin":
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)  # on macOS, fsync leaves the data in the drive's cache
    elif hasattr(os, "fdatasync"):
        os.fdatasync(descriptor)
    else:
        os.fsync(descriptor)
