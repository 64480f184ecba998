"""Supervises the scheduler, controllers and nodes of a cluster, and restarts them with exponential backoff.

running ──fails──▶ backoff of 1, 2, 4, 8 s ──▶ running      the backoff resets after a run of a minute or more
            └────── 5th consecutive failure ──▶ stays down, and the error is raised
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Protocol

from apiserver.client import TimerClock
from apiserver.errors import UnusableHostError
from kvcluster.support.process.failed_checks import callback_errors, report_failed_check
from kvcluster.support.process.tasks import cancel_tasks, run_in_task
from kvcluster.support.timing.clock import backoff_s

if TYPE_CHECKING:
    from apiserver.cluster.dormancy import Dormancy

log = logging.getLogger(__name__)

INITIAL_BACKOFF_S = 1.0
"""The delay before the first restart; it doubles with each failure. Without it, a component that fails at once would spin."""
MAX_FAILURES = 5
"""After this many failures in a row, a component stays down.

The backoff then adds up to some seconds, which outlasts an election in the store but does not hide a bug for long.
"""
BACKOFF_RESET_S = 60.0
"""A run of this length resets the failure count.

It is longer than all backoffs together, so only unrelated failures are forgiven.
"""


async def keep_running(name: str, run: Callable[[], Awaitable[None]], clock: TimerClock) -> None:
    """Calls `run()` again each time it raises, until it returns or has failed MAX_FAILURES times in a row."""
    failures = 0
    while True:
        started_s = clock.monotonic_s()
        try:
            await run_in_task(run())
            return
        except UnusableHostError:  # only the user can change the host
            raise
        except callback_errors() as error:
            report_failed_check(error)
            failures = 1 if clock.monotonic_s() - started_s >= BACKOFF_RESET_S else failures + 1
            if failures == MAX_FAILURES:
                log.error("%s failed %d times in a row, and is not started again", name, failures)
                raise
            delay_s = backoff_s(failures, INITIAL_BACKOFF_S, BACKOFF_RESET_S)
            log.error("%s failed, and is started again in %g s", name, delay_s, exc_info=error)
        await clock.sleep(delay_s)


class Component(Protocol):
    """A supervised component: the scheduler, the controller manager or the nodes."""

    async def run(self) -> None: ...


class Components:
    """The running components of a cluster, by name.

    Args:
        clock: Times the restart backoff.
        on_fail: Called with the error of a component that has failed permanently.
    """

    def __init__(self, clock: TimerClock, on_fail: Callable[[Exception], None]) -> None:
        self._clock = clock
        self._on_fail = on_fail
        self._builders: dict[str, Callable[[], Component]] = {}
        self.dormancy: Dormancy | None = None
        """The components that have not been needed yet. To a caller who kills or pauses one, they are running."""
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._killed: set[asyncio.Task[None]] = set()  # those that are still cleaning up
        self.running: defaultdict[str, asyncio.Event] = defaultdict(asyncio.Event)
        """An event for each component, set while it is not paused. The component's client transport waits for it."""

    def start(self, builders: Mapping[str, Callable[[], Component]]) -> None:
        """Builds and runs the components, by name. All are built first, so that an invalid setting starts none."""
        self._builders |= builders
        for name, component in {name: build() for name, build in builders.items()}.items():
            self._run(name, component)

    def add(self, name: str, component: Component, rebuild: Callable[[], Component]) -> None:
        """Runs one more component. `rebuild` builds the instance for each restart."""
        self._builders[name] = rebuild
        self._run(name, component)

    def _wake_all(self) -> None:
        if self.dormancy is not None:
            self.dormancy.wake_all()

    async def stop(self) -> None:
        """Stops all components."""
        if self.dormancy is not None:
            self.dormancy.close()
        for running in self.running.values():
            running.set()  # the cleanup of a paused component may send requests
        tasks, self._tasks = self._tasks, {}
        await cancel_tasks(tasks.values())
        await asyncio.gather(*self._killed, return_exceptions=True)

    def kill_one(self, name: str) -> None:
        """Stops "scheduler" or "controllers" until `start_one`. Raises ValueError if it is not running."""
        self._wake_all()
        if name not in self._tasks or name == "nodes":
            raise ValueError(f"{name} is not running")
        task = self._tasks.pop(name)
        task.cancel()
        self._killed.add(task)
        task.add_done_callback(self._killed.discard)

    def pause_one(self, name: str) -> None:
        """Suspends the events and requests of "scheduler" or "controllers" until `start_one`. Raises ValueError."""
        self._wake_all()
        if name not in self._tasks or name == "nodes":
            raise ValueError(f"{name} is not running")
        self.running[name].clear()

    def start_one(self, name: str) -> None:
        """Restarts a killed or permanently failed component, or resumes a paused one. Raises ValueError."""
        self._wake_all()
        if name in self._tasks and not self.running[name].is_set():
            self.running[name].set()
            return
        if name in self._tasks or name not in self._builders:
            raise ValueError(f"{name} is running" if name in self._tasks else f"the cluster has no {name}")
        self._run(name, self._builders[name]())

    def _run(self, name: str, component: Component) -> None:
        self.running[name].set()
        self._tasks[name] = asyncio.create_task(self._supervise(name, component), name=name)

    async def _supervise(self, name: str, first: Component) -> None:
        """Runs a component, and builds a new instance after each failure."""
        prebuilt = [first]

        async def run() -> None:
            try:
                await (prebuilt.pop() if prebuilt else self._builders[name]()).run()
            except callback_errors():
                self._wake_all()  # a new instance is complete, so nothing must be added to it later
                raise

        try:
            await keep_running(name, run, self._clock)
        except callback_errors() as error:
            self._tasks.pop(name, None)
            self._on_fail(error)
