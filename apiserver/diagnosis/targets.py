"""Reads the objects that references may name, for dangling.py.

Only the kinds that are referenced are listed, and only their metadata, except for PersistentVolumes. A Secret or
ConfigMap is read only if a reference needs one of its keys or its type, and its values are discarded at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress

from apiserver.client import Client, Object, ResourceName
from apiserver.diagnosis.dangling import list_checked_references
from apiserver.diagnosis.ineffective import ENDPOINT_KINDS, needs_manual_endpoints
from apiserver.diagnosis.kinds import (
    KubeObject,
)
from apiserver.diagnosis.known_objects import RESOURCES, Targets, builtin_kinds
from apiserver.diagnosis.variables import list_needed_sources
from apiserver.errors import ORDINARY_ERRORS, StatusError
from kvcluster.support.concurrency.tasks import run_all

MAX_CONCURRENT_READS = 8
"""The other reads wait. It equals MAX_CONCURRENT_LISTS of loading.py, for the same reason."""


async def load_targets(client: Client, namespace: str | None, referrers: Iterable[tuple[str, KubeObject]]) -> Targets:
    """Reads the possible targets of `referrers`, which are (kind, object). Omits kinds that cannot be listed.

    Namespaced kinds are listed in `namespace`; None means all namespaces.
    """
    referrers = list(referrers)
    references = frozenset(reference for kind, obj in referrers for reference in list_checked_references(kind, obj))
    kinds = {reference.kind for reference in references} & builtin_kinds().keys()
    if kinds & {"StorageClass", "PersistentVolumeClaim"}:
        kinds.add("PersistentVolume")  # volumes show whether a class or a data source is needed
    if any(needs_manual_endpoints(kind, obj) for kind, obj in referrers):
        kinds.update(ENDPOINT_KINDS)
    keyed = {
        (reference.kind, reference.namespace, reference.name)
        for reference in references
        if reference.keys or reference.types
    }
    keyed.update(source for kind, obj in referrers for source in list_needed_sources(kind, obj))
    by_kind: dict[str, list[Object]] = {}
    slots = asyncio.Semaphore(MAX_CONCURRENT_READS)

    async def read_kind(kind: str) -> None:
        scope = namespace if builtin_kinds()[kind].namespaced else None
        async with slots:
            with suppress(StatusError):
                has_spec = kind in ("PersistentVolume", "Endpoints")
                by_kind[kind], _ = await client.list_all(_resource_of(kind), scope, metadata_only=not has_spec)

    async def read_keys(kind: str, target: Object) -> None:
        metadata = target["metadata"]
        async with slots:
            with suppress(StatusError):
                whole = await client.get(_resource_of(kind), metadata["name"], metadata["namespace"])
                target["keys"] = [*(whole.get("data") or ()), *(whole.get("binaryData") or ())]
                target["type"] = whole.get("type", "")

    await run_all(*map(read_kind, sorted(kinds - RESOURCES.keys())), expected=ORDINARY_ERRORS)
    await run_all(
        *(
            read_keys(kind, target)
            for kind, targets in by_kind.items()
            for target in targets
            if (kind, target["metadata"].get("namespace"), target["metadata"]["name"]) in keyed
        ),
        expected=ORDINARY_ERRORS,
    )
    return Targets(by_kind, namespace, references)


def _resource_of(kind: str) -> ResourceName:
    resource = builtin_kinds()[kind]
    return ResourceName(resource.group, resource.version, resource.plural)
