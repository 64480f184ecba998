"""The validation step of a create or update: field errors, the canonical form, and warnings.

Upstream: BeforeCreate and BeforeUpdate in apiserver/pkg/registry/rest.
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.errors import Cause, Causes, invalid
from apiserver.objects.kinds.metadata import Validator
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import (
    LARGE_BYTES,
    RATCHETED,
    STRICT_ERRORS,
    Object,
    deep_copy,
    immutable,
    offload,
    offload_if_slow,
)
from apiserver.server.admission import Attributes
from apiserver.server.registry.metadata import has_same_content, has_same_metadata
from apiserver.server.registry.writes import Write

MANY_LABELS = 1000
"""The number of labels above which an object is validated in a thread, so that other requests do not wait.

Each label is matched against regular expressions, and no real object has as many.
"""


FindCauses = Callable[[Object], list[Cause]]
"""A function that returns the field errors of an object."""


async def validate_object(attributes: Attributes, find_causes: FindCauses) -> None:
    """Validates the object, makes it canonical, and reports its warnings. Raises Invalid."""
    resource, obj, warn = attributes.resource, attributes.obj, attributes.options.warn
    if resource.validation_cost is not None:  # schema validation may be slow
        causes = await offload_if_slow(resource.validation_cost(obj), find_causes, obj)
    elif len(obj["metadata"].get("labels") or ()) > MANY_LABELS:
        causes = await offload(LARGE_BYTES + 1, find_causes, obj)
    else:
        causes = find_causes(obj)
    if causes and (errors := _warn_about_ratcheted(causes, warn)):
        raise invalid(resource.stored.group, resource.kind, obj["metadata"].get("name", ""), errors)
    if resource.as_encoded is not None:
        obj = attributes.obj = resource.as_encoded(obj)
    if resource.canonicalize is not None:
        resource.canonicalize(obj)
    if resource.warn is not None and attributes.subresource in ("", "scale"):
        for warning in resource.warn(obj, attributes.old):
            warn(warning)
    elif resource.warn_status is not None and attributes.subresource == "status":
        for warning in resource.warn_status(obj):
            warn(warning)


def _warn_about_ratcheted(causes: list[Cause], warn: Callable[[str], object]) -> list[Cause]:
    """Reports ratcheted causes (errors in unchanged fields) as warnings, and returns the other causes."""
    for cause in causes:
        if cause.reason == RATCHETED:
            warn(f"{cause.field}: {cause.message}")
    return [cause for cause in causes if cause.reason != RATCHETED]


def find_errors_without_version(resource: Resource, obj: Object) -> list[Cause]:
    """Returns the field errors of a new object that has a resourceVersion, by which validators recognize an update."""
    metadata = {field: value for field, value in obj["metadata"].items() if field != "resourceVersion"}
    return resource.validate({**obj, "metadata": metadata})


def find_update_errors(write: Write, old: Object, is_checked: bool, obj: Object) -> list[Cause]:
    """Returns the field errors of an updated object. `is_checked` is as in Stored."""
    causes = _validate_update(write, old, is_checked, obj)
    if causes and not write.resource.rules.is_custom:
        # Another Kubernetes version may have stored the object without some defaults. Adding them is not a change.
        known = deep_copy(old)
        write.resource.rules.defaults(known)
        if known != old:
            causes = _validate_update(write, known, is_checked, obj)
    metadata, old_metadata = obj["metadata"], old["metadata"]
    for field in ("name", "uid"):  # not every strategy checks the metadata
        if metadata.get(field) != old_metadata.get(field):
            cause = immutable(f"metadata.{field}", metadata.get(field, ""))
            causes = causes if cause in causes else [cause, *causes]
    return causes


def _new_causes(find_causes: Callable[[Object], Causes], obj: Object, old: Object) -> list[Cause]:
    """Returns the field errors, except those of newer rules that the old object already had."""
    causes = [*find_causes(obj)]
    if any(map(_is_of_newer_rule, causes)):
        known = {cause.message for cause in find_causes(old) if _is_of_newer_rule(cause)}
        return [cause for cause in causes if not (_is_of_newer_rule(cause) and cause.message in known)]
    return causes


def _is_of_newer_rule(cause: Cause) -> bool:
    """Returns whether an older version accepted the value: an ambiguous address, or an image volume without an image."""
    return cause.message.endswith(STRICT_ERRORS) or cause.field.endswith(".image.reference")


def _validate_update(write: Write, old: Object, is_checked: bool, obj: Object) -> list[Cause]:
    """Validates an update. Unchanged fields are not validated again."""
    resource, subresource = write.resource.rules, write.subresource
    if subresource == "binding":  # Kubernetes stores a bound pod without validating it
        return []
    strategy = resource.subresource_strategies.get(subresource)
    if strategy is not None:
        return strategy.check_supported(obj, old) or resource.validate(obj) + strategy.validate_update(obj, old)
    if resource.is_custom and subresource == "status":
        return [*resource.validate_status(obj, old)]
    if resource.validate_change is not None:
        return [*resource.validate_change(obj, old)]
    validate = resource.validate
    if not isinstance(validate, Validator):
        causes = validate(obj)
    else:
        has_new_metadata = not is_checked or not has_same_metadata(obj, old)
        causes = validate.metadata(obj) if has_new_metadata else []
        if subresource == "status":
            causes += resource.validate_status(obj, old)
        elif not write.is_internal:
            if has_new_metadata and obj["metadata"].get("generateName") != old["metadata"].get("generateName"):
                causes += validate.name_prefix(obj)
            if not has_same_content(obj, old) or (resource.validates_annotations and has_new_metadata):
                causes += _new_causes(validate.rules, obj, old)
            else:
                causes += resource.validate_kept(obj)
    return causes if write.is_internal else causes + resource.validate_update(obj, old)
