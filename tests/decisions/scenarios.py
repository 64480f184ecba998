"""Regression scenarios for the controllers and the scheduler. Each reproduces a bug that this project once had."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from tests.decisions.contested_scenarios import CONTESTED
from tests.decisions.player import Player
from tests.decisions.rare_scenarios import job_after_its_first_success, mistaken_owners, shrunk_job

DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  minReadySeconds: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: web, image: "web:1"}]}
"""


async def replaced_set(player: Player) -> None:
    """A StatefulSet is created again while the pods of its predecessor are still terminating."""
    manifest = """
        apiVersion: apps/v1
        kind: StatefulSet
        metadata: {name: db}
        spec:
          replicas: 2
          serviceName: db
          selector: {matchLabels: {app: db}}
          template:
            metadata: {labels: {app: db}}
            spec: {terminationGracePeriodSeconds: 2, containers: [{name: db, image: "db:1"}]}
    """
    for _ in range(2):
        await player.create(manifest)
        await player.until("apps/v1/statefulsets", "db", lambda db: db["status"].get("readyReplicas") == 2)
        if _ == 0:
            await player.delete("apps/v1/statefulsets", "db")


async def restarting_job(player: Player) -> None:
    """The containers of the pod fail and are restarted until the Job gives up."""
    await player.create("""
        apiVersion: batch/v1
        kind: Job
        metadata: {name: work}
        spec:
          backoffLimit: 2
          template: {spec: {restartPolicy: OnFailure, containers: [{name: c, image: busybox, command: ["false"]}]}}
    """)
    await player.until("batch/v1/jobs", "work", lambda job: (job.get("status") or {}).get("failed"))


def _is_rolled_out(replicas: int) -> Callable[[dict], bool]:
    def holds(web: dict) -> bool:
        status = web.get("status") or {}
        seen = status.get("observedGeneration") == web["metadata"]["generation"]
        return (
            seen
            and status.get("updatedReplicas") == status.get("availableReplicas") == status.get("replicas") == replicas
        )

    return holds


async def paused_rollout(player: Player) -> None:
    """A Deployment is changed and scaled while it is paused, then resumed."""
    await player.create(DEPLOYMENT)
    await player.until("apps/v1/deployments", "web", _is_rolled_out(3))
    await player.change("apps/v1/deployments", "web", paused=True)
    template = {"spec": {"containers": [{"name": "web", "image": "web:2"}]}}
    await player.change("apps/v1/deployments", "web", template=template, replicas=2)
    await player.wait(3.0)
    await player.change("apps/v1/deployments", "web", paused=False)
    await player.until("apps/v1/deployments", "web", _is_rolled_out(2))


async def still_paused(player: Player) -> None:
    """A Deployment is scaled while it is paused."""
    await player.create(DEPLOYMENT)
    await player.until("apps/v1/deployments", "web", _is_rolled_out(3))
    await player.change("apps/v1/deployments", "web", paused=True)
    await player.wait(1.0)
    await player.change("apps/v1/deployments", "web", replicas=1)
    await player.until("apps/v1/deployments", "web", _is_rolled_out(1))


async def too_large(player: Player) -> None:
    """A pod asks for more than any node has."""
    await player.create("""
        apiVersion: v1
        kind: Pod
        metadata: {name: large}
        spec: {containers: [{name: c, image: i, resources: {requests: {cpu: "9999"}}}]}
    """)
    await player.wait(2.0)


async def rejected_pods(player: Player) -> None:
    """The pods of a ReplicaSet need a service account that does not exist."""
    await player.create("""
        apiVersion: apps/v1
        kind: ReplicaSet
        metadata: {name: web}
        spec:
          replicas: 2
          selector: {matchLabels: {app: web}}
          template:
            metadata: {labels: {app: web}}
            spec: {serviceAccountName: absent, containers: [{name: c, image: i}]}
    """)
    await player.wait(3.0)


async def silent_node(player: Player) -> None:
    """A node is created that never reports."""
    await player.create("{apiVersion: v1, kind: Node, metadata: {name: silent}}")
    await player.wait(30.0)
    node = await player.client.get("nodes", "silent")
    assert not node["spec"].get("taints"), "it had no time to report"
    await player.wait(50.0)


async def released_volumes(player: Player) -> None:
    """Claims are deleted. Their volumes have the policy Delete."""
    for name, path in (("a", "/tmp/a"), ("b", "/data/b")):  # noqa: S108
        await player.create(f"""
            apiVersion: v1
            kind: PersistentVolume
            metadata: {{name: released-{name}}}
            spec:
              accessModes: [ReadWriteOnce]
              capacity: {{storage: 1Gi}}
              hostPath: {{path: {path}}}
              persistentVolumeReclaimPolicy: Delete
              storageClassName: class-{name}
        """)
        await player.create(f"""
            apiVersion: v1
            kind: PersistentVolumeClaim
            metadata: {{name: {name}}}
            spec: {{accessModes: [ReadWriteOnce], storageClassName: class-{name}, resources: {{requests: {{storage: 1Gi}}}}}}
        """)
        await player.until("persistentvolumeclaims", name, lambda claim: claim["status"]["phase"] == "Bound")
        await player.delete("persistentvolumeclaims", name)


async def named_ports(player: Player) -> None:
    """The pods of a Service have different numbers for one named port."""
    await player.create("""
        apiVersion: v1
        kind: Service
        metadata: {name: web}
        spec: {selector: {app: web}, ports: [{name: a, port: 80, targetPort: http}, {name: b, port: 81}]}
    """)
    for name, port in (("one", 8080), ("two", 8080), ("three", 9090)):
        await player.create(f"""
            apiVersion: v1
            kind: Pod
            metadata: {{name: {name}, labels: {{app: web}}}}
            spec: {{containers: [{{name: c, image: i, ports: [{{name: http, containerPort: {port}}}]}}]}}
        """)
        await player.until("pods", name, lambda pod: pod["status"]["phase"] == "Running")


async def job_with_failures(player: Player) -> None:
    """The pods of a Job fail. The second one starts only after a while, also if the first one is deleted."""
    await player.create("""
        apiVersion: batch/v1
        kind: Job
        metadata: {name: work}
        spec:
          backoffLimit: 3
          template: {spec: {restartPolicy: Never, containers: [{name: c, image: busybox, command: ["false"]}]}}
    """)
    await player.until("batch/v1/jobs", "work", lambda job: (job.get("status") or {}).get("failed") == 1)
    (failed,), _ = await player.client.list_all("pods", player.namespace)
    await player.delete("pods", failed["metadata"]["name"])
    await player.wait(2.0)


async def budget_of_adopted_pods(player: Player) -> None:
    """A ReplicaSet adopts a pod that was there before. A PDB counts on all its replicas."""
    labels = "{app: web}"
    await player.create(f"""
        apiVersion: policy/v1
        kind: PodDisruptionBudget
        metadata: {{name: web}}
        spec: {{maxUnavailable: 1, selector: {{matchLabels: {labels}}}}}
        ---
        apiVersion: v1
        kind: Pod
        metadata: {{name: early, labels: {labels}}}
        spec: {{containers: [{{name: c, image: i}}]}}
    """)
    await player.until("pods", "early", lambda pod: pod["status"]["phase"] == "Running")
    await player.create(f"""
        apiVersion: apps/v1
        kind: ReplicaSet
        metadata: {{name: web}}
        spec:
          replicas: 3
          selector: {{matchLabels: {labels}}}
          template: {{metadata: {{labels: {labels}}}, spec: {{containers: [{{name: c, image: i}}]}}}}
    """)
    await player.until("apps/v1/replicasets", "web", lambda web: web["status"].get("readyReplicas") == 3)


async def undone_rollout(player: Player) -> None:
    """The image of a new version does not exist. The rollout is given up at its deadline, and then undone."""
    await player.create(DEPLOYMENT.replace("  replicas: 3", "  progressDeadlineSeconds: 6\n  replicas: 3"))
    await player.until("apps/v1/deployments", "web", _is_rolled_out(3))
    for image, reason in (("nosuch:1", "ProgressDeadlineExceeded"), ("web:1", "NewReplicaSetAvailable")):
        template = {"spec": {"containers": [{"name": "web", "image": image}]}}
        await player.change("apps/v1/deployments", "web", template=template)
        await player.until("apps/v1/deployments", "web", lambda web, reason=reason: reason in str(web["status"]))
    await player.until("apps/v1/deployments", "web", _is_rolled_out(3))


async def two_writers(player: Player) -> None:
    """A user resizes the ReplicaSet of a Deployment, and takes a pod out of it by its labels."""
    await player.create(DEPLOYMENT)
    await player.until("apps/v1/deployments", "web", _is_rolled_out(3))
    (found,), _ = await player.client.list_all("apps/v1/replicasets", player.namespace)
    await player.change("apps/v1/replicasets", found["metadata"]["name"], replicas=1)
    pods, _ = await player.client.list_all("pods", player.namespace)
    free = {"metadata": {"labels": {"app": "free"}}}
    await player.client.patch("pods", pods[0]["metadata"]["name"], free, player.namespace)
    await player.wait(6.0)
    await player.until("apps/v1/deployments", "web", lambda web: web["status"].get("availableReplicas"))


async def smaller_job(player: Player) -> None:
    """An indexed Job gets no pods at a time, and then fewer completions, while it runs."""
    await player.create("""
        apiVersion: batch/v1
        kind: Job
        metadata: {name: work}
        spec:
          completionMode: Indexed
          completions: 4
          parallelism: 3
          template:
            spec:
              restartPolicy: Never
              terminationGracePeriodSeconds: 1
              containers: [{name: c, image: busybox, command: [sleep, "8"]}]
    """)
    await player.until("batch/v1/jobs", "work", lambda job: (job.get("status") or {}).get("ready") == 3)
    await player.change("batch/v1/jobs", "work", parallelism=0)
    await player.until("batch/v1/jobs", "work", lambda job: not job["status"].get("ready"))
    await player.change("batch/v1/jobs", "work", completions=2, parallelism=2)
    await player.until("batch/v1/jobs", "work", lambda job: job["status"].get("completionTime"))


Scenario = Callable[[Player], Awaitable[None]]
SCENARIOS: tuple[Scenario, ...] = (
    replaced_set, restarting_job, paused_rollout, still_paused, too_large, rejected_pods, silent_node, released_volumes,
    named_ports, job_with_failures, budget_of_adopted_pods, shrunk_job, job_after_its_first_success, mistaken_owners,
    undone_rollout, two_writers, smaller_job, *CONTESTED,
)  # fmt: skip
