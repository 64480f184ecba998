"""Finds the objects that the cluster has deleted after they were applied, and that the diagnosis therefore misses.

The `ownerReferences` in the output of `kubectl get` have the UIDs of another cluster. So the garbage collector deletes such an
object, as it does in Kubernetes, unless the cluster does not serve the kind of an owner.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from apiserver.client import Client, Object, discover
from apiserver.errors import StatusError
from apiserver.manifest_check.files import Finding, Manifest

_POD = ("", "Pod")


async def find_deleted(client: Client, manifests_of: Mapping[str, Manifest]) -> list[Finding]:
    """Returns a finding for each deleted pod or dependent.

    `manifests_of` has the manifests by the UIDs of their objects.
    """
    candidates = {
        uid: manifest
        for uid, manifest in manifests_of.items()
        if _list_owners(manifest.object) or _kind_of(manifest.object) == _POD
    }
    if not candidates:
        return []

    served = {(resource.name.group, resource.kind): resource.name for resource in (await discover(client)).resources}
    findings = []
    for kind in sorted({_kind_of(manifest.object) for manifest in candidates.values()} & served.keys()):
        try:
            objects, _ = await client.list_all(served[kind], metadata_only=True)
        except StatusError, TimeoutError:  # the diagnosis reports a kind that cannot be listed
            continue
        existing = {obj["metadata"]["uid"] for obj in objects}
        findings += [
            Finding("not ready", manifest, _explain(manifest.object, served))
            for uid, manifest in candidates.items()
            if _kind_of(manifest.object) == kind and uid not in existing
        ]
    return findings


def _explain(obj: Object, served: Collection[tuple[str, str]]) -> str:
    owners = _list_owners(obj)
    if _kind_of(obj) == _POD and not (owners and all(_kind_of(owner) in served for owner in owners)):
        return "it was deleted: it was evicted, or its node is missing"
    owner = f"{owners[0]['kind'].lower()}/{owners[0]['name']}"
    return f"it was deleted: this cluster has no {owner} with the UID of its owner; remove metadata.ownerReferences"


def _kind_of(obj: Object) -> tuple[str, str]:
    """Returns the API group and the kind of an object or of an owner reference."""
    return obj["apiVersion"].rpartition("/")[0], obj["kind"]


def _list_owners(obj: Object) -> list[Object]:
    return obj["metadata"].get("ownerReferences") or []
