"""Sets server-managed metadata: UID, generated names, timestamps, generation and managedFields.

Field managers are recorded in the requested version, before admission and the hooks of the kind change the object. A write to
the object does not change the owners of status fields, and a write to /status changes only those owners.

Upstream: apiserver/pkg/registry/rest (meta.go, create.go, update.go) and apimachinery/pkg/util/managedfields.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Callable, Mapping
from functools import lru_cache
from random import Random
from typing import Any

from apiserver.errors import Cause, Causes, StatusError, bad_request, conflict, invalid
from apiserver.features import is_enabled
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.kinds.strategy import restore as restore_fields
from apiserver.objects.meta import (
    FieldNode,
    FindVersion,
    Object,
    WriteContext,
    create_entries,
    decode_managed,
    deep_copy,
    equal_ignoring_times,
    equal_json,
    fits_shape,
    generate_name,
    sorted_json,
    too_long,
    update_entries,
)
from apiserver.objects.meta import invalid as invalid_value
from apiserver.server.admission import UPDATE_VERBS, WriteOptions
from apiserver.server.storage import parse_revision

_SET_BY_SERVER = ("uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink")
_NOTHING: FieldNode = {}
_STATUS: FieldNode = {"f:status": {}}


MAX_SEEDED_UIDS = 512
"""The UIDs that are kept by their seed, because the clusters of a test suite create the same initial objects."""
MAX_KEYS = 100_000
"""The maximum number of keys for which `IdentityGenerator` counts created objects.

Beyond it, all counts are reset. It is five times the pods of the largest cluster that we aim at (decision 0032).
"""
MAX_SEEDED_UIDS = 512
"""The seeded UIDs that are cached, because seeding is slow. A cluster with RBAC starts with about 200 objects."""


class IdentityGenerator:
    """Generates uids and names of objects, at random or reproducibly from a seed.

    With a seed, they depend only on the seed, on the object's key (resource, namespace, name or generateName) and on the number
    of objects created there before. So they are the same in every run, even if concurrent requests arrive in another order.

    Attributes:
        uid_series: Selects another sequence of seeded UIDs. The names stay the same.
        variant: Selects other seeded UIDs and names, and through `vary` also other cluster IPs and node ports.
    """

    def __init__(self, seed: int | None = None) -> None:
        self.uid_series = 0
        self.variant = 0
        self._seed = seed
        self._random = Random()
        self._created: Counter[str] = Counter()

    def uid(self, resource: Resource, namespace: str, name: str) -> str:
        """Returns a random UUID as a string. It avoids the `uuid` module, which takes as long as encoding a pod."""
        if self._seed is None:
            return _build_uid(self._random)
        seed = self._next_seed(f"{resource.storage_prefix}{namespace}/{name}")
        return _seeded_uid(f"{seed} series {self.uid_series}" if self.uid_series else seed)

    def generate_name(self, resource: Resource, namespace: str, base: str) -> str:
        """Generates a name from `base`, the object's generateName."""
        if self._seed is None:
            return generate_name(base, self._random.choice)
        return generate_name(base, Random(self._next_seed(f"{resource.storage_prefix}{namespace}/{base}")).choice)

    def vary(self, seed: str) -> str:
        """Returns the seed of a choice in this variant."""
        return f"{seed} variant {self.variant}" if self.variant else seed

    def save(self) -> dict[str, int]:
        """Returns the position in the sequence of UIDs and names, for `restore`."""
        return dict(self._created)

    def restore(self, position: Mapping[str, int]) -> None:
        """Continues the sequence at a saved position, after the store was restored to its state at that time."""
        self._created = Counter(position)

    def _next_seed(self, key: str) -> str:
        if len(self._created) >= MAX_KEYS:
            self._created.clear()
        self._created[key] += 1
        return self.vary(f"{self._seed} {key} {self._created[key]}")


def _build_uid(random: Random) -> str:
    bits = random.getrandbits(128)
    digits = f"{bits & ~(0xF000 << 64 | 0xC000 << 48) | 0x4000 << 64 | 0x8000 << 48:032x}"
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"


@lru_cache(MAX_SEEDED_UIDS)
@lru_cache(MAX_SEEDED_UIDS)
def _seeded_uid(seed: str) -> str:
    return _build_uid(Random(seed))


def wipe_system_fields(metadata: Object) -> None:
    """Removes the metadata of a new object that only the server may set."""
    for field in _SET_BY_SERVER:
        if field in metadata:
            del metadata[field]


def fill_system_fields(resource: Resource, obj: Object, namespace: str, uid: str, now: str) -> None:
    """Sets the server-managed metadata of a new object, except its name. Raises BadRequest for another namespace."""
    metadata = obj["metadata"]
    metadata["uid"] = uid
    metadata["creationTimestamp"] = now
    if metadata.get("namespace", "") != namespace:  # a webhook may have changed it
        ensure_namespace(metadata, namespace)
    if resource.tracks_generation and (not resource.generation_gate or is_enabled(resource.generation_gate)):
        metadata["generation"] = 1


def ensure_namespace(metadata: Object, namespace: str) -> None:
    """Sets the namespace of the URL, which is "" for a cluster-scoped resource. Raises BadRequest for another one."""
    if namespace:
        check_namespace(metadata, namespace)
        metadata["namespace"] = namespace
    else:
        metadata.pop("namespace", None)


def check_namespace(metadata: Object, namespace: str) -> None:
    """Raises BadRequest if the object's namespace differs from the one in the URL."""
    if metadata.get("namespace") not in (None, "", namespace):
        raise bad_request("the namespace of the provided object does not match the namespace sent on the request")


def check_names(resource: Resource, metadata: Object, namespace: str, name: str) -> None:
    """Raises BadRequest if an object does not have the name and the namespace of the URL."""
    sent_name = metadata.get("name")
    if not sent_name:
        raise bad_request(f"the name of the object ({name} based on URL) was undeterminable: name must be provided")
    if sent_name != name:
        raise bad_request(f"the name of the object ({sent_name}) does not match the name on the URL ({name})")
    if resource.namespaced:
        check_namespace(metadata, namespace)


def clear_storage_fields(metadata: Object, options: WriteOptions) -> str:
    """Removes the resourceVersion from a new object. Returns that version, which only a dry run shows, or "".

    Raises a 500 if a create has a resourceVersion. Kubernetes ignores one that is not a number.
    """
    if "resourceVersion" not in metadata:
        return ""
    version: str = metadata.pop("resourceVersion")
    if revision_or_zero(version) and not options.dry_run and options.verb not in UPDATE_VERBS:
        raise StatusError(500, "", "resourceVersion should not be set on objects to be created")
    return version


def revision_or_zero(version: str) -> int:
    with contextlib.suppress(ValueError):
        return parse_revision(version)
    return 0


def parse_resource_version(metadata: Object) -> int:
    """Returns the resourceVersion that a client sent with an update; 0 if there is none.

    Raises a 500 if it is not a number, as Kubernetes does.
    """
    try:
        return parse_revision(metadata.get("resourceVersion") or "")
    except ValueError as error:
        raise StatusError(500, "", str(error)) from None


def check_uid(resource: Resource, metadata: Object, old_metadata: Object) -> None:
    """Raises Conflict if a client has sent another UID than that of the stored object, as a precondition."""
    uid, stored_uid = metadata.get("uid"), old_metadata.get("uid", "")
    if uid and uid != stored_uid:
        raise failed_precondition(resource, old_metadata, "UID", uid, stored_uid)


def failed_precondition(resource: Resource, metadata: Object, field: str, expected: str, actual: str) -> StatusError:
    """Returns the Conflict with which Kubernetes' storage layer reports a failed precondition."""
    why = f"Precondition failed: {field} in precondition: {expected}, {field} in object meta: {actual}"
    return storage_conflict(resource, metadata, why)


def storage_conflict(resource: Resource, metadata: Object, why: str) -> StatusError:
    """Returns the Conflict with which Kubernetes' storage layer rejects a write to a stored object."""
    key = "/".join(filter(None, (resource.storage_prefix, metadata.get("namespace"), metadata["name"])))
    message = f"StorageError: invalid object, Code: 4, Key: {key}, ResourceVersion: 0, AdditionalErrorMsg: {why}"
    return conflict(resource.group, resource.plural, metadata["name"], message)


def check_resource_version(resource: Resource, obj: Object, old: Object) -> None:
    """Compares the resourceVersion of an updated object with the stored one, and sets it if it is absent or 0.

    Raises Conflict if they differ, Invalid if a required one is missing, and a 500 if it is not a number.
    """
    metadata, old_metadata = obj["metadata"], old["metadata"]
    if metadata.get("resourceVersion") == old_metadata["resourceVersion"]:
        return
    version = parse_resource_version(metadata)
    if not version and not resource.unconditional_update:
        cause = invalid_value("metadata.resourceVersion", 0, "must be specified for an update")
        raise invalid(resource.group, resource.plural, old_metadata["name"], [cause])
    if version and version != int(old_metadata["resourceVersion"]):
        raise conflict(resource.group, resource.plural, old_metadata["name"])
    metadata["resourceVersion"] = old_metadata["resourceVersion"]


def restore_system_fields(obj: Object, old: Object) -> None:
    """Restores the metadata that clients may not change. Validation rejects a new UID, deletionTimestamp or grace period."""
    metadata, old_metadata = obj["metadata"], old["metadata"]
    restore_fields(metadata, old_metadata, "creationTimestamp", "generation")
    if not metadata.get("uid"):
        restore_fields(metadata, old_metadata, "uid")
    if "deletionTimestamp" in old_metadata:
        metadata["deletionTimestamp"] = old_metadata["deletionTimestamp"]
    if "deletionGracePeriodSeconds" in old_metadata:
        metadata.setdefault("deletionGracePeriodSeconds", old_metadata["deletionGracePeriodSeconds"])


def drop_duplicate_owners(obj: Object, warn: Callable[[str], object], *, is_mutated: bool = False) -> None:
    """Keeps the first of several equal owner references, in place. `is_mutated` is true after mutating admission."""
    metadata = obj["metadata"]
    owners = metadata.get("ownerReferences")
    if not owners or len(owners) < 2:
        return
    kept: dict[str, Object] = {}
    duplicates: dict[Any, None] = {}
    for owner in owners:
        key = repr(sorted(owner.items()))
        if key in kept:
            duplicates[owner.get("uid")] = None
        else:
            kept[key] = owner
    if duplicates:
        obj["metadata"] = {**metadata, "ownerReferences": list(kept.values())}
        when = " after mutating admission happens" if is_mutated else ""
        warn(
            f".metadata.ownerReferences contains duplicate entries{when}; "
            "API server dedups owner references in 1.20+, and may reject such requests as early as 1.24; please fix "
            f"your requests; duplicate UID(s) observed: {', '.join(map(str, duplicates))}"
        )


# Field managers -------------------------------------------------------------------------------------------------------


MAX_MANAGER_BYTES, MAX_SUBRESOURCE_BYTES = 128, 256
"""Upstream's FieldManagerMaxLength and MaxSubresourceNameLength."""


def validate_field_manager(manager: str, path: str) -> Causes:
    """Yields the errors of a field manager's name."""
    if len(manager.encode()) > MAX_MANAGER_BYTES:
        yield too_long(path, MAX_MANAGER_BYTES)
    for index, char in enumerate(manager):
        if not char.isprintable():
            yield invalid_value(path, manager, f"invalid character U+{ord(char):04X} (at position {index})")


def _check_entries(resource: Resource, obj: Object, entries: list[Object]) -> None:
    """Raises Invalid if managedFields that a client has sent have invalid names."""
    causes: list[Cause] = []
    for index, entry in enumerate(entries):
        path = f"metadata.managedFields[{index}]"
        causes += validate_field_manager(entry.get("manager", ""), f"{path}.manager")
        if len(entry.get("subresource", "").encode()) > MAX_SUBRESOURCE_BYTES:
            causes.append(too_long(f"{path}.subresource", MAX_SUBRESOURCE_BYTES))
    if causes:
        raise invalid(resource.group, resource.kind, obj["metadata"].get("name", ""), causes)


def build_write_context(
    resource: Resource, subresource: str, options: WriteOptions, now: str, find_version: FindVersion | None
) -> WriteContext:
    """Returns the field manager's WriteContext for a request. `resource` is in the requested version."""
    strategy = resource.rules.subresource_strategies.get(subresource) if subresource else None
    if resource.reset_fields_gate and not is_enabled(resource.reset_fields_gate):
        reset = _NOTHING
    elif subresource == "status":
        reset = resource.status_reset_fields
        if resource.earlier_status_reset is not None and not is_enabled(resource.earlier_status_reset[0]):
            reset = resource.earlier_status_reset[1]
    elif strategy is not None:
        reset = strategy.reset_fields or _NOTHING
    else:
        reset = resource.reset_fields or (_STATUS if resource.has_status else _NOTHING)
    return WriteContext(options.manager, resource.api_version, subresource, now, reset, find_version)


def track_create(
    resource: Resource, obj: Object, options: WriteOptions, now: str, find_version: FindVersion | None = None
) -> None:
    """Sets the managedFields of a new object.

    `obj` is in the version of `resource.rules`, and `resource` is in the requested version.

    The Events of components have none, because managedFields would be nearly half of their size.
    """
    sent = obj["metadata"].pop("managedFields", None)
    if (resource.lifetime_s and options.is_from_component) or (resource.may_not_fit and not _can_track(resource, obj)):
        return
    view = resource.from_hub(deep_copy(obj)) if resource.uses_hub_hooks else obj
    if resource.as_encoded is not None:
        view = resource.as_encoded(view)
    writer = build_write_context(resource, "", options, now, find_version)
    if "f:status" in writer.reset:  # hot path: its fields need not be collected
        view = {key: value for key, value in view.items() if key != "status"}
    entries = create_entries(resource.shape, view, writer, sent)
    if sent:
        _check_entries(resource, obj, entries)
    if entries:
        obj["metadata"]["managedFields"] = entries


def track_update(resource: Resource, obj: Object, old: Object, writer: WriteContext) -> None:
    """Updates the managedFields of a changed object. On entry, `obj` has the managedFields that the client sent."""
    metadata = obj["metadata"]
    sent: Any = metadata.get("managedFields")
    entries: list[Object] = []
    if (sent or old["metadata"].get("managedFields")) and (not resource.may_not_fit or _can_track(resource, obj, old)):
        before, after = old, obj
        if resource.uses_hub_hooks:
            before, after = resource.from_hub(deep_copy(old)), resource.from_hub(deep_copy(obj))
        if resource.as_encoded is not None:
            after = resource.as_encoded(after)
        entries = update_entries(resource.shape, before, after, writer, sent)
        if sent and sent != old["metadata"].get("managedFields"):
            _check_entries(resource, obj, entries)
    elif resource.may_not_fit and is_enabled("UntrackedWriteKeepsManagers"):
        entries = old["metadata"].get("managedFields") or []
    if entries:
        metadata["managedFields"] = entries
    else:
        metadata.pop("managedFields", None)


def restore_invalid_managed_fields(metadata: Object, before: Any, warn: Callable[[str], object]) -> None:
    """Restores the managedFields from before mutating admission, with a warning, if that has made them invalid."""
    entries = metadata.get("managedFields")
    if not entries or entries == before:
        return
    try:
        decode_managed(entries)
    except (ValueError, AttributeError, TypeError) as error:
        restore_fields(metadata, {"managedFields": before} if before else {}, "managedFields")
        warn(
            ".metadata.managedFields was in an invalid state after admission; this could be caused by an outdated "
            f"mutating admission controller; please fix your requests: {error}"
        )


def _can_track(resource: Resource, *objects: Object) -> bool:
    """Returns whether the objects fit the resource's shape, which is the schema that the field manager uses.

    If they do not, the write leaves the managedFields as they were, or drops them before 1.37 (upstream: UpdateNoErrors).
    See `Resource.may_not_fit`.
    """
    return all(resource.conforms(obj) or fits_shape(resource.shape, obj) for obj in objects)


def is_unchanged(obj: Object, old: Object) -> bool:
    """Returns whether a write would change nothing but the times in managedFields. Such a write is not stored."""
    if obj == old:
        return sorted_json(obj) == sorted_json(old)  # because in Python, True == 1
    if not has_same_content(obj, old) or not has_same_metadata(obj, old):
        return False
    return equal_ignoring_times(obj["metadata"].get("managedFields"), old["metadata"].get("managedFields"))


def has_same_content(obj: Object, old: Object) -> bool:
    """Returns whether both objects are equal, apart from their metadata."""
    if obj.keys() != old.keys():
        return False
    for key, value in obj.items():  # noqa: SIM110 - called several times for each write
        if key != "metadata" and value is not old[key] and not equal_json(value, old[key]):
            return False
    return True


def has_same_metadata(obj: Object, old: Object) -> bool:
    """Returns whether the objects have equal metadata, apart from managedFields."""
    return {**obj["metadata"], "managedFields": None} == {**old["metadata"], "managedFields": None}
