"""The node selector and the device configuration in `status.allocation`."""

from __future__ import annotations

from typing import Any

import pytest

from tests.apiserver.scheduler.devices.cluster import (
    Cluster,
    Object,
    claim,
    device,
    device_class,
    first_of,
    pool,
    request,
)

pytestmark = pytest.mark.usefixtures("default_version")


def config(name: str, **fields: Any) -> Object:
    return {"opaque": {"driver": "gpu.example.com", "parameters": {"name": name}}, **fields}


def configs_of(allocation: Object) -> list[tuple[str, str, list[str] | None]]:
    """Returns the source, the name and the requests of each configuration."""
    found = allocation["devices"].get("config", [])
    return [(each["source"], each["opaque"]["parameters"]["name"], each.get("requests")) for each in found]


def rule(key: str, *values: str) -> Object:
    return {"key": key, "operator": "In", "values": list(values)}


def selector(**term: list[Object]) -> Object:
    return {"nodeSelectorTerms": [term]}


HERE = selector(matchFields=[rule("metadata.name", "a")])


def test_an_allocation_repeats_what_the_driver_needs_to_know():
    toleration = {"key": "broken", "operator": "Exists"}
    conditions = {"bindingConditions": ["attached"], "bindingFailureConditions": ["failed"]}
    [allocation] = Cluster(pool(device("d", **conditions))).allocate(claim(request(tolerations=[toleration])))
    result = {"request": "r", "driver": "gpu.example.com", "pool": "a", "device": "d", "tolerations": [toleration]}
    assert allocation == {"devices": {"results": [{**result, **conditions}]}, "nodeSelector": HERE}


def test_classes_are_configured_before_the_claim_and_each_only_once():
    classes = [device_class(name, config=[config(name)]) for name in ("x", "y")]
    requests = [request(str(number), deviceClassName=name) for number, name in enumerate("xyx")]
    own = [config("all"), config("one", requests=["1"]), config("each", requests=["0", "1", "2"])]
    [allocation] = Cluster(pool("a", "b", "c"), classes=tuple(classes)).allocate(claim(*requests, config=own))
    assert configs_of(allocation) == [
        ("FromClass", "x", ["0", "2"]),
        ("FromClass", "y", ["1"]),
        ("FromClaim", "all", None),
        ("FromClaim", "one", ["1"]),
        ("FromClaim", "each", None),
    ]


def test_only_the_chosen_alternative_is_configured():
    classes = (device_class("x", config=[config("x")]), device_class("y", config=[config("y")]))
    wanted = first_of("r", request("big", 2, deviceClassName="x"), request("small", deviceClassName="y"))
    own = [config("big", requests=["r/big"]), config("small", requests=["r/small"]), config("any", requests=["r"])]
    [allocation] = Cluster(pool("a"), classes=classes).allocate(claim(wanted, config=own))
    assert configs_of(allocation) == [
        ("FromClass", "y", None),
        ("FromClaim", "small", None),
        ("FromClaim", "any", None),
    ]


def test_the_allocation_selects_the_nodes_that_reach_all_devices():
    zone, rack = rule("zone", "x", "y"), rule("rack", "1")
    everywhere = pool("everywhere", name="1", node="", allNodes=True)
    in_zone = pool("in-zone", name="2", node="", nodeSelector=selector(matchExpressions=[zone]))
    in_rack = pool("in-rack", name="3", node="", nodeSelector=selector(matchExpressions=[rack, rule("zone", "y", "x")]))
    cluster = Cluster(everywhere, in_zone, in_rack, pool("local", name="4"))
    claims = [claim(request()), claim(request("r", 2)), claim(request())]
    found = cluster.allocate(*claims, node="a", zone="x", rack="1")
    assert [each.get("nodeSelector") for each in found] == [None, selector(matchExpressions=[zone, rack]), HERE]


def test_a_device_that_binds_to_its_node_can_be_used_only_there():
    slices = pool(device("d", bindsToNode=True), node="", allNodes=True)
    assert Cluster(slices).allocate(claim(request()))[0]["nodeSelector"] == HERE


def test_a_claim_without_requests_gets_no_devices():
    assert Cluster().allocate(claim()) == [{"devices": {}}]
