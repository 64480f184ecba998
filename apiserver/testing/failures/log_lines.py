"""Reads the log of an operator for a failure report. Its format is unknown, so these are heuristics."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence

VARYING = re.compile(r"\d{4}-\d\d-\d\d|\d\d:\d\d:\d\d[.,\d]*|\b\d{10}\.\d+|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
"""What differs between the retries of one error: timestamps, and UUIDs such as controller-runtime's reconcileID."""
ERROR = re.compile(
    r"""\b(ERROR|FATAL|CRITICAL)\b|\b(level|severity)"?[=:] ?"?(error|fatal)\b|^[EF]\d{4} |^panic: """
    r"|^[\w.]*(Error|Exception)\b"
)
"""The levels of Python's logging, zap, logrus, slog and klog; a panic of Go; and the last line of a Python traceback."""
HARMLESS = re.compile(r"forbidden|\b403\b|has been modified|already exists", re.IGNORECASE)
"""Healthy operators log these too. The request log knows better whether such a request has mattered."""
LIBRARY_FRAME = re.compile(r'  File "[^"]*/(site-packages|dist-packages|lib/python[\d.]+)/')
"""The first line of a frame in a Python traceback, if its file is not the user's."""


def shorten_log(lines: Sequence[str]) -> list[str]:
    """Returns a log without repeats, and without the frames of libraries, which push the user's own frames out of a report."""
    return _collapse_repeats(_collapse_library_frames(lines))


def _collapse_library_frames(lines: Sequence[str]) -> list[str]:
    """Keeps the last frame of each run of frames in libraries, without its source. The operator itself may be installed."""
    kept: list[str] = []
    frames_in_run = 0
    for line in lines:
        if LIBRARY_FRAME.match(line):
            if frames_in_run:
                kept.pop()
            kept.append(f"{line} (after {frames_in_run} more frames of libraries)" if frames_in_run else line)
            frames_in_run += 1
        elif not (frames_in_run and line.startswith("    ")):
            frames_in_run = 0
            kept.append(line)
    return kept


def _collapse_repeats(lines: Sequence[str]) -> list[str]:
    """Keeps the last of equal records, with their number. A record is a line with the indented lines below it."""
    records: list[list[str]] = []
    for line in lines:
        if records and line[:1].isspace():
            records[-1].append(line)
        else:
            records.append([line])
    keys = [VARYING.sub("", "\n".join(record)) for record in records]
    counts = Counter(keys)
    last_positions = {key: position for position, key in enumerate(keys)}
    collapsed = []
    for position, (key, (first, *rest)) in enumerate(zip(keys, records, strict=True)):
        if position == last_positions[key]:
            repeats = f" ({counts[key]} times)" if counts[key] > 1 and first else ""
            collapsed += [f"{first}{repeats}", *rest]
    return collapsed


def find_last_error(lines: Sequence[str]) -> str:
    """Returns the last line that reports an error; "" if there is none, or if healthy operators report it too."""
    last = next((line for line in reversed(lines) if ERROR.search(line)), "")
    return "" if HARMLESS.search(VARYING.sub("", last)) else last.strip()
