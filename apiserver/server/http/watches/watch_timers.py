"""When a watch gets its bookmarks, and when it times out.

Upstream: apiserver/pkg/endpoints/handlers/get.go, and cacheWatcher.nextBookmarkTime in apiserver/pkg/storage/cacher.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random
from typing import Protocol

from apiserver.server.http.query import parse_number
from kvcluster.support.timing.timers import TimerClock, TimerHandle

MIN_TIMEOUT_S = 1800
"""The default of kube-apiserver's --min-request-timeout. A watch without a timeout lasts one to two times as long."""
MAX_TIMEOUT_S = 365 * 86_400
"""Our cap on timeoutSeconds, which keeps the deadline in the range of every event loop's timers."""
BOOKMARK_S = 60.0
"""The interval of upstream's bookmarks (defaultBookmarkFrequency)."""
LAST_BOOKMARK_S = 2.0
"""Upstream's time between the last bookmark and the timeout. The client's next watch resumes from that bookmark."""


def choose_timeout_s(query: Mapping[str, str], jitter: Random) -> float:
    """Returns the watch timeout in seconds. The default is jittered, so that clients do not all reconnect at the same time."""
    timeout_s = parse_number(query, "timeoutSeconds")
    if timeout_s == 0:
        return MIN_TIMEOUT_S * (1 + jitter.random())
    return float(min(max(timeout_s, 0), MAX_TIMEOUT_S))


class TimedWatch(Protocol):
    """The watch of a `WatchTimer`. Both methods may cancel the timer."""

    def send_bookmark(self) -> None: ...

    def time_out(self) -> None: ...


class WatchTimer:
    """Times the bookmarks and the end of one watch on one clock. The timeout begins when the timer is created."""

    __slots__ = ("_clock", "_wants_bookmarks", "_deadline_s", "_ticked_s", "_handle")

    def __init__(self, clock: TimerClock, timeout_s: float, *, wants_bookmarks: bool) -> None:
        self._clock = clock
        self._wants_bookmarks = wants_bookmarks
        self._ticked_s = clock.monotonic_s()
        self._deadline_s = self._ticked_s + timeout_s
        self._handle: TimerHandle | None = None

    def start(self, watch: TimedWatch) -> None:
        """Sets the timer for the next bookmark, or else for the timeout."""
        due_s = self._deadline_s
        last_bookmark_s = self._deadline_s - LAST_BOOKMARK_S
        if self._wants_bookmarks and self._ticked_s < last_bookmark_s:
            due_s = min(self._ticked_s + BOOKMARK_S, last_bookmark_s)
        delay_s = due_s - self._clock.monotonic_s()
        self._handle = self._clock.call_later(delay_s, self._tick, due_s, watch)

    def _tick(self, due_s: float, watch: TimedWatch) -> None:
        # uvloop can run a timer a millisecond early. After an `advance`, a timer can be hours late.
        self._ticked_s = max(self._clock.monotonic_s(), due_s)
        if self._ticked_s < self._deadline_s:
            self.start(watch)
            watch.send_bookmark()
            return
        is_bookmark_due = due_s < self._deadline_s
        is_bookmark_outdated = self._ticked_s > self._deadline_s + LAST_BOOKMARK_S
        if self._wants_bookmarks and (is_bookmark_due or is_bookmark_outdated):
            watch.send_bookmark()
        watch.time_out()

    def cancel(self) -> None:
        """Stops the timer. It is idempotent."""
        if self._handle is not None:
            self._handle.cancel()
            self._handle = None
