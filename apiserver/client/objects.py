"""Accessors for object keys, controller references, deletion and readiness."""

from __future__ import annotations

from apiserver.objects import api
from apiserver.objects.meta import AnyObject, Object, is_condition_true
from apiserver.objects.semantics.references import MIRROR


def is_mirror(pod: api.Pod | Object) -> bool:
    """Whether this is the mirror pod of a static pod. Mirror pods are never started, evicted or drained."""
    return MIRROR in (pod["metadata"].get("annotations") or {})


def key_of(obj: AnyObject) -> str:
    """Returns the object's key: "namespace/name", or "name" without a namespace."""
    metadata = obj["metadata"]
    namespace = metadata.get("namespace")
    return f"{namespace}/{metadata['name']}" if namespace else str(metadata["name"])


def split_key(key: str) -> tuple[str, str]:
    """Returns (namespace, name) of a key; the namespace is "" if there is none."""
    namespace, slash, name = key.partition("/")
    return (namespace, name) if slash else ("", namespace)


def controller_of(obj: AnyObject) -> api.OwnerReference | None:
    """Returns the owner reference with `controller: true` (not a copy), or None."""
    for reference in obj["metadata"].get("ownerReferences") or ():
        if reference.get("controller"):
            return reference
    return None


def is_deleting(obj: AnyObject) -> bool:
    """Whether deletion was requested. Finalizers, or the grace period of a pod, may keep the object for a while."""
    return bool(obj["metadata"].get("deletionTimestamp"))


def is_finished(pod: api.Pod | Object) -> bool:
    """Whether the pod has succeeded or failed, so that its containers will not run again."""
    return (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed")


def is_ready(obj: api.PartialObjectMetadata | Object) -> bool:
    """Whether the condition Ready of a pod or node is "True"."""
    return is_condition_true(obj, "Ready")
