"""Parses and formats Kubernetes timestamps and durations, and formats ages as kubectl does.

`metav1.Time` is RFC 3339 in UTC with seconds ("2026-01-02T03:04:05Z"), `metav1.MicroTime` the same with microseconds. In Python,
a time is a number of seconds since the epoch. A duration is in Go's format: "30s", "1m30s", "500ms".

Upstream: apimachinery pkg/apis/meta/v1 (time.go, micro_time.go) and pkg/util/duration.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, timezone
from functools import lru_cache

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_RFC3339 = re.compile(r"\d{4}-\d{2}-\d{2}T\d{2}:\d{2}:\d{2}(?:[.,](\d{1,9}))?(?:(Z)|([+-])(\d{2}):(\d{2}))", re.ASCII)

_MICROS = re.compile(r"[.,]\d{6}", re.ASCII)
_CANONICAL_MICROS = re.compile(r"\.\d{6}Z", re.ASCII)
_MICRO_LAYOUT = "2006-01-02T15:04:05.000000Z07:00"

_UNITS_S = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "μs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
_COMPONENT = re.compile(r"(\d++(?:\.\d*+)?|\.\d++)(ns|us|µs|μs|ms|s|m|h)", re.ASCII)
_DURATION = re.compile(f"(?:{_COMPONENT.pattern})++", re.ASCII)
_MAX_DURATION_S = 2**63 / 1e9  # Go counts nanoseconds

_MINUTE = 60
_HOUR = 60 * _MINUTE
_DAY_HOURS = 24
_YEAR_HOURS = 365 * _DAY_HOURS


def format_time(seconds: float) -> str:
    """Formats a metav1.Time: RFC 3339 in UTC, without a fraction."""
    return _format_seconds(int(seconds // 1))


@lru_cache(maxsize=16)  # writes in the same second share the string
def _format_seconds(seconds: int) -> str:
    return f"{(_EPOCH + timedelta(seconds=seconds)).isoformat()[:19]}Z"  # strftime writes the year 1 as "1"


def format_micro_time(seconds: float) -> str:
    """Formats a metav1.MicroTime: RFC 3339 in UTC, with six fractional digits."""
    whole, micros = divmod(round(seconds * 1_000_000), 1_000_000)
    return f"{_format_seconds(whole)[:19]}.{micros:06d}Z"


def format_local_time(seconds: float) -> str:
    """Formats a time for display, in the local time zone, with milliseconds: "2026-01-02 17:04:05.120"."""
    return datetime.fromtimestamp(seconds).isoformat(" ", "milliseconds")  # noqa: DTZ006 - the local time is meant


def parse_time(text: str, layout: str = "2006-01-02T15:04:05Z07:00") -> float:
    """Parses RFC 3339, with any offset and up to nine fractional digits, into seconds since the epoch.

    Raises ValueError, whose message names `layout` as the expected format.
    """
    match = _RFC3339.fullmatch(text)
    if match is None:
        valid = _RFC3339.match(text)
        if valid is not None:
            raise ValueError(f'parsing time "{text}": extra text: "{text[valid.end() :]}"')
        raise ValueError(f'parsing time "{text}" as "{layout}": cannot parse "{text}" as "2006"')
    fraction, _, sign, offset_hours, offset_minutes = match.groups()
    zone: timezone = UTC
    if sign:
        offset = timedelta(hours=int(offset_hours), minutes=int(offset_minutes))
        zone = timezone(-offset if sign == "-" else offset)
    try:
        moment = datetime.fromisoformat(text[:19]).replace(tzinfo=zone).astimezone(UTC)
    except (ValueError, OverflowError) as error:
        raise ValueError(f'parsing time "{text}": {error}') from None
    micros = int(fraction.ljust(9, "0")[:6]) if fraction else 0
    return (moment - _EPOCH).total_seconds() + micros / 1_000_000


@lru_cache(maxsize=4096)
def canonical_time(text: str) -> str:
    """Converts a timestamp to the canonical form of metav1.Time. Raises ValueError."""
    if len(text) == 20 and text[-1] == "Z" and _RFC3339.fullmatch(text):
        parse_time(text)
        return text
    return format_time(parse_time(text))


def canonical_micro_time(text: str) -> str:
    """Converts a timestamp to the canonical form of metav1.MicroTime. Raises ValueError without six fractional digits."""
    if _CANONICAL_MICROS.fullmatch(text, 19):
        try:
            canonical_time(f"{text[:19]}Z")
        except ValueError:
            pass  # raised again below, with the whole string
        else:
            return text
    seconds, rest = parse_time(text, _MICRO_LAYOUT), text[19:]
    wanted = ".000000" if not _MICROS.match(rest) else "Z07:00" if rest[7].isdigit() else ""
    if wanted:
        rest = rest if wanted[0] == "." else rest[7:]
        raise ValueError(f'parsing time "{text}" as "{_MICRO_LAYOUT}": cannot parse "{rest}" as "{wanted}"')
    return format_micro_time(seconds)


def age(timestamp: str | None, now: float) -> str:
    """Returns the value of kubectl's AGE column, or "<unknown>" without a timestamp."""
    if not timestamp:
        return "<unknown>"
    return human_duration(now - parse_time(timestamp))


def human_duration(seconds: float) -> str:
    """Formats a duration as kubectl prints it, in at most two units."""
    whole = int(seconds)
    if whole < -1:
        return "<invalid>"
    if whole < 0:
        return "0s"
    if whole < 2 * _MINUTE:
        return f"{whole}s"
    minutes = whole // _MINUTE
    if minutes < 10:
        return _two_units(minutes, "m", whole % _MINUTE, "s")
    if minutes < 180:
        return f"{minutes}m"
    hours = whole // _HOUR
    if hours < 8:
        return _two_units(hours, "h", minutes % 60, "m")
    if hours < 2 * _DAY_HOURS:
        return f"{hours}h"
    days = hours // _DAY_HOURS
    if days < 8:
        return _two_units(days, "d", hours % _DAY_HOURS, "h")
    if hours < 2 * _YEAR_HOURS:
        return f"{days}d"
    if hours < 8 * _YEAR_HOURS:
        return _two_units(hours // _YEAR_HOURS, "y", days % 365, "d")
    return f"{hours // _YEAR_HOURS}y"


def _two_units(large: int, large_unit: str, small: int, small_unit: str) -> str:
    return f"{large}{large_unit}{small}{small_unit}" if small else f"{large}{large_unit}"


def duration_components(text: str) -> list[tuple[str, str]]:
    """Splits an unsigned duration into (number, unit) components. Returns [] for an invalid duration."""
    return _COMPONENT.findall(text) if _DURATION.fullmatch(text) else []


def parse_duration(text: str) -> float | None:
    """Parses a Go duration into seconds. Returns None if it is invalid."""
    if text.lstrip("+-") == "0":
        return 0.0
    sign, rest = (-1.0, text[1:]) if text.startswith("-") else (1.0, text.removeprefix("+"))
    components = duration_components(rest)
    if not components:
        return None
    seconds = sum(float(number) * _UNITS_S[unit] for number, unit in components)
    return sign * seconds if seconds < _MAX_DURATION_S else None
