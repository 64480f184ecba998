"""Gives an object its type by the name of its kind.

A diagnosis walks over objects of all kinds. Each comes with the name of its kind, because the items of a list lack that
field. A rule for one kind begins with a check, after which a type checker knows the object's fields:

    def count_ports(kind: str, obj: KubeObject) -> int:
        if not is_kind(obj, kind, SERVICE):
            return 0
        return len(obj["spec"].get("ports", []))

A custom kind may have the name of a built-in one. Rule that out first, with `is_custom` of known_objects.py.
"""

from __future__ import annotations

from typing import TypeGuard

from apiserver.client import AnyObject, Object
from apiserver.objects import api

KubeObject = api.PartialObjectMetadata | Object
"""An object of any kind, built in or custom. Only its metadata has a type."""
ReplicatedWorkload = api.Deployment | api.StatefulSet | api.ReplicaSet | api.ReplicationController
PodOrTemplate = api.Pod | api.PodTemplateSpec


class Kind[ObjectT: AnyObject = Object]:
    """The name of a built-in kind, with the type of its objects."""

    def __init__(self, name: str) -> None:
        self.name = name


CRD: Kind[api.CustomResourceDefinition] = Kind("CustomResourceDefinition")
DAEMON_SET: Kind[api.DaemonSet] = Kind("DaemonSet")
DEPLOYMENT: Kind[api.Deployment] = Kind("Deployment")
ENDPOINT_SLICE: Kind[api.EndpointSlice] = Kind("EndpointSlice")
ENDPOINTS: Kind[api.Endpoints] = Kind("Endpoints")
EVENT: Kind[api.Event] = Kind("Event")
JOB: Kind[api.Job] = Kind("Job")
NAMESPACE: Kind[api.Namespace] = Kind("Namespace")
NETWORK_POLICY: Kind[api.NetworkPolicy] = Kind("NetworkPolicy")
NODE: Kind[api.Node] = Kind("Node")
PDB: Kind[api.PodDisruptionBudget] = Kind("PodDisruptionBudget")
PERSISTENT_VOLUME: Kind[api.PersistentVolume] = Kind("PersistentVolume")
POD: Kind[api.Pod] = Kind("Pod")
PVC: Kind[api.PersistentVolumeClaim] = Kind("PersistentVolumeClaim")
SERVICE: Kind[api.Service] = Kind("Service")
STATEFUL_SET: Kind[api.StatefulSet] = Kind("StatefulSet")

SCALED = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController")
CREATORS = (*SCALED, "CronJob", "Job")


def is_kind[ObjectT: AnyObject](obj: KubeObject, kind: str, expected: Kind[ObjectT]) -> TypeGuard[ObjectT]:
    """Whether `kind`, which is the kind of `obj`, is the expected one."""
    return kind == expected.name


def is_replicated(obj: KubeObject, kind: str) -> TypeGuard[ReplicatedWorkload]:
    """Whether `kind`, which is the kind of `obj`, is a workload with `spec.replicas`."""
    return kind in SCALED and kind != DAEMON_SET.name
