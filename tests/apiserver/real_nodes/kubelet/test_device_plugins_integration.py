"""Device plugins on a real node: their devices are extended resources, and each container gets its own."""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
from collections.abc import AsyncIterator
from pathlib import Path
from random import Random

import pytest

from apiserver.client import LoopClock, Object
from apiserver.errors import StatusError
from apiserver.nodes.runtime import DeviceNode, Mount
from apiserver.real_nodes.devices.sockets import DriverError, DriverSocket
from kvcluster import pb
from tests.apiserver.real_nodes.kubelet.conftest import bound_pod, state_of
from tests.apiserver.real_nodes.kubelet.drivers import ClaimDriver, DevicePlugin, place
from tests.helpers.repetitions import slow_after
from tests.helpers.waiting import WAIT_S

pytestmark = pytest.mark.usefixtures("default_version")

DISK = "example.com/disk"


@pytest.fixture
async def plugin(tmp_path: Path) -> AsyncIterator[DevicePlugin]:
    plugin = DevicePlugin(tmp_path / "node/drivers", a="Healthy", b="Healthy", c="Unhealthy")
    yield plugin
    await plugin.stop()


def disks(count: int = 1) -> Object:
    return {"resources": {"limits": {DISK: str(count)}, "requests": {DISK: str(count)}}}


def amounts(api) -> tuple[str | None, str | None]:
    """Returns the node's capacity and allocatable quantity."""
    status = api.one("nodes", "n1", "")["status"]
    return status["capacity"].get(DISK), status["allocatable"].get(DISK)


async def test_a_container_gets_devices_with_everything_that_it_needs(
    api, client, runtime, plugin, tmp_path, start_kubelet, eventually
):
    await start_kubelet()
    await plugin.start()
    await eventually(lambda: amounts(api) == ("3", "2"))
    await client.create("pods", bound_pod(container={"env": [{"name": "OWN", "value": "pod"}], **disks()}))
    await eventually(lambda: "running" in state_of(api))
    config = runtime.configs[runtime.find("web").id]
    assert {"DISKS": "b", "OWN": "pod"}.items() <= dict(config.env).items()  # the plugin prefers the last device
    assert Mount(str(tmp_path / "node/drivers"), "/disk", read_only=True, sub_path="plugins/disk") in config.mounts
    assert (config.devices, config.annotations["disk"]) == ([DeviceNode("/dev/null", "/dev/disk", "rw")], "yes")
    assert plugin.calls == ["allocate b", "start b"]


async def test_a_pod_is_rejected_if_its_devices_are_not_free(api, client, plugin, start_kubelet, eventually):
    await start_kubelet()
    await plugin.start()
    await eventually(lambda: amounts(api) == ("3", "2"))
    await client.create("pods", bound_pod("first", disks(2)))
    await client.create("pods", bound_pod("second", disks()))
    await eventually(lambda: api.one("pods", "second").get("status", {}).get("phase") == "Failed")
    assert api.one("pods", "second")["status"]["reason"] == f"OutOf{DISK}"
    await client.delete("pods", "first", "default")
    await eventually(lambda: len(api.all("pods")) == 1)
    await client.create("pods", bound_pod("third", disks(2)))
    await eventually(lambda: "running" in state_of(api, "third"))


@pytest.mark.parametrize(
    ("error", "why"),
    [
        ("the disk is full", "code = Unknown desc = the disk is full"),
        ("", "code = DeadlineExceeded desc = no response within 45 s"),
    ],
)
async def test_a_pod_is_rejected_if_the_plugin_cannot_allocate(
    api, client, plugin, start_kubelet, eventually, error, why
):
    await start_kubelet()
    await plugin.start()
    plugin.error, plugin.hangs = error, not error
    await eventually(lambda: amounts(api) == ("3", "2"))
    await client.create("pods", bound_pod(container=disks()))
    await eventually(lambda: api.one("pods", "shop").get("status", {}).get("phase") == "Failed", step_s=1)
    status = api.one("pods", "shop")["status"]
    expected = f"Pod was rejected: Allocate failed due to rpc error: {why}, which is unexpected"
    assert (status["reason"], status["message"]) == ("UnexpectedAdmissionError", expected)


async def test_the_node_follows_the_health_of_devices(api, plugin, start_kubelet, eventually):
    await start_kubelet()
    await plugin.start()
    await eventually(lambda: amounts(api) == ("3", "2"))
    plugin.change(a="Unhealthy", b="Healthy")
    await eventually(lambda: amounts(api) == ("2", "1"))
    await plugin.stop()
    await eventually(lambda: amounts(api) == ("2", "0"))
    await eventually(lambda: amounts(api) == ("0", "0"), step_s=1)  # after five minutes


async def test_a_report_that_the_api_server_rejects_is_retried(api, plugin, start_kubelet, eventually):
    await start_kubelet()
    api.fail("PATCH /api/v1/nodes/n1/status", StatusError(500, "InternalError", "busy"))
    await plugin.start()
    await eventually(lambda: amounts(api) == ("3", "2"))


async def test_a_plugin_whose_devices_change_all_the_time_does_not_keep_the_api_server_busy(
    api, plugin, start_kubelet, eventually, settle
):
    await start_kubelet()
    await plugin.start()
    await eventually(lambda: amounts(api) == ("3", "2"))
    api.requests.clear()
    for health in ["Healthy", "Unhealthy"] * 10:
        plugin.change(a=health)
        await settle()
    assert api.requests == []
    await eventually(lambda: amounts(api) == ("1", "0"))


async def test_a_newer_plugin_replaces_the_old_one(api, plugin, tmp_path, start_kubelet, eventually):
    await start_kubelet()
    await plugin.start()
    await eventually(lambda: amounts(api) == ("3", "2"))
    newer = DevicePlugin(tmp_path / "node/drivers", d="Healthy")
    await newer.start_in_registry()
    await eventually(lambda: amounts(api) == ("1", "1"), step_s=1)
    assert newer.calls == ["registered"]
    await plugin.stop()
    plugin.change(a="Healthy", b="Healthy")
    newer.change(d="Healthy", e="Unhealthy")
    await eventually(lambda: amounts(api) == ("2", "1"))
    await newer.stop()


async def test_the_status_of_a_pod_shows_the_health_of_its_devices(api, client, plugin, start_kubelet, eventually):
    def devices() -> list[dict]:
        return api.one("pods", "shop")["status"]["containerStatuses"][0]["allocatedResourcesStatus"]

    await start_kubelet()
    await plugin.start()
    await eventually(lambda: amounts(api) == ("3", "2"))
    await client.create("pods", bound_pod(container=disks()))
    await eventually(lambda: "running" in state_of(api))
    assert devices() == [{"name": DISK, "resources": [{"resourceID": "b", "health": "Healthy"}]}]
    plugin.change(a="Healthy", b="Unhealthy")
    await eventually(lambda: devices()[0]["resources"] == [{"resourceID": "b", "health": "Unhealthy"}])


async def test_pods_keep_their_devices_when_the_kubelet_restarts(
    api, client, runtime, plugin, start_kubelet, eventually
):
    await start_kubelet()
    await plugin.start()
    await eventually(lambda: amounts(api) == ("3", "2"))
    await client.create("pods", bound_pod(container=disks()))
    await eventually(lambda: "running" in state_of(api))
    await start_kubelet()
    assert amounts(api) == ("0", "0")  # until the plugin sees the new socket and registers again
    await plugin.stop()
    await plugin.start()
    await eventually(lambda: amounts(api) == ("3", "2"))
    runtime.exit("web", 1)
    await eventually(lambda: runtime.find("web").attempt == 1)
    assert dict(runtime.configs[runtime.find("web").id].env)["DISKS"] == "b"
    await client.create("pods", bound_pod("next", disks()))
    await eventually(lambda: "running" in state_of(api, "next"))
    assert plugin.calls == ["allocate b", "start b", "start b", "allocate a", "start a"]


async def test_init_containers_leave_their_devices_to_the_others(
    api, client, runtime, plugin, start_kubelet, eventually
):
    await start_kubelet()
    await plugin.start()
    await eventually(lambda: amounts(api) == ("3", "2"))
    init = [{"name": "init", "image": "init:1", **disks(2)}]
    await client.create("pods", bound_pod(container=disks(), initContainers=init))
    await eventually(lambda: runtime.running() == ["init"])
    runtime.exit("init")
    await eventually(lambda: runtime.running() == ["web"])
    assert [call for call in plugin.calls if "allocate" in call] == ["allocate a b", "allocate a"]


async def test_monitoring_agents_can_query_device_assignments(api, client, plugin, tmp_path, start_kubelet, eventually):
    driver, agent = ClaimDriver(tmp_path / "node/drivers"), LoopClock()
    await driver.start()
    await start_kubelet()
    await plugin.start()
    await eventually(lambda: amounts(api) == ("3", "2"))
    resources = {**disks()["resources"], "claims": [{"name": "train"}]}
    await place(client, bound_pod(container={"resources": resources}), "train")
    await eventually(lambda: "running" in state_of(api), step_s=1)
    socket = DriverSocket(tmp_path / "node/drivers/pod-resources/kubelet.sock", agent)
    service = "/v1.PodResourcesLister/"
    listed = await socket.call(service + "List", pb.DevicesEmpty(), pb.PodsResources, WAIT_S)
    (container,) = listed.pod_resources[0].containers
    assert [(each.resource_name, [*each.device_ids]) for each in container.devices] == [(DISK, ["b"])]
    (claimed,) = container.dynamic_resources
    assert (claimed.claim_name, claimed.claim_resources[0].device_name) == ("train", "gpu-0")
    one = await socket.call(
        service + "Get", pb.PodReference(name="shop", namespace="default"), pb.OnePodResources, WAIT_S
    )
    assert one.pod_resources == listed.pod_resources[0]
    free = await socket.call(service + "GetAllocatableResources", pb.DevicesEmpty(), pb.AllocatableResources, WAIT_S)
    assert [[*each.device_ids] for each in free.devices] == [["a"], ["b"]]
    with pytest.raises(DriverError, match="pod none in namespace default not found"):
        await socket.call(
            service + "Get", pb.PodReference(name="none", namespace="default"), pb.OnePodResources, WAIT_S
        )
    socket.close()
    await driver.stop()


@pytest.mark.parametrize(
    ("options", "why"),
    [
        ({"name": "disk"}, 'the ResourceName "disk" is invalid'),
        ({"version": "v1"}, 'requested API version "v1" is not supported by kubelet'),
        ({"socket": "missing.sock"}, "No such file or directory"),
        ({"socket": "link.sock"}, "escapes its volume"),
    ],
)
async def test_invalid_registrations_are_rejected(plugin, tmp_path, start_kubelet, eventually, options, why):
    await start_kubelet()
    await plugin.start()
    (tmp_path / "node/drivers/device-plugins/link.sock").symlink_to("/run/other.sock")
    registration = asyncio.create_task(plugin.register(**options))
    await eventually(registration.done, step_s=1)
    with pytest.raises(DriverError, match=why):
        await registration


async def test_a_symlink_of_a_pod_does_not_lead_the_kubelet_to_files_of_the_user(tmp_path, start_kubelet, settle):
    """A pod that has /var/lib/kubelet as a volume can replace the directories in it."""
    for directory in ("user", "node/drivers"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "user/kubelet.sock").write_text("mine")
    os.mknod(tmp_path / "user/agent.sock", stat.S_IFSOCK)
    for name in ("device-plugins", "pod-resources"):
        (tmp_path / "node/drivers" / name).symlink_to(tmp_path / "user")
    await start_kubelet()
    await settle()
    await start_kubelet.end()
    assert sorted(os.listdir(tmp_path / "user")) == ["agent.sock", "kubelet.sock"]


async def test_a_plugin_may_register_before_it_listens(plugin, tmp_path, start_kubelet, eventually, settle):
    await start_kubelet()
    await plugin.start()
    registration = asyncio.create_task(plugin.register("late.sock"))
    await settle()
    (tmp_path / "node/drivers/device-plugins/disk.sock").rename(tmp_path / "node/drivers/device-plugins/late.sock")
    await eventually(registration.done, step_s=1)
    await registration


async def test_the_connection_to_a_plugin_that_does_not_respond_is_closed(plugin, tmp_path, start_kubelet, eventually):
    is_closed = asyncio.Event()

    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]))  # an empty SETTINGS frame
        await reader.read()
        is_closed.set()

    await start_kubelet()
    await plugin.start()
    with contextlib.chdir(tmp_path / "node/drivers/device-plugins"):  # the path may have only 103 bytes
        await asyncio.start_unix_server(greet, "silent.sock")
    registration = asyncio.create_task(plugin.register("silent.sock"))
    await eventually(is_closed.is_set, step_s=1)
    with pytest.raises(DriverError, match="no response within 45 s"):
        await registration


@pytest.mark.parametrize("seed", slow_after(2, range(5)))
async def test_no_device_is_given_to_two_pods(
    api, client, runtime, clock, plugin, start_kubelet, eventually, settle, seed
):
    """Pods are created and deleted, devices fail and recover, and the kubelet and the plugin restart."""
    random, pods = Random(seed), 0
    await start_kubelet()
    await plugin.start()
    for _ in range(25):
        step = random.choice(["create", "create", "create", "delete", "change", "restart plugin", "restart kubelet"])
        names = [each["metadata"]["name"] for each in api.all("pods")]
        if step == "create":
            pods += 1
            await client.create("pods", bound_pod(f"pod{pods}", disks(random.randint(1, 2))))
        elif step == "delete" and names:
            await client.delete("pods", random.choice(names), "default")
        elif step == "change":
            plugin.change(**{id: random.choice(["Healthy", "Healthy", "Unhealthy"]) for id in "abcd"})
        elif step.startswith("restart"):
            if step == "restart kubelet":
                await start_kubelet()
            await plugin.stop()
            await plugin.start()
        await settle()
        clock.advance(random.choice([0, 1, 10]))
        running = [runtime.configs[each.id] for each in runtime.containers.values() if each.state == "running"]
        used = [id for config in running for id in dict(config.env)["DISKS"].split(",")]
        assert len(used) == len({*used})
