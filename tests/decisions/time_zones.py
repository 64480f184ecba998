"""Keeps the UTC offsets that applied when the CronJobs were recorded, because governments change them.

For example, tzdata 2025b and the package tzdata 2026.6 disagree about Havana's winter of 2026.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterable
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

RECORDED = Path(__file__).parent / "time_zones.jsonl"
"""A line for each zone: its name, and pairs of a Unix time and the offset in seconds that applies from then on."""
STEP_S = 1800
"""Clocks change at a full or a half hour."""
YEAR_S = 365 * 24 * 3600


def record_zones(names: Iterable[str], now_s: int) -> None:
    """Records this host's offsets for the years that the cases reach: from their longest gap to the search horizon."""
    start_s = (now_s - 4 * YEAR_S) // STEP_S * STEP_S
    lines = []
    for name in names:
        zone = ZoneInfo(name)
        changes: list[tuple[int, int]] = []
        for at_s in range(start_s, now_s + 7 * YEAR_S, STEP_S):
            offset = datetime.fromtimestamp(at_s, zone).utcoffset()
            assert offset is not None
            offset_s = int(offset.total_seconds())
            if not changes or changes[-1][1] != offset_s:
                changes.append((at_s, offset_s))
        lines.append(json.dumps([name, changes]) + "\n")
    RECORDED.write_text("".join(lines))


def write_zone_files(directory: Path) -> None:
    """Writes the recorded zones for `zoneinfo.reset_tzpath`, in version 1 of the format TZif (RFC 8536)."""
    for line in RECORDED.read_text().splitlines():
        name, changes = json.loads(line)
        count = len(changes)  # Each change has a type of its own, and all share the empty abbreviation.
        header = struct.pack(">4s16x6l", b"TZif", 0, 0, 0, count, count, 1)
        times = b"".join(struct.pack(">l", at_s) for at_s, _ in changes)
        types = b"".join(struct.pack(">lBB", offset_s, False, 0) for _, offset_s in changes)
        path = directory / name
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(header + times + bytes(range(count)) + types + b"\0")
