"""The requests of the claim that a pod gets for its extended resources."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.scheduler import PodInfo
from apiserver.scheduler.dra.extended_resources import extended_requests
from tests.helpers import builders

GPU = "example.com/gpu"


def gpu_container(name: str, count: int, **more: Any) -> dict[str, Any]:
    return builders.container(name, resources={"requests": {"cpu": "1", GPU: str(count)}}, **more)


@pytest.mark.parametrize(
    ("inits", "mains", "requests", "mappings"),
    [
        ([], [gpu_container("a", 2), gpu_container("b", 1)], {"0-1": 2, "1-1": 1}, {("a", "0-1"), ("b", "1-1")}),
        ([gpu_container("i", 1)], [gpu_container("a", 2)], {"1-1": 2}, {("i", "1-1"), ("a", "1-1")}),
        ([gpu_container("i", 3)], [gpu_container("a", 2)], {"0-1": 1, "1-1": 2}, {("i", "0-1"), ("i", "1-1"), ("a", "1-1")}),
        ([gpu_container("i", 1), gpu_container("j", 4)], [], {"1-1": 4}, {("i", "1-1"), ("j", "1-1")}),
        ([gpu_container("s", 1, restartPolicy="Always"), gpu_container("i", 1)], [],
         {"0-1": 1, "1-1": 1}, {("s", "0-1"), ("i", "1-1")}),
    ],
    ids=["each container", "init container uses others' devices", "and needs more", "one after the other", "sidecar"],
)  # fmt: skip
def test_init_containers_share_devices_with_later_ones(inits: Any, mains: Any, requests: Any, mappings: Any):
    pod = {"metadata": {"name": "p"}, "spec": {"initContainers": inits, "containers": mains}}
    found = extended_requests(PodInfo(pod), {GPU: "gpu"})
    prefix = "container-"
    assert {each["name"]: each["exactly"]["count"] for each in found.requests} == {
        f"{prefix}{key.replace('-', '-request-')}": count for key, count in requests.items()
    }
    assert {(each["containerName"], each["requestName"]) for each in found.mappings} == {
        (name, f"{prefix}{key.replace('-', '-request-')}") for name, key in mappings
    }
