"""Controller references: adopts and releases objects by label selector.

The controller of an object is the owner reference with `controller: true`; there is at most one. An object that matches the
selector and has no controller is adopted; one that no longer matches is released.

Upstream: pkg/controller/controller_ref_manager.go.
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.client import (
    Client,
    Informer,
    ResourceName,
    controller_of,
    is_deleting,
)
from apiserver.client.selection import find_selected, list_terms
from apiserver.controllers.controller import patch_metadata
from apiserver.errors import conflict
from apiserver.objects import api
from apiserver.objects.meta import LabelSelector, label_selector_of

ORPHANS = "orphans"

Workload = api.DaemonSet | api.Deployment | api.Job | api.ReplicaSet | api.ReplicationController | api.StatefulSet
"""The kinds that own objects by label selector."""


def index_orphans[Kind: api.PartialObjectMetadata](informer: Informer[Kind]) -> None:
    """Indexes the labels of objects without a controller, so that `claim` finds them without a search."""
    informer.store.add_index(ORPHANS, lambda child: () if controller_of(child) else list_terms(child))


def controller_reference(owner: api.PartialObjectMetadata) -> api.OwnerReference:
    """Returns the owner reference that makes `owner` an object's controller, with blockOwnerDeletion set."""
    return {
        "apiVersion": owner["apiVersion"],
        "kind": owner["kind"],
        "name": owner["metadata"]["name"],
        "uid": owner["metadata"]["uid"],
        "controller": True,
        "blockOwnerDeletion": True,
    }


def owner_of[Kind: api.PartialObjectMetadata](
    child: api.PartialObjectMetadata, kind: str, owners: Informer[Kind]
) -> Kind | None:
    """Returns the controller of `child`, if it has this kind and still exists with the same UID, else None."""
    reference = controller_of(child)
    if reference is None or reference.get("kind") != kind:
        return None
    owner = owners.get(reference["name"], child["metadata"].get("namespace") or "")
    return owner if owner is not None and owner["metadata"]["uid"] == reference["uid"] else None


def selector_of(owner: Workload) -> LabelSelector:
    """Returns the owner's selector. That of a ReplicationController is a map of labels."""
    selector = owner["spec"].get("selector")
    if owner["kind"] == "ReplicationController":
        return label_selector_of({"matchLabels": selector})
    return label_selector_of(selector)


def selector_matches(owner: Workload) -> Callable[[api.PartialObjectMetadata], bool]:
    """Returns a predicate that matches objects against the owner's selector."""
    selector = selector_of(owner)
    return lambda child: selector.matches(child["metadata"].get("labels"))


async def claim[Kind: api.PartialObjectMetadata](
    client: Client,
    resource: api.Resource[Kind],
    owner: Workload,
    children: Informer[Kind],
    matches: Callable[[Kind], bool],
    *,
    owned: list[Kind] | None = None,
) -> list[Kind]:
    """Adopts and releases objects, and returns those that the owner controls afterward.

    An orphan must satisfy both the owner's selector and `matches`, which may be stricter.

    An owner that is being deleted neither adopts nor releases. Raises StatusError if there are orphans to adopt, but
    the server reports that the owner is terminating or gone: `kubectl delete --cascade=orphan` has released its objects
    permanently.

    `owned` limits the owner's objects that are checked and returned, for a caller that knows the others to be unchanged.
    """
    uid, deleting = owner["metadata"]["uid"], is_deleting(owner)
    claimed: list[Kind] = []
    if owned is None:
        owned = children.owned_by(uid)
    for child in owned:
        if (controller_of(child) or {}).get("uid") != uid:
            continue
        if matches(child):
            claimed.append(child)
        elif not deleting:
            kept = [reference for reference in child["metadata"]["ownerReferences"] if reference["uid"] != uid]
            await patch_metadata(client, resource, child, {"ownerReferences": kept})
    if deleting:
        return claimed
    unowned = find_selected(children, owner["metadata"]["namespace"], selector_of(owner), ORPHANS)
    orphans = [orphan for orphan in unowned if not is_deleting(orphan) and matches(orphan)]
    if orphans:
        await _check_owner(client, owner)
    for orphan in orphans:
        references = [*(orphan["metadata"].get("ownerReferences") or ()), controller_reference(owner)]
        adopted: Kind | None = await patch_metadata(client, resource, orphan, {"ownerReferences": references})
        if adopted is not None:
            claimed.append(adopted)
    return claimed


async def _check_owner(client: Client, owner: Workload) -> None:
    """Rereads the owner from the server, because the informer's copy may be stale."""
    metadata, (group, _, version) = owner["metadata"], owner["apiVersion"].rpartition("/")
    resource = ResourceName(group, version, f"{owner['kind'].lower()}s")
    current = await client.get(resource, metadata["name"], metadata["namespace"])
    if current["metadata"]["uid"] != metadata["uid"] or is_deleting(current):
        raise conflict(group, resource.plural, metadata["name"], "the owner was deleted and cannot adopt objects")
