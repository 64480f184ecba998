"""The default REST strategy, and other hooks that several kinds share. resource.py describes the hooks.

Users write the spec, and controllers the status. An ordinary update cannot change the status. A write to /status can change
only the status and, as in Kubernetes, some metadata.

Upstream: apiserver/pkg/registry/rest.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, TypeAlias

from apiserver.errors import Cause
from apiserver.objects.meta import AnyObject, Object, deep_copy, equal_json, parse_path

MutableObject: TypeAlias = Any
"""An argument whose fields are set by name: an `Object`, or any type of `api`. No narrower type accepts both."""

_NOT_SPEC = ("apiVersion", "kind", "metadata", "status")
USER_METADATA = ("labels", "annotations", "finalizers", "ownerReferences")


def set_missing(obj: MutableObject, field: str, value: Any) -> None:
    """Sets a field that is missing or empty. Go does not distinguish the two."""
    if not obj.get(field):
        obj[field] = value


def restore(obj: MutableObject, old: AnyObject, *fields: str) -> None:
    """Restores the old values of fields. A field that `old` does not have is removed."""
    for field in fields:
        if field in old:
            obj[field] = old[field]
        else:
            obj.pop(field, None)


def no_defaults(obj: AnyObject) -> None:
    """Sets no defaults. This is the default `defaults` hook."""


def drop_status(obj: MutableObject) -> None:
    """Removes a status that the client sent. This is the default `prepare_create` hook."""
    obj.pop("status", None)


def default_fields(values: Mapping[str, Any]) -> Callable[[MutableObject], None]:
    """Returns a `defaults` hook that sets missing fields, given by their paths: {"spec.replicas": 1}."""
    fields = []
    for path, value in values.items():
        holder, _, name = path.rpartition(".")
        fields.append((parse_path(holder), name, value))

    def set_fields(obj: Object) -> None:
        for steps, name, value in fields:
            holder = obj
            for step in steps:
                holder = holder.setdefault(step, {})
            if name not in holder:
                holder[name] = deep_copy(value)

    return set_fields


def without_empty(field: str) -> Callable[[Any], Any]:
    """Returns an `as_encoded` hook that omits a top-level field if it is an empty map."""

    def omit(obj: Object) -> Object:
        if obj.get(field) != {}:
            return obj
        return {name: value for name, value in obj.items() if name != field}

    return omit


def initial_status(status: Object) -> Callable[[MutableObject], None]:
    """Returns a prepare_create hook that sets this status."""

    def prepare(obj: MutableObject) -> None:
        obj["status"] = deep_copy(status)

    return prepare


empty_status = initial_status({})


def keep_status(obj: MutableObject, old: AnyObject) -> None:
    """Restores the status. This is the default `prepare_update` hook."""
    restore(obj, old, "status")


def replace_status(obj: MutableObject, old: AnyObject) -> None:
    """Restores everything except status and metadata. This is the default `prepare_status_update` hook."""
    for key in [key for key in obj if key not in _NOT_SPEC]:
        del obj[key]
    for key, value in old.items():
        if key not in _NOT_SPEC:
            obj[key] = value


def replace_only_status(obj: MutableObject, old: AnyObject) -> None:
    """Works like `replace_status`, but also restores the user-written metadata. Newer kinds use it."""
    replace_status(obj, old)
    restore(obj["metadata"], old["metadata"], *USER_METADATA, "deletionTimestamp")


def replace_status_keeping_metadata(obj: MutableObject, old: AnyObject) -> None:
    """Works like `replace_status`, but also restores all metadata except managedFields."""
    replace_status(obj, old)
    sent, obj["metadata"] = obj["metadata"], dict(old["metadata"])
    restore(obj["metadata"], sent, "managedFields")


def no_causes(obj: AnyObject) -> list[Cause]:
    return []


def no_update_causes(obj: AnyObject, old: AnyObject) -> list[Cause]:
    return []


def spec_changed(obj: AnyObject, old: AnyObject) -> bool:
    """Returns whether a field other than metadata and status changed. This is the default `generation_changed` hook."""
    return not all(equal_json(obj.get(key), old.get(key)) for key in {*obj, *old} if key not in _NOT_SPEC)
