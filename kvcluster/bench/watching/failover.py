"""Lets a watch benchmark survive the failure of one member, and measures the recovery.

    writer    sees the connection to a member close ─▶ moves if it wrote to it ─▶ a new put succeeds ─▶ announces "catch_up"
    readers   move the streams of that member, and resume their watchers ─▶ measure the catch-up (scenario_reader.py)

The run is interrupted if the recovery cannot be measured: in the warm-up, after a second failure, or if no put succeeds.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any

from kvcluster.bench.connections import BenchChannel, LoadError, open_channels
from kvcluster.bench.plan import Plan
from kvcluster.bench.watching.scenario_reader import ScenarioReader
from kvcluster.bench.watching.writer import TimestampWriter
from kvcluster.bench.workloads import WorkerContext
from kvcluster.errors import ConnectionLostError
from kvcluster.support.process.tasks import cancel_tasks

RETRY_S = 0.05
"""It adds up to this much to the measured recovery: 5 % of a default election timeout."""


def can_fail_over(plan: Plan) -> bool:
    """Returns whether a run survives a member's failure. A scenario measures its own catch-up, so it does not."""
    return len(plan.endpoints) > 1 and not plan.scenarios


async def find_other_endpoint(plan: Plan, failed: int) -> tuple[int, BenchChannel]:
    """Connects to the next endpoint after number `failed` that works, and returns its number and the channel.

    Logging in fails during an election, so it is retried for plan.timeout_s.

    Raises:
        LoadError: No other endpoint accepts a connection, or none accepts the user in time.
    """
    loop, count = asyncio.get_running_loop(), len(plan.endpoints)
    deadline = loop.time() + plan.timeout_s
    while True:
        errors: list[LoadError] = []
        for number in range(failed + 1, failed + count):
            try:
                (channel,) = await open_channels(plan, 1, offset=number)
            except LoadError as error:
                errors.append(error)
            else:
                return number % count, channel
        if loop.time() > deadline or all(isinstance(error.__cause__, ConnectionLostError) for error in errors):
            raise LoadError(f"{plan.endpoints[failed % count]} failed, and no other endpoint works: {errors[0]}")
        await asyncio.sleep(RETRY_S)


class FailureMonitor:
    """Holds a connection to each member in the writer's process, and times the recovery from the loss of one."""

    def __init__(self, context: WorkerContext, writer: TimestampWriter) -> None:
        self._context = context
        self._writer = writer
        self._channels: list[BenchChannel] = []
        self._is_measuring = False
        self._failed_endpoint: int | None = None
        self._failed_ns = self._recovered_ns = 0
        self._first_new_put = 0

    async def prepare(self) -> None:
        """Connects to all endpoints. Raises LoadError."""
        self._channels = await open_channels(self._context.plan, len(self._context.plan.endpoints))
        for number, channel in enumerate(self._channels):
            channel.channel.on_lost = partial(self.record_failure, number)

    def record_failure(self, endpoint: int, reason: str) -> None:
        """Records that a connection to the endpoint with this number was lost."""
        if not self._is_measuring:
            self._context.interrupt(reason)
        elif self._failed_endpoint is None:
            self._failed_endpoint, self._failed_ns = endpoint, self._context.now_ns()
            self._first_new_put = self._writer.puts
        elif endpoint != self._failed_endpoint:
            self._context.interrupt(f"a second member failed: {reason}")

    def record_success(self, put: int) -> None:
        """Starts the catch-up at the first successful put that was sent after the failure."""
        if self._failed_ns and not self._recovered_ns and put >= self._first_new_put:
            self._recovered_ns = self._context.now_ns()
            puts, unacknowledged = self._writer.acknowledged_puts()
            # Later puts that are still in flight became due during the failover, so they are part of the backlog.
            self._context.broadcast({"catch_up": [puts, [number for number in unacknowledged if number < put]]})

    def advance(self, progress: float) -> None:
        self._is_measuring = True

    async def finish(self) -> None:
        if self._failed_endpoint is not None and not self._recovered_ns:
            endpoint = self._context.plan.endpoints[self._failed_endpoint]
            self._context.interrupt(f"{endpoint} failed, and no later put succeeded before the end of the run")
        await self.close()

    def partial_result(self) -> dict[str, Any]:
        """Returns the steps and the duration of the failover (metrics.py), or nothing if there was none."""
        if not self._recovered_ns:
            return {}
        times_ns = {"member-failure": self._failed_ns, "catch-up": self._recovered_ns}
        start_ns = self._writer.first_put_ns
        return {
            "steps": [{"name": name, "s": round((at_ns - start_ns) / 1e9, 3)} for name, at_ns in times_ns.items()],
            "durations_ms": {"failover_ms": round((self._recovered_ns - self._failed_ns) / 1e6, 3)},
        }

    async def close(self) -> None:
        for channel in self._channels:
            channel.close()


class FailoverReader(ScenarioReader):
    """A reader that moves the streams of a lost connection to another endpoint."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._moves: dict[int, asyncio.Task[None]] = {}
        """Connection number → the task that replaces it. Each connection moves at most once."""
        self._first_loss: str | None = None

    def _open_streams(self, channel: BenchChannel, index: int) -> None:
        super()._open_streams(channel, index)
        if index not in self._moves:
            channel.channel.on_lost = partial(self._on_lost, channel, index)
        for stream in self._streams[index :: self._conns]:
            stream.on_unavailable = channel.channel.on_lost

    def _on_lost(self, channel: BenchChannel, index: int, reason: str) -> None:
        if not self._ready.done():
            self._stop(reason)
        elif index not in self._moves:
            self._first_loss = self._first_loss or reason
            self._moves[index] = asyncio.ensure_future(self._move(channel, index))

    async def _move(self, lost: BenchChannel, index: int) -> None:
        for stream in self._streams[index :: self._conns]:
            stream.close()
        lost.close()
        try:
            _, channel = await find_other_endpoint(self._context.plan, self._offset + index)
            self._open_streams(channel, index)
        except (LoadError, ConnectionError) as error:
            self._context.interrupt(str(error))

    async def run(self) -> None:
        await super().run()
        if self._first_loss is not None and self._catching_up is None:
            self._context.interrupt(self._first_loss)

    def extra(self) -> dict[str, Any]:
        extra = super().extra()
        if self._catching_up is None:
            del extra["catch_up"]
        return extra

    async def close(self) -> None:
        await cancel_tasks(list(self._moves.values()))
        await super().close()
