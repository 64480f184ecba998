"""ResourceClaims on a real node: their drivers prepare them, and only the containers that name them get the devices."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from random import Random

import pytest

from apiserver.errors import StatusError
from apiserver.nodes.runtime import Mount
from tests.apiserver.real_nodes.kubelet.conftest import bound_pod, event_messages, state_of
from tests.apiserver.real_nodes.kubelet.drivers import ClaimDriver, place
from tests.helpers.repetitions import slow_after

pytestmark = pytest.mark.usefixtures("default_version")

USES_GPU = {"resources": {"claims": [{"name": "train"}]}}


@pytest.fixture
async def driver(tmp_path: Path) -> AsyncIterator[ClaimDriver]:
    driver = ClaimDriver(tmp_path / "node/drivers")
    await driver.start()
    yield driver
    await driver.stop()


def env_of(runtime, name: str = "web") -> dict[str, str]:
    return dict(runtime.configs[runtime.find(name).id].env)


async def test_a_container_that_names_a_claim_gets_its_device(
    api, client, runtime, driver, tmp_path, start_kubelet, eventually
):
    await start_kubelet()
    containers = [{"name": "web", "image": "web:1", **USES_GPU}, {"name": "log", "image": "log:1"}]
    await place(client, bound_pod(containers=containers), "train")
    await eventually(lambda: runtime.running() == ["log", "web"], step_s=1)
    assert (driver.statuses, driver.calls) == (["registered"], ["prepare train"])
    assert env_of(runtime)["GPU_OF_TRAIN"] == "gpu-0"
    mount = Mount(str(tmp_path / "node/drivers"), "/gpu", sub_path="plugins/gpu")
    assert mount in runtime.configs[runtime.find("web").id].mounts
    assert "GPU_OF_TRAIN" not in env_of(runtime, "log")


async def test_an_event_names_the_hooks_of_a_device(api, client, driver, start_kubelet, eventually):
    await start_kubelet()
    driver.hooks = ["/usr/bin/gpu-hook"]
    await place(client, bound_pod(container=USES_GPU), "train")
    text = "This node does not run the hooks of CDI devices: /usr/bin/gpu-hook"
    await eventually(lambda: f"DeviceHooksIgnored: {text}" in event_messages(api), step_s=1)
    await eventually(lambda: "running" in state_of(api), step_s=1)


async def test_a_shared_claim_is_prepared_once_and_unprepared_after_the_last_pod(
    api, client, runtime, driver, start_kubelet, eventually
):
    await start_kubelet()
    for name in ("first", "second"):
        await place(client, bound_pod(name, USES_GPU), "train")
    await eventually(lambda: len(runtime.running()) == 2, step_s=1)
    await client.delete("pods", "first", "default")
    await eventually(lambda: len(api.all("pods")) == 1, step_s=1)
    assert driver.calls == ["prepare train"]
    await client.delete("pods", "second", "default")
    await eventually(lambda: not api.all("pods"), step_s=1)
    assert driver.calls == ["prepare train", "unprepare train"]


async def test_a_pod_waits_for_its_driver_and_other_pods_continue(
    api, client, runtime, driver, start_kubelet, eventually
):
    await start_kubelet()
    driver.error = "the device is hot"
    await place(client, bound_pod("waits", USES_GPU), "train")
    await client.create("pods", bound_pod("other"))
    text = "prepare dynamic resources: NodePrepareResources failed for ResourceClaim train: the device is hot"
    expected = f"FailedPrepareDynamicResources: Failed to prepare dynamic resources: {text}"
    await eventually(lambda: expected in event_messages(api), step_s=1)
    await eventually(lambda: "running" in state_of(api, "other"), step_s=1)
    assert state_of(api, "waits")["waiting"]["reason"] == "ContainerCreating"
    driver.error = ""
    await eventually(lambda: "running" in state_of(api, "waits"), step_s=1)


@pytest.mark.parametrize(
    ("fault", "why"),
    [
        ("crash", "rpc error: code = Internal desc = the driver has a bug"),
        ("garbage", "NodePrepareResources cannot be decoded"),
        ("flood", "code = ResourceExhausted desc = grpc: received message larger than max (5000000 vs. 4194304)"),
        ("silence", "rpc error: code = DeadlineExceeded desc = no response within 45 s"),
    ],
)
async def test_a_pod_can_be_deleted_while_its_driver_is_broken(
    api, client, driver, start_kubelet, eventually, fault, why
):
    await start_kubelet()
    driver.fault = fault
    await place(client, bound_pod("waits", USES_GPU), "train")
    await eventually(lambda: any(why in text for text in event_messages(api)), step_s=1)
    driver.fault = ""
    await client.delete("pods", "waits", "default")
    await eventually(lambda: not api.all("pods"), step_s=1)
    assert driver.calls[-1] == "unprepare train"  # it may have prepared the claim before it broke


async def test_a_pod_that_waits_for_one_claim_does_not_keep_others(
    api, client, driver, tmp_path, start_kubelet, eventually, settle
):
    silent = ClaimDriver(tmp_path / "node/drivers", "nic.example.com", "nic.sock")
    silent.fault = "silence"
    await silent.start()
    await start_kubelet()
    await place(client, bound_pod("first", USES_GPU), "train", driver="nic.example.com")
    await eventually(lambda: silent.calls, step_s=1)
    await place(client, bound_pod("second"), "free", "train")
    await settle()
    await client.delete("pods", "second", "default")
    await eventually(lambda: len(api.all("pods")) == 1)
    await place(client, bound_pod("third"), "free")
    await eventually(lambda: "running" in state_of(api, "third"))
    await silent.stop()


async def test_a_deleted_pod_waits_until_its_driver_is_back(api, client, driver, start_kubelet, eventually):
    await start_kubelet()
    await place(client, bound_pod(container=USES_GPU), "train")
    await eventually(lambda: "running" in state_of(api), step_s=1)
    await driver.stop()
    await client.delete("pods", "shop", "default")
    why = "unprepare dynamic resources: DRA driver gpu.example.com is not registered"
    await eventually(lambda: f"FailedKillPod: error killing pod: {why}" in event_messages(api), step_s=1)
    await driver.start()
    await eventually(lambda: not api.all("pods"), step_s=1)


async def test_a_driver_killed_before_the_start_of_a_container_changes_nothing(
    api, client, runtime, driver, start_kubelet, eventually
):
    await start_kubelet()
    runtime.registry.remove("web:1")
    await place(client, bound_pod(container=USES_GPU), "train")
    await eventually(lambda: "pull_image web:1" in runtime.calls, step_s=1)
    await driver.stop()
    runtime.registry.add("web:1")
    await eventually(lambda: runtime.running() == ["web"], step_s=1)
    assert env_of(runtime)["GPU_OF_TRAIN"] == "gpu-0"


async def test_pods_keep_their_devices_when_the_kubelet_restarts(
    api, client, runtime, driver, start_kubelet, eventually
):
    await start_kubelet()
    await place(client, bound_pod(container=USES_GPU), "train")
    await eventually(lambda: "running" in state_of(api), step_s=1)
    await start_kubelet()
    runtime.exit("web", 1)
    await eventually(lambda: runtime.find("web").attempt == 1, step_s=1)
    assert env_of(runtime)["GPU_OF_TRAIN"] == "gpu-0"
    await client.delete("pods", "shop", "default")
    await eventually(lambda: not api.all("pods"), step_s=1)
    assert driver.calls == ["prepare train", "unprepare train"]


async def test_claims_of_pods_that_terminated_without_a_kubelet_are_unprepared(
    api, client, runtime, driver, start_kubelet, eventually
):
    await start_kubelet()
    await place(client, bound_pod(container=USES_GPU), "train")
    await eventually(lambda: "running" in state_of(api), step_s=1)
    await start_kubelet.end()
    await client.delete("pods", "shop", "default", grace_period_s=0)
    await start_kubelet()
    await eventually(lambda: driver.calls[-1] == "unprepare train", step_s=1)


async def test_unpreparing_does_not_wait_for_the_drivers_of_other_pods(
    api, client, driver, tmp_path, start_kubelet, eventually
):
    silent = ClaimDriver(tmp_path / "node/drivers", "nic.example.com", "nic.sock")
    await silent.start()
    await start_kubelet()
    await place(client, bound_pod("shop"), "train")
    others = ["a", "b", "c", "d"]
    for name in others:
        await place(client, bound_pod(name), name, driver="nic.example.com")
    await eventually(lambda: all("running" in state_of(api, name) for name in ["shop", *others]), step_s=1)
    await start_kubelet.end()
    silent.fault = "silence"
    for name in ["shop", *others]:
        await client.delete("pods", name, "default", grace_period_s=0)
    await start_kubelet()
    await eventually(lambda: driver.calls[-1] == "unprepare train", step_s=1, turns=100)
    await silent.stop()


async def test_the_status_of_a_pod_shows_the_health_of_its_devices(
    api, client, clock, driver, start_kubelet, eventually
):
    def devices() -> list[dict]:
        (status,) = api.one("pods", "shop")["status"]["containerStatuses"]
        return [device for each in status.get("allocatedResourcesStatus", ()) for device in each["resources"]]

    await start_kubelet()
    await place(client, bound_pod(container=USES_GPU), "train")
    await eventually(lambda: "running" in state_of(api), step_s=1)
    id = f"example.com/gpu={api.one('resourceclaims', 'train')['metadata']['uid']}"
    assert devices() == [{"resourceID": id, "health": "Unknown"}]
    driver.report(2, "too hot")
    await eventually(lambda: devices() == [{"resourceID": id, "health": "Unhealthy", "message": "too hot"}])


# Registration ---------------------------------------------------------------------------------------------------------


async def test_of_two_drivers_with_one_name_the_newer_one_works(
    api, client, runtime, driver, tmp_path, start_kubelet, eventually
):
    await start_kubelet()
    await eventually(lambda: driver.statuses, step_s=1)
    newer = ClaimDriver(tmp_path / "node/drivers", socket="gpu-2.sock", version="v1beta1.DRAPlugin")
    await newer.start()
    await eventually(lambda: newer.statuses, step_s=1)
    await place(client, bound_pod(container=USES_GPU), "train")
    await eventually(lambda: "running" in state_of(api), step_s=1)
    assert (driver.calls, newer.calls) == ([], ["prepare train"])
    await newer.stop()
    await client.delete("pods", "shop", "default")
    await eventually(lambda: not api.all("pods"), step_s=1)
    assert driver.calls == ["unprepare train"]


async def test_a_driver_may_change_the_mode_of_its_socket(driver, clock, tmp_path, start_kubelet, eventually, settle):
    await start_kubelet()
    await eventually(lambda: driver.statuses, step_s=1)
    (tmp_path / "node/drivers/plugins_registry/gpu.sock").chmod(0o600)
    for _ in range(3):
        clock.advance(1)
        await settle()
    assert driver.statuses == ["registered"]


async def test_a_driver_that_the_kubelet_does_not_understand_is_rejected(tmp_path, start_kubelet, eventually):
    driver = ClaimDriver(tmp_path / "node/drivers", version="v2.DRAPlugin")
    await driver.start()
    await start_kubelet()
    await eventually(lambda: driver.statuses, step_s=1)
    assert "none of services supported by the plugin" in driver.statuses[0]
    await driver.stop()


async def test_garbage_in_the_directory_of_drivers_blocks_no_driver(
    api, client, runtime, driver, tmp_path, start_kubelet, eventually
):
    directory = tmp_path / "node/drivers/plugins_registry"
    (directory / "notes.sock").write_text("not a socket")
    (directory / "directory").mkdir()

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    async def keep_silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None: ...

    for name, reply in (("0-http", respond), ("1-silent", keep_silent)):
        garbage = socket.socket(socket.AF_UNIX)
        with contextlib.chdir(directory):  # the path may have only 103 bytes
            garbage.bind(name)
        await asyncio.start_unix_server(reply, sock=garbage)
    await start_kubelet()
    await place(client, bound_pod(container=USES_GPU), "train")
    await eventually(lambda: "running" in state_of(api), step_s=1)


async def test_a_node_without_directories_for_drivers_runs_pods(api, client, tmp_path, start_kubelet, eventually):
    (tmp_path / "node/drivers").mkdir(parents=True)
    for name in ("plugins", "plugins_registry", "device-plugins", "pod-resources", "cdi"):
        (tmp_path / "node/drivers" / name).write_text("a pod has replaced this directory")
    await start_kubelet()
    await client.create("pods", bound_pod())
    await eventually(lambda: "running" in state_of(api))


async def test_the_slices_of_a_driver_are_deleted_30_seconds_after_it_stops(
    api, client, driver, start_kubelet, eventually
):
    await start_kubelet()
    await eventually(lambda: driver.statuses, step_s=1)
    for name, owner in (("gone", "gpu.example.com"), ("kept", "nic.example.com")):
        await client.create("resource.k8s.io/v1/resourceslices", slice_of(name, owner))
    await driver.stop()
    await eventually(lambda: [each["metadata"]["name"] for each in api.all("resourceslices")] == ["kept"], step_s=1)


async def test_the_slices_of_a_driver_that_is_back_are_not_deleted(
    api, client, clock, driver, start_kubelet, eventually, settle
):
    await start_kubelet()
    await eventually(lambda: driver.statuses, step_s=1)
    api.fail("DELETE /apis/resource.k8s.io/v1/resourceslices", StatusError(500, "InternalError", "busy"), times=3)
    await driver.stop()
    await eventually(lambda: len(api.failures) < 3, step_s=1)
    await driver.start()
    await eventually(lambda: len(driver.statuses) == 2, step_s=1)
    await client.create("resource.k8s.io/v1/resourceslices", slice_of("new", "gpu.example.com"))
    for _ in range(20):
        clock.advance(1)
        await settle()
    assert api.all("resourceslices")


def slice_of(name: str, driver: str) -> dict:
    spec = {"driver": driver, "nodeName": "n1", "pool": {"name": "n1", "generation": 1, "resourceSliceCount": 1}}
    device = {"name": "gpu-0"}
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceSlice",
        "metadata": {"name": name},
        "spec": {**spec, "devices": [device]},
    }


# Everything together --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", slow_after(2, range(5)))
async def test_no_claim_stays_prepared_whatever_has_happened(
    api, client, clock, driver, start_kubelet, eventually, settle, seed
):
    """Pods are created and deleted, the driver fails and recovers, and the kubelet restarts."""
    random, pods = Random(seed), 0
    await start_kubelet()
    for _ in range(25):
        step = random.choice(["create", "create", "delete", "break", "repair", "restart driver", "restart kubelet"])
        names = [each["metadata"]["name"] for each in api.all("pods")]
        if step == "create":
            claims = random.sample(["a", "b", "c"], random.randint(1, 3))
            pods += 1
            await place(client, bound_pod(f"pod{pods}"), *claims)
        elif step == "delete" and names:
            await client.delete("pods", random.choice(names), "default", grace_period_s=random.choice([0, 30]))
        elif step in ("break", "repair"):
            driver.fault = random.choice(["crash", "garbage", "silence"]) if step == "break" else ""
        elif step == "restart driver":
            await driver.stop()
            await driver.start()
        elif step == "restart kubelet":
            await start_kubelet()
        await settle()
        clock.advance(random.choice([0, 1, 10]))

    def last_calls() -> dict[str, str]:
        """Returns the last call for each claim."""
        calls = [call.split() for call in driver.calls]
        return {claim: verb for verb, *claims in calls for claim in claims}

    driver.fault = ""
    names = [each["metadata"]["name"] for each in api.all("pods") if "deletionTimestamp" not in each["metadata"]]
    await eventually(lambda: all("running" in state_of(api, name) for name in names), step_s=1)
    for name in names:
        await client.delete("pods", name, "default")
    await eventually(lambda: not api.all("pods"), step_s=1)
    await eventually(lambda: "prepare" not in last_calls().values(), step_s=1)
