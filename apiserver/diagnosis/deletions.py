"""Explains a deletion in progress: which object blocks it, and with which finalizer."""

from __future__ import annotations

from apiserver.client import is_deleting, is_finished
from apiserver.client.conditions import list_conditions
from apiserver.diagnosis.kinds import (
    CRD,
    POD,
    KubeObject,
    is_kind,
)
from apiserver.diagnosis.known_objects import KnownObjects
from apiserver.diagnosis.verdicts import Obstacle, name_of
from apiserver.objects import api

DELETING = "it is being deleted"
TERMINATING = "Terminating"
PVC_PROTECTION = "kubernetes.io/pvc-protection"
AUTOMATIC_FINALIZERS = ("foregroundDeletion", "batch.kubernetes.io/job-tracking", PVC_PROTECTION)
"""Finalizers that Kubernetes removes by itself, as soon as other objects are gone or updated."""
MAX_NAMED = 3
"""How many blocking objects are named. The others are counted. More would not fit in a one-line reason."""


def explain_deletion(known: KnownObjects, kind: str, obj: KubeObject) -> Obstacle:
    """Returns the obstacle of an object that is being deleted. Its explanation is "" if nothing blocks it."""
    blockers = [dependent for dependent in _find_dependents(known, kind, obj) if is_deleting(dependent[1])]
    blockers.sort(
        key=lambda blocker: (not is_blocked(blocker[1]), not _finalizers(blocker[1]), name_of(blocker[1], blocker[0]))
    )
    if blockers:
        causes = [_describe_blocker(*blocker) for blocker in blockers[:MAX_NAMED]]
        if more := len(blockers[MAX_NAMED:]):
            causes.append("1 more object remains" if more == 1 else f"{more} more objects remain")
        pods = tuple(blocker for blocker_kind, blocker in blockers if is_kind(blocker, blocker_kind, POD))
        return Obstacle(DELETING, "; ".join(causes), blockers[0][1], reason=TERMINATING, pods=pods)
    causes = [f"finalizers remain: {_finalizers(obj)}"] if _finalizers(obj) else []
    if kind == "Namespace":
        causes += [condition.get("message", "") for condition in list_conditions(obj) if condition["status"] == "True"]
    if PVC_PROTECTION in _finalizers(obj):
        causes += [f"pod/{pod['metadata']['name']} uses it" for pod in _find_consumers(known, obj)[:1]]
    return Obstacle(DELETING, "; ".join(causes), obj, reason=TERMINATING)


def is_blocked(obj: KubeObject) -> bool:
    """Whether an object is being deleted, and waits for a finalizer that Kubernetes does not remove by itself."""
    return is_deleting(obj) and any(
        finalizer not in AUTOMATIC_FINALIZERS for finalizer in obj["metadata"].get("finalizers") or ()
    )


def _describe_blocker(kind: str, obj: KubeObject) -> str:
    cause = f"has the finalizers {_finalizers(obj)}" if _finalizers(obj) else "is still terminating"
    return f"{kind.lower()}/{obj['metadata']['name']} {cause}"


def _finalizers(obj: KubeObject) -> str:
    return ", ".join(obj["metadata"].get("finalizers") or ())


def _find_dependents(known: KnownObjects, kind: str, obj: KubeObject) -> list[tuple[str, KubeObject]]:
    """Returns the objects that must be gone before this one, with their kinds."""
    metadata = obj["metadata"]
    if kind == "Namespace":
        return known.in_namespace(metadata["name"])
    if is_kind(obj, kind, CRD) and "names" in obj.get("spec", ()):
        prefix, defined = f"{obj['spec']['group']}/", obj["spec"]["names"]["kind"]
        return [entry for entry in known if entry[0] == defined and entry[1].get("apiVersion", "").startswith(prefix)]
    return known.descendants(obj) if "foregroundDeletion" in _finalizers(obj) else []


def _find_consumers(known: KnownObjects, pvc: KubeObject) -> list[api.Pod]:
    namespace, name = pvc["metadata"].get("namespace"), pvc["metadata"]["name"]
    users = [
        pod
        for pod in known.of_kind(POD)
        if pod["metadata"]["namespace"] == namespace and not is_finished(pod)
        for volume in pod["spec"].get("volumes") or ()
        if (volume.get("persistentVolumeClaim") or {}).get("claimName") == name
    ]
    return sorted(users, key=lambda pod: pod["metadata"]["name"])
