"""Thousands of clients open watches at once, and one change matches them: for how long does another client wait?"""

from __future__ import annotations

import asyncio
import json
import re
import urllib.request
from functools import partial
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from apiserver.client import load_kubeconfig
from benchmarks.case import Case, Figures, Row, Side
from benchmarks.control_planes import kubernetes_name, start_api_server
from benchmarks.crowd import Crowd, Probe, Request, Stream, frame_message, run
from benchmarks.meters import cpu_s
from benchmarks.servers import Server, etcd_name, rss_mb, start_store
from kvcluster import pb
from kvcluster.support.sockets.listening import raise_open_files_limit


class Size(NamedTuple):
    connections: int
    streams: int
    watchers: int


TENTH, FULL, QUICK = Size(500, 2000, 100_000), Size(5000, 20_000, 1_000_000), Size(5, 20, 400)
SHAPES = ("keys", "prefixes", "overlapping ranges")
"""What each watcher watches. Half of the overlapping ranges contain the key in the middle."""
IDLE_S = 2.0
MAX_SETTLE_S = 30


def key_of(number: int) -> bytes:
    return b"crowd/%08d/" % number


def encode_create(shape: str, number: int, size: Size) -> bytes:
    key = key_of(number)
    ends = {"keys": b"", "prefixes": key[:-1] + b"0", "overlapping ranges": key_of(number + size.watchers // 2)}
    return frame_message(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, range_end=ends[shape])))


def encode_cancel(watch_id: int) -> bytes:
    return frame_message(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=watch_id)))


async def connect_reader(endpoint: str) -> Request:
    crowd = Crowd(endpoint)
    await crowd.connect(1)
    read = frame_message(pb.RangeRequest(key=b"probe", serializable=True))
    return partial(crowd.call, "POST", "/etcdserverpb.KV/Range", read)


async def open_streams(crowd: Crowd, size: Size) -> list[Stream]:
    """Opens watch streams. A watch of an empty range is rejected, which proves that its stream is served."""
    await crowd.connect(size.connections)
    empty = frame_message(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"b", range_end=b"a")))
    streams = [crowd.open(number, "POST", "/etcdserverpb.Watch/Watch") for number in range(size.streams)]
    await send_all(crowd, streams, [empty] * size.streams, size.streams)
    return streams


async def send_all(crowd: Crowd, streams: list[Stream], requests: list[bytes], responses: int) -> None:
    for stream, data in zip(streams, requests, strict=True):
        stream.send(data)
    await crowd.expect(responses)


def encode_creates(shape: str, size: Size) -> list[bytes]:
    """Returns the requests of each stream."""
    return [
        b"".join([encode_create(shape, number, size) for number in range(first, size.watchers, size.streams)])
        for first in range(size.streams)
    ]


async def put_for_half(crowd: Crowd, size: Size) -> None:
    """Waits for the events only. etcd may report a timeout for this put, and apply it nevertheless."""
    put = frame_message(pb.PutRequest(key=key_of(size.watchers // 2 - 1)))
    crowd.open(0, "POST", "/etcdserverpb.KV/Put").send_and_forget(put)
    await crowd.expect(size.watchers // 2)


def scrape(endpoint: str) -> str:
    with urllib.request.urlopen(f"http://{endpoint}/metrics", timeout=300) as response:
        text: str = response.read().decode()
    return text


def read_metric(endpoint: str, name: str) -> float:
    return float(re.findall(rf"^{name} (\S+)", scrape(endpoint), re.MULTILINE)[0])


async def measure_idle_s(server: Server, duration_s: float) -> float:
    """Returns the CPU time of an idle second, once that has stopped falling. Go collects its garbage after a burst."""
    least_s = float("inf")
    for _ in range(int(MAX_SETTLE_S / IDLE_S)):
        before_s = cpu_s(server.pids)
        await asyncio.sleep(duration_s)
        used_s = (cpu_s(server.pids) - before_s) / duration_s
        if used_s > 0.8 * least_s:
            break
        least_s = used_s
    return min(used_s, least_s)


async def measure_member(server: Server, probe: Probe, shape: str, size: Size) -> Figures:
    crowd = Crowd(server.endpoint)
    scrape(server.endpoint)  # the first one may load code
    streams = await open_streams(crowd, size)
    opening = await probe.measure(send_all(crowd, streams, encode_creates(shape, size), size.watchers))
    figures = {f"open, {shape}": opening.cpu_s / size.watchers * 1e6, f"stall, {shape}": opening.stall_s * 1e3}
    figures[f"memory, {shape}"] = rss_mb(server.pids)
    idle_s = await measure_idle_s(server, 0.1 if size is QUICK else IDLE_S)
    if shape == "keys":
        before_s = cpu_s(server.pids)
        scrape(server.endpoint)
        figures |= {"idle": idle_s * 1e3, "metrics": (cpu_s(server.pids) - before_s) * 1e3}
    if shape == "overlapping ranges":
        put = await probe.measure(put_for_half(crowd, size))
        figures |= {"stall, put": put.stall_s * 1e3, "event": put.cpu_s / (size.watchers // 2) * 1e6}
    oldest = range(size.watchers // size.streams // 10)
    cancels = [b"".join(map(encode_cancel, oldest))] * size.streams
    cancelling = await probe.measure(send_all(crowd, streams, cancels, len(oldest) * size.streams))
    figures[f"cancel, {shape}"] = cancelling.cpu_s / (len(oldest) * size.streams) * 1e6
    crowd.close()
    return figures


async def check_leader(cluster: Server, size: Size) -> None:
    """Puts the whole crowd on the leader. Raises RuntimeError if a member then sees another leader."""
    [leader] = [endpoint for endpoint in cluster.endpoints if read_metric(endpoint, "etcd_server_is_leader")]

    def count_changes() -> list[float]:
        return [read_metric(endpoint, "etcd_server_leader_changes_seen_total") for endpoint in cluster.endpoints]

    before, crowd = count_changes(), Crowd(leader)
    streams = await open_streams(crowd, size)
    await send_all(crowd, streams, encode_creates("overlapping ranges", size), size.watchers)
    await put_for_half(crowd, size)
    crowd.close()
    while read_metric(leader, "etcd_debugging_mvcc_watcher_total"):  # noqa: ASYNC110 - another process
        await asyncio.sleep(0.5)
    if count_changes() != before:
        raise RuntimeError("the cluster has lost its leader")


def measure_store(size: Size, side: Side) -> Figures:
    raise_open_files_limit()
    size = QUICK if side.is_quick else size
    figures: Figures = {}
    for shape in SHAPES:
        with (
            start_store(side.packages) as server,
            Probe(server.pids[0], partial(connect_reader, server.endpoint)) as probe,
        ):
            figures |= run(measure_member(server, probe, shape, size))
    if side.packages is not None:
        with start_store(side.packages, 3) as cluster:
            run(check_leader(cluster, size))
    return figures


def list_store_rows(size: Size) -> list[Row]:
    watchers = f"{size.watchers:,} watchers"
    return [
        *(Row(f"stall, {shape}", f"a read waits while {watchers} of {shape} open", "ms") for shape in SHAPES),
        Row("stall, put", f"a read waits while one put matches half of {watchers}", "ms"),
        *(Row(f"open, {shape}", f"open one of {watchers} of {shape}", "µs") for shape in SHAPES),
        *(Row(f"cancel, {shape}", f"cancel one of {watchers} of {shape}", "µs") for shape in SHAPES),
        Row("event", f"an event of a put that matches half of {watchers}", "µs"),
        Row("idle", f"an idle second with {watchers}", "ms"),
        Row("metrics", f"`/metrics` with {watchers}", "ms"),
        *(Row(f"memory, {shape}", f"memory with {watchers} of {shape}", "MB") for shape in SHAPES),
    ]


# ---- the API server ----

MAPS = "/api/v1/namespaces/default/configmaps"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
JSON, MERGE_PATCH = "application/json", "application/merge-patch+json"
SELECTORS = ("one selector", "different selectors")
KEEP_ALIVE_S = 40
"""kube-apiserver 1.37 closes a connection that has had no request for 90 s. A busy host takes longer to connect all clients."""


def build_crowd(kubeconfig_file: Path) -> Crowd:
    kubeconfig = load_kubeconfig(kubeconfig_file)
    headers = [(b"authorization", f"Bearer {kubeconfig.token}".encode())] if kubeconfig.token else []
    return Crowd(urlsplit(kubeconfig.server).netloc, kubeconfig.ssl_context, headers)


async def connect_renewer(kubeconfig_file: Path) -> Request:
    crowd = build_crowd(kubeconfig_file)
    await crowd.connect(1)
    await crowd.call("POST", LEASES, json.dumps({"metadata": {"name": "leader"}}).encode(), JSON)
    renewals = iter(range(10**9))

    async def renew() -> None:
        patch = json.dumps({"spec": {"leaseTransitions": next(renewals)}}).encode()
        await crowd.call("PATCH", f"{LEASES}/leader", patch, MERGE_PATCH)

    return renew


async def measure_watches(kubeconfig_file: Path, probe: Probe, selectors: str, size: Size) -> Figures:
    crowd = build_crowd(kubeconfig_file)

    async def keep_alive() -> None:
        while True:
            await asyncio.sleep(KEEP_ALIVE_S)
            for number in range(len(crowd.connections)):
                crowd.open(number, "GET", "/version", JSON).send_and_forget(b"")

    async def connect() -> None:
        async with asyncio.TaskGroup() as group:
            keeping = group.create_task(keep_alive())
            await crowd.connect(size.connections)
            keeping.cancel()

    async def open_watches() -> None:
        for number in range(size.streams):
            selector = f"app,team!%3Dt{number if selectors == 'different selectors' else 0}"
            path = f"{MAPS}?watch=true&resourceVersion=0&allowWatchBookmarks=false&labelSelector={selector}"
            crowd.open(number, "GET", path, JSON).send(b"", is_last=True)
        await crowd.expect(2 * size.streams)  # the head of each response, and its initial event

    async def change() -> None:
        await crowd.call("PATCH", f"{MAPS}/watched", b'{"data": {"a": "b"}}', MERGE_PATCH)
        await crowd.expect(size.streams)

    async def vanish() -> None:
        crowd.close()
        await asyncio.sleep(size.streams / 4000)

    connecting = await probe.measure(connect())
    await crowd.call("POST", MAPS, json.dumps({"metadata": {"name": "watched", "labels": {"app": "a"}}}).encode(), JSON)
    opening = await probe.measure(open_watches())
    changing = await probe.measure(change())
    vanishing = await probe.measure(vanish())
    return {
        "stall, connect": connecting.stall_s * 1e3,
        f"stall, open, {selectors}": opening.stall_s * 1e3,
        f"stall, change, {selectors}": changing.stall_s * 1e3,
        "stall, vanish": vanishing.stall_s * 1e3,
        f"open, {selectors}": opening.cpu_s / size.streams * 1e6,
        f"event, {selectors}": changing.cpu_s / size.streams * 1e6,
    }


def measure_api_server(side: Side) -> Figures:
    raise_open_files_limit()
    figures: Figures = {}
    for selectors in SELECTORS:
        with start_api_server(side.packages) as plane:
            *_, pid = plane.pids()
            with Probe(pid, partial(connect_renewer, plane.kubeconfig)) as probe:
                figures |= run(measure_watches(plane.kubeconfig, probe, selectors, QUICK if side.is_quick else FULL))
    return figures


CASES = (
    Case(
        "crowd-tenth",
        "Do 100,000 watchers stall the store?",
        partial(measure_store, TENTH),
        etcd_name,
        list_store_rows(TENTH),
    ),
    Case(
        "crowd-full",
        "Do a million watchers stall the store?",
        partial(measure_store, FULL),
        etcd_name,
        list_store_rows(FULL),
        pairs=1,
    ),
    Case(
        "crowd-apiserver",
        "Do 20,000 watches stall the API server?",
        measure_api_server,
        kubernetes_name,
        rows=[
            Row("stall, connect", "a Lease's renewal waits while 5,000 clients connect", "ms"),
            *(
                Row(f"stall, open, {s}", f"a Lease's renewal waits while 20,000 watches with {s} open", "ms")
                for s in SELECTORS
            ),
            *(
                Row(f"stall, change, {s}", f"a Lease's renewal waits while a change matches {s}", "ms")
                for s in SELECTORS
            ),
            Row("stall, vanish", "a Lease's renewal waits while 5,000 clients disconnect", "ms"),
            *(Row(f"open, {s}", f"open one of 20,000 watches with {s}", "µs") for s in SELECTORS),
            *(Row(f"event, {s}", f"an event for one of 20,000 watches with {s}", "µs") for s in SELECTORS),
        ],
        pairs=1,
    ),
)
