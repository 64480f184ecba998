"""End-to-end scenarios that the chaos tests replay under injected faults.

A scenario gets a World with a manual clock and two nodes with eight GPUs each. It returns when its goal is reached.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from math import inf
from textwrap import dedent
from typing import Any

from apiserver.client import Object, find_condition, is_ready
from apiserver.objects import api
from apiserver.objects.meta.values.times import parse_time
from apiserver.testing.local_backend import LocalBackend

STEP_S = 1.0
LIMIT_S = 1800.0

DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "web:1"}]}
"""


class World:
    """A cluster at its baseline, and its clock.

    Attributes:
        head_start_s: The part of a timeout that had passed when the scenario began to wait for it.
    """

    def __init__(self, cluster: LocalBackend) -> None:
        self.cluster = cluster
        self.head_start_s = 0.0
        self._began_s = cluster.clock.monotonic_s()

    @property
    def passed_s(self) -> float:
        return self.cluster.clock.monotonic_s() - self._began_s

    async def until(self, what: str, holds: Callable[[Any], Any]) -> None:
        """Waits until this is true for an object ("deployment/web", {} if there is none), or for all ("pods")."""
        while True:
            objects = self.cluster.objects
            found = (await objects.get(what) or {}) if "/" in what else await objects.list(what)
            if holds(found):
                return
            if self.passed_s > LIMIT_S:
                raise AssertionError(f"{what} never reached the goal: {found}")
            await self.cluster.clock.advance(STEP_S)

    async def add_node(self, **options: Any) -> None:
        adding = asyncio.create_task(self.cluster.fleet.add_node("node-2", **options))
        while not adding.done():  # its requests may have to wait
            await self.cluster.clock.advance(STEP_S)
        adding.result()

    async def fail_node(self, name: str) -> None:
        """The grace period counts from the node's last heartbeat, which a delay of the scenario can move."""
        lease = await self.cluster.client(user_agent="test/kvcluster").get(api.LEASES, name, "kube-node-lease")
        self.head_start_s += self.cluster.clock.now_s() - parse_time(lease["spec"]["renewTime"])
        self.cluster.fleet.node(name).fail()

    async def apply(self, manifest: str, namespace: str = "default") -> None:
        await self.cluster.objects.apply(dedent(manifest), namespace=namespace)

    async def delete(self, resource: str, name: str, namespace: str | None = "default", **options: Any) -> None:
        await self.cluster.client(user_agent="test/kvcluster").delete(resource, name, namespace, **options)


def status(obj: Object, field: str) -> Any:
    """None if the controller has not seen the newest version of the object."""
    found = obj.get("status") or {}
    is_old = found.get("observedGeneration", inf) < obj["metadata"].get("generation", 0) if found else True
    return None if is_old else found.get(field)


def has(condition: str, value: str = "True") -> Callable[[Object], bool]:
    return lambda obj: (find_condition(obj, condition) or {}).get("status") == value


def running(count: int) -> Callable[[list[Object]], bool]:
    return lambda pods: len(pods) == count and all(map(is_ready, pods))


async def rollout(world: World) -> None:
    await world.apply(DEPLOYMENT)
    await world.until("deployment/web", lambda web: status(web, "readyReplicas") == 3)
    await world.apply(DEPLOYMENT.replace("web:1", "web:2"))
    await world.until("deployment/web", lambda web: status(web, "updatedReplicas") == status(web, "readyReplicas") == 3)
    await world.until("pods", running(3))


async def scaling(world: World) -> None:
    await world.apply(DEPLOYMENT)
    await world.until("pods", running(3))
    await world.apply(DEPLOYMENT.replace("replicas: 3", "replicas: 1"))
    await world.until("pods", running(1))
    await world.until("deployment/web", lambda web: status(web, "replicas") == 1)


async def job(world: World) -> None:
    """One of its pods fails."""
    with world.cluster.fleet.pods("job-name=work").keep_running():
        await world.apply("""
            apiVersion: batch/v1
            kind: Job
            metadata: {name: work}
            spec:
              completions: 2
              template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}
        """)
        await world.until("pods", running(1))
        (first,) = await world.cluster.objects.list("pods")
        with world.cluster.fleet.pods(name=first["metadata"]["name"]).fail():
            await world.until("pods", lambda pods: any(status(pod, "phase") == "Failed" for pod in pods))
    with world.cluster.fleet.pods("job-name=work").finish():
        await world.until("job/work", has("Complete"))


async def cron_job(world: World) -> None:
    with world.cluster.fleet.pods().finish():
        await world.apply("""
            apiVersion: batch/v1
            kind: CronJob
            metadata: {name: often}
            spec:
              schedule: "*/5 * * * *"
              successfulJobsHistoryLimit: 1
              jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}
        """)
        await world.until("cronjob/often", lambda cron: status(cron, "lastSuccessfulTime"))


async def stateful_set(world: World) -> None:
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
            spec: {containers: [{name: db, image: "db:1"}]}
          volumeClaimTemplates:
          - metadata: {name: data}
            spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
    """
    await world.apply(manifest)
    await world.until("statefulset/db", lambda db: status(db, "readyReplicas") == 2)
    await world.apply(manifest.replace("db:1", "db:2"))
    await world.until("statefulset/db", lambda db: status(db, "updatedReplicas") == status(db, "currentReplicas") == 2)
    await world.until("pods", running(2))


async def daemon_set(world: World) -> None:
    await world.apply("""
        apiVersion: apps/v1
        kind: DaemonSet
        metadata: {name: agent}
        spec:
          selector: {matchLabels: {app: agent}}
          template:
            metadata: {labels: {app: agent}}
            spec: {containers: [{name: agent, image: agent}]}
    """)
    await world.until("daemonset/agent", lambda agent: status(agent, "numberReady") == 2)
    await world.add_node()
    await world.until("daemonset/agent", lambda agent: status(agent, "numberReady") == 3)


async def preemption(world: World) -> None:
    """Two pods fill both nodes. A high-priority pod preempts the one with the lowest priority."""
    pod = """
        apiVersion: v1
        kind: Pod
        metadata: {name: NAME}
        spec:
          priorityClassName: CLASS
          tolerations: [{operator: Exists}]  # otherwise the victim depends on which node returns first from an outage
          containers: [{name: c, image: i, resources: {requests: {cpu: "CPU"}}}]
    """
    node = await world.cluster.objects.get("node/node-0") or {}
    pod = pod.replace("CPU", node["status"]["allocatable"]["cpu"])
    await world.apply("""
        {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: urgent}, value: 1000}
        ---
        {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: normal}, value: 10}
        ---
        {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: idle}, value: -1}
    """)
    await world.apply(pod.replace("NAME", "first").replace("CLASS", "idle"))
    await world.apply(pod.replace("NAME", "second").replace("CLASS", "normal"))
    await world.until("pods", running(2))
    await world.apply(pod.replace("NAME", "third").replace("CLASS", "urgent"))
    await world.until("pod/third", is_ready)
    await world.apply(pod.replace("NAME", "fourth").replace("CLASS", "idle"))
    await world.until("pod/fourth", has("PodScheduled", "False"))


async def custom_resource(world: World) -> None:
    await world.apply("""
        apiVersion: apiextensions.k8s.io/v1
        kind: CustomResourceDefinition
        metadata: {name: sites.example.com}
        spec:
          group: example.com
          scope: Namespaced
          names: {plural: sites, singular: site, kind: Site}
          versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
        ---
        {apiVersion: example.com/v1, kind: Site, metadata: {name: home}}
    """)
    home = await world.cluster.objects.get("site/home") or {}
    owner = {"apiVersion": "example.com/v1", "kind": "Site", "name": "home", "uid": home["metadata"]["uid"]}
    page = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "page", "ownerReferences": [owner]}}
    await world.cluster.objects.apply(page)
    await world.delete("example.com/v1/sites", "home")
    await world.until("configmap/page", lambda page: not page)
    await world.delete("apiextensions.k8s.io/v1/customresourcedefinitions", "sites.example.com", None)
    await world.until("customresourcedefinition/sites.example.com", lambda crd: not crd)


async def lost_node(world: World) -> None:
    await world.apply(DEPLOYMENT)
    await world.until("deployment/web", lambda web: status(web, "readyReplicas") == 3)
    await world.fail_node("node-1")
    await world.until("deployment/web", lambda web: status(web, "readyReplicas") != 3)
    await world.until("deployment/web", lambda web: status(web, "readyReplicas") == 3)
    world.cluster.fleet.node("node-1").recover()
    await world.until("node/node-1", lambda node: is_ready(node) and not node["spec"].get("taints"))
    await world.until("pods", running(3))


async def namespace(world: World) -> None:
    """A namespace is deleted with all its contents."""
    await world.apply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
    await world.apply(DEPLOYMENT, "shop")
    await world.apply("{apiVersion: v1, kind: Secret, metadata: {name: login}}", "shop")
    await world.until("namespace/shop", lambda shop: shop)
    await world.cluster.clock.advance(2)
    await world.delete("namespaces", "shop", None)
    await world.until("namespace/shop", lambda shop: not shop)


async def deletion(world: World) -> None:
    """A Deployment is deleted after its pods; then its Service and PDB are deleted, and nothing is left."""
    await world.apply(
        DEPLOYMENT
        + """
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 2, selector: {matchLabels: {app: web}}}
"""
    )
    await world.until("poddisruptionbudget/web", lambda budget: status(budget, "disruptionsAllowed") == 1)
    await world.until("endpointslices", lambda slices: sum(len(each["endpoints"] or ()) for each in slices) == 4)
    await world.delete("apps/v1/deployments", "web", propagation_policy="Foreground")
    await world.delete("services", "web")
    await world.until("deployment/web", lambda web: not web)
    await world.until("pods", running(0))
    await world.until("endpointslices", lambda slices: len(slices) == 1)


async def full_cluster(world: World) -> None:
    """An unschedulable pod reports that, and runs as soon as there is a node for it."""
    await world.apply("""
        apiVersion: v1
        kind: Pod
        metadata: {name: big}
        spec: {nodeSelector: {size: big}, containers: [{name: c, image: i}]}
    """)
    await world.until("pod/big", has("PodScheduled", "False"))
    await world.add_node(labels={"size": "big"})
    await world.until("pod/big", is_ready)


async def devices(world: World) -> None:
    """A Job with three pods. Each needs all GPUs of a node, so one has to wait."""
    await world.apply("""
        apiVersion: resource.k8s.io/v1
        kind: ResourceClaimTemplate
        metadata: {name: gpus}
        spec: {spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu.nvidia.com, count: 8}}]}}}
        ---
        apiVersion: batch/v1
        kind: Job
        metadata: {name: train}
        spec:
          completions: 3
          parallelism: 3
          template:
            spec:
              restartPolicy: Never
              containers: [{name: c, image: train, command: [sleep, "20"], resources: {claims: [{name: gpus}]}}]
              resourceClaims: [{name: gpus, resourceClaimTemplateName: gpus}]
    """)
    await world.until("job/train", has("Complete"))
    await world.until("resourceclaims", lambda claims: not any(status(claim, "allocation") for claim in claims))


async def volume(world: World) -> None:
    """A deleted PVC stays until its pod has terminated. Then its PersistentVolume is deleted, too."""
    await world.apply("""
        apiVersion: v1
        kind: PersistentVolumeClaim
        metadata: {name: data}
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
        ---
        apiVersion: v1
        kind: Pod
        metadata: {name: writer}
        spec:
          containers: [{name: c, image: i}]
          volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
    """)
    await world.until("pod/writer", is_ready)
    await world.delete("persistentvolumeclaims", "data")
    await world.cluster.clock.advance(5)
    assert await world.cluster.objects.get("persistentvolumeclaim/data")
    await world.delete("pods", "writer")
    await world.until("persistentvolumeclaim/data", lambda claim: not claim)
    await world.until("persistentvolumes", lambda volumes: not volumes)


async def autoscaling(world: World) -> None:
    """It scales twice: as in Kubernetes, a lost status leaves `lastScaleTime` unset until the next time."""
    deployment = DEPLOYMENT.replace("image:", "resources: {requests: {cpu: 100m}}, image:")
    busy = "annotations: {nodes.kvcluster/cpu-usage: 100m}"
    await world.apply(deployment.replace("{labels: {app: web}}", f"{{labels: {{app: web}}, {busy}}}"))
    await world.until("pods", running(3))
    with world.cluster.fleet.pods("app=web").use(cpu="300m", together=True):
        await world.apply("""
            apiVersion: autoscaling/v2
            kind: HorizontalPodAutoscaler
            metadata: {name: web}
            spec:
              scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
              maxReplicas: 10
              metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}]
        """)
        await world.until("pods", running(6))
    await world.until("pods", running(10))  # without the rule, each pod uses the 100m of its annotation


async def taint(world: World) -> None:
    """A NoExecute taint evicts the pods of a node; one tolerates it for a minute."""
    await world.apply(
        DEPLOYMENT
        + """
---
apiVersion: v1
kind: Pod
metadata: {name: patient}
spec:
  nodeSelector: {kubernetes.io/hostname: node-1}
  tolerations: [{key: repair, operator: Exists, effect: NoExecute, tolerationSeconds: 60}]
  containers: [{name: c, image: i}]
"""
    )
    await world.until("pods", running(4))
    client = world.cluster.client(user_agent="test/kvcluster")
    await client.patch("nodes", "node-1", {"spec": {"taints": [{"key": "repair", "effect": "NoExecute"}]}})
    await world.until("pod/patient", lambda pod: not pod)
    await world.until(
        "pods", lambda pods: running(3)(pods) and {each["spec"]["nodeName"] for each in pods} == {"node-0"}
    )


async def restarted_components(world: World) -> None:
    """The scheduler and the controllers are killed while they have work, and restarted."""
    for name in ("scheduler", "controllers"):
        world.cluster.planes.current.supervisor.kill_one(name)
    await world.apply(DEPLOYMENT)
    for name in ("scheduler", "controllers"):
        world.cluster.planes.current.supervisor.start_one(name)
    await world.until("deployment/web", has("Available"))
    await world.until("pods", running(3))


Scenario = Callable[[World], Awaitable[None]]

SCENARIOS: tuple[Scenario, ...] = (
    rollout, scaling, job, cron_job, stateful_set, daemon_set, preemption, custom_resource, lost_node, namespace, deletion,
    full_cluster, devices, volume, autoscaling, taint, restarted_components,
)  # fmt: skip
