"""A file that keeps space free for the records of a state directory.

A cluster must be able to start on a full disk, so that its user can delete keys or save a snapshot. But a start replaces
cluster.json and other small files. So a write that finds the disk full takes a piece of the reserve, and tries again.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from kvcluster.support.files.own_dir import open_without_link
from kvcluster.support.files.private_files import DISK_IS_FULL

PIECE_BYTES = 64 * 1024
"""Enough for all records of a start. The reserve is not released at once, because the members would fill that space."""
RESERVE_BYTES = 8 * PIECE_BYTES


def fill_reserve(path: Path) -> None:
    """Creates the reserve or refills it, unless the disk is nearly full."""
    with suppress(OSError), open(path, "ab", opener=open_without_link) as file:
        missing_bytes = RESERVE_BYTES - os.fstat(file.fileno()).st_size
        if missing_bytes > 0 and shutil.disk_usage(path).free > 2 * missing_bytes:
            file.write(os.urandom(missing_bytes))  # a file system may compress zeros


def retry_with_reserve[T](path: Path, write: Callable[[], T]) -> T:
    """Returns `write()`, which is repeated while the disk is full and the reserve lasts. Raises its error."""
    while True:
        try:
            return write()
        except OSError as error:
            if error.errno not in DISK_IS_FULL or not _release_piece(path):
                raise


def _release_piece(path: Path) -> bool:
    with suppress(OSError), open(path, "r+b", opener=open_without_link) as file:
        size_bytes = os.fstat(file.fileno()).st_size
        file.truncate(max(size_bytes - PIECE_BYTES, 0))
        return size_bytes > 0
    return False
