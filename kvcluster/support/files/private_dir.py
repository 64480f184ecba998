"""Private temporary directories. They are removed even if their process was killed, and pods cannot see them."""

from __future__ import annotations

import logging
import os
import secrets
import stat
import weakref
from contextlib import suppress
from pathlib import Path

from kvcluster.support.files.file_locks import try_lock
from kvcluster.support.files.hidden_paths import LIST_NAME, find_parent_dir, hide_from_pods, make_parent_dir
from kvcluster.support.files.own_dir import UnsafePathError, check_private_dir, read_own_file
from kvcluster.support.files.removal import remove_abandoned, remove_dir
from kvcluster.support.sockets.host_sockets import fits_socket

log = logging.getLogger(__name__)
NAME_BYTES = 6
"""The random bytes in the name of a temporary directory. They make eight characters, as in `tempfile`."""
SHORT_TEMP_DIRS = ("/tmp", "/var/tmp", "/dev/shm")
"""Where sockets go if TMPDIR is too long for them, as it is in the sandboxes of build systems."""
LONGEST_SOCKET_NAME = "containerd.ttrpc"
"""The longest name of a socket in a directory from `choose_socket_dir`."""

RECORD_VARIABLE = "KVCLUSTER_PRIVATE_DIRS_FILE"
"""The environment variable of a background cluster that names a file, to which its processes append the path of each PrivateDir.

So the command that stops the cluster knows what a killed process has left, whatever its own TMPDIR is (`remove_recorded_dirs`).
"""


def choose_private_path() -> Path:
    """Returns a random path for a PrivateDir that may be created later. It does not touch the file system."""
    return find_parent_dir() / secrets.token_urlsafe(NAME_BYTES)


def choose_socket_dir() -> Path:
    """Works like `choose_private_path`, for a directory with Unix sockets. It is outside TMPDIR if that is too long."""
    path = choose_private_path()
    if fits_socket(path / LONGEST_SOCKET_NAME):
        return path
    for directory in SHORT_TEMP_DIRS:
        if os.access(directory, os.W_OK | os.X_OK):
            return Path(directory, path.parent.name, path.name)
    return path


_held_dirs: set[str] = set()


def list_private_dirs() -> list[str]:
    """Returns the path of each PrivateDir that this process has now."""
    return sorted(_held_dirs)


class PrivateDir:
    """A private temporary directory; `with` returns its path. It is removed by `cleanup`, or when the process exits.

    Directories of killed processes are removed too: a process locks its directories, and the system releases the locks
    when it exits. Windows has no such locks, so those directories stay there.

    Args:
        path: A result of `choose_private_path` or `choose_socket_dir`; by default a new one.
    """

    def __init__(self, path: Path | None = None) -> None:
        path = path or choose_private_path()
        _record(path)
        if path.parent != find_parent_dir():
            hide_from_pods(path.parent)
        while True:
            with suppress(FileNotFoundError):  # another process has removed the empty directory
                for entry in os.scandir(make_parent_dir(path.parent)):
                    if entry.name != LIST_NAME:
                        remove_abandoned(Path(entry.path))
                self.name = str(path)
                os.mkdir(path, 0o700)
                break
        _held_dirs.add(self.name)
        self._finalizer = weakref.finalize(self, _release_dir, self.name, try_lock(self.name), os.getpid())

    def __enter__(self) -> str:
        return self.name

    def __exit__(self, *_: object) -> None:
        self.cleanup()

    def create_file(self, name: str, data: bytes) -> Path:
        """Creates a file with mode 0600 that has no reader yet. Unlike `write_private_file`, it is not atomic."""
        path = Path(self.name, name)
        with open(
            os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | getattr(os, "O_BINARY", 0), 0o600), "wb"
        ) as file:
            file.write(data)
        return path

    def cleanup(self) -> None:
        """Removes the directory. Safe to call twice."""
        self._finalizer()


def _record(path: Path) -> None:
    """Adds a directory to the file of RECORD_VARIABLE, before it is created. A null byte ends each path."""
    if record := os.environ.get(RECORD_VARIABLE):
        with suppress(FileNotFoundError):  # the user has removed the state directory
            descriptor = os.open(record, os.O_WRONLY | os.O_APPEND | os.O_NOFOLLOW)
            with open(descriptor, "wb") as file:
                file.write(os.fsencode(path.absolute()) + b"\0")


def read_recorded_dirs(record: Path) -> list[Path]:
    """Returns the paths in a file of RECORD_VARIABLE, which may be missing. Raises OSError if it cannot be read."""
    try:
        *entries, _ = read_own_file(record).split(b"\0")
    except FileNotFoundError:
        return []
    return [Path(os.fsdecode(entry)) for entry in entries]


def remove_recorded_dirs(record: Path) -> list[Path]:
    """Removes the directories in a file of RECORD_VARIABLE, whose processes have exited. Returns those that are left.

    A directory is left if a process has locked it, or if it has files that this user cannot remove. A path that is not
    a directory in this user's private parent is ignored: another user may have created it since a reboot.

    Raises:
        OSError: The record exists, but cannot be read.
    """
    left = []
    for path in read_recorded_dirs(record):
        if not _is_private_dir(path):
            continue
        with suppress(FileNotFoundError):  # another process has removed it
            if (lock := try_lock(path)) is not None:
                try:
                    remove_private_dir(str(path))
                finally:
                    os.close(lock)
        if os.path.lexists(path):
            left.append(path)
    return left


def _is_private_dir(path: Path) -> bool:
    """Returns whether a directory exists in a place where only a PrivateDir of this user creates one."""
    if path.parent.name != find_parent_dir().name or path.name == "..":
        return False
    try:
        check_private_dir(path.parent, way_out="")
        return stat.S_ISDIR(path.lstat().st_mode)
    except UnsafePathError, FileNotFoundError, NotADirectoryError:
        return False


def _release_dir(path: str, lock: int | None, owner_pid: int) -> None:
    if os.getpid() != owner_pid:  # a forked child runs the finalizers of its parent
        return
    if lock is not None:
        with suppress(OSError):  # most directories have only files, and need no search for mounts
            for name in os.listdir(lock):
                os.unlink(name, dir_fd=lock)
            os.rmdir(path)
    remove_private_dir(path)
    if os.path.lexists(path):
        log.warning("the temporary directory %s cannot be removed completely", path)
    _held_dirs.discard(path)
    if lock is not None:
        os.close(lock)


def remove_private_dir(path: str) -> None:
    """Removes the directory of a PrivateDir, and the parent of all such directories if it is then empty."""
    if os.path.lexists(path):
        remove_dir(path)
    with suppress(OSError):  # it still contains other directories
        os.rmdir(os.path.dirname(path))
