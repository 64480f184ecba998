"""The workload kube-watch: complete load tests on our API server."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientSession, web
from aiohttp.test_utils import TestServer

from apiserver import LocalCluster
from apiserver.testing.local_backend import LocalBackend
from kvcluster.bench import DataSet, LoadError, Model, Plan, Readers, Sweep, Watchers, Writers, run_plan, run_sweep
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.bench.stub import run_workers

SMALL = Plan(
    workload="kube-watch", clients=3, informers=5, workers=2, objects=4, put_total=40, val_size=20, warm_up_s=0.0,
    timeout_s=WAIT_S,
)  # fmt: skip


@pytest.fixture
async def url() -> AsyncIterator[str]:
    async with LocalBackend(nodes=0, controllers=None, scheduler=None) as cluster:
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
    async with LocalBackend(nodes=0, controllers=None, scheduler=None, authorization="RBAC") as cluster:
        path.write_text(json.dumps(cluster.endpoint.kubeconfig()))
        await check(replace(SMALL, endpoints=[], kubeconfig=str(path)))


async def test_a_sweep_says_only_once_where_it_writes(url: str, capsys: pytest.CaptureFixture[str]):
    plan = replace(SMALL, endpoints=[url], workers=1, duration_s=0.1)
    curve = await run_sweep(plan, Sweep(max_steps=2))
    assert len(curve.steps) == 2
    assert capsys.readouterr().err.count("Writing configmaps") == 1


async def test_second_run_is_not_affected_by_the_objects_of_the_first(url: str):
    plan = replace(SMALL, endpoints=[url], put_total=9)  # the last cycle is incomplete, so some objects remain
    await check(plan)
    await check(replace(plan, rate=500.0, warm_up_s=0.1))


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


async def test_run_survives_expired_watches_and_counts_other_clients_apart():
    async with LocalCluster(nodes=0, controllers=None, scheduler=None) as cluster:
        plan = replace(SMALL, endpoints=[cluster.url], informers=3, workers=1, rate=100.0, put_total=60)
        run = asyncio.ensure_future(run_plan(plan))
        await asyncio.to_thread(cluster.requests.wait, 1, WAIT_S, verb="patch", resource="configmaps")
        cluster.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "other", "namespace": "bench"}})
        await asyncio.to_thread(cluster.requests.wait, 10, WAIT_S, verb="patch", resource="configmaps")
        cluster.expire_watches(resource="configmaps")
        result = await run
    watch = result.watch
    assert watch is not None and result.interrupted is None and result.errors == watch.violations == 0
    assert (watch.terminated, watch.relists, watch.compacted, watch.foreign_events) == (3, 3, 3, 3)
    assert watch.delivered + watch.compacted_events == 3 * 60
    assert watch.sync_ms is not None and "HTTP/1.1" in watch.transport


@pytest.mark.parametrize(
    ("level", "text"),
    [
        (None, "name no priority level"),
        ("Exempt", "this user is exempt (priority level ours)"),
        ("Limited", "this user is not exempt (priority level ours)"),
        ("forbidden", "it is unknown whether this user is exempt"),
    ],
)
async def test_set_up_obeys_retry_after_and_reports_the_priority_level(url: str, level: str | None, text: str):
    """A proxy rejects every other request with 429. Only the measured writes, which are patches, count as errors."""
    rejected: set[tuple[str, str, bytes]] = set()

    async def forward(request: web.Request) -> web.Response:
        identity = (request.method, request.path_qs, await request.read())
        if identity not in rejected:
            rejected.add(identity)
            return web.Response(status=429, headers={"Retry-After": "0"})
        if request.path.endswith("/prioritylevelconfigurations"):
            item = {"metadata": {"name": "ours", "uid": "1"}, "spec": {"type": level}}
            return web.json_response({"items": [item]}, status=403 if level == "forbidden" else 200)
        headers = {"Content-Type": request.content_type} if "Content-Type" in request.headers else {}
        async with session.request(
            request.method, request.rel_url, data=identity[2] or None, headers=headers
        ) as response:
            level_header = {"X-Kubernetes-PF-PriorityLevel-UID": "1"} if level else {}
            return web.Response(status=response.status, body=await response.read(), headers=level_header)

    app = web.Application()
    app.router.add_route("*", "/{path:.*}", forward)
    model = Model(protocol="kubernetes", data=DataSet(keys=3, preloaded=3), writers=(Writers(),))
    async with ClientSession(url) as session, TestServer(app) as proxy:
        endpoints = [f"http://{proxy.host}:{proxy.port}"]
        result = await run_workers(
            Plan(workload="kube-watch", endpoints=endpoints, model=model, put_total=2, warm_up_s=0)
        )
    assert result.error_messages == {"429": 2}
    assert result.watch is not None and text in result.watch.flow_control


@pytest.mark.parametrize("encoding", ["json", "protobuf"])
async def test_lists_are_right_under_churn_although_another_client_deletes_an_object(encoding: Any):
    model = Model(
        protocol="kubernetes",
        data=DataSet(keys=8, preloaded=8, resource="pods"),
        writers=(Writers(clients=3, keys=7, delete_after=1),),
        readers=(Readers(request="list", page_size=3, encoding=encoding),),
        watchers=(Watchers(encoding=encoding),),
    )
    async with LocalCluster(nodes=0, controllers=None, scheduler=None) as cluster:
        cluster.delay(0.02, verb="patch")
        plan = Plan(
            workload="kube-watch", endpoints=[cluster.url], model=model, put_total=60, warm_up_s=0, timeout_s=WAIT_S
        )
        run = asyncio.ensure_future(run_workers(plan))
        await asyncio.to_thread(cluster.requests.wait, 1, WAIT_S, verb="patch", resource="pods")
        name = max(pod["metadata"]["name"] for pod in cluster.list("pods", namespace="bench"))
        cluster.delete(f"pods/{name}", namespace="bench")
        result = await run
    assert result.watch is not None and result.watch.lists > 1
    assert (result.watch.wrong_lists, result.errors) == (0, 0), result.watch.first_violation


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
async def test_signal_ends_the_command_with_a_report_and_after_a_slow_cleanup(number: int, tmp_path: Path):
    (tmp_path / "manifest.yaml").write_text(
        "{apiVersion: v1, kind: Secret, metadata: {creationTimestamp: 2026-01-02T03:04:05Z}}"
    )
    async with LocalCluster(nodes=0, controllers=None, scheduler=None) as cluster:
        flags = (
            "--manifest manifest.yaml --preload --selector label --sync watch-list --encoding protobuf --max-conns 2"
        )
        flags += f" --endpoints {cluster.url} --rate 100 --duration 600 --warm-up 0 --no-progress --json result.json"
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "kvcluster", "bench", "kube-watch", *flags.split()),
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True, cwd=tmp_path,
        )  # fmt: skip
        try:
            await asyncio.to_thread(cluster.requests.wait, 5, WAIT_S, verb="patch", resource="secrets")
            # Other commands exit 1.9 s after a signal.
            cluster.delay(2.0 if number == signal.SIGINT else 0.6, verb="deletecollection")
            os.killpg(process.pid, number)
            async with asyncio.timeout(WAIT_S):
                out, err = await process.communicate()
        finally:
            if process.returncode is None:
                os.killpg(process.pid, signal.SIGKILL)
        assert cluster.list("secrets", namespace="bench") == []
    assert process.returncode == (-number if number == signal.SIGINT else 128 + number) and b"HTTP/1.1" in out
    assert b"delete secrets --namespace bench --selector kvcluster-load=" in err
    assert json.loads((tmp_path / "result.json").read_text())["watch"]["wrong"] == 0
