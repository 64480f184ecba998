"""Which devices a node reaches, and in which order: pools, generations, node selection, taints."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.scheduler.dra.device_errors import DeviceAllocationError
from tests.apiserver.scheduler.devices.cluster import Cluster, Object, claim, device, pool, request

pytestmark = pytest.mark.usefixtures("default_version")

REJECTED = "cannot allocate all claims"


def slice_of(number: int, *devices: Object | str, **fields: Any) -> Object:
    """Builds one of several slices of the pool "a"."""
    made = pool(*devices, **fields)
    return {**made, "metadata": {"name": f"slice-{number}"}}


def zone(name: str) -> Object:
    rule = {"key": "zone", "operator": "In", "values": [name]}
    return {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}


def test_pools_and_slices_are_tried_by_name():
    cluster = Cluster(
        pool("3", name="b"),
        slice_of(2, "2", resourceSliceCount=2),
        slice_of(1, "1", resourceSliceCount=2),
        pool("0", name="z", driver="a.example.com"),
        classes=({"metadata": {"name": "any"}, "spec": {}},),
    )
    assert cluster.names(claim(request("r", 4, deviceClassName="any"))) == ["0", "1", "2", "3"]


def test_pools_whose_devices_have_binding_conditions_come_last():
    waits = device("waits", bindingConditions=["attached"], bindingFailureConditions=["failed"])
    assert Cluster(pool(waits, name="a"), pool("b", name="b")).names(claim(request("r", 2))) == ["b", "waits"]


def test_a_node_reaches_its_own_devices_and_those_of_the_network():
    local = pool("local")
    everywhere = pool("everywhere", name="b", node="", allNodes=True)
    in_zone = pool("in-zone", name="c", node="", nodeSelector=zone("x"))
    apart = [device("on-a", nodeName="a"), device("in-x", nodeSelector=zone("x")), device("all", allNodes=True)]
    each = pool(*apart, name="d", node="", perDeviceNodeSelection=True)
    cluster = Cluster(local, everywhere, in_zone, each)

    def reach(node: str, **labels: str) -> list[str]:
        wanted = claim(request("r", 0))
        found = cluster.names(wanted, node=node, **labels)
        cluster.in_use.remove(wanted["metadata"]["uid"])
        return found

    assert reach("a") == ["local", "everywhere", "on-a", "all"]
    assert reach("b", zone="x") == ["everywhere", "in-zone", "in-x", "all"]
    assert reach("b", zone="y") == ["everywhere", "all"]


def test_only_the_newest_generation_counts():
    cluster = Cluster(slice_of(1, "old"), slice_of(2, "new", generation=2))
    assert cluster.names(claim(request("r", 0))) == ["new"]


def test_devices_that_a_newer_generation_moved_to_another_node_are_gone():
    cluster = Cluster(slice_of(1, "old", resourceSliceCount=2), slice_of(2, "new", generation=2, node="b"))
    assert cluster.names(claim(request())) == REJECTED
    assert cluster.names(claim(request("r", 0))) == REJECTED


def test_nothing_is_allocated_from_a_pool_whose_slices_are_missing():
    cluster = Cluster(slice_of(1, "a", resourceSliceCount=2))
    assert cluster.names(claim(request())) == REJECTED
    pattern = "^claim default/c, request r: asks for all devices, but resource pool gpu.example.com/a is currently being updated$"
    with pytest.raises(DeviceAllocationError, match=pattern):
        cluster.find(claim(request("r", 0)))
    cluster.inventory.set_slice(slice_of(2, "b", resourceSliceCount=2, node="b"))
    assert cluster.names(claim(request("r", 0))) == ["a"]


def test_an_invalid_pool_is_named_only_if_nothing_else_fits():
    cluster = Cluster(pool("x", "x", name="broken"), pool("b", name="good"))
    assert cluster.names(claim(request())) == ["b"]
    assert cluster.names(claim(request())) == "invalid resource pools were encountered"


def test_changes_of_slices_take_effect_at_once():
    cluster = Cluster(pool("a"))
    assert cluster.names(claim(request("r", 2))) == REJECTED
    cluster.inventory.set_slice(pool("a", "b"))
    assert cluster.names(claim(request("r", 2))) == ["a", "b"]
    cluster.inventory.remove_slice("gpu.example.com-a")
    assert cluster.names(claim(request("r", 1, adminAccess=True))) == REJECTED


@pytest.mark.parametrize(("effect", "found"), [("NoSchedule", ["b"]), ("NoExecute", ["b"]), ("None", ["a"])])
def test_taints_keep_devices_from_claims_that_do_not_tolerate_them(effect: str, found: list[str]):
    taint = {"key": "broken", "value": "fan", "effect": effect}
    slices = pool(device("a", taints=[taint]), "b")
    assert Cluster(slices).names(claim(request())) == found
    assert Cluster(slices).names(claim(request(tolerations=[{"key": "broken", "operator": "Exists"}]))) == ["a"]


def test_rules_taint_devices_until_they_are_removed():
    cluster = Cluster(pool("a", "b"))
    rule = {"deviceSelector": {"device": "a"}, "taint": {"key": "broken", "effect": "NoExecute"}}
    cluster.inventory.set_rule({"metadata": {"name": "rule"}, "spec": rule})
    assert cluster.names(claim(request("r", 2))) == REJECTED
    assert cluster.names(claim(request())) == ["b"]
    cluster.inventory.remove_rule("rule")
    assert cluster.names(claim(request())) == ["a"]
