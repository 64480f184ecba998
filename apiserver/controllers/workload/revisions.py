"""Keeps a workload's template history in ControllerRevisions, which `kubectl rollout history` and `undo` read.

The data of a revision is a patch that restores the template. A new template gets a new revision. If a template was used before,
its old revision gets the highest number. Beyond revisionHistoryLimit, the oldest revisions without pods are deleted. StatefulSets
and DaemonSets share this module.

Upstream: pkg/controller/history.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable
from typing import NamedTuple

import orjson

from apiserver.client import Client, Informer, Object
from apiserver.controllers.controller import delete_object
from apiserver.controllers.deployment.rollout import template_hash
from apiserver.controllers.workload.ownership import claim, controller_reference, selector_matches
from apiserver.errors import StatusError, ignoring
from apiserver.objects import api

REVISION_LABEL = "controller-revision-hash"
"""The label that names the revision that a pod was created from. The revisions of DaemonSets have it too."""
HASH_LABEL = "controller.kubernetes.io/hash"
MAX_COLLISIONS = 16
"""Names that one reconcile tries. Even one collision is rare, so this only ends the loop; then it fails with a Conflict."""


RevisionOwner = api.DaemonSet | api.StatefulSet


class RevisionHistory(NamedTuple):
    """The revision of the current template, all revisions, and the number of name collisions so far."""

    current: api.ControllerRevision
    revisions: list[api.ControllerRevision]
    collisions: int


def sort_revisions(revisions: Iterable[api.ControllerRevision]) -> list[api.ControllerRevision]:
    """Sorts revisions, oldest first."""
    return sorted(
        revisions,
        key=lambda revision: (
            revision.get("revision") or 0,
            revision["metadata"].get("creationTimestamp") or "",
            revision["metadata"]["name"],
        ),
    )


def template_of(revision: api.ControllerRevision) -> api.PodTemplateSpec:
    """Returns a copy of the template that a revision holds."""
    template = copy.deepcopy(revision["data"]["spec"]["template"])
    template.pop("$patch", None)
    return template


def hash_of(revision: api.ControllerRevision) -> str:
    """Returns the hash in a revision's labels."""
    labels = revision["metadata"].get("labels") or {}
    return str(labels.get(HASH_LABEL) or labels.get(REVISION_LABEL) or "")


async def ensure_revision(
    client: Client, owner: RevisionOwner, informer: Informer[api.ControllerRevision], label: str
) -> RevisionHistory:
    """Finds the revision of the owner's template, or creates it. Adopts and releases revisions first.

    `informer` watches ControllerRevisions, and `label` is the label that holds the hash.
    """
    revisions = sort_revisions(await claim(client, api.CONTROLLER_REVISIONS, owner, informer, selector_matches(owner)))
    collisions = int((owner.get("status") or {}).get("collisionCount") or 0)
    data = {"spec": {"template": {**copy.deepcopy(owner["spec"]["template"]), "$patch": "replace"}}}
    number = (revisions[-1].get("revision") or 0) + 1 if revisions else 1
    equal = [revision for revision in revisions if revision.get("data") == data]
    if equal and equal[-1] is revisions[-1]:
        return RevisionHistory(equal[-1], revisions, collisions)
    if equal:
        # `kubectl rollout undo` has restored an old template.
        renumbered = await client.update(api.CONTROLLER_REVISIONS, {**equal[-1], "revision": number})
        others = [revision for revision in revisions if revision is not equal[-1]]
        return RevisionHistory(renumbered, [*others, renumbered], collisions)
    for collision in range(collisions, collisions + MAX_COLLISIONS):
        built = _build(owner, data, number, collision, label)
        revision = await _create(client, built)
        if revision is not None:
            return RevisionHistory(revision, [*revisions, revision], collision)
    raise StatusError(409, "Conflict", f"no free name for a revision of {owner['metadata']['name']}")


def _build(owner: RevisionOwner, data: Object, number: int, collision: int, label: str) -> api.ControllerRevision:
    metadata, template = owner["metadata"], owner["spec"]["template"]
    hash_value = template_hash(template, collision)
    labels = {**((template.get("metadata") or {}).get("labels") or {}), label: hash_value}
    revision: api.ControllerRevision = {
        "apiVersion": "apps/v1",
        "kind": "ControllerRevision",
        "metadata": {
            # As upstream, the name is not shortened. So a DaemonSet with a very long name gets no revision and no pods.
            "name": f"{metadata['name']}-{hash_value}",
            "namespace": metadata["namespace"],
            "labels": labels,
            "ownerReferences": [controller_reference(owner)],
        },
        # With sorted keys, as Go writes them. Otherwise the API server rejects strategic merge patches of the revision.
        "data": orjson.loads(orjson.dumps(data, option=orjson.OPT_SORT_KEYS)),
        "revision": number,
    }
    if metadata.get("annotations"):
        revision["metadata"]["annotations"] = dict(metadata["annotations"])
    return revision


async def _create(client: Client, built: api.ControllerRevision) -> api.ControllerRevision | None:
    """Creates a revision, or reuses an equal one of an earlier owner. Returns None on a name collision."""
    metadata = built["metadata"]
    with ignoring("AlreadyExists"):
        return await client.create(api.CONTROLLER_REVISIONS, built)
    existing = await client.get(api.CONTROLLER_REVISIONS, metadata["name"], metadata["namespace"])
    return existing if existing.get("data") == built["data"] else None


async def truncate(client: Client, owner: RevisionOwner, history: RevisionHistory, live: Iterable[str]) -> None:
    """Deletes the oldest unused revisions beyond revisionHistoryLimit. `live` names the revisions that pods use."""
    kept = {*live, history.current["metadata"]["name"]}
    unused = [revision for revision in sort_revisions(history.revisions) if revision["metadata"]["name"] not in kept]
    # Old revisions that are in use count toward the limit of a DaemonSet, but not toward that of a StatefulSet.
    counted = len(history.revisions) - 1 if owner["kind"] == "DaemonSet" else len(unused)
    for revision in unused[: max(counted - owner["spec"].get("revisionHistoryLimit", 10), 0)]:
        await delete_object(client, api.CONTROLLER_REVISIONS, revision)
