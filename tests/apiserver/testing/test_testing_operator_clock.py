"""The timeouts of `run_operator` and `explore` stand still while the operator waits for a CPU. The tests simulate that wait."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import AsyncIterator
from math import inf
from types import SimpleNamespace

import pytest

from apiserver import AsyncLocalCluster
from apiserver.client import Client, HttpTransport, load_kubeconfig
from apiserver.server.fault_injection import activity
from apiserver.testing.operator import supervisor
from apiserver.testing.operator.pod import process as operator_process
from apiserver.testing.operator.supervisor import Command, Supervisor
from kvcluster.support.security.pki import make_kubeconfig_key


class FakeHost:
    """A manual clock, and the scheduler statistics of the operator's threads."""

    def __init__(self) -> None:
        self.now_s = 0
        self.cluster_cpu_s = 0.0
        self.is_runnable = False
        self.cpu_wait_s: Counter[str] = Counter()

    def advance(self, seconds: int, *waiting_threads: str) -> None:
        self.now_s += seconds
        self.cpu_wait_s.update(dict.fromkeys(waiting_threads, seconds))

    def is_any_runnable(self) -> bool:
        return self.is_runnable

    def read_total_waits_s(self) -> dict[str, float]:
        return dict(self.cpu_wait_s)


@pytest.fixture
def host(monkeypatch: pytest.MonkeyPatch) -> FakeHost:
    host = FakeHost()
    for module in (supervisor, activity):
        monkeypatch.setattr(module, "monotonic", lambda: host.now_s)
    monkeypatch.setattr(supervisor, "thread_time", lambda: host.cluster_cpu_s)
    monkeypatch.setattr(operator_process, "ThreadSampler", lambda pid: host)
    return host


@pytest.fixture
async def operator(host: FakeHost, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Supervisor]:
    monkeypatch.setattr(AsyncLocalCluster, "clock", SimpleNamespace(mode="manual", now_s=time.time, next_due_s=float))
    async with (
        AsyncLocalCluster(nodes=0, controllers=None, scheduler=None) as cluster,
        Supervisor(cluster, Command(["sleep", "600"], {}, make_kubeconfig_key())) as operator,
    ):
        await operator.start()
        yield operator


@pytest.fixture
async def as_operator(operator: Supervisor) -> AsyncIterator[Client]:
    """A client with the credentials of the operator's process."""
    [path] = operator.pod.log.parent.glob("home-*/.kube/config")
    async with Client(HttpTransport.from_kubeconfig(load_kubeconfig(path))) as client:
        yield client


async def poll_clock(operator: Supervisor, interval_s: float = inf) -> float:
    await operator.observe(interval_s)
    return operator.now_s


async def test_the_clock_stands_still_only_while_the_operator_waits_for_a_cpu(host: FakeHost, operator: Supervisor):
    host.advance(60, "main")
    assert await poll_clock(operator) == 0
    host.advance(2)
    host.advance(60, "main")
    assert await poll_clock(operator) == 2
    assert operator.unchanged_s == 2


async def test_threads_that_wait_together_count_once_even_after_they_exit(host: FakeHost, operator: Supervisor):
    host.advance(60, "main", "worker")
    assert await poll_clock(operator) == 0
    host.cpu_wait_s.clear()
    assert await poll_clock(operator) == 0


async def test_a_long_wait_of_one_thread_does_not_hide_the_later_waits_of_another(host: FakeHost, operator: Supervisor):
    host.advance(60, "main")
    await poll_clock(operator)
    host.advance(10, "worker")
    assert await poll_clock(operator) == 0


async def test_the_waits_before_and_after_a_restart_add_up(host: FakeHost, operator: Supervisor):
    host.advance(60, "main")
    await poll_clock(operator)
    await operator.kill()
    host.cpu_wait_s.clear()
    host.advance(2)
    await operator.start()
    host.advance(30, "main")
    assert await poll_clock(operator) == 2


async def test_the_clock_stands_still_while_the_cluster_waits_for_a_cpu(host: FakeHost, operator: Supervisor):
    host.advance(60)
    assert await poll_clock(operator, interval_s=1) == 1


async def test_the_requests_to_a_starved_cluster_take_only_its_cpu_time(
    host: FakeHost, operator: Supervisor, as_operator: Client
):
    for _ in range(4):
        host.advance(60)
        await as_operator.list("secrets")
        host.cluster_cpu_s += 0.125
        await poll_clock(operator, interval_s=1)
    assert operator.now_s == 0.5


async def test_polling_does_not_look_like_a_hot_loop_while_the_clock_stands_still(
    host: FakeHost, operator: Supervisor, as_operator: Client
):
    for _ in range(5):
        host.advance(1, "main")
        await as_operator.list("secrets")
        assert await poll_clock(operator) == 0
    assert operator.is_looping(1)
    assert not operator.is_looping(2)


async def test_an_operator_that_needs_a_cpu_is_not_quiet(host: FakeHost, operator: Supervisor):
    await poll_clock(operator)
    host.is_runnable = True
    host.advance(2)
    await poll_clock(operator)
    assert (operator.unchanged_s, operator.quiet_s) == (2, 0)
    host.is_runnable = False
    host.advance(1)
    await poll_clock(operator)
    assert operator.quiet_s == 1


async def test_a_brief_computation_does_not_erase_the_quiet_time_before_it(host: FakeHost, operator: Supervisor):
    await poll_clock(operator)
    for seconds, host.is_runnable in [(3, False), (1, True), (2, False)]:
        host.advance(seconds)
        await poll_clock(operator)
    assert operator.quiet_s == 5
