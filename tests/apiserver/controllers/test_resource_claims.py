"""ResourceClaims of pods: made from templates, reserved, and freed. The test allocates devices as the scheduler does."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from apiserver.client import Client, ServerUnreachableError, Transport, TransportResponse
from apiserver.controllers import ControllerManager
from tests.apiserver.controllers.claims import CLAIMS, DEVICES, add_claim, add_template, allocate
from tests.apiserver.controllers.conftest import cancel
from tests.apiserver.transports import PassingTransport
from tests.helpers.repetitions import integration_after

CONTROLLER = "resourceclaim-controller"
FROM_TEMPLATE = {"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "one-gpu"}]}
SHARED = {"resourceClaims": [{"name": "gpu", "resourceClaimName": "shared"}]}


async def claims(world) -> dict[str, dict]:
    """Returns all claims by name."""
    return {claim["metadata"]["name"]: claim for claim in await world.all(CLAIMS)}


async def users_of(world, claim_name: str) -> list[str] | None:
    """Returns the pods that the claim is reserved for, or None if no device is allocated."""
    status = (await world.one(CLAIMS, claim_name)).get("status") or {}
    return [user["name"] for user in status.get("reservedFor") or ()] if status.get("allocation") else None


async def test_a_pod_gets_a_claim_from_its_template(world):
    await world.run(CONTROLLER)
    await add_template(world)
    await world.add_pod("train", ready=False, **FROM_TEMPLATE)
    await world.settle()
    [(name, claim)] = (await claims(world)).items()
    pod = await world.one("pods", "train")
    assert name.startswith("train-gpu-") and claim["spec"]["devices"]["requests"][0]["name"] == "gpu"
    assert claim["metadata"]["labels"] == {"team": "a"}
    assert claim["metadata"]["annotations"] == {"resource.kubernetes.io/pod-claim-name": "gpu"}
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "train", "uid": pod["metadata"]["uid"], "controller": True}
    assert claim["metadata"]["ownerReferences"] == [owner]
    assert pod["status"]["resourceClaimStatuses"] == [{"name": "gpu", "resourceClaimName": name}]


async def test_both_names_remain_visible_in_the_name_of_a_long_claim(world):
    await world.run(CONTROLLER)
    await add_template(world)
    claim = {"name": "c" * 30, "resourceClaimTemplateName": "one-gpu"}
    await world.add_pod("p" * 60, ready=False, resourceClaims=[claim])
    await world.settle()
    [name] = await claims(world)
    assert name[:-5] == "p" * 37 + "-" + "c" * 18


async def test_a_missing_template_is_reported_until_it_is_there(world):
    await world.run(CONTROLLER)
    await world.add_pod("train", ready=False, **FROM_TEMPLATE)
    await world.settle()
    why = 'resource claim template "one-gpu": resourceclaimtemplate.resource.k8s.io "one-gpu" not found'
    assert ("FailedResourceClaimCreation", f"PodResourceClaim gpu: {why}") in await world.events()
    await add_template(world)
    await world.settle()
    assert len(await claims(world)) == 1


async def test_a_deleted_claim_is_made_again_while_the_pod_waits(world):
    await world.run(CONTROLLER)
    await add_template(world)
    await world.add_pod("train", ready=False, **FROM_TEMPLATE)
    await world.settle()
    [first] = await claims(world)
    await world.client.delete(CLAIMS, first, "default")
    await world.settle()
    [second] = await claims(world)
    assert first != second
    noted = (await world.one("pods", "train"))["status"]["resourceClaimStatuses"]
    assert noted == [{"name": "gpu", "resourceClaimName": second}]


async def test_a_finished_job_frees_its_devices(world):
    await world.run(CONTROLLER, "job-controller")
    await add_template(world)
    pod = {"containers": [{"name": "c", "image": "i"}], "restartPolicy": "Never", **FROM_TEMPLATE}
    job = {"metadata": {"name": "train", "namespace": "default"}, "spec": {"template": {"spec": pod}}}
    await world.client.create("batch/v1/jobs", job)
    await world.settle()
    [pod_name], [claim_name] = await world.pods(), await claims(world)
    await allocate(world, claim_name, pod_name)
    await world.settle()
    assert await users_of(world, claim_name) == [pod_name]
    await world.finish(pod_name)
    await world.settle()
    assert await claims(world) == {} and list(await world.pods()) == [pod_name]


async def test_each_pod_of_a_stateful_set_gets_a_new_claim_after_it_was_replaced(world):
    await world.run(CONTROLLER, "statefulset-controller", "garbage-collector-controller")
    await add_template(world)
    template = {
        "metadata": {"labels": {"app": "db"}},
        "spec": {"containers": [{"name": "c", "image": "i"}], **FROM_TEMPLATE},
    }
    spec = {
        "replicas": 2,
        "podManagementPolicy": "Parallel",
        "serviceName": "db",
        "selector": {"matchLabels": {"app": "db"}},
        "template": template,
    }
    await world.client.create(
        "apps/v1/statefulsets", {"metadata": {"name": "db", "namespace": "default"}, "spec": spec}
    )
    await world.settle()
    first = sorted(await claims(world))
    assert [name.rpartition("-")[0] for name in first] == ["db-0-gpu", "db-1-gpu"]
    await allocate(world, first[0], "db-0")
    await world.client.delete("pods", "db-0", "default", grace_period_s=0)
    await world.settle()
    second = sorted(await claims(world))
    assert [name.rpartition("-")[0] for name in second] == ["db-0-gpu", "db-1-gpu"]
    assert second[0] != first[0] and second[1] == first[1]


async def test_a_shared_claim_is_free_after_its_last_user(world):
    await world.run(CONTROLLER)
    await add_claim(world, "shared")
    for name in ("a", "b"):
        await world.add_pod(name, nodeName="node-0", **SHARED)
    await allocate(world, "shared", "a", "b")
    await world.finish("a")
    await world.settle()
    assert await users_of(world, "shared") == ["b"]
    await world.client.delete("pods", "b", "default", grace_period_s=0)
    await world.settle()
    assert await users_of(world, "shared") is None
    assert "finalizers" not in (await world.one(CLAIMS, "shared"))["metadata"]


async def test_a_deleted_claim_stays_until_no_pod_uses_it(world):
    await world.run(CONTROLLER)
    await add_claim(world, "shared")
    await world.add_pod("a", nodeName="node-0", **SHARED)
    await allocate(world, "shared", "a")
    await world.client.delete(CLAIMS, "shared", "default")
    await world.settle()
    assert await users_of(world, "shared") == ["a"]
    await world.finish("a")
    await world.settle()
    assert await claims(world) == {}


async def test_an_allocated_claim_is_reserved_for_pods_that_were_bound_by_hand(world):
    await world.run(CONTROLLER)
    await add_claim(world, "shared")
    await world.add_pod("a", nodeName="node-0", **SHARED)
    await allocate(world, "shared", "a")
    await world.add_pod("by-hand", nodeName="node-0", **SHARED)
    await world.settle()
    assert await users_of(world, "shared") == ["a", "by-hand"]


async def test_the_claim_for_extended_resources_is_deleted_with_its_pod(world):
    await world.run(CONTROLLER)
    container = {"name": "c", "image": "i", "resources": {"limits": {"example.com/gpu": "1"}}}
    await world.add_pod("train", nodeName="node-0", containers=[container])
    pod = await world.one("pods", "train")
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "train", "uid": pod["metadata"]["uid"], "controller": True}
    metadata = {
        "name": "train-extended-resources-x",
        "namespace": "default",
        "annotations": {"resource.kubernetes.io/extended-resource-claim": "true"},
        "ownerReferences": [owner],
    }
    await world.client.create(CLAIMS, {"metadata": metadata, "spec": {"devices": DEVICES}})
    await allocate(world, metadata["name"], "train")
    mapping = {"containerName": "c", "requestName": "gpu", "resourceName": "example.com/gpu"}
    noted = {"resourceClaimName": metadata["name"], "requestMappings": [mapping]}
    await world.set_status("train", {"extendedResourceClaimStatus": noted})
    await world.settle()
    assert await users_of(world, metadata["name"]) == ["train"]
    await world.finish("train")
    await world.settle()
    assert await claims(world) == {}


class CrashingTransport(PassingTransport):
    """Drops the response to one write and rejects all later ones, as if the server had crashed there."""

    def __init__(self, transport: Transport, writes: int) -> None:
        super().__init__(transport)
        self._left = writes

    async def request(self, method: str, path: str, **request: Any) -> TransportResponse:
        if method == "GET":
            return await super().request(method, path, **request)
        self._left -= 1
        response = await super().request(method, path, **request) if self._left >= 0 else None
        if self._left <= 0 or response is None:
            raise ServerUnreachableError("the connection was lost")
        return response


@pytest.mark.parametrize("writes", integration_after(2, range(1, 7)))
async def test_a_controller_that_crashes_at_any_write_leaves_one_claim_for_each_pod(world, writes):
    await add_template(world)
    names = ["a", "b", "c"]
    for name in names:
        await world.add_pod(name, ready=False, **FROM_TEMPLATE)
    client = Client(CrashingTransport(world.client.transport, writes), clock=world.clock)
    first = asyncio.create_task(ControllerManager(client, world.clock, [CONTROLLER]).run())
    await world.turn(300)
    await cancel([first])
    await world.run(CONTROLLER)
    await world.settle()
    noted = [(await world.one("pods", name))["status"]["resourceClaimStatuses"] for name in names]
    assert sorted(entry["resourceClaimName"] for [entry] in noted) == sorted(await claims(world))
