"""Writes a file that only this user may read, atomically. Every secret that needs a given path is written here.

Two other writers make other promises: `write_result` keeps a file's mode and symlink, and wal/files.py syncs to the disk.
"""

from __future__ import annotations

import errno
import glob
import os
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import BinaryIO

from kvcluster.support.files.file_locks import try_lock, unlock
from kvcluster.support.files.hidden_paths import hide_from_pods
from kvcluster.support.files.removal import remove_abandoned
from kvcluster.support.files.result_files import is_stream

TEMP_SUFFIX = ".kvcluster-draft"
"""The suffix of files that are still being written.

No user would choose this suffix, which matters because abandoned files that have it are removed.
"""


def find_temp_files(path: Path) -> list[Path]:
    """Returns the temporary files that are written to replace `path`. A killed process may leave one behind."""
    return list(path.parent.glob(f".{glob.escape(path.name)}.*{TEMP_SUFFIX}"))


DISK_IS_FULL = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


@contextmanager
def open_private_file(path: Path) -> Iterator[BinaryIO]:
    """Atomically creates or replaces a file, with mode 0600 from its first byte. Yields it for writing and reading.

    Readers see the old file until the new one is complete. If the block raises, the old one stays. If several processes
    write the same file, the last writer wins.

    Raises:
        OSError: The file cannot be written, or the path names a device or a pipe, such as /dev/stdout.
    """
    if is_stream(path):  # root would replace /dev/null itself
        raise OSError(errno.EINVAL, "Not a regular file", str(path))
    if path.is_dir():  # the rename would notice this only after the whole content was written
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), str(path))
    hide_from_pods(path)
    for abandoned in find_temp_files(path):
        remove_abandoned(abandoned)
    try:
        descriptor, name = tempfile.mkstemp(TEMP_SUFFIX, f".{path.name}.", path.parent)
    except OSError as error:
        error.filename = str(path)  # the user has never heard of the temporary file
        raise
    try:
        # The lock ends before the file gets its name, because .NET cannot read a locked file.
        with ExitStack() as locked, open(descriptor, "w+b") as file:
            if (lock := try_lock(name)) is not None:
                locked.callback(os.close, lock)
                locked.callback(unlock, lock)  # a child that was forked meanwhile has a copy
            yield file
            os.utime(name)  # from here on, MIN_AGE_S protects it
        os.replace(name, path)
    except BaseException as error:
        Path(name).unlink(missing_ok=True)
        if isinstance(error, OSError) and error.errno in DISK_IS_FULL and not error.filename:
            error.filename = str(path)
        raise


def write_private_file(path: Path, data: bytes | str) -> None:
    """Creates or replaces a file as `open_private_file` does."""
    with open_private_file(path) as file:
        file.write(data.encode() if isinstance(data, str) else data)
