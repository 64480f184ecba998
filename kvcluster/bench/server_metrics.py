"""Reads the servers' /metrics during a run: their CPU use, their memory, and their slow or terminated watchers.

The coordinator reads them, so the workers are not delayed. etcd, kube-apiserver and this project's servers use the same
names. A server without /metrics, or a user who may not read it, does not fail the run: the result says why there are no samples.
"""

from __future__ import annotations

import asyncio
import math
import re
import time
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from itertools import pairwise
from typing import NamedTuple, Self

from kvcluster.bench.channels.connections import LoadError
from kvcluster.bench.driver import make_tasks
from kvcluster.bench.measurements import ServerMetrics, ServerSample
from kvcluster.bench.plan import Plan
from kvcluster.client import Endpoint, parse_endpoints
from kvcluster.support.concurrency.tasks import run_all
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.security.tls import build_grpc_client_context
from kvcluster.support.sockets.dialing import new_tcp_socket

CPU = "process_cpu_seconds_total"
MEMORY = "process_resident_memory_bytes"
SLOW_WATCHERS = "etcd_debugging_mvcc_slow_watcher_total"
TERMINATED_WATCHERS = "apiserver_terminated_watchers_total"
API_REQUESTS = "apiserver_current_inflight_requests"
"""Every API server exports it, whereas TERMINATED_WATCHERS appears only with the first terminated watch."""

INTERVAL_S = 1.0
"""As the rows of the timeline."""
MAX_BUSY_SHARE = 0.05
"""The interval grows if a server needs more than this share of it for a response, because that work distorts the test."""
TIMEOUT_S = 5.0
"""As the timeout for connecting. A reading that takes longer is skipped."""

_WANTED_LINES = re.compile(rf"^(?:{CPU}|{MEMORY}|{SLOW_WATCHERS}|{TERMINATED_WATCHERS}|{API_REQUESTS})[ {{].*", re.M)

ReadMetrics = Callable[[], Awaitable[str]]
"""Returns the body of a server's /metrics. Raises KvClusterError or OSError."""


class _Reading(NamedTuple):
    """The wanted metrics, each summed over its labels, with the `time.monotonic` of the response and its latency."""

    time_s: float
    duration_s: float
    values: dict[str, float]


class MetricsScraper:
    """Reads the metrics of some servers within an `async with` block. `sources` has the reader of each endpoint."""

    def __init__(self, sources: Mapping[str, ReadMetrics]) -> None:
        self._sources = sources
        self._readings: dict[str, list[_Reading]] = {endpoint: [] for endpoint in sources}
        self._errors: dict[str, str] = {}
        self._failures: list[str] = []
        self._tasks = make_tasks(lambda reason, cause=None: self._failures.append(reason))

    async def __aenter__(self) -> Self:
        """Reads each server once, which may make it load code, and then keeps reading those that have responded."""
        await run_all(*map(self._read, self._sources))
        for endpoint, readings in self._readings.items():
            if readings:
                self._tasks.start(self._keep_reading(endpoint), "metrics of a server")
        return self

    async def __aexit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Reads each server a last time, so that its counters cover the whole run. Raises LoadError if a task failed."""
        await self._tasks.stop()
        if error_type is None:
            if self._failures:
                raise LoadError(self._failures[0])
            responsive = [endpoint for endpoint, readings in self._readings.items() if readings]
            await run_all(*map(self._read_last, responsive))

    async def _read_last(self, endpoint: str) -> None:
        readings = self._readings[endpoint]
        previous = readings[-1]
        await self._read(endpoint)
        last = readings[-1]
        if last is not previous and last.time_s - previous.time_s < INTERVAL_S:
            last.values.pop(CPU, None)  # CPU time grows in ticks of 10 ms, so a short interval could show a false peak

    def results(self, begun_s: float) -> list[ServerMetrics]:
        """Returns the samples since `begun_s`, the `time.monotonic` at which the measurement began."""
        return [
            ServerMetrics(endpoint=endpoint, samples=_samples(readings, begun_s), error=self._errors.get(endpoint))
            for endpoint, readings in self._readings.items()
        ]

    async def _keep_reading(self, endpoint: str) -> None:
        # The fastest response shows the server's work. Slower ones have also waited, and an overload must not thin the samples.
        readings = self._readings[endpoint]
        fastest_s = readings[0].duration_s
        await self._read(endpoint)  # at once, because the first reading may have been slow for its own reasons
        while True:
            fastest_s = min(fastest_s, readings[-1].duration_s)
            await asyncio.sleep(max(INTERVAL_S, fastest_s / MAX_BUSY_SHARE) - fastest_s)
            await self._read(endpoint)

    async def _read(self, endpoint: str) -> None:
        started_s = time.monotonic()
        try:
            async with asyncio.timeout(TIMEOUT_S):
                values = parse_metrics(await self._sources[endpoint]())
        except TimeoutError:
            self._errors[endpoint] = f"no response within {TIMEOUT_S:g} s"
        except (ValueError, *STORE_ERRORS) as error:
            self._errors[endpoint] = str(error)
        else:
            now_s = time.monotonic()
            self._readings[endpoint].append(_Reading(now_s, now_s - started_s, values))


def parse_metrics(exposition: str) -> dict[str, float]:
    """Returns the sum of each wanted metric. Raises ValueError if there is none, or if one is invalid."""
    from prometheus_client.parser import text_string_to_metric_families  # noqa: PLC0415 - it is slow to load

    # kube-apiserver sends tens of thousands of lines. Parsing all of them would take CPU time from the test.
    wanted_lines = "\n".join(_WANTED_LINES.findall(exposition))
    values: dict[str, float] = {}
    for family in text_string_to_metric_families(wanted_lines):
        for sample in family.samples:
            if math.isfinite(sample.value):
                values[sample.name] = values.get(sample.name, 0.0) + sample.value
    if not values:
        raise ValueError("the response has none of the metrics of etcd or kube-apiserver")
    if API_REQUESTS in values:
        values.setdefault(TERMINATED_WATCHERS, 0.0)
    return values


def _samples(readings: list[_Reading], begun_s: float) -> list[ServerSample]:
    """Turns the readings after `begun_s` into samples. The reading before each one is the baseline of its counters."""
    samples = []
    terminated = 0.0
    for before, now in pairwise(readings):
        if now.time_s < begun_s:
            continue
        cpu_s = _increase(CPU, before, now)
        terminated += _increase(TERMINATED_WATCHERS, before, now) or 0.0
        sample = ServerSample(
            s=round(now.time_s - begun_s, 3),
            cpu_cores=None if cpu_s is None else round(cpu_s / (now.time_s - before.time_s), 3),
            rss_mb=round(now.values[MEMORY] / 1e6, 1) if MEMORY in now.values else None,
            slow_watchers=now.values.get(SLOW_WATCHERS),
            terminated_watchers=terminated if TERMINATED_WATCHERS in now.values else None,
        )
        samples.append(sample)
    return samples


def _increase(counter: str, before: _Reading, now: _Reading) -> float | None:
    """Returns how much a counter has grown, or None if it is missing, or if the server has restarted."""
    if counter not in before.values or counter not in now.values or now.values[counter] < before.values[counter]:
        return None
    return now.values[counter] - before.values[counter]


def etcd_sources(plan: Plan) -> dict[str, ReadMetrics]:
    """Returns a reader for each endpoint. etcd serves /metrics at its client URLs, without a login."""
    endpoints = parse_endpoints(plan.endpoints, is_tls=any(plan.tls))
    return {str(endpoint): partial(_read_from_etcd, plan, endpoint) for endpoint in endpoints}


async def _read_from_etcd(plan: Plan, endpoint: Endpoint) -> str:
    import aiohttp  # noqa: PLC0415 - it is slow to load

    connector: aiohttp.BaseConnector
    if endpoint.path:
        connector = aiohttp.UnixConnector(endpoint.path)
    elif endpoint.is_tls:
        context = build_grpc_client_context(**plan.tls._asdict())
        context.set_alpn_protocols(["http/1.1"])
        connector = aiohttp.TCPConnector(ssl=context, socket_factory=new_tcp_socket)
    else:
        connector = aiohttp.TCPConnector(socket_factory=new_tcp_socket)
    url = f"{'https' if endpoint.is_tls else 'http'}://{endpoint.authority}/metrics"
    # Compression would cost the server CPU time.
    async with aiohttp.ClientSession(connector=connector, headers={"Accept-Encoding": "identity"}) as session:
        try:
            async with session.get(url, allow_redirects=False) as response:
                if response.status != 200:
                    raise LoadError(f"HTTP status {response.status}")
                return await response.text(errors="replace")
        except aiohttp.ClientError as error:
            raise LoadError(f"no valid HTTP response ({type(error).__name__})") from error
