"""The tables of the decisions whether the operator's pod is ready, and which process gets the call of a webhook."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.testing.processes.readiness import (
    Endpoint,
    Phase,
    ProbeResult,
    Readiness,
    Verdict,
    choose_probe_delay_s,
    find_unready_message,
    is_probed,
    rank_endpoints,
    record_probe,
)

PROBE: Any = {"periodSeconds": 10, "successThreshold": 1, "failureThreshold": 2}
OK, ERROR = ProbeResult(), ProbeResult("500")
CLOSED = ProbeResult("refused", has_connected=False, is_port_closed=True)
UNKNOWN_PORT = ProbeResult("invalid syntax", has_connected=False)


@pytest.mark.parametrize(
    ("kind", "is_isolated", "expected"),
    [
        ("httpGet", True, True),
        ("tcpSocket", True, True),
        ("grpc", True, True),
        ("exec", True, True),
        ("httpGet", False, False),
    ],
)
def test_which_probes_are_called(kind: str, is_isolated: bool, expected: bool):
    container: Any = {"name": "manager", "readinessProbe": {kind: {}}}
    assert is_probed(container, is_isolated=is_isolated) == expected


@pytest.mark.parametrize(
    ("results", "successes", "verdict"),
    [
        pytest.param([OK], 1, Verdict.PASSING, id="a success"),
        pytest.param([ERROR], 1, Verdict.FAILING, id="a failure before any success"),
        pytest.param([OK, ERROR], 1, Verdict.PASSING, id="fewer failures than the threshold"),
        pytest.param([OK, ERROR, OK, ERROR], 1, Verdict.PASSING, id="failures that are not in a row"),
        pytest.param([OK, ERROR, CLOSED], 1, Verdict.FAILING, id="as many failures as the threshold"),
        pytest.param([ERROR, OK], 2, Verdict.FAILING, id="fewer successes than the threshold"),
        pytest.param([ERROR, OK, OK], 2, Verdict.PASSING, id="as many successes as the threshold"),
        pytest.param([CLOSED, CLOSED], 1, Verdict.IGNORED, id="a port that has never opened"),
        pytest.param([CLOSED, ERROR], 1, Verdict.FAILING, id="which is no success for the thresholds"),
        pytest.param([UNKNOWN_PORT], 1, Verdict.FAILING, id="a port name that the container lacks"),
    ],
)
def test_what_probes_add_up_to(results: list[ProbeResult], successes: int, verdict: Verdict):
    state, has_port_opened = Readiness(Phase.RUNNING, Verdict.FAILING), False
    for result in results:
        has_port_opened |= result.has_connected
        state = record_probe(state, result, PROBE | {"successThreshold": successes}, has_port_opened=has_port_opened)
    assert state.verdict is verdict


@pytest.mark.parametrize(
    ("verdict", "previous_s", "delay_s"),
    [
        (Verdict.FAILING, 0, 0.05),
        (Verdict.FAILING, 0.5, 0.75),
        (Verdict.FAILING, 10, 1),
        (Verdict.IGNORED, 1, 1),
        (Verdict.PASSING, 0, 10),
    ],
)
def test_the_period_applies_only_while_the_probe_passes(verdict: Verdict, previous_s: float, delay_s: float):
    assert choose_probe_delay_s(Readiness(Phase.RUNNING, verdict), PROBE, previous_s) == delay_s


READY, NO_EVENT = None, ""


@pytest.mark.parametrize(
    ("state", "message"),
    [
        (Readiness(Phase.DOWN, was_ready=True), NO_EVENT),
        (Readiness(Phase.STARTING), NO_EVENT),
        (Readiness(Phase.STARTING, was_ready=True), READY),
        (Readiness(Phase.AWAITING_PROBE, Verdict.FAILING, failure="500"), NO_EVENT),
        (Readiness(Phase.AWAITING_PROBE, Verdict.FAILING, was_ready=True), READY),
        (Readiness(Phase.RUNNING), READY),
        (Readiness(Phase.RUNNING, Verdict.IGNORED, failure="refused"), READY),
        (Readiness(Phase.RUNNING, Verdict.PASSING, failure="500"), READY),
        (Readiness(Phase.RUNNING, Verdict.FAILING, was_ready=True, failure="500"), "Readiness probe failed: 500"),
    ],
)
def test_what_the_node_is_told(state: Readiness, message: str | None):
    assert find_unready_message(state) == message


ENDPOINTS = {
    "ready": Endpoint(Readiness(Phase.RUNNING), False),
    "terminating": Endpoint(Readiness(Phase.RUNNING), True),
    "starting": Endpoint(Readiness(Phase.STARTING, Verdict.FAILING), False),
    "unready": Endpoint(Readiness(Phase.RUNNING, Verdict.FAILING), False),
    "not ready yet": Endpoint(Readiness(Phase.AWAITING_PROBE, Verdict.FAILING, was_ready=True), False),
    "down": Endpoint(Readiness(Phase.DOWN), False),
}


@pytest.mark.parametrize("names", [list(ENDPOINTS), list(ENDPOINTS)[::-1]])
def test_the_order_in_which_the_call_of_a_webhook_tries_the_processes(names: list[str]):
    ranked = rank_endpoints([ENDPOINTS[name] for name in names])
    assert [names[index] for index in ranked] == ["ready", "terminating", "starting"]
