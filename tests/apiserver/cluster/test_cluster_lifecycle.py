"""A cluster stops whatever happens: after a cancellation in any turn, and although a callback never returns."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from apiserver import AsyncLocalCluster, LocalCluster
from apiserver.controllers import Controller
from apiserver.testing.access import thread_of
from kvcluster import AsyncCluster, Cluster, ProcessCluster
from kvcluster.support.process import loop_thread
from tests.apiserver.pytest_plugin.runs import run_pytest
from tests.cancellations import PHASES, Phase, cancel_at_every_turn
from tests.waiting import WAIT_S

DEMO = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "demo"}}
DEADLINE_S = 0.5
"""A short deadline. A busy host may reach it earlier in the stop, which changes neither the error nor what is released."""


@asynccontextmanager
async def with_files(cluster: Any) -> AsyncIterator[None]:
    """Runs a cluster that has written its kubeconfig, and checks that the file is gone afterwards."""
    path = None
    try:
        async with cluster:
            path = cluster.kubeconfig_path
            yield
    finally:
        assert path is None or not path.exists()


CLUSTERS: dict[str, Callable[[], Any]] = {
    "AsyncCluster": lambda: AsyncCluster(members=3, port=0),
    "Cluster": lambda: Cluster(members=3),
    "etcd.aio": lambda: Cluster().aio,
    "AsyncLocalCluster": lambda: with_files(AsyncLocalCluster(store_port=0)),
    "LocalCluster": lambda: with_files(LocalCluster(store_port=0)),
    "kube.aio": lambda: with_files(LocalCluster(nodes=0).aio),
}


@pytest.mark.parametrize("phase", PHASES)
@pytest.mark.parametrize("name", CLUSTERS)
async def test_a_cancellation_in_any_turn_leaves_nothing(name: str, phase: Phase):
    assert await cancel_at_every_turn(CLUSTERS[name], phase) > 0


# Each of these blocks starts a process, and most of its turns only poll that process. So CI tries only some of them.
STRIDES = [20, pytest.param(1, marks=pytest.mark.slow)]


@pytest.mark.integration
@pytest.mark.parametrize("stride", STRIDES)
@pytest.mark.parametrize("phase", PHASES)
async def test_a_cancellation_leaves_no_member_process(phase: Phase, stride: int, tmp_path: Path):
    def create() -> ProcessCluster:
        return ProcessCluster(members=1, base_port=0, state_dir=tmp_path, ready_s=WAIT_S)

    assert await cancel_at_every_turn(create, phase, stride=stride) > 0


class Gate:
    """Holds a controller until the test ends."""

    def __init__(self) -> None:
        self.entered = threading.Event()
        self.opened = threading.Event()

    async def wait_in_a_thread(self) -> None:
        await asyncio.to_thread(self.opened.wait)

    async def suppress_cancellations(self) -> None:
        while not self.opened.is_set():
            with suppress(asyncio.CancelledError):
                await asyncio.to_thread(self.opened.wait)

    async def wait_in_the_cleanup(self) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await self.suppress_cancellations()

    async def block_the_loop(self) -> None:
        self.opened.wait()

    def build_controller(self, wait: Callable[[Gate], Awaitable[None]]) -> type[Controller]:
        gate = self

        class Gated(Controller):
            def __init__(self, context: Any) -> None:
                super().__init__(context)
                context.informers.informer("configmaps").add_handler(on_add=self.enqueue)

            async def reconcile(self, key: str) -> None:
                if key == "default/demo":
                    gate.entered.set()
                    await wait(gate)

        return Gated


@pytest.fixture
def gate() -> Iterator[Gate]:
    gate = Gate()
    yield gate
    gate.opened.set()


def assert_released(url: str, kubeconfig: Path) -> None:
    assert not kubeconfig.exists()
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", urlsplit(url).port or 0), WAIT_S).close()


async def reach_the_gate(cluster: AsyncLocalCluster, gate: Gate) -> None:
    creating = asyncio.create_task(cluster.create(DEMO))  # a blocked loop may never respond
    assert await asyncio.to_thread(gate.entered.wait, WAIT_S)
    creating.cancel()
    await asyncio.wait([creating])


@pytest.mark.parametrize("is_blocking", [True, False], ids=["stop()", "await aio.stop()"])
@pytest.mark.parametrize(
    "wait", [Gate.wait_in_a_thread, Gate.suppress_cancellations, Gate.wait_in_the_cleanup, Gate.block_the_loop]
)
async def test_the_deadline_names_the_callback_and_releases_ports_and_files(
    gate: Gate, wait: Any, is_blocking: bool, monkeypatch: pytest.MonkeyPatch
):
    if wait is Gate.block_the_loop:
        monkeypatch.setattr(loop_thread, "BLOCKED_S", 0)  # nothing could happen in that time
    kube = LocalCluster(nodes=0, store_port=0, controllers=[gate.build_controller(wait)], stop_timeout_s=DEADLINE_S)
    await kube.aio.start()
    url, store_url, kubeconfig = kube.url, kube.store_url, kube.kubeconfig_path
    thread = thread_of(kube).run(threading.current_thread)
    await reach_the_gate(kube.aio, gate)

    with pytest.raises(TimeoutError, match=r"the cluster has not stopped within 0.5 s: .*Gated.reconcile \(.*line"):
        if is_blocking:
            kube.stop()
        else:
            await kube.aio.stop()
    assert_released(url, kubeconfig)
    assert_released(store_url, kubeconfig)
    kube.stop()  # the error is raised once

    # When the callback returns, the rest of the stop follows.
    gate.opened.set()
    await asyncio.to_thread(thread.join, WAIT_S)
    assert not thread.is_alive()


async def test_a_cluster_in_the_callers_loop_has_the_deadline_too(gate: Gate):
    earlier_tasks = asyncio.all_tasks()
    controller = gate.build_controller(Gate.suppress_cancellations)
    with pytest.raises(TimeoutError, match="the callback .*Gated.reconcile"):
        async with AsyncLocalCluster(nodes=0, controllers=[controller], stop_timeout_s=DEADLINE_S) as cluster:
            url, kubeconfig = cluster.url, cluster.kubeconfig_path
            await reach_the_gate(cluster, gate)
    assert_released(url, kubeconfig)
    gate.opened.set()
    await asyncio.wait(asyncio.all_tasks() - earlier_tasks, timeout=WAIT_S)
    assert asyncio.all_tasks() == earlier_tasks


async def test_a_reset_has_the_deadline_too_and_restores_the_cluster(gate: Gate):
    controller = gate.build_controller(Gate.suppress_cancellations)
    kube = LocalCluster(nodes=0, controllers=[controller], stop_timeout_s=DEADLINE_S)
    await kube.aio.start()
    try:
        await reach_the_gate(kube.aio, gate)
        with pytest.raises(TimeoutError, match="the callback .*Gated.reconcile"):
            await kube.aio.reset()
        assert await kube.aio.get("configmap/demo") is None
    finally:
        gate.opened.set()
        with suppress(TimeoutError):  # on a busy host, even an ordinary stop may miss the short deadline
            await kube.aio.stop()


async def test_a_fault_does_not_hold_the_cleanup_of_a_controller(gate: Gate):
    async def clean_up_with_a_request(_: Gate) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await cluster.client(user_agent="cleanup").list("secrets")

    async with AsyncLocalCluster(nodes=0, controllers=[gate.build_controller(clean_up_with_a_request)]) as cluster:
        await reach_the_gate(cluster, gate)
        await cluster.hang(user_agent="cleanup", optional=True)


@pytest.mark.parametrize("cluster_class", [LocalCluster, AsyncLocalCluster, Cluster, AsyncCluster])
@pytest.mark.parametrize("seconds", [0, -1, float("nan"), float("inf")])
def test_the_deadline_is_a_positive_number(cluster_class: Any, seconds: float):
    with pytest.raises(ValueError, match="stop_timeout_s"):
        cluster_class(stop_timeout_s=seconds)


GATED_SUITE = """
import asyncio, threading
from apiserver.controllers import Controller

entered = threading.Event()

class Gated(Controller):
    def __init__(self, context):
        super().__init__(context)
        context.informers.informer("secrets").add_handler(on_add=self.enqueue)

    async def reconcile(self, key):
        await asyncio.to_thread(may_go_on.wait)
        entered.set()
        WAIT

may_go_on = threading.Event()

@pytest.mark.kube(nodes=0, controllers=[Gated], stop_timeout_s=0.5)
def test_that_fails_before_it_opens_the_gate(kube):
    kube.create({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "demo"}})
    may_go_on.set()
    entered.wait()
    assert False
"""


@pytest.mark.integration
@pytest.mark.parametrize("wait", ["await asyncio.to_thread(threading.Event().wait)", "threading.Event().wait()"])
def test_pytest_reports_the_callback_and_exits(tmp_path: Path, wait: str):
    report = run_pytest(tmp_path, GATED_SUITE.replace("WAIT", wait))
    assert "1 failed, 1 error" in report and "the callback Gated.reconcile" in report, report
