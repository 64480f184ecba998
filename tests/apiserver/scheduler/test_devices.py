"""Scheduling with DRA: ResourceClaims, extended resources, and failures of a device or the API server."""

from __future__ import annotations

from typing import Any

from apiserver.client import Client, Object
from apiserver.errors import StatusError
from apiserver.scheduler import ProfileConfig, SchedulerConfig, parse_config
from tests.apiserver.scheduler.configurations import HEADER
from tests.apiserver.scheduler.conftest import add_node, node_of, pod_with_cpu, unscheduled_because

CLAIMS, CLASSES, SLICES = (
    f"resource.k8s.io/v1/{each}" for each in ("resourceclaims", "deviceclasses", "resourceslices")
)
NOT_HELPFUL = "preemption: 0/{0} nodes are available: {0} Preemption is not helpful for scheduling."


async def add_gpus(client: Client, node: str, *names: str, **device: Any) -> None:
    """Adds a node whose driver publishes these devices."""
    await add_node(client, node)
    pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
    spec = {
        "driver": "gpu.example.com",
        "nodeName": node,
        "pool": pool,
        "devices": [{"name": n, **device} for n in names],
    }
    await client.create(SLICES, {"metadata": {"name": f"{node}-gpus"}, "spec": spec})


async def add_class(client: Client, **spec: Any) -> None:
    await client.create(CLASSES, {"metadata": {"name": "gpu"}, "spec": spec})


async def add_claim(client: Client, name: str, count: int = 1) -> None:
    exactly = {"deviceClassName": "gpu", "count": count}
    spec = {"devices": {"requests": [{"name": "gpu", "exactly": exactly}]}}
    await client.create(CLAIMS, {"metadata": {"name": name, "namespace": "default"}, "spec": spec})


def user(name: str, claim: str, **spec: Any) -> Object:
    """Builds a pod that uses a claim."""
    return pod_with_cpu(name, resourceClaims=[{"name": "gpu", "resourceClaimName": claim}], **spec)


def devices_of(api, claim: str) -> list[str]:
    """Returns the devices allocated to a claim, as "pool/device"."""
    allocation = (api.one("resourceclaims", claim).get("status") or {}).get("allocation") or {"devices": {}}
    return [f"{each['pool']}/{each['device']}" for each in allocation["devices"].get("results") or ()]


async def report(client: Client, claim: str, device: str, **conditions: str) -> None:
    """Reports conditions of a device of node a, as its driver would."""
    found = [
        {"type": name, "status": status, "reason": "Test", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}
        for name, status in conditions.items()
    ]
    devices = [{"driver": "gpu.example.com", "pool": "a", "device": device, "conditions": found}]
    await client.patch_status(CLAIMS, claim, {"status": {"devices": devices}}, "default", patch_type="merge")


def configuration(**args: Any) -> Object:
    """Builds a scheduler configuration with arguments for DynamicResources."""
    profile = {"pluginConfig": [{"name": "DynamicResources", "args": args}]}
    return {**HEADER, "profiles": [profile]}


async def test_a_pod_runs_where_its_claim_gets_devices(api, client, run, eventually):
    await add_class(client)
    await add_gpus(client, "small", "gpu-0")
    await add_gpus(client, "large", "gpu-0", "gpu-1")
    await add_claim(client, "two", count=2)
    run()
    await client.create("pods", user("p", "two"))
    await eventually(lambda: node_of(api, "p") == "large")
    claim = api.one("resourceclaims", "two")
    assert devices_of(api, "two") == ["large/gpu-0", "large/gpu-1"]
    assert claim["metadata"]["finalizers"] == ["resource.kubernetes.io/delete-protection"]
    assert [each["name"] for each in claim["status"]["reservedFor"]] == ["p"]


async def test_a_pod_waits_until_its_claim_and_a_device_exist(api, client, run, eventually, settle):
    await add_class(client)
    await add_node(client, "a")
    run()
    await client.create("pods", user("p", "one"))
    await settle()
    assert unscheduled_because(api, "p") == "", "kube-scheduler reports nothing before the claim exists"
    await add_claim(client, "one")
    await eventually(lambda: unscheduled_because(api, "p"))
    assert unscheduled_because(api, "p") == (
        f"0/1 nodes are available: 1 cannot allocate all claims. {NOT_HELPFUL.format(1)}"
    )
    await add_gpus(client, "b", "gpu-0")
    await eventually(lambda: node_of(api, "p") == "b", step_s=0.1)


async def test_equal_pods_get_all_devices_and_a_further_one_waits_for_a_free_device(
    api, client, run, eventually, settle
):
    await add_class(client)
    for node in ("a", "b"):
        await add_gpus(client, node, "gpu-0", "gpu-1")
    names = ["p0", "p1", "p2", "p3", "p4"]
    for name in names:
        await add_claim(client, name)
    run()
    for name in names:
        await client.create("pods", user(name, name))
    await eventually(lambda: sum(bool(node_of(api, name)) for name in names) == 4)
    assert len({device for name in names for device in devices_of(api, name)}) == 4
    (waiting,) = [name for name in names if not node_of(api, name)]
    done = next(name for name in names if name != waiting)
    await client.delete("pods", done, "default", grace_period_s=0)
    freed = devices_of(api, done)
    await client.patch_status(CLAIMS, done, {"status": None}, "default", patch_type="merge")
    await eventually(lambda: node_of(api, waiting), step_s=0.1)
    assert devices_of(api, waiting) == freed


async def test_pods_share_a_claim(api, client, run, eventually):
    await add_class(client)
    await add_gpus(client, "a", "gpu-0")
    await add_gpus(client, "b", "gpu-0")
    await add_claim(client, "one")
    run()
    for name in ("p", "q", "r"):
        await client.create("pods", user(name, "one"))
    await eventually(lambda: all(node_of(api, name) for name in ("p", "q", "r")), step_s=0.1)
    assert len({node_of(api, name) for name in ("p", "q", "r")}) == 1
    assert len(api.one("resourceclaims", "one")["status"]["reservedFor"]) == 3


async def test_pods_with_claims_of_their_own_share_a_claim_for_all_nodes(api, client, run, eventually):
    await add_class(client)
    fabric = {"driver": "a.example.com", "allNodes": True, "devices": [{"name": "link"}]}
    pool = {"name": "fabric", "generation": 1, "resourceSliceCount": 1}
    await client.create(SLICES, {"metadata": {"name": "fabric"}, "spec": {**fabric, "pool": pool}})
    for node in "abc":
        await add_gpus(client, node, "gpu-0")
    await add_claim(client, "shared")
    run()
    for name in "pq":
        await add_claim(client, name)
        claims = [{"name": claim, "resourceClaimName": claim} for claim in ("shared", name)]
        await client.create("pods", pod_with_cpu(name, resourceClaims=claims))
        await eventually(lambda name=name: node_of(api, name), step_s=0.1)
        assert devices_of(api, name) == [f"{node_of(api, name)}/gpu-0"]
    assert devices_of(api, "shared") == ["fabric/link"]


async def test_devices_are_free_again_if_the_api_server_rejects_the_binding(api, client, run, eventually):
    await add_class(client)
    await add_gpus(client, "a", "gpu-0")
    for name in ("one", "other"):
        await add_claim(client, name)
    api.fail(
        "PUT /apis/resource.k8s.io/v1/namespaces/default/resourceclaims/one/status",
        StatusError(500, "InternalError", "no"),
    )
    run()
    await client.create("pods", user("p", "one"))
    await eventually(lambda: unscheduled_because(api, "p") == 'running PreBind plugin "DynamicResources": no')
    await client.create("pods", user("q", "other"))
    await eventually(lambda: node_of(api, "q") == "a")


async def test_an_extended_resource_gets_devices_of_its_class(api, client, run, eventually):
    await add_class(client, extendedResourceName="example.com/gpu")
    await add_gpus(client, "a", "gpu-0", "gpu-1")
    run()
    wanted = pod_with_cpu("p")
    wanted["spec"]["containers"][0]["resources"] = {"limits": {"example.com/gpu": "2"}}
    await client.create("pods", wanted)
    await eventually(lambda: node_of(api, "p") == "a")
    noted = api.one("pods", "p")["status"]["extendedResourceClaimStatus"]
    assert noted["requestMappings"] == [
        {"containerName": "c", "resourceName": "example.com/gpu", "requestName": "container-0-request-0"}
    ]
    assert devices_of(api, noted["resourceClaimName"]) == ["a/gpu-0", "a/gpu-1"]


async def test_a_restarted_scheduler_knows_which_devices_are_taken(api, client, run, eventually):
    await add_class(client)
    await add_gpus(client, "a", "gpu-0")
    for name in ("one", "other"):
        await add_claim(client, name)
    run()
    await client.create("pods", user("p", "one"))
    await eventually(lambda: node_of(api, "p"))
    run()
    await client.create("pods", user("q", "other"))
    await eventually(lambda: "cannot allocate all claims" in unscheduled_because(api, "q"))


async def test_a_pod_is_bound_when_the_driver_has_prepared_its_device(api, client, run, eventually, settle):
    conditions = {"bindingConditions": ["attached"], "bindingFailureConditions": ["broken"]}
    await add_class(client)
    await add_gpus(client, "a", "gpu-0", "gpu-1", **conditions)
    await add_claim(client, "one")
    run()
    await client.create("pods", user("p", "one"))
    await eventually(lambda: devices_of(api, "one") == ["a/gpu-0"])
    await settle()
    assert node_of(api, "p") == ""
    await report(client, "one", "gpu-0", broken="True")
    await eventually(lambda: "claim one binding failed" in unscheduled_because(api, "p"))
    await eventually(lambda: devices_of(api, "one") == [], step_s=0.1)
    await eventually(lambda: devices_of(api, "one") == ["a/gpu-0"], step_s=0.1)
    await report(client, "one", "gpu-0", attached="True")
    await eventually(lambda: node_of(api, "p") == "a", step_s=0.1)


async def test_all_pods_that_share_a_claim_wait_for_its_driver(api, client, run, eventually, settle):
    await add_class(client)
    await add_gpus(client, "a", "gpu-0", bindingConditions=["attached"], bindingFailureConditions=["broken"])
    await add_claim(client, "one")
    run()
    names = ("p", "q", "r")
    for name in names:
        await client.create("pods", user(name, "one"))
    await eventually(lambda: len(api.one("resourceclaims", "one")["status"].get("reservedFor") or ()) == 3, step_s=0.1)
    for status in ("False", "Unknown", "True"):
        await report(client, "one", "gpu-0", attached=status)
        await settle()
    await eventually(lambda: all(node_of(api, name) == "a" for name in names))


async def test_an_allocation_is_given_up_if_the_driver_does_not_prepare_the_device(api, client, run, clock, eventually):
    await add_class(client)
    await add_gpus(client, "a", "gpu-0", bindingConditions=["attached"], bindingFailureConditions=["broken"])
    await add_claim(client, "one")
    run(config=parse_config(configuration(bindingTimeout="30s")))
    await client.create("pods", user("p", "one"))
    await eventually(lambda: devices_of(api, "one"))
    clock.advance(31)
    await eventually(
        lambda: unscheduled_because(api, "p") == 'running PreBind plugin "DynamicResources": claim one binding timeout'
    )
    await eventually(lambda: devices_of(api, "one") == [], step_s=0.1)


async def test_an_unused_allocation_elsewhere_is_given_up(api, client, run, eventually):
    await add_class(client)
    await add_gpus(client, "a", "gpu-0")
    await add_gpus(client, "b", "gpu-0")
    await add_claim(client, "one")
    run()
    await client.create("pods", user("p", "one"))
    await eventually(lambda: node_of(api, "p"))
    first, second = ("a", "b") if node_of(api, "p") == "a" else ("b", "a")
    await client.patch_status(CLAIMS, "one", {"status": {"reservedFor": None}}, "default", patch_type="merge")
    await client.patch("nodes", first, {"spec": {"unschedulable": True}})
    await client.create("pods", user("q", "one"))
    await eventually(lambda: node_of(api, "q") == second, step_s=0.1)


async def test_of_two_schedulers_one_allocates_a_claim(api, client, run, eventually):
    await add_class(client)
    for node in ("a", "b"):
        await add_gpus(client, node, "gpu-0")
    await add_claim(client, "one")
    for scheduler in ("first", "second"):
        run(config=SchedulerConfig((ProfileConfig(scheduler),), seed=len(scheduler)))
        await client.create("pods", user(scheduler, "one", schedulerName=scheduler))
    await eventually(lambda: node_of(api, "first") and node_of(api, "second"), step_s=0.1)
    assert f"{node_of(api, 'first')}/gpu-0" == f"{node_of(api, 'second')}/gpu-0" == devices_of(api, "one")[0]
    assert len(api.one("resourceclaims", "one")["status"]["reservedFor"]) == 2


async def test_a_claim_that_is_deleted_keeps_its_pod_waiting_until_it_exists_again(
    api, client, run, eventually, settle
):
    await add_class(client)
    await add_node(client, "a")
    await add_claim(client, "one")
    run()
    await client.create("pods", user("p", "one"))
    await eventually(lambda: unscheduled_because(api, "p"))
    await client.delete(CLAIMS, "one", "default")
    await add_gpus(client, "b", "gpu-0")
    await eventually(lambda: "could not find ResourceClaim" in unscheduled_because(api, "p"), step_s=0.1)
    await add_claim(client, "one")
    await eventually(lambda: node_of(api, "p") == "b", step_s=0.1)


async def test_alternatives_that_a_request_names_first_are_preferred(api, client, run, eventually):
    for name in ("gpu", "old"):
        rule = f'device.attributes["gpu.example.com"].model == "{name}"'
        await client.create(
            CLASSES, {"metadata": {"name": name}, "spec": {"selectors": [{"cel": {"expression": rule}}]}}
        )
    for node, model in (("a", "old"), ("b", "gpu"), ("c", "old")):
        await add_gpus(client, node, "gpu-0", attributes={"model": {"string": model}})
    either = [{"name": name, "deviceClassName": name} for name in ("gpu", "old")]
    spec = {"devices": {"requests": [{"name": "any", "firstAvailable": either}]}}
    for name in ("one", "two"):
        await client.create(CLAIMS, {"metadata": {"name": name, "namespace": "default"}, "spec": spec})
    run()
    await client.create("pods", user("p", "one"))
    await eventually(lambda: node_of(api, "p") == "b")
    await client.create("pods", user("q", "two"))
    await eventually(lambda: node_of(api, "q") in ("a", "c"))


async def test_a_claim_for_extended_resources_is_replaced_if_the_binding_fails(api, client, run, eventually):
    await add_class(client)
    await add_gpus(client, "a", "gpu-0")
    api.fail("/binding", StatusError(409, "Conflict", "not now"))
    run()
    wanted = pod_with_cpu("p")
    wanted["spec"]["containers"][0]["resources"] = {"limits": {"deviceclass.resource.kubernetes.io/gpu": "1"}}
    await client.create("pods", wanted)
    await eventually(lambda: node_of(api, "p") == "a", step_s=0.1)
    (claim,) = api.all("resourceclaims")
    assert (
        api.one("pods", "p")["status"]["extendedResourceClaimStatus"]["resourceClaimName"] == claim["metadata"]["name"]
    )


async def test_nodes_with_a_device_plugin_need_no_claim_for_an_extended_resource(api, client, run, eventually):
    await add_class(client, extendedResourceName="example.com/gpu")
    resources = {"cpu": "1", "memory": "1Gi", "pods": "10", "example.com/gpu": "1"}
    await client.create(
        "nodes", {"metadata": {"name": "a"}, "status": {"allocatable": resources, "capacity": resources}}
    )
    await client.patch("nodes", "a", {"spec": {"taints": None}})
    run()
    for name in ("p", "q"):
        wanted = pod_with_cpu(name)
        wanted["spec"]["containers"][0]["resources"] = {"limits": {"example.com/gpu": "1"}}
        await client.create("pods", wanted)
    await eventually(lambda: node_of(api, "p") == "a")
    await eventually(lambda: "1 Insufficient example.com/gpu" in unscheduled_because(api, "q"))
    assert api.all("resourceclaims") == []


async def test_preemption_gets_no_devices(api, client, run, eventually):
    await add_class(client)
    await add_gpus(client, "a", "gpu-0")
    for name in ("one", "other"):
        await add_claim(client, name)
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "high"}, "value": 9})
    run()
    await client.create("pods", user("low", "one"))
    await eventually(lambda: node_of(api, "low"))
    await client.create("pods", user("high", "other", priorityClassName="high"))
    await eventually(lambda: "1 Preemption is not helpful for scheduling" in unscheduled_because(api, "high"))
    assert "deletionTimestamp" not in api.one("pods", "low")["metadata"]


async def test_pods_without_claims_need_no_server_that_knows_devices(api, client, run, eventually):
    api.fail("/apis/resource.k8s.io", StatusError(404, "NotFound", "an older server"), times=100)
    await add_node(client, "a")
    run()
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: node_of(api, "p") == "a")
