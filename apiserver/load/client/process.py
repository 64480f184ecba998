"""One process of the client under test, from its start until it is killed: its requests, its usage, and the waits for it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from time import perf_counter, process_time
from typing import TYPE_CHECKING, NamedTuple

from apiserver.load.client.copies import Copies
from apiserver.load.client.requests import ClientRequests
from apiserver.load.client.usage import QUIET_S, ClientUsage
from apiserver.load.client.watches import WatchFollower
from apiserver.testing.operator.pod.process import ProcessUsage
from apiserver.testing.operator.redaction import read_hidden_values, redact
from apiserver.testing.operator.supervisor import Supervisor
from kvcluster.bench import LoadError
from kvcluster.bench.result import STOPPED_BY_USER

if TYPE_CHECKING:
    from apiserver.testing.aio import AsyncLocalCluster

TICK_S = 0.02
"""The interval at which changes are written, and at which we look how far the client has read.

It is the resolution of the lag. Each tick costs a turn of the store and a write to each watch, whatever the rate is.
"""
PATIENCE_SHARE = 0.25
"""The share of the timeout after which a wait for an idle client ends: 30 s by default, the longest backoff of client-go."""
MAX_LINE_CHARS = 300
"""The length to which the client's last line of output is cut in a sentence."""


class ClientStoppedError(LoadError):
    """The client has exited, or the user has stopped the test."""


class Startup(NamedTuple):
    """How the client has read the objects. Everything counts from its first request for them.

    Attributes:
        sync_s: The time until it had read all objects and was watching. None if it has never asked for all objects.
        our_cpu_s: The CPU time of the fake cluster in that time.
        idle_s: The time until it was idle. None if it was still busy at the timeout.
        cpu_s: Its CPU time until then.
        added_rss_bytes: The growth of its memory until then.
    """

    sync_s: float | None
    our_cpu_s: float
    idle_s: float | None
    cpu_s: float
    added_rss_bytes: int


class ClientProcess:
    """Starts the client as `run_operator` does, and observes it. Call `start` once, and `kill` even if that fails.

    Attributes:
        watches: Its lists and watches of the copies.
        requests: All its requests.
        usage: Its CPU time and memory, after `start`.
        on_tick: Called in each tick of a wait.
    """

    def __init__(
        self, cluster: AsyncLocalCluster, supervisor: Supervisor, copies: Copies, timeout_s: float, stop: asyncio.Event
    ) -> None:
        self.watches = WatchFollower(supervisor, copies)
        self.requests = ClientRequests(supervisor, copies)
        self.on_tick: Callable[[], object] = self.watches.poll
        self._cluster = cluster
        self._supervisor = supervisor
        self._copies = copies
        self._timeout_s = timeout_s
        self._stop = stop
        self._first_usage = ProcessUsage()
        self._our_first_cpu_s = 0.0
        self.watches.on_first_request = self._note_first_request
        cluster.fault_injector.inspector = self.watches
        cluster.fault_injector.requests.listeners.append(self.requests)

    async def start(self) -> None:
        """Starts the process. Raises OperatorStartError."""
        await self._supervisor.start()
        assert self._supervisor.pod.process is not None
        self._process = self._supervisor.pod.process
        self.usage = ClientUsage(self._process)

    async def kill(self) -> None:
        self._cluster.fault_injector.inspector = None
        self._cluster.fault_injector.requests.listeners.remove(self.requests)
        await self._supervisor.kill()

    def _note_first_request(self) -> None:
        self._first_usage = self.usage.sample()
        self._our_first_cpu_s = process_time()

    # ---- waiting ----

    async def tick(self, delay_s: float = TICK_S) -> None:
        """Sleeps, and then updates what is known about the client. Raises ClientStoppedError."""
        await asyncio.sleep(delay_s)
        self.on_tick()
        self.usage.sample_if_due()
        # The supervisor keeps every request for the failure report of a test. Here there may be millions.
        self._supervisor.requests.clear()
        self._supervisor.own_requests.clear()
        if self._stop.is_set():
            raise ClientStoppedError(STOPPED_BY_USER)
        if (code := self._process.exit_code) is not None:
            raise ClientStoppedError(await self._add_evidence(f"the client exited with code {code}"))

    async def wait_until(self, is_done: Callable[[], bool], progress: Callable[[], object] = lambda: None) -> bool:
        """Waits for a condition. Returns False after the timeout, or sooner if the client does nothing.

        The client does something if it computes, if it waits for a list, or if the value of `progress` changes. On a busy
        host, the server has needed over 30 s to encode 50,000 pods in protobuf.
        """
        started_s = active_s = perf_counter()
        last_progress = progress()
        while not is_done():
            await self.tick()
            now_s = perf_counter()
            if self.usage.is_computing or self.watches.in_flight or progress() != last_progress:
                active_s, last_progress = now_s, progress()
            if now_s - started_s > self._timeout_s or now_s - active_s > PATIENCE_SHARE * self._timeout_s:
                return is_done()
        return True

    async def wait_idle(self, quiet_s: float = QUIET_S) -> bool:
        """Waits until the client neither computes, nor has written for `quiet_s`. Returns False after the timeout."""
        started_s = perf_counter()

        def is_idle() -> bool:
            is_quiet = perf_counter() - max(started_s, self.requests.last_write_s) >= quiet_s
            return is_quiet and not self.usage.is_computing

        return await self.wait_until(is_idle, perf_counter)

    async def wait_for_webhooks(self) -> None:
        """Waits until the client's webhooks respond, if it has any. Raises LoadError."""
        pod = self._supervisor.pod
        if not await self.wait_until(lambda: not pod.webhook_problem):
            raise LoadError(await self._add_evidence(f"the client has not started: {pod.webhook_problem}"))

    async def wait_for_sync(self) -> Startup:
        """Waits until the client has read the copies, watches them, and is idle. Raises LoadError."""
        watches = self.watches
        started_s = perf_counter()
        if not await self.wait_until(lambda: watches.is_synced, lambda: watches.first_progress):
            raise LoadError(await self._add_evidence(self._explain_no_watch(perf_counter() - started_s)))
        assert watches.first_request_s is not None
        synced_s = perf_counter()
        our_cpu_s = process_time() - self._our_first_cpu_s

        is_idle = await self.wait_idle()
        usage = self.usage.sample()
        # Some clients open their watch first, and list afterwards.
        sync_s = None if watches.listed_s is None else max(synced_s, watches.listed_s) - watches.first_request_s
        idle_s = max(perf_counter() - QUIET_S, synced_s) - watches.first_request_s
        return Startup(
            sync_s=sync_s,
            our_cpu_s=our_cpu_s,
            idle_s=idle_s if is_idle else None,
            cpu_s=usage.cpu_s - self._first_usage.cpu_s,
            added_rss_bytes=usage.rss_bytes - self._first_usage.rss_bytes,
        )

    # ---- errors ----

    def _explain_no_watch(self, waited_s: float) -> str:
        plural = self._copies.resource.plural
        if self.watches.has_watched:
            return f"the client has not read all {plural} from its watch within {waited_s:.0f} s"
        if self.watches.in_flight:
            return f"the fake cluster has not answered the client's list of {plural} within {waited_s:.0f} s; raise --timeout"
        if self.requests.missing_rules:
            reason = f"a request was denied: {next(iter(self.requests.missing_rules))}"
        elif self.watches.unselected:
            reason = f"its watch {self.watches.unselected} does not select the copies of the sample"
        elif self.watches.counts.lists:
            reason = "it has only listed them"
        elif self.requests.counts:
            reason = f"its most frequent request is {self.requests.counts.most_common(1)[0][0]}"
        else:
            reason = "it has sent no request to the server that $KUBECONFIG names"
        return f"the client has not watched {plural} within {waited_s:.0f} s: {reason}"

    async def _add_evidence(self, sentence: str) -> str:
        """Appends the client's last line of output, without the values of Secrets."""
        lines = [line.strip() for line in self._supervisor.read_last_lines() if line.strip()]
        if not lines:
            return sentence
        line = redact(lines[-1], await read_hidden_values(self._cluster))
        return f"{sentence}; its last output is: {line[:MAX_LINE_CHARS]}"
