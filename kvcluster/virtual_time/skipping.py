"""Skips periodic work that nobody would notice during an `advance` (docs/decisions/0061-skipping-idle-work.md).

    without skipping    |  |  |  |  |  |  |  |  |  |  |  |  |  |  |  |     each | is a run
    with skipping       |  ·  ·  ·  ·  ·  |  |  ·  ·  ·  ·  ·  ·  ·  |     each · is a skipped run
                        ▲ the start     ▲ a change                    ▲ the end of the advance

The work keeps its rhythm: it resumes with the run that would have been the next one anyway. So whatever it then does happens
at the same time as without skipping. There are two kinds of work. A *beat* writes only a timestamp, and is skipped until
`interrupt`. A *poll* reads its inputs and has found nothing to do, and is skipped until `note_change` or `interrupt`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from kvcluster.support.timing.timers import TimerHandle

if TYPE_CHECKING:
    from kvcluster.virtual_time.virtual_clock import VirtualClock

PROPAGATION_S = 1.0
"""The time within which a change reaches the cache that a poll reads. It is far above the delays of "realistic"."""
MARGIN_S = 0.1
"""A skip ends this much early, so that no rounding error lets it cover a run that is needed.

It also leaves time for the delayed reactions of "realistic" to the last run, before the `advance` ends.
"""


class PeriodicWork(NamedTuple):
    """What one run of periodic work looks like from the outside.

    Attributes:
        period_s: The time between two runs, in seconds.
        user_agent: The client that sends the requests.
        requests: The method and the path of each request.
        is_late: Whether this is a skipped run that is made up for afterward.
    """

    period_s: float
    user_agent: str = ""
    requests: tuple[tuple[str, str], ...] = ()
    is_late: bool = False


Resume = Callable[[float, bool], object]
"""Schedules the next run after a skip.

It gets the monotonic time of the last run, whether real or skipped, and whether the skip has ended earlier than planned.
"""


class _Skip(NamedTuple):
    find_last_run_s: Callable[[float], float]
    resume: Resume
    timer: TimerHandle


class Skipper:
    """The periodic work that is being skipped, by key. Outside of an `advance`, there is none.

    Args:
        clock: The clock of the work. With None, nothing is ever skipped.
        is_observed: Returns whether a client would notice that the work is missing. Call `interrupt` if that may have changed.

    Attributes:
        on_beats_skipped: Called at the end of a beat's skip, and before a skipped run is made up for, with the beat's key and
            the monotonic time of its last run. It is for a monitor of the beats, to which the skipped ones count as received.
    """

    def __init__(
        self, clock: VirtualClock | None = None, is_observed: Callable[[PeriodicWork], bool] = lambda work: False
    ) -> None:
        self.on_beats_skipped: Callable[[Hashable, float], object] = lambda key, last_run_s: None
        self._clock = clock
        self._is_observed = is_observed
        self._beats: dict[Hashable, _Skip] = {}
        self._polls: dict[Hashable, _Skip] = {}
        self._changed_s: float | None = None  # None until the first use in an `advance`

    @property
    def is_active(self) -> bool:
        """Whether an `advance` is running, so that work can be skipped and changes must be noted."""
        return self._clock is not None and self._clock.is_advancing

    def is_observed(self, work: PeriodicWork) -> bool:
        """Returns whether a client would notice that a run of the work is missing."""
        return self._is_observed(work)

    def can_omit(self, work: PeriodicWork, next_chance_s: float) -> bool:
        """Returns whether the work is unobserved, and the `advance` lasts beyond a chance to run it in this many seconds."""
        if self._clock is None or self._clock.remaining_advance_s < next_chance_s + MARGIN_S:
            return False
        return not self._is_observed(work)

    def is_skipping_beat(self, key: Hashable) -> bool:
        return key in self._beats

    def skip_beats(
        self,
        key: Hashable,
        work: PeriodicWork,
        resume: Resume,
        *,
        until_s: float = math.inf,
        find_last_run_s: Callable[[float], float] | None = None,
    ) -> bool:
        """Skips the runs after the one that has just succeeded. Returns False if the caller must schedule the next run.

        Args:
            key: Identifies the beat.
            work: Describes a run.
            resume: Called at the end of the skip.
            until_s: The first run at or after this monotonic time is not skipped. Nor is the last run of the `advance`.
            find_last_run_s: Returns the time of the last run up to a monotonic time, if the runs are not whole periods
                from now.
        """
        self.end_beat_skip(key)
        return self._skip(self._beats, key, work, resume, until_s, find_last_run_s)

    def skip_polls(self, key: Hashable, work: PeriodicWork, resume: Resume, *, until_s: float = math.inf) -> bool:
        """Skips the run that is due now and the next ones, if the previous run has seen every change.

        Returns False if the caller must run now. The arguments are those of `skip_beats`.
        """
        if not self.is_active:
            return False
        assert self._clock is not None
        previous_run_s = self._clock.monotonic_s() - work.period_s
        if previous_run_s <= self._find_last_change_s() + PROPAGATION_S:
            return False
        return self._skip(self._polls, key, work, resume, until_s, None)

    def note_change(self) -> None:
        """Resumes all polls, because one of their inputs may have changed."""
        if self._changed_s is None:
            return
        assert self._clock is not None
        self._changed_s = self._clock.monotonic_s()
        for key in list(self._polls):
            self._end(self._polls, key, True)

    def interrupt(self) -> None:
        """Resumes all work. What is still idle and unobserved after its next run is skipped again."""
        self.note_change()
        for key in list(self._beats):
            self._end(self._beats, key, True)

    def end_beat_skip(self, key: Hashable) -> None:
        """Resumes one beat, if it is being skipped."""
        self._end(self._beats, key, True)

    def _find_last_change_s(self) -> float:
        """Changes are not tracked between two advances, so the first use in an `advance` counts as one."""
        assert self._clock is not None
        if self._changed_s is None:
            self._changed_s = self._clock.monotonic_s()
            self._clock.deferred_timers.call_later(0, self._on_advance_ended)
        return self._changed_s

    def _on_advance_ended(self) -> None:
        self.interrupt()  # there are skips only if the `advance` was cancelled
        self._changed_s = None

    def _skip(
        self,
        skips: dict[Hashable, _Skip],
        key: Hashable,
        work: PeriodicWork,
        resume: Resume,
        until_s: float,
        find_last_run_s: Callable[[float], float] | None,
    ) -> bool:
        if self._clock is None:
            return False
        now_s = self._clock.monotonic_s()
        duration_s = min(until_s - now_s, self._clock.remaining_advance_s - work.period_s) - MARGIN_S
        if duration_s < work.period_s or self._is_observed(work):
            return False
        self._find_last_change_s()  # so that a cancellation of the `advance` ends this skip
        if key in skips:
            skips[key].timer.cancel()
        timer = self._clock.routine.call_later(duration_s, self._end, skips, key, False)
        skips[key] = _Skip(find_last_run_s or partial(_add_periods, now_s, work.period_s), resume, timer)
        return True

    def _end(self, skips: dict[Hashable, _Skip], key: Hashable, is_early: bool) -> None:
        skip = skips.pop(key, None)
        if skip is None:
            return
        assert self._clock is not None
        skip.timer.cancel()
        last_run_s = skip.find_last_run_s(self._clock.monotonic_s())
        if skips is self._beats:
            self.on_beats_skipped(key, last_run_s)
        skip.resume(last_run_s, is_early)


_skipper: ContextVar[Skipper] = ContextVar("skipper")


@contextmanager
def using_skipper(skipper: Skipper) -> Iterator[None]:
    """Gives a Skipper to the work that the block builds, without a parameter in its public constructor."""
    token = _skipper.set(skipper)
    try:
        yield
    finally:
        _skipper.reset(token)


def find_skipper() -> Skipper:
    """Returns the Skipper of `using_skipper`, or else one that skips nothing."""
    return _skipper.get(None) or Skipper()


def _add_periods(time_s: float, period_s: float, limit_s: float) -> float:
    """Adds as many periods as fit below a limit, with the same rounding as one timer after another.

    The last bit decides the order of two timers that are set for the same time, such as a poll and a deadline.
    """
    while time_s + period_s <= limit_s:
        # A sum with whole seconds is rounded only when it passes a power of two.
        exact_until_s = min(limit_s, 2.0 ** math.frexp(time_s)[1])
        time_s += period_s * max((exact_until_s - time_s) // period_s - 1, 1)
    return time_s
