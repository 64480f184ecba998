"""A copy of the user's cluster, which reports the calls of a scenario to the run in progress."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from apiserver.cluster.snapshots import ClusterSnapshot
from apiserver.diagnosis.verdicts import name_of
from apiserver.testing.aio import SETTLE_S, AsyncLocalCluster
from apiserver.testing.sync import LocalCluster
from kvcluster.process.loop_thread import Effect, effect_of
from kvcluster.timing.virtual_clock import VirtualClock

Result = TypeVar("Result")


class Call(NamedTuple):
    """A call of one of the cluster's methods. `invoke` takes the keyword arguments, and must run in the cluster's loop."""

    method: str
    effect: Effect
    invoke: Callable[..., object]
    arguments: tuple[object, ...]
    options: dict[str, Any]

    def describe(self, result: object) -> str:
        """Describes a step that has returned, such as "apply site/blog and 2 more"."""
        if not isinstance(result, list):
            return f"{self.method} {self.arguments[0] if self.arguments else self.options['reference']}"
        names = [name_of(obj, obj["kind"]) for obj in result] or ["nothing"]
        return f"{self.method} {names[0]}" + (f" and {len(names) - 1} more" if names[1:] else "")


class ClusterCopy(LocalCluster):
    """A cluster with the arguments and the time of another, and the objects of a snapshot of it.

    It serves HTTPS, since clients send no credentials otherwise.

    Attributes:
        intercept: Executes each call of a method, in the cluster's event loop. A run sets it before its scenario starts.
    """

    intercept: Callable[[Call], Awaitable[object]]
    _environment_lock = threading.RLock()

    def __init__(self, original: LocalCluster, snapshot: ClusterSnapshot) -> None:
        arguments = original.arguments
        changes: dict[str, Any] = {
            "time": VirtualClock(arguments["time"], original.now_s()),
            "seed": arguments.get("seed") or 0,
            "tls": True,
            # The original holds its ports and sockets, and the snapshot has the objects of `apply`.
            "port": 0,
            "store_port": None,
            "socket_dir": None,
            "apply": (),
        }
        super().__init__(**{**arguments, **changes})
        self._snapshot = snapshot

    async def _start(self) -> None:
        """Makes the snapshot the baseline, once the controllers have adapted it, for example to this cluster's CA."""
        await super()._start()
        await self._inner.restore(self._snapshot)
        with suppress(TimeoutError):
            await asyncio.wait_for(self._inner.clock.settle(), SETTLE_S)
        await self._inner.set_baseline()

    @property
    def backend(self) -> AsyncLocalCluster:
        """The cluster itself, for functions that `submit` runs. Its calls are not intercepted."""
        return self._inner

    def submit(self, function: Callable[[], Awaitable[Result]]) -> Future[Result]:
        """Starts a coroutine function in the cluster's event loop."""
        return self._thread.submit(function)

    def _call(self, function: Callable[..., object], *arguments: object, **options: object) -> object:
        call = Call(function.__name__, effect_of(function), partial(function, *arguments), arguments[1:], options)
        return self._convert(function, self._thread.run(self.intercept, call))

    @contextmanager
    def env(self, *, service_account: str | None = None) -> Iterator[Path]:
        with self._environment_lock, super().env(service_account=service_account) as path:  # all runs share os.environ
            yield path
