"""Measures how long watchers need for their backlog after an incident.

A watcher has caught up when the server has confirmed it, and it has received the last of its events that was written before the
catch-up began. Which event that is, only the history tells, at the end of the run. So the progress of each watcher is
sampled first, and evaluated later. A watcher with an announced gap in its backlog has no catch-up time, because it skips events.
"""

from __future__ import annotations

import asyncio
import math
import time
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from kvcluster.bench.engine.deliveries import Watcher
from kvcluster.bench.engine.history import History

POLL_S = 0.01
"""The resolution of catch-up times. Latencies are taken when events arrive."""
MIN_SATURATED_S = 0.05
"""The minimum duration of a catch-up for which the generator's CPU use is meaningful."""


@dataclass
class CatchUpReport:
    """The catch-ups of one worker's watchers.

    Attributes:
        behind: The number of watchers that did not catch up.
        times_ms: The number of watchers by their catch-up time.
        cpu_share: The worker's highest CPU use during a catch-up.
    """

    backlog: int = 0
    behind: int = 0
    times_ms: Counter[float] = field(default_factory=Counter)
    cpu_share: float = 0.0


class CatchUp:
    """One catch-up of a worker's watchers to the revision `target`. It begins when the object is created."""

    def __init__(self, watchers: Sequence[Watcher], target: int, now: Callable[[], float]) -> None:
        self._watchers = watchers
        self._target = target
        self._now = now
        self._started_s = now()
        self._started_cpu_s = time.process_time()
        self._revisions_before = [watcher.revision for watcher in watchers]
        self._polls: list[tuple[float, float]] = []
        """The seconds and the CPU seconds since the start, at each poll."""
        self._traces: list[dict[int, int]] = [{} for _ in watchers]
        """For each watcher: a revision that it has reached, and the first poll that found it there."""
        self._behind = list(zip(watchers, self._traces, strict=True))

    async def follow(self) -> None:
        """Samples the watchers until each has passed the target. A watcher of few keys may never do that."""
        while self._behind:
            self.poll()
            await asyncio.sleep(POLL_S)

    def poll(self) -> None:
        poll = len(self._polls)
        self._polls.append((self._now() - self._started_s, time.process_time() - self._started_cpu_s))
        behind = []
        for watcher, trace in self._behind:
            if watcher.is_confirmed:
                trace.setdefault(watcher.revision, poll)
            if not watcher.is_confirmed or watcher.revision < self._target:
                behind.append((watcher, trace))
        self._behind = behind

    def evaluate(self, history: History, report: CatchUpReport) -> None:
        """Adds the backlog and the times of this catch-up to the report."""
        self.poll()
        last_poll = 0
        for watcher, before, trace in zip(self._watchers, self._revisions_before, self._traces, strict=True):
            due = history.due(watcher.keys)
            start = bisect_right(due, max(before, watcher.since) or math.inf)
            stop = max(bisect_right(due, self._target), start)
            report.backlog += stop - start
            needed = due[stop - 1] if stop > start else 0
            revisions = list(trace)
            index = bisect_left(revisions, needed)
            if index == len(revisions):
                report.behind += 1
            elif not any(before < gap <= revisions[index] for gap in watcher.gaps):
                poll = trace[revisions[index]]
                last_poll = max(last_poll, poll)
                report.times_ms[self._polls[poll][0] * 1e3] += 1
        span_s, cpu_s = self._polls[last_poll]
        if span_s > MIN_SATURATED_S:
            report.cpu_share = max(report.cpu_share, cpu_s / span_s)
