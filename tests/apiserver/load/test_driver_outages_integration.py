"""The workload kube-watch through a freeze, a failover and a restart. Each endpoint is a relay to one API server."""

from __future__ import annotations

import json
import math
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from apiserver.load.driver.failover import SILENT_CHECKS
from apiserver.load.driver.requests import ObjectWriter
from apiserver.load.driver.servers import RequestError, Servers
from apiserver.testing.local_backend import LocalBackend
from kvcluster.bench import DataSet, Incident, LoadError, Model, Plan, Readers, Watchers, Writers
from kvcluster.bench.outage_rule import Outage
from tests.connections.relay import Fault, Relay
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.bench.stub import run_workers

WRITES = 40
MODEL = Model(
    protocol="kubernetes",
    data=DataSet(keys=4, preloaded=4),
    writers=(Writers(),),
    readers=(Readers(request="list"),),
    watchers=(Watchers(count=2),),
)


@pytest.fixture
async def relays() -> AsyncIterator[list[Relay]]:
    relays = [Relay(), Relay()]
    for relay in relays:
        await relay.start()
    yield relays
    for relay in relays:
        await relay.close()


@pytest.fixture
async def plan(tmp_path: Path, relays: list[Relay], monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Plan]:
    # Otherwise a watcher would relist if the fault overtook its first event.
    monkeypatch.setattr("apiserver.load.driver.reflector.SHORT_WATCH_S", 0)
    path = tmp_path / "kubeconfig"
    async with LocalBackend(nodes=0, controllers=None, scheduler=None, authorization="RBAC") as cluster:
        kubeconfig = cluster.endpoint.kubeconfig()
        path.write_text(json.dumps(kubeconfig))
        for relay in relays:
            relay.target_port = urlsplit(kubeconfig["clusters"][0]["cluster"]["server"]).port
        yield Plan(
            workload="kube-watch",
            endpoints=[f"https://127.0.0.1:{relay.port}" for relay in relays],
            kubeconfig=str(path),
            model=MODEL,
            put_total=WRITES,
            warm_up_s=0.0,
            timeout_s=WAIT_S,
        )


def call_during_run(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    """Calls `action` before a write that goes to the first endpoint."""
    write = ObjectWriter.write
    # Until then, no server counts as silent, however slow the host is.
    monkeypatch.setattr("apiserver.load.driver.failover.SILENT_CHECKS", math.inf)

    def act_and_write(writer: ObjectWriter, ticket: int, *arguments: Any) -> None:
        if ticket == 10:
            monkeypatch.setattr("apiserver.load.driver.failover.SILENT_CHECKS", SILENT_CHECKS)
            action()
        write(writer, ticket, *arguments)

    monkeypatch.setattr(ObjectWriter, "write", act_and_write)


def call_after_failed_probe(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    probe = Servers.probe

    async def probe_and_act(servers: Servers, index: int, path: str) -> int:
        try:
            return await probe(servers, index, path)
        except RequestError:
            action()
            raise

    monkeypatch.setattr(Servers, "probe", probe_and_act)


@pytest.mark.parametrize(
    ("fault", "endpoints", "http1"),
    [
        pytest.param(Fault.SILENCE, 2, False, id="freeze"),
        # The server applies the write. If it were sent again, it would not count as an error.
        pytest.param(Fault.DROP_RESPONSES, 2, True, id="freeze after a write, HTTP/1.1"),
        pytest.param(Fault.REFUSE, 2, False, id="failover"),
        pytest.param(Fault.REFUSE, 2, True, id="failover, HTTP/1.1"),
        pytest.param(Fault.REFUSE, 1, False, id="restart"),
        pytest.param(Fault.REFUSE, 1, True, id="restart, HTTP/1.1"),
    ],
)
async def test_an_outage_is_measured_and_every_event_is_checked(
    plan: Plan, relays: list[Relay], monkeypatch: pytest.MonkeyPatch, fault: Fault, endpoints: int, http1: bool
):
    monkeypatch.setattr("apiserver.load.driver.servers.MAX_IDLE_S", WAIT_S)
    with ExitStack() as faults:
        call_during_run(monkeypatch, lambda: faults.enter_context(relays[0].inject(fault)))
        if endpoints == 1:
            call_after_failed_probe(monkeypatch, faults.close)
        result = await run_workers(replace(plan, endpoints=plan.endpoints[:endpoints], http1=http1))

    watch = result.watch
    assert result.outcome == "passed", result.claims
    assert watch is not None and watch.scenario is not None
    assert watch.scenario.steps[0].name == "member-failure" and watch.scenario.failover_ms
    assert watch.delivered == watch.expected >= 2 * watch.puts
    assert watch.compacted_events == 0
    assert watch.watchers_by_endpoint == {plan.endpoints[endpoints - 1]: watch.watchers}
    if fault is Fault.DROP_RESPONSES:
        assert watch.puts < WRITES


async def test_watchers_that_connect_late_avoid_a_failed_server(
    plan: Plan, relays: list[Relay], monkeypatch: pytest.MonkeyPatch
):
    late = Watchers(connected=False, since="start")
    model = replace(MODEL, readers=(), watchers=(late,), incidents=(Incident(at="80%", action="catch-up"),))
    with ExitStack() as faults:
        call_during_run(monkeypatch, lambda: faults.enter_context(relays[0].inject(Fault.REFUSE)))
        result = await run_workers(replace(plan, model=model))
    assert result.outcome == "passed", result.claims


async def test_a_server_that_stays_away_fails_the_run_and_the_result_is_kept(
    plan: Plan, relays: list[Relay], monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(Outage, "find_remaining_s", lambda outage, now_s: 0.0)
    with ExitStack() as faults:
        call_during_run(monkeypatch, lambda: faults.enter_context(relays[0].inject(Fault.REFUSE)))
        result = await run_workers(replace(plan, endpoints=plan.endpoints[:1]))
    assert result.outcome == "failed" and "no endpoint worked within" in str(result.interrupted)
    assert result.watch is not None and result.watch.delivered > 0
    assert result.watch.duplicates == result.watch.out_of_order == 0


async def test_a_server_that_comes_back_empty_fails_the_run(relays: list[Relay], monkeypatch: pytest.MonkeyPatch):
    relay, faults = relays[0], ExitStack()
    async with (
        LocalBackend(nodes=0, controllers=None, scheduler=None) as first,
        LocalBackend(nodes=0, controllers=None, scheduler=None) as empty,
    ):
        relay.target_port = urlsplit(first.url).port

        def restart() -> None:
            faults.enter_context(relay.inject(Fault.REFUSE))
            relay.target_port = urlsplit(empty.url).port

        call_during_run(monkeypatch, restart)
        call_after_failed_probe(monkeypatch, faults.close)
        endpoints = [f"http://127.0.0.1:{relay.port}"]
        result = await run_workers(
            Plan(
                workload="kube-watch",
                endpoints=endpoints,
                model=MODEL,
                put_total=WRITES,
                warm_up_s=0.0,
                timeout_s=WAIT_S,
            )
        )
    assert result.outcome == "failed" and "the store lost writes" in str(result.interrupted), result.claims


async def test_a_wrong_second_endpoint_is_an_error_and_no_failover(plan: Plan):
    with pytest.raises(LoadError, match=r"127\.0\.0\.1:1: Connect"):
        await run_workers(replace(plan, endpoints=[plan.endpoints[0], "https://127.0.0.1:1"]))
