"""Times as Kubernetes writes them, and ages as kubectl prints them."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.objects.meta import age, format_micro_time, format_time, human_duration, parse_duration, parse_time
from apiserver.objects.meta.values.times import canonical_micro_time, canonical_time


def test_formats():
    assert format_time(0) == "1970-01-01T00:00:00Z"
    assert format_time(1_700_000_000.99) == "2023-11-14T22:13:20Z"
    assert format_micro_time(1_700_000_000.000006) == "2023-11-14T22:13:20.000006Z"


def test_zero_time_of_go():
    """Go writes a time that was never set as the first second of year 1."""
    assert canonical_time("0001-01-01T01:00:00+01:00") == "0001-01-01T00:00:00Z"
    assert canonical_micro_time("0001-01-01T01:00:00.000000+01:00") == "0001-01-01T00:00:00.000000Z"
    with pytest.raises(ValueError, match="parsing time"):
        canonical_time("0001-01-01T00:00:00+01:00")


def test_canonical_times_are_in_utc():
    assert canonical_time("2026-01-02T05:04:05.9+02:00") == "2026-01-02T03:04:05Z"
    assert canonical_micro_time("2026-01-02T05:04:05.123456+02:00") == "2026-01-02T03:04:05.123456Z"
    assert canonical_micro_time("9999-01-02T03:04:05.123456Z") == "9999-01-02T03:04:05.123456Z"


@pytest.mark.parametrize(
    ("fraction", "why"),
    [
        ("Z", 'cannot parse "Z" as ".000000"'),
        (".12345Z", 'cannot parse ".12345Z" as ".000000"'),
        (".1234567Z", 'cannot parse "7Z" as "Z07:00"'),
    ],
)
def test_times_with_microseconds_have_six_digits(fraction: str, why: str):
    with pytest.raises(ValueError) as caught:
        canonical_micro_time(f"2026-01-02T03:04:05{fraction}")
    assert str(caught.value).endswith(f'as "2006-01-02T15:04:05.000000Z07:00": {why}')


def test_an_invalid_time_with_microseconds_is_named_as_a_whole():
    with pytest.raises(ValueError, match='parsing time "2026-13-02T03:04:05.123456Z": month must be in 1..12'):
        canonical_micro_time("2026-13-02T03:04:05.123456Z")


@pytest.mark.parametrize(
    "text",
    [
        "", "yesterday", "2026-01-02", "2026-01-02T03:04:05", "2026-13-02T03:04:05Z",
        "2026-01-02t03:04:05Z", "2026-01-02T03:04:05z", "\u0662026-01-02T03:04:05Z",
    ],
)  # fmt: skip
def test_invalid_times_are_rejected(text: str):
    with pytest.raises(ValueError, match="parsing time"):
        parse_time(text)


@given(st.integers(0, 4_000_000_000))
def test_formatted_times_can_be_parsed(seconds: int):
    assert parse_time(format_time(seconds)) == seconds


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-5, "<invalid>"),
        (-1.5, "0s"),
        (0, "0s"),
        (119, "119s"),
        (120, "2m"),
        (125, "2m5s"),
        (600, "10m"),
        (659, "10m"),
        (3 * 3600, "3h"),
        (3 * 3600 + 120, "3h2m"),
        (8 * 3600 + 60, "8h"),
        (47 * 3600, "47h"),
        (48 * 3600, "2d"),
        (49 * 3600, "2d1h"),
        (8 * 86400 + 3600, "8d"),
        (2 * 365 * 86400, "2y"),
        (3 * 365 * 86400 + 5 * 86400, "3y5d"),
        (9 * 365 * 86400 + 5 * 86400, "9y"),
    ],
)
def test_human_duration(seconds: float, text: str):
    assert human_duration(seconds) == text


def test_age():
    assert age("1970-01-01T00:00:10Z", 70) == "60s"
    assert age(None, 70) == "<unknown>"


def test_durations_are_limited_like_those_of_go():
    assert parse_duration("2562047h") == 2562047 * 3600
    for text in ("2562048h", "-2562048h", "9" * 400 + "h", "\u0661s"):
        assert parse_duration(text) is None
