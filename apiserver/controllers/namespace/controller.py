"""The namespace controller: deletes the content of terminating namespaces.

For each namespace with a deletionTimestamp, all objects of every namespaced resource are deleted: pods first, because other
objects, such as NetworkPolicies, protect them while they run. When nothing is left, the finalizer "kubernetes" is removed through
/finalize, and the API server removes the namespace. Until then, the namespace's conditions report what remains.

Upstream: pkg/controller/namespace/deletion (OrderedNamespaceDeletion).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from apiserver.client import ServedResource, discover, is_deleting, key_of
from apiserver.controllers.controller import ControllerContext, ObjectController
from apiserver.errors import StatusError, ignoring
from apiserver.objects import api
from apiserver.objects.meta import format_time, set_condition
from kvcluster.support.timing.clock import backoff_s

FINALIZER = "kubernetes"

RETRY_S = 0.2
"""The first wait for content that is still terminating. It is short, because tests wait for their namespaces to go."""
FAST_RETRY_S = RETRY_S / 16
"""The same with `delays="fast"`, where the pods of a namespace are gone within milliseconds."""
MAX_RETRY_S = 5.0
"""Each attempt lists the content again, so a stuck namespace is checked rarely. It goes up to this much after its content."""


class _Blockers(NamedTuple):
    """The obstacles to removing a namespace: failed discovery, rejected deletions, remaining objects, finalizers."""

    undiscovered: list[str]
    rejected: list[str]
    remaining: dict[str, int]
    finalizers: dict[str, int]


class NamespaceController(ObjectController[api.Namespace]):
    resource = api.NAMESPACES
    workers = 10

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context, base_delay_s=RETRY_S, max_delay_s=MAX_RETRY_S)
        self._attempts: dict[str, int] = {}
        self._objects.add_handler(on_delete=lambda namespace: self._attempts.pop(key_of(namespace), None))

    def _changed(self, namespace: api.Namespace) -> None:
        if is_deleting(namespace):
            self.queue.add_after(key_of(namespace), self._delays.namespace_deletion_s)

    async def reconcile_object(self, key: str, cached: api.Namespace) -> None:
        # As upstream, any finalizer in the spec is enough for the content to be deleted, also one of another client.
        if not is_deleting(cached) or not (cached.get("spec") or {}).get("finalizers"):
            return
        # Discovery runs each time, because the objects of a new CRD must be deleted too.
        discovery = await discover(self._client)
        blockers = _Blockers(list(discovery.failed), [], {}, {})
        for batch in _deletion_order(discovery.resources):
            for resource in batch:
                try:
                    await self._delete_content(key, resource, blockers)
                except StatusError as error:
                    blockers.rejected.append(error.message)
            if blockers.remaining or blockers.rejected:
                break
        if not any(blockers):
            await self._finalize(key, blockers)
            return
        await self._update_conditions(cached, blockers)
        attempts = self._attempts[key] = self._attempts.get(key, 0) + 1
        first_s = RETRY_S if self._delays.namespace_deletion_s else FAST_RETRY_S
        self.queue.add_after(key, backoff_s(attempts, first_s, MAX_RETRY_S), is_brief=True)

    async def _delete_content(self, namespace: str, resource: ServedResource, blockers: _Blockers) -> None:
        """Deletes all objects of one resource, and counts those that are still there afterward."""
        try:
            if not (await self._client.list(resource.name, namespace, limit=1, metadata_only=True)).get("items"):
                return
            await self._delete_all(namespace, resource)
            contents, _ = await self._client.list_all(resource.name, namespace, metadata_only=True)
        except StatusError as error:
            if error.code in (404, 405):
                return  # no longer served
            raise
        if contents:
            blockers.remaining[f"{resource.name.plural}.{resource.name.group}"] = len(contents)
        for content in contents:
            metadata: api.ObjectMeta = content["metadata"]
            for finalizer in metadata.get("finalizers") or ():
                blockers.finalizers[finalizer] = blockers.finalizers.get(finalizer, 0) + 1

    async def _delete_all(self, namespace: str, resource: ServedResource) -> None:
        if "deletecollection" in resource.verbs:
            await self._client.delete_collection(resource.name, namespace, propagation_policy="Background")
            return
        contents, _ = await self._client.list_all(resource.name, namespace, metadata_only=True)
        for content in contents:
            with ignoring("NotFound"):
                await self._client.delete(resource.name, content["metadata"]["name"], namespace)

    async def _finalize(self, key: str, blockers: _Blockers) -> None:
        # Read again, because /finalize needs the latest resourceVersion and the status may just have been written.
        with ignoring("NotFound"):
            namespace = await self._client.get(api.NAMESPACES, key)
            if not is_deleting(namespace):
                return
            finalizers = (namespace.get("spec") or {}).get("finalizers") or []
            others = [name for name in finalizers if name != FINALIZER]
            if others or namespace["metadata"].get("finalizers"):
                # The namespace stays, so its conditions must not go on blaming content that is gone.
                namespace = await self._update_conditions(namespace, blockers)
            if FINALIZER in finalizers:
                await self._client.finalize({**namespace, "spec": {"finalizers": others}})

    async def _update_conditions(self, cached: api.Namespace, blockers: _Blockers) -> api.Namespace:
        """Returns the written namespace, or `cached` if nothing was written."""
        status: api.NamespaceStatus = {**(cached.get("status") or {}), "phase": "Terminating"}
        now = format_time(self._clock.now_s())
        for type, value, reason, message in _conditions(blockers):
            set_condition(status, {"type": type, "status": value, "reason": reason, "message": message}, now)
        if status != cached.get("status"):
            with ignoring("Conflict", "NotFound"):
                return await self._client.update_status(api.NAMESPACES, {**cached, "status": status})
        return cached


def _deletion_order(resources: Iterable[ServedResource]) -> tuple[list[ServedResource], list[ServedResource]]:
    """Returns pods, and then every other namespaced resource that can be listed and deleted."""
    deletable = [resource for resource in resources if resource.namespaced and {"list", "delete"} <= resource.verbs]
    pods = [resource for resource in deletable if resource.name.plural == "pods" and not resource.name.group]
    return pods, [resource for resource in deletable if resource not in pods]


# Each entry has the condition type, the reason and message prefix for a failure, and the reason and message for
# success.
_CONDITIONS = (
    ("NamespaceDeletionDiscoveryFailure", "DiscoveryFailed", "Discovery failed for some groups, ",
     "ResourcesDiscovered", "All resources successfully discovered"),
    ("NamespaceDeletionGroupVersionParsingFailure", "", "",
     "ParsedGroupVersions", "All legacy kube types successfully parsed"),
    ("NamespaceDeletionContentFailure", "ContentDeletionFailed", "Failed to delete all resource types, ",
     "ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
    ("NamespaceContentRemaining", "SomeResourcesRemain", "Some resources are remaining: ",
     "ContentRemoved", "All content successfully removed"),
    ("NamespaceFinalizersRemaining", "SomeFinalizersRemain", "Some content in the namespace has finalizers remaining: ",
     "ContentHasNoFinalizers", "All content-preserving finalizers finished"),
)  # fmt: skip


def _conditions(blockers: _Blockers) -> list[tuple[str, str, str, str]]:
    """Returns (type, status, reason, message) of each condition, with upstream's messages and order."""
    failed, rejected = blockers.undiscovered, blockers.rejected
    details = (
        f"{len(failed)} failing: unable to retrieve the complete list of server APIs: {', '.join(failed)}"
        if failed
        else "",
        "",
        f"{len(rejected)} remaining: {', '.join(rejected)}" if rejected else "",
        ", ".join(f"{name} has {count} resource instances" for name, count in blockers.remaining.items()),
        ", ".join(f"{name} in {count} resource instances" for name, count in blockers.finalizers.items()),
    )
    return [
        (type, "True", failed_reason, f"{prefix}{detail}") if detail else (type, "False", ok_reason, ok_message)
        for detail, (type, failed_reason, prefix, ok_reason, ok_message) in zip(details, _CONDITIONS, strict=True)
    ]
