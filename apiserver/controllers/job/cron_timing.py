"""Decides which scheduled time of a CronJob is due, and when the controller looks at the CronJob again.

Kubernetes does not list the times that a CronJob has missed. It takes the interval between the first two of them for the
period of the schedule, estimates their number from that, and searches only the last one or two periods. For an uneven
schedule, both results can be wrong. `0,1 9 * * *` seems to have a period of one minute: if it is resumed at noon, it has
"missed" 181 times, but neither 09:00 nor 09:01 gets a Job.

Upstream: pkg/controller/cronjob/utils.go.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.objects import api
from apiserver.objects.meta import parse_time
from apiserver.objects.meta.values.cron import CronError, Schedule

MANY_MISSED = 100
"""As upstream, more missed times than this cause a warning Event."""
MAX_STEPS = 100
"""The number of scheduled times that the search visits one by one, as upstream does, before it skips ahead.

On November 30, `* * * 1-11 *` seems to have a period of a month. Visiting its minutes would block the event loop for
seconds. Sparse schedules stay below this limit, because near a clock change, a search depends on where it starts.
"""


class NeverFiresError(CronError):
    """A schedule is well-formed but has no times, such as February 30. The message is upstream's."""

    def __init__(self) -> None:
        super().__init__("time difference between two schedules is less than 1 second")


class Missed(NamedTuple):
    """An estimate of the scheduled times that have passed without a Job.

    Attributes:
        number: Their estimated number.
        latest_s: The latest one, in Unix seconds. It is None if there is none, or if the search did not find it.
    """

    number: int
    latest_s: float | None

    @property
    def needs_warning(self) -> bool:
        """Whether the Event TooManyMissedTimes is recorded."""
        return self.latest_s is not None and self.number > MANY_MISSED


def find_missed(cron_job: api.CronJob, schedule: Schedule, now_s: float) -> Missed:
    """Estimates the missed times that are within startingDeadlineSeconds. Raises NeverFiresError.

    Earlier times are not seen at all, so upstream never gets to record its Event MissSchedule. `@every` counts from the
    start of the search, so it never fires if the deadline is shorter than its interval.
    """
    since_s = _last_run_s(cron_job)
    deadline_s = cron_job["spec"].get("startingDeadlineSeconds")
    if deadline_s is not None:
        since_s = max(since_s, now_s - _as_go_duration_s(deadline_s))
    return _estimate(schedule, since_s, now_s)


def next_time_s(cron_job: api.CronJob, schedule: Schedule, now_s: float) -> float | None:
    """Returns the scheduled time for which the CronJob is requeued, in Unix seconds, or None if there is none.

    It follows the latest missed time or the last run, not `now_s`, so that `@every` keeps its phase.
    """
    since_s = _last_run_s(cron_job)
    try:
        missed = _estimate(schedule, since_s, now_s)
    except NeverFiresError:
        return schedule.next_after(now_s)
    if missed.number == 0:
        return schedule.next_after(since_s)
    if missed.latest_s is None:
        return schedule.next_after(now_s)
    return schedule.next_after(missed.latest_s)


def _estimate(schedule: Schedule, since_s: float, now_s: float) -> Missed:
    first_s = schedule.next_after(since_s)
    if first_s is None:
        raise NeverFiresError
    if now_s < first_s:
        return Missed(0, None)
    second_s = schedule.next_after(first_s)
    if second_s is None:
        raise NeverFiresError
    if now_s < second_s:
        return Missed(1, first_s)

    period_s = second_s - first_s
    periods = int((now_s - first_s) // period_s)
    return Missed(periods + 1, _find_latest_s(schedule, first_s + (periods - 1) * period_s, now_s))


def _find_latest_s(schedule: Schedule, after_s: float, now_s: float) -> float | None:
    """Returns the last scheduled time that is later than `after_s` and not later than `now_s`, or None."""
    latest_s = None
    steps = 0
    candidate_s = schedule.next_after(after_s)
    while candidate_s is not None and candidate_s <= now_s:
        latest_s = candidate_s
        steps += 1
        if steps == MAX_STEPS:
            latest_s = _skip_ahead_s(schedule, latest_s, now_s)
        candidate_s = schedule.next_after(latest_s)
    return latest_s


def _skip_ahead_s(schedule: Schedule, scheduled_s: float, now_s: float) -> float:
    """Bisects from one scheduled time to another that is at most MAX_STEPS minutes before the last one until `now_s`."""
    end_s = now_s
    while end_s - scheduled_s > MAX_STEPS * 60:
        middle_s = (scheduled_s + end_s) / 2
        candidate_s = schedule.next_after(middle_s)
        if candidate_s is not None and candidate_s <= now_s:
            scheduled_s = candidate_s
        else:
            end_s = middle_s
    return scheduled_s


def _last_run_s(cron_job: api.CronJob) -> float:
    """Returns the time of the last run, or of the CronJob's creation."""
    status = cron_job.get("status") or {}
    return parse_time(status.get("lastScheduleTime") or cron_job["metadata"]["creationTimestamp"])


def _as_go_duration_s(seconds: int) -> float:
    """Returns the seconds after their conversion to nanoseconds in an int64.

    Above 292 years, it overflows. A deadline of 9999999999 is negative then, and no time is ever within it.
    """
    nanoseconds = (seconds * 10**9 + 2**63) % 2**64 - 2**63
    return nanoseconds / 10**9
