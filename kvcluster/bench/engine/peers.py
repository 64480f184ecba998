"""The messages between the workers of a watch test. Each is [topic, data], and consists of plain values."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from kvcluster.bench.driver import make_tasks
from kvcluster.bench.interruptions import Cause
from kvcluster.bench.workload import WorkerContext

STOP = "stop"


class Peers:
    """Sends messages to all workers, including this one. If one worker is stopped, all others stop too.

    Attributes:
        handlers: The callback for each topic that needs an immediate reaction. Other messages wait for `gather`.
    """

    def __init__(self, context: WorkerContext) -> None:
        self.handlers: dict[str, Callable[[Any], object]] = {STOP: lambda data: context.stop.set()}
        self._context = context
        self._received: dict[str, list[Any]] = {}
        self._changed = asyncio.Event()
        self._tasks = make_tasks(self._interrupt)
        self._tasks.start(self._receive(), "messages of the other workers")
        self._tasks.start(self._forward_stop(), "stop of the other workers")

    def send(self, topic: str, data: Any = None) -> None:
        self._context.broadcast([topic, data])
        self._on_message(topic, data)

    async def gather(self, topic: str, count: int, *, grace_s: float = 0.0) -> list[Any] | None:
        """Returns the data of `count` messages. Returns None if the run is stopped, and they take more than `grace_s`."""
        messages = self._received.setdefault(topic, [])
        try:
            async with asyncio.timeout(None) as timeout:
                while len(messages) < count:
                    if self._context.stop.is_set() and timeout.when() is None:
                        timeout.reschedule(asyncio.get_running_loop().time() + grace_s)
                    self._changed.clear()
                    await self._changed.wait()
        except TimeoutError:
            return None
        return messages

    async def close(self) -> None:
        await self._tasks.stop()

    def _interrupt(self, reason: str, cause: Cause = Cause.SERVER) -> None:
        self._context.interrupt(reason, cause)
        self.send(STOP)  # the task that failed may be the one that forwards it

    def _on_message(self, topic: str, data: Any) -> None:
        if topic in self.handlers:
            self.handlers[topic](data)
        else:
            self._received.setdefault(topic, []).append(data)
        self._changed.set()

    async def _receive(self) -> None:
        while True:
            self._on_message(*await self._context.inbox.get())

    async def _forward_stop(self) -> None:
        await self._context.stop.wait()
        self.send(STOP)
