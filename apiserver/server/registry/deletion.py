"""Graceful deletion and finalizers: decides how a delete request affects an object.

    KEEP         nothing: the object is already being deleted, and the request does not shorten its grace period
    MARK         set the deletionTimestamp: finalizers or a grace period delay the removal, which other clients complete
    REMOVE       remove the object
    MARK_FIRST   mark the object, so that watches see it, and then remove it; for a pod that no node has to stop

A second delete may shorten a grace period, never lengthen it.

Upstream: apiserver/pkg/registry/generic/registry/store.go and apiserver/pkg/registry/rest/delete.go.
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.errors import conflict, invalid
from apiserver.features import is_enabled
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object, format_time, not_supported, parse_time
from apiserver.objects.meta import invalid as invalid_value
from apiserver.server.admission import DeleteOptions

PROPAGATIONS = ("Foreground", "Background", "Orphan")
FOREGROUND, ORPHAN = "foregroundDeletion", "orphan"
UNSAFE_OPTION = "ignoreStoreReadErrorWithClusterBreakingPotential"

KEEP = "keep"
MARK = "mark"
REMOVE = "remove"
MARK_FIRST = "mark-first"
MAX_GRACE_S = 1 << 32
"""The cap on grace periods. A longer one would result in an invalid deletionTimestamp."""


def check_delete_options(body: Object) -> None:
    """Validates a DeleteOptions object. Raises Invalid."""
    orphan, dry_run = body.get("orphanDependents"), body.get("dryRun") or []
    propagation = body.get("propagationPolicy")
    causes = []
    if orphan is not None and propagation is not None:
        message = "orphanDependents and deletionPropagation cannot be both set"
        causes.append(invalid_value("propagationPolicy", propagation, message))
    if propagation is not None and propagation not in PROPAGATIONS:
        causes.append(not_supported("propagationPolicy", propagation, (*PROPAGATIONS, "nil")))
    if dry_run and any(directive != "All" for directive in dry_run):
        causes.append(not_supported("dryRun", dry_run, ("All",)))
    if is_unsafe_delete(body):
        for field in ("propagationPolicy", "orphanDependents", "gracePeriodSeconds", "preconditions"):
            if body.get(field) is not None:
                causes.append(invalid_value(UNSAFE_OPTION, True, f"cannot be set together with .{field}"))
    if causes:
        raise invalid("meta.k8s.io", "DeleteOptions", "", causes)


def is_unsafe_delete(body: Object) -> bool:
    """Returns whether a DeleteOptions object asks to remove an object that the server cannot decode."""
    return bool(body.get(UNSAFE_OPTION)) and is_enabled("AllowUnsafeMalformedObjectDeletion")


def parse_delete_options(body: Object) -> DeleteOptions:
    """Reads a DeleteOptions object, without validating it."""
    orphan, propagation = body.get("orphanDependents"), body.get("propagationPolicy")
    if orphan is not None:
        propagation = "Orphan" if orphan else "Background"
    preconditions = body.get("preconditions") or {}
    return DeleteOptions(
        body.get("gracePeriodSeconds"),
        propagation or "",
        preconditions.get("uid"),
        preconditions.get("resourceVersion"),
        bool(body.get("dryRun")),
        orphan_dependents=orphan,
    )


def delete_warnings(resource: Resource, options: DeleteOptions) -> list[str]:
    return [resource.delete_warning] if resource.delete_warning and not options.propagation else []


def check_preconditions(resource: Resource, obj: Object, options: DeleteOptions) -> None:
    """Raises Conflict if the object does not have the uid and resourceVersion that the request requires."""
    metadata = obj["metadata"]
    for expected, current_value, field, likely_cause in (
        (options.uid, metadata.get("uid", ""), "UID", "deleted and then recreated"),
        (options.resource_version, metadata["resourceVersion"], "ResourceVersion", "modified"),
    ):
        if expected is None or expected == current_value:
            continue
        if resource.is_deleted_by_uid:
            message = (
                f"Precondition failed: {field} in precondition: {expected}, {field} in object meta: {current_value}"
            )
            raise conflict(resource.group, resource.plural, metadata["name"], message)
        message = (
            f"the {field} in the precondition ({expected}) does not match the {field} in record ({current_value}). "
            f"The object might have been {likely_cause}"
        )
        raise conflict(resource.group, resource.kind, metadata["name"], message)


def is_ready_for_removal(resource: Resource, obj: Object) -> bool:
    """Returns whether an object is being deleted and has no finalizers or grace period left.

    An update that leaves an object in this state removes the object.
    """
    metadata = obj["metadata"]
    if not metadata.get("deletionTimestamp"):
        return False
    is_held = metadata.get("finalizers") or metadata.get("deletionGracePeriodSeconds")
    return not is_held and not _has_spec_finalizers(resource, obj)


def _has_spec_finalizers(resource: Resource, obj: Object) -> bool:
    return resource.has_spec_finalizers and bool((obj.get("spec") or {}).get("finalizers"))


def copy_for_deletion(obj: Object) -> Object:
    """Returns a shallow copy for `begin_deletion`, which shares the fields that a deletion does not mutate."""
    metadata = {**obj["metadata"]}
    if "finalizers" in metadata:
        metadata["finalizers"] = [*metadata["finalizers"]]
    result = {**obj, "metadata": metadata}
    if "status" in obj:
        result["status"] = {**obj["status"]}
    return result


def begin_deletion(resource: Resource, obj: Object, options: DeleteOptions, now_s: float) -> str:
    """Marks the object as being deleted, in place. Returns KEEP, MARK, REMOVE or MARK_FIRST."""
    metadata = obj["metadata"]
    if resource.prepare_delete is not None and not metadata.get("deletionTimestamp"):
        metadata["deletionTimestamp"] = format_time(now_s)
        resource.prepare_delete(obj, metadata["deletionTimestamp"])
        if resource.has_spec_finalizers:  # the first delete of a CRD ignores propagationPolicy
            # For a namespace, `orphanDependents: false` means a foreground deletion.
            is_foreground = options.orphan_dependents is False
            _set_finalizers(
                resource, metadata, options._replace(propagation="Foreground") if is_foreground else options
            )
        return MARK
    if _has_spec_finalizers(resource, obj):
        return KEEP
    grace_s: int | None = None
    if resource.grace_s is not None:
        action = _mark_graceful(obj, resource.grace_s, options, now_s)
        if action == KEEP:
            return KEEP
        if action == MARK:
            grace_s = metadata["deletionGracePeriodSeconds"]
    _set_finalizers(resource, metadata, options)
    if grace_s is not None:
        return MARK if grace_s > 0 or metadata.get("finalizers") else MARK_FIRST
    if not metadata.get("finalizers"):
        return REMOVE
    _mark_finalizing(obj, now_s)
    return MARK


def complete_options(resource: Resource, old: Object, marked: Object, options: DeleteOptions) -> DeleteOptions:
    """Returns the options as admission gets them, for example with the grace period that `begin_deletion` has chosen."""
    if resource.is_deleted_by_uid:
        return options._replace(uid=old["metadata"]["uid"])
    if resource.grace_s is not None and not old["metadata"].get("deletionTimestamp"):
        return options._replace(grace_period_s=marked["metadata"]["deletionGracePeriodSeconds"])
    return options._replace(grace_period_s=1) if (options.grace_period_s or 0) < 0 else options


def _mark_graceful(
    obj: Object, grace_s: Callable[[Object, int | None], int], options: DeleteOptions, now_s: float
) -> str:
    """Sets or shortens the grace period, and returns MARK.

    Returns KEEP if the request does not shorten the current grace period, and REMOVE if that period is already 0.
    """
    metadata = obj["metadata"]
    requested = options.grace_period_s
    if requested is not None and requested < 0:
        requested = 1
    if metadata.get("deletionTimestamp"):
        current = metadata.get("deletionGracePeriodSeconds") or 0
        if not current:
            return REMOVE
        if requested is None or requested >= current:
            return KEEP
        deadline_s = parse_time(metadata["deletionTimestamp"]) - current + requested
        metadata["deletionTimestamp"] = format_time(deadline_s)
        metadata["deletionGracePeriodSeconds"] = requested
        return MARK
    grace = min(grace_s(obj, requested), MAX_GRACE_S)
    metadata["deletionTimestamp"] = format_time(now_s + grace)
    metadata["deletionGracePeriodSeconds"] = grace
    if metadata.get("generation"):
        metadata["generation"] += 1
    return MARK


def _mark_finalizing(obj: Object, now_s: float) -> None:
    """Marks an object that has finalizers, but no grace period."""
    metadata = obj["metadata"]
    if not metadata.get("deletionTimestamp"):
        if metadata.get("generation"):
            metadata["generation"] += 1
        metadata["deletionTimestamp"] = format_time(now_s)
    metadata["deletionGracePeriodSeconds"] = 0


def _set_finalizers(resource: Resource, metadata: Object, options: DeleteOptions) -> None:
    """Sets the finalizer that makes the garbage collector delete the dependents first, or orphan them, or neither."""
    existing = metadata.get("finalizers") or []
    policy = options.propagation
    if not resource.is_garbage_collected:
        orphans = foreground = False
    elif policy:
        orphans, foreground = policy == "Orphan", policy == "Foreground"
    else:
        gc_finalizers = [name for name in existing if name in (ORPHAN, FOREGROUND)]
        foreground = gc_finalizers[:1] == [FOREGROUND]
        orphans = gc_finalizers[:1] == [ORPHAN] or (not gc_finalizers and resource.orphans_dependents)
    finalizers = [name for name in existing if name not in (FOREGROUND, ORPHAN)]
    if orphans:
        finalizers.append(ORPHAN)
    if foreground:
        finalizers.append(FOREGROUND)
    if set(finalizers) == set(existing):
        return
    if finalizers:
        metadata["finalizers"] = finalizers
    else:
        metadata.pop("finalizers", None)
