"""`explain` says what each request finds on a node, and what keeps it from the other devices."""

from __future__ import annotations

import pytest

from apiserver.scheduler.dra.devices import PodDeviceRequests, explain
from tests.apiserver.scheduler.devices.cluster import Cluster, Node, Object, claim, device, first_of, pool, request

pytestmark = pytest.mark.usefixtures("default_version")

LARGE = 'device.attributes["gpu.example.com"].model == "large"'
TAINT = {"key": "broken", "effect": "NoSchedule"}


def why(cluster: Cluster, *claims: Object) -> list[str]:
    return explain(PodDeviceRequests(claims, cluster.inventory), Node("a", {}), cluster.inventory, cluster.in_use)


def test_each_obstacle_is_counted():
    models = [device(f"{model}-{number}", {"model": model}) for model in ("large", "small") for number in range(3)]
    tainted = device("tainted", {"model": "large"}, taints=[TAINT])
    cluster = Cluster(pool(*models, tainted, "unknown"))
    cluster.allocate(claim(request()))
    assert why(cluster, claim(request("gpu", 4, LARGE))) == [
        "claim default/c, request gpu: 4 devices needed, 2 of 8 fit; 3 excluded by selector #0 of the request, 1 in use, "
        "1 tainted, 1 for which a selector cannot be evaluated"
    ]


def test_constraints_say_how_many_devices_fit_together():
    cluster = Cluster(pool(*(device(f"d{number}", {"numa": number % 2}) for number in range(5)), "unknown"))
    numa = "gpu.example.com/numa"
    both = [{"matchAttribute": numa, "requests": ["r/same"]}, {"distinctAttribute": numa, "requests": ["r/different"]}]
    assert why(cluster, claim(first_of("r", request("same", 4), request("different", 3)), constraints=both)) == [
        f"claim default/c, request r/same: 4 devices needed, 5 of 6 fit; 1 excluded by the constraint for {numa}; "
        f"at most 3 with the same {numa}",
        f"claim default/c, request r/different: 3 devices needed, 5 of 6 fit; 1 excluded by the constraint for {numa}; "
        f"2 different values of {numa}",
    ]


def test_pools_that_cannot_be_used_are_named():
    cluster = Cluster(pool("x", "x", name="twice"), pool("a", name="updated", resourceSliceCount=2))
    assert why(cluster, claim(request("r", 0))) == [
        "pool gpu.example.com/twice: duplicate device name x",
        "pool gpu.example.com/updated: some of its slices are missing",
        "claim default/c, request r: all devices needed, 0 of 0 fit",
    ]
