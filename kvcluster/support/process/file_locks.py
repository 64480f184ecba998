"""Exclusive file locks, which the operating system releases when their process exits or is killed.

Upstream: client/pkg/fileutil (LockFile, TryLockFile) in etcd.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path

from kvcluster.support.process.own_dir import open_without_link

try:
    import fcntl
except ImportError:
    HAS_FLOCK = False
else:
    HAS_FLOCK = True


def flock(descriptor: int, *, waits: bool = False, is_shared: bool = False) -> None:
    """Locks an open file or directory until the descriptor is closed. Requires `HAS_FLOCK`.

    Raises:
        BlockingIOError: Another descriptor holds the lock, and `waits` is false.
    """
    kind = fcntl.LOCK_SH if is_shared else fcntl.LOCK_EX
    fcntl.flock(descriptor, kind if waits else kind | fcntl.LOCK_NB)


def acquire_lock_file(path: Path) -> Callable[[], None]:
    """Locks an empty file on any operating system, and creates it if necessary.

    Returns:
        The function that releases the lock.

    Raises:
        BlockingIOError: The file is locked.
        OSError: The file cannot be created or locked.
    """
    descriptor = open_without_link(path, os.O_RDWR | os.O_CREAT)
    if not HAS_FLOCK:
        os.close(descriptor)
        return _lock_with_sqlite(path)
    try:
        flock(descriptor)
    except OSError:
        os.close(descriptor)
        raise
    return partial(os.close, descriptor)


def _lock_with_sqlite(path: Path) -> Callable[[], None]:
    """Locks the file with an exclusive transaction. Unlike msvcrt, SQLite can be tested on every system."""
    import sqlite3  # noqa: PLC0415 - only systems without flock need it

    database = sqlite3.connect(path, timeout=0, isolation_level=None, check_same_thread=False)
    try:
        database.execute("PRAGMA journal_mode = OFF")
        database.execute("BEGIN EXCLUSIVE")
    except sqlite3.Error as error:
        database.close()
        code = errno.EAGAIN if error.sqlite_errorcode == sqlite3.SQLITE_BUSY else errno.EIO
        raise OSError(code, str(error), str(path)) from error
    return database.close
