"""Jobs, StatefulSets and ResourceClaims under random changes: their final state must be correct.

Pods succeed, fail and are deleted. Meanwhile other clients scale, suspend and edit the owner, so that writes of the controller
conflict.
"""

from __future__ import annotations

from random import Random

import pytest

from apiserver.errors import StatusError, ignoring
from tests.apiserver.controllers.claims import CLAIMS, add_claim, add_template, allocate
from tests.helpers.repetitions import divide_seeds, integration_after

JOBS = "batch/v1/jobs"
SETS = "apps/v1/statefulsets"
CONTAINERS = [{"name": "c", "image": "i:0"}]


async def edit(world, resource: str, name: str, spec: dict, number: int) -> None:
    """Changes an object as another client would, possibly between a read and a write of the controller."""
    patch = {"metadata": {"annotations": {"edit": str(number)}}, **({"spec": spec} if spec else {})}
    try:
        await world.client.patch(resource, name, patch, "default")
    except StatusError as error:
        assert error.reason in ("Conflict", "Invalid"), error.message


async def delete(world, name: str) -> None:
    """Deletes a pod. The controller may have deleted it already as surplus."""
    with ignoring("NotFound"):
        await world.client.delete("pods", name, "default", grace_period_s=0)


async def active(world) -> list[str]:
    pods = (await world.undeleted_pods()).items()
    return [name for name, pod in pods if pod["status"]["phase"] in ("Pending", "Running")]


@pytest.mark.parametrize("seed", divide_seeds(test=1, ci=2, total=3))
@pytest.mark.parametrize("mode", integration_after(1, ["NonIndexed", "Indexed"]))
async def test_a_job_completes_and_counts_every_pod_once(world, seed, mode):
    random, finished = Random(seed), 0
    await world.run("job-controller")
    template = {"spec": {"containers": CONTAINERS, "restartPolicy": "Never"}}
    spec = {"completions": 8, "parallelism": 3, "backoffLimit": 1000, "completionMode": mode, "template": template}
    metadata = {"name": "work", "namespace": "default"}
    await world.client.create(JOBS, {"metadata": metadata, "spec": spec})
    for step in range(150):
        job = await world.one(JOBS, "work")
        if any(c["type"] == "Complete" for c in (job.get("status") or {}).get("conditions") or ()):
            break
        names = await active(world)
        match random.randrange(8):
            case 0 | 1 | 2 if names:
                await world.finish(name := random.choice(names))
                # Without a finalizer, the controller had already removed the pod from the Job as surplus.
                finished += bool((await world.pods()).get(name, {}).get("metadata", {}).get("finalizers"))
                if random.random() < 0.5:
                    await delete(world, name)
            case 3 if names:
                await world.finish(random.choice(names), code=1)
            case 4 if names:
                await delete(world, random.choice(names))
            case 5:
                await edit(world, JOBS, "work", {"suspend": random.random() < 0.4}, step)
            case 6:
                await edit(world, JOBS, "work", {"parallelism": random.randrange(1, 5)}, step)
            case _:
                await world.turn(random.randrange(40))
                await edit(world, JOBS, "work", {}, step)
        if random.random() < 0.5:
            await world.settle()
        world.clock.advance(random.choice([0.0, 0.0, 1.0, 20.0, 700.0]))
    else:
        raise AssertionError(f"the Job did not complete: {job['status']}")
    await world.settle()
    status = (await world.one(JOBS, "work"))["status"]
    assert status["succeeded"] == (8 if mode == "Indexed" else finished) and status["uncountedTerminatedPods"] == {}
    if mode == "Indexed":
        assert status["completedIndexes"] == "0-7"
    assert not any(pod["metadata"].get("finalizers") for pod in (await world.pods()).values())


@pytest.mark.integration
@pytest.mark.parametrize("seed", divide_seeds(test=1, ci=2, total=3))
@pytest.mark.parametrize("policy", ["OrderedReady", "Parallel"])
async def test_a_stateful_set_reaches_its_latest_spec(world, seed, policy):
    random, image, replicas = Random(seed), 0, 3
    await world.run("statefulset-controller")
    template = {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": CONTAINERS}}
    spec = {
        "replicas": replicas,
        "serviceName": "db",
        "selector": {"matchLabels": {"app": "db"}},
        "podManagementPolicy": policy,
        "template": template,
    }
    metadata = {"name": "db", "namespace": "default"}
    await world.client.create(SETS, {"metadata": metadata, "spec": spec})
    for step in range(60):
        names = await active(world)
        match random.randrange(6):
            case 0:
                replicas = random.randrange(6)
                await world.client.scale(SETS, "db", "default", replicas)
            case 1:
                image += 1
                patch = {"spec": {"template": {"spec": {"containers": [{"name": "c", "image": f"i:{image}"}]}}}}
                await world.client.patch(SETS, "db", patch, "default", patch_type="strategic")
            case 2 if names:
                await world.client.delete("pods", random.choice(names), "default")
            case 3 if names:
                await world.finish(random.choice(names), code=1)
            case 4:
                await world.turn(random.randrange(40))
                await edit(world, SETS, "db", {}, step)
            case _:
                await world.ready()
        if random.random() < 0.5:
            await world.settle()
        world.clock.advance(random.choice([0.0, 1.0, 30.0]))
    idle = 0
    for _ in range(40):
        world.clock.advance(30.0)
        await world.settle()
        status = (await world.one(SETS, "db"))["status"]
        is_reached = status.get("updatedReplicas", 0) == status.get("readyReplicas", 0) == replicas
        idle = idle + 1 if is_reached else 0
        if idle == 5:
            break
        await world.ready()
    pods = await world.pods()
    assert sorted(pods) == [f"db-{ordinal}" for ordinal in range(replicas)]
    assert {pod["spec"]["containers"][0]["image"] for pod in pods.values()} <= {f"i:{image}"}
    status = (await world.one(SETS, "db"))["status"]
    counts = [status.get(name, 0) for name in ("replicas", "readyReplicas", "updatedReplicas", "currentReplicas")]
    assert counts == [replicas] * 4 and status["currentRevision"] == status["updateRevision"]


@pytest.mark.integration
@pytest.mark.parametrize("seed", divide_seeds(test=1, ci=2, total=4))
async def test_only_pods_that_may_run_keep_devices(world, seed):
    """Pods are created and deleted, a scheduler allocates claims, users delete claims, and controllers restart."""
    random = Random(seed)
    names = ("resourceclaim-controller", "garbage-collector-controller")
    await world.run(*names)
    await add_template(world)
    for step in range(80):
        pods = await active(world)
        with ignoring("AlreadyExists"):
            await add_claim(world, "shared")
        match random.randrange(8):
            case 0 | 1:
                used = random.choice([{"resourceClaimTemplateName": "one-gpu"}, {"resourceClaimName": "shared"}])
                await world.add_pod(f"pod-{step}", nodeName="node-0", resourceClaims=[{"name": "gpu", **used}])
            case 2 if pods:
                await world.finish(random.choice(pods))
            case 3 if pods:
                await delete(world, random.choice(pods))
            case 4 if claims := await world.names(CLAIMS):
                with ignoring("NotFound"):
                    await world.client.delete(CLAIMS, random.choice(claims), "default")
            case 5:
                await world.stop()
                await world.run(*names)
            case _:
                for claim in await world.all(CLAIMS):
                    users = [name for name in pods if claim["metadata"]["name"] in await claims_of(world, name)]
                    if users and not (claim.get("status") or {}).get("allocation"):
                        with ignoring("Conflict", "NotFound", "Invalid"):
                            await allocate(world, claim["metadata"]["name"], *users)
        if random.random() < 0.5:
            await world.settle()
        world.clock.advance(random.choice([0.0, 1.0, 30.0]))
    for _ in range(5):
        world.clock.advance(30.0)
        await world.settle()
    pods = {name: await claims_of(world, name) for name in await active(world)}
    for claim in await world.all(CLAIMS):
        name, status = claim["metadata"]["name"], claim.get("status") or {}
        users = [user["name"] for user in status.get("reservedFor") or ()]
        assert all(name in pods.get(user, ()) for user in users)
        assert bool(users) == bool(status.get("allocation")) == bool(claim["metadata"].get("finalizers"))
        assert name == "shared" or any(name in claims for claims in pods.values()), f"{name} is left over"
    made = {name for claims in pods.values() for name in claims} - {"shared"}
    assert made <= set(await world.names(CLAIMS))


async def claims_of(world, pod_name: str) -> list[str]:
    """Returns the names of the claims that a pod uses."""
    pod = await world.one("pods", pod_name)
    noted = (pod.get("status") or {}).get("resourceClaimStatuses") or ()
    named = [claim["resourceClaimName"] for claim in pod["spec"]["resourceClaims"] if "resourceClaimName" in claim]
    return [*named, *(status["resourceClaimName"] for status in noted)]
