"""CEL functions for timestamps and durations: parsing, formatting and accessors.

Upstream: cel-go's common/types/timestamp.go and duration.go.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from functools import lru_cache
from typing import Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from apiserver.objects.meta.cel.functions.declaring import declare
from apiserver.objects.meta.cel.values import Duration, Timestamp
from apiserver.objects.meta.times import duration_components, parse_time

ZONE_COST = 200
"""The cost of a time zone lookup, which may read files."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_OFFSET = re.compile(r"([+-]?)(\d\d):(\d\d)")
_UNITS_NS = {
    "ns": 1, "us": 10**3, "µs": 10**3, "μs": 10**3, "ms": 10**6, "s": 10**9, "m": 60 * 10**9, "h": 3600 * 10**9,
}  # fmt: skip
_MAX_DURATION_NS = 2**63 - 1
"""The longest duration that Go can represent: 292 years."""


def parse_timestamp(text: str) -> Timestamp:
    """Parses RFC 3339, with microsecond precision. Raises ValueError."""
    return Timestamp(round(parse_time(text) * 1_000_000) * 1000)


def parse_cel_duration(text: str) -> Duration:
    """Parses a duration in Go's format, such as "1h30m". Raises ValueError."""
    sign, body = (-1, text[1:]) if text.startswith("-") else (1, text.removeprefix("+"))
    components = duration_components(body)
    total = sum(int(Decimal(number) * _UNITS_NS[unit]) for number, unit in components)
    if (not components and body != "0") or total > _MAX_DURATION_NS:
        raise ValueError(f'time: invalid duration "{text}"')
    return Duration(sign * total)


def format_timestamp(value: Timestamp) -> str:
    text = _to_datetime(value).isoformat()[:19]  # strftime writes the year 1 as "1"
    fraction = f"{value % 10**9:09d}".rstrip("0")
    return f"{text}.{fraction}Z" if fraction else f"{text}Z"


def format_cel_duration(value: Duration) -> str:
    """Formats a duration in seconds, such as "90.5s"."""
    return f"{format((Decimal(int(value)) / 10**9).normalize(), 'f')}s"


@lru_cache(maxsize=64)
def _zone(name: str) -> tzinfo:
    found = _OFFSET.fullmatch(name)
    if found is not None:
        sign, hours, minutes = found.groups()
        offset = timedelta(hours=int(hours), minutes=int(minutes))
        return timezone(-offset if sign == "-" else offset)
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        raise ValueError(f"unknown time zone {name}") from None


def _to_datetime(value: Timestamp, zone: str = "UTC") -> datetime:
    moment = _EPOCH + timedelta(microseconds=value // 1000)
    return moment if zone == "UTC" else moment.astimezone(_zone(zone))


def _accessor(read: Callable[[datetime], int]) -> Callable[..., int]:
    return lambda value, *zone: read(_to_datetime(value, *zone))


_ACCESSORS: dict[str, Callable[[datetime], int]] = {
    "getFullYear": lambda moment: moment.year,
    "getMonth": lambda moment: moment.month - 1,
    "getDate": lambda moment: moment.day,
    "getDayOfMonth": lambda moment: moment.day - 1,
    "getDayOfWeek": lambda moment: moment.isoweekday() % 7,
    "getDayOfYear": lambda moment: moment.timetuple().tm_yday - 1,
    "getHours": lambda moment: moment.hour,
    "getMinutes": lambda moment: moment.minute,
    "getSeconds": lambda moment: moment.second,
    "getMilliseconds": lambda moment: moment.microsecond // 1000,
}


def _in_units(unit: str) -> Callable[[Any], int]:
    size = _UNITS_NS[unit]
    return lambda value: abs(value) // size * (1 if value >= 0 else -1)


FUNCTIONS = (
    *(declare(f"<timestamp>.{name}() int", _accessor(read)) for name, read in _ACCESSORS.items()),
    *(
        declare(f"<timestamp>.{name}(string) int", _accessor(read), lambda *_: ZONE_COST)
        for name, read in _ACCESSORS.items()
    ),
    declare("<duration>.getHours() int", _in_units("h")),
    declare("<duration>.getMinutes() int", _in_units("m")),
    declare("<duration>.getSeconds() int", _in_units("s")),
    declare("<duration>.getMilliseconds() int", _in_units("ms")),
)
