"""Builds a namespace with every kind that a controller watches, for the tests of growth."""

from __future__ import annotations

from apiserver.client import Object
from tests.apiserver.cluster.idle_objects import build
from tests.helpers import builders

DEVICES = "resource.k8s.io/v1"
STORAGE = "storage.k8s.io/v1"
DRIVER = "disks.example.com"


def build_without_spec(api_version: str, kind: str, name: str, **fields: object) -> Object:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def build_mount(claim: str) -> list[Object]:
    return [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]


def build_volume(name: str, **source: Object) -> list[Object]:
    common = {"accessModes": ["ReadWriteMany"], "storageClassName": ""}
    return [
        builders.pv(name, **source, **common),
        builders.pvc(name, volumeName=name, **common),
    ]


def build_shared_objects() -> list[Object]:
    """Builds the objects of which a namespace or a cluster has few, however many applications it has."""
    return [
        build("v1", "ResourceQuota", "team", hard={"pods": "1000", "requests.cpu": "100"}),
        build("v1", "LimitRange", "team", limits=[{"type": "Container", "defaultRequest": {"cpu": "10m"}}]),
        build(STORAGE, "CSIDriver", DRIVER),
        build_without_spec(STORAGE, "VolumeAttributesClass", "fast", driverName=DRIVER, parameters={"iops": "1"}),
        build(DEVICES, "DeviceTaintRule", "note", taint={"key": "example.com/note", "effect": "None"}),
        build_without_spec("rbac.authorization.k8s.io/v1", "ClusterRole", "team"),
        *build_volume("assets", nfs={"server": "nas", "path": "/"}),
        # Only pods that wait or have finished share this one. Running pods would share its attachments, and so be related.
        *build_volume("results", csi={"driver": DRIVER, "volumeHandle": "results"}),
    ]


def build_application(name: str) -> list[Object]:
    """Builds objects that share only a label, the nodes and `build_shared_objects` with other applications."""

    def labels(part: str) -> dict[str, str]:
        return {"instance": "shop", "name": f"{name}-{part}"}

    web = builders.deployment(name, labels=labels("web"), template_spec={"volumes": build_mount("assets")})
    web["spec"]["template"]["metadata"]["annotations"] = {"nodes.kvcluster/cpu-usage": "7m"}
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}
    legacy = {"metadata": {"labels": labels("legacy")}, "spec": builders.pod_spec()}
    results = build_mount("results")
    gates = [{"name": "example.com/queue"}]
    task = builders.pod_spec(
        volumes=results, restartPolicy="Never", containers=[builders.container(command=["sleep", "2"])]
    )
    devices = {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu.nvidia.com"}}]}
    source = {"persistentVolumeName": f"{name}-external"}
    return [
        builders.config_map(name),
        build_without_spec("v1", "Secret", name),
        build_without_spec("v1", "ServiceAccount", name),
        web,
        builders.service(name, selector=labels("web")),
        build("policy/v1", "PodDisruptionBudget", name, selector={"matchLabels": labels("web")}, maxUnavailable=1),
        build("autoscaling/v2", "HorizontalPodAutoscaler", name, scaleTargetRef=target, maxReplicas=5),
        builders.workload("StatefulSet", name, labels=labels("db"), volumeClaimTemplates=[builders.pvc("data")]),
        builders.workload("DaemonSet", name, labels=labels("agent"), template_spec={"nodeSelector": {"agent": name}}),
        build("v1", "ReplicationController", name, replicas=0, template=legacy),
        builders.job(name, template={"spec": task}),
        build("batch/v1", "CronJob", name, schedule="@yearly", jobTemplate={"spec": {"template": {"spec": task}}}),
        builders.pod(name, metadata={"labels": labels("gated")}, schedulingGates=gates, volumes=results),
        build(DEVICES, "ResourceClaim", name, devices=devices),
        build(DEVICES, "ResourceClaimTemplate", name, spec={"devices": devices}),
        build(STORAGE, "VolumeAttachment", name, attacher=DRIVER, nodeName="external", source=source),
    ]
