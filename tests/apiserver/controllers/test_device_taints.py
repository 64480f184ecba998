"""Eviction of pods that use a device with a NoExecute taint, and the status of DeviceTaintRules."""

from __future__ import annotations

from random import Random

import pytest

from apiserver.objects.meta import format_time, parse_time
from tests.apiserver.controllers.claims import add_claim, allocate
from tests.helpers.repetitions import divide_seeds

CONTROLLER = "device-taint-eviction-controller"
RULES = "resource.k8s.io/v1/devicetaintrules"
SLICES = "resource.k8s.io/v1/resourceslices"
BROKEN = {"key": "gpu.example.com/broken", "effect": "NoExecute"}


async def publish(world, *, generation: int = 1, **taints: list[dict]) -> None:
    """Publishes the devices gpu-0 and gpu-1 of node-0. `taints` are given by device, as in gpu_0=[…]."""
    now = format_time(world.clock.now_s())
    devices = [
        {"name": f"gpu-{i}", "taints": [{**taint, "timeAdded": now} for taint in taints.get(f"gpu_{i}", ())]}
        for i in range(2)
    ]
    spec = {
        "driver": "gpu.example.com",
        "nodeName": "node-0",
        "pool": {"name": "node-0", "generation": generation, "resourceSliceCount": 1},
        "devices": devices,
    }
    await world.client.create(SLICES, {"metadata": {"name": f"slice-{generation}"}, "spec": spec})


async def add_user(world, name: str, device: str, *tolerations: dict) -> None:
    """Adds a running pod with a claim for a device. The request has the `tolerations`, which the scheduler copies."""
    await add_claim(world, name)
    await world.add_pod(name, nodeName="node-0", resourceClaims=[{"name": "gpu", "resourceClaimName": name}])
    await allocate(world, name, name, device=device, tolerations=tolerations)


async def add_rule(world, name: str = "maintenance", effect: str = "NoExecute", **selector: str) -> None:
    spec = {"deviceSelector": selector, "taint": {**BROKEN, "effect": effect}}
    await world.client.create(RULES, {"metadata": {"name": name}, "spec": spec})
    await world.settle()


async def report(world, name: str = "maintenance") -> tuple[str, str, str]:
    """Returns the status, reason and message of the rule's only condition."""
    [condition] = (await world.one(RULES, name, None))["status"]["conditions"]
    assert condition["type"] == "EvictionInProgress"
    return condition["status"], condition["reason"], condition["message"]


async def pass_time(world, seconds: float) -> None:
    world.clock.advance(seconds)
    await world.settle()


async def test_pods_are_deleted_after_the_toleration_seconds_of_their_claim(world):
    await world.run(CONTROLLER)
    exists = {"operator": "Exists", "effect": "NoExecute"}
    await publish(world)
    await add_user(world, "none", "gpu-0")
    await add_user(world, "minute", "gpu-0", {**exists, "tolerationSeconds": 60})
    await add_user(world, "ever", "gpu-0", {**exists, "tolerationSeconds": 60}, exists)
    await add_user(world, "other-device", "gpu-1")
    await world.settle()
    assert len(await world.undeleted_pods()) == 4
    await publish(world, generation=2, gpu_0=[BROKEN])
    await world.settle()
    assert sorted(await world.undeleted_pods()) == ["ever", "minute", "other-device"]
    assert ("DeviceTaintManagerEviction", "Marking for deletion") in await world.events()
    await pass_time(world, 58)
    assert sorted(await world.undeleted_pods()) == ["ever", "minute", "other-device"]
    await pass_time(world, 3)
    assert sorted(await world.undeleted_pods()) == ["ever", "other-device"]


async def test_an_evicted_pod_has_the_reason_in_its_status(world):
    await world.run(CONTROLLER)
    await add_user(world, "train", "gpu-0")
    await publish(world, gpu_0=[BROKEN])
    await world.settle()
    [condition] = [
        each for each in (await world.one("pods", "train"))["status"]["conditions"] if each["type"] != "Ready"
    ]
    assert (condition["type"], condition["reason"]) == ("DisruptionTarget", "DeletionByDeviceTaintManager")
    assert condition["message"] == "Device Taint manager: deleting due to NoExecute taint"


async def test_no_pod_is_deleted_if_the_taint_is_removed_in_time(world):
    await world.run(CONTROLLER)
    await add_user(world, "train", "gpu-0", {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60})
    await add_rule(world, device="gpu-0")
    await pass_time(world, 30)
    await world.client.delete(RULES, "maintenance")
    await pass_time(world, 100)
    assert list(await world.undeleted_pods()) == ["train"]
    assert ("DeviceTaintManagerEviction", "Cancelling deletion") in await world.events()


async def test_a_toleration_without_an_effect_does_not_keep_a_pod(world):
    """This is upstream's behavior. The scheduler accepts the toleration, so a pod may be evicted repeatedly."""
    await world.run(CONTROLLER)
    await publish(world, gpu_0=[BROKEN])
    await add_user(world, "train", "gpu-0", {"operator": "Exists"})
    await world.settle()
    assert await world.undeleted_pods() == {}


async def test_a_rule_reports_the_pods_that_wait_and_those_that_are_gone(world):
    await world.run(CONTROLLER)
    wait = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60}
    await add_user(world, "a", "gpu-0", wait)
    await add_user(world, "b", "gpu-1", wait)
    await add_rule(world, driver="gpu.example.com")
    assert await report(world) == ("True", "PodsPendingEviction", "2 pods need to be evicted in 1 namespace.")
    await pass_time(world, 61)
    await pass_time(world, 11)
    assert await world.undeleted_pods() == {}
    assert await report(world) == ("False", "Completed", "2 pods evicted since starting the controller.")


async def test_a_rule_without_an_effect_reports_what_it_would_do(world):
    await world.run(CONTROLLER)
    await publish(world)
    await add_user(world, "train", "gpu-0")
    await add_rule(world, effect="None", pool="node-0")
    status, reason, message = await report(world)
    assert (status, reason) == ("False", "NoEffect")
    assert message.startswith(
        "2 published devices selected. 1 allocated device selected. "
        "1 pod would be evicted in 1 namespace if the effect was NoExecute. "
    )
    assert list(await world.undeleted_pods()) == ["train"]


@pytest.mark.parametrize(
    ("effect", "expected"),
    [
        ("NoExecute", ("False", "NotStarted", "")),
        ("NoSchedule", ("False", "OtherEffect", "Eviction only happens for the NoExecute effect.")),
    ],
)
async def test_a_rule_that_evicts_nothing_says_so(world, effect, expected):
    await world.run(CONTROLLER)
    await add_rule(world, effect=effect, device="gpu-7")
    assert await report(world) == expected


async def test_a_restarted_controller_evicts_at_the_same_time(world):
    await world.run(CONTROLLER)
    await add_user(world, "train", "gpu-0", {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60})
    await add_rule(world, device="gpu-0")
    await pass_time(world, 40)
    await world.stop()
    await world.run(CONTROLLER)
    await pass_time(world, 18)
    assert list(await world.undeleted_pods()) == ["train"]
    await pass_time(world, 3)
    assert await world.undeleted_pods() == {}


async def must_be_evicted(world, device: str, tolerations: list[dict]) -> bool:
    """Returns whether a pod with this device must be evicted by now, computed from all objects."""
    slices = [each["spec"] for each in await world.all(SLICES, None)]
    newest = max((spec["pool"]["generation"] for spec in slices), default=0)
    current = [each for spec in slices if spec["pool"]["generation"] == newest for each in spec["devices"]]
    taints = [taint for each in current if each["name"] == device for taint in each.get("taints", ())]
    for rule in await world.all(RULES, None):
        if rule["spec"]["deviceSelector"].get("device", device) == device:
            taints.append(rule["spec"]["taint"])
    for taint in taints:
        seconds = [each.get("tolerationSeconds", 1e9) for each in tolerations if each["key"] == taint["key"]]
        end_s = parse_time(taint["timeAdded"]) + min(seconds, default=0)
        if taint["effect"] == "NoExecute" and 1e9 not in seconds and end_s <= world.clock.now_s():
            return True
    return False


@pytest.mark.integration
@pytest.mark.parametrize("seed", divide_seeds(test=1, ci=2, total=4))
async def test_random_taints_evict_the_pods_that_do_not_tolerate_them(world, seed):
    random, generation, pods = Random(seed), 1, {}
    await world.run(CONTROLLER)
    await publish(world)

    def taint(**fields: str) -> dict:
        key, effect = random.choice("ab"), random.choice(["NoExecute", "NoExecute", "NoSchedule"])
        return {"key": key, "effect": effect, **fields}

    for step in range(60):
        rules = await world.names(RULES, None)
        match random.randrange(7):
            case 0 | 1 | 2:
                allowed = [{"tolerationSeconds": 30}, {"tolerationSeconds": 90}, {}]
                toleration = {"operator": "Exists", "effect": "NoExecute"}
                tolerations = [
                    {**toleration, "key": key, **random.choice(allowed)} for key in "ab" if random.random() < 0.7
                ]
                pods[f"pod-{step}"] = random.choice(["gpu-0", "gpu-1"]), tolerations
                await add_user(world, f"pod-{step}", pods[f"pod-{step}"][0], *tolerations)
            case 3:
                spec = {"deviceSelector": random.choice([{}, {"device": "gpu-0"}]), "taint": taint()}
                await world.client.create(RULES, {"metadata": {"name": f"rule-{step}"}, "spec": spec})
            case 4 if rules:
                await world.client.delete(RULES, random.choice(rules))
            case 5 if rules:
                effect = random.choice(["NoExecute", "None"])
                await world.client.patch(RULES, random.choice(rules), {"spec": {"taint": {"effect": effect}}})
            case _:
                generation += 1
                await publish(world, generation=generation, gpu_1=[taint()] if random.random() < 0.4 else [])
                if random.random() < 0.5:
                    await world.client.delete(SLICES, f"slice-{generation - 1}")
        await pass_time(world, random.choice([0, 5, 40]))
        pods = {name: pod for name, pod in pods.items() if not await must_be_evicted(world, *pod)}
        assert set(await world.undeleted_pods()) == set(pods), f"step {step}"
