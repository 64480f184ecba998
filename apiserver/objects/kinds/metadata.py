"""Validates ObjectMeta. The rules are the same for every kind, except for the name.

Upstream: apimachinery/pkg/api/validation/objectmeta.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from apiserver.errors import MAX_CAUSES, Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.fields import as_prefix, check_each
from apiserver.objects.meta import (
    MAX_ANNOTATIONS_BYTES,
    AnyObject,
    Object,
    check_dns1123_label,
    check_label_value,
    check_path_segment,
    check_qualified_name,
    child,
    forbidden,
    immutable,
    invalid,
    missing,
    too_long,
)

CheckName = Callable[[str], list[str]]

# Standard finalizers, which need no domain prefix.
_STANDARD_FINALIZERS = ("kubernetes", "orphan", "foregroundDeletion")


def is_new(obj: AnyObject) -> bool:
    """Returns whether the object is being created, for rules that do not apply to updates."""
    return "resourceVersion" not in obj["metadata"]


class Validator:
    """A `validate` hook that checks metadata, then the rules of the kind.

    Updates call `metadata` and `rules` directly. `metadata` only requires the name to be a valid path segment, because
    a stored object may predate the kind's rule for names.
    """

    __slots__ = ("rules", "_check_name", "_namespaced", "_any_finalizer", "_rechecks_prefix", "_rules_first")

    def __init__(
        self,
        rules: Callable[[Any], Causes],
        check_name: CheckName,
        namespaced: bool,
        any_finalizer: bool = False,
        rechecks_prefix: bool = False,
        rules_first: bool = False,
    ) -> None:
        """Creates the hook. With `any_finalizer`, finalizers need no domain. See `name_prefix` for `rechecks_prefix`.

        With `rules_first`, the metadata of a new object is checked only if the rest is valid.
        """
        self._rules_first = rules_first
        self._rechecks_prefix = rechecks_prefix
        self.rules = rules
        self._check_name = check_name
        self._namespaced = namespaced
        self._any_finalizer = any_finalizer

    def __call__(self, obj: api.PartialObjectMetadata | Object) -> list[Cause]:
        if self._rules_first:
            return [*self.rules(obj)] or self._metadata(obj, self._check_name)
        return [*self._metadata(obj, self._check_name), *self.rules(obj)]

    def metadata(self, obj: api.PartialObjectMetadata | Object) -> list[Cause]:
        return self._metadata(obj, check_path_segment)

    def name_prefix(self, obj: api.PartialObjectMetadata | Object) -> list[Cause]:
        """Validates a generateName that an update has changed."""
        return _validate_prefix(obj["metadata"], self._check_name, "metadata") if self._rechecks_prefix else []

    def _metadata(self, obj: api.PartialObjectMetadata | Object, check_name: CheckName) -> list[Cause]:
        metadata: api.ObjectMeta = obj.get("metadata") or {}
        causes = validate_metadata(metadata, check_name, self._namespaced)
        if metadata.get("finalizers") and not self._any_finalizer:
            causes += check_each(metadata["finalizers"], "metadata.finalizers", _validate_finalizer_domain)
        return causes


def update_validator(
    rules: Callable[[Any, Any], Causes] = lambda obj, old: [],
) -> Callable[[Any, Any], list[Cause]]:
    """Returns a `validate_update` hook that checks metadata, then the rules of the kind."""
    return lambda obj, old: [*validate_metadata_update(obj["metadata"], old["metadata"]), *rules(obj, old)]


def validate_metadata(
    metadata: api.ObjectMeta, check_name: CheckName, namespaced: bool, path: str = "metadata"
) -> list[Cause]:
    causes = _validate_name(metadata, check_name, path)
    namespace = metadata.get("namespace", "")
    if namespaced:
        if not namespace:
            causes.append(missing(child(path, "namespace")))
        for why in check_dns1123_label(namespace) if namespace else ():
            causes.append(invalid(child(path, "namespace"), namespace, why))
    elif namespace:
        causes.append(forbidden(child(path, "namespace"), "not allowed on this type"))
    if metadata.get("generation", 0) < 0:
        causes.append(invalid(child(path, "generation"), metadata["generation"], "must be greater than or equal to 0"))
    if metadata.get("labels"):
        causes += validate_labels(metadata["labels"], child(path, "labels"))
    if metadata.get("annotations"):
        causes += validate_annotations(metadata["annotations"], child(path, "annotations"))
    if metadata.get("ownerReferences"):
        causes += _validate_owners(metadata["ownerReferences"], child(path, "ownerReferences"))
    finalizers = metadata.get("finalizers") or ()
    for finalizer in finalizers:
        causes += [invalid(child(path, "finalizers"), finalizer, why) for why in check_qualified_name(finalizer)]
    if "orphan" in finalizers and "foregroundDeletion" in finalizers:
        why = "finalizer orphan and foregroundDeletion cannot be both set"
        causes.append(invalid(child(path, "finalizers"), finalizers, why))
    return causes


def _validate_prefix(metadata: api.ObjectMeta, check_name: CheckName, path: str) -> list[Cause]:
    base = metadata.get("generateName")
    if not base:
        return []
    checked = f"{base}a" if check_name is check_path_segment else as_prefix(base)
    return [invalid(child(path, "generateName"), base, why) for why in check_name(checked)]


def _validate_name(metadata: api.ObjectMeta, check_name: CheckName, path: str) -> list[Cause]:
    causes = _validate_prefix(metadata, check_name, path) if "generateName" in metadata else []
    name = metadata.get("name", "")
    if not name:
        causes.append(missing(child(path, "name"), "name or generateName is required"))
    for why in check_name(name) if name else ():
        causes.append(invalid(child(path, "name"), name, why))
    return causes


def validate_labels(labels: dict[str, str], path: str) -> list[Cause]:
    """Validates labels, and other maps from label keys to label values."""
    causes = []
    for key, value in labels.items():
        problems = check_qualified_name(key)
        if problems:
            causes += [invalid(path, key, why) for why in problems]
        problems = check_label_value(value)
        if problems:
            causes += [invalid(path, value, why) for why in problems]
            if len(causes) > MAX_CAUSES:
                break  # a small body can contain very many invalid labels
    return causes


def validate_annotations(annotations: dict[str, str], path: str) -> list[Cause]:
    causes = []
    size_bytes = 0
    for key, value in annotations.items():
        causes += [invalid(path, key, why) for why in check_qualified_name(key.lower())]
        size_bytes += len(key.encode()) + len(value.encode())
    if size_bytes > MAX_ANNOTATIONS_BYTES:
        causes.append(too_long(path, MAX_ANNOTATIONS_BYTES))
    return causes


_NOT_IN_TEMPLATES = (
    "name",
    "generateName",
    "namespace",
    "selfLink",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "ownerReferences",
    "finalizers",
    "managedFields",
)


def validate_template_metadata(metadata: api.ObjectMeta, path: str) -> list[Cause]:
    """Validates the metadata of a PVC or ResourceClaim template, which may have only labels and annotations."""
    causes = validate_annotations(metadata.get("annotations") or {}, child(path, "annotations"))
    causes += validate_labels(metadata.get("labels") or {}, child(path, "labels"))
    return causes + [
        forbidden(child(path, "uID" if name == "uid" else name), "cannot be set")  # Kubernetes' spelling
        for name in _NOT_IN_TEMPLATES
        if metadata.get(name) or (name == "deletionGracePeriodSeconds" and name in metadata)
    ]


def _validate_owners(owners: list[api.OwnerReference], path: str) -> list[Cause]:
    causes: list[Cause] = []
    controllers = []
    for index, owner in enumerate(owners):
        causes += _validate_owner(owner, path, index)
        if owner.get("controller"):
            controllers.append(f"{owner.get('kind')}/{owner.get('name')}")
    if len(controllers) > 1:
        why = (
            'Only one reference can have Controller set to true. Found "true" in references for '
            f"{controllers[0]} and {controllers[1]}"
        )
        causes.append(invalid(path, owners, why))
    return causes


def _validate_owner(owner: api.OwnerReference, path: str, index: int) -> Causes:
    is_reworded = is_enabled("OwnerErrorsHaveIndex")
    if is_reworded:
        path = f"{path}[{index}]"
    version = owner.get("apiVersion", "")
    if is_reworded and not version:
        yield missing(child(path, "apiVersion"), "must not be empty")
    elif version.count("/") > 1 or version[-1:] in ("", "/"):
        why = "must be <group>/<version> or <version>" if is_reworded else "version must not be empty"
        yield invalid(child(path, "apiVersion"), version, why)
    for field in ("kind", "name", "uid"):
        if not owner.get(field):
            where, why = child(path, field), "must not be empty"
            yield missing(where, why) if is_reworded else invalid(where, "", why)
    if (version, owner.get("kind")) == ("v1", "Event"):
        yield invalid(path, owner, "/v1, Kind=Event is disallowed from being an owner")


def _validate_finalizer_domain(finalizer: str, path: str) -> list[Cause]:
    if "/" in finalizer or finalizer in _STANDARD_FINALIZERS:
        return []
    return [invalid(path, finalizer, "name is neither a standard finalizer name nor is it fully qualified")]


def validate_finalizer(finalizer: str, path: str) -> list[Cause]:
    """Validates a finalizer that needs a domain."""
    causes = [invalid(path, finalizer, why) for why in check_qualified_name(finalizer)]
    return causes + _validate_finalizer_domain(finalizer, path)


def warnings_for_finalizers(
    obj: api.PartialObjectMetadata | Object, old: api.PartialObjectMetadata | Object | None
) -> list[str]:
    """Warns about added finalizers without a domain. This is the `warn` hook of kinds that allow such finalizers."""
    existing = () if old is None else old["metadata"].get("finalizers") or ()
    added = sorted({*(obj["metadata"].get("finalizers") or ())}.difference(existing))
    why = "prefer a domain-qualified finalizer name to avoid accidental conflicts with other finalizer writers"
    return [
        f'metadata.finalizers: "{name}": {why}'
        for name in added
        if "/" not in name and name not in ("orphan", "foregroundDeletion")
    ]


def validate_metadata_update(metadata: api.ObjectMeta, old: api.ObjectMeta) -> list[Cause]:
    """Rejects changes of immutable metadata."""
    causes = []
    for field in ("name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"):
        if metadata.get(field, "") != old.get(field, ""):  # null is a value: the zero time
            causes.append(immutable(f"metadata.{field}", metadata.get(field, "")))
    if old.get("deletionTimestamp"):
        existing = frozenset(old.get("finalizers") or ())
        added = [name for name in metadata.get("finalizers") or () if name not in existing]
        if added:
            shown = ", ".join(f'"{name}"' for name in added)
            why = f"no new finalizers can be added if the object is being deleted, found new finalizers []string{{{shown}}}"  # noqa: E501
            causes.append(forbidden("metadata.finalizers", why))
    return causes
