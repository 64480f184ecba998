"""One measurement: changes the copies at a rate, and records what a client that is already watching does.

    changes and incidents, for `duration_s` ──▶ the client reads the rest ──▶ the client becomes idle

The last phase finds a client that reads into a queue of its own. Such a client has no lag, but it is still working after
it has read the last event.

The changes are an open loop: they never wait for the client. Unlike the requests of kvcluster.bench.arrivals, they are
written in one batch for each tick, and a lag counts from the write and not from when the write was due. Our own delay is
thus not blamed on the client. If we cannot keep the rate, the result is inconclusive.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from time import perf_counter, perf_counter_ns, process_time

from apiserver.load.client.copies import Copies
from apiserver.load.client.process import TICK_S, ClientProcess, ClientStoppedError
from apiserver.load.client.usage import QUIET_S
from apiserver.server.fault_injection import ApiFaults
from kvcluster.bench import Incident
from kvcluster.bench.backlog import LatencyTrend
from kvcluster.bench.pacer import Pacer
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.usage import read_waited_s

REACTIONS = "reactions"
"""The name of the series of reaction times."""
MAX_BATCH = 100
"""The most changes of one tick. After a stall, they take about 20 ms, and then the client's requests are served again."""
REACTION_PATIENCE_S = 3.0
"""How long we wait for further reactions of an idle client that has left some out. It may delay them on purpose."""


@dataclass
class OurSide:
    """What the fake cluster has needed while it changed the objects."""

    span_s: float = 0.0
    cpu_s: float = 0.0
    waited_s: float = 0.0
    longest_delay_s: float = 0.0


class Measurement:
    """Call `run` once, and then read the attributes.

    Attributes:
        recorder: The lag of each change, with the series REACTIONS.
        reaction_trend: The reaction times over the run.
        changes: The number of changes that were written.
        our_side: Our usage during the changes.
        client_cpu_s: The client's CPU time, from the first change until it was idle.
        busy_after_s: For how long the client has worked after it had read the last event.
        read_s: The time from the first change until the client had read the last one, or until we gave up.
        catch_up_s: The longest time from an incident until the client had read the next change. None if there was no
            incident, or if the client did not recover from one.
        is_idle: Whether the client has become idle in the end.
        interrupted: Why the measurement has ended early, or None.
    """

    def __init__(
        self, client: ClientProcess, copies: Copies, faults: ApiFaults, processes: str, rate: float, duration_s: float
    ) -> None:
        self.recorder = Recorder(sending_s=duration_s)
        self.reaction_trend = LatencyTrend(duration_s)
        self.changes = 0
        self.our_side = OurSide()
        self.client_cpu_s = self.busy_after_s = self.read_s = 0.0
        self.catch_up_s: float | None = None
        self.is_idle = False
        self.interrupted: str | None = None
        self._client = client
        self._copies = copies
        self._faults = faults
        self._processes = processes
        self._rate = rate
        self._duration_s = duration_s
        self._reactions = self.recorder.series(REACTIONS)
        self._has_reacted = False
        self._unrecovered: deque[float] = deque()  # the times of the incidents since the last change that was read
        self._started_s = self._second_s = perf_counter()

    async def run(self, incidents: Sequence[Incident], on_written: Callable[[], object]) -> None:
        """Measures. `on_written` is called after the last change."""
        client = self._client
        client.watches.begin()
        client.requests.begin()
        client.on_tick = self._record
        first_cpu_s = client.usage.sample().cpu_s
        try:
            try:
                await self._write_changes(deque(incidents))
            finally:
                on_written()
            await client.wait_until(lambda: not client.watches.unread, lambda: client.watches.unread)
            self.read_s = perf_counter() - self._started_s
            self.recorder.tick()
            if not client.watches.unread:
                await self._wait_for_work()
        except ClientStoppedError as error:
            self.interrupted = str(error)
            self.read_s = self.read_s or perf_counter() - self._started_s
        finally:
            client.on_tick = client.watches.poll
            self._faults.rules.stop_all()
        self.client_cpu_s = client.usage.sample().cpu_s - first_cpu_s
        if self._unrecovered:
            self.catch_up_s = None

    async def _write_changes(self, incidents: deque[Incident]) -> None:
        pacer = Pacer(rate=self._rate, start_ns=perf_counter_ns(), duration_s=self._duration_s)
        first_cpu_s, first_waited_s = process_time(), read_waited_s()
        compacted_s = tick_s = self._started_s
        try:
            while True:
                now_s = perf_counter()
                elapsed_s = now_s - self._started_s
                self.our_side.longest_delay_s = max(self.our_side.longest_delay_s, now_s - tick_s)
                while incidents and incidents[0].find_time_s(self._duration_s) <= elapsed_s:
                    await self._cause(incidents.popleft())
                # A batch has each copy at most once, because two changes of one copy would conflict.
                most = min(MAX_BATCH, self._copies.count)
                count = len(pacer.take_due(perf_counter_ns(), most))
                await self._write_batch(count)
                if pacer.is_over and elapsed_s >= self._duration_s:
                    return
                if now_s - compacted_s >= 1:
                    compacted_s = now_s
                    await self._copies.compact()
                tick_s = now_s + TICK_S
                await self._client.tick(max(tick_s - perf_counter(), 0) if count < most else 0)
        finally:
            self.our_side.span_s = perf_counter() - self._started_s
            self.our_side.cpu_s = process_time() - first_cpu_s
            self.our_side.waited_s = read_waited_s() - first_waited_s

    async def _write_batch(self, count: int) -> None:
        indexes = [self._copies.take_turn() for _ in range(count)]
        written_s = perf_counter()
        for index in indexes:  # before the write, because a fast client may react before `gather` returns
            self._client.requests.add_change(index, written_s)
        for revision in await self._copies.change(indexes):
            self._client.watches.add_change(revision, written_s)
        self.changes += count

    async def _cause(self, incident: Incident) -> None:
        if incident.action == "drop":
            self._faults.drop_watches(process=self._processes, optional=True)
        else:
            await self._faults.expire_watches(process=self._processes, optional=True)
        self._unrecovered.append(perf_counter())

    async def _wait_for_work(self) -> None:
        """Waits until the client has handled what it has read, as far as its CPU time and its writes show that."""
        client = self._client
        read_s, read_cpu_s = perf_counter(), client.usage.sample().cpu_s
        self.is_idle = await client.wait_idle()
        self.busy_after_s = min(client.usage.sample().cpu_s - read_cpu_s, perf_counter() - read_s - QUIET_S)
        if self.is_idle and self._has_reacted and client.requests.unanswered:
            self.is_idle = await client.wait_idle(REACTION_PATIENCE_S)
        # Late writes usually show in the reaction times. But if copies were changed again before their reaction, we
        # cannot tell to which change a write belongs, and a long queue can look like short reaction times.
        if client.requests.merged:
            self.busy_after_s = max(self.busy_after_s, client.requests.last_write_s - read_s)

    def _record(self) -> None:
        """Records the changes that the client has read, or has reacted to, since the last tick."""
        read = self._client.watches.poll()
        now_s = perf_counter()
        trend = self.recorder.trend
        assert trend is not None
        for written_s in read:
            self.recorder.record(now_s - written_s)
            trend.add(written_s, now_s - written_s)
        while read and self._unrecovered and self._unrecovered[0] <= read[-1]:
            self.catch_up_s = max(self.catch_up_s or 0.0, now_s - self._unrecovered.popleft())
        for changed_s, reaction_s in self._client.requests.take_reactions():
            self._has_reacted = True
            self._reactions.record(reaction_s)
            self.reaction_trend.add(changed_s, reaction_s)
        is_over = self.read_s and not self._reactions.counts  # the timeline needs no rows for the wait until it is idle
        if now_s - self._second_s >= 1 and not is_over:
            self._second_s += int(now_s - self._second_s)
            self.recorder.tick()
