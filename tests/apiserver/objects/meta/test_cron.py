"""Cron schedules. The cases are those of robfig/cron, which Kubernetes uses."""

from __future__ import annotations

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.objects.meta import format_time, parse_time
from apiserver.objects.meta.values.cron import CronError, parse_schedule


def next_times(schedule: str, after: str, zone: str = "", count: int = 1) -> list[str]:
    times, now_s = [], parse_time(after)
    parsed = parse_schedule(schedule, zone)
    for _ in range(count):
        found = parsed.next_after(now_s)
        assert found is not None
        now_s = found
        times.append(format_time(found))
    return times


@pytest.mark.parametrize(
    ("schedule", "after", "expected"),
    [
        ("* * * * *", "2024-01-01T00:00:30Z", "2024-01-01T00:01:00Z"),
        ("* * * * *", "2024-01-01T00:01:00Z", "2024-01-01T00:02:00Z"),
        ("*/15 * * * *", "2012-07-09T14:45:00Z", "2012-07-09T15:00:00Z"),
        ("20-35/15 * * * *", "2012-07-09T14:45:00Z", "2012-07-09T15:20:00Z"),
        ("0 0 29 2 *", "2021-03-01T00:00:00Z", "2024-02-29T00:00:00Z"),
        ("0 0 * Feb Mon", "2012-07-09T23:35:00Z", "2013-02-04T00:00:00Z"),
        (
            "0 0 1,15 * Sun",
            "2012-07-09T23:35:00Z",
            "2012-07-15T00:00:00Z",
        ),  # one matching day is enough: the 15th or a Sunday
        ("0 0 13 * Fri", "2012-07-09T23:35:00Z", "2012-07-13T00:00:00Z"),
        ("0 0 * * 0", "2012-07-09T23:35:00Z", "2012-07-15T00:00:00Z"),
        (
            "0 0 */10 * Sun",
            "2012-07-09T23:35:00Z",
            "2012-07-11T00:00:00Z",
        ),  # the 11th is enough, too
        ("5/20 * * * *", "2024-01-01T00:06:00Z", "2024-01-01T00:25:00Z"),
        ("@hourly", "2024-01-01T00:00:00Z", "2024-01-01T01:00:00Z"),
        ("@every 1h30m", "2024-01-01T00:00:05Z", "2024-01-01T01:30:05Z"),
        ("TZ=America/New_York 0 9 * * *", "2024-01-01T00:00:00Z", "2024-01-01T14:00:00Z"),
    ],
)
def test_next_time(schedule, after, expected):
    assert next_times(schedule, after) == [expected]


def test_clock_changes_skip_and_repeat_times():
    zone = ZoneInfo("America/New_York")
    skipped = next_times("30 2 * * *", "2012-03-10T08:00:00Z", "America/New_York")
    assert datetime.fromtimestamp(parse_time(skipped[0]), zone).day == 12, "02:30 does not exist on the 11th"
    twice = next_times("30 1 * * *", "2012-11-04T04:00:00Z", "America/New_York", 2)
    assert twice == ["2012-11-04T05:30:00Z", "2012-11-04T06:30:00Z"]


def test_a_skipped_midnight_extends_the_day_before():
    saturdays = next_times("0 5 * * SAT", "2024-09-07T00:00:00Z", "America/Santiago", 3)
    assert saturdays == ["2024-09-07T09:00:00Z", "2024-09-08T08:00:00Z", "2024-09-14T08:00:00Z"]


def test_the_search_passes_a_day_that_a_zone_skipped():
    assert next_times("0 0 1 1 *", "2011-12-01T00:00:00Z", "Pacific/Apia") == ["2011-12-31T10:00:00Z"]


@pytest.mark.parametrize("zone", ["Pacific/Honolulu", "Asia/Tokyo"])
def test_the_first_and_last_timestamps_do_not_overflow(zone):
    schedule = parse_schedule("@daily", zone)
    assert schedule.next_after(parse_time("0001-01-01T00:00:01Z")) is not None
    assert schedule.next_after(parse_time("9999-12-31T23:59:59Z")) is None


def test_impossible_dates_have_no_next_time():
    assert parse_schedule("0 0 30 2 *").next_after(0.0) is None


@pytest.mark.parametrize(
    ("schedule", "message"),
    [
        ("", "empty spec string"),
        ("* * * *", "expected exactly 5 fields, found 4: [* * * *]"),
        ("60 * * * *", "end of range (60) above maximum (59): 60"),
        ("5-1 * * * *", "beginning of range (5) beyond end of range (1): 5-1"),
        ("*/0 * * * *", "step of range should be a positive number: */0"),
        ("x * * * *", "failed to parse int from x"),
        ("@never", "unrecognized descriptor: @never"),
        ("@every nothing", "failed to parse duration"),
        ("TZ=Nowhere/Land * * * * *", "provided bad location Nowhere/Land"),
    ],
)
def test_invalid_schedules_are_rejected(schedule, message):
    with pytest.raises(CronError) as caught:
        parse_schedule(schedule)
    assert message in str(caught.value)


# Comparison with a simple implementation that checks every minute -----------------------------------------------------


def _field(low: int, high: int):
    number = st.integers(low, high)
    span = st.tuples(number, number).map(lambda pair: f"{min(pair)}-{max(pair)}")
    step = st.integers(1, 20)
    stepped = st.tuples(st.one_of(st.just("*"), span), step).map(lambda pair: f"{pair[0]}/{pair[1]}")
    return st.lists(st.one_of(number.map(str), span, stepped, st.just("*")), min_size=1, max_size=2).map(",".join)


def _matches(schedule, at: datetime) -> bool:
    of_month, of_week = at.day in schedule.days, at.isoweekday() % 7 in schedule.weekdays
    day = (of_month or of_week) if schedule.either_day else (of_month and of_week)
    return day and at.month in schedule.months and at.hour in schedule.hours and at.minute in schedule.minutes


@given(
    st.tuples(_field(0, 59), _field(0, 23), _field(1, 31), _field(1, 12), _field(0, 6)).map(" ".join),
    st.integers(1_699_000_000, 1_735_000_000),
    st.sampled_from(["", "America/New_York", "Europe/Berlin", "Australia/Sydney", "Asia/Kathmandu"]),
)
def test_next_time_is_the_first_matching_minute(text, now_s, zone):
    schedule = parse_schedule(text, zone)
    found = schedule.next_after(now_s)
    horizon_s = now_s + 3 * 86_400
    minute = (now_s // 60 + 1) * 60
    while minute <= horizon_s and not _matches(schedule, datetime.fromtimestamp(minute, schedule.zone)):
        minute += 60
    if minute <= horizon_s:
        assert found == minute
    else:
        assert found is None or found > horizon_s
