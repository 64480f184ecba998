"""DRA under fault injection: while the scheduler's requests fail, no device is allocated twice or leaked."""

from __future__ import annotations

import asyncio
from collections import Counter
from random import Random

import pytest

from apiserver.client import Client, Object, key_of
from apiserver.errors import StatusError
from tests.apiserver.scheduler.conftest import node_of, unscheduled_because
from tests.apiserver.scheduler.test_devices import CLAIMS, add_claim, add_class, add_gpus, devices_of, user
from tests.helpers.repetitions import divide_seeds

NODES, GPUS = ("a", "b", "c"), ("gpu-0", "gpu-1", "gpu-2")
FAILURES = (StatusError(500, "InternalError", "broken"), StatusError(409, "Conflict", "changed"))


def used_devices(api) -> Counter[str]:
    """Returns the number of claims that each device is allocated to."""
    return Counter(
        device for claim in api.all("resourceclaims") for device in devices_of(api, claim["metadata"]["name"])
    )


async def delete_pod(client: Client, pod: Object, claim: str, *, is_last: bool) -> None:
    """Deletes a pod. The controller of resource claims, which does not run here, frees the claim after its last pod."""
    uid = pod["metadata"]["uid"]
    await client.delete("pods", pod["metadata"]["name"], "default", grace_period_s=0)
    rest = {"status": None} if is_last else {"status": {"reservedFor": [{"$patch": "delete", "uid": uid}]}}
    await client.patch_status(CLAIMS, claim, rest, "default", patch_type="merge" if is_last else "strategic")


@pytest.mark.parametrize("seed", divide_seeds(test=1, ci=2, total=4))
async def test_no_device_is_allocated_twice_or_leaked(api, client, run, clock, settle, seed):
    rng, claims = Random(seed), {}  # the claim of each pod
    await add_class(client)
    for node in NODES:
        await add_gpus(client, node, *GPUS)
    run()
    for number in range(100):
        names = [f"p{number}-{index}" for index in range(rng.randint(1, 3))]
        action = rng.choice(["create", "share", "end", "end", "end", "end", "fail", "disconnect", "wait"])
        if action == "create":
            for name in names:
                await add_claim(client, name, count=rng.randint(1, 2))
        shared = [claim for claim, users in Counter(claims.values()).items() if users == 1]
        if action == "create" or (action == "share" and shared):
            new = dict(zip(names, names if action == "create" else shared, strict=False))
            await asyncio.gather(*(client.create("pods", user(name, claim)) for name, claim in new.items()))
            claims |= new
        elif action == "end" and claims:
            name, claim = claims.popitem()
            await delete_pod(client, api.one("pods", name), claim, is_last=claim not in claims.values())
        elif action == "fail":
            api.fail(rng.choice(["/binding", "PUT /apis/resource.k8s.io"]), rng.choice(FAILURES))
        elif action == "disconnect":
            api.hang_up()
        elif action == "wait":
            clock.advance(rng.choice([0.1, 1, 10]))
        for _ in range(rng.randrange(6)):
            await asyncio.sleep(0)
        assert set(used_devices(api).values()) <= {1}
    for _ in range(40):
        clock.advance(10)
        await settle()
    used = Counter(device.partition("/")[0] for device in used_devices(api))
    most = max(len(GPUS) - used[node] for node in NODES)
    sizes = {
        key_of(each): each["spec"]["devices"]["requests"][0]["exactly"]["count"] for each in api.all("resourceclaims")
    }
    waiting = [name for name in claims if not node_of(api, name)]
    assert not [name for name in waiting if sizes[f"default/{claims[name]}"] <= most or devices_of(api, claims[name])]


async def test_a_pod_does_not_run_with_a_claim_that_is_being_released(api, client, run, clock, settle, eventually):
    """After a failed binding the claim is still reserved for the pod, but its node is not available for a moment."""
    await add_class(client)
    for node in ("a", "b"):
        await add_gpus(client, node, "gpu-0")
    await add_claim(client, "one")
    api.fail("/binding", FAILURES[1])  # a conflict, because other errors are retried at once
    api.fail("PATCH /apis/resource.k8s.io", FAILURES[0])
    run()
    await client.create("pods", user("p", "one"))
    await eventually(lambda: not api.failures)
    first = devices_of(api, "one")[0].partition("/")[0]
    held, landed = asyncio.Event(), asyncio.Event()

    async def hold() -> None:
        held.set()
        await landed.wait()

    api.overtake("PUT /apis/resource.k8s.io", hold)
    await client.patch("nodes", first, {"spec": {"unschedulable": True}})
    await eventually(held.is_set, step_s=0.1)
    await client.patch("nodes", first, {"spec": {"unschedulable": None}})
    for _ in range(10):
        clock.advance(1)
        await settle()
    landed.set()
    await settle()
    await eventually(lambda: node_of(api, "p"), step_s=0.1)
    assert devices_of(api, "one") == [f"{node_of(api, 'p')}/gpu-0"]


async def test_an_event_from_before_an_allocation_does_not_free_its_device(api, client, run, settle, eventually):
    await add_class(client)
    await add_gpus(client, "a", "gpu-0")
    for claim in ("one", "two"):
        await add_claim(client, claim)
    run()
    await eventually(lambda: any("resourceclaims" in stream.path for stream in api.streams))
    api.silence("resourceclaims")
    unallocated = await client.patch(CLAIMS, "one", {"metadata": {"labels": {"a": "b"}}}, "default")
    await client.create("pods", user("p", "one"))
    await eventually(lambda: node_of(api, "p"))

    api.inject("resourceclaims", {"type": "MODIFIED", "object": unallocated})
    await settle()
    await client.create("pods", user("q", "two"))
    await eventually(lambda: node_of(api, "q") or unscheduled_because(api, "q"))
    assert used_devices(api) == {"a/gpu-0": 1}
