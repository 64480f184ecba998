"""Deletes the objects that tests have created in a real cluster, and finds those that other runs have left.

Each deletion has the object's UID as a precondition. The run's label is not enough: an operator may copy it to objects
of other users.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from typing import NamedTuple

from apiserver.client import Client, Object, ResourceName, ServedResource, discover, is_deleting
from apiserver.errors import ServerUnreachableError, StatusError, ignoring
from apiserver.testing.real.run import NAMESPACES, RUN_LABEL, Created, Inventory, Scope
from kvcluster.support.timing import unpatched

CLEANUP_S = 120.0
"""How long to wait until the objects are gone. Those that remain are named in an error.

It is four times the default grace period of a pod, which the deletion of a namespace waits for.
"""
FINALIZER_GRACE_S = 3.0
"""How long an operator has to remove its finalizers from the custom resources of a test.

A running operator needs one reconcile. If it has stopped, each such test pays this time before the finalizers are
removed.
"""
POLL_S = 0.1
"""The first delay between two checks. It doubles up to MAX_POLL_S.

A cluster-scoped object is usually gone by then; a namespace takes seconds, and frequent checks would load a shared
cluster.
"""
MAX_POLL_S = 1.0
CRDS = ResourceName("apiextensions.k8s.io", "v1", "customresourcedefinitions")


async def release_scope(client: Client, scope: Scope) -> None:
    """Deletes the objects of a test or a session, except for those that another one still uses.

    It does not wait for the scope's own namespace, which stays in the inventory until the end of the run.

    Raises:
        TimeoutError: Objects remain after CLEANUP_S.
    """
    inventory, owner = scope.run.inventory, scope.namespace
    async with inventory.locked():
        for obj in inventory.list_objects(owner):
            if inventory.list_owners(obj.uid) != [owner]:
                inventory.release(obj, owner)
        await delete_created(client, inventory, inventory.list_objects(owner), in_background=owner)


async def delete_created(
    client: Client, inventory: Inventory, objects: Collection[Created], *, in_background: str = ""
) -> None:
    """Deletes objects, the newest first, and removes them from the inventory when they are gone.

    A failed request is retried, because its cause may be another of these objects, such as a webhook.

    Args:
        client: A client that may delete them.
        inventory: All objects that the run has created.
        objects: The objects to delete. If they include a namespace, the objects in that namespace are left to the
            namespace controller.
        in_background: A namespace not to wait for. It stays in the inventory.

    Raises:
        TimeoutError: Objects remain after CLEANUP_S. The message names them.
    """
    namespaces = {obj.name for obj in objects if obj.resource == NAMESPACES}
    remaining: dict[Created, str] = {}  # each object that still exists, with the reason for the error message
    for obj in reversed(list(objects)):
        if obj.namespace in namespaces:
            inventory.remove(obj)
        else:
            remaining[obj] = ""

    start_s = unpatched.monotonic()
    delay_s = POLL_S
    while remaining:
        for obj in list(remaining):
            try:
                if await _delete(client, obj):
                    del remaining[obj]
                    inventory.remove(obj)
                elif obj.resource == NAMESPACES and obj.name == in_background:
                    del remaining[obj]
                else:
                    remaining[obj] = "it is still terminating"
            except (StatusError, ServerUnreachableError) as error:
                remaining[obj] = str(error)
        if not remaining:
            return

        elapsed_s = unpatched.monotonic() - start_s
        if elapsed_s > CLEANUP_S:
            reasons = "".join(f"\n  {obj}: {reason}" for obj, reason in remaining.items())
            raise TimeoutError(f"these objects remain in the real cluster after {CLEANUP_S:g} s:{reasons}")
        if elapsed_s > FINALIZER_GRACE_S:
            await _remove_finalizers(client, inventory.list_objects())
        await unpatched.sleep(delay_s)
        delay_s = min(2 * delay_s, MAX_POLL_S)


async def _delete(client: Client, obj: Created) -> bool:
    """Starts the deletion of an object, unless it is terminating. Returns whether it is gone."""
    with ignoring("NotFound"):
        current = await client.get(obj.resource, obj.name, obj.namespace)
        if current["metadata"]["uid"] == obj.uid:  # otherwise, another client has reused the name
            if not is_deleting(current):
                current = await client.delete(
                    obj.resource, obj.name, obj.namespace, uid=obj.uid, propagation_policy="Background"
                )
            # The server responds with a Status if the object is gone, and with the object if it is terminating.
            return current.get("kind") == "Status"
    return True


async def _remove_finalizers(client: Client, created: Collection[Created]) -> None:
    """Removes the finalizers of the tests' terminating custom resources, if the tests have also created the CRD.

    Their operator has usually stopped with the test. All other finalizers stay, because the controllers of the cluster
    may have to release something, such as a volume or a load balancer.
    """
    uids = {entry.uid for entry in created}
    namespaces = {entry.name for entry in created if entry.resource == NAMESPACES}
    crds = [entry for entry in created if entry.resource == CRDS]
    for crd in crds:
        with suppress(StatusError, ServerUnreachableError):  # the next check tries again
            stored_crd = await client.get(CRDS, crd.name)
            spec = stored_crd["spec"]
            served_versions = [version["name"] for version in spec["versions"] if version["served"]]
            if stored_crd["metadata"]["uid"] != crd.uid or not served_versions:
                continue
            resource = ResourceName(spec["group"], served_versions[0], spec["names"]["plural"])
            objects, _ = await client.list_all(resource)
            for obj in objects:
                metadata = obj["metadata"]
                belongs_to_run = metadata["uid"] in uids or metadata.get("namespace") in namespaces
                if belongs_to_run and is_deleting(obj):
                    patch = {"metadata": {"uid": metadata["uid"], "finalizers": None}}
                    await client.patch(resource, metadata["name"], patch, metadata.get("namespace"))


class Leftovers(NamedTuple):
    """The objects that have the label of one run.

    Attributes:
        run_id: The value of the label.
        started: When the oldest one was created, in RFC 3339.
        names: The objects, without those in the run's own namespaces.
        resources: Their resources, as kubectl names them.
    """

    run_id: str
    started: str
    names: list[str]
    resources: list[str]


async def find_leftovers(client: Client) -> list[Leftovers]:
    """Returns the objects of all runs, as far as the user may list them."""
    discovery = await discover(client)
    resources = [resource for resource in discovery.resources if {"list", "delete"} <= resource.verbs]
    cluster_scoped = [resource for resource in resources if not resource.namespaced]
    namespaced = [resource for resource in resources if resource.namespaced]

    # A killed run always leaves its own Namespace, which is cluster-scoped. So if no cluster-scoped object has the label,
    # the expensive lists across all namespaces are not needed.
    labeled = await _list_labeled(client, cluster_scoped)
    if not labeled:
        return []

    # The objects in a run's own namespaces are not reported, because they are deleted with those namespaces.
    namespaces = {obj["metadata"]["name"] for resource, obj in labeled if resource == NAMESPACES}
    for resource, obj in await _list_labeled(client, namespaced):
        if obj["metadata"]["namespace"] not in namespaces:
            labeled.append((resource, obj))

    by_run: defaultdict[str, list[tuple[ResourceName, Object]]] = defaultdict(list)
    for resource, obj in labeled:
        run_id = obj["metadata"]["labels"][RUN_LABEL]
        by_run[run_id].append((resource, obj))
    return [_summarize_run(run_id, objects) for run_id, objects in by_run.items()]


def _summarize_run(run_id: str, objects: list[tuple[ResourceName, Object]]) -> Leftovers:
    names = []
    resources = []
    for resource, obj in objects:
        metadata = obj["metadata"]
        names.append(str(Created(resource, metadata["name"], metadata.get("namespace"), uid="")))
        kubectl_name = resource.plural
        if resource.group:
            kubectl_name += f".{resource.group}"
        if kubectl_name not in resources:
            resources.append(kubectl_name)
    started = min(obj["metadata"]["creationTimestamp"] for _, obj in objects)
    return Leftovers(run_id, started, names, resources)


async def _list_labeled(client: Client, resources: list[ServedResource]) -> list[tuple[ResourceName, Object]]:
    labeled = []
    for resource in resources:
        with suppress(StatusError):  # forbidden, or its conversion webhook is down
            objects, _ = await client.list_all(resource.name, label_selector=RUN_LABEL)
            labeled += [(resource.name, obj) for obj in objects]
    return labeled
