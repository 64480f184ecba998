"""Loads time zones from the host's zone files, or else from the package tzdata."""

from __future__ import annotations

import re
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

_NAME = re.compile(r"([A-Za-z][A-Za-z_]*/){0,3}[^/]+")
"""The form of a zone's name. The deepest ones are like posix/America/Argentina/Salta.

In tzdata, the directories are Python packages. Without this check, America.Argentina/Salta would be a zone too.
"""


def find_zone(name: str) -> ZoneInfo | None:
    """Returns the zone with an IANA name, such as Europe/Berlin, or None if there is no such zone."""
    if not _NAME.fullmatch(name):
        return None
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:
        return None
