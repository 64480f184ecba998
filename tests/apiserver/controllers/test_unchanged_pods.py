"""Quotas, PVC protection, Jobs and DaemonSets do not evaluate unchanged pods again, and still decide as a plain scan does."""

from __future__ import annotations

from random import Random
from unittest.mock import AsyncMock, Mock

import pytest

from apiserver.client import Client, Object
from apiserver.config import ApiServerConfig
from apiserver.controllers.daemon_set.pods import node_of, plan_update
from apiserver.controllers.daemon_set.steady import SteadyNodes
from apiserver.controllers.job.indexes import COMPLETION_INDEX
from apiserver.controllers.job.plan import count_pods, plan
from apiserver.controllers.quota_usage import UsageCounter
from apiserver.controllers.workload.pods import is_available
from apiserver.controllers.workload.revisions import REVISION_LABEL
from apiserver.errors import StatusError
from apiserver.objects.meta import format_time
from apiserver.objects.semantics.quotas import add_usage, is_in_scope, usage_of
from apiserver.server import ApiServer
from apiserver.server.assembly.in_process import InProcessResponse
from kvcluster import AsyncCluster
from tests.apiserver.servers import running
from tests.apiserver.sharing import assert_unchanged
from tests.helpers import builders
from tests.helpers.call_counter import CountedCalls

PODS = 6
CLAIMS = "persistentvolumeclaims"
DAEMON_SETS = "apps/v1/daemonsets"
JOBS = "batch/v1/jobs"
POD_LIST = InProcessResponse(200, {}, b'{"apiVersion": "v1", "kind": "PodList", "metadata": {}, "items": [{}]}')


async def test_a_shared_list_is_current_and_other_clients_get_copies():
    async with AsyncCluster(members=1) as store, running(ApiServer(ApiServerConfig(port=0), store.client())) as server:
        user = Client(server.in_process_transport())
        controller = Client(server.in_process_transport(shares_objects=True))
        await user.create("configmaps", builders.config_map("a"))

        [shared] = await controller.list_shared("configmaps", "default")
        assert (await controller.list_shared("configmaps", "default"))[0] is shared
        [of_user] = await user.list_shared("configmaps", "default")
        [of_controller], _ = await controller.list_all("configmaps", "default")
        of_user["metadata"].clear()
        of_controller["metadata"].clear()
        assert_unchanged(server)

        await user.delete("configmaps", "a", "default")
        assert await controller.list_shared("configmaps", "default") == []
        with pytest.raises(StatusError):
            await controller.list_shared("example.com/v1/widgets", "default")


def build_sharing_transport(response: InProcessResponse) -> Mock:
    """Returns a transport that has this response to a shared list, and POD_LIST to other requests."""
    list_shared = AsyncMock(return_value=(response, None))
    return Mock(shares_objects=True, list_shared=list_shared, request=AsyncMock(return_value=POD_LIST))


async def test_a_shared_list_decodes_the_response_of_an_aggregated_server():
    transport = build_sharing_transport(POD_LIST)
    assert await Client(transport).list_shared("pods") == [{"apiVersion": "v1", "kind": "Pod"}]
    transport.request.assert_not_called()


async def test_a_throttled_shared_list_is_repeated_only_with_retry_after():
    clock = AsyncMock()
    transport = build_sharing_transport(InProcessResponse(429, {"Retry-After": "3"}, b""))
    assert len(await Client(transport, clock=clock).list_shared("pods")) == 1
    clock.sleep.assert_awaited_once_with(3)

    with pytest.raises(StatusError):
        await Client(build_sharing_transport(InProcessResponse(429, {}, b""))).list_shared("pods")


async def test_a_recount_of_a_quota_evaluates_only_the_pod_that_has_changed(world):
    async def has_used(pods: int) -> bool:
        return (await world.one("resourcequotas", "q"))["status"].get("used") == {"pods": str(pods)}

    for number in range(PODS):
        await world.client.create("pods", builders.pod(f"p{number}"))
    await world.client.create("resourcequotas", {"metadata": {"name": "q"}, "spec": {"hard": {"pods": "9"}}}, "default")
    await world.run("resourcequota-controller")
    await world.until(lambda: has_used(PODS))
    await world.finish("p0")

    with CountedCalls() as calls:
        await world.until(lambda: has_used(PODS - 1), step_s=0.1)

    assert calls.names.count("usage_of") == 1
    assert "list_all" not in calls.names


async def test_the_deletion_of_a_pvc_decodes_no_pods(world):
    async def is_gone() -> bool:
        return not (await world.client.list(CLAIMS, "default"))["items"]

    await world.run("persistentvolumeclaim-protection-controller")
    await world.client.create(CLAIMS, builders.pvc("data"))
    await world.settle()

    with CountedCalls("apiserver.client") as calls:
        await world.client.delete(CLAIMS, "data", "default")
        await world.until(is_gone)

    assert "list_all" not in calls.names


def test_the_usage_of_changing_pods_equals_a_plain_sum():
    random = Random(0)
    hard = dict.fromkeys(["pods", "count/pods", "requests.cpu", "requests.memory"], "1")
    quota = {"spec": {"hard": hard, "scopes": ["NotTerminating"]}}
    counter = UsageCounter(quota)
    pods: dict[str, Object] = {}
    for now_s in range(100):
        name = random.choice("abcdefgh")
        containers = builders.requesting(cpu=random.choice(["250m", "1"]), memory=random.choice(["0", "512Mi", "1Gi"]))
        pod = pods[name] = builders.pod(name, containers=containers)
        pod["metadata"].update(uid=name, resourceVersion=str(now_s))
        match random.randrange(8):
            case 0:
                del pods[name]
            case 1:
                pod["status"] = {"phase": "Succeeded"}
            case 2:
                pod["spec"]["activeDeadlineSeconds"] = 1
            case 3:
                pod["metadata"].update(deletionTimestamp=format_time(now_s), deletionGracePeriodSeconds=2)

        total: Object = {}
        for pod in pods.values():
            if is_in_scope(quota, "pods", pod):
                total = add_usage(total, usage_of("pods", pod, now_s))
        assert counter.count("pods", list(pods.values()), now_s) == {key: total[key] for key in hard if key in total}


async def test_a_job_skips_a_counted_pod_until_it_must_be_released(world):
    await world.run("job-controller")
    await world.client.create(JOBS, builders.job(completions=3, parallelism=3))
    await world.settle()
    first, second, _ = await world.names("pods")
    await world.finish(first, second)
    await world.settle()

    with CountedCalls("apiserver.controllers") as calls:
        await world.client.patch(JOBS, "work", {"metadata": {"annotations": {"a": "b"}}}, "default")
        await world.settle()
    assert calls.names.count("is_terminating") == calls.names.count("count_pods") > 0

    await world.client.patch("pods", first, {"metadata": {"labels": None}}, "default")
    await world.settle()
    assert not (await world.one("pods", first))["metadata"].get("ownerReferences")
    assert (await world.one(JOBS, "work"))["status"]["succeeded"] == 2


@pytest.mark.parametrize(
    ("indexes", "deleted"),
    [
        pytest.param("12", "", id="valid"),
        pytest.param("11", "1", id="duplicate"),
        pytest.param("01", "0", id="completed"),
        pytest.param("15", "5", id="too high"),
        pytest.param("1x", "x", id="not a number"),
        pytest.param("123", "1", id="too many"),
    ],
)
def test_an_indexed_job_ranks_its_pods_only_to_delete_some(indexes: str, deleted: str):
    job = builders.job(completions=5, parallelism=2, completionMode="Indexed")
    job["status"] = {"completedIndexes": "0"}
    pods = []
    for number, index in enumerate(indexes):
        pod = builders.pod(f"p{number}")
        pod["metadata"].update(uid=str(number), creationTimestamp=format_time(0), annotations={COMPLETION_INDEX: index})
        pods.append(pod)

    with CountedCalls("apiserver.controllers") as calls:
        planned = plan(job, count_pods(job, pods, ()), 0)

    assert [pod["metadata"]["annotations"][COMPLETION_INDEX] for pod in planned.delete] == list(deleted)
    assert ("rank_for_deletion" in calls.names) == bool(deleted)


async def test_a_large_daemon_set_batches_a_new_status_but_not_a_new_spec(world, monkeypatch):
    async def read_status() -> Object:
        await world.settle()
        return (await world.one(DAEMON_SETS, "agent"))["status"]

    monkeypatch.setattr("apiserver.controllers.daemon_set.controller.batch_period_s", lambda nodes: 60)
    await world.run("daemonset-controller")
    await world.client.create(DAEMON_SETS, builders.workload("DaemonSet", "agent"))
    assert (await read_status())["observedGeneration"] == 1

    await world.client.patch(DAEMON_SETS, "agent", {"spec": {"minReadySeconds": 1}}, "default")
    assert (await read_status())["observedGeneration"] == 2

    await world.client.patch_status(DAEMON_SETS, "agent", {"status": {"numberMisscheduled": 1}}, "default")
    assert (await read_status())["numberMisscheduled"] == 1
    world.clock.advance(60)
    assert (await read_status())["numberMisscheduled"] == 0


async def test_a_daemon_set_examines_only_the_node_whose_pod_has_changed(world):
    for number in range(PODS):
        await world.add_node(f"node-{number}")
    await world.run("daemonset-controller")
    await world.client.create(DAEMON_SETS, builders.workload("DaemonSet", "agent"))
    await world.settle()
    last, *others = await world.names("pods")
    await world.ready(*others)
    await world.settle()

    with CountedCalls("apiserver.controllers") as calls:
        await world.ready(last)
        await world.settle()

    assert 0 < calls.names.count("node_eligibility") < PODS
    status = (await world.one(DAEMON_SETS, "agent"))["status"]
    counts = [
        "currentNumberScheduled",
        "desiredNumberScheduled",
        "updatedNumberScheduled",
        "numberReady",
        "numberAvailable",
    ]
    assert status == {"observedGeneration": 1, "numberMisscheduled": 0, **dict.fromkeys(counts, PODS)}


@pytest.mark.parametrize(("surge", "unavailable"), [(0, 1), (0, "50%"), (2, 0)])
def test_a_rolling_update_plans_the_same_without_the_steady_nodes(surge, unavailable):
    random = Random(0)
    strategy = {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}
    owner = builders.workload("DaemonSet", "agent", updateStrategy=strategy)
    steady = SteadyNodes(owner, "new")
    nodes: dict[str, Object] = {}
    pods: list[Object] = []

    def group(some_nodes: list[Object], some_pods: list[Object]) -> dict[str, list[Object]]:
        names = [node["metadata"]["name"] for node in some_nodes]
        return {name: [pod for pod in some_pods if node_of(pod) == name] for name in names}

    def plan_step(by_node: dict[str, list[Object]]) -> object:
        return plan_update(
            owner, by_node, list(by_node), "new", len(nodes) - len(by_node), lambda pod: is_available(pod, 0, 0)
        )

    skipped_count = 0
    for step in range(200):
        name = random.choice("abcdefgh")
        if name not in nodes or random.random() < 0.2:
            nodes[name] = builders.node(name, podCIDR=f"10.0.{step}.0/24")
        elif random.random() < 0.1:
            del nodes[name]
        if random.random() < 0.8:
            pods = [pod for pod in pods if node_of(pod) != name]
        if random.random() < 0.9:
            pod = builders.pod(f"p{step}", nodeName=name)
            pod["metadata"]["labels"] = {REVISION_LABEL: random.choice(["old", "old", "new"])}
            pod["status"] = {"conditions": [{"type": "Ready", "status": str(random.random() < 0.9)}]}
            pods.append(pod)

        examined_nodes, examined_pods, skipped = steady.split(list(nodes.values()), steady.find_other_pods(pods))
        examined = group(examined_nodes, examined_pods)
        everything = group(list(nodes.values()), pods)
        assert plan_step(examined) == plan_step(everything)
        assert len(examined_pods) + len(skipped) == len(pods)
        for node, pod, *_ in skipped:
            assert nodes[node_of(pod)] == node
            assert everything[node_of(pod)] == [pod]
        for name, node_pods in examined.items():
            steady.remember(nodes[name], node_pods, 0)
        skipped_count += len(skipped)
    assert skipped_count > 100
