"""Simulated nodes resize running pods, as far as they have capacity."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.errors import StatusError


@pytest.fixture
def sizes(api, client, eventually):
    """Pods on node-0, which has 4 CPUs."""

    class Pods:
        async def create(self, name: str, cpu: str, priority_class: str = "", **container: Any) -> None:
            resources = {"requests": {"cpu": cpu}}
            web = {"name": "web", "image": "nginx", "resources": resources, **container}
            spec: dict[str, Any] = {"nodeName": "node-0", "containers": [web]}
            if priority_class:
                spec["priorityClassName"] = priority_class
            await client.create("pods", {"metadata": {"name": name, "namespace": "default"}, "spec": spec})
            await eventually(lambda: api.one("pods", name)["status"]["phase"] == "Running")

        async def resize(self, name: str, cpu: str, field: str = "containers", container: str = "web") -> None:
            patch = {"spec": {field: [{"name": container, "resources": {"requests": {"cpu": cpu}}}]}}
            await client.patch("pods", name, patch, "default", subresource="resize", patch_type="strategic")
            generation = api.one("pods", name)["metadata"]["generation"]
            await eventually(lambda: api.one("pods", name)["status"]["observedGeneration"] == generation)

        def __call__(self, name: str) -> tuple[str, str, str]:
            """Returns the container's actual CPU, its allocated CPU, and why they differ from the spec."""
            status = api.one("pods", name)["status"]
            (web,) = status["containerStatuses"]
            why = [
                each.get("reason", "in progress")
                for each in status["conditions"]
                if each["type"].startswith("PodResize")
            ]
            return web["resources"]["requests"]["cpu"], web["allocatedResources"]["cpu"], "".join(why)

        def events(self, name: str) -> list[str]:
            found = [each for each in api.all("events") if each["involvedObject"]["name"] == name]
            return [f"{each['reason']}: {each['message'].partition(': {')[0]}" for each in found]

    return Pods()


async def test_a_running_pod_is_resized_without_a_restart(fleet, api, sizes, eventually):
    await fleet(1)
    await sizes.create("shop", "1")
    await sizes.resize("shop", "2")
    await eventually(lambda: sizes("shop") == ("2", "2", ""))
    status = api.one("pods", "shop")["status"]
    assert status["containerStatuses"][0]["restartCount"] == 0
    assert status["allocatedResources"] == {"cpu": "2"}
    assert {each["status"] for each in status["conditions"]} == {"True"}
    expected = ["ResizeStarted: Pod resize started", "ResizeCompleted: Pod resize completed"]
    await eventually(lambda: sizes.events("shop") == expected)


async def test_a_container_is_restarted_if_its_policy_says_so(fleet, api, sizes, eventually):
    await fleet(1)
    policy = [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]
    await sizes.create("shop", "1", resizePolicy=policy)
    await sizes.resize("shop", "2")
    await eventually(lambda: sizes("shop") == ("2", "2", ""))
    (web,) = api.one("pods", "shop")["status"]["containerStatuses"]
    assert (web["restartCount"], [*web["state"]], web["ready"]) == (1, ["running"], True)
    await eventually(lambda: "Killing: Container web resize requires restart" in sizes.events("shop"))


async def test_resizes_wait_for_capacity_and_are_done_by_priority(fleet, client, sizes, eventually):
    await fleet(1, capacity={"cpu": "4"})
    await client.create("scheduling.k8s.io/v1/priorityclasses", {"metadata": {"name": "top"}, "value": 9})
    await sizes.create("low", "1")
    await sizes.create("high", "1", "top")
    await sizes.create("other", "1")
    for name in ("low", "high"):
        await sizes.resize(name, "2500m")
        assert sizes(name) == ("1", "1", "Deferred")
    await eventually(lambda: sizes.events("low") == ["ResizeDeferred: Pod resize OutOfcpu"])
    await sizes.resize("other", "500m")
    await eventually(lambda: sizes("high") == ("2500m", "2500m", ""))
    assert sizes("low") == ("1", "1", "Deferred")
    await client.delete("pods", "high", "default")
    await eventually(lambda: sizes("low") == ("2500m", "2500m", ""))
    await sizes.resize("low", "1")
    await eventually(lambda: sizes("low") == ("1", "1", ""))


async def test_a_pod_can_be_resized_again_at_once(fleet, client, sizes, eventually):
    await fleet(1, capacity={"cpu": "4"})
    await sizes.create("other", "1")
    await sizes.create("shop", "1")
    for cpu in ("2", "3500m"):
        patch = {"spec": {"containers": [{"name": "web", "resources": {"requests": {"cpu": cpu}}}]}}
        await client.patch("pods", "shop", patch, "default", subresource="resize")
    await eventually(lambda: sizes("shop")[2] == "Deferred")


async def test_a_resize_that_overtakes_the_report_of_another_is_done(fleet, api, client, sizes, eventually):
    await fleet(1)
    await sizes.create("shop", "1")

    async def resize(cpu: str) -> None:
        patch = {"spec": {"containers": [{"name": "web", "resources": {"requests": {"cpu": cpu}}}]}}
        await client.patch("pods", "shop", patch, "default", subresource="resize")

    async def resize_unseen() -> None:
        api.fail("WATCH /api/v1/pods", StatusError(500, "InternalError", "not now"))
        api.hang_up()  # so the node sees the change after it has written the status
        await resize("3")

    api.overtake("pods/shop/status", resize_unseen)
    await resize("2")
    await eventually(lambda: sizes("shop") == ("3", "3", ""))


async def test_a_resize_continues_when_the_node_grows_or_the_fleet_restarts(fleet, client, sizes, eventually):
    await fleet(1, capacity={"cpu": "4"})
    await sizes.create("other", "1")
    await sizes.create("shop", "1")
    await sizes.resize("shop", "3500m")
    await client.patch_status("nodes", "node-0", {"status": {"allocatable": {"cpu": "8"}}})
    await eventually(lambda: sizes("shop") == ("3500m", "3500m", ""))
    await sizes.resize("shop", "7500m")
    assert sizes("shop") == ("3500m", "3500m", "Deferred")
    await fleet.end()
    await fleet(1, capacity={"cpu": "8"})
    await client.delete("pods", "other", "default")
    await eventually(lambda: sizes("shop") == ("7500m", "7500m", ""))


@pytest.mark.parametrize("foreign", [[], ["example.com/gate"]])
async def test_conditions_have_the_order_of_a_kubelet(fleet, client, sizes, foreign):
    """The expected orders are those of kubelet 1.34.3."""
    await fleet(1, capacity={"cpu": "4"})
    await sizes.create("shop", "1")
    await sizes.create("other", "1")
    for type in foreign:
        patch = {"status": {"conditions": [{"type": type, "status": "True"}]}}
        await client.patch_status("pods", "shop", patch, "default")
    await sizes.resize("shop", "3500m")

    conditions = (await client.get("pods", "shop", "default"))["status"]["conditions"]
    usual = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"]
    assert [condition["type"] for condition in conditions] == [*foreign, "PodResizePending", *usual]
    conditions = (await client.get("nodes", "node-0"))["status"]["conditions"]
    assert [condition["type"] for condition in conditions] == ["MemoryPressure", "DiskPressure", "PIDPressure", "Ready"]


async def test_a_resize_is_infeasible_after_the_node_has_shrunk(fleet, client, sizes, eventually):
    await fleet(1, capacity={"cpu": "4"})
    await sizes.create("shop", "1")
    await client.patch_status("nodes", "node-0", {"status": {"allocatable": {"cpu": "8"}}})
    await sizes.create("other", "1")
    await sizes.resize("shop", "7500m")
    assert sizes("shop") == ("1", "1", "Deferred")
    await client.patch_status("nodes", "node-0", {"status": {"allocatable": {"cpu": "4"}}})
    await client.delete("pods", "other", "default")
    await eventually(lambda: sizes("shop") == ("1", "1", "Infeasible"))


async def test_sidecars_and_the_pod_as_a_whole_are_resized(fleet, client, api, eventually):
    await fleet(1)
    mesh = {"name": "mesh", "image": "envoy", "restartPolicy": "Always", "resources": {"requests": {"cpu": "100m"}}}
    containers = [{"name": "web", "image": "nginx"}]
    spec = {"nodeName": "node-0", "resources": {"requests": {"cpu": "1"}}, "initContainers": [mesh]}
    pod = {"metadata": {"name": "shop", "namespace": "default"}, "spec": {**spec, "containers": containers}}
    await client.create("pods", pod)

    def seen() -> tuple[str, str]:
        status = api.one("pods", "shop").get("status") or {}
        (proxy,) = status.get("initContainerStatuses") or [{}]
        return status.get("allocatedResources"), proxy.get("allocatedResources")

    await eventually(lambda: seen() == ({"cpu": "1"}, {"cpu": "100m"}))
    mesh["resources"] = {"requests": {"cpu": "200m"}}
    changed = {"spec": {"resources": {"requests": {"cpu": "2"}}, "initContainers": [mesh]}}
    await client.patch("pods", "shop", changed, "default", subresource="resize", patch_type="strategic")
    await eventually(lambda: seen() == ({"cpu": "2"}, {"cpu": "200m"}))


async def test_the_overhead_of_a_pod_is_not_resized(fleet, client, api, sizes, eventually):
    await fleet(1)
    runtime_class = {"metadata": {"name": "vm"}, "handler": "vm", "overhead": {"podFixed": {"cpu": "250m"}}}
    await client.create("node.k8s.io/v1/runtimeclasses", runtime_class)
    web, resources = {"name": "web", "image": "nginx:1"}, {"requests": {"cpu": "1"}, "limits": {"cpu": "2"}}
    spec = {"nodeName": "node-0", "runtimeClassName": "vm", "resources": resources, "containers": [web]}
    await client.create("pods", {"metadata": {"name": "shop", "namespace": "default"}, "spec": spec})

    def held(generation: int) -> dict[str, Any] | None:
        status = api.one("pods", "shop")["status"]
        return status.get("resources") if status.get("observedGeneration") == generation else None

    for generation in (1, 2, 3):
        expected = {"requests": {"cpu": "1250m"}, "limits": {"cpu": "2250m"}}
        await eventually(lambda generation=generation, expected=expected: held(generation) == expected)
        patch = {"spec": {"activeDeadlineSeconds": 100_000 - generation}}
        await client.patch("pods", "shop", patch, "default", patch_type="strategic")
    assert sizes.events("shop") == []
