"""Scenarios with contention: a name is reused, two objects compete, or a rejected request later becomes valid."""

from __future__ import annotations

from typing import Any

from tests.decisions.player import Player

DEPLOYMENTS, REPLICA_SETS, STATEFUL_SETS = "apps/v1/deployments", "apps/v1/replicasets", "apps/v1/statefulsets"
JOBS, CLAIMS = "batch/v1/jobs", "persistentvolumeclaims"
WEB = {"app": "web"}


def _template(image: str = "web:1", **spec: Any) -> dict[str, Any]:
    pod = {"terminationGracePeriodSeconds": 1, "containers": [{"name": "web", "image": image}], **spec}
    return {"metadata": {"labels": WEB}, "spec": pod}


async def _create(player: Player, resource: str, name: str, **fields: Any) -> None:
    await player.client.create(resource, {"metadata": {"name": name, "namespace": player.namespace}, **fields})


async def _create_workload(player: Player, resource: str, name: str = "web", **spec: Any) -> None:
    await _create(player, resource, name, spec={"selector": {"matchLabels": WEB}, "template": _template(), **spec})


async def _until_ready(player: Player, resource: str, replicas: int, name: str = "web") -> None:
    def holds(found: dict) -> bool:
        status = found.get("status") or {}
        seen = status.get("observedGeneration") == found["metadata"]["generation"]
        newest = status.get("updatedReplicas", replicas if resource == REPLICA_SETS else 0)
        return seen and replicas == status.get("replicas") == status.get("availableReplicas") == newest

    await player.until(resource, name, holds)


async def _start_job(player: Player, seconds: int, **spec: Any) -> None:
    """Creates a Job with two pods at a time that run for some seconds, and waits for them."""
    container = {"name": "c", "image": "busybox", "command": ["sleep", str(seconds)]}
    pod = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 3, "containers": [container]}
    await _create(player, JOBS, "work", spec={"parallelism": 2, "template": {"spec": pod}, **spec})
    await player.until(JOBS, "work", lambda job: (job.get("status") or {}).get("ready") == 2)


async def _create_volume(player: Player, name: str) -> dict[str, Any]:
    """Returns the spec of a claim that fits only this volume."""
    await player.create(f"""
        apiVersion: v1
        kind: PersistentVolume
        metadata: {{name: {name}}}
        spec:
          accessModes: [ReadWriteOnce]
          capacity: {{storage: 1Gi}}
          hostPath: {{path: /data}}
          persistentVolumeReclaimPolicy: Retain
          storageClassName: {name}
    """)
    size = {"resources": {"requests": {"storage": "1Gi"}}}
    return {"accessModes": ["ReadWriteOnce"], "storageClassName": name, **size}


async def taken_pod_name(player: Player) -> None:
    """An unrelated pod has the name that a StatefulSet needs, until it is deleted."""
    await _create(player, "pods", "web-0", spec=_template()["spec"])
    await _create_workload(player, STATEFUL_SETS, replicas=2, serviceName="web")
    await player.wait(3.0)
    await player.delete("pods", "web-0")
    await _until_ready(player, STATEFUL_SETS, 2)


async def repeated_job(player: Player) -> None:
    """A Job is created again while the pods of its predecessor are still terminating."""
    await _start_job(player, 4, completions=2)
    await player.delete(JOBS, "work")
    await _start_job(player, 4, completions=2)
    await player.until(JOBS, "work", lambda job: job["status"].get("completionTime"))


async def orphaned_rollout(player: Player) -> None:
    """A Deployment is deleted without its pods, created again in another size, and takes them back."""
    await _create_workload(player, DEPLOYMENTS, replicas=2)
    await _until_ready(player, DEPLOYMENTS, 2)
    await player.delete(DEPLOYMENTS, "web", "Orphan")
    await player.until(DEPLOYMENTS, "web", lambda web: not web)
    await _create_workload(player, DEPLOYMENTS, replicas=3)
    await _until_ready(player, DEPLOYMENTS, 3)


async def shared_selector(player: Player) -> None:
    """Two ReplicaSets select the same pods. One is deleted without its pods; the other one takes them, and then deletes all."""
    for name in ("web", "other"):
        await _create_workload(player, REPLICA_SETS, name, replicas=2)
        await _until_ready(player, REPLICA_SETS, 2, name)
    await player.delete(REPLICA_SETS, "other", "Orphan")
    await player.until(REPLICA_SETS, "other", lambda other: not other)
    await _until_ready(player, REPLICA_SETS, 2)
    await player.change(REPLICA_SETS, "web", replicas=0)
    await player.wait(4.0)


async def released_pod(player: Player) -> None:
    """A pod that a ReplicaSet selects belongs to something else, until that releases it."""
    metadata = {"name": "other", "namespace": player.namespace}
    other = await player.client.create("configmaps", {"metadata": metadata})
    owner = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "name": "other",
        "uid": other["metadata"]["uid"],
        "controller": True,
    }
    metadata = {"name": "released", "namespace": player.namespace, "labels": WEB, "ownerReferences": [owner]}
    await player.client.create("pods", {"metadata": metadata, "spec": _template()["spec"]})
    await player.until("pods", "released", lambda pod: pod["status"]["phase"] == "Running")
    await player.wait(2.0)
    await _create_workload(player, REPLICA_SETS, replicas=2)
    await _until_ready(player, REPLICA_SETS, 2)
    await player.client.patch("pods", "released", {"metadata": {"ownerReferences": None}}, player.namespace)
    await player.wait(2.0)


async def wanted_volume(player: Player) -> None:
    """Two claims fit one volume. The first one is deleted and created again, but a used volume is not given away."""
    claim = await _create_volume(player, "wanted")
    await _create(player, CLAIMS, "first", spec=claim)
    await player.until(CLAIMS, "first", lambda first: first["status"]["phase"] == "Bound")
    await _create(player, CLAIMS, "second", spec=claim)
    await player.delete(CLAIMS, "first")
    await player.until(CLAIMS, "first", lambda first: not first)
    await _create(player, CLAIMS, "first", spec=claim)
    await player.wait(3.0)


async def claim_in_use(player: Player) -> None:
    """A claim is deleted while a pod uses it, and created again after the pod. Another pod waits for it and its volume."""
    claim = await _create_volume(player, "in-use")
    pod = _template(volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}])["spec"]
    await _create(player, CLAIMS, "data", spec=claim)
    await _create(player, "pods", "first", spec=pod)
    await player.until("pods", "first", lambda first: first["status"]["phase"] == "Running")
    await player.delete(CLAIMS, "data")
    await player.wait(2.0)
    await player.delete("pods", "first")
    await player.until(CLAIMS, "data", lambda data: not data)
    await _create(player, "pods", "second", spec=pod)
    await player.wait(1.0)
    await _create(player, CLAIMS, "data", spec=claim)
    await player.wait(2.0)
    await player.client.patch("persistentvolumes", "in-use", {"spec": {"claimRef": None}})
    await player.until("pods", "second", lambda second: second["status"]["phase"] == "Running")


async def raised_quota(player: Player) -> None:
    """A quota rejects pods of a ReplicaSet until a user raises it."""
    await _create(player, "resourcequotas", "pods", spec={"hard": {"pods": "1"}})
    await player.until("resourcequotas", "pods", lambda quota: (quota.get("status") or {}).get("hard"))
    await _create_workload(player, REPLICA_SETS, replicas=3)
    await player.until(REPLICA_SETS, "web", lambda web: web["status"].get("readyReplicas") == 1)
    await player.change("resourcequotas", "pods", hard={"pods": "3"})
    await _until_ready(player, REPLICA_SETS, 3)


async def late_account(player: Player) -> None:
    """The service account that the pods of a StatefulSet need is created after it."""
    template = _template(serviceAccountName="late")
    await _create_workload(player, STATEFUL_SETS, replicas=2, serviceName="web", template=template)
    await player.wait(3.0)
    await _create(player, "serviceaccounts", "late")
    await _until_ready(player, STATEFUL_SETS, 2)


async def overtaken_rollout(player: Player) -> None:
    """A Deployment gets a third version while the second one, which cannot start, is rolled out."""
    await _create_workload(player, DEPLOYMENTS, replicas=3)
    await _until_ready(player, DEPLOYMENTS, 3)
    await player.change(DEPLOYMENTS, "web", template=_template("nosuch:1"))
    await player.wait(2.0)
    await player.change(DEPLOYMENTS, "web", template=_template("web:3"))
    await _until_ready(player, DEPLOYMENTS, 3)


async def stuck_set(player: Player) -> None:
    """The new version of a StatefulSet cannot start. After it is undone, a user has to delete the broken pod."""
    await _create_workload(player, STATEFUL_SETS, replicas=2, serviceName="web")
    await _until_ready(player, STATEFUL_SETS, 2)
    await player.change(STATEFUL_SETS, "web", template=_template("nosuch:1"))
    await player.until(STATEFUL_SETS, "web", lambda web: web["status"].get("readyReplicas") == 1)
    await player.change(STATEFUL_SETS, "web", template=_template())
    await player.wait(3.0)
    await player.delete("pods", "web-1")
    await _until_ready(player, STATEFUL_SETS, 2)


async def suspended_job(player: Player) -> None:
    """A Job is suspended while it runs, and continues with another size."""
    await _start_job(player, 3, completions=3)
    await player.change(JOBS, "work", suspend=True)
    await player.until(
        JOBS, "work", lambda job: "JobSuspended" in str(job["status"]) and not job["status"].get("active")
    )
    await player.change(JOBS, "work", suspend=False, parallelism=3)
    await player.until(JOBS, "work", lambda job: job["status"].get("completionTime"))


async def held_pod(player: Player) -> None:
    """A ReplicaSet is deleted after its pod, which a finalizer holds for a while."""
    template = _template()
    template["metadata"]["finalizers"] = ["example.com/hold"]
    await _create_workload(player, REPLICA_SETS, replicas=1, template=template)
    await _until_ready(player, REPLICA_SETS, 1)
    await player.delete(REPLICA_SETS, "web", "Foreground")
    await player.wait(3.0)
    assert (await player.client.get(REPLICA_SETS, "web", player.namespace))["metadata"]["deletionTimestamp"]
    (pod,), _ = await player.client.list_all("pods", player.namespace)
    await player.client.patch("pods", pod["metadata"]["name"], {"metadata": {"finalizers": None}}, player.namespace)
    await player.until(REPLICA_SETS, "web", lambda web: not web)


CONTESTED = (
    taken_pod_name, repeated_job, orphaned_rollout, shared_selector, released_pod, wanted_volume, claim_in_use, raised_quota,
    late_account, overtaken_rollout, stuck_set, suspended_job, held_pod,
)  # fmt: skip
