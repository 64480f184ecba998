"""Parses the times in a value, and decides whether a time depends on when its run started.

For example, "expires in 90 days" gives another date in each run, but is the same behavior.

The references cannot show this by themselves: they may run within one second, and a value may be rounded to minutes.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import NamedTuple

DAY_S = 86_400
RECENT_S = DAY_S + 2 * 3600
"""A time within this many seconds of a run counts as "now" in that run, and so is not compared.

The limit covers every time zone. It is not exactly one day, so that "in a day" is within the limit in every run.
"""
MAX_NUMBER_DISTANCE_S = 400 * DAY_S
"""A number may be a time since the epoch if it is this close to a run. It covers a token that expires in a year."""
ROUNDINGS_S = (1, 60, 3600, DAY_S)
UNITS_PER_S = (1 / 60, 1, 1e3, 1e6, 1e9)
"""The units in which times since the epoch are written. The names of a CronJob's Jobs have minutes."""

_FRACTION = r"(?:[.,]\d+)?"
_ZONE = r"(?:Z| ?[-+]\d\d:?\d\d(?!\d))?"
TIME = (
    rf"(?<!\d)(?:\d{{4}}[-/]\d\d[-/]\d\d[T ]\d\d:\d\d(?::\d\d{_FRACTION})?{_ZONE}(?: [A-Z]+ m=\+[\d.]+)?"
    rf"|\w{{3}}, \d\d \w{{3}} \d{{4}} \d\d:\d\d:\d\d{_ZONE}"
    r"|20\d\d-?[01]\d-?[0-3]\d[-_Tt]?[0-2]\d(?:[-.]?[0-5]\d){1,2}"
    r"|\d{4}-\d\d-\d\d"
    rf"|(?<!:)\d\d:\d\d:\d\d{_FRACTION}"
    r"|(?<![A-Za-z.])\d{8,19}(?:\.\d+)?(?![A-Za-z]))(?!\d)"
)
"""A pattern for what may be a time: RFC 3339 and its relatives, an HTTP date, a date, a time of day, or a long number."""


class Period(NamedTuple):
    """The start of a run and the moment at which its state was read, in seconds since the epoch.

    A run has one period on the system's clock, and one on the cluster's clock.
    """

    start_s: float
    end_s: float


def is_near(time_s: float, periods: Sequence[Period], distance_s: float = RECENT_S) -> bool:
    """Returns whether a time is within a distance of a run, on any of its clocks."""
    return any(period.start_s - distance_s <= time_s <= period.end_s + distance_s for period in periods)


def parse_time(text: str, periods: Sequence[Period]) -> float | None:
    """Returns a text that matches TIME in seconds since the epoch, or None if the text is not a time after all.

    A time of day without a date is placed on 1970-01-01.
    """
    if text.replace(".", "", 1).isdecimal():
        for units in UNITS_PER_S:
            if is_near(time_s := float(text) / units, periods, MAX_NUMBER_DISTANCE_S):
                return time_s
        if not text.startswith("20"):  # otherwise it may be a date without separators, such as 20260131
            return None
    with suppress(ValueError, OverflowError):
        if text[0].isalpha():
            moment = parsedate_to_datetime(text)
        elif text[2] == ":":
            moment = datetime.fromisoformat(f"1970-01-01T{text}")
        elif ":" in text:
            moment = datetime.fromisoformat(re.sub(r" [A-Z]+ m=.*| (?=[-+])", "", text.replace("/", "-")))
        else:
            digits = re.sub(r"\D", "", text)
            moment = datetime.fromisoformat(f"{digits[:8]}T{digits[8:] or '00'}")
        return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
    return None


def moves_with_run(usual_s: float, reference: Sequence[Period], actual_s: float, run: Sequence[Period]) -> bool:
    """Returns whether a time in a reference and a time in a run can both be "now" plus the same offset, such as 90 days.

    `usual_s` is the time in the reference, and `actual_s` is the time in the run.
    """
    for unit_s in ROUNDINGS_S:
        if unit_s > 1 and (usual_s % unit_s or actual_s % unit_s):
            break
        shift = actual_s // unit_s - usual_s // unit_s
        for before, after in zip(reference, run, strict=True):
            least = after.start_s // unit_s - before.end_s // unit_s
            most = after.end_s // unit_s - before.start_s // unit_s
            if least <= shift <= most:
                return True
    return False


def has_similar_distance(usual_s: float, reference: Sequence[Period], actual_s: float, run: Sequence[Period]) -> bool:
    """Returns whether two times have the same distance from their runs, give or take RECENT_S."""
    return any(
        is_near(actual_s - usual_s + before.start_s, [after]) for before, after in zip(reference, run, strict=True)
    )
