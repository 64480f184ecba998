"""The tables of the decisions when a start, a takeover and `wait_idle` are over."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.testing.operator.samples import ProcessState
from apiserver.testing.operator.waits import IdleWait, StartWait, are_elections_over, has_started, is_idle
from tests.apiserver.testing.client_samples import SECRETS, STEP_S, SampledClient, build_request

NEVER = None
STEPS = range(round(15 / STEP_S))
NO_WATCH: dict[str, Any] = {"watched": frozenset()}


@pytest.mark.parametrize(
    ("fields", "started_s"),
    [
        pytest.param({}, 0.5, id="it watches and is idle"),
        pytest.param({"silent_s": 0.0}, 2.5, id="it watches and has work"),
        pytest.param({"starts": 0}, NEVER, id="the samples show the previous process"),
        pytest.param({"has_connected": False}, NEVER, id="it sends no request"),
        pytest.param({"awaits_webhooks": True}, NEVER, id="its webhooks do not respond"),
        pytest.param(NO_WATCH, 10, id="it may be a poller"),
        pytest.param(NO_WATCH | {"watched_by_older": SECRETS}, 10, id="only the older process watches"),
        pytest.param(NO_WATCH | {"is_standby": True, "silent_s": 0.0}, 0.5, id="a standby beside a busy leader"),
        pytest.param(
            NO_WATCH | {"is_standby": True, "awaits_webhooks": True}, NEVER, id="a standby without its webhooks"
        ),
    ],
)
def test_when_a_process_has_started(fields: dict[str, Any], started_s: float | None):
    client, wait = SampledClient(**fields), StartWait(starts=1, since_s=0.0)
    for _ in STEPS:
        is_over, wait = has_started(wait, client.history)
        if is_over:
            break
        client.wait(STEP_S)
    assert (client.history.now_s if is_over else NEVER) == started_s


@pytest.mark.parametrize(("fields", "status"), [(NO_WATCH, 403), ({}, 429)], ids=["a denied list", "a throttled list"])
def test_a_process_that_will_retry_its_list_has_not_started(fields: dict[str, Any], status: int):
    client = SampledClient(**fields)
    for _ in range(3):
        client.send("GET", "configmaps", status)
    client.wait(2)
    assert not has_started(StartWait(1, 0.0), client.history)[0]


def idle_row(name: str, idle_s: float | None, fields: dict[str, Any] | None = None, **options: Any) -> Any:
    defaults = {"timeout_s": 30, "disturbed": (), "is_changing": False}
    return pytest.param(fields or {}, defaults | options, idle_s, id=name)


@pytest.mark.parametrize(
    ("fields", "options", "idle_s"),
    [
        idle_row("it is quiet", 1.25),
        idle_row("it has work", NEVER, {"silent_s": 0.0}),
        idle_row("a process is stopping or starting", NEVER, is_changing=True),
        idle_row("a standby beside an idle leader", 1.25, NO_WATCH | {"watched_by_older": SECRETS}),
        idle_row("a broken watch is back", 1.25, disturbed=["secrets"]),
        idle_row("a broken watch is missing", 11.125, disturbed=["pods"]),
        idle_row("which causes no timeout", 4.125, disturbed=["pods"], timeout_s=6),
        idle_row("and is not awaited without a process", 1.25, {"process": ProcessState.STOPPED}, disturbed=["pods"]),
    ],
)
def test_when_wait_idle_returns(fields: dict[str, Any], options: dict[str, Any], idle_s: float | None):
    client, wait = SampledClient(**fields), IdleWait.begin(0.0, options["timeout_s"], options["disturbed"])
    has_process = client.sample.process is ProcessState.RUNNING
    for _ in STEPS:
        is_over, wait = is_idle(wait, client.history, is_changing=options["is_changing"], has_process=has_process)
        if is_over:
            break
        client.wait(STEP_S)
    assert (client.history.now_s if is_over else NEVER) == idle_s


def test_wait_idle_waits_for_the_retry_of_a_failed_request():
    client = SampledClient()
    client.take_sample(STEP_S, requests=[build_request("PUT", "secrets/blog", 500)], silent_s=0.0)
    client.wait(2)
    assert not is_idle(IdleWait.begin(0.0, 30), client.history, is_changing=False, has_process=True)[0]


HELD, RELEASED = {"spec": {"holderIdentity": "next"}}, {"spec": {"holderIdentity": ""}}


@pytest.mark.parametrize(
    ("leases", "expected"), [([], True), ([HELD, None], True), ([HELD, RELEASED], False), ([{"spec": {}}], False)]
)
def test_the_elections_are_over_when_each_lease_has_a_holder(leases: list[Any], expected: bool):
    assert are_elections_over(leases) == expected
