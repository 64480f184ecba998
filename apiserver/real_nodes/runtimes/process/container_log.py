"""Writes container log files in the CRI log format.

    2026-01-31T09:30:00.123456789Z stdout F a whole line
    2026-01-31T09:30:00.123456789Z stderr P a partial line, whose rest follows or is missing

Source: kubernetes/design-proposals, kubelet-cri-logging. Upstream: containerd's CRI logger, whose sizes and flags it
uses.
"""

from __future__ import annotations

import contextlib
import os
import time
from functools import lru_cache

MAX_ENTRY_BYTES = 16384
"""The maximum size of a log entry. Longer lines are split. It is containerd's default max_container_log_line_size."""


class ContainerLog:
    """The log of one run of a container."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._buffers = {b"stdout": b"", b"stderr": b""}
        os.makedirs(os.path.dirname(path), exist_ok=True)
        self._file = self._open()

    def _open(self) -> int:
        return os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o640)

    def write(self, stream: bytes, data: bytes) -> None:
        """Writes complete lines, and buffers the rest. On a full disk, lines are lost."""
        *lines, rest = (self._buffers[stream] + data).split(b"\n")
        entries = []
        for line in lines:
            chunks = _split(line.removesuffix(b"\r"))  # as containerd does, so a terminal's lines end as all others do
            entries += [b"P " + chunk for chunk in chunks[:-1]]
            entries.append(b"F " + chunks[-1])
        *chunks, self._buffers[stream] = _split(rest)
        entries += [b"P " + chunk for chunk in chunks]
        self._append(stream, entries)

    def end(self, stream: bytes) -> None:
        """Writes an incomplete last line."""
        if rest := self._buffers[stream]:
            self._buffers[stream] = b""
            self._append(stream, [b"P " + rest])

    def reopen(self) -> None:
        """Opens a new file, after the old one was rotated."""
        new = self._open()
        os.close(self._file)
        self._file = new

    def close(self) -> None:
        """Flushes incomplete last lines and closes the file. Later output is lost."""
        for stream in self._buffers:
            self.end(stream)
        os.close(self._file)
        self._file = -1  # The descriptor may soon be reused.

    def _append(self, stream: bytes, entries: list[bytes]) -> None:
        """Gives each entry its own time, so that a client can resume a log after the last timestamp that it has seen."""
        lines = []
        for time_ns, entry in enumerate(entries, start=time.time_ns()):
            lines.append(b"%s %s %s\n" % (format_time(time_ns).encode(), stream, entry))
        if lines:
            with contextlib.suppress(OSError):
                os.write(self._file, b"".join(lines))


def _split(line: bytes) -> list[bytes]:
    return [line[start : start + MAX_ENTRY_BYTES] for start in range(0, len(line), MAX_ENTRY_BYTES)] or [b""]


def format_time(now_ns: int) -> str:
    """Formats a time as RFC 3339 with nanoseconds, without trailing zeros."""
    seconds, rest_ns = divmod(now_ns, 1_000_000_000)
    return _format_second(seconds) + f".{rest_ns:09}".rstrip("0").rstrip(".") + "Z"


@lru_cache(maxsize=1)  # called for each line
def _format_second(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds))
