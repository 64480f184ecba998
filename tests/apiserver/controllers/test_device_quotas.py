"""ResourceQuotas count devices: those of ResourceClaims, and extended resources that a DeviceClass provides."""

from __future__ import annotations

import pytest

from tests.apiserver.controllers.claims import CLAIMS
from tests.apiserver.controllers.test_quotas import add_quota, has_used, pod_with_resources, rejection

CLASSES = "resource.k8s.io/v1/deviceclasses"
GPUS = "gpu.example.com.deviceclass.resource.k8s.io/devices"
EXTENDED = "requests.example.com/gpu"


def claim(name: str, *requests: dict, **metadata) -> dict:
    """Builds a ResourceClaim. Each of `requests` is the content of `exactly`, or a list of alternatives."""
    named = [
        {"name": f"r-{i}", "firstAvailable": [{"name": f"a-{j}", **each} for j, each in enumerate(request)]}
        if isinstance(request, list)
        else {"name": f"r-{i}", "exactly": request}
        for i, request in enumerate(requests)
    ]
    return {
        "metadata": {"name": name, "namespace": "default", **metadata},
        "spec": {"devices": {"requests": named}},
    }


def of_class(name: str = "gpu.example.com", **fields) -> dict:
    return {"deviceClassName": name, **fields}


async def add_class(world, name: str = "gpu.example.com", **spec: str) -> None:
    await world.client.create(CLASSES, {"metadata": {"name": name}, "spec": spec})


async def test_a_quota_rejects_the_ninth_gpu(world):
    await world.run("resourcequota-controller")
    await add_quota(world, {GPUS: "8"})
    for name in ("a", "b"):
        await world.client.create(CLAIMS, claim(name, of_class(count=4)))
    assert await rejection(world, CLAIMS, claim("c", of_class(count=1))) == (
        'resourceclaims.resource.k8s.io "c" is forbidden: '
        f"exceeded quota: q, requested: {GPUS}=1, used: {GPUS}=8, limited: {GPUS}=8"
    )
    await world.client.delete(CLAIMS, "a", "default")
    await world.until(lambda: has_used(world, **{GPUS: "4"}), step_s=0.02)
    await world.client.create(CLAIMS, claim("c", of_class(count=1)))


@pytest.mark.parametrize(
    ("requests", "used"),
    [
        ([of_class()], "1"),
        ([of_class(), of_class(count=2), of_class("other")], "3"),
        ([of_class(allocationMode="All")], "32"),
        ([[of_class(count=1), of_class("other", count=9), of_class(count=2)]], "2"),
    ],
    ids=["one", "sum", "all", "the most of the alternatives"],
)
async def test_a_claim_uses_as_many_devices_as_it_may_get(world, requests, used):
    await world.run("resourcequota-controller")
    await add_quota(world, {GPUS: "100", "count/resourceclaims.resource.k8s.io": "1"})
    await world.client.create(CLAIMS, claim("c", *requests))
    assert await has_used(world, **{GPUS: used, "count/resourceclaims.resource.k8s.io": "1"})


async def test_pods_and_claims_share_the_quota_of_an_extended_resource(world):
    await world.run("resourcequota-controller")
    await add_class(world, extendedResourceName="example.com/gpu")
    await add_quota(world, {EXTENDED: "3"})
    amounts = {"example.com/gpu": "1"}
    await world.client.create("pods", pod_with_resources("p", resources={"requests": amounts, "limits": amounts}))
    await world.client.create(CLAIMS, claim("a", of_class(count=2)))
    assert f"requested: {EXTENDED}=1, used: {EXTENDED}=3" in await rejection(world, CLAIMS, claim("b", of_class()))
    await world.client.delete(CLAIMS, "a", "default")
    await world.until(lambda: has_used(world, **{EXTENDED: "1"}), step_s=0.02)


async def test_the_claim_that_the_scheduler_makes_for_a_pod_is_not_counted_again(world):
    await world.run("resourcequota-controller")
    await add_class(world, extendedResourceName="example.com/gpu")
    await add_quota(world, {EXTENDED: "2"})
    amounts = {"example.com/gpu": "2"}
    created = await world.client.create(
        "pods", pod_with_resources("p", resources={"requests": amounts, "limits": amounts})
    )
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": created["metadata"]["uid"], "controller": True}
    metadata = {
        "annotations": {"resource.kubernetes.io/extended-resource-claim": "true"},
        "ownerReferences": [owner],
    }
    await world.client.create(CLAIMS, claim("made", of_class(count=2), **metadata))
    assert await has_used(world, **{EXTENDED: "2"})
    assert "exceeded quota" in await rejection(world, CLAIMS, claim("second", of_class(count=2), **metadata))
