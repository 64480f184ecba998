"""The workload kube-watch: counting the events of Kubernetes watches, and complete load tests on our API server."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from apiserver import AsyncLocalCluster
from kvcluster.bench import BenchProgress, LoadError, Plan, run_plan
from kvcluster.bench.kube.lines import make_receiver, parse_bookmark, parse_line
from kvcluster.bench.kube.objects import WRITE_TIME_ANNOTATION, verb_for_write
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.watching import BatchCache, Deliveries, Watchers, format_header
from tests.waiting import WAIT_S

pytestmark = pytest.mark.integration

SMALL = Plan(
    workload="kube-watch", clients=3, informers=5, workers=2, objects=4, put_total=40, val_size=20, warm_up_s=0.0,
    timeout_s=WAIT_S,
)  # fmt: skip
MS = 1_000_000


def line(kind: str, revision: int, written_ns: int | None = 0) -> bytes:
    annotations = {} if written_ns is None else {WRITE_TIME_ANNOTATION: format_header(written_ns, 1)}
    metadata = {"name": "x", "resourceVersion": str(revision), "annotations": annotations}
    return json.dumps({"type": kind, "object": {"metadata": metadata}}).encode() + b"\n"


class Informers:
    """Three informers of one worker. `receive` has the data callback of each; `non_events` collects the other lines."""

    def __init__(self) -> None:
        self.recorder = Recorder()
        self.deliveries = Deliveries(self.recorder, lambda: 9 * MS)
        self.cache = BatchCache(lambda body: self.deliveries.register_batch(parse_line(body, MS)))
        self.watchers = Watchers(3, lambda number: lambda key: True)
        self.non_events: list[bytes] = []
        self.receive = [
            make_receiver(self.cache, self.deliveries, self.watchers, number, self.non_events.append)
            for number in (1, 2, 3)
        ]


def test_each_line_is_parsed_once_for_all_informers():
    informers = Informers()
    data = line("ADDED", 5, 4 * MS) + line("MODIFIED", 6, 5 * MS) + line("DELETED", 7, 5 * MS)
    for size, receive in zip((1, 7, len(data)), informers.receive, strict=True):
        for at in range(0, len(data), size):
            receive(data[at : at + size])
    assert informers.cache.parses == 3
    assert informers.watchers.counts[1:] == [3, 3, 3]
    assert informers.deliveries.events == 9
    assert informers.recorder.counts == {5000: 3, 4000: 3}, "the latency of a deletion was counted"


def test_deletion_timestamp_does_not_count_as_an_event():
    metadata = {"name": "x", "resourceVersion": "6", "annotations": {WRITE_TIME_ANNOTATION: format_header(5 * MS, 1)}}
    marked = {"type": "MODIFIED", "object": {"metadata": {**metadata, "deletionTimestamp": "2026-01-02T03:04:05Z"}}}
    batch = parse_line(json.dumps(marked).encode(), MS)
    assert batch is not None
    assert batch.count == 0


def test_duplicate_and_reordered_events_are_counted():
    informers = Informers()
    for revision in (5, 7, 6, 6, 8):
        informers.receive[0](line("MODIFIED", revision, 4 * MS))
    assert (informers.deliveries.duplicates, informers.deliveries.out_of_order) == (1, 1)
    assert informers.watchers.counts[1] == 4


def test_events_of_other_writers_and_earlier_runs_are_not_counted():
    informers = Informers()
    informers.receive[0](line("ADDED", 5, None) + line("DELETED", 6, MS - 1) + line("ADDED", 7, 4 * MS))
    assert informers.watchers.counts[1] == informers.deliveries.events == 1
    assert informers.non_events == []


def test_bookmarks_errors_and_invalid_lines_are_passed_on():
    informers = Informers()
    gone = json.dumps({"type": "ERROR", "object": {"kind": "Status", "code": 410, "message": "too old"}}).encode()
    lines = [line("BOOKMARK", 12), gone + b"\n", b"garbage\n", b'{"type": []}\n', b"[]\n"]
    informers.receive[0](b"".join(lines))
    assert [each + b"\n" for each in informers.non_events] == lines
    assert parse_bookmark(informers.non_events[0]) == "12"
    for other, text in zip(
        informers.non_events[1:], ("too old", "garbage", "not an event", "not an event"), strict=True
    ):
        with pytest.raises(ValueError, match=text):
            parse_bookmark(other)


def test_objects_are_created_updated_and_deleted_in_cycles():
    verbs = [verb_for_write(put, 2) for put in range(10)]
    assert verbs == ["create"] * 2 + ["update"] * 4 + ["delete"] * 2 + ["create"] * 2


# -- complete runs -----------------------------------------------------------------------------------------------------


@pytest.fixture
async def url() -> AsyncIterator[str]:
    async with AsyncLocalCluster(nodes=0, controllers=None, scheduler=None) as cluster:
        yield cluster.url


async def check(plan: Plan) -> None:
    """Runs the plan, and asserts that every informer got every event once."""
    result = (await run_plan(plan)).to_json()
    assert result["interrupted"] is None and result["error_messages"] == {}
    watch = result["watch"]
    assert watch["puts"] == plan.put_total
    assert watch["delivered"] == watch["expected"] == plan.put_total * plan.informers == result["operations"]
    assert watch["lost"] == watch["duplicates"] == watch["out_of_order"] == 0
    assert watch["watchers"] == watch["fan_out"] == plan.informers
    assert 0 < result["latency_ms"]["p50"] <= result["latency_ms"]["max"]


@pytest.mark.parametrize("resource", ["configmaps", "secrets", "leases", "pods"])
async def test_every_informer_gets_every_event(url: str, resource: str):
    await check(replace(SMALL, endpoints=[url], resource=resource))


async def test_kubeconfig_names_the_server_and_the_client_certificate(tmp_path: Path):
    """The server uses TLS and RBAC, and rejects all other clients."""
    path = tmp_path / "kubeconfig"
    async with AsyncLocalCluster(nodes=0, controllers=None, scheduler=None, authorization="RBAC") as cluster:
        path.write_text(json.dumps(cluster.kubeconfig()))
        await check(replace(SMALL, endpoints=[], kubeconfig=str(path)))


async def test_second_run_is_not_affected_by_the_objects_of_the_first(url: str):
    plan = replace(SMALL, endpoints=[url], put_total=9)  # the last cycle is incomplete, so some objects remain
    await check(plan)
    await check(replace(plan, rate=500.0, warm_up_s=0.1))


async def test_result_of_a_run_whose_server_stops_is_kept():
    async with AsyncLocalCluster(nodes=0, controllers=None, scheduler=None) as cluster:
        stopping: list[asyncio.Task[None]] = []

        def on_progress(progress: BenchProgress) -> None:
            if progress.operations and not stopping:
                stopping.append(asyncio.ensure_future(cluster.stop()))

        result = await run_plan(replace(SMALL, endpoints=[cluster.url], duration_s=60.0), on_progress)
        await stopping[0]
    assert result.interrupted is not None
    assert result.watch is not None and result.watch["delivered"] > 0
    assert result.watch["duplicates"] == result.watch["out_of_order"] == 0


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ({"endpoints": ["127.0.0.1:1"]}, "http://127.0.0.1:1: Connect"),
        ({"resource": "nonsense"}, "resource must be one of configmaps, secrets, leases, pods"),
        ({"kubeconfig": "/nowhere/config"}, "/nowhere/config: No such file"),
        ({"token_file": "/nowhere/token"}, "token_file or ca_file: .*No such file"),
    ],
)
async def test_run_that_cannot_start_raises_an_error_with_the_reason(change: dict[str, object], text: str):
    with pytest.raises(LoadError, match=text):
        await run_plan(replace(SMALL, **{"workers": 1, **change}))


async def test_token_of_the_file_is_sent(tmp_path: Path):
    """The server records the Authorization headers and rejects every request."""
    tokens: list[str] = []

    async def reject(request: web.Request) -> web.Response:
        tokens.append(request.headers.get("Authorization", ""))
        return web.json_response({"kind": "Status", "message": "Unauthorized"}, status=401)

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", reject)
    runner = web.AppRunner(app)
    await runner.setup()
    try:
        site = web.TCPSite(runner, "127.0.0.1", 0)
        await site.start()
        host, port = runner.addresses[0][:2]
        (tmp_path / "token").write_text("secret\n")
        plan = replace(SMALL, endpoints=[f"http://{host}:{port}"], token_file=str(tmp_path / "token"))
        with pytest.raises(LoadError, match="401 Unauthorized"):
            await run_plan(plan)
    finally:
        await runner.cleanup()
    assert set(tokens) == {"Bearer secret"}


async def test_expired_watch_is_reported_as_compacted_and_not_as_lost_events():
    """The server accepts every write, and closes every watch with 410 Gone."""

    async def respond(request: web.Request) -> web.Response:
        if "watch" in request.query:
            return web.Response(text=json.dumps({"type": "ERROR", "object": {"kind": "Status", "code": 410}}) + "\n")
        return web.json_response({"metadata": {"resourceVersion": "1"}})

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", respond)
    async with TestServer(app) as server:
        result = await run_plan(replace(SMALL, endpoints=[f"http://{server.host}:{server.port}"], workers=1))
    assert result.watch is not None and result.interrupted is None and result.errors == result.watch["lost"] == 0
    assert (result.watch["compacted"], result.watch["compacted_events"]) == (5, 5 * 40)
