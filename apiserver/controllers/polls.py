"""Lets a controller's periodic checks sleep during an `advance`, for as long as they would find nothing.

    async def reconcile(self, key):
        if self._polls.skip(key):
            return
        self.queue.add_after(key, PERIOD_S, is_routine=True)
        ...
        self._polls.mark_idle(key, PERIOD_S, paths)

A controller does not list its inputs. Any change in the cluster resumes all polls, including a change that the poll itself
has made (kvcluster/virtual_time/skipping.py). The controller only says how long the result is independent of the time.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from functools import partial
from math import inf
from typing import NamedTuple

from apiserver.client import WorkQueue
from apiserver.controllers.controller import ControllerContext
from kvcluster.virtual_time.skipping import PeriodicWork, find_skipper

DISCOVERY = ("/apis", "/api")
"""The paths that `discover` reads."""


class _IdlePoll(NamedTuple):
    work: PeriodicWork
    until_s: float
    on_skipped: Callable[[int], object] | None


class Polls[Key: Hashable]:
    """The periodic checks of one controller, by their keys in its queue."""

    def __init__(self, context: ControllerContext, queue: WorkQueue[Key]) -> None:
        self._skipper = find_skipper()
        self._clock = context.clock
        self._user_agent = context.client.user_agent
        self._queue = queue
        self._idle: dict[Key, _IdlePoll] = {}

    def mark_idle(
        self,
        key: Key,
        period_s: float,
        paths: Iterable[str] = (),
        *,
        until_s: float = inf,
        on_skipped: Callable[[int], object] | None = None,
    ) -> None:
        """Notes that the next checks will have the same result as the one that has just ended, unless something changes.

        Args:
            key: The key of the check.
            period_s: The seconds between two checks.
            paths: The paths that a check reads, by which a fault or an audit rule can match it.
            until_s: The monotonic time from which the result may differ without any change.
            on_skipped: Called at the end of a skip, with the number of skipped checks.
        """
        if self._skipper.is_active:
            work = PeriodicWork(period_s, self._user_agent, tuple(("GET", path) for path in paths))
            self._idle[key] = _IdlePoll(work, until_s, on_skipped)

    def mark_busy(self, key: Key) -> None:
        """Notes that the next check must run, because it is caused by a change and not by the period."""
        self._idle.pop(key, None)

    def skip(self, key: Key) -> bool:
        """Returns whether the check that is due is skipped. If so, the key is queued again when a check is needed."""
        poll = self._idle.pop(key, None)
        if poll is None:
            return False
        resume = partial(self._resume, key, poll, self._clock.monotonic_s())
        return self._skipper.skip_polls((self, key), poll.work, resume, until_s=poll.until_s)

    def _resume(self, key: Key, poll: _IdlePoll, first_s: float, last_s: float, is_early: bool) -> None:
        period_s = poll.work.period_s
        if poll.on_skipped is not None:
            poll.on_skipped(round((last_s - first_s) / period_s) + 1)
        self._queue.add_after(key, last_s + period_s - self._clock.monotonic_s(), is_routine=True)
