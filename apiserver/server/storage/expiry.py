"""Expires continue tokens, exact lists and watches of Events on a virtual clock, when a periodic compaction would.

The store itself is compacted in real time (compaction.py). Otherwise `advance(hours=1)` would delete the history that
`kube.history` and the report of a failed test show (decision 0060).

Upstream: apiserver/pkg/storage/etcd3/compact.go.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from apiserver.server.storage.store_watch import StoreWatch
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing.timers import TimerHandle
from kvcluster.support.timing.virtual_clock import VirtualClock

log = logging.getLogger(__name__)


class RevisionExpiry:
    """Decides which revisions clients can no longer list. No revision expires unless `run` is running.

    At the end of each interval, the revisions expire that existed at its start. So a token lasts for one to two intervals.

    Args:
        store_watch: Knows the newest revision.
        bump_revision: Increases the store's revision without changing an object.
    """

    def __init__(self, store_watch: StoreWatch, bump_revision: Callable[[], Awaitable[object]]) -> None:
        self._store_watch = store_watch
        self._bump_revision = bump_revision
        self._expired_revision = 0
        self._expiring_revision = 0
        self._timers: list[TimerHandle] = []
        self._needs_bump = asyncio.Event()

    def has_expired(self, revision: int) -> bool:
        """Returns whether a revision has expired. The newest revision never has, because new lists get it."""
        return revision <= self._expired_revision and revision < self._store_watch.revision

    async def run(self, clock: VirtualClock, interval_s: float) -> None:
        """Expires revisions until it is cancelled."""
        self._set_timers(clock, interval_s)
        try:
            while True:
                # Upstream writes a key for each compaction, so tokens also expire in a cluster where nothing changes.
                await self._needs_bump.wait()
                self._needs_bump.clear()
                try:
                    await self._bump_revision()
                except STORE_ERRORS as error:
                    log.info("expiring old revisions: %s", error)
        finally:
            self._cancel_timers()

    def _end_interval(self, clock: VirtualClock, interval_s: float) -> None:
        self._expired_revision = self._expiring_revision
        self._expiring_revision = self._store_watch.revision
        self._needs_bump.set()
        self._cancel_timers()
        self._set_timers(clock, interval_s)

    def _set_timers(self, clock: VirtualClock, interval_s: float) -> None:
        # The last two ends of an interval decide what has expired after an `advance`, so the earlier ones are skipped.
        skipped = max(clock.remaining_advance_s // interval_s - 2, 0)
        self._timers.append(clock.routine.call_later((1 + skipped) * interval_s, self._end_interval, clock, interval_s))
        if skipped:  # this timer is the first to run if the `advance` is cancelled
            self._timers.append(clock.deferred_timers.call_later(interval_s, self._end_interval, clock, interval_s))

    def _cancel_timers(self) -> None:
        for timer in self._timers:
            timer.cancel()
        self._timers.clear()
