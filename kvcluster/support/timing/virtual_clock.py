"""A virtual clock with timers, which tests can advance, for everything that runs in one event loop.

    async def main(clock):
        clock.call_later(300, evict)            # runs after 300 s of the clock's time
        await clock.advance(600)                # runs every timer of these 600 s in order, each with all of its consequences

    clock = VirtualClock("manual")
    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:    # the loop notifies the clock when it is idle
        runner.run(main(clock))

    mode        passes by itself      waits that are skipped when the loop is idle
    "real"      yes                   none
    "manual"    no                    waits for work timers, up to SHORT_S (otherwise no pod could start)
    "auto"      yes                   waits for work timers; before a longer skip, clients have QUIET_S to act

There are three kinds of timers. Work timers are pending actions, such as a retry or an eviction. Routine timers are periodic
or distant, such as heartbeats and schedules. They are created with `clock.routine`, and the clock never skips to them.
Deferred timers are routine timers that wait for the end of an `advance`, such as the timeout of a watch. They concern
clients in other threads and processes, which cannot react while hours pass in milliseconds.

Both `advance` and "auto" wait for a client that was sent a change, before they move far past it (reactions.py).
They and `settle` also wait for a call into a user's code, such as a webhook (holds.py).

A clock that passes by itself also steps with the system's wall clock, for example after a laptop's sleep. Timers follow the
monotonic time, which does not step.

Sockets, requests and Raft use real time, so advancing the clock breaks no connection.

Upstream: k8s.io/utils/clock/testing (FakeClock).
"""

from __future__ import annotations

import asyncio
import heapq
import math
import selectors
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import Context, copy_context
from time import thread_time
from typing import Any, Literal, NamedTuple, Protocol

from kvcluster.support.timing import unpatched
from kvcluster.support.timing.clock import Clock
from kvcluster.support.timing.holds import Holds, waiting_for_clock
from kvcluster.support.timing.reactions import Reactions
from kvcluster.support.timing.timers import LoopClock, TimerClock
from kvcluster.support.timing.wait_limits import DefaultTimeout, WaitLimit, reaction_waits_of

TimeMode = Literal["real", "manual", "auto"]
TIME_MODES = ("real", "manual", "auto")
SHORT_S = 1.0
"""The longest wait that is skipped at once.

It covers the start of a pod and batching, but no long backoff or grace period, which a test may want to observe.
"""
QUIET_S = 0.01
"""Real time for a client in another process to react.

A slower client sees the clock jump; a higher value slows down every long skip.
"""
MAX_QUIET_CHECKS = 100
"""After this many periods of QUIET_S, a second in all, "auto" skips anyway, so that a client that polls cannot stop it."""
SETTLE_TIMEOUT_S = DefaultTimeout(30)
"""The default timeout of `settle`, which is that of `kubectl wait`. Then it raises TimeoutError."""
MAX_BUSY_S = 2.0
"""The CPU time for which `wait_at_rest` waits, so that a busy host does not shorten it. It suffices to start hundreds of pods."""
BUSY_CHECK_S = 0.1
"""How often `wait_at_rest` checks that limit, in seconds of real time."""
START_FRACTION_S = 1 / 1024
"""The fraction of a second at which a manual clock starts. A float has it exactly.

It is fixed, because timestamps have whole seconds: two of them would otherwise be equal only in some runs. It is not 0, because
Python's `isoformat` then omits the microseconds, which Kubernetes requires in the times of a Lease.
"""
MIN_PURGE = 64
"""The minimum heap size for a purge. Cancelled timers are purged whenever the heap has doubled.

A smaller heap would be purged often, to free next to nothing.
"""
MAX_TIMESTAMP_S = 253_402_300_799.0
"""The end of the year 9999, in seconds since the epoch: Kubernetes' timestamps have four digits for the year."""


class _Loop(unpatched.EventLoop):
    """An event loop that calls `when_idle` when no callback is ready, no socket has data, and no thread computes for it.

    Attributes:
        when_idle: The idle callback. It returns whether it has scheduled something.
        io_count: The number of polls in which sockets had data.
        computations: The number of blocks of `counting_as_busy` that have not ended.
        clock_holds: The calls into users' code that are in progress.
    """

    def __init__(self, when_idle: Callable[[], bool]) -> None:
        self.when_idle = when_idle
        self.io_count = 0
        self.computations = 0
        self.clock_holds = Holds()
        super().__init__(_Selector(self))


class _Selector(selectors.DefaultSelector):
    def __init__(self, loop: _Loop) -> None:
        super().__init__()
        self._loop = loop

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Polls the sockets, and calls `when_idle` before it blocks. `timeout` is 0 if callbacks are ready."""
        ready = super().select(0)
        if not ready and (timeout is None or timeout > 0):
            if not self._loop.computations and self._loop.when_idle():
                return []
            ready = super().select(timeout)
        if ready:
            self._loop.io_count += 1
        return ready


@contextmanager
def counting_as_busy() -> Iterator[None]:
    """Keeps the running loop's virtual clock from skipping ahead or settling, while the block waits for a computation.

    So work takes no virtual time, whether it runs in the loop or in a thread. The computation must not wait for the clock.
    """
    loop = asyncio.get_running_loop()
    if not isinstance(loop, _Loop):
        yield
        return
    loop.computations += 1
    try:
        yield
    finally:
        loop.computations -= 1


class ClockFollower(Protocol):
    """A component with its own timers that follows the clock, such as the leases of a store."""

    def next_due_s(self) -> float | None:
        """Returns the seconds of clock time until the follower's next event, or None if none is scheduled."""

    def catch_up(self) -> None:
        """Processes the events that are due. The clock calls it after it has advanced."""


class ClockReading(NamedTuple):
    """The time of a VirtualClock, and the system time at that moment. Both are in seconds since the epoch."""

    now_s: float
    system_s: float


class _Timer:
    __slots__ = ("args", "callback", "context", "is_cancelled")

    def __init__(self, callback: Callable[..., object], args: tuple[Any, ...]) -> None:
        self.callback = callback
        self.context = copy_context()
        self.args = args
        self.is_cancelled = False

    def cancel(self) -> None:
        """Cancels the timer and releases its callback at once, because the timer may stay in its heap for a long time."""
        self.is_cancelled = True
        self.callback, self.args = _do_nothing, ()
        self.context = Context()  # a context variable may refer to a whole cluster that has stopped

    def run(self) -> None:
        """Runs the callback in the context of `call_later`, as asyncio does. The timer may be cancelled by now."""
        self.context.run(self.callback, *self.args)


def _do_nothing() -> None:
    """Replaces the callback of a cancelled timer."""


_Heap = list[tuple[float, int, _Timer]]


class _Timers:
    """A heap with one kind of a clock's timers."""

    def __init__(self, clock: VirtualClock) -> None:
        self._clock = clock
        self.heap: _Heap = []
        self._purge_at = MIN_PURGE

    @property
    def routine(self) -> _Timers:
        """The same clock, for periodic or distant timers that the clock never skips ahead to."""
        return self._clock.routine_timers

    def now_s(self) -> float:
        return self._clock.now_s()

    def monotonic_s(self) -> float:
        return self._clock.monotonic_s()

    def call_later(self, delay_s: float, callback: Callable[..., object], *args: Any) -> _Timer:
        if len(self.heap) >= self._purge_at:
            self._purge()
        timer = _Timer(callback, args)
        self._clock.push(self.heap, delay_s, timer)
        return timer

    def _purge(self) -> None:
        """Removes cancelled timers. While the clock is frozen, they would pile up in the heap behind a pending timer."""
        self.heap[:] = [entry for entry in self.heap if not entry[2].is_cancelled]
        heapq.heapify(self.heap)
        self._purge_at = max(2 * len(self.heap), MIN_PURGE)

    async def sleep(self, delay_s: float) -> None:
        if delay_s <= 0:
            await unpatched.sleep(0)
            return
        woken: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        timer = self.call_later(delay_s, _wake, woken)
        try:
            with waiting_for_clock():
                await woken
        finally:
            timer.cancel()

    def next_due_s(self) -> float | None:
        """Returns the monotonic due time of the earliest timer, or None if there is none."""
        while self.heap and self.heap[0][2].is_cancelled:
            heapq.heappop(self.heap)
        return self.heap[0][0] if self.heap else None


class VirtualClock(_Timers):
    """A clock that tests can advance, so that timeouts, backoffs and schedules take no real time.

    Clusters create one from their `time` argument. Create your own only to run an asynchronous cluster in virtual time.
    It works only in the event loop from `new_event_loop`.

    Args:
        mode: With "real", time passes normally. With "manual", it passes only by `advance`, except that waits of up to
            one second are skipped when the loop is idle. With "auto", it passes normally, and all waits for pending
            work are skipped when the loop is idle. The clock never skips ahead to timers of `routine`, such as
            heartbeats.
        start_s: The initial time, in seconds since the epoch. The default is the system time; for "manual", with a fixed
            fraction of a second.

    Raises:
        ValueError: The mode is unknown.

    Example:

        clock = VirtualClock("manual", start_s=0)
        with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
            runner.run(clock.advance(minutes=5))
        assert clock.now_s() == 300
    """

    def __init__(self, mode: TimeMode = "real", start_s: float | None = None) -> None:
        if mode not in TIME_MODES:
            raise ValueError(f"time is {mode!r}; it must be one of: {', '.join(TIME_MODES)}")
        super().__init__(self)
        self.routine_timers = _Timers(self)
        self.deferred_timers = _Timers(self)
        self.mode = mode
        self.real_waits: dict[object, Callable[[], object]] = {}
        """The work that waits in real time for a client, each with the function by which `advance` ends its wait.

        Meanwhile, "auto" mode skips only short waits. Otherwise a deadline would pass before the client could act.
        """
        self.reactions: Reactions | None = None
        """Decides when a jump waits for the clients of a server, which sets it."""
        self.auto_skipped_s = 0.0
        """The seconds that the clock has skipped by itself, and not in an `advance`."""
        self._loop: _Loop | None = None
        self._follows_real_time = mode != "manual"
        self._max_skip_s = {"real": 0.0, "manual": SHORT_S, "auto": float("inf")}[mode]
        if start_s is None and self._follows_real_time:
            start_s = unpatched.time()
        elif start_s is None:
            start_s = math.floor(unpatched.time()) + START_FRACTION_S
        self._epoch_s = float(start_s)
        self._skipped_s = 0.0
        self._began_s = 0.0
        self._wall_began_s = unpatched.time()
        self._rate = 1.0
        self._sequence = 0
        self._alarm: asyncio.TimerHandle | None = None
        self._followers: list[ClockFollower] = []
        self._target_s: float | None = None
        self._advancing: asyncio.Future[None] | None = None
        self._settling: list[asyncio.Future[None]] = []
        self._awaiting_rest: list[asyncio.Future[None]] = []
        self._is_restless = False  # a wait for rest has given up, and the loop has not been at rest since
        self._quiet_check: asyncio.TimerHandle | None = None
        self._quiet_io_count = -1  # `loop.io_count` when the sockets had been quiet for QUIET_S
        self._quiet_checks = 0  # since the clock last reached a work timer, or had none
        self._hold_check: asyncio.TimerHandle | None = None
        self._reaction_check: asyncio.TimerHandle | None = None

    def new_event_loop(self) -> asyncio.AbstractEventLoop:
        """Creates the event loop of this clock. Pass this method as a `loop_factory`."""
        self._loop = _Loop(self._on_idle)
        self._began_s = self._loop.time()
        return self._loop

    @property
    def loop(self) -> _Loop:
        if self._loop is None:
            raise RuntimeError("the clock needs an event loop that it created: use new_event_loop")
        return self._loop

    # -- reading and timers ---------------------------------------------------------------------------------------------

    def now_s(self) -> float:
        """Returns the time of the clock, in seconds since the epoch."""
        return self._epoch_s + self._read_wall_elapsed_s()

    def _read_wall_elapsed_s(self) -> float:
        """Returns `monotonic_s`, plus the steps that the system's wall clock has made."""
        if not self._follows_real_time:
            return self._skipped_s
        gained_s = 0.0 if self._rate == 1 else (self.loop.time() - self._began_s) * (self._rate - 1)
        return self._skipped_s + gained_s + (unpatched.time() - self._wall_began_s)

    def monotonic_s(self) -> float:
        return self._skipped_s + ((self.loop.time() - self._began_s) * self._rate if self._follows_real_time else 0.0)

    def set_rate(self, rate: float) -> None:
        """Makes the clock pass this many times as fast as real time from now on. It has no effect in "manual" mode."""
        self._wall_began_s += self.loop.time() - self._began_s
        self._skipped_s, self._began_s, self._rate = self.monotonic_s(), self.loop.time(), rate
        if self._follows_real_time:
            self._set_alarm()

    def read(self) -> ClockReading:
        """Returns the time, for `rewind`."""
        return ClockReading(self.now_s(), unpatched.time())

    def rewind(self, reading: ClockReading) -> None:
        """Undoes all advances and skips since a reading. Timers keep their delays, as when a system clock is set."""
        passed_s = unpatched.time() - reading.system_s if self._follows_real_time else 0.0
        self._epoch_s = reading.now_s + passed_s - self._read_wall_elapsed_s()

    def push(self, heap: _Heap, delay_s: float, timer: _Timer) -> None:
        """Adds a timer to a heap, for `call_later`."""
        self._sequence += 1
        now_s = self.monotonic_s()
        # A delay must not be rounded away: a caller that waits for the rest of a timeout would never see it end.
        due_s = max(now_s + delay_s, math.nextafter(now_s, math.inf)) if delay_s > 0 else now_s
        heapq.heappush(heap, (due_s, self._sequence, timer))
        if self._follows_real_time and heap[0][2] is timer:
            self._set_alarm()

    def add_follower(self, follower: ClockFollower) -> None:
        """Registers a follower, which is notified whenever the clock advances, until `remove_follower`."""
        self._followers.append(follower)

    def remove_follower(self, follower: ClockFollower) -> None:
        self._followers.remove(follower)

    def _set_alarm(self) -> None:
        due_s = _earliest(self.next_due_s(), self.routine_timers.next_due_s())
        if self._advancing is None:
            due_s = _earliest(due_s, self.deferred_timers.next_due_s())
        if self._alarm is not None:
            self._alarm.cancel()
            self._alarm = None
        if due_s is not None:
            self._alarm = self.loop.call_later(max(due_s - self.monotonic_s(), 0.0) / self._rate, self._on_alarm)

    def _on_alarm(self) -> None:
        self._alarm = None
        self._run_due()
        self._set_alarm()

    def _run_due(self) -> None:
        """Runs the timers that are due: work and routine timers in the order of their times, and then deferred timers."""
        now_s = self.monotonic_s()
        while True:
            due_s = _earliest(self.next_due_s(), self.routine_timers.next_due_s())
            if due_s is None or due_s > now_s:
                break
            heap = self.heap if self.heap and self.heap[0][0] == due_s else self.routine_timers.heap
            self.loop.call_soon(heapq.heappop(heap)[2].run)
        if self._advancing is None:
            self._run_deferred()

    def _run_deferred(self) -> bool:
        """Runs the deferred timers that are due. Returns whether there were any."""
        now_s = self.monotonic_s()
        has_run = False
        while (due_s := self.deferred_timers.next_due_s()) is not None and due_s <= now_s:
            self.loop.call_soon(heapq.heappop(self.deferred_timers.heap)[2].run)
            has_run = True
        return has_run

    # -- advancing ------------------------------------------------------------------------------------------------------

    async def advance(self, seconds: float = 0, *, minutes: float = 0, hours: float = 0, days: float = 0) -> None:
        """Advances the clock by the sum of the arguments.

        Every timer on the way runs at its own time, and the next one runs when the loop is idle. The loop keeps serving
        requests meanwhile. If this call is cancelled, the clock stays at the time that it has reached.

        Args:
            seconds: The seconds to add.
            minutes: The minutes to add.
            hours: The hours to add.
            days: The days to add, of 24 hours each.

        Raises:
            ValueError: The sum is negative, or the result would be after the year 9999.
            RuntimeError: Another `advance` is running, or `stop_advancing` was called.
        """
        seconds += 60 * minutes + 3600 * hours + 86_400 * days
        if seconds < 0:
            raise ValueError(f"the clock cannot be advanced by {seconds} s: the duration must not be negative")
        if not self.now_s() + seconds <= MAX_TIMESTAMP_S:  # also true for NaN
            raise ValueError(f"the clock cannot be advanced by {seconds} s: the result would be after the year 9999")
        if self._advancing is not None:
            raise RuntimeError("the clock is already being advanced")
        self._target_s = self.monotonic_s() + seconds
        self._advancing = self.loop.create_future()
        try:
            for end_wait in list(self.real_waits.values()):
                end_wait()
            await self._advancing
        finally:
            self._advancing = self._target_s = None
            self._run_deferred()  # after a cancellation, some may be overdue
            if self._follows_real_time:
                self._set_alarm()

    @property
    def remaining_advance_s(self) -> float:
        """The seconds that a running `advance` has yet to add; 0 if none is running."""
        if self._target_s is None:
            return 0.0
        return max(self._target_s - self.monotonic_s(), 0.0)

    @property
    def is_advancing(self) -> bool:
        """Whether a call of `advance` is running."""
        return self._advancing is not None

    def stop_advancing(self, message: str) -> None:
        """Makes a running `advance` raise RuntimeError with this message. Does nothing if none is running."""
        if self._advancing is not None and not self._advancing.done():
            self._advancing.set_exception(RuntimeError(message))

    async def settle(self, *, timeout_s: float = SETTLE_TIMEOUT_S) -> None:
        """Waits until the loop is idle: no callback is ready, no socket has data, and no work is waiting for a timer.

        In "manual" mode, work that is due in more than one second does not count, because only `advance` triggers it.
        In "real" mode, this waits until the work is due. The exit of a container that runs for an hour or longer, such
        as `sleep 3600`, does not count as work.

        Args:
            timeout_s: How long to wait, in seconds of real time.

        Raises:
            TimeoutError: There is still work. The message says when it is due.
        """
        settled: asyncio.Future[None] = self.loop.create_future()
        self._settling.append(settled)
        limit = WaitLimit(timeout_s)
        try:
            async with limit.enforce():
                await settled
        except TimeoutError:
            raise TimeoutError(
                f"the cluster did not settle after {limit.describe()}: {self._describe_work()}"
            ) from None
        finally:
            if settled in self._settling:
                self._settling.remove(settled)

    async def wait_at_rest(self) -> None:
        """Waits until the loop can do nothing more by itself, or until a running `advance` is between two timers.

        Another thread's call arrives at a random turn of the loop. If it first waits here, it always finds the same state.
        A loop may never come to rest, for example if a controller retries every second. Then one call waits for MAX_BUSY_S,
        and the next ones do not wait.
        """
        if self._is_restless:
            return
        at_rest: asyncio.Future[None] = self.loop.create_future()
        self._awaiting_rest.append(at_rest)
        deadline_s = thread_time() + MAX_BUSY_S
        while not at_rest.done():
            if thread_time() > deadline_s:
                self._is_restless = True
                return
            await asyncio.wait([at_rest], timeout=BUSY_CHECK_S)

    def _announce_rest(self) -> bool:
        """Ends the waits of `wait_at_rest`. Returns whether there were any."""
        self._is_restless = False
        waiting, self._awaiting_rest = self._awaiting_rest, []
        for at_rest in waiting:
            _wake(at_rest)
        return bool(waiting)

    def _describe_work(self) -> str:
        if holders := self.loop.clock_holds.find_holders(self.loop.time()):
            return "it is waiting for " + ", ".join(sorted({call.callee for call in holders}))
        due_s = self.next_due_s()
        if self.mode != "real" or due_s is None or due_s - self.monotonic_s() <= SHORT_S:
            return "it keeps getting new work, for example from a controller that retries, or from a client"
        return (
            f"its next work, such as a retry or the exit of a container, is due in {due_s - self.monotonic_s():.0f} s; "
            'call `advance`, or use time="manual" or time="auto"'
        )

    def _on_idle(self) -> bool:
        """Skips time or wakes `settle` when the loop is idle. Returns True if it has scheduled something."""
        if holders := self.loop.clock_holds.find_holders(self.loop.time()):
            # The loop is at rest, because the callee may itself be the thread that waits for that.
            return self._announce_rest() or self._check_holds_at(min(holders.values()))
        now_s, work_s = self.monotonic_s(), self.next_due_s()
        if self._advancing is not None and self._target_s is not None and not self._advancing.done():
            if self._announce_rest():
                return True
            due_s = _earliest(work_s, self.routine_timers.next_due_s(), *self._followers_due(now_s))
            if wait_s := self._find_reaction_wait_s(self._target_s if due_s is None else min(due_s, self._target_s)):
                return self._check_reactions_after(wait_s)
            if due_s is not None and due_s <= self._target_s:
                self._skip_ahead(due_s - now_s)
            else:
                self._skip_ahead(self._target_s - now_s)
                if not self._run_deferred():  # otherwise the loop first runs them, with their consequences
                    self._advancing.set_result(None)
            return True
        if self._run_deferred():  # a manual clock has no alarm for a timer that was overdue when it was set
            return True
        if self.real_waits and self.mode == "auto" and work_s is not None and work_s - now_s > SHORT_S:
            work_s = None  # neither a skip nor `settle` is concerned with it yet
        # The sum is rounded as in `push`. For a delay of exactly SHORT_S, `work_s - now_s` can be above SHORT_S.
        if work_s is not None and work_s <= now_s + self._max_skip_s:
            return self._skip_toward(work_s, now_s)
        self._quiet_checks = 0
        if self._announce_rest():
            return True
        if self._settling and (work_s is None or not self._follows_real_time):
            settling, self._settling = self._settling, []
            for settled in settling:
                _wake(settled)
            return True
        return False

    def _skip_toward(self, work_s: float, now_s: float) -> bool:
        """Skips to the next timer on the way to a work timer, unless clients need time. Returns what `_on_idle` does."""
        is_short = work_s <= now_s + SHORT_S
        is_quiet = self._quiet_io_count == self.loop.io_count or self._quiet_checks >= MAX_QUIET_CHECKS
        if not is_short and not is_quiet:
            if self._quiet_check is not None:
                return False
            self._quiet_check = self.loop.call_later(QUIET_S, self._end_quiet_check, self.loop.io_count)
            return True  # so that the loop takes this timer into account
        due_s = _earliest(work_s, self.routine_timers.next_due_s(), *self._followers_due(now_s))
        assert due_s is not None
        if not is_short and (wait_s := self._find_reaction_wait_s(due_s)):
            return self._check_reactions_after(wait_s)
        if due_s == work_s:
            self._quiet_checks = 0
        self.auto_skipped_s += max(due_s - now_s, 0.0)
        self._skip_ahead(due_s - now_s)  # routine timers on the way run at their own times
        return True

    def _check_holds_at(self, deadline_s: float) -> bool:
        """Makes the loop call `_on_idle` again by this real time. Returns whether that needed a new timer."""
        if self._hold_check is not None:
            if self._hold_check.when() <= deadline_s:
                return False
            self._hold_check.cancel()
        self._hold_check = self.loop.call_at(deadline_s, self._end_hold_check)
        return True

    def _end_hold_check(self) -> None:
        self._hold_check = None

    def _find_reaction_wait_s(self, due_s: float) -> float:
        """Returns the real time that clients still have before a jump to this monotonic time."""
        if self.reactions is None:
            return 0.0
        return self.reactions.on_jump(due_s, self.loop.time())

    def _check_reactions_after(self, wait_s: float) -> bool:
        """Makes the loop call `_on_idle` again within this real time. Returns whether that needed a new timer."""
        if self._reaction_check is not None:
            return False
        self._reaction_check = self.loop.call_later(wait_s, self._end_reaction_check)
        reaction_waits_of(self.loop).add(wait_s, self.loop.time())
        return True

    def _end_reaction_check(self) -> None:
        self._reaction_check = None

    def _end_quiet_check(self, io_count: int) -> None:
        """Records that QUIET_S has passed since the loop had this `io_count`. The loop then calls `_on_idle` again."""
        self._quiet_check = None
        self._quiet_io_count = io_count
        self._quiet_checks += 1

    def _followers_due(self, now_s: float) -> list[float]:
        due = [follower.next_due_s() for follower in self._followers]
        return [now_s + max(seconds, 0.0) for seconds in due if seconds is not None]

    def _skip_ahead(self, seconds: float) -> None:
        self._skipped_s += max(seconds, 0.0)
        for follower in self._followers:
            follower.catch_up()
        self._run_due()
        if self._follows_real_time:
            self._set_alarm()


Time = TimeMode | VirtualClock


def build_clock(time: Time) -> VirtualClock:
    """Returns the clock of a cluster that has its own event loop. Raises ValueError for an unknown mode."""
    return time if isinstance(time, VirtualClock) else VirtualClock(time)


def find_clock(time: Time) -> VirtualClock | None:
    """Returns the clock of a cluster in its caller's event loop, or None for real time.

    Raises ValueError for a mode that needs its own loop.
    """
    if isinstance(time, VirtualClock):
        return time
    if VirtualClock(time).mode != "real":
        raise ValueError(
            f"time {time!r} needs an event loop of its own: use LocalCluster or Cluster, and await its `aio`"
        )
    return None


class SkipMeter:
    """Tells whether a clock has skipped a delay that begins now, so that a client in real time has not noticed the delay."""

    __slots__ = ("_clock", "_delay_s", "_skipped_before_s")

    def __init__(self, clock: Clock, delay_s: float) -> None:
        self._clock = clock
        self._delay_s = delay_s
        self._skipped_before_s = self._read_skipped_s()

    def _read_skipped_s(self) -> float:
        return self._clock.auto_skipped_s if isinstance(self._clock, VirtualClock) else 0.0

    @property
    def is_skipped(self) -> bool:
        """Whether the clock has skipped most of the delay by itself. Real time and `advance` do not count."""
        return self._read_skipped_s() - self._skipped_before_s > self._delay_s / 2


def find_period_clocks(clock: Clock) -> tuple[TimerClock, ...]:
    """Returns the clocks for a period of a server, such as the timeout of a watch. It ends when it has passed on any of them.

    Such a period follows a virtual clock with deferred timers. It also ends in real time while a manual clock stands
    still, because the test that could advance the clock may be waiting for the end of the period.
    """
    if not isinstance(clock, VirtualClock):
        return (LoopClock(),)
    if clock.mode == "manual":
        return clock.deferred_timers, LoopClock()
    return (clock.deferred_timers,)


async def sleep_period(clock: Clock, period_s: float) -> None:
    """Waits until a period has passed on one of the clocks of `find_period_clocks`."""
    has_passed = asyncio.Event()
    timers = [period_clock.call_later(period_s, has_passed.set) for period_clock in find_period_clocks(clock)]
    try:
        await has_passed.wait()
    finally:
        for timer in timers:
            timer.cancel()


def _earliest(*times_s: float | None) -> float | None:
    return min((time_s for time_s in times_s if time_s is not None), default=None)


def _wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
