"""Bootstrap: creates or updates the objects that must exist before the first request (initial_objects.py).

They are written in a few transactions, without admission and validation: a test checks that they are valid. Several servers may
start on one store at the same time.

Upstream: the post-start hooks in pkg/controlplane and pkg/registry/rbac/rest.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from apiserver.errors import StatusError
from apiserver.objects.kinds import Resource, decode_object
from apiserver.objects.meta import Object, deep_copy
from apiserver.server.assembly.initial_objects import InitialObject
from apiserver.server.registry import Registry, Write
from kvcluster.client import Client, Compare, PutOp

TRANSACTION_OPS = 100
"""The objects per transaction. etcd rejects more than 128 operations by default (--max-txn-ops)."""


async def bootstrap(registry: Registry, kv: Client, objects: Iterable[InitialObject]) -> None:
    """Creates or updates initial objects.

    The Service default/kubernetes is created last, and like any other Service, because it needs a cluster IP.

    Raises StatusError, and propagates store errors.
    """
    wanted = [(registry.catalog.builtin(initial.group, "v1", initial.plural), initial) for initial in objects]
    exist = await asyncio.gather(*(_update(registry, resource, initial) for resource, initial in wanted))
    missing, services = [], []
    for (resource, initial), exists in zip(wanted, exist, strict=True):
        if exists:
            continue
        obj = _decode(resource, initial.obj)
        if resource.plural == "services":
            services.append((resource, obj))
        else:
            key = registry.store(resource).key(obj["metadata"].get("namespace", ""), obj["metadata"]["name"])
            missing.append((key, registry.encode_initial(resource, obj)))
    for start in range(0, len(missing), TRANSACTION_OPS):
        await _put(kv, missing[start : start + TRANSACTION_OPS])
    for resource, service in services:
        try:
            await registry.create(resource, service["metadata"]["namespace"], service)
        except StatusError as error:  # another server may have created the Service or allocated its IP
            if error.reason != "AlreadyExists" and "already allocated" not in error.message:
                raise


async def _update(registry: Registry, resource: Resource, initial: InitialObject) -> bool:
    """Updates the stored object if necessary. Returns False if it does not exist."""
    namespace, name = initial.obj["metadata"].get("namespace", ""), initial.obj["metadata"]["name"]
    stored = await registry.store(resource).find(namespace, name)
    if stored is None:
        return False
    if initial.update is None:
        return True
    wanted, update = _decode(resource, initial.obj), initial.update
    resource.defaults(wanted)
    if update(wanted, stored.obj) is not None:
        await registry.update(Write(resource, namespace, name, lambda old: deep_copy(update(wanted, old) or old)))
    return True


def _decode(resource: Resource, obj: Object) -> Object:
    obj = {"apiVersion": resource.api_version, "kind": resource.kind, **deep_copy(obj)}
    decode_object(obj, resource.schema, resource.version, resource.kind)
    return obj


async def _put(kv: Client, missing: list[tuple[bytes, bytes]]) -> None:
    """Stores new objects in one transaction. If another server has already stored any of them, stores them one by one."""
    response = await kv.txn(
        [Compare(key, "mod", "==", 0) for key, _ in missing], [PutOp(key, value) for key, value in missing], []
    )
    if not response.succeeded:
        for key, value in missing:
            await kv.put_if(key, value, mod_revision=0)
