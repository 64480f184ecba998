"""Reads and rotates the log files of containers.

    2026-01-31T09:30:00.123456789Z stdout F a whole line
    2026-01-31T09:30:00.123456789Z stdout P a partial line, which the next line of this stream continues

Only the newest file of a container is read. Upstream: k8s.io/cri-client/pkg/logs and pkg/kubelet/logs.
"""

from __future__ import annotations

import os
import re
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import BinaryIO

from apiserver.client import TimerClock
from apiserver.nodes.reports import termination_messages
from apiserver.nodes.reports.log_query import LogQuery
from apiserver.nodes.runtime import Container
from apiserver.objects import api
from apiserver.objects.meta import parse_time

CHUNK_BYTES = 256 * 1024
"""How much of a log is read and parsed at once. It bounds how long the event loop is blocked."""
POLL_S = 0.1
"""The interval at which a followed log is checked for new lines: a delay that a person hardly notices."""
MAX_FILE_BYTES = 10 * 1024 * 1024
MAX_FILES = 5
"""The kubelet's defaults for containerLogMaxSize and containerLogMaxFiles.

Beyond them, the oldest output is deleted.
"""


async def read_log(
    path: Path, query: LogQuery, clock: TimerClock, is_running: Callable[[], bool], chunk_bytes: int = CHUNK_BYTES
) -> AsyncIterator[bytes]:
    """Yields the requested lines, reading `chunk_bytes` at a time. Raises FileNotFoundError.

    For `follow`, `is_running` returns whether the container may still write.
    """
    formatter = _Formatter(query)
    file = path.open("rb")
    try:
        if query.tail >= 0:
            file.seek(_find_tail(file, query.tail, chunk_bytes))
        while not formatter.is_full:
            was_running = query.follow and is_running()
            if data := file.read(chunk_bytes):
                if output := formatter.format(data):
                    yield output
            elif _is_rotated(file, path):
                file.close()
                file = path.open("rb")
            elif was_running:
                await clock.routine.sleep(POLL_S)
            else:
                return
    finally:
        file.close()


class _Formatter:
    """Converts the lines of a log file into the requested lines."""

    def __init__(self, query: LogQuery) -> None:
        self._query = query
        self._rest = b""
        self._is_partial = False
        self._remaining_bytes = query.limit_bytes if query.limit_bytes >= 0 else None

    @property
    def is_full(self) -> bool:
        """Whether the output has reached `limit_bytes`."""
        return self._remaining_bytes == 0

    def format(self, data: bytes) -> bytes:
        *lines, self._rest = (self._rest + data).split(b"\n")
        output = b"".join([self._format_line(line) for line in lines])
        if self._remaining_bytes is not None:
            output = output[: self._remaining_bytes]
            self._remaining_bytes -= len(output)
        return output

    def _format_line(self, line: bytes) -> bytes:
        fields = line.split(b" ", 3)
        if len(fields) < 4 or self._query.stream not in ("", fields[1].decode()):
            return b""
        if self._query.since_s and parse_time(fields[0].decode()) < self._query.since_s:
            return b""
        begins, self._is_partial = not self._is_partial, fields[2] == b"P"
        stamp = _pad_timestamp(fields[0]) + b" " if self._query.timestamps and begins else b""
        return stamp + fields[3] + (b"" if self._is_partial else b"\n")


def _pad_timestamp(timestamp: bytes) -> bytes:
    """Returns a timestamp with nine decimals, as a kubelet sends it. A runtime drops trailing zeros."""
    parts = re.fullmatch(rb"(.{19})\.?(\d*)(.*)", timestamp)
    return timestamp if parts is None else b"%s.%s%s" % (parts[1], parts[2].ljust(9, b"0"), parts[3])


def _find_tail(file: BinaryIO, lines: int, chunk_bytes: int) -> int:
    """Returns the offset of the last `lines` lines of the file."""
    offset = file.seek(0, os.SEEK_END)
    wanted = lines + 1  # One more, for the newline that precedes the first requested line.
    while offset > 0:
        start = max(offset - chunk_bytes, 0)
        file.seek(start)
        chunk = file.read(offset - start)
        while (end := chunk.rfind(b"\n")) >= 0:
            wanted -= 1
            if not wanted:
                return start + end + 1
            chunk = chunk[:end]
        offset = start
    return 0


def _is_rotated(file: BinaryIO, path: Path) -> bool:
    try:
        return os.fstat(file.fileno()).st_ino != path.stat().st_ino
    except FileNotFoundError:
        return False


def rotate(path: Path, now: str, max_bytes: int = MAX_FILE_BYTES) -> bool:
    """Rotates a file that exceeds `max_bytes`, and removes the oldest files. `now` is the timestamp for the new name.

    Returns whether the file was renamed, in which case the runtime must reopen the log.
    """
    if not path.exists() or path.stat().st_size < max_bytes:
        return False
    path.rename(path.with_name(f"{path.name}.{now}"))
    for old in sorted(path.parent.glob(f"{path.name}.*"))[: -(MAX_FILES - 1)]:
        old.unlink()
    return True


def read_termination_message(path: Path, log_file: Path, spec: api.Container, exited: Container) -> str:
    """Returns the message of a container that has exited, or "". `path` is the file that was mounted for it."""

    def read_end_of_log() -> bytes:
        try:
            with log_file.open("rb") as file:
                file.seek(_find_tail(file, termination_messages.MAX_LOG_LINES, CHUNK_BYTES))
                return _Formatter(LogQuery()).format(file.read())
        except OSError:
            return b""

    from_file = _read_last_bytes(path, termination_messages.MAX_FILE_BYTES)
    return termination_messages.build_termination_message(
        spec, exited.exit_code, exited.message, from_file, read_end_of_log
    )


def _read_last_bytes(path: Path, size: int) -> bytes:
    try:
        with path.open("rb") as file:
            file.seek(max(path.stat().st_size - size, 0))
            return file.read(size)
    except OSError:
        return b""
