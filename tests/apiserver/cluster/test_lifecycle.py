"""A cluster stops whatever happens: after a cancellation in any turn, and although a callback never returns."""

from __future__ import annotations

import asyncio
import gc
import os
import re
import socket
import threading
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from apiserver import AsyncLocalCluster, LocalCluster
from apiserver.controllers import Controller
from apiserver.scheduler import SchedulerConfig
from apiserver.testing.access import thread_of
from kvcluster import AsyncCluster, Cluster, ProcessCluster, Server, ServerConfig
from kvcluster.support.concurrency import loop_thread
from kvcluster.support.concurrency.lifecycle import STOP_TIMEOUT_S
from tests.apiserver.pytest_plugin.runs import run_pytest
from tests.helpers.builders import pod
from tests.helpers.cancellations import PHASES, Phase, cancel_at_every_turn, list_open_files
from tests.helpers.clocks import skip_loop_time
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

DEMO = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "demo"}}
MAX_TURNS = 120
"""More than the turns of a stop. A `Server` also waits for threads, so its number of turns depends on the host."""
FIRST_TIMED_TURN = 2
"""The turn of a stop in which it has set its deadline."""
MAX_RESET_TURNS = 20
"""The turns in which the old control plane stops."""
DEADLINE_S = 0.5
"""A short deadline. A busy host may reach it earlier in the stop. The error then names the callback in a note."""


@asynccontextmanager
async def with_files(cluster: Any) -> AsyncIterator[None]:
    """Runs a cluster that has written its kubeconfig, and checks that the file is gone afterward."""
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


@pytest.mark.integration
@pytest.mark.parametrize("phase", PHASES)
@pytest.mark.parametrize("name", CLUSTERS)
async def test_a_cancellation_in_any_turn_leaves_nothing(name: str, phase: Phase):
    assert await cancel_at_every_turn(CLUSTERS[name], phase) > 0


@pytest.mark.parametrize("name", integration_after(1, ["AsyncCluster", "AsyncLocalCluster", "Server"]))
def test_the_end_of_asyncio_run_in_any_turn_of_the_stop_leaves_nothing(name: str, tmp_path: Path):
    free = ("http://127.0.0.1:0",)
    config = ServerConfig(data_dir=str(tmp_path / "data"), listen_client_urls=free, listen_peer_urls=free)
    create = (CLUSTERS | {"Server": lambda: Server(config)})[name]
    kept = []  # otherwise the garbage collector could close what has leaked

    async def main(turns: int) -> bool:
        """Returns while a background task is stopping the cluster. The result says whether that stop had ended."""
        is_leaving = asyncio.Event()

        async def use() -> None:
            kept.append(create())
            async with kept[-1]:
                is_leaving.set()

        using = asyncio.create_task(use())
        await is_leaving.wait()
        for _ in range(turns):
            await asyncio.sleep(0)
        return using.done()

    before = list_open_files()
    for turns in range(MAX_TURNS):
        has_ended = asyncio.run(main(turns))
        assert not list_open_files() - before, f"in turn {turns}"
        if has_ended:
            break


@pytest.mark.integration
async def test_a_cancelled_reset_ends_first_and_then_raises_the_cancellation():
    async with AsyncLocalCluster(nodes=0) as cluster:
        for turns in range(1, MAX_RESET_TURNS):
            resetting = asyncio.create_task(cluster.reset())
            for _ in range(turns):
                await asyncio.sleep(0)
            assert resetting.cancel()
            await asyncio.wait([resetting])
            assert resetting.cancelled()
            await cluster.create(DEMO | {"metadata": {"name": f"turn-{turns}"}})


async def test_a_cluster_in_the_callers_loop_accepts_calls_only_while_it_runs():
    before = os.environ.get("KUBECONFIG")
    cluster = AsyncLocalCluster(nodes=0)
    await cluster.stop()  # it does nothing yet
    with pytest.raises(RuntimeError, match="is not started"):
        await cluster.list("pods")
    async with cluster:
        pass
    with pytest.raises(RuntimeError, match="was stopped"):
        cluster.env()
    with pytest.raises(RuntimeError, match="was stopped"):
        await cluster.dashboard()
    assert os.environ.get("KUBECONFIG") == before


async def test_a_stop_of_processes_ends_a_start_that_is_in_progress(tmp_path: Path):
    cluster = ProcessCluster(members=1, base_port=0, state_dir=tmp_path, ready_s=WAIT_S)
    starting = asyncio.create_task(cluster.start())
    await asyncio.sleep(0)
    await cluster.stop()
    with pytest.raises(RuntimeError, match="was stopped during its start"):
        await starting
    assert not cluster.members


# Each of these blocks starts a process, and most of its turns only poll that process. So CI tries only some of them.
STRIDES = [40, pytest.param(1, marks=pytest.mark.slow)]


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

    def hold(self) -> None:
        self.entered.set()
        self.opened.wait()

    async def wait_in_a_thread(self) -> None:
        await asyncio.to_thread(self.hold)

    async def suppress_cancellations(self) -> None:
        while not self.opened.is_set():
            with suppress(asyncio.CancelledError):
                await asyncio.to_thread(self.hold)

    async def wait_in_the_cleanup(self) -> None:
        try:
            self.entered.set()
            await asyncio.Event().wait()
        finally:
            await self.suppress_cancellations()

    async def block_the_loop(self) -> None:
        self.hold()

    def build_controller(self, wait: Callable[[Gate], Awaitable[None]]) -> type[Controller]:
        gate = self

        class Gated(Controller):
            def __init__(self, context: Any) -> None:
                super().__init__(context)
                context.informers.informer("configmaps").add_handler(on_add=self.enqueue)

            async def reconcile(self, key: str) -> None:
                if key == "default/demo":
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
    await asyncio.gather(creating, return_exceptions=True)


@pytest.mark.parametrize("is_blocking", [True, False], ids=["stop()", "await aio.stop()"])
@pytest.mark.parametrize(
    "wait",
    integration_after(
        1, [Gate.wait_in_a_thread, Gate.suppress_cancellations, Gate.wait_in_the_cleanup, Gate.block_the_loop]
    ),
)
@pytest.mark.logs_errors("_accept_connection")  # the unblocked loop finds its listeners shut down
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

    with pytest.raises(TimeoutError, match=r"(?s)the cluster did not stop within 0.5 s: .*Gated.reconcile \(.*line"):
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


async def stop_with_a_slow_plugin(stall_turn: int) -> tuple[str, bool]:
    """Stops a cluster whose scheduler plugin does not return from `close`, and lets the deadline pass in a chosen turn.

    Returns:
        The stop's error with its notes, and whether `close` was still running when the stop ended.
    """
    is_closing = False
    may_close = asyncio.Event()

    class Slow:
        name = "Slow"

        def score(self, state: object, pod: object, node: object) -> int:
            return 0

        async def close(self) -> None:
            nonlocal is_closing
            is_closing = True
            try:
                await may_close.wait()
            finally:
                is_closing = False

    earlier_tasks = asyncio.all_tasks()
    with pytest.MonkeyPatch.context() as monkeypatch:
        async with AsyncLocalCluster(scheduler=SchedulerConfig(plugins=[Slow])) as cluster:
            await cluster.apply(pod("web"))
            await cluster.wait("pod/web", "PodScheduled", timeout_s=WAIT_S)
            stopping = asyncio.create_task(cluster.stop())
            for _ in range(stall_turn):
                await asyncio.sleep(0)
            skip_loop_time(monkeypatch, STOP_TIMEOUT_S)
            with pytest.raises(TimeoutError, match="the cluster did not stop within") as raised:
                await stopping
        was_closing = is_closing
        may_close.set()
        await asyncio.gather(*asyncio.all_tasks() - earlier_tasks, return_exceptions=True)
    return "".join(traceback.format_exception_only(raised.value)), was_closing


@pytest.mark.integration
async def test_the_deadline_names_a_callback_that_the_stop_itself_has_called():
    # If the deadline passes early, the stop calls `close` only afterward, or not at all.
    late_calls = 0
    for stall_turn in range(FIRST_TIMED_TURN, MAX_TURNS):
        message, was_closing = await stop_with_a_slow_plugin(stall_turn)
        if re.search("within .* s: the callback .*Slow.close", message):
            break  # `close` began before the deadline, as it does in all later turns
        if was_closing:
            assert re.search("Later in the stop: the callback .*Slow.close", message), f"in turn {stall_turn}"
            late_calls += 1
    else:
        pytest.fail("the stop never called `close` before its deadline")
    assert late_calls > 0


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


@pytest.mark.parametrize("is_blocking", [True, False], ids=["reset()", "await aio.reset()"])
async def test_a_call_does_not_wait_forever_for_a_blocked_loop(
    gate: Gate, is_blocking: bool, monkeypatch: pytest.MonkeyPatch
):
    kube = LocalCluster(nodes=0, controllers=[gate.build_controller(Gate.block_the_loop)], stop_timeout_s=WAIT_S)
    await kube.aio.start()
    try:
        await reach_the_gate(kube.aio, gate)
        # The deadline is short only while the loop is blocked. The start, the late reset and the stop may take any time.
        with monkeypatch.context() as patch:
            patch.setattr(loop_thread, "PROBE_S", 0.01)
            patch.setattr(thread_of(kube), "stop_timeout_s", 0.01)
            with pytest.raises(TimeoutError, match="the callback .*Gated.reconcile.* blocked the cluster"):
                if is_blocking:
                    kube.reset()
                else:
                    await kube.aio.reset()
    finally:
        gate.opened.set()
        await kube.aio.stop()


async def test_a_long_garbage_collection_is_not_blamed_on_a_hook_of_the_collector(
    gate: Gate, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(loop_thread, "PROBE_S", 0)  # a waiting call then checks the thread every few turns of its loop
    thread = loop_thread.LoopThread("the cluster", stop_timeout_s=0)

    def hook(phase: str, statistics: object) -> None:
        if thread.is_current:
            gate.hold()

    thread.start()
    gc.callbacks.append(hook)
    try:
        thread.submit(gc.collect, 0)
        assert gate.entered.wait(WAIT_S)
        calling = asyncio.create_task(thread.run_from_loop(os.getpid))
        for _ in range(MAX_TURNS):
            await asyncio.sleep(0)
    finally:
        thread.stop_timeout_s = WAIT_S
        gate.opened.set()
        gc.callbacks.remove(hook)
    try:
        assert await calling == os.getpid()
    finally:
        thread.stop()


async def test_a_fault_does_not_hold_the_cleanup_of_a_controller(gate: Gate):
    async def clean_up_with_a_request(_: Gate) -> None:
        try:
            gate.entered.set()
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
