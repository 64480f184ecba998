"""The limits that the kubelet gives to the containers of a pod with pod-level resources."""

from __future__ import annotations

import pytest

from apiserver.nodes.pods import limits_of
from apiserver.nodes.runtime import Limits
from tests.apiserver.nodes.pods.pod_simulation import PodSimulation, shop_pod
from tests.apiserver.nodes.pods.test_machine import app_container

pytestmark = pytest.mark.usefixtures("default_version")


def test_the_limits_of_a_pod_apply_to_containers_without_limits():
    shared = {"limits": {"cpu": "2", "memory": "1Gi"}, "requests": {"cpu": "1", "memory": "1Gi"}}
    own = app_container("small", resources={"limits": {"cpu": "500m"}})
    sim = PodSimulation(shop_pod(app_container("web"), own, resources=shared))
    assert [
        limits_of(sim.state_machine.size.allocated_resources(tracker))
        for tracker in sim.state_machine.trackers.values()
    ] == [
        Limits(2000, 2000, 1 << 30, 1 << 30),
        Limits(500, 500, 1 << 30, 1 << 30),
    ]
    assert "pod" not in sim.status["containerStatuses"][0]["resources"]
    assert sim.status["allocatedResources"] == shared["requests"]
    larger = {**shared, "limits": {"cpu": "3", "memory": "1Gi"}}
    sim.state_machine.update({**sim.state_machine.pod, "spec": {**sim.state_machine.pod["spec"], "resources": larger}})
    sim.settle()
    assert sim.verbs("resize") == ["resize web", "resize small"]
    sim.restart_kubelet()
    sim.settle()
    assert sim.verbs("resize") == []
