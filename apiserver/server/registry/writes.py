"""Write: the description of one update, which the registry applies and retries on a conflict.

Upstream: UpdatedObjectInfo and BeforeUpdate in apiserver/pkg/registry/rest.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from apiserver.objects.kinds.resource import Resource
from apiserver.objects.kinds.strategy import restore
from apiserver.objects.meta import Object, deep_copy
from apiserver.server.admission import WriteOptions
from apiserver.server.registry.metadata import (
    check_uid,
    ensure_namespace,
    restore_system_fields,
)

Change = Callable[[Object], Object]
"""A function that returns the changed object, or raises StatusError.

It must not mutate its argument, but the result may share unchanged fields with it, even those of its metadata, spec and
status. It may be called in a thread if the object is large.
"""


class Projection(NamedTuple):
    """The conversions for a subresource whose body has its own kind, such as Scale. Admission gets only that kind.

    Attributes:
        extract: Returns the body for a stored object, which `Write.change` and mutating admission get.
        merge: Returns a copy of a stored object, updated with the mutated body. Raises StatusError.
        summarize: Returns the body that validating admission gets.
    """

    extract: Callable[[Object], Object]
    merge: Callable[[Object, Object], Object]
    summarize: Callable[[Object], Object]


class Write(NamedTuple):
    """An update of one object.

    Attributes:
        resource: The resource in the requested version, in which `change` receives and returns the object.
        namespace: The namespace, or "" for a cluster-scoped resource.
        name: The name of the object.
        change: The function that changes the object. It is called again with the newest object on a conflict.
        subresource: A name such as "status", or "" for the object itself.
        options: The user and the options of the request.
        is_replaced: Whether the client has sent the whole object (PUT), whose UID is then a precondition.
        is_internal: Whether this is the server's own change. It may change any field, and leaves generation and
            managedFields as they are. Only metadata and status are validated.
        sets_defaults: Whether the changed object gets the defaults of the requested version.
        projection: The conversions for a subresource of another kind, or None.
    """

    resource: Resource
    namespace: str
    name: str
    change: Change
    subresource: str = ""
    options: WriteOptions = WriteOptions()
    is_replaced: bool = False
    is_internal: bool = False
    sets_defaults: bool = True
    projection: Projection | None = None


def apply_change(write: Write, old: Object, shares_fields: bool) -> Object:
    """Applies the change. The result shares with the old object only fields that later steps do not mutate."""
    obj = write.change(old)
    if not shares_fields:
        copy_shared_fields(obj, old)
    elif not write.is_internal and "spec" in obj and obj["spec"] is not old["spec"]:
        copy_shared_fields(obj["spec"], old["spec"], 1)
    if obj["metadata"].get("namespace", "") != write.namespace:
        ensure_namespace(obj["metadata"], write.namespace)
    if write.is_replaced:
        check_uid(write.resource, obj["metadata"], old["metadata"])
    return obj


def prepare_update(write: Write, obj: Object, old: Object, now: str) -> None:
    """Restores the fields that this update may not change, and sets the generation and server-side timestamps."""
    resource, subresource = write.resource.rules, write.subresource
    if obj["metadata"].get("namespace", "") != write.namespace:  # a webhook may have changed it
        ensure_namespace(obj["metadata"], write.namespace)
    restore_system_fields(obj, old)
    if not write.is_internal:
        has_changed = resource.counts_dropped_fields and resource.generation_changed(obj, old)
        strategy = resource.subresource_strategies.get(subresource)
        if strategy is not None:
            strategy.prepare(obj, old)
        elif subresource == "status":
            resource.prepare_status_update(obj, old)
        else:
            resource.prepare_update(obj, old)
        # After the strategy, so that a discarded change does not raise the generation.
        if (
            resource.tracks_generation
            and subresource != "status"
            and (has_changed or resource.generation_changed(obj, old))
        ):
            obj["metadata"]["generation"] = old["metadata"].get("generation", 0) + 1
    if resource.set_timestamps is not None:
        resource.set_timestamps(obj, old, now)


def copy_shared_fields(subtree: Object, old: Object, levels: int = 2) -> None:
    """Copies the fields that a changed object or subtree shares with the old one, so that it can be mutated.

    managedFields stay shared: they are a third of a pod, and are never mutated.
    """
    for name, value in subtree.items():
        if type(value) is not dict and type(value) is not list:
            continue
        before = old.get(name)
        if value is before:
            if name != "managedFields":
                subtree[name] = deep_copy(value)
        elif levels > 1 and type(value) is dict and type(before) is dict:
            copy_shared_fields(value, before, levels - 1)


def changed_to_hub(write: Write, obj: Object, old: Object) -> Object:
    """Converts a changed object to the hub version, through which all other versions are converted.

    An apply that changes only managedFields keeps the old object,
    because a conversion round trip may change the object: for example, the CPU metric of an HPA moves to the end of its
    list (upstream: managedFieldsUpdater.Apply).
    """
    if write.options.has_effect():
        return write.resource.to_hub(obj)
    kept: Object = deep_copy(old)
    restore(kept["metadata"], obj["metadata"], "managedFields")
    return kept


def as_change(edit: Callable[[Object], object]) -> Change:
    """Wraps a function that mutates an object as a `Change`."""

    def change(old: Object) -> Object:
        obj = {**old, "metadata": dict(old["metadata"])}
        copy_shared_fields(obj, old)
        edit(obj)
        return obj

    return change
