"""Single cases of the promises in docs/reference/clock.md."""

from __future__ import annotations

import asyncio
import itertools
import re
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any
from urllib.request import urlopen

import pytest
from aiohttp import ClientSession, web
from aiohttp.test_utils import RawTestServer

from apiserver import AsyncLocalCluster, LocalCluster
from apiserver.client.reflector import ReflectorBackoff
from apiserver.cluster import dormancy
from apiserver.config import ApiServerConfig
from apiserver.controllers import ObjectController
from apiserver.scheduler import SchedulerConfig
from apiserver.server.http import pipeline
from kvcluster.virtual_time import callees, holds
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.helpers import builders
from tests.helpers.waiting import WAIT_S

SECRET = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}}
LEASE = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/node-0"


def sleeping_job(seconds: float, **spec: Any) -> dict[str, Any]:
    job = builders.job(**spec)
    job["spec"]["template"]["spec"]["containers"] = [builders.container(command=["sleep", str(seconds)])]
    return job


def count_succeeded(kube: LocalCluster) -> int:
    return kube.get("job/work")["status"].get("succeeded", 0)


class Secrets(ObjectController):
    resource = "secrets"

    def __init__(self, context: Any) -> None:
        super().__init__(context)
        self.api = context.client


# ---- exact ----


@pytest.mark.kube(time="manual")
def test_the_last_second_of_a_container_needs_an_advance_also_after_a_write(kube: LocalCluster):
    kube.apply(sleeping_job(30))
    began_s = kube.now_s()
    kube.advance(29.5)
    for name in ("job/work", f"pod/{kube.list('pods')[0]['metadata']['name']}"):
        kube.patch(name, {"metadata": {"annotations": {"touched": "yes"}}})
    kube.settle()
    assert kube.now_s() - began_s == pytest.approx(29.5) and not count_succeeded(kube)
    for _ in range(5):
        kube.advance(0.1)
    assert count_succeeded(kube) == 1


@pytest.mark.kube(time="manual")
def test_a_chain_of_brief_steps_needs_no_advance(kube: LocalCluster):
    kube.apply(sleeping_job(1, completions=10))
    assert count_succeeded(kube) == 10


@pytest.mark.parametrize(
    ("action", "continues"),
    [
        ("a read", False),
        ("a write to the pod", False),
        ("a client reads a Lease", False),
        ("settle", True),
        ("wait", True),
        ("a client reads pods", True),
        ("a new pod", True),
    ],
)
@pytest.mark.kube(time="manual")
def test_a_brief_step_waits_after_an_advance(kube: LocalCluster, action: str, continues: bool):
    init_container = builders.container("init", command=["sleep", "10"])
    main = builders.container(command=["sleep", "1"])
    kube.apply(builders.pod("p", restartPolicy="Never", initContainers=[init_container], containers=[main]))
    kube.advance(10.5)
    actions: dict[str, Callable[[], object]] = {
        "a read": lambda: kube.list("pods"),
        "a write to the pod": lambda: kube.patch("pod/p", {"metadata": {"annotations": {"touched": "yes"}}}),
        "a client reads a Lease": lambda: urlopen(kube.url + LEASE, timeout=WAIT_S).close(),
        "settle": kube.settle,
        "wait": lambda: kube.wait("pod/p", "exists"),
        "a client reads pods": lambda: urlopen(f"{kube.url}/api/v1/pods", timeout=WAIT_S).close(),
        "a new pod": lambda: kube.apply(builders.pod("other")),
    }
    actions[action]()
    assert kube.get("pod/p")["status"]["phase"] == ("Succeeded" if continues else "Running")


@pytest.mark.parametrize("wait", ["reconcile_after", "add_after", "sleep", "add_rate_limited"])
def test_a_controller_that_ticks_does_not_run_a_manual_clock_away(wait: str):
    clock = VirtualClock("manual")

    class Ticker(Secrets):
        async def reconcile_object(self, key, secret):
            if wait == "reconcile_after":
                self.reconcile_after(key, 1)
            elif wait == "add_after":
                self.queue.add_after(key, 0.01)
            elif wait == "add_rate_limited":
                self.queue.add_rate_limited(key)
            else:
                await clock.sleep(0.5)
                self.queue.add(key)

    with LocalCluster(time=clock, nodes=0, controllers=[Ticker]) as kube:
        began_s = kube.now_s()
        kube.apply(SECRET)
        kube.settle(timeout_s=WAIT_S)
        assert kube.now_s() - began_s < 2  # the backoffs up to a second are brief steps


@pytest.mark.kube(time="manual")
def test_a_backoff_that_stops_growing_does_not_run_a_manual_clock_away(kube: LocalCluster):
    began_s = kube.now_s()
    with kube.fail(500, resource="resourcequotas", subresource="status", user_agent="kube-controller-manager"):
        kube.apply({**SECRET, "kind": "ResourceQuota", "spec": {"hard": {"pods": "1"}}})
        kube.settle(timeout_s=WAIT_S)
    assert kube.now_s() - began_s < 2
    kube.advance(1)
    assert kube.get("resourcequota/a")["status"]["used"] == {"pods": "0"}


@pytest.mark.kube(time="manual", scheduler=SchedulerConfig(max_backoff_s=1))
def test_a_scheduler_with_a_short_backoff_does_not_run_a_manual_clock_away(kube: LocalCluster):
    began_s = kube.now_s()
    with kube.fail(403, resource="pods", subresource="binding", user_agent="kube-scheduler"):
        kube.apply(builders.pod("p"))
        kube.settle(timeout_s=WAIT_S)
    assert kube.now_s() - began_s < 2
    kube.advance(1)
    assert kube.get("pod/p")["status"]["phase"] == "Running"


@pytest.mark.kube(time="manual")
def test_a_job_with_lasting_conflicts_does_not_run_a_manual_clock_away(kube: LocalCluster):
    kube.apply(sleeping_job(600))
    began_s = kube.now_s()
    with kube.fail(409, verb="patch", resource="pods", user_agent="kube-controller-manager"):
        kube.patch("job/work", {"spec": {"suspend": True}})
        kube.settle(timeout_s=WAIT_S)
    assert kube.now_s() - began_s < 3
    kube.advance(60)
    assert not kube.list("pods")


def test_the_jitter_does_not_decide_whether_an_informer_needs_an_advance():
    clock = VirtualClock("manual")

    async def main() -> None:
        waiting = asyncio.create_task(ReflectorBackoff(clock, random=lambda: 0.0).wait())
        await clock.settle()
        assert not waiting.done()
        await clock.advance(1)
        assert waiting.done()

    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        runner.run(main())


# ---- ends ----


class Stamper(Secrets):
    stamps = itertools.count()

    async def reconcile_object(self, key, secret):
        await asyncio.sleep(0)
        await self.api.patch("secrets", "a", {"stringData": {"stamp": str(next(self.stamps))}}, "default")


@pytest.mark.parametrize("mode", ["manual", "auto", "real"])
def test_a_loop_ends_an_advance_and_is_named_by_each_wait(mode: Any, caplog: pytest.LogCaptureFixture):
    clock = VirtualClock(mode)
    culprits = r"(?s)controller Stamper \(\d+ calls.*Secret default/a \(\d+ writes, lately by Stamper\)"

    async def expect_culprits(wait: Callable[..., Awaitable[object]]) -> None:
        """A timeout names a loop after its eleventh round. On a busy host, the timeout has to grow until that many fit."""
        timeout_s = 0.1
        while True:
            caplog.clear()
            with pytest.raises(TimeoutError) as raised:
                await wait(timeout_s=timeout_s)
            if re.search(culprits, str(raised.value)):
                return
            assert timeout_s < WAIT_S, raised.value
            timeout_s *= 2

    async def test() -> None:
        async with AsyncLocalCluster(time=clock, nodes=0, controllers=[Stamper]) as kube:
            await kube.create(SECRET)
            await expect_culprits(lambda timeout_s: kube.advance(60, stall_timeout_s=timeout_s))
            assert caplog.text.count("Called meanwhile: controller Stamper") == 1
            await expect_culprits(kube.settle)
            await expect_culprits(partial(kube.wait, "secret/a", "deleted"))
            await kube.delete("secret/a")
            await kube.advance(60)

    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        runner.run(test())
    assert "Called meanwhile" not in caplog.text  # only an advance warns


def test_a_loop_whose_rounds_are_brief_steps_ends_an_advance():
    clock = VirtualClock("manual")
    server = ApiServerConfig(delays="realistic")

    async def test() -> None:
        async with AsyncLocalCluster(time=clock, nodes=0, controllers=[Stamper], server=server) as kube:
            await kube.create(SECRET)
            with pytest.raises(TimeoutError, match="controller Stamper"):
                async with asyncio.timeout(WAIT_S):
                    await kube.advance(days=365, stall_timeout_s=0.1)

    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        runner.run(test())


@pytest.mark.parametrize("seconds", [0, -1, float("nan")])
@pytest.mark.kube(time="manual", nodes=0)
def test_an_invalid_stall_timeout_is_rejected(kube: LocalCluster, seconds: float):
    with pytest.raises(ValueError, match="stall_timeout_s"):
        kube.advance(1, stall_timeout_s=seconds)


# ---- not outrun ----


def test_more_pollers_than_workers_stop_neither_the_clock_nor_real_work(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(holds, "MAX_HOLD_S", 2 * WAIT_S)
    clock = VirtualClock("manual")
    worked_at_s = []

    class Poller(Secrets):
        workers = 2

        async def reconcile_object(self, key, secret):
            await asyncio.sleep(0.001)  # stands for real I/O
            if key != "default/work":
                self.queue.add(key)
                return
            worked_at_s.append(clock.monotonic_s())
            self.reconcile_after(key, 100)

    with LocalCluster(time=clock, nodes=0, controllers=[Poller]) as kube:
        kube.apply([{**SECRET, "metadata": {"name": name}} for name in ("a", "b", "c", "work")])
        kube.advance(350)
    assert [round(time_s - worked_at_s[0]) for time_s in worked_at_s] == [0, 100, 200, 300]


def test_the_heartbeats_of_a_node_do_not_make_a_poller_hold_the_clock():
    clock = VirtualClock("manual")

    with LocalCluster(time=clock, nodes=1) as kube, urlopen(f"{kube.url}/api/v1/nodes?watch=true", timeout=WAIT_S):
        activity = clock.loop.clock_records.activity  # a poller holds the clock again after each write that it counts
        kube.advance(minutes=11)
        node, writes = kube.get("node/node-0"), activity.writes
        kube.advance(minutes=11)
        assert kube.get("node/node-0") != node and activity.writes == writes
        kube.patch("node/node-0", {"metadata": {"labels": {"time": "now"}}})
        kube.patch("node/node-0", {"metadata": {"labels": {"time": "later"}}})
        assert activity.writes == writes + 2


def with_pod_webhook(
    review: Callable[[AsyncLocalCluster], Awaitable[None]],
    test: Callable[[AsyncLocalCluster], Awaitable[None]],
    **options: Any,
) -> None:
    """Runs `test` in a cluster with a manual clock, whose webhook awaits `review` for each new pod."""
    clock = VirtualClock("manual")

    async def main() -> None:
        async def handle(request: web.BaseRequest) -> web.Response:
            body = await request.json()
            await review(kube)
            return web.json_response(body | {"response": {"uid": body["request"]["uid"], "allowed": True}})

        async with RawTestServer(handle) as server, AsyncLocalCluster(nodes=1, time=clock, **options) as kube:
            await kube.route_service("default/hook", f"http://127.0.0.1:{server.port}")
            await kube.apply("""
                apiVersion: admissionregistration.k8s.io/v1
                kind: ValidatingWebhookConfiguration
                metadata: {name: pods}
                webhooks:
                - name: pods.example.com
                  clientConfig: {service: {namespace: default, name: hook}}
                  rules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]
                  admissionReviewVersions: [v1]
                  sideEffects: NoneOnDryRun
                  timeoutSeconds: 30
            """)
            async with asyncio.timeout(WAIT_S):
                await test(kube)

    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        runner.run(main())


def test_a_webhook_can_wake_a_controller_whose_informers_lag(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(holds, "MAX_HOLD_S", 2 * WAIT_S)
    monkeypatch.setattr(dormancy, "LISTING_S", 2 * WAIT_S)

    async def create_service(kube: AsyncLocalCluster) -> None:
        url = f"{kube.url}/api/v1/namespaces/default/services"
        async with ClientSession() as session, session.post(url, json=builders.service("web")) as response:
            assert response.status == 201

    async def test(kube: AsyncLocalCluster) -> None:
        await kube.create(builders.pod("p"))

    with_pod_webhook(create_service, test, server=ApiServerConfig(delays="realistic"))


@pytest.mark.parametrize("end", ["the client leaves", "the request times out"])
def test_only_a_timeout_counts_against_a_webhook(end: str, caplog: pytest.LogCaptureFixture, monkeypatch):
    monkeypatch.setattr(holds, "MAX_HOLD_S", 2 * WAIT_S)
    monkeypatch.setattr(callees, "MIN_TIMEOUT_S", 0)
    was_called, may_return = asyncio.Event(), asyncio.Event()

    async def hang(kube: AsyncLocalCluster) -> None:
        was_called.set()
        await may_return.wait()

    async def test(kube: AsyncLocalCluster) -> None:
        url = f"{kube.url}/api/v1/namespaces/default/pods"
        async with ClientSession() as session:
            if end == "the client leaves":
                request = asyncio.ensure_future(session.post(url, json=builders.pod("p")))
                await was_called.wait()
                request.cancel()
                await asyncio.wait([request])
            timeout_ms = 100
            while not was_called.is_set():  # on a slow host, a request can time out before it reaches the webhook
                await session.post(f"{url}?timeout={timeout_ms}ms", json=builders.pod("p"))
                timeout_ms *= 2
        await kube.settle(timeout_s=WAIT_S)
        may_return.set()

    with_pod_webhook(hang, test)
    assert ("did not respond in time" in caplog.text) == (end == "the request times out")


@pytest.mark.integration
def test_a_timeout_counts_against_a_webhook_although_the_write_has_begun_late(caplog, monkeypatch):
    """A request is timed from its arrival, and its write only from the arrival of the body."""
    monkeypatch.setattr(holds, "MAX_HOLD_S", 2 * WAIT_S)
    monkeypatch.setattr(callees, "MIN_TIMEOUT_S", 0)
    monkeypatch.setattr(pipeline, "write_timeout_s", lambda request: 2 * WAIT_S)
    was_called, may_return = asyncio.Event(), asyncio.Event()

    async def hang(kube: AsyncLocalCluster) -> None:
        was_called.set()
        await may_return.wait()

    async def test(kube: AsyncLocalCluster) -> None:
        timeout_ms = 100
        async with ClientSession(kube.url) as session:
            while not was_called.is_set():
                await session.post(f"/api/v1/namespaces/default/pods?timeout={timeout_ms}ms", json=builders.pod("p"))
                timeout_ms *= 2
        await kube.settle(timeout_s=WAIT_S)
        may_return.set()

    with_pod_webhook(hang, test)
    assert "did not respond in time" in caplog.text


def test_a_request_counts_as_outside_whichever_task_has_opened_its_port(monkeypatch: pytest.MonkeyPatch):
    """A CRD of `apply=` is validated by an in-process request, before the port is opened."""
    monkeypatch.setattr(holds, "MAX_HOLD_S", 2 * WAIT_S)
    are_for_outsiders = []

    async def record(kube: AsyncLocalCluster) -> None:
        (hold,) = asyncio.get_running_loop().clock_records.holds.list_running(0)
        are_for_outsiders.append(hold.client_until_real_s < float("inf"))

    async def test(kube: AsyncLocalCluster) -> None:
        await kube.create(builders.pod("inside"))
        assert callees.IS_OUTSIDE_REQUEST.get()  # so a port that this task opens now inherits nothing
        url = f"{kube.url}/api/v1/namespaces/default/pods"
        async with ClientSession() as session, session.post(url, json=builders.pod("outside")):
            pass

    with_pod_webhook(record, test)
    assert are_for_outsiders == [False, True]


# ---- repeatable ----


def test_pods_that_are_created_together_reach_their_deadlines_together_with_any_seed():
    for seed in (0, 3):
        with LocalCluster(time="manual", seed=seed) as kube:
            kube.apply(sleeping_job(30, completions=6, parallelism=3))
            kube.advance(59.99)
            assert count_succeeded(kube) == 3
            kube.advance(0.01)
            assert count_succeeded(kube) == 6


def test_a_lost_node_is_noticed_at_the_same_time_with_any_seed():
    noticed_after_s = set()
    for seed in (0, 3):
        with LocalCluster(time="manual", seed=seed, nodes=2) as kube:
            kube.advance(25)
            kube.node("node-0").fail()
            failed_s = kube.now_s()
            while not kube.get("node/node-0")["spec"].get("taints") and kube.now_s() < failed_s + 60:
                kube.advance(1)
            noticed_after_s.add(round(kube.now_s() - failed_s))
    assert len(noticed_after_s) == 1 and max(noticed_after_s) < 60
