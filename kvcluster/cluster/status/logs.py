"""Reads the logs of member processes, and merges them by time.

Both formats of `kvcluster serve --log-format` are understood.
"""

from __future__ import annotations

import heapq
import json
import re
from collections.abc import Iterator, Mapping
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from kvcluster.support.files.own_dir import open_without_link

_CONSOLE_LINE = re.compile(r"(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d{3}) [A-Z]+ [\w.]+: (.*)")


class LogLine(NamedTuple):
    """One line of a member's log.

    Attributes:
        time_s: The Unix time. A line without a timestamp, as in a traceback, has the time of the line before it.
        line: The whole line.
        message: The line without its timestamp, level and logger.
    """

    time_s: float
    member: str
    line: str
    message: str


class LogReader:
    """Follows the logs of several members. Each `read` continues where the previous one ended."""

    def __init__(self) -> None:
        self._positions: dict[str, tuple[int, float]] = {}
        """For each member, the offset after the last line that was read, and the time of that line."""

    def read(self, files: Mapping[str, Path]) -> Iterator[LogLine]:
        """Yields the new complete lines of the files, oldest first. `files` is keyed by member name."""
        return heapq.merge(*(self._read_file(*item) for item in files.items()), key=lambda line: line.time_s)

    def _read_file(self, member: str, path: Path) -> Iterator[LogLine]:
        offset, time_s = self._positions.get(member, (0, 0.0))
        try:
            file = open(path, "rb", opener=open_without_link)  # noqa: SIM115 - closed below
        except FileNotFoundError:  # the cluster has just been stopped
            return
        with file:
            file.seek(offset)
            for data in file:
                if not data.endswith(b"\n"):
                    return
                line = data.decode(errors="replace").rstrip("\r\n")
                time_s, message = _parse_line(line) or (time_s, line)
                offset += len(data)
                self._positions[member] = offset, time_s
                yield LogLine(time_s, member, line, message)


def _parse_line(line: str) -> tuple[float, str] | None:
    """Returns the Unix time and the message of a log record, or None if the line does not begin one."""
    try:
        if match := _CONSOLE_LINE.fullmatch(line):
            timestamp, message = match.groups()
        else:
            fields = json.loads(line)
            timestamp, message = fields["ts"], str(fields["msg"])
        return datetime.fromisoformat(timestamp).timestamp(), message
    except ValueError, KeyError, TypeError:
        return None
