"""Graceful deletion and finalizers: decides what a delete request does with an object.

    KEEP         nothing: the object is being deleted already, and the request does not shorten its grace period
    MARK         set the deletionTimestamp: finalizers or a grace period delay the removal, which other clients complete
    REMOVE       remove the object
    MARK_FIRST   mark the object, so that watches see it, and then remove it: a pod that no node has to stop

A second delete may shorten a grace period, never lengthen it.

Source of the rules: apiserver registry/generic/registry/store.go and registry/rest/delete.go.
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.errors import conflict, invalid
from apiserver.objects.kinds import Resource
from apiserver.objects.meta import Object, format_time, not_supported, parse_time
from apiserver.objects.meta import invalid as invalid_value
from apiserver.server.admission import DeleteOptions

PROPAGATIONS = ("Foreground", "Background", "Orphan")
FOREGROUND, ORPHAN = "foregroundDeletion", "orphan"
KEEP = "keep"
MARK = "mark"
REMOVE = "remove"
MARK_FIRST = "mark-first"
MAX_GRACE_S = 1 << 32
"""Longer grace periods are shortened to this, because their end would be no valid date."""


def parse_delete_options(body: Object) -> DeleteOptions:
    """Reads a DeleteOptions object. Raises Invalid."""
    orphan, dry_run = body.get("orphanDependents"), body.get("dryRun") or []
    propagation = body.get("propagationPolicy") or ""
    causes = []
    if orphan is not None and propagation:
        text = "orphanDependents and deletionPropagation cannot be both set"
        causes.append(invalid_value("propagationPolicy", propagation, text))
    if propagation and propagation not in PROPAGATIONS:
        causes.append(not_supported("propagationPolicy", propagation, (*PROPAGATIONS, "nil")))
    if dry_run and any(each != "All" for each in dry_run):
        causes.append(not_supported("dryRun", dry_run, ("All",)))
    if causes:
        raise invalid("meta.k8s.io", "DeleteOptions", "", causes)
    if orphan is not None:
        propagation = "Orphan" if orphan else "Background"
    preconditions = body.get("preconditions") or {}
    return DeleteOptions(
        body.get("gracePeriodSeconds"),
        propagation,
        preconditions.get("uid") or "",
        preconditions.get("resourceVersion") or "",
        bool(dry_run),
        cascades=orphan is False,
    )


def delete_warnings(resource: Resource, options: DeleteOptions) -> list[str]:
    return [resource.delete_warning] if resource.delete_warning and not options.propagation else []


def check_preconditions(resource: Resource, obj: Object, options: DeleteOptions) -> None:
    """Raises Conflict if the object does not have the uid and resourceVersion that the request requires."""
    metadata = obj["metadata"]
    for said, known, what, perhaps in (
        (options.uid, metadata.get("uid", ""), "UID", "deleted and then recreated"),
        (options.resource_version, metadata["resourceVersion"], "ResourceVersion", "modified"),
    ):
        if not said or said == known:
            continue
        if resource.has_spec_finalizers:  # Kubernetes has another message for namespaces
            why = f"Precondition failed: {what} in precondition: {said}, {what} in object meta: {known}"
            raise conflict(resource.group, resource.plural, metadata["name"], why)
        why = (
            f"the {what} in the precondition ({said}) does not match the {what} in record ({known}). "
            f"The object might have been {perhaps}"
        )
        raise conflict(resource.group, resource.kind, metadata["name"], why)


def is_gone(resource: Resource, obj: Object) -> bool:
    """Whether an object is being deleted and has no finalizers or grace period left. Then the update removes it."""
    metadata = obj["metadata"]
    if not metadata.get("deletionTimestamp"):
        return False
    is_held = metadata.get("finalizers") or metadata.get("deletionGracePeriodSeconds")
    return not is_held and not _has_spec_finalizers(resource, obj)


def _has_spec_finalizers(resource: Resource, obj: Object) -> bool:
    return resource.has_spec_finalizers and bool((obj.get("spec") or {}).get("finalizers"))


def copy(obj: Object) -> Object:
    """A copy for `plan`, which shares with the object what a deletion does not change in place."""
    metadata = {**obj["metadata"]}
    if "finalizers" in metadata:
        metadata["finalizers"] = [*metadata["finalizers"]]
    made = {**obj, "metadata": metadata}
    if "status" in obj:
        made["status"] = {**obj["status"]}
    return made


def plan(resource: Resource, obj: Object, options: DeleteOptions, now_s: float) -> str:
    """Marks the object as being deleted, in place. Returns KEEP, MARK, REMOVE or MARK_FIRST."""
    metadata = obj["metadata"]
    if resource.has_spec_finalizers and not metadata.get("deletionTimestamp"):
        metadata["deletionTimestamp"] = format_time(now_s)
        resource.prepare_delete(obj, metadata["deletionTimestamp"])
        _set_finalizers(resource, metadata, options)
        return MARK
    if _has_spec_finalizers(resource, obj):
        return KEEP
    grace_s: int | None = None
    if resource.grace_s is not None:
        wait = _mark_graceful(obj, resource.grace_s, options, now_s)
        if wait == KEEP:
            return KEEP
        if wait == MARK:
            grace_s = metadata["deletionGracePeriodSeconds"]
    _set_finalizers(resource, metadata, options)
    if not metadata.get("deletionTimestamp"):
        resource.prepare_delete(obj, format_time(now_s))  # may add a finalizer
    if grace_s is not None:
        return MARK if grace_s > 0 or metadata.get("finalizers") else MARK_FIRST
    if not metadata.get("finalizers"):
        return REMOVE
    _mark_held(obj, now_s)
    return MARK


def _mark_graceful(
    obj: Object, grace_s: Callable[[Object, int | None], int], options: DeleteOptions, now_s: float
) -> str:
    """Returns MARK after setting or shortening the grace period, KEEP if it is already shorter, REMOVE if it is over."""
    metadata = obj["metadata"]
    asked = options.grace_period_s
    if asked is not None and asked < 0:
        asked = 1
    if metadata.get("deletionTimestamp"):
        current = metadata.get("deletionGracePeriodSeconds") or 0
        if not current:
            return REMOVE
        if asked is None or asked >= current:
            return KEEP
        ends_s = parse_time(metadata["deletionTimestamp"]) - current + asked
        metadata["deletionTimestamp"] = format_time(ends_s)
        metadata["deletionGracePeriodSeconds"] = asked
        return MARK
    grace = min(grace_s(obj, asked), MAX_GRACE_S)
    metadata["deletionTimestamp"] = format_time(now_s + grace)
    metadata["deletionGracePeriodSeconds"] = grace
    if metadata.get("generation"):
        metadata["generation"] += 1
    return MARK


def _mark_held(obj: Object, now_s: float) -> None:
    """Marks an object that has finalizers, but no grace period."""
    metadata = obj["metadata"]
    if not metadata.get("deletionTimestamp"):
        if metadata.get("generation"):
            metadata["generation"] += 1
        metadata["deletionTimestamp"] = format_time(now_s)
    metadata["deletionGracePeriodSeconds"] = 0


def _set_finalizers(resource: Resource, metadata: Object, options: DeleteOptions) -> None:
    """Sets the finalizer that tells the garbage collector to delete the dependents first, or to orphan them (or neither)."""
    if not resource.is_garbage_collected:
        return
    known = metadata.get("finalizers") or []
    policy = options.propagation
    if policy:
        orphans, foreground = policy == "Orphan", policy == "Foreground"
    else:
        mine = [name for name in known if name in (ORPHAN, FOREGROUND)]
        foreground = mine[:1] == [FOREGROUND]
        orphans = mine[:1] == [ORPHAN] or (not mine and resource.orphans_dependents)
    finalizers = [name for name in known if name not in (FOREGROUND, ORPHAN)]
    if orphans:
        finalizers.append(ORPHAN)
    if foreground:
        finalizers.append(FOREGROUND)
    if set(finalizers) == set(known):
        return
    if finalizers:
        metadata["finalizers"] = finalizers
    else:
        metadata.pop("finalizers", None)
