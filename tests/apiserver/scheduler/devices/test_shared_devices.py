"""Devices that are divided: partitions that use the counters of a pool, and devices whose capacity several claims consume."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.scheduler.dra.device_errors import DeviceAllocationError
from tests.apiserver.scheduler.devices.cluster import Cluster, Object, claim, device, pool, request

pytestmark = pytest.mark.usefixtures("default_version")

REJECTED = "cannot allocate all claims"


def partition(name: str, size: str, **fields: Any) -> Object:
    """Builds a partition of a GPU with 80Gi."""
    used = {"counterSet": "gpu-0", "counters": {"memory": {"value": size}}}
    return device(name, consumesCounters=[used], **fields)


def partitions(*devices: Object, counters_on: str = "a") -> list[Object]:
    """Builds a pool with a slice for devices and one for their counters."""
    counters = [{"name": "gpu-0", "counters": {"memory": {"value": "80Gi"}}}]
    second = pool(node=counters_on, resourceSliceCount=2, sharedCounters=counters)
    return [pool(*devices, resourceSliceCount=2), {**second, "metadata": {"name": "counters"}}]


def wants(memory: str, **fields: Any) -> Object:
    return claim(request(capacity={"requests": {"memory": memory}}, **fields))


def consumed(cluster: Cluster, wanted: Object) -> str:
    """Returns how much memory the claim consumes, or why it does not fit."""
    found = cluster.allocate(wanted)
    return found if isinstance(found, str) else found[0]["devices"]["results"][0]["consumedCapacity"]["memory"]


def shared(memory: str, **policy: Any) -> Object:
    """Builds a slice with one device that several claims may use."""
    capacity = {"value": memory, **({"requestPolicy": policy} if policy else {})}
    return pool(device("gpu", allowMultipleAllocations=True, capacity={"memory": capacity}))


# ---- partitions ----


@pytest.mark.parametrize("counters_on", ["a", "b"])
def test_partitions_are_allocated_while_the_counters_suffice(counters_on: str):
    devices = [partition("whole", "80Gi"), partition("half-0", "40Gi"), partition("half-1", "40Gi")]
    cluster = Cluster(*partitions(*devices, counters_on=counters_on))
    half = 'device.driver == "gpu.example.com"'
    assert cluster.names(claim(request("r", 2, half))) == ["half-0", "half-1"]
    assert cluster.names(claim(request())) == REJECTED


def test_counters_are_free_again_with_the_device():
    cluster = Cluster(*partitions(partition("whole", "80Gi"), partition("half", "40Gi")))
    first = claim(request())
    assert cluster.names(first) == ["whole"]
    assert cluster.names(claim(request())) == REJECTED
    cluster.in_use.remove(first["metadata"]["uid"])
    assert cluster.names(claim(request())) == ["whole"]


def test_nothing_uses_counters_of_a_pool_that_has_less_than_is_in_use():
    other = device("other", consumesCounters=[{"counterSet": "gpu-0", "counters": {"slots": {"value": "1"}}}])
    devices, counters = partitions(partition("whole", "80Gi"), other)
    sizes = counters["spec"]["sharedCounters"][0]["counters"]
    sizes["slots"] = {"value": "1"}
    cluster = Cluster(devices, counters)
    assert cluster.names(claim(request())) == ["whole"]
    less = {"name": "gpu-0", "counters": {**sizes, "memory": {"value": "40Gi"}}}
    cluster.inventory.set_slice({**counters, "spec": {**counters["spec"], "sharedCounters": [less]}})
    assert cluster.names(claim(request())) == REJECTED


def test_a_pool_with_unknown_counters_is_invalid():
    wrong = {"counterSet": "gpu-1", "counters": {}}
    cluster = Cluster(*partitions(device("a", consumesCounters=[wrong])))
    assert cluster.names(claim(request())) == "invalid resource pools were encountered"


def test_a_shared_partition_uses_the_counters_once():
    devices = [partition("shared", "60Gi", memory="60Gi", allowMultipleAllocations=True), partition("small", "20Gi")]
    cluster = Cluster(*partitions(*devices))
    assert cluster.names(wants("30Gi")) == ["shared"]
    assert cluster.names(wants("30Gi")) == ["shared"]
    assert cluster.names(claim(request())) == ["small"]


def test_a_shared_partition_without_capacity_uses_the_counters_once():
    cluster = Cluster(*partitions(partition("shared", "80Gi", allowMultipleAllocations=True)))
    assert [cluster.names(claim(request())) for _ in range(2)] == [["shared"], ["shared"]]


def test_a_partition_that_the_search_gives_up_leaves_its_counters_free():
    devices = [partition("whole", "80Gi", allowMultipleAllocations=True), partition("half-0", "40Gi")]
    cluster = Cluster(*partitions(*devices, partition("half-1", "40Gi")))
    assert cluster.names(claim(request("r", 2))) == ["half-0", "half-1"]


# ---- capacity ----


def test_claims_share_a_device_until_its_capacity_is_consumed():
    cluster = Cluster(shared("80Gi"))
    [first] = cluster.allocate(wants("50Gi"))
    [second] = cluster.allocate(wants("30Gi"))
    results = [allocation["devices"]["results"][0] for allocation in (first, second)]
    assert [each["consumedCapacity"] for each in results] == [{"memory": "50Gi"}, {"memory": "30Gi"}]
    assert results[0]["shareID"] != results[1]["shareID"]
    assert cluster.allocate(wants("1")) == REJECTED


def test_requests_of_one_pod_share_a_device_too():
    requests = [request(name, capacity={"requests": {"memory": "40Gi"}}) for name in "abc"]
    assert Cluster(shared("80Gi")).names(claim(*requests)) == REJECTED
    assert Cluster(shared("80Gi")).names(claim(*requests[:2])) == ["gpu", "gpu"]


def test_a_device_without_the_requested_capacity_does_not_fit():
    cluster = Cluster(pool("none", device("small", memory="40Gi"), device("large", memory="80Gi")))
    assert cluster.names(wants("50Gi")) == ["large"]
    assert cluster.names(wants("50Gi")) == REJECTED


STEPS = {"min": "10Gi", "max": "40Gi", "step": "5Gi"}
FRACTIONS = {"min": "200m", "max": "1", "step": "100m"}


@pytest.mark.parametrize(
    ("policy", "asked", "used"),
    [
        ({}, None, "80Gi"),
        ({"default": "8Gi"}, None, "8Gi"),
        ({"default": "10Gi", "validValues": ["10Gi", "20Gi"]}, "11Gi", "20Gi"),
        ({"default": "10Gi", "validValues": ["10Gi", "20Gi"]}, "21Gi", REJECTED),
        ({"default": "10Gi", "validRange": STEPS}, "1Gi", "10Gi"),
        ({"default": "10Gi", "validRange": STEPS}, "11Gi", "15Gi"),
        ({"default": "10Gi", "validRange": STEPS}, "41Gi", REJECTED),
        ({"default": "10Gi", "validRange": {"min": "10Gi"}}, "11Gi", "11Gi"),
        ({"default": "200m", "validRange": FRACTIONS}, "250m", "300m"),
        ({"default": "200m", "validRange": FRACTIONS}, "950m", "1"),
    ],
)
def test_the_policy_of_a_capacity_rounds_requests_up(policy: Object, asked: str | None, used: str):
    wanted = claim(request()) if asked is None else wants(asked)
    assert consumed(Cluster(shared("80Gi", **policy)), wanted) == used


def test_an_amount_that_the_policy_cannot_represent_is_an_error():
    cluster = Cluster(shared("80Gi", default="1", validRange=FRACTIONS))
    error = "^claim default/c, request r: checking capacity for device gpu.example.com/a/gpu: .* not a representable milli value$"
    with pytest.raises(DeviceAllocationError, match=error):
        cluster.find(wants("250500u"))
