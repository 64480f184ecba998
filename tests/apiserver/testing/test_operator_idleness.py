"""What the samples of a client mean: its clock, and whether it is idle, waiting to retry, polling or looping."""

from __future__ import annotations

import pytest

from apiserver.testing.operator.idleness import ClientState, IdleCriteria, judge_client
from apiserver.testing.operator.samples import ProcessState
from tests.apiserver.testing.client_samples import STEP_S, SampledClient, build_request

KOPF_BACKOFFS_S = (1, 1, 2, 3, 5, 8, 13, 21)
CONTROLLER_RUNTIME_BACKOFFS_S = (0.125, 0.25, 0.5, 1, 2, 4, 8, 16)


def judge(client: SampledClient, quiet_s: float = 0.5) -> ClientState:
    return judge_client(client.history, IdleCriteria.assume(client.sample.watched, quiet_s)).state


def test_each_caller_has_its_own_quiet_time():
    client = SampledClient()
    client.send("PUT", "secrets/blog")
    client.wait(1)
    assert (judge(client, quiet_s=1), judge(client, quiet_s=2)) == (ClientState.IDLE, ClientState.WORKING)


@pytest.mark.parametrize(
    "work",
    [
        {"silent_s": 0.0},
        {"is_runnable": True},
        {"timer_s": 5.0},
        {"has_connected": False},
        {"awaits_webhooks": True},
        {"process": ProcessState.RESTARTING, "has_connected": False},
    ],
    ids=str,
)
def test_a_client_is_not_idle_while_it_or_its_cluster_has_work(work: dict):
    client = SampledClient()
    client.wait(3, **work)
    assert judge(client) is ClientState.WORKING


def test_a_change_by_another_client_is_new_work_but_the_renewal_of_a_lease_is_not():
    client = SampledClient()
    client.wait(1, requests=[build_request("PUT", "leases/leader", process="admin")])
    assert judge(client) is ClientState.IDLE
    client.take_sample(STEP_S, requests=[build_request("PUT", "secrets/blog", process="admin")])
    assert judge(client) is ClientState.WORKING


@pytest.mark.parametrize("backoffs_s", [KOPF_BACKOFFS_S, CONTROLLER_RUNTIME_BACKOFFS_S])
@pytest.mark.parametrize("status", [403, 429, 500])
@pytest.mark.parametrize("watched", [frozenset(), frozenset(["secrets"])])
def test_a_backoff_is_never_taken_for_idleness(backoffs_s: tuple[float, ...], status: int, watched: frozenset[str]):
    client = SampledClient(watched=watched)
    for backoff_s in backoffs_s:
        client.send("GET", "configmaps", status)
        client.send("POST", "events", 201)  # it reports the error
        for _ in range(round(backoff_s / STEP_S) - 1):
            assert judge(client) is ClientState.AWAITING_RETRY
            client.wait(STEP_S)


def test_a_client_that_has_given_up_or_has_gone_on_is_idle():
    given_up, gone_on = SampledClient(), SampledClient()
    given_up.send("GET", "configmaps", 403)
    given_up.wait(2.5)
    gone_on.send("GET", "configmaps", 403)
    gone_on.send("GET", "secrets/blog", 404)
    gone_on.wait(0.5)
    assert judge(given_up) is judge(gone_on) is ClientState.IDLE


def test_a_client_that_polls_may_end_each_round_with_a_denied_read():
    client = SampledClient(watched=frozenset())
    for _ in range(3):
        client.wait(1)
        client.send("GET", "secrets")
        client.send("GET", "configmaps", 403)
    assert judge(client) is ClientState.POLLING


@pytest.mark.parametrize("status", [200, 500])
def test_requests_without_a_backoff_are_a_loop(status: int):
    client = SampledClient()
    for _ in range(10):
        client.send("GET", "secrets", status)
    assert judge(client) is ClientState.LOOPING


def test_a_brief_computation_does_not_erase_the_quiet_time_before_it():
    client = SampledClient()
    client.wait(3)
    client.wait(1, is_runnable=True)
    assert client.history.quiet_s == 0
    client.wait(2)
    assert client.history.quiet_s == 5


# ---- the clock ----


def test_the_clock_stands_still_only_while_the_client_waits_for_a_cpu():
    client = SampledClient()
    client.take_sample(62, cpu_waits_s={"main": 60})
    assert client.history.now_s == client.history.unchanged_s == 2


def test_threads_that_wait_together_count_once():
    client = SampledClient()
    client.take_sample(60, cpu_waits_s={"main": 60, "worker": 60})
    client.take_sample(1)
    assert client.history.now_s == 1


def test_a_wait_that_is_reported_at_its_end_is_made_up_for_later():
    client = SampledClient()
    client.take_sample(1, cpu_waits_s={"main": 3})
    client.wait(3)
    assert client.history.now_s == 1


def test_the_clock_stands_still_while_the_cluster_waits_for_a_cpu():
    client = SampledClient(interval_s=1)
    client.take_sample(60)
    assert client.history.now_s == 1


def test_the_requests_to_a_starved_cluster_take_only_its_cpu_time():
    client = SampledClient(interval_s=1)
    for _ in range(4):
        client.take_sample(60, silent_s=0.0, cluster_cpu_s=0.125)
    assert client.history.now_s == 0.5


def test_polling_does_not_look_like_a_loop_while_the_clock_stands_still():
    client = SampledClient()
    for _ in range(5):
        client.take_sample(1, requests=[build_request("GET", "secrets")], silent_s=0.0, cpu_waits_s={"main": 1})
    assert client.history.now_s == 0
    assert judge(client) is ClientState.WORKING
