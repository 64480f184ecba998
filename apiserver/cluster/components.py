"""Supervises the scheduler, controllers and nodes of a cluster, and restarts them with exponential backoff.

running ──fails──▶ backoff of 1, 2, 4, 8 s ──▶ running      the backoff resets after a run of a minute or more
            └────── 5th consecutive failure ──▶ stays down, and the error is raised
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Protocol

from apiserver.client import TimerClock
from apiserver.cluster.triggers import CONTROLLERS, NODES, SCHEDULER
from apiserver.errors import ORDINARY_ERRORS, UnusableHostError
from kvcluster.support.concurrency.failed_checks import callback_errors
from kvcluster.support.concurrency.tasks import Tasks, cancel_tasks
from kvcluster.support.concurrency.user_code import running_user_code

if TYPE_CHECKING:
    from apiserver.cluster.dormancy import Dormancy

log = logging.getLogger(__name__)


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
        self.on_fail = on_fail
        self.on_change: Callable[[], object] = lambda: None
        """Called when a component fails, and before one is killed, paused, resumed or restarted."""
        self._builders: dict[str, Callable[[], Component]] = {}
        self.dormancy: Dormancy | None = None
        """The components that have not been needed yet. To a caller who kills or pauses one, they are running."""
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._killed: set[asyncio.Task[None]] = set()  # those that are still cleaning up
        self._in_backoff: set[str] = set()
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

    def find_alive(self) -> dict[str, str]:
        """Returns "running" or "paused" for each component that has not failed or been killed. It wakes none."""
        states = {}
        for name in () if self.dormancy is None else self.dormancy.names:
            states[name if name in (SCHEDULER, NODES) else CONTROLLERS] = "running"
        for name in self._tasks.keys() - self._in_backoff:
            states[name] = "running" if self.running[name].is_set() else "paused"
        return states

    def is_paused(self, name: str) -> bool:
        return name in self._tasks and not self.running[name].is_set()

    def _wake_all(self) -> None:
        self.on_change()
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
        if self._killed:
            await asyncio.wait(self._killed)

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
        if self.is_paused(name):
            self.running[name].set()
            return
        if name in self._tasks or name not in self._builders:
            raise ValueError(f"{name} is running" if name in self._tasks else f"the cluster has no {name}")
        self._run(name, self._builders[name]())

    def _run(self, name: str, first: Component) -> None:
        """Runs a component, and builds a new instance after each failure."""
        prebuilt = [first]

        async def run() -> None:
            self._in_backoff.discard(name)
            try:
                with running_user_code():  # the constructors of controllers and plugins
                    component = prebuilt.pop() if prebuilt else self._builders[name]()
                await component.run()
            except callback_errors():
                self._in_backoff.add(name)
                self._wake_all()  # a new instance is complete, so nothing must be added to it later
                raise

        self._in_backoff.discard(name)
        self.running[name].set()
        owner = Tasks(partial(self._on_failure, name), expected=(UnusableHostError, *ORDINARY_ERRORS))
        self._tasks[name] = owner.keep_running(run, name, clock=self._clock, fatal=(UnusableHostError,))

    def _on_failure(self, name: str, error: Exception) -> None:
        if name in self._tasks and self._tasks[name].done():
            del self._tasks[name]
            self.on_fail(error)
        else:
            log.warning("%s failed while it was being stopped: %r", name, error)
