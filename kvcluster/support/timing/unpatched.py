"""The system's clocks and `asyncio.sleep`, which the mocks of a test do not reach.

A fake cluster shares its process with the test. freezegun, time-machine and `mock.patch("asyncio.sleep")` change the time
for all threads, so the cluster would spin, stamp the wrong year, or never reach a timeout. Code that may run in a test's
process therefore uses this module; ruff rejects the usual functions there.

It does not keep references to `time.time` and `time.monotonic`: freezegun replaces those in every module, and a mock may
already be active when this module is imported.
"""

from __future__ import annotations

import asyncio
import selectors
import socket
import sys
import time as _time
from asyncio.tasks import sleep
from collections.abc import Callable
from contextlib import suppress
from functools import partial

__all__ = ["EventLoop", "monotonic", "sleep", "time"]

monotonic: Callable[[], float]
"""Returns the monotonic time in seconds."""
_read_wall_clock: Callable[[], float]

if not hasattr(_time, "clock_gettime"):  # as on Windows. A partial at least hides the function from freezegun.
    monotonic = partial(_time.monotonic)
    _read_wall_clock = partial(_time.time)
else:
    # This is the clock of `time.monotonic` (CLOCK_UPTIME_RAW on macOS), so its values fit any event loop.
    monotonic = partial(_time.clock_gettime, getattr(_time, "CLOCK_UPTIME_RAW", _time.CLOCK_MONOTONIC))
    _read_wall_clock = partial(_time.clock_gettime, _time.CLOCK_REALTIME)


def time() -> float:
    """Returns the wall-clock time, in seconds since the epoch."""
    # time-machine patches the C functions themselves, and offers the originals as its "escape hatch".
    escape_hatch = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    if escape_hatch is not None and escape_hatch.is_travelling():
        with suppress(ValueError):  # the test's thread has just ended the travel
            return float(escape_hatch.time.time())
    return _read_wall_clock()


class EventLoop(asyncio.SelectorEventLoop):
    """An event loop whose timers and timeouts keep running while a test freezes `time.monotonic`."""

    def __init__(self, selector: selectors.BaseSelector | None = None) -> None:
        self._own_selector = selector or selectors.DefaultSelector()
        super().__init__(self._own_selector)
        # So far the loop has only the socket through which other threads wake it.
        self._wakeup_descriptors = set(self._own_selector.get_map())

    def time(self) -> float:
        return monotonic()

    def shut_down_sockets(self) -> None:
        """Ends all connections of a blocked loop, and makes its ports refuse new ones. Call it from another thread.

        The descriptors stay open, because the loop still uses them if it ever continues.
        """
        for descriptor in set(self._own_selector.get_map() or ()) - self._wakeup_descriptors:
            assert isinstance(descriptor, int)
            with suppress(OSError), socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM) as copy:  # or a pipe
                copy.shutdown(socket.SHUT_RDWR)
