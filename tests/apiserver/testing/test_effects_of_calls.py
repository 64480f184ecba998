"""A call of `kube` sees the effects of the calls before it, so no wait passes on the status from before an action."""

import asyncio
import itertools
import socket
import sys
from contextlib import asynccontextmanager

import pytest
from aiohttp import web

from apiserver import AsyncLocalCluster, LocalCluster
from apiserver.controllers import ObjectController
from tests.helpers.waiting import WAIT_S
from tests.virtual_time.user_code import POD_WEBHOOK, serving_webhook

TEMPLATE = {
    "metadata": {"labels": {"app": "web"}},
    "spec": {
        "containers": [
            {
                "name": "main",
                "image": "app:1",
                "readinessProbe": {"tcpSocket": {"port": 80}},
                "resources": {"limits": {"memory": "64Mi"}},
            }
        ]
    },
}
WEB = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "web"},
    "spec": {"selector": {"matchLabels": {"app": "web"}}, "strategy": {"type": "Recreate"}, "template": TEMPLATE},
}
BAD_IMAGE = {"spec": {"template": {"spec": {"containers": [{"name": "main", "image": "nosuch:1"}]}}}}
BAD_WEB = {**WEB, "spec": {**WEB["spec"], "template": {**TEMPLATE, **BAD_IMAGE["spec"]["template"]}}}


def cordoned(act):
    """Leaves no node for a replacement, so that the action breaks the workload for good."""

    def run(kube):
        kube.node("node-0").cordon()
        act(kube)

    return run


def unready_after(act):
    """Keeps a container that is started again from becoming ready."""

    def run(kube):
        kube.pods("app=web").hold(optional=True)
        act(kube)

    return run


ACTIONS = {
    "crash_loop": lambda kube: kube.pods("app=web").crash_loop(),
    "out_of_memory": lambda kube: kube.pods("app=web").out_of_memory(),
    "not_ready": lambda kube: kube.pods("app=web").not_ready(),
    "use": lambda kube: kube.pods("app=web").use(memory="1Gi"),
    "run": lambda kube: kube.pods("app=web").run(["false"], optional=True),
    "evict": cordoned(lambda kube: kube.pods("app=web").evict()),
    "patch": lambda kube: kube.patch("deployment/web", BAD_IMAGE),
    "apply": lambda kube: kube.apply(BAD_WEB),
    "install": lambda kube: kube.install(BAD_WEB),
    "taint": lambda kube: kube.patch("node/node-0", {"spec": {"taints": [{"key": "broken", "effect": "NoExecute"}]}}),
    "delete": cordoned(lambda kube: kube.delete("pods", label_selector="app=web")),
    "delete without waiting": cordoned(lambda kube: kube.delete("pods", label_selector="app=web", wait=False)),
    "set_status": cordoned(lambda kube: kube.set_status("pods", {"phase": "Failed"}, label_selector="app=web")),
    "drain": lambda kube: kube.node("node-0").drain(),
    "pressure": lambda kube: (
        kube.node("node-0").pressure("pids"),
        kube.delete("pods", label_selector="app=web", wait=False),
    ),
    "reboot": unready_after(lambda kube: kube.node("node-0").reboot(wait=False)),
    "scale": lambda kube: kube.scale("deployment/web", 0),
}
"""`fail` and `remove` of a node are missing, because Kubernetes needs most of a minute to notice them."""
WAITS = {
    "condition": lambda kube: kube.wait("deployment/web", "Available", timeout_s=0),
    "function": lambda kube: kube.wait("deployment/web", lambda web: web["status"].get("readyReplicas"), timeout_s=0),
    "selector": lambda kube: kube.wait("pods", "Ready", label_selector="app=web", timeout_s=0),
}
CLOCKS = ("real", "manual", "auto")


def list_cases():
    for action, wait, clock in itertools.product(ACTIONS, WAITS, CLOCKS):
        if (action, wait) == ("scale", "condition"):  # a Deployment without replicas is Available
            continue
        is_cheap = (wait, clock) == ("function", "real") and action in ("not_ready", "patch", "evict")
        yield pytest.param(action, wait, clock, marks=[] if is_cheap else [pytest.mark.integration])


@pytest.mark.parametrize(("action", "wait", "clock"), list(list_cases()))
def test_no_wait_passes_on_the_status_from_before_an_action(action, wait, clock):
    with LocalCluster(time=clock, apply=[WEB]) as kube:
        WAITS[wait](kube)
        ACTIONS[action](kube)
        with pytest.raises(TimeoutError):
            WAITS[wait](kube)


@pytest.mark.parametrize("clock", CLOCKS)
def test_that_holds_while_a_controller_waits_for_a_webhook(clock, monkeypatch):
    monkeypatch.setattr("kvcluster.virtual_time.virtual_clock.MAX_REST_WAIT_S", WAIT_S)
    with LocalCluster(time=clock, apply=[WEB]) as kube, serving_webhook(kube, latency_s=0.05):
        WAITS["condition"](kube)
        ACTIONS["delete without waiting"](kube)
        with pytest.raises(TimeoutError):
            WAITS["condition"](kube)


@asynccontextmanager
async def open_async_cluster(clock, **options):
    """Yields `kube.aio` of a cluster with that clock, or for None, a cluster in the caller's event loop."""
    if clock is None:
        async with AsyncLocalCluster(**options) as kube:
            yield kube
    else:
        with LocalCluster(time=clock, **options) as kube:
            yield kube.aio


@asynccontextmanager
async def serving_async_webhook(kube, cert_dir, on_review):
    async def review(request):
        body = await request.json()
        await on_review()
        return web.json_response({**body, "response": {"uid": body["request"]["uid"], "allowed": True}})

    application = web.Application()
    application.router.add_post("/", review)
    runner = web.AppRunner(application, handler_cancellation=True)
    await runner.setup()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        endpoint = await kube.install_webhooks(POD_WEBHOOK, cert_dir, port=listener.getsockname()[1])
        await web.SockSite(runner, listener, ssl_context=endpoint.ssl_context()).start()
        try:
            yield
        finally:
            await runner.cleanup()


@pytest.mark.integration
@pytest.mark.parametrize("clock", [*CLOCKS, None])
async def test_that_holds_for_an_asynchronous_wait_and_a_webhook_that_calls_the_cluster(clock, monkeypatch, tmp_path):
    monkeypatch.setattr("apiserver.testing.local_backend.pending_reactions.MAX_WAIT_S", WAIT_S)

    async def on_review():
        await kube.get("deployment/web")
        await asyncio.sleep(0.05)

    async with open_async_cluster(clock, apply=[WEB]) as kube, serving_async_webhook(kube, tmp_path, on_review):
        await kube.wait("deployment/web", "Available", timeout_s=WAIT_S)
        await kube.node("node-0").cordon()
        await kube.delete("pods", label_selector="app=web", wait=False)
        with pytest.raises(TimeoutError):
            await WAITS["condition"](kube)


@pytest.mark.integration
@pytest.mark.parametrize("clock", [*CLOCKS, None])
async def test_asynchronous_waits_return_beside_a_webhook_that_hangs(clock, tmp_path):
    is_called, is_released = asyncio.Event(), asyncio.Event()

    async def on_review():
        is_called.set()
        await is_released.wait()

    async with open_async_cluster(clock) as kube, serving_async_webhook(kube, tmp_path, on_review):
        await kube.create(WEB)
        await is_called.wait()
        for _ in range(100):  # if each one waited for a second, the webhook's timeout of 30 s would pass
            await kube.wait("node/node-0", "Ready")
        assert not [event for event in await kube.list("events") if event["reason"] == "FailedCreate"]
        is_released.set()
        await kube.wait("deployment/web", "Available", timeout_s=WAIT_S)


@pytest.mark.integration
@pytest.mark.parametrize("clock", [*CLOCKS, None])
async def test_a_wait_that_is_not_yet_true_watches_while_a_webhook_is_being_called(clock, monkeypatch, tmp_path):
    monkeypatch.setattr("apiserver.testing.local_backend.pending_reactions.MAX_WAIT_S", 2 * WAIT_S)
    is_called, has_looked, is_released = asyncio.Event(), asyncio.Event(), asyncio.Event()
    loop = asyncio.get_running_loop()

    async def on_review():
        is_called.set()
        await is_released.wait()

    def is_first_step(config_map):
        loop.call_soon_threadsafe(has_looked.set)
        return config_map["data"] == {"step": "1"}

    async with open_async_cluster(clock) as kube, serving_async_webhook(kube, tmp_path, on_review):
        await kube.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"step": "0"}})
        await kube.create(WEB)
        await is_called.wait()
        waiting = asyncio.ensure_future(kube.wait("configmap/c", is_first_step, timeout_s=WAIT_S))
        await has_looked.wait()
        await kube.patch("configmap/c", {"data": {"step": "1"}})
        await waiting
        assert not [event for event in await kube.list("events") if event["reason"] == "FailedCreate"]
        is_released.set()


@pytest.mark.parametrize("clock", [*CLOCKS, None])
async def test_an_asynchronous_wait_sees_a_state_in_the_middle_of_a_reconcile(clock, monkeypatch):
    # With these limits, a wait that lets the reconcile end first cannot return in time.
    monkeypatch.setattr("kvcluster.virtual_time.virtual_clock.MAX_REST_WAIT_S", 2 * WAIT_S)
    monkeypatch.setattr("apiserver.testing.local_backend.pending_reactions.MAX_WAIT_S", 2 * WAIT_S)
    monkeypatch.setattr("kvcluster.virtual_time.holds.MAX_HOLD_S", 2 * WAIT_S)

    class Provisioner(ObjectController):
        resource = "secrets"

        def __init__(self, context):
            super().__init__(context)
            self.client = context.client

        async def reconcile_object(self, key, secret):
            await self.client.patch("secrets", "db", {"metadata": {"labels": {"phase": "provisioning"}}}, "default")
            await asyncio.Event().wait()

    async with open_async_cluster(clock, controllers=[Provisioner]) as kube:
        await kube.create({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}})
        async with asyncio.timeout(WAIT_S):
            await kube.wait("secret/db", lambda secret: secret["metadata"].get("labels"), timeout_s=WAIT_S)


@pytest.mark.parametrize("action", ["crash_loop", "not_ready", "patch", "apply", "taint", "scale"])
async def test_that_holds_in_the_event_loop_of_the_caller(action):
    async with AsyncLocalCluster(apply=[WEB]) as kube:
        await kube.wait("deployment/web", "Available", timeout_s=WAIT_S)
        await ACTIONS[action](kube)
        with pytest.raises(TimeoutError):
            await WAITS["function"](kube)


@pytest.mark.integration
def test_a_late_run_restarts_the_container():
    with LocalCluster(apply=[WEB]) as kube:
        kube.pods("app=web").run(["sleep", "600"])
        (pod,) = kube.list("pods")
        assert pod["status"]["containerStatuses"][0]["restartCount"] == 1


def test_a_call_after_a_loop_of_equal_pods_sees_them_all_scheduled():
    with LocalCluster() as kube:
        for number in range(5):
            kube.create(
                {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"p{number}"}, "spec": TEMPLATE["spec"]}
            )
        assert [pod["spec"].get("nodeName") for pod in kube.list("pods")] == ["node-0"] * 5


@pytest.mark.parametrize("has_quota", [False, True])
def test_an_equal_pod_gets_the_name_or_the_quota_that_a_controller_has_freed(has_quota):
    reaper = {
        **WEB,
        "kind": "ReplicaSet",
        "spec": {"replicas": 0, "selector": WEB["spec"]["selector"], "template": TEMPLATE},
    }
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "one"}, "spec": {"hard": {"pods": "1"}}}
    with LocalCluster(time="auto", apply=[reaper, quota] if has_quota else [reaper]) as kube:
        kube.node("node-0").cordon()  # a pod without a node is deleted at once
        for number in range(10):
            metadata = {**TEMPLATE["metadata"], "name": f"p{number}" if has_quota else "p"}
            kube.create({**TEMPLATE, "apiVersion": "v1", "kind": "Pod", "metadata": metadata})
        assert kube.list("pods") == []


class Restless(ObjectController):
    resource = "secrets"
    writes = 0

    def __init__(self, context):
        super().__init__(context)
        self.client = context.client

    async def reconcile_object(self, key, secret):
        Restless.writes += 1
        await self.client.patch("secrets", "busy", {"stringData": {"count": str(Restless.writes)}}, "default")


@pytest.mark.integration
@pytest.mark.parametrize("has_thread", [True, False])
def test_only_one_call_waits_for_a_cluster_that_never_rests(has_thread):
    async def count_writes(kube):
        await kube.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "busy"}})
        counts = [Restless.writes]
        for _ in range(4):
            await kube.get("secret/busy")
            counts.append(Restless.writes)
        return [after - before for before, after in itertools.pairwise(counts)]

    async def run():
        async with (LocalCluster if has_thread else AsyncLocalCluster)(controllers=[Restless]) as kube:
            return await count_writes(kube.aio if has_thread else kube)

    first, *later = asyncio.run(run())
    assert min(later) < first / 4


# -- the reactions of processes ------------------------------------------------------------------------------------------

OPERATOR = """
import time
import pykube
api = pykube.HTTPClient(pykube.KubeConfig.from_env(), timeout=None)
for event in pykube.ConfigMap.objects(api).filter(selector="app=blog").watch():
    data = event.object.obj["data"]
    if data.get("seen") != data["size"]:
        time.sleep(0.05)
        event.object.patch({"data": {"seen": data["size"]}})
    else:
        pykube.ConfigMap(api, {"metadata": {"name": f"done-{data['size']}"}}).create()
"""
BLOG = {
    "apiVersion": "v1",
    "kind": "ConfigMap",
    "metadata": {"name": "blog", "labels": {"app": "blog"}},
    "data": {"size": "1"},
}


def is_small(blog):
    return blog["data"].get("seen") == "1"


@pytest.mark.integration
@pytest.mark.parametrize("clock", CLOCKS)
def test_a_wait_that_is_true_is_checked_again_after_the_operator_has_reacted(clock, monkeypatch):
    with LocalCluster(time=clock, apply=[BLOG]) as kube, kube.run_operator([sys.executable, "-c", OPERATOR]):
        kube.wait("configmap/blog", is_small, timeout_s=WAIT_S)
        with kube.hang(verb="patch", resource="configmaps", user_agent="pykube*") as fault:
            kube.patch("configmap/blog", {"data": {"size": "3"}})
            fault.wait(timeout_s=WAIT_S)
            kube.wait("configmap/blog", is_small, timeout_s=0)
        kube.wait("configmap/done-3", bool, timeout_s=WAIT_S)

        monkeypatch.setattr("apiserver.testing.local_backend.pending_reactions.MAX_WAIT_S", WAIT_S)
        kube.patch("configmap/blog", {"data": {"size": "2"}})
        with pytest.raises(TimeoutError):
            kube.wait("configmap/blog", lambda blog: blog["data"]["seen"] == "3", timeout_s=0)


# -- deadlines with time="auto" ------------------------------------------------------------------------------------------

JOB = """
apiVersion: batch/v1
kind: Job
metadata: {name: task}
spec:
  activeDeadlineSeconds: 300
  template:
    spec:
      restartPolicy: Never
      containers: [{name: main, image: "app:1", command: ["true"], envFrom: [{secretRef: {name: password}}]}]
"""


@pytest.mark.parametrize("method", ["apply=", "install=", "apply", "install"])
def test_auto_skips_no_deadline_while_nobody_waits(method):
    with LocalCluster(time="auto", **({method[:-1]: [JOB]} if method.endswith("=") else {})) as kube:
        if not method.endswith("="):
            getattr(kube, method)(JOB)
        kube.get("job/task")
        kube.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "password"}})
        kube.wait("job/task", "Complete")


def test_auto_skips_deadlines_for_a_test_that_polls():
    with LocalCluster(time="auto", apply=[JOB]) as kube:
        assert any(kube.get("job/task")["status"].get("conditions") for _ in range(500))


# -- deletions -----------------------------------------------------------------------------------------------------------


def test_deleting_an_object_that_never_existed_is_an_error():
    with LocalCluster(nodes=0) as kube:
        kube.apply(BLOG, namespace="kube-public")
        with pytest.raises(ValueError, match="cannot delete configmap/blog: .* but only in kube-public"):
            kube.delete("configmap/blog")
        with pytest.raises(ValueError, match="never had that object.*missing_ok=True"):
            kube.delete("configmap/other")
        kube.delete("configmap/other", missing_ok=True)
        for _ in range(2):
            kube.delete("configmap/blog", namespace="kube-public")
        assert kube.get("configmap/blog", namespace="kube-public") is None
