"""Server-side apply, and metadata.managedFields, which record the owners of fields.

Each entry of managedFields belongs to a manager: a name, an operation (Apply or Update), a subresource and, for an Update, a
version.

    Update    takes ownership of the fields that it changes
    Apply     owns the fields in its configuration. It fails if it would change fields of other managers, unless it is forced.
              It removes fields that were in its previous configuration and are not in the new one, if no other manager owns them

The field paths of each entry refer to the entry's own apiVersion (field_versions.py).

Upstream: apimachinery pkg/util/managedfields; structured-merge-diff, package merge.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, NamedTuple

from apiserver.errors import StatusError, bad_request
from apiserver.objects.meta.apply.apply_merge import find_schema_errors, fits_shape, format_errors, merge
from apiserver.objects.meta.apply.compare import adapt_to_schema, compare, equal_values, fields_of
from apiserver.objects.meta.apply.field_set import (
    LEAF,
    SELF,
    Node,
    difference,
    intersection,
    parse_fields,
    paths,
    sort_field_set,
    union,
    without_prefixes,
)
from apiserver.objects.meta.apply.field_versions import FieldVersion, FindVersion, prune, wrap_errors
from apiserver.objects.meta.apply.shape import Shape
from apiserver.objects.meta.codec import parse_json
from apiserver.objects.meta.objects import Object
from apiserver.objects.meta.result_cache import ResultCache

APPLY, UPDATE = "Apply", "Update"
UNKNOWN_MANAGER = "unknown"
BEFORE_FIRST_APPLY = "before-first-apply"
ANCIENT_CHANGES = "ancient-changes"
MAX_UPDATE_MANAGERS = 10
"""Upstream's DefaultMaxUpdateManagers. Beyond it, the oldest entries are merged into one."""


class Manager(NamedTuple):
    """A field manager. `api_version` is "" for an Apply, which has one entry for all versions."""

    name: str
    operation: str
    api_version: str
    subresource: str


class Owned(NamedTuple):
    """The fields that a manager owns.

    Attributes:
        fields: A field set (field_set.py) in Kubernetes' order.
        time: The time of the last write, or "" if it is unknown.
    """

    fields: Node
    time: str
    api_version: str


Managed = dict[Manager, Owned]


class WriteContext(NamedTuple):
    """The field manager of a write, and the fields that the write can change.

    Attributes:
        now: The time of the write, as a string.
        reset: The fields that the write cannot change, with everything below them.
        find_version: Finds the versions of other entries. If it is None, all versions have the same fields.
    """

    name: str
    api_version: str
    subresource: str
    now: str
    reset: Node = LEAF
    find_version: FindVersion | None = None

    def manager(self, operation: str) -> Manager:
        name = self.name or UNKNOWN_MANAGER
        return Manager(name, operation, self.api_version if operation == UPDATE else "", self.subresource)

    def writable(self, fields: Node) -> Node:
        """Returns the subset of the fields that the write can change."""
        return without_prefixes(fields, self.reset) if self.reset else fields


# Entries --------------------------------------------------------------------------------------------------------------


def decode_managed(entries: Any, *, trusted: bool = False) -> Managed:
    """Decodes managedFields entries. Raises ValueError for invalid ones.

    `trusted` entries come from the store, so their fields are not checked.
    """
    managed: Managed = {}
    for index, entry in enumerate(entries or ()):
        operation, api_version = entry.get("operation"), entry.get("apiVersion")
        if operation not in (APPLY, UPDATE):
            raise ValueError("operation must be `Apply` or `Update`")
        if not api_version:
            raise ValueError("apiVersion must not be empty")
        if entry.get("fieldsType") != "FieldsV1":
            raise ValueError(f"invalid fieldsType in managed fields entry {index}")
        fields = entry.get("fieldsV1") or {}
        version = api_version if operation == UPDATE else ""
        key = Manager(entry.get("manager", ""), operation, version, entry.get("subresource", ""))
        managed[key] = Owned(
            fields if trusted else sort_field_set(parse_fields(fields)), entry.get("time") or "", api_version
        )
    return managed


def encode_managed(managed: Managed) -> list[Object]:
    """Returns the entries of managedFields in Kubernetes' order: Apply first, then by time, then by name."""
    return [_entry(manager, owned) for manager, owned in sorted(managed.items(), key=_entry_order)]


def _entry_order(item: tuple[Manager, Owned]) -> tuple[Any, ...]:
    manager, owned = item
    return (
        manager.operation,
        owned.time,
        manager.name,
        owned.api_version,
        manager.subresource,
    )  # times are canonical strings


def _entry(manager: Manager, owned: Owned) -> Object:
    entry: Object = {"manager": manager.name, "operation": manager.operation, "apiVersion": owned.api_version}
    if not manager.name:
        del entry["manager"]
    if owned.time:
        entry["time"] = owned.time
    entry["fieldsType"] = "FieldsV1"
    entry["fieldsV1"] = owned.fields
    if manager.subresource:
        entry["subresource"] = manager.subresource
    return entry


def is_reset(entries: Any) -> bool:
    """Whether a client resets managedFields, with an empty list or one empty entry."""
    if not isinstance(entries, list):
        return False
    return not entries or (len(entries) == 1 and entries[0] == {})


def equal_ignoring_times(left: Any, right: Any) -> bool:
    """Whether two lists of entries are equal, apart from their times. As upstream, another order is a change."""
    if left == right:
        return True
    if not left or not right or len(left) != len(right):
        return False
    return list(map(_without_time, left)) == list(map(_without_time, right))


def _without_time(entry: Object) -> Object:
    return {key: value for key, value in entry.items() if key != "time"}


# Fields without an owner ----------------------------------------------------------------------------------------------

_STRIPPED_METADATA = (
    SELF,
    "f:name",
    "f:namespace",
    "f:creationTimestamp",
    "f:selfLink",
    "f:uid",
    "f:clusterName",
    "f:generation",
    "f:managedFields",
    "f:resourceVersion",
)
_SERVER_METADATA = frozenset(label[2:] for label in _STRIPPED_METADATA)
_STRIPPED_ROOT = ("f:apiVersion", "f:kind")


def _strip_server_fields(fields: Node) -> Node:
    """Removes the fields that only the server sets."""
    metadata = fields.get("f:metadata")
    if metadata is None:
        if "f:apiVersion" not in fields and "f:kind" not in fields:
            return fields
        return {label: node for label, node in fields.items() if label not in _STRIPPED_ROOT}
    left = {label: node for label, node in fields.items() if label not in _STRIPPED_ROOT}
    inner = {label: node for label, node in metadata.items() if label not in _STRIPPED_METADATA}
    if inner:
        left["f:metadata"] = inner
    else:
        del left["f:metadata"]
    return left


# Other versions -------------------------------------------------------------------------------------------------------

OtherVersions = dict[str, tuple[FieldVersion, Object]]
"""The API versions of the managers, other than the version of the write, each with the live object converted to it."""


def _find_version(shape: Shape, writer: WriteContext, api_version: str) -> FieldVersion | None:
    return FieldVersion(api_version, shape) if writer.find_version is None else writer.find_version(api_version)


def _find_other_versions(
    shape: Shape, live: Object, managed: Managed, writer: WriteContext
) -> tuple[Managed, OtherVersions]:
    """Returns the managers whose version is not obsolete, and their `OtherVersions`. Raises conversion errors."""
    others: OtherVersions = {}
    for manager, owned in managed.items():
        if owned.api_version != writer.api_version and owned.api_version not in others:
            version = _find_version(shape, writer, owned.api_version)
            if version is None:
                managed = {key: value for key, value in managed.items() if key != manager}
            else:
                others[owned.api_version] = version, version.convert(live)
    return managed, others


def _adapt_to_schemas(shape: Shape, managed: Managed, others: OtherVersions) -> Managed:
    """Adapts each manager's fields to values that have become atomic. Returns `managed` itself if nothing changes."""
    adapted = {}
    for manager, owned in managed.items():
        own_shape = others[owned.api_version][0].shape if owned.api_version in others else shape
        adapted[manager] = owned._replace(fields=adapt_to_schema(own_shape, owned.fields))
    return managed if adapted == managed else adapted


def _compare_others(
    others: OtherVersions, new: Object, managed: Managed, writer: WriteContext
) -> dict[str, tuple[Node, Node]]:
    """Returns the changed and the removed fields in each of the other versions that still has a manager."""
    changes = {}
    for api_version, (version, old) in others.items():
        if any(owned.api_version == api_version for owned in managed.values()):
            with wrap_errors("failed to convert new object"):
                changed, removed = compare(version.shape, old, version.convert(new))
            if version.is_reset:
                changed, removed = writer.writable(changed), writer.writable(removed)
            changes[api_version] = changed, removed
    return changes


# Update ---------------------------------------------------------------------------------------------------------------


_specs: ResultCache[Node] = ResultCache()


def _fields_of_new(shape: Shape, obj: Object) -> Node:
    """Returns the fields in which an object differs from the zero value of its type.

    So nobody owns a field that is always present, only the fields in it: `{"f:spec": {"f:x": {}}}` has no `.` for the spec.
    """
    type_ = shape.type
    return compare(shape, {name: type_.zero_of(name) for name in type_.present if name in obj}, obj)[0]


def _fields_of(shape: Shape, obj: Object) -> Node:
    """Returns the `_fields_of_new` without those of the server.

    The fields are cached for each spec of a built-in kind. The shapes of custom resources can change.
    """
    rest = obj.copy()
    rest.pop("apiVersion", None)
    rest.pop("kind", None)
    spec = rest.get("spec")
    if type(spec) is not dict or not spec or not shape.type.present:
        return _strip_server_fields(_fields_of_new(shape, rest))
    key = _specs.key_of(shape, rest.pop("spec"))
    known = _specs.find(key)
    if known is None:
        known = _specs.put(key, _fields_of_new(shape, {"spec": spec}))
    metadata = {name: value for name, value in rest.pop("metadata", {}).items() if name not in _SERVER_METADATA}
    fields = _fields_of_new(shape, rest) if rest else {}
    if metadata:
        fields["f:metadata"] = compare(shape.fields["metadata"], {}, metadata)[0]
    return dict(sorted({**fields, **known}.items())) if rest else fields | known


def create_entries(shape: Shape, obj: Object, writer: WriteContext, requested: Any = None) -> list[Object]:
    """Returns the managedFields entries of a new object. `requested` is the managedFields in the request."""
    if requested:
        empty = shape.type.zero() | {"apiVersion": obj["apiVersion"], "kind": obj["kind"]}
        with suppress(ValueError, AttributeError, TypeError):  # invalid entries are ignored
            if decode_managed(requested):
                return update_entries(shape, empty, obj, writer, requested)
    fields = _fields_of(shape, obj)
    if not writer.reset.keys().isdisjoint(fields):
        fields = writer.writable(fields)
    if not fields:
        return []
    return [_entry(writer.manager(UPDATE), Owned(fields, writer.now, writer.api_version))]


def update_entries(shape: Shape, old: Object, new: Object, writer: WriteContext, requested: Any = None) -> list[Object]:
    """Returns the managedFields entries after an update. `requested` is the managedFields in the request.

    Updates do not add entries to an object that has none; only its first Apply does. If the object cannot be converted
    to the version of a manager, it loses all entries, and the update succeeds (upstream: UpdateNoErrors).
    """
    known = (old.get("metadata") or {}).get("managedFields") or []
    if writer.subresource or requested is None or requested == known:
        managed = decode_stored_entries(known)
    elif is_reset(requested):
        return []
    else:
        try:
            managed = decode_managed(requested) or decode_stored_entries(known)
        except ValueError, AttributeError, TypeError:
            managed = decode_stored_entries(known)
    if not managed:
        return []
    before = managed
    try:
        managed = _update(shape, old, new, managed, writer)
    except StatusError:
        return []
    # A write to the scale subresource can leave two entries of one manager, of which only the last counts.
    if managed is before and len(known) == len(managed) and (requested is None or requested == known):
        return list(known)
    if requested:  # a client may send entries without fields
        managed = {manager: owned for manager, owned in managed.items() if owned.fields}
    return encode_managed(_cap_update_entries(managed))


def decode_stored_entries(entries: Any) -> Managed:
    """Decodes stored entries. Returns {} if they are invalid."""
    try:
        return decode_managed(entries, trusted=True)
    except ValueError, AttributeError, TypeError:
        return {}


def _update(shape: Shape, old: Object, new: Object, managed: Managed, writer: WriteContext) -> Managed:
    managed, others = _find_other_versions(shape, old, managed, writer)
    if not shape.type.present:  # only the shapes of custom resources change
        managed = _adapt_to_schemas(shape, managed, others)
    if others:
        for api_version, (changed, removed) in _compare_others(others, new, managed, writer).items():
            managed = _remove_ownership(managed, union(changed, removed), api_version)
    changed, removed = compare(shape, old, new)
    changed, removed = _strip_server_fields(writer.writable(changed)), _strip_server_fields(writer.writable(removed))
    if removed:
        managed = _remove_ownership(managed, removed, writer.api_version)
    if changed:
        manager = writer.manager(UPDATE)
        managed = _remove_ownership(managed, changed, writer.api_version, keep=manager)
        previous = managed.get(manager)
        fields = changed if previous is None else union(previous.fields, changed)
        managed[manager] = Owned(fields, writer.now, writer.api_version)
    return managed


def _remove_ownership(managed: Managed, fields: Node, api_version: str, keep: Manager | None = None) -> Managed:
    """Removes fields from all managers of a version except `keep`. Drops managers that are left without fields."""
    left: Managed = {}
    for manager, owned in managed.items():
        is_kept = manager == keep or owned.api_version != api_version
        rest = owned.fields if is_kept else difference(owned.fields, fields)
        if rest:
            left[manager] = owned if rest is owned.fields else Owned(rest, owned.time, owned.api_version)
    return left


def _cap_update_entries(managed: Managed) -> Managed:
    """If there are too many Update entries, merges the oldest ones of each version."""
    updaters = [manager for manager in managed if manager.operation == UPDATE]
    if len(updaters) <= MAX_UPDATE_MANAGERS:
        return managed
    updaters.sort(key=lambda manager: (managed[manager].time, manager))
    left = dict(managed)
    first_of: dict[str, Manager] = {}
    count = len(updaters)
    for manager in updaters:
        if count <= MAX_UPDATE_MANAGERS:
            break
        owned = managed[manager]
        version = owned.api_version
        first = first_of.get(version)
        if first is None:
            first_of[version] = manager
            continue
        bucket = Manager(ANCIENT_CHANGES, UPDATE, version, "")
        if bucket not in left:
            left[bucket] = left.pop(first)
        if manager != bucket:
            del left[manager]
        left[bucket] = Owned(union(owned.fields, left[bucket].fields), owned.time, version)
        count -= 1
    return left


# Apply ----------------------------------------------------------------------------------------------------------------


def apply_configuration(
    shape: Shape, live: Object, config: Object, writer: WriteContext, *, force: bool = False
) -> tuple[Object, list[Object]]:
    """Applies a configuration to `live`, the stored object or {}. Returns the merged object and its entries.

    The merged object shares values with both arguments, so copy it before changing it.

    Raises Conflict with a cause for each field of other managers, BadRequest, or 500 for a configuration with invalid
    types or a failed conversion.
    """
    metadata = config.get("metadata")
    if isinstance(metadata, dict) and metadata.get("managedFields") is not None:
        raise bad_request("metadata.managedFields must be nil")
    problems = find_schema_errors(shape, config)
    if problems:
        raise _typed_object_error("patch", config, problems)
    if not live:
        # A new object has nothing to merge or to prune, and no other manager to conflict with.
        fields = _strip_server_fields(writer.writable(fields_of(shape, config)))
        if not fields:
            return config, []
        return config, [_entry(writer.manager(APPLY), Owned(fields, writer.now, writer.api_version))]
    bare = _without_entries(live)
    stored = decode_stored_entries((live.get("metadata") or {}).get("managedFields"))
    known, others = _find_other_versions(shape, bare, stored, writer)
    managed = _adapt_to_schemas(shape, known, others)
    if not stored:
        fields = _strip_server_fields(writer.writable(_fields_of_new(shape, live)))
        before = writer._replace(name=BEFORE_FIRST_APPLY).manager(UPDATE)
        managed = {before: Owned(fields, writer.now, writer.api_version)} if fields else {}
    try:
        merged, managed = _apply(shape, bare, config, managed, others, writer, force)
    except _ConflictsError as conflicts:
        if not conflicts.are_allowed(writer, allowed_by_last_applied(shape, bare, writer)):
            raise conflicts.status() from None
        merged, managed = _apply(shape, bare, config, managed, others, writer, force=True)
    if known is not stored:  # the writer's entry may have had an obsolete version, but its time stays
        manager = writer.manager(APPLY)
        if manager in stored and manager in managed and not managed[manager].time:
            managed[manager] = managed[manager]._replace(time=stored[manager].time)
    return merged, encode_managed(managed)


def _without_entries(live: Object) -> Object:
    metadata = live.get("metadata")
    if not isinstance(metadata, dict) or "managedFields" not in metadata:
        return live
    return {**live, "metadata": {key: value for key, value in metadata.items() if key != "managedFields"}}


def _apply(
    shape: Shape,
    live: Object,
    config: Object,
    managed: Managed,
    others: OtherVersions,
    writer: WriteContext,
    force: bool,
) -> tuple[Object, Managed]:
    manager = writer.manager(APPLY)
    last = managed.get(manager)
    merged = merge(shape, live, config)
    named = writer.writable(fields_of(shape, config))
    owners = dict(managed)
    fields = _strip_server_fields(named)
    owners[manager] = Owned(fields, last.time if last is not None else "", writer.api_version)
    if last is not None and last.fields and (others or difference(last.fields, named)):
        with wrap_errors("failed to prune fields"):
            merged = _prune(shape, merged, last, {**owners, manager: owners[manager]._replace(fields=named)}, writer)
    changed, removed = compare(shape, live, merged)
    has_changes = bool(changed or removed) or merged != live  # a new order of items changes no field
    if has_changes and not (changed or removed) and equal_values(live, merged):  # only the rounding of numbers differs
        merged, has_changes = live, False
    changes = {writer.api_version: (writer.writable(changed), writer.writable(removed))}
    if others:
        changes |= _compare_others(others, merged, owners, writer)
    conflicts = {
        other: overlap
        for other, owned in managed.items()
        if other != manager and (overlap := intersection(owned.fields, changes[owned.api_version][0]))
    }
    if conflicts and not force:
        raise _ConflictsError(conflicts)
    left = owners
    for api_version, (changed, removed) in changes.items():
        left = _remove_ownership(left, union(changed, removed), api_version, keep=manager)
    if manager in left and has_changes:
        left[manager] = left[manager]._replace(time=writer.now)
    return merged, left


def _prune(shape: Shape, merged: Object, last: Owned, owners: Managed, writer: WriteContext) -> Object:
    """Removes the fields of the previous configuration, `last`, that no manager owns now."""
    held: dict[str, Node] = {}
    for owned in owners.values():
        held[owned.api_version] = union(held.get(owned.api_version, LEAF), owned.fields)
    versions = {
        name: known_version
        for name in (last.api_version, *held)
        if (known_version := _find_version(shape, writer, name))
    }
    by_version = [(versions[name], fields) for name, fields in held.items()]
    return prune(merged, versions[last.api_version], last.fields, by_version, versions[writer.api_version])


def check_live(shape: Shape, live: Object) -> None:
    """Raises a 500 if a stored custom resource does not match its schema. Server-side apply is then impossible."""
    if not fits_shape(shape, live):
        raise _typed_object_error(
            "live", live, find_schema_errors(shape, _without_entries(live), allow_duplicates=True)
        )


def _typed_object_error(role: str, config: Object, problems: list[str]) -> StatusError:
    metadata = config.get("metadata")
    metadata = metadata if isinstance(metadata, dict) else {}
    where = f"{metadata.get('namespace') or ''}/{metadata.get('name') or ''}"
    group, _, version = str(config.get("apiVersion", "")).rpartition("/")
    kind = f"{group}/{version}, Kind={config.get('kind', '')}"
    message = f"failed to create typed {role} object ({where}; {kind}): {format_errors(problems)}"
    return StatusError(500, "", message)


class _ConflictsError(Exception):
    """An Apply would change fields of other managers."""

    def __init__(self, fields: dict[Manager, Node]) -> None:
        super().__init__("conflicts")
        self.fields = fields

    def are_allowed(self, writer: WriteContext, allowed: Node | None) -> bool:
        """Drops conflicts about fields that kubectl wrote by client-side apply. Returns whether none are left."""
        if allowed is None or writer.name != "kubectl":
            return False
        self.fields = {
            manager: rest for manager, fields in self.fields.items() if (rest := difference(fields, allowed))
        }
        return not self.fields

    def status(self) -> StatusError:
        conflicts = [
            (manager, path)
            for manager, fields in sorted(self.fields.items(), key=lambda item: format_manager(item[0]))
            for path in paths(fields)
        ]
        causes = [
            {"reason": "FieldManagerConflict", "message": f"conflict with {format_manager(manager)}", "field": path}
            for manager, path in conflicts
        ]
        if len(conflicts) == 1:
            message = (
                f"Apply failed with 1 conflict: conflict with {format_manager(conflicts[0][0])}: {conflicts[0][1]}"
            )
        else:
            lines: list[str] = []
            for manager in dict.fromkeys(manager for manager, _ in conflicts):
                lines.append(f"conflicts with {format_manager(manager)}:")
                lines += [f"- {path}" for other, path in conflicts if other == manager]
            message = f"Apply failed with {len(conflicts)} conflicts: " + "\n".join(lines)
        return StatusError(409, "Conflict", message, {"causes": causes})


def format_manager(manager: Manager) -> str:
    text = f'"{manager.name}"'
    if manager.subresource:
        text += f' with subresource "{manager.subresource}"'
    return f"{text} using {manager.api_version}" if manager.operation == UPDATE else text


# kubectl's client-side apply ------------------------------------------------------------------------------------------

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


def allowed_by_last_applied(shape: Shape, live: Object, writer: WriteContext) -> Node | None:
    """Returns the unchanged fields of kubectl's last-applied-configuration, or None without a valid annotation."""
    text = ((live.get("metadata") or {}).get("annotations") or {}).get(LAST_APPLIED)
    if not text or not isinstance(text, str):
        return None
    try:
        applied = parse_json(text.encode())
    except StatusError:
        return None
    if not isinstance(applied, dict) or applied.get("apiVersion") != writer.api_version:
        return None
    if find_schema_errors(shape, applied):
        return None
    changed, removed = compare(shape, applied, live)
    return difference(fields_of(shape, applied), union(changed, removed))
