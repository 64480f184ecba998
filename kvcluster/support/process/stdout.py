"""Remembers whether a command could not write to its stdout, because the reader has gone or the disk is full.

Such an error can surface anywhere: in `print`, in click or rich, which each choose an exit code of their own, or only in the
last flush. `fast_exit` reports it in one way for all of them.
"""

from __future__ import annotations

import io
import os
import sys
from typing import Any


class _RecordingFile(io.FileIO):
    error: OSError | None = None

    def write(self, data: Any, /) -> int:
        try:
            return super().write(data)
        except OSError as error:
            _RecordingFile.error = error
            raise


def record_errors() -> None:
    """Replaces `sys.stdout` with a stream that has the same settings, and records its errors. Only a command may do that."""
    original = sys.stdout
    if os.name != "posix" or original is not sys.__stdout__ or not isinstance(original, io.TextIOWrapper):
        return
    original.flush()
    file = _RecordingFile(original.fileno(), "w", closefd=False)
    file.name = original.name
    sys.stdout = io.TextIOWrapper(
        file if original.write_through else io.BufferedWriter(file),  # as with PYTHONUNBUFFERED
        encoding=original.encoding,
        errors=original.errors,
        line_buffering=original.line_buffering,
        write_through=original.write_through,
    )


def find_error() -> OSError | None:
    """Returns the latest error of a write to stdout."""
    return _RecordingFile.error


def is_own_error(error: BaseException | None) -> bool:
    """Returns whether an exception comes from a write to stdout. The cleanup after that write may have failed again."""
    own = find_error()
    if own is None or not isinstance(error, OSError):
        return False
    if error.filename:  # `write_result` adds the name, such as /dev/stdout
        return error.__cause__ is own
    return error.errno == own.errno
