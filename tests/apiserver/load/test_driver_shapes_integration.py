"""kube-watch over HTTP/2, and with several namespaces and kinds, on an API server that is correct or misroutes one event."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from apiserver.load.driver.servers import Servers
from apiserver.testing.local_backend import LocalBackend
from kvcluster.bench import (
    DataSet,
    Incident,
    LoadError,
    Model,
    Plan,
    Readers,
    Result,
    Watchers,
    Writers,
    read_model_file,
)
from kvcluster.errors import ConfigError
from kvcluster.wire import frames
from kvcluster.wire.http2 import Http2
from kvcluster.wire.limits import WireLimits
from kvcluster.wire.outbox import Outbox
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.bench.stub import run_workers

EXAMPLES = Path(__file__).resolve().parents[3] / "examples/load/kubernetes"


@pytest.fixture
async def plan(tmp_path: Path) -> AsyncIterator[Plan]:
    """A small test of a server with TLS."""
    path = tmp_path / "kubeconfig"
    async with LocalBackend(nodes=0, controllers=None, scheduler=None, authorization="RBAC") as cluster:
        path.write_text(json.dumps(cluster.endpoint.kubeconfig()))
        yield Plan(
            workload="kube-watch",
            endpoints=[],
            kubeconfig=str(path),
            objects=4,
            put_total=24,
            warm_up_s=0.0,
            timeout_s=WAIT_S,
        )


@pytest.fixture
def watches(monkeypatch: pytest.MonkeyPatch) -> dict[Outbox, set[int]]:
    """The streams on which the server has sent an update, for each of its HTTP/2 connections."""
    streams: dict[Outbox, set[int]] = {}
    send = Outbox.data

    def record(outbox: Outbox, stream: Any, data: bytes, **options: Any) -> None:
        if b'"MODIFIED"' in data:
            streams.setdefault(outbox, set()).add(stream.id)
        send(outbox, stream, data, **options)

    monkeypatch.setattr(Outbox, "data", record)
    return streams


async def run_and_pass(plan: Plan, events: int) -> Any:
    result = await run_workers(plan)
    assert result.watch is not None
    assert (result.outcome, result.error_messages, result.watch.first_violation) == ("passed", {}, None)
    assert result.watch.delivered == events
    return result.watch


async def test_the_example_has_1000_watches_on_ten_connections(plan: Plan, watches: dict[Outbox, set[int]]):
    model = read_model_file(EXAMPLES / "shared-connections.yaml")["model"]
    watch = await run_and_pass(replace(plan, model=model, put_total=3, workers=3), 3000)
    assert watch.transport.startswith("HTTP/2")
    assert [len(streams) for streams in watches.values()] == [100] * 10


async def test_the_example_with_namespaces_and_kinds_passes_and_leaves_no_object(plan: Plan):
    model = read_model_file(EXAMPLES / "namespaces-and-kinds.yaml")["model"]
    await run_and_pass(replace(plan, model=model, put_total=120), 240)
    servers = Servers(plan)
    for path in ("/api/v1/configmaps", "/api/v1/secrets", "/apis/coordination.k8s.io/v1/leases"):
        assert not json.loads(await servers.request("GET", path, {"labelSelector": "kvcluster-load"}))["items"]
    servers.close()


async def test_churn_opens_and_cancels_watches_beside_the_steady_ones(plan: Plan, monkeypatch: pytest.MonkeyPatch):
    open_watch = Servers.open_watch
    responses = []

    async def record(servers: Servers, path: str, query: Any, *arguments: Any, **options: Any) -> Any:
        exchange, response = await open_watch(servers, path, query, *arguments, **options)
        if "fieldSelector" in query:
            responses.append(response)
        return exchange, response

    monkeypatch.setattr(Servers, "open_watch", record)
    model = Model(
        protocol="kubernetes", writers=(Writers(),), readers=(Readers(request="watch"),), watchers=(Watchers(),)
    )
    result = await run_workers(replace(plan, model=model))
    assert (result.outcome, result.errors, result.operations) == ("passed", 0, 24)
    assert result.series["watch_opens"].operations == len(responses)
    assert {response.ended.result() for response in responses} == {"the request was cancelled"}


async def test_http1_on_request_with_shards_of_several_kinds(plan: Plan, watches: dict[Outbox, set[int]]):
    plan = replace(plan, http1=True, resource="pods,secrets", namespaces=2, selector="label", informers=4)
    watch = await run_and_pass(plan, 24)
    assert watch.transport.startswith("HTTP/1.1") and not watches


async def test_watches_beyond_the_servers_limit_get_another_connection(
    plan: Plan, watches: dict[Outbox, set[int]], monkeypatch: pytest.MonkeyPatch
):
    def limit_streams(*arguments: Any, limits: WireLimits, **options: Any) -> Http2:
        return Http2(*arguments, limits=replace(limits, max_concurrent_streams=4), **options)

    monkeypatch.setattr("apiserver.server.http.transport.http2.Http2", limit_streams)
    await run_and_pass(replace(plan, informers=10, watches_per_conn=10), 240)
    assert max(map(len, watches.values())) == 4


@pytest.mark.parametrize("refusal", ["GOAWAY", "REFUSED_STREAM"])
async def test_a_write_that_the_server_has_not_processed_is_sent_again(
    plan: Plan, refusal: str, monkeypatch: pytest.MonkeyPatch
):
    receive = Http2.receive
    refused = []

    def refuse_once(http2: Http2, data: bytes) -> None:
        if b"merge-patch" not in data or refused:
            receive(http2, data)
            return
        stream_id = int.from_bytes(data[5:9])
        refused.append(stream_id)
        if refusal == "GOAWAY":
            http2.go_away()
        else:
            http2.outbox.put(frames.rst_stream(stream_id, frames.REFUSED_STREAM))

    monkeypatch.setattr(Http2, "receive", refuse_once)
    await run_and_pass(plan, 240)
    assert refused


@pytest.mark.parametrize("action", ["slow", "disconnect"])
async def test_watchers_of_one_connection_catch_up(plan: Plan, action: Any, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("apiserver.load.driver.http2.LIMITS", WireLimits(stream_window_bytes=65536))
    model = Model(
        protocol="kubernetes",
        writers=(Writers(),),
        watchers=(Watchers(count=3, per_connection=3),),
        incidents=(Incident(at="10%", action=action, read_rate=0), Incident(at="90%", action="catch-up")),
    )
    await run_and_pass(replace(plan, model=model, val_size=20_000), 72)


@pytest.mark.parametrize("shape", [{"namespaces": 2}, {"resource": "configmaps,secrets"}], ids=["namespaces", "kinds"])
@pytest.mark.parametrize(
    ("lie", "lost", "wrong"), [("none", 0, 0), ("drop", 1, 0), ("copy", 0, 1), ("move", 1, 1), ("rename", 0, 1)]
)
async def test_a_dropped_or_misrouted_event_fails_the_run(
    plan: Plan, shape: Any, lie: str, lost: int, wrong: int, monkeypatch: pytest.MonkeyPatch
):
    """Two watchers share a connection. The server lies about the first event of the second one."""
    send = Outbox.data
    streams = []

    def lie_once(outbox: Outbox, stream: Any, data: bytes, **options: Any) -> None:
        if b'"ADDED"' in data and stream not in streams:
            streams.append(stream)
            if len(streams) == 2:
                event = data.splitlines(keepends=True)[0]
                if lie in ("copy", "move"):
                    send(outbox, streams[0], event)
                if lie in ("drop", "move"):
                    data = data.removeprefix(event)
                if lie == "rename":
                    data = data.replace(b'"namespace":"bench', b'"namespace":"other', 1)
        send(outbox, stream, data, **options)

    monkeypatch.setattr(Outbox, "data", lie_once)
    result = await run_workers(replace(plan, selector="namespace", informers=2, watches_per_conn=2, **shape))
    assert result.watch is not None and len(streams) == 2
    assert (result.watch.lost, min(result.watch.wrong, 1)) == (lost, wrong)
    assert result.outcome == ("passed" if lie == "none" else "failed")


async def test_kinds_that_cannot_be_checked_are_rejected(plan: Plan):
    with pytest.raises(LoadError, match="secrets twice"):
        await run_workers(replace(plan, resource="secrets,secrets"))
    with pytest.raises(LoadError, match="have no namespace"):
        await run_workers(replace(plan, manifest={"apiVersion": "v1", "kind": "Namespace"}, selector="namespace"))
    with pytest.raises(ConfigError, match="an object in each namespace"):
        replace(plan, namespaces=5)
    with pytest.raises(ConfigError, match="kinds replaces"):
        DataSet(kinds=("pods",), resource="secrets")


async def test_a_manifest_among_the_kinds_stays_out_of_the_result(plan: Plan, tmp_path: Path):
    (tmp_path / "secret.yaml").write_text("{apiVersion: v1, kind: Secret, stringData: {password: hunter2}}")
    path = tmp_path / "test.yaml"
    path.write_text(
        "{protocol: kubernetes, data: {kinds: [leases, secret.yaml]}, writers: [{}], watchers: [{count: 2}]}"
    )
    result = await run_workers(replace(plan, model=read_model_file(path)["model"]))
    encoded = json.dumps(result.to_json())
    assert "hunter2" not in encoded and "hunter2" not in repr(result.plan)
    assert Result.from_json(json.loads(encoded)).outcome == "passed"
