"""Benchmarks the API server: gets, lists, creates, patches and watches.

    python -m benchmarks.apiserver [PAIRS [WORKLOAD]]   # about three minutes with 3 pairs; writes results/apiserver.json

WORKLOAD is get, list, create, patch, watch or sync (an informer's initial sync). The default is all of them.

The first four are compared with a bare aiohttp server, whose handler returns a constant of the same size. Each pair of
runs restarts both servers (benchmarks/api_process.py). The results are the ratio of the throughputs, and the
server's CPU time per request. The load generator runs in this process, on another CPU.

The cost of a watch is the additional CPU time that the same patches need with watchers, divided by the number of
delivered events.
"""

from __future__ import annotations

import asyncio
import json
import os
import platform
import statistics
import sys
import time
from collections.abc import Awaitable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import uvloop

from benchmarks.http_load import WatchCounter, call_all, open_watches, request
from benchmarks.list_pods import make_pod
from benchmarks.pairs import write
from benchmarks.servers import Server, free_port, running

PODS = "/api/v1/namespaces/default/pods"
CALLERS = 32
WARM_UP = 500


class Figures(NamedTuple):
    """The results of one run. `cpu_us` is the server's CPU time per request."""

    per_s: float
    cpu_us: float
    p50_ms: float
    p99_ms: float
    body_bytes: int


@contextmanager
def server(kind: str, *sizes: int, python: str = sys.executable) -> Iterator[Server]:
    """Runs the server "ours" or "bare" with the interpreter `python`. `sizes` are the bare server's response sizes."""
    port = free_port()
    script = Path(__file__).with_name("api_process.py")
    command = [python, "-P", str(script), kind, str(port), *map(str, sizes)]
    with running(kind, [command], [port], "/readyz") as started:
        yield started


def port_of(started: Server) -> int:
    return int(started.endpoint.rsplit(":", 1)[1])


def call(
    started: Server, requests: Iterator[bytes], callers: int, expected: bytes = b"200"
) -> Awaitable[tuple[float, list[float], int]]:
    return call_all(port_of(started), requests, callers, expected, started.ssl)


async def measure(started: Server, requests: list[bytes], expected: bytes = b"200", callers: int = CALLERS) -> Figures:
    cpu_s = started.cpu_s()
    seconds, latencies, body_bytes = await call(started, iter(requests), callers, expected)
    cpu_us = (started.cpu_s() - cpu_s) / len(requests) * 1e6
    p99_ms = statistics.quantiles(latencies, n=100)[98] * 1e3
    return Figures(
        len(requests) / seconds, cpu_us, statistics.median(latencies) * 1e3, p99_ms, body_bytes // len(requests)
    )


def creates(begin: int, count: int) -> list[bytes]:
    """Returns requests that create pods, which no scheduler is responsible for."""
    pods = map(make_pod, range(begin, begin + count))
    return [
        request("POST", PODS, json.dumps({**pod, "spec": {**pod["spec"], "schedulerName": "none"}}).encode())
        for pod in pods
    ]


def patches(begin: int, count: int, objects: int) -> list[bytes]:
    def patch(number: int) -> bytes:
        body = json.dumps({"metadata": {"labels": {"number": str(number)}}}).encode()
        return request("PATCH", f"{PODS}/pod-{number % objects:05d}", body, "application/merge-patch+json")

    return [patch(number) for number in range(begin, begin + count)]


def gets(count: int, objects: int) -> list[bytes]:
    return [request("GET", f"{PODS}/pod-{number % objects:05d}") for number in range(count)]


async def measure_api_server(started: Server, workloads: tuple[str, ...]) -> dict[str, Figures]:
    found = {}
    await call(started, iter(creates(0, 2000)), CALLERS, b"201")
    if "get" in workloads:
        await call(started, iter(gets(WARM_UP, 2000)), CALLERS)
        found["get"] = await measure(started, gets(20_000, 2000))
    if "list" in workloads:
        await call(started, iter([request("GET", PODS)] * 5), 4)
        found["list"] = await measure(started, [request("GET", PODS)] * 200, callers=4)
    if "create" in workloads:
        found["create"] = await measure(started, creates(10_000, 6000), b"201")
    if "patch" in workloads:
        await call(started, iter(patches(0, WARM_UP, 2000)), CALLERS)
        found["patch"] = await measure(started, patches(100_000, 6000, 2000))
    return found


async def measure_bare(started: Server, ours: dict[str, Figures]) -> dict[str, Figures]:
    """Measures the bare server with the same HTTP methods and response sizes."""
    found = {}
    for number, name in enumerate(ours):
        path = f"/{number}"
        if name == "list":
            found[name] = await measure(started, [request("GET", path)] * 200, callers=4)
            continue
        body = json.dumps(make_pod(1)).encode() if name == "create" else b'{"metadata":{"labels":{"number":"100000"}}}'
        method = {"create": "POST", "patch": "PATCH"}.get(name, "GET")
        one = request(method, path, body) if method != "GET" else request("GET", path)
        await call_all(port_of(started), iter([one] * WARM_UP), CALLERS)
        found[name] = await measure(started, [one] * 20_000)
    return found


async def measure_fan_out(started: Server, watchers: int, events: int = 3000) -> dict[str, float]:
    """Measures watch fan-out. In the result, `cpu_us` is the server's user and kernel time per event and watcher."""
    port = port_of(started)
    await call_all(port, iter(creates(0, 1000)), CALLERS, b"201")
    await call_all(port, iter(patches(0, WARM_UP, 1000)), CALLERS)
    unwatched = await measure(started, patches(1_000_000, events, 1000))
    watches: list[WatchCounter] = await open_watches(
        port, f"{PODS}?watch=1&resourceVersion={await read_version(port)}", watchers
    )
    for watch in watches:
        watch.expect(events)
    cpu_s = started.cpu_s()
    watched = await measure(started, patches(2_000_000, events, 1000))
    await asyncio.gather(*(watch.reached for watch in watches))
    cpu_us = (started.cpu_s() - cpu_s) * 1e6 - unwatched.cpu_us * events
    for watch in watches:
        watch.transport.abort()
    return {
        "watchers": watchers,
        "events": events,
        "cpu_us": cpu_us / events / watchers,
        "events_per_s": watched.per_s,
        "deliveries_per_s": watched.per_s * watchers,
        "rss_mb": started.rss_mb(),
    }


SYNC_PODS = 10_000
INITIAL_EVENTS = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"


async def measure_sync(started: Server, times: int = 10) -> dict[str, Any]:
    """Measures an informer's initial sync of 10,000 pods: by a watch with sendInitialEvents ("stream"), and by a list.

    In the result, `rss_mb` is the server's memory with 1,000 more watchers.
    """
    port = port_of(started)
    await call_all(port, iter(creates(0, SYNC_PODS)), CALLERS, b"201")
    found: dict[str, Any] = {"objects": SYNC_PODS}
    for name in ("stream", "list"):
        cpu_s, began_s, size = started.cpu_s(), time.perf_counter(), 0
        for _ in range(times):
            if name == "stream":
                (watch,) = await open_watches(port, f"{PODS}?{INITIAL_EVENTS}", 1)
                watch.expect(SYNC_PODS + 1, include_received=True)
                await watch.reached
                size = watch.bytes
                watch.transport.abort()
            else:
                size = (await call_all(port, iter([request("GET", PODS)]), 1))[2]
        found[name] = {
            "ms": round((time.perf_counter() - began_s) / times * 1e3, 1),
            "cpu_ms": round((started.cpu_s() - cpu_s) / times * 1e3, 1),
            "bytes": size,
        }
    watches = await open_watches(port, f"{PODS}?watch=1&resourceVersion={await read_version(port)}", 1000)
    await measure(started, patches(1_000_000, 500, SYNC_PODS))
    found["rss_mb"] = round(started.rss_mb())
    for watch in watches:
        watch.transport.abort()
    return found


async def read_version(port: int) -> int:
    """Returns the current resourceVersion of the pods."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(request("GET", f"{PODS}?limit=1"))
    data = await reader.readuntil(b'"resourceVersion":"')
    data = await reader.readuntil(b'"')
    writer.close()
    return int(data[:-1])


WORKLOADS = ("get", "list", "create", "patch")


def run_pair(workloads: tuple[str, ...]) -> tuple[dict[str, Figures], dict[str, Figures]]:
    with server("ours") as started:
        ours = run_alone(measure_api_server(started, workloads))
    with server("bare", *(figures.body_bytes for figures in ours.values())) as started:
        bare = run_alone(measure_bare(started, ours))
    for name in ours:
        ratio, cpu = ours[name].per_s / bare[name].per_s, bare[name].cpu_us / ours[name].cpu_us
        print(
            f"  {name:7} ours {ours[name].per_s:8,.0f}/s {ours[name].cpu_us:7.1f} us   bare {bare[name].per_s:8,.0f}/s "
            f"{bare[name].cpu_us:7.1f} us   {ours[name].body_bytes:,} bytes   ratio {ratio:.2f}, by CPU {cpu:.2f}",
            flush=True,
        )
    return ours, bare


def run_alone(work: Any) -> Any:
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(work)


def run_fan_out(watchers: int, events: int = 3000) -> dict[str, float]:
    with server("ours") as started:
        found = run_alone(measure_fan_out(started, watchers, events))
    print(
        f"  {watchers} watchers: {found['cpu_us']:.2f} us per event and watcher, {found['events_per_s']:,.0f} events/s, "
        f"{found['deliveries_per_s']:,.0f} deliveries/s, {found['rss_mb']:.0f} MB",
        flush=True,
    )
    return found


def run_sync() -> dict[str, Any]:
    with server("ours") as started:
        found: dict[str, Any] = run_alone(measure_sync(started))
    stream, listed = found["stream"], found["list"]
    print(
        f"  informer sync of {found['objects']:,} pods: in a stream {stream['ms']} ms ({stream['cpu_ms']} ms CPU), by a list "
        f"{listed['ms']} ms ({listed['cpu_ms']} ms CPU); with 1,000 watchers {found['rss_mb']} MB",
        flush=True,
    )
    return found


def main(pairs: str = "3", only: str = "") -> dict[str, Any]:
    if hasattr(os, "sched_setaffinity"):
        os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    workloads = tuple(work for work in WORKLOADS if not only or work == only)
    rows = [run_pair(workloads) for _ in range(int(pairs))] if workloads else []
    fan_outs = [run_fan_out(100), run_fan_out(1000)] if only in ("", "watch") else []
    summary: dict[str, Any] = {
        "work": "apiserver",
        "python": platform.python_version(),
        "works": {},
        "fan_out": fan_outs,
    }
    if only in ("", "sync"):
        summary["sync"] = run_sync()
    for name in workloads:
        ours = [row[0][name] for row in rows]
        bare = [row[1][name] for row in rows]
        summary["works"][name] = {
            "ratio": statistics.median(a.per_s / b.per_s for a, b in zip(ours, bare, strict=True)),
            "cpu_ratio": statistics.median(b.cpu_us / a.cpu_us for a, b in zip(ours, bare, strict=True)),
            "ours": _medians(ours),
            "bare": _medians(bare),
        }
    if not only:
        write("apiserver", summary)
    return summary


def table_rows(summary: dict[str, Any] | None) -> list[str]:
    """Returns the table rows for benchmarks/README.md. For single requests, that page has ordinary_kubernetes.py."""
    if summary is None:
        return []
    rows = ["| API server with identical pods, embedded store | result |", "|---|---|"]
    for fan_out in summary["fan_out"]:
        cost = fan_out["cpu_us"]
        rows.append(
            f"| watch fan-out to {fan_out['watchers']:,} watchers, at {fan_out['events_per_s']:,.0f} events/s "
            f"| {cost:.2f} µs of CPU per event and watcher |"
        )
    sync = summary.get("sync")
    if sync:
        rows += [
            f"| informer sync of {sync['objects']:,} pods, streaming list | {sync['stream']['ms']} ms, "
            f"{sync['stream']['cpu_ms']} ms of CPU, {sync['stream']['bytes'] / 1e6:.0f} MB |",
            f"| informer sync, regular list | {sync['list']['ms']} ms, {sync['list']['cpu_ms']} ms of CPU |",
            f"| memory with {sync['objects']:,} pods and 1,000 watchers, the store included | {sync['rss_mb']} MB |",
        ]
    return rows


def _medians(rows: list[Figures]) -> dict[str, float]:
    return {field: round(statistics.median(getattr(row, field) for row in rows), 2) for field in Figures._fields}


if __name__ == "__main__":
    main(*sys.argv[1:3])
