"""The extended resources that a client writes to the status of a simulated Node."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster
from tests.helpers.builders import container, pod

pytestmark = pytest.mark.kube(nodes=1, time="manual")

GPU = "example.com/gpu"


def write_gpus(kube: LocalCluster, **quantities: str | None) -> str | None:
    """Writes the GPUs in these fields of the status, and returns the allocatable GPUs afterward."""
    kube.set_status("node/node-0", {field: {GPU: quantity} for field, quantity in quantities.items()})
    kube.settle()
    return kube.get("node/node-0")["status"]["allocatable"].get(GPU)


def test_allocatable_follows_the_capacity(kube: LocalCluster):
    kube.apply(pod(containers=[container(resources={"limits": {GPU: "1"}})]))
    assert write_gpus(kube, capacity="4") == "4"
    kube.wait("pod/p", "Ready")
    assert write_gpus(kube, capacity="8") == "8"
    assert write_gpus(kube, capacity=None) is None


def test_a_value_that_a_test_has_set_stays(kube: LocalCluster):
    assert write_gpus(kube, capacity="4", allocatable="3") == "3"
    assert write_gpus(kube, allocatable="2") == "2"
    kube.restore(kube.snapshot())
    kube.advance(minutes=6)
    assert kube.get("node/node-0")["status"]["allocatable"][GPU] == "2"


def test_a_failed_node_follows_the_capacity_when_it_recovers(kube: LocalCluster):
    kube.node("node-0").fail()
    assert write_gpus(kube, capacity="4") is None
    kube.node("node-0").recover()
    kube.settle()
    assert kube.get("node/node-0")["status"]["allocatable"][GPU] == "4"
