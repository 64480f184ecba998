"""The watchers that a scenario affects: they fall behind, return, and measure their catch-up time.

The writer announces the steps (scenario.py). A watcher has caught up when the server has confirmed it, and it has received all
events that were written before "catch_up". A watcher that compaction cancels has no such time, because it skips these events.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from kvcluster.bench.connections import LoadError, open_channels
from kvcluster.bench.watching.phases import POLL_S, WriteReport
from kvcluster.bench.watching.reader import Reader
from kvcluster.bench.watching.stream import ThrottledStream, WatchStream
from kvcluster.support.process.tasks import cancel_tasks
from kvcluster.wire import CLIENT_LIMITS

SLOW_WINDOW_BYTES = 256 * 1024
"""The HTTP/2 window of a slow stream. It is small, so that the backlog is in the server and not in the load tester."""

Backlog = list[tuple[WatchStream, int, int]]
"""The watchers that have not caught up: the stream, the watch id, and the number of events that it must reach."""


class ScenarioReader(Reader):
    """A reader that stays connected. It measures the catch-up after a compaction or a leader change."""

    _catching_up: asyncio.Task[None] | None = None
    _catch_up_result: dict[str, Any] | None = None

    def _begin_outage(self) -> None:
        """Makes the watchers fall behind."""

    async def _end_outage(self) -> None:
        """Lets the watchers receive events again. Raises LoadError."""

    def _on_message(self, message: Mapping[str, Any]) -> None:
        if "outage" in message:
            self._begin_outage()
        elif "catch_up" in message:
            self._catching_up = asyncio.ensure_future(self._catch_up(*message["catch_up"]))
        elif "aborted" in message:
            self._context.stop.set()
            self._disconnect()

    async def run(self) -> None:
        await super().run()
        if self._catching_up is None:
            return
        if self._written is not None and not self._context.stop.is_set() and not self._missing(self._written):
            # Watchers without a backlog may still wait for their confirmation.
            await asyncio.wait((self._catching_up,), timeout=self._context.plan.timeout_s)
        await cancel_tasks([self._catching_up])

    async def _catch_up(self, puts: int, unacknowledged: list[int]) -> None:
        """Ends the outage, and polls until every watcher has caught up or was cancelled by compaction."""
        started_s, started_cpu_s = self._context.now(), time.process_time()
        expect = self._selection.expected(puts, unacknowledged)
        behind = [(stream, watcher, expect(stream.number(watcher))) for stream, watcher in self._watchers()]
        backlog = sum(max(wanted - stream.watchers.counts[watcher], 0) for stream, watcher, wanted in behind)
        times_ms: Counter[float] = Counter()
        try:
            await self._end_outage()
            while True:
                behind = _poll(behind, times_ms, (self._context.now() - started_s) * 1e3)
                if not behind:
                    break
                await asyncio.sleep(POLL_S)
        except LoadError as error:
            self._context.interrupt(str(error))
        finally:
            self._catch_up_result = {
                "backlog": backlog,
                "behind": len(behind),
                "times_ms": sorted(times_ms.items()),
                "span_s": self._context.now() - started_s,
                "cpu_s": time.process_time() - started_cpu_s,
            }

    def extra(self) -> dict[str, Any]:
        never_started = {"backlog": 0, "behind": self._sizes["watchers"], "times_ms": [], "span_s": 0.0, "cpu_s": 0.0}
        return {**super().extra(), "catch_up": self._catch_up_result or never_started}

    async def close(self) -> None:
        await cancel_tasks([self._catching_up] if self._catching_up else [])
        await super().close()


def _poll(behind: Backlog, times_ms: Counter[float], elapsed_ms: float) -> Backlog:
    """Counts the watchers that have caught up in `times_ms`, and returns those that are still behind."""
    remaining: Backlog = []
    for stream, watch_id, wanted in behind:
        if watch_id in stream.watchers.compacted:
            continue
        if watch_id in stream.unconfirmed or stream.watchers.counts[watch_id] < wanted:
            remaining.append((stream, watch_id, wanted))
        else:
            times_ms[round(elapsed_ms, 1)] += 1
    return remaining


class ReconnectingReader(ScenarioReader):
    """The scenario "reconnect": drops all connections, and later opens them again at once."""

    def _begin_outage(self) -> None:
        self._disconnect()

    async def _end_outage(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                for index in range(self._conns):
                    group.create_task(self._reconnect(index))
        except* LoadError as failures:
            raise LoadError(f"the watchers could not reconnect: {failures.exceptions[0]}") from None

    async def _reconnect(self, index: int) -> None:
        (channel,) = await open_channels(self._context.plan, 1, offset=self._offset + index)
        self._open_streams(channel, index)


class OldRevisionReader(ReconnectingReader):
    """The scenario "old-revision": disconnects before the first measured put, so its watchers later start from there."""

    async def run(self) -> None:
        if not self._context.plan.warm_up_s:
            self._disconnect()
        await super().run()

    def _reset(self, written: WriteReport) -> None:
        super()._reset(written)
        self._disconnect()


class SlowReader(ScenarioReader):
    """The scenario "slow": reads at plan.read_rate, and later at full speed again."""

    _stream_class = ThrottledStream
    _limits = replace(CLIENT_LIMITS, stream_window_bytes=SLOW_WINDOW_BYTES)

    def _throttled_streams(self) -> list[ThrottledStream]:
        return [stream for stream in self._streams if isinstance(stream, ThrottledStream)]

    def _begin_outage(self) -> None:
        for stream in self._throttled_streams():
            stream.throttle()

    async def _end_outage(self) -> None:
        for stream in self._throttled_streams():
            stream.unthrottle()


class UnaffectedReader(Reader):
    """A reader that the scenario does not affect. Its latencies show the impact of the affected watchers on others."""

    def extra(self) -> dict[str, Any]:
        return {**super().extra(), "unaffected": self._context.recorder.recording()}


AFFECTED_READERS: Mapping[str, type[ScenarioReader]] = {
    "": ScenarioReader,
    "old-revision": OldRevisionReader,
    "reconnect": ReconnectingReader,
    "slow": SlowReader,
}
"""The reader class for each value of Plan.watcher_scenario."""
