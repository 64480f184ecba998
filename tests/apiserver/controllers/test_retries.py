"""Controllers retry failed work, even when no later event signals that it can succeed."""

from __future__ import annotations

from typing import Any

from apiserver.client import TransportResponse
from apiserver.errors import conflict
from tests.apiserver.controllers.conftest import CONTAINERS, owned_by
from tests.apiserver.transports import PassingTransport

SETS, JOBS = "apps/v1/statefulsets", "batch/v1/jobs"
TEMPLATE = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS}}


class ConflictsOnce(PassingTransport):
    """Rejects the first deletion of each object, as if another client had just changed it."""

    def __init__(self, transport: Any) -> None:
        super().__init__(transport)
        self.rejected: set[str] = set()

    async def request(self, method: str, path: str, **more: Any) -> TransportResponse:
        if method == "DELETE" and path not in self.rejected:
            self.rejected.add(path)
            raise conflict("", "objects", path.rpartition("/")[2])
        return await super().request(method, path, **more)


async def test_a_stateful_set_gets_a_pod_whose_name_was_in_use(world):
    """This happens after `kubectl replace --force`, while pods of the old StatefulSet are still terminating."""
    await world.add_pod("web-0", metadata={"labels": {"app": "other"}})
    await world.run("statefulset-controller")
    spec = {"replicas": 1, "serviceName": "web", "selector": {"matchLabels": {"app": "web"}}, "template": TEMPLATE}
    await world.client.create(SETS, {"metadata": {"name": "web", "namespace": "default"}, "spec": spec})
    await world.settle()
    await world.client.delete("pods", "web-0", "default", grace_period_s=0)
    pods = await world.until(world.pods, step_s=1.0)
    assert pods["web-0"]["metadata"]["ownerReferences"][0]["name"] == "web"
    assert not [event for event in await world.events() if event[0] == "FailedCreate"]


async def test_an_ephemeral_volume_gets_a_claim_whose_name_was_in_use(world):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    await world.client.create(
        "persistentvolumeclaims", {"metadata": {"name": "p-v", "namespace": "default"}, "spec": spec}
    )
    await world.run("ephemeral-volume-controller")
    volume = {"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}}
    await world.add_pod("p", volumes=[volume])
    await world.settle()
    why = "ephemeral volume v: PVC default/p-v was not created for pod default/p (pod is not owner)"
    assert ("FailedBinding", why) in await world.events()
    await world.client.patch("persistentvolumeclaims", "p-v", {"metadata": {"finalizers": None}}, "default")
    await world.client.delete("persistentvolumeclaims", "p-v", "default")
    (claim,) = await world.until(lambda: world.all("persistentvolumeclaims"))
    assert claim["metadata"]["ownerReferences"][0]["name"] == "p"


async def test_repeated_rejections_are_one_event_with_a_count(world):
    """Each attempt would have another generated name, which is not chosen yet when the pod is rejected."""
    await world.run("replicaset-controller")
    template = {**TEMPLATE, "spec": {**TEMPLATE["spec"], "serviceAccountName": "absent"}}
    spec = {"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    await world.client.create(
        "apps/v1/replicasets", {"metadata": {"name": "web", "namespace": "default"}, "spec": spec}
    )
    await world.settle()
    world.clock.advance(1.0)
    await world.settle()
    why = 'error looking up service account default/absent: serviceaccount "absent" not found'
    assert await world.events() == [("FailedCreate", f'Error creating: pods "web-" is forbidden: {why}')]
    (event,) = await world.all("events")
    assert event["count"] > 1


async def test_a_deletion_that_conflicts_is_retried(world):
    """The object may have changed before the deletion, so that no further event follows."""
    world.connect_through(ConflictsOnce)
    await world.run("garbage-collector-controller", "ttl-after-finished-controller")
    await world.settle()
    missing = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "missing", "uid": "uid-missing"}}
    await world.client.create(
        "configmaps", {"metadata": {"name": "child", "namespace": "default", **owned_by(missing)}}
    )
    spec = {"ttlSecondsAfterFinished": 0, "template": {"spec": {**TEMPLATE["spec"], "restartPolicy": "Never"}}}
    job = await world.client.create(JOBS, {"metadata": {"name": "done", "namespace": "default"}, "spec": spec})
    now = job["metadata"]["creationTimestamp"]
    ended = [{"type": type, "status": "True", "lastTransitionTime": now} for type in ("SuccessCriteriaMet", "Complete")]
    job["status"] = {"startTime": now, "completionTime": now, "conditions": ended}
    await world.client.update_status(JOBS, job)

    async def are_gone() -> bool:
        return not await world.names("configmaps") and not await world.names(JOBS)

    await world.until(are_gone, step_s=0.1)
