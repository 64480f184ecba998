"""Event filters: a change of any single field that a controller reads triggers a reconcile."""

from __future__ import annotations

from apiserver.controllers.resource_quota import RESYNC_S
from tests.apiserver.controllers.conftest import CONTAINERS, owned_by

BUDGETS, JOBS, SETS = "policy/v1/poddisruptionbudgets", "batch/v1/jobs", "apps/v1/replicasets"
CLAIMS, QUOTAS = "persistentvolumeclaims", "resourcequotas"
SELECTOR = {"matchLabels": {"app": "web"}}


def named(name: str, **more) -> dict:
    return {"metadata": {"name": name, "namespace": "default"}, **more}


async def test_restarts_of_a_container_fail_a_job(world):
    await world.run("job-controller")
    template = {"spec": {"containers": CONTAINERS, "restartPolicy": "OnFailure"}}
    await world.client.create(JOBS, named("work", spec={"backoffLimit": 2, "template": template}))
    (name,) = await world.until(world.pods)
    status = {"name": "c", "image": "i", "imageID": "", "ready": False, "state": {"running": {}}}
    for restarts in range(3):
        reported = {"phase": "Running", "containerStatuses": [{**status, "restartCount": restarts}]}
        await world.set_status(name, reported)
        await world.settle()
        conditions = (await world.one(JOBS, "work"))["status"].get("conditions") or []
        assert {c["reason"] for c in conditions} == ({"BackoffLimitExceeded"} if restarts == 2 else set())


async def test_an_adopted_pod_changes_what_a_pdb_expects(world):
    await world.run("disruption-controller")
    spec = {
        "replicas": 3,
        "selector": SELECTOR,
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS}},
    }
    owner = await world.client.create(SETS, named("web", spec=spec))
    await world.add_pod("a")
    await world.client.create(BUDGETS, named("b", spec={"maxUnavailable": 1, "selector": SELECTOR}))
    await world.settle()
    assert (await world.one(BUDGETS, "b"))["status"]["expectedPods"] == 0
    await world.client.patch("pods", "a", {"metadata": owned_by(owner, controller=True)}, "default")
    await world.settle()
    assert (await world.one(BUDGETS, "b"))["status"]["expectedPods"] == 3


async def test_a_pod_that_another_controller_releases_is_adopted(world):
    """This also holds if that controller's kind is not watched."""
    await world.run("replicaset-controller")
    other = await world.client.create("configmaps", named("other"))
    await world.add_pod("a", metadata=owned_by(other, controller=True))
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS}}
    await world.client.create(SETS, named("web", spec={"replicas": 0, "selector": SELECTOR, "template": template}))
    await world.settle()
    assert await world.undeleted_pods()
    await world.client.patch("pods", "a", {"metadata": {"ownerReferences": None}}, "default")
    await world.settle()
    assert not await world.undeleted_pods()


async def test_a_replica_set_with_an_owner_that_does_not_control_it_is_adopted(world):
    await world.run("deployment-controller")
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS}}
    spec = {"replicas": 0, "selector": SELECTOR, "template": template}
    deployment = await world.client.create("apps/v1/deployments", named("web", spec=spec))
    await world.settle()
    other = await world.client.create("configmaps", named("other"))
    metadata = {"name": "old", "namespace": "default", "labels": {"app": "web"}, **owned_by(other)}
    await world.client.create(SETS, {"metadata": metadata, "spec": spec})
    await world.settle()
    references = (await world.one(SETS, "old"))["metadata"]["ownerReferences"]
    assert [each["uid"] for each in references if each.get("controller")] == [deployment["metadata"]["uid"]]


async def test_a_quota_counts_what_was_allocated_and_drops_pods_of_lost_nodes(world):
    await world.run("resourcequota-controller")
    await world.client.create(QUOTAS, named("q", spec={"hard": {"requests.storage": "9Gi", "pods": "1"}}))
    await world.settle()

    async def has_used(**used: str) -> bool:
        found = (await world.one(QUOTAS, "q")).get("status", {}).get("used") or {}
        return {name: found.get(name.replace("_", ".")) for name in used} == used

    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    await world.client.create(CLAIMS, named("c", spec=spec))
    await world.add_pod("a", nodeName="lost")
    await world.until(lambda: has_used(requests_storage="1Gi", pods="1"), step_s=0.1)
    await world.client.patch_status(CLAIMS, "c", {"status": {"allocatedResources": {"storage": "2Gi"}}}, "default")
    await world.until(lambda: has_used(requests_storage="2Gi", pods="1"), step_s=0.1)
    await world.client.delete("pods", "a", "default", grace_period_s=1)
    await world.settle()
    world.clock.advance(RESYNC_S)
    await world.until(lambda: has_used(pods="0"))
