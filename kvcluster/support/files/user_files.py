"""Reads files at user-supplied paths without blocking on a named pipe.

Opening a named pipe waits for a writer, and signals do not interrupt that, so the process would hang forever.
"""

from __future__ import annotations

import errno
import os
import stat
from pathlib import Path
from typing import BinaryIO

_NONBLOCK = getattr(os, "O_NONBLOCK", 0)
_SPECIAL_FILES = (os.devnull, "/dev/stdin", "/dev/fd/", "/proc/self/fd/")
"""Paths that are not regular files but are safe to read, such as a shell's `<(command)`, which is already open."""


def open_file(path: str | Path) -> BinaryIO:
    """Opens a regular file for reading. Raises OSError, for example for pipes, devices and directories."""
    descriptor = os.open(path, os.O_RDONLY | _NONBLOCK | getattr(os, "O_BINARY", 0))
    try:
        mode = os.fstat(descriptor).st_mode
        if stat.S_ISDIR(mode):
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), str(path))
        if not stat.S_ISREG(mode) and not str(path).startswith(_SPECIAL_FILES):
            raise OSError(errno.EINVAL, "Not a regular file", str(path))
        if _NONBLOCK:
            os.set_blocking(descriptor, True)
        return open(descriptor, "rb")
    except BaseException:
        os.close(descriptor)
        raise


def read_file(path: str | Path) -> bytes:
    """Returns the content of a regular file. Raises OSError, like `open_file`."""
    with open_file(path) as file:
        return file.read()


def read_text_file(path: str | Path) -> str:
    """Returns the content of a UTF-8 file. Raises OSError or UnicodeDecodeError."""
    return read_file(path).decode()
