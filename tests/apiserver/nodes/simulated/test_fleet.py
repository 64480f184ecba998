"""Simulated nodes: how they register, renew their leases, and start and stop pods."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest

from apiserver import LocalCluster
from apiserver.client import is_ready
from apiserver.errors import StatusError, service_unavailable, unauthorized
from apiserver.nodes.simulated import Fleet
from tests.apiserver.nodes.foreign_writes import NODE_CHANGES, POD_CHANGES, summarize
from tests.helpers.repetitions import integration_after


async def create_pod(client, name: str, node: str = "node-0", **extra) -> dict:
    """Creates a pod on a node. `extra` has further metadata, and further spec fields under `spec`."""
    spec = {"nodeName": node, "containers": [{"name": "c", "image": "i"}], **extra.pop("spec", {})}
    return await client.create(
        "pods", {"kind": "Pod", "metadata": {"name": name, "namespace": "default", **extra}, "spec": spec}
    )


def phase(api, name: str) -> str:
    return api.one("pods", name)["status"]["phase"]


async def test_registered_nodes_have_the_fields_that_kubelets_set(fleet, api):
    await fleet(4)
    assert sorted(node["metadata"]["name"] for node in api.all("nodes")) == [f"node-{n}" for n in range(4)]
    node = api.one("nodes", "node-3", "")
    assert node["metadata"]["labels"]["kubernetes.io/hostname"] == "node-3"
    assert node["metadata"]["labels"]["topology.kubernetes.io/zone"] == "zone-a"
    assert node["spec"]["podCIDR"] == "10.128.3.0/24"
    assert node["status"]["allocatable"]["pods"] == "110"
    assert "RestartAllContainersOnContainerExits" in node["status"]["declaredFeatures"]
    assert {c["type"]: c["status"] for c in node["status"]["conditions"]} == {
        "MemoryPressure": "False",
        "DiskPressure": "False",
        "PIDPressure": "False",
        "Ready": "True",
    }
    lease = api.one("leases", "node-3", "kube-node-lease")
    assert lease["spec"]["leaseDurationSeconds"] == 40
    assert lease["metadata"]["ownerReferences"][0]["uid"] == node["metadata"]["uid"]


@pytest.mark.integration
async def test_leases_are_renewed_every_ten_seconds_without_reads(fleet, api, clock, settle):
    await fleet(50)
    await settle()
    api.requests.clear()
    for _ in range(60):
        clock.advance(1.0)
        await settle()
    renewals = [request for request in api.requests if request.startswith("PUT") and "/leases/" in request]
    assert 50 * 5 <= len(renewals) <= 50 * 7
    assert not [request for request in api.requests if request.startswith("GET")]
    assert max(renewals.count(request) for request in set(renewals)) <= 7, "one lease is renewed too often"


async def test_a_pod_that_starts_costs_one_write_of_its_status(fleet, api, client, eventually):
    await fleet(1)
    for name in ("p", "q"):
        await create_pod(client, name)
        await eventually(lambda name=name: phase(api, name) == "Running")
    writes = [request for request in api.requests if "/pods/" in request]
    assert [request.partition(" ")[0] for request in writes] == ["PATCH", "PATCH"]


@pytest.mark.integration
async def test_a_pod_alone_starts_at_once_and_many_are_spread_over_a_tenth_of_a_second(
    fleet, api, client, clock, settle
):
    async def running_after(seconds: float) -> int:
        await settle()
        clock.advance(seconds)
        await settle()
        return sum(pod["status"].get("phase") == "Running" for pod in api.all("pods"))

    await fleet(2)
    await create_pod(client, "alone")
    assert await running_after(0.001) == 1
    for number in range(200):
        await create_pod(client, f"p{number}", f"node-{number % 2}")
    assert 20 < await running_after(0.05) < 180
    assert await running_after(0.1) == 201


async def test_conditions_lose_the_reasons_of_their_earlier_state(fleet, api, client, eventually):
    await create_pod(client, "p")
    unready = {"type": "Ready", "status": "False", "reason": "NoNode", "message": "there is no node yet"}
    await client.patch_status("pods", "p", {"status": {"conditions": [unready]}}, "default")
    await fleet(1)
    await eventually(lambda: phase(api, "p") == "Running")
    ready = {each["type"]: each for each in api.one("pods", "p")["status"]["conditions"]}["Ready"]
    assert ready["status"] == "True"
    assert not ready.get("reason")
    assert not ready.get("message")


@pytest.mark.integration
async def test_nodes_renew_their_leases_in_groups(fleet, api, clock, settle):
    await fleet(50)
    await settle()
    groups = 0
    for _ in range(100):
        api.requests.clear()
        clock.advance(0.1)
        await settle()
        groups += any("/leases/" in request for request in api.requests)
    assert 5 <= groups <= 11, "the nodes should be spread over ten seconds, in one group a second"


async def test_leases_are_renewed_although_the_store_has_failed_in_between(fleet, api, clock, settle):
    async def fail(namespace: str, names: object) -> set[str]:
        raise TimeoutError("no leader")

    await fleet(3, renew_leases=fail)
    for _ in range(2):
        api.requests.clear()
        for _ in range(13):
            clock.advance(1.0)
            await settle()
        renewed = {request for request in api.requests if "/leases/" in request}
        assert len(renewed) == 3, "each node sends a request of its own"


async def test_a_bound_pod_runs_and_is_ready(fleet, client, api, eventually):
    await fleet(2)
    await create_pod(client, "p", "node-1", spec={"initContainers": [{"name": "i", "image": "init"}]})
    await eventually(lambda: phase(api, "p") == "Running")
    status = api.one("pods", "p")["status"]
    assert status["podIP"] == "10.128.1.2" and status["podIPs"] == [{"ip": "10.128.1.2"}]
    assert status["hostIP"] == api.one("nodes", "node-1", "")["status"]["addresses"][0]["address"]
    true_conditions = {condition["type"] for condition in status["conditions"] if condition["status"] == "True"}
    assert true_conditions == {"PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"}
    (container,) = status["containerStatuses"]
    assert container["ready"] and "running" in container["state"] and container["name"] == "c"
    assert status["initContainerStatuses"][0]["state"]["terminated"]["exitCode"] == 0


@pytest.mark.integration
async def test_pods_have_unique_addresses_or_that_of_the_node(fleet, client, api, eventually):
    await fleet(1)
    for number in range(20):
        await create_pod(client, f"p{number}")
    await eventually(lambda: all(phase(api, f"p{n}") == "Running" for n in range(20)))
    addresses = {pod["status"]["podIP"] for pod in api.all("pods")}
    assert len(addresses) == 20
    await create_pod(client, "host", spec={"hostNetwork": True})
    await eventually(lambda: phase(api, "host") == "Running")
    assert api.one("pods", "host")["status"]["podIP"] == api.one("pods", "host")["status"]["hostIP"]


async def test_a_deleted_pod_is_terminated_before_it_is_removed(fleet, client, api, eventually):
    await fleet(1)
    await create_pod(client, "p")
    await eventually(lambda: phase(api, "p") == "Running")
    states = []
    stream = await client.watch("pods", "default", resource_version=str(api.version))
    await client.delete("pods", "p", "default")
    await eventually(lambda: not api.all("pods"))
    async for event in stream:
        status = event.object["status"]
        states.append((event.type, status["phase"], next(iter(status["containerStatuses"][0]["state"]))))
        if event.type == "DELETED":
            break
    assert list(dict.fromkeys(states)) == [
        ("MODIFIED", "Running", "running"),
        ("MODIFIED", "Failed", "terminated"),
        ("DELETED", "Failed", "terminated"),
    ]


@pytest.mark.parametrize("method", ["PATCH", "DELETE"])
async def test_a_stop_does_not_wait_for_the_response_to_a_request_for_a_deleted_pod(
    fleet, client, api, eventually, settle, method: str
):
    await fleet(1)
    await create_pod(client, "p")
    await eventually(lambda: phase(api, "p") == "Running")
    await client.delete("pods", "p", "default")
    has_arrived, may_go_on = asyncio.Event(), asyncio.Event()

    async def go_silent() -> None:
        has_arrived.set()
        await may_go_on.wait()

    api.overtake(f"{method} /api/v1/namespaces/default/pods/p", go_silent)
    await eventually(has_arrived.is_set)
    await client.delete("pods", "p", "default", grace_period_s=0)
    await settle()

    stopping = asyncio.create_task(fleet.end())
    try:
        await eventually(stopping.done, step_s=0)
    finally:
        may_go_on.set()
        await stopping


async def test_a_pod_with_a_completion_time_succeeds(fleet, client, api, clock, eventually, settle):
    await fleet(1)
    annotations = {"nodes.kvcluster/complete-after-seconds": "30"}
    await create_pod(client, "job", annotations=annotations, spec={"restartPolicy": "Never"})
    await eventually(lambda: phase(api, "job") == "Running")
    clock.advance(29.0)
    await settle()
    assert phase(api, "job") == "Running"
    await eventually(lambda: phase(api, "job") == "Succeeded", step_s=0.5)
    started = api.one("pods", "job")["status"]["containerStatuses"][0]["state"]["terminated"]["startedAt"]
    assert started == api.one("pods", "job")["status"]["startTime"]


@pytest.mark.integration
async def test_pods_get_the_addresses_of_finished_pods(fleet, client, api, eventually):
    await fleet(1, capacity={"pods": "1000"})
    annotations = {"nodes.kvcluster/complete-after-seconds": "1"}
    await create_pod(client, "job", annotations=annotations, spec={"restartPolicy": "Never"})
    for number in range(253):  # a node has as many addresses
        await create_pod(client, f"p{number}")

    def phases() -> Counter[str]:
        return Counter(pod["status"]["phase"] for pod in api.all("pods"))

    await eventually(lambda: phases() == {"Running": 253, "Pending": 1})
    await eventually(lambda: phases() == {"Running": 253, "Succeeded": 1}, step_s=0.5)


async def test_the_fleet_continues_after_errors_and_interrupted_watches(fleet, client, api, eventually):
    await fleet(1)
    api.fail("PATCH /api/v1/namespaces/default/pods", service_unavailable("later"), times=3)
    await create_pod(client, "p")
    await eventually(lambda: phase(api, "p") == "Running")
    api.hang_up()
    api.compact()
    await create_pod(client, "q")
    await eventually(lambda: phase(api, "q") == "Running", step_s=0.2)


async def test_a_restarted_fleet_continues(fleet, client, api, eventually):
    await fleet(2)
    await create_pod(client, "p")
    await eventually(lambda: phase(api, "p") == "Running")
    await fleet(2)
    await create_pod(client, "q")
    await eventually(lambda: phase(api, "q") == "Running")
    assert api.one("pods", "p")["status"]["podIP"] != api.one("pods", "q")["status"]["podIP"]


async def test_a_deleted_node_is_simulated_again_when_it_is_recreated(fleet, client, api, clock, eventually, settle):
    await fleet(1)
    await settle()
    await client.delete("nodes", "node-0")
    await settle()
    api.requests.clear()
    clock.advance(60.0)
    await settle()
    assert not [request for request in api.requests if not request.startswith("WATCH")]
    await create_pod(client, "p")
    await settle()
    clock.advance(5.0)
    await settle()
    assert phase(api, "p") == "Pending"
    await client.create("nodes", {"kind": "Node", "metadata": {"name": "node-0"}})
    await eventually(lambda: phase(api, "p") == "Running", step_s=0.1)
    await eventually(lambda: "capacity" in api.one("nodes", "node-0", "").get("status", {}))


async def test_a_node_corrects_its_condition_after_others_changed_it(fleet, client, api, eventually):
    await fleet(1)
    unknown = {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
    await client.patch_status("nodes", "node-0", unknown)

    def ready() -> str:
        conditions = api.one("nodes", "node-0", "")["status"]["conditions"]
        return next(c["status"] for c in conditions if c["type"] == "Ready")

    await eventually(lambda: ready() == "True")


@pytest.mark.parametrize("change", NODE_CHANGES, ids=str)
async def test_a_node_repairs_its_status(fleet, client, api, eventually, change):
    await fleet(1)
    before = summarize(api.one("nodes", "node-0", ""))
    await client.patch_status("nodes", "node-0", {"status": change})
    await eventually(lambda: summarize(api.one("nodes", "node-0", "")) == before)


@pytest.mark.parametrize("is_busy", [False, True])
@pytest.mark.parametrize("change", integration_after(1, POD_CHANGES), ids=str)
async def test_a_node_repairs_the_status_of_its_pods(fleet, client, api, eventually, settle, change, is_busy):
    """With `is_busy`, the pod has a timer, so its simulation is still running."""
    await fleet(1)
    await create_pod(client, "p", spec={"activeDeadlineSeconds": 3600} if is_busy else {})
    await eventually(lambda: phase(api, "p") == "Running")
    await settle()
    before = summarize(api.one("pods", "p"))
    await client.patch_status("pods", "p", {"status": change}, "default")
    await settle()
    assert summarize(api.one("pods", "p")) == before


async def test_a_node_keeps_foreign_conditions_and_a_terminal_phase(fleet, client, api, eventually, settle):
    await fleet(1)
    await create_pod(client, "p", spec={"activeDeadlineSeconds": 3600})
    await eventually(lambda: phase(api, "p") == "Running")
    own = {"type": "example.com/Own", "status": "True"}
    changed = await client.patch_status("pods", "p", {"status": {"conditions": [own]}}, "default")
    await settle()
    assert api.one("pods", "p")["status"] == changed["status"]
    await client.patch_status("pods", "p", {"status": {"phase": "Failed"}}, "default")
    await settle()
    assert phase(api, "p") == "Failed"
    assert any(own.items() <= condition.items() for condition in api.one("pods", "p")["status"]["conditions"])


async def test_a_restarted_node_repairs_the_readiness_of_its_pods(fleet, client, api, eventually):
    await fleet(1)
    await create_pod(client, "p")
    await eventually(lambda: phase(api, "p") == "Running")
    await fleet.end()
    await client.patch_status(
        "pods", "p", {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}, "default"
    )
    await fleet(1)
    await eventually(lambda: is_ready(api.one("pods", "p")))


async def test_registration_is_retried_unless_the_server_rejects_it(client, api, clock, eventually):
    api.fail("POST /api/v1/nodes", service_unavailable("starting"), times=5)
    nodes = Fleet(client, 2, clock=clock)
    task = asyncio.create_task(nodes.run())
    await eventually(nodes.registered.is_set, step_s=0.5)
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    api.fail("POST /api/v1/nodes", unauthorized())
    with pytest.raises(StatusError, match="Unauthorized"):
        await Fleet(client, 1, clock=clock).run()


def test_too_many_nodes_are_rejected(client):
    with pytest.raises(ValueError, match="is 40000; it must be between 0 and 32768"):
        Fleet(client, 40_000)


async def test_the_status_follows_changes_of_the_spec(fleet, client, api, eventually):
    await fleet(1)
    await create_pod(client, "p")
    await eventually(lambda: phase(api, "p") == "Running")
    await client.patch("pods", "p", {"spec": {"activeDeadlineSeconds": 3600}}, "default")
    pod = api.one("pods", "p")
    assert pod["metadata"]["generation"] == 2 and pod["status"]["observedGeneration"] == 1
    await eventually(lambda: api.one("pods", "p")["status"]["observedGeneration"] == 2)


@pytest.mark.integration
async def test_nodes_report_their_status_regularly(fleet, api, clock, settle):
    await fleet(1)
    first = api.one("nodes", "node-0", "")["status"]["conditions"][0]["lastHeartbeatTime"]
    for _ in range(40):
        clock.advance(10.0)
        await settle()
    assert api.one("nodes", "node-0", "")["status"]["conditions"][0]["lastHeartbeatTime"] > first


def test_a_deadline_that_passes_as_a_container_exits_does_not_stop_a_manual_clock():
    spec = {"activeDeadlineSeconds": 5, "containers": [{"name": "c", "image": "i", "command": ["sleep", "5"]}]}
    with LocalCluster(time="manual") as kube:
        kube.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec})
        kube.advance(6)
        assert kube.get("pod/p")["status"]["reason"] == "DeadlineExceeded"
