"""`Resource`: the names, flags and hooks of one served kind, like the REST strategies of kube-apiserver.

strategy.py has the default hooks. registry/registry.py calls the hooks and documents their order. A hook does no I/O,
reads no clock and has no access to the request. The registry passes an `Object`. The hooks of a built-in kind take the
kind's type instead, such as `api.Pod`: see declare.py.

The following hooks mutate `obj`, which is a private copy. No hook mutates `old`, the stored object. If the resource has
`shares_fields`, `obj` shares its unchanged fields with `old`: a hook may replace them but not mutate them, and
`defaults` runs only if the spec has changed:

    defaults(obj)                     sets fields that the client omitted; runs on every write
    default_status(status)            (optional) returns the status with its defaults, on a write to /status
    prepare_create(obj)               sets server-controlled fields: removes the status, sets the phase …
    prepare_update(obj, old)          restores what an update may not change, such as the status
    prepare_status_update(obj, old)   restores what a write to /status may not change, such as the spec
    prepare_delete(obj, now)          the first delete only calls this and sets metadata.deletionTimestamp
    set_timestamps(obj, old, now)     sets server-side timestamps, after prepare_…; `old` is None on create
    warn_before_create(obj)           (optional) returns warnings about what prepare_create is about to change
    default_stored(obj)               (optional) sets the defaults that kube-apiserver adds when it reads the stored object
    warn_status(obj)                  (optional) returns warnings for a write to /status

The following hooks are read-only. The validating hooks return or yield the errors:

    validate(obj)                     validates the object, including its metadata
    validate_update(obj, old)         validates the change, such as a new value of an immutable field
    validate_status(obj, old)         validates the status on a write to /status; the spec is not checked again
    validate_change(obj, old)         (optional) replaces validate and validate_update on updates, for ratcheting
    validate_kept(obj)                replaces the rules of validate if an update changes only metadata
    generation_changed(obj, old)      returns whether metadata.generation increases (if tracks_generation)
    row(obj, now)                     returns the cells of a row in `kubectl get`, one for each column
    row_conditions(obj)               (optional) returns the conditions of that row
    as_encoded(obj)                   (optional) returns the object without the distinctions that only validation sees
    canonicalize(obj)                 (optional) changes a valid object into the form in which it is stored
    warn(obj, old)                    returns warnings for valid but discouraged values; `old` is None on create
    grace_s(obj, requested_s)         (optional) returns the deletion grace period, given the requested one

A *view* serves the objects of another resource, its hub, in another version. Examples: autoscaling/v1 is a view of v2,
and events.k8s.io a view of core events. A view has its own names, schema, columns and row, and the storage_prefix and
lifetime_s of its hub. All other hooks are the hub's, and field_labels read the hub's objects. to_hub and from_hub get a
private copy and return the object in the other version.

A view can have hooks of its own (`HubConversion.has_own_strategy`), which receive objects of its own version. The versions
of a custom resource are such views, because their schemas differ. Their to_hub and from_hub also prune and set defaults
(custom/resources.py). If the CRD has a conversion webhook, the registry calls the webhook, then `prune`. Their
field_labels read objects of their own version.

Upstream: apiserver/pkg/registry/rest (RESTCreateStrategy, RESTUpdateStrategy).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, NamedTuple

from apiserver.errors import Cause, Causes
from apiserver.features import DEFAULT_VERSION
from apiserver.features.changes import CHANGES
from apiserver.objects.kinds import strategy
from apiserver.objects.kinds.schemas import types_of
from apiserver.objects.kinds.tables import ONLY_NAME, Table
from apiserver.objects.meta import (
    AnyObject,
    Column,
    FieldNode,
    FieldSelector,
    Object,
    Shape,
    Type,
    after_protobuf,
    join_api_version,
    shape_of,
    spelled_like,
    with_zero_values,
)

ALL_VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "update", "watch")


class Subresource(NamedTuple):
    """A subresource. `group` and `version` are those of `kind`, and are set only if they differ from the resource's."""

    name: str
    kind: str
    verbs: tuple[str, ...]
    group: str = ""
    version: str = ""


class ScalePaths(NamedTuple):
    """The paths of the fields that the scale subresource reads.

    `selector` is the path of a LabelSelector, of its string form, or of a map of labels. It may be empty.
    """

    spec_replicas: str = "spec.replicas"
    status_replicas: str = "status.replicas"
    selector: str = "spec.selector"
    selector_is_string: bool = False
    selector_is_map: bool = False


class SubresourceStrategy[Kind: AnyObject](NamedTuple):
    """The hooks of a subresource that updates some fields of the object, such as pods/resize.

    They replace prepare_update and validate_update. `reset_fields` holds the fields that a write to the subresource
    cannot own in managedFields. `check_supported` returns an error if the object does not support the subresource at
    all; that error is then the only one.
    """

    prepare: Callable[[Kind, Kind], None]
    validate_update: Callable[[Kind, Kind], list[Cause]]
    reset_fields: FieldNode | None = None
    check_supported: Callable[[Kind, Kind], list[Cause]] = strategy.no_update_causes


class RawField(NamedTuple):
    """A field with arbitrary JSON, which is stored and compared as text.

    Attributes:
        path: Its path, in which "*" stands for all items of a list.
        immutable: The path of an immutable field that contains it, if any. Otherwise a new text raises the generation.
    """

    path: str
    immutable: str = ""


class HubConversion(NamedTuple):
    """The resource that stores the objects of a view, and the functions that convert them.

    For a built-in kind, the functions take and return the types of the two versions.
    `needs_no_conversion` returns true only for a stored object that `from_hub` would not change.
    """

    resource: Resource
    to_hub: Callable[[Any], Any]
    from_hub: Callable[[Any], Any]
    has_own_strategy: bool = False
    needs_no_conversion: Callable[[Object], bool] | None = None


class FieldReader:
    """Reads the field at `path` as a string, for field selectors. It looks at nothing else in the object."""

    __slots__ = ("path", "_default")

    def __init__(self, path: tuple[str, ...], default: str) -> None:
        self.path = path
        self._default = default

    def __call__(self, obj: Any) -> str:
        for step in self.path:
            obj = obj.get(step) if isinstance(obj, dict) else None
        if obj is None:
            return self._default
        return ("true" if obj else "false") if isinstance(obj, bool) else str(obj)


def field_reader(*path: str, default: str = "") -> FieldReader:
    return FieldReader(path, default)


METADATA_LABELS: Mapping[str, Callable[[Object], str]] = {
    "metadata.name": field_reader("metadata", "name"),
    "metadata.namespace": field_reader("metadata", "namespace"),
}


@dataclass(frozen=True, eq=False, kw_only=True)
class Resource:
    """A served kind, with its names, flags and hooks.

    Attributes:
        schema_name: The name of its type in schemas.json.
        kubernetes_version: The version of Kubernetes that has this type.
        storage_prefix: Its key prefix in the store, "/registry/<resource>".
    """

    group: str
    version: str
    plural: str
    singular: str
    kind: str
    namespaced: bool
    schema_name: str
    storage_prefix: str
    kubernetes_version: str = DEFAULT_VERSION
    verbs: tuple[str, ...] = ALL_VERBS
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()
    subresources: tuple[Subresource, ...] = ()
    columns: tuple[Column, ...] = ONLY_NAME.columns
    has_status: bool = False
    tracks_generation: bool = False
    generation_gate: str = ""  # a feature gate without which a new object gets no generation
    counts_dropped_fields: bool = False  # a change of a disabled field raises the generation, although it is dropped
    unconditional_update: bool = True  # a PUT without resourceVersion is accepted
    create_on_update: bool = False  # a PUT of a missing object creates it
    shares_fields: bool = False  # an update shares unchanged fields with the stored object, which saves copying them
    validates_annotations: bool = False  # `validate` reads metadata, so it also runs if only that changes
    raw_fields: tuple[RawField, ...] = ()
    # Kubernetes stores CRDs and custom resources in JSON, and all other kinds in protobuf. In JSON, an empty list stays
    # one, and an object reaches the size limit of the store earlier.
    is_stored_as_json: bool = False
    has_spec_finalizers: bool = False  # spec.finalizers also delay the deletion (namespaces)
    is_deleted_by_uid: bool = False  # a delete checks its preconditions itself, and adds the UID to them
    subresources_without_table: tuple[str, ...] = ()  # they can be read, but not as a Table
    lifetime_s: int = 0  # the TTL in seconds since the last write (events); 0 for no TTL
    returns_deleted: bool = False  # a delete responds with the object, not with a Status
    is_garbage_collected: bool = True  # propagationPolicy has an effect
    orphans_dependents: bool = False  # a delete without a propagationPolicy orphans the dependents
    delete_warning: str = ""  # the Warning header for a delete without a propagationPolicy
    # The fields that a write to /status cannot own in managedFields.
    status_reset_fields: FieldNode = field(default_factory=lambda: {"f:spec": {}})
    reset_fields: FieldNode | None = None  # those of other writes; None means the status, if it is a subresource
    earlier_status_reset: tuple[str, FieldNode] | None = None  # a name in features/changes.py, and the fields before it
    # False if a field selector cannot name metadata.namespace, although the kind has one.
    selects_namespace: bool = True
    reset_fields_gate: str = ""  # a feature gate without which writes can own all fields
    # The annotations that hold fields of upstream's internal type. Tables and metadata come from that type, and lack them.
    field_annotations: tuple[str, ...] = ()
    empty_fields: Object = field(default_factory=dict)  # what upstream's conversion adds to the object of a bookmark
    deprecation: str = ""  # the Warning header on every response
    scale: ScalePaths | None = None
    defaults: Callable[[Object], None] = strategy.no_defaults
    prepare_create: Callable[[Object], None] = strategy.drop_status
    prepare_update: Callable[[Object, Object], None] = strategy.keep_status
    prepare_status_update: Callable[[Object, Object], None] = strategy.replace_status
    validate: Callable[[Object], list[Cause]] = strategy.no_causes
    validate_kept: Callable[[Object], list[Cause]] = strategy.no_causes
    validate_update: Callable[[Object, Object], list[Cause]] = strategy.no_update_causes
    validate_status: Callable[[Object, Object], Causes] = strategy.no_update_causes
    generation_changed: Callable[[Object, Object], bool] = strategy.spec_changed
    row: Callable[[Object, float], list[Any]] = ONLY_NAME.row
    row_conditions: Callable[[Object], list[Object] | None] | None = None
    adjust_rows: Callable[[list[Object], list[Object]], None] | None = (
        None  # for cells that depend on the other objects
    )
    earlier_table: tuple[str, Table] | None = None  # a name in features/changes.py, and the table before that change
    field_labels: Mapping[str, Callable[[Object], str]] = field(default_factory=dict)
    # The labels that older versions lack, each with the name of the change in features/changes.py that has added it.
    later_field_labels: Mapping[str, str] = field(default_factory=dict)
    default_status: Callable[[Object], Object] | None = None
    validate_change: Callable[[Object, Object], Causes] | None = None
    default_stored: Callable[[Object], None] | None = None
    as_encoded: Callable[[Object], Object] | None = None
    canonicalize: Callable[[Object], None] | None = None
    set_timestamps: Callable[[Object, Object | None, str], None] | None = None
    # Whether `set_timestamps` also runs with the defaults, so that the client owns its fields.
    has_default_timestamps: bool = False
    warn: Callable[[Object, Object | None], list[str]] | None = None
    warn_before_create: Callable[[Object], list[str]] | None = None
    warn_status: Callable[[Object], list[str]] | None = None
    prepare_delete: Callable[[Object, str], None] | None = None
    grace_s: Callable[[Object, int | None], int] | None = None
    subresource_strategies: Mapping[str, SubresourceStrategy[Object]] = field(
        default_factory=dict
    )  # subresources other than status, by name
    custom_list_kind: str = ""  # the list kind, if it is not the kind with the suffix "List"
    own_type: Callable[[str], Type] | None = None  # builds the type for `kubernetes_version`, instead of schemas.json
    openapi_schema: Mapping[str, Any] | None = None  # the openAPIV3Schema of a custom resource
    # Estimates the time to validate an object, as the size in bytes of JSON that takes as long to decode. None means
    # that the time is negligible.
    validation_cost: Callable[[Object], int] | None = None
    is_custom: bool = False  # declared by a CRD: no protobuf, no strategic merge patches
    is_terminating: bool = False  # its CRD is being deleted, so creates are rejected
    is_virtual: bool = False  # never stored: reviews, component statuses
    conversion: Mapping[str, Any] | None = None  # `spec.conversion.webhook` of the CRD
    # All versions in the CRD by apiVersion, including those that are not served.
    versions: Mapping[str, Resource] = field(default_factory=dict, repr=False)
    prune: Callable[[Object], None] = strategy.no_defaults  # prunes the unknown fields of a custom resource
    # Returns true only for a custom resource that fits `shape`. Validation reuses its work.
    conforms: Callable[[Object], bool] = lambda _: False
    hub: HubConversion | None = None  # set only for a view

    @property
    def stored(self) -> Resource:
        """The storage version: this resource, or the hub of a view."""
        return self if self.hub is None else self.hub.resource

    @cached_property
    def uses_hub_hooks(self) -> bool:
        """Whether this is a view whose hooks are those of its hub."""
        return self.hub is not None and not self.hub.has_own_strategy

    @property
    def rules(self) -> Resource:
        """The resource whose hooks are called, with objects of its version."""
        return self.stored if self.uses_hub_hooks else self

    def to_hub(self, obj: Object) -> Object:
        if self.hub is None:
            return obj
        converted = self.hub.to_hub(obj)
        return converted if self.is_custom else with_zero_values(converted, self.hub.resource.schema)

    def from_hub(self, obj: Object) -> Object:
        if self.hub is None:
            return obj
        converted = self.hub.from_hub(obj)
        return converted if self.is_custom else with_zero_values(converted, self.schema)

    def as_stored(self, obj: Object, old: Object | None = None) -> Object:
        """Returns an object of the storage version as kube-apiserver reads it back. `old` is the stored object, if any."""
        if self.default_stored is not None:
            self.default_stored(obj)
        if not self.is_stored_as_json:
            return after_protobuf(obj, self.stored.schema, old)
        return obj if self.is_custom else with_zero_values(obj, self.stored.schema)

    def as_compared(self, old: Object, obj: Object) -> Object:
        """Returns the stored object for the hooks of an update, which compare it with `obj` (meta/spelling.py)."""
        return old if self.is_custom else spelled_like(old, obj, self.schema)

    @cached_property
    def schema(self) -> Type:
        """The type of the objects."""
        if self.own_type is not None:
            return self.own_type(self.kubernetes_version)
        return types_of(self.kubernetes_version).get(self.schema_name)

    @cached_property
    def shape(self) -> Shape:
        """The type in the form that server-side apply needs."""
        return shape_of(self.schema, is_custom=self.is_custom)

    @cached_property
    def may_not_fit(self) -> bool:
        """Whether a decoded object can fail to fit `shape`.

        An item of a list may lack its key. A custom resource may also predate its schema, or have a list of type `set`
        whose items are objects.
        """
        return self.is_custom or self.shape.has_optional_keys

    @cached_property
    def api_version(self) -> str:
        return join_api_version(self.group, self.version)

    @cached_property
    def full_name(self) -> str:
        """The plural with its group: "pods", "deployments.apps"."""
        return f"{self.plural}.{self.group}" if self.group else self.plural

    @cached_property
    def is_deleted_gracefully(self) -> bool:
        """Whether a delete has a grace period. Unlike `grace_s`, reading this does not import the kind's module."""
        return self.grace_s is not None

    @cached_property
    def field_label_names(self) -> tuple[str, ...]:
        """The keys of `field_labels`. Unlike `field_labels`, reading them does not import the kind's module."""
        return tuple(self.field_labels)

    @property
    def list_kind(self) -> str:
        return self.custom_list_kind or f"{self.kind}List"

    @property
    def table(self) -> Table:
        """The table of `kubectl get` in `kubernetes_version`."""
        if self.earlier_table is not None:
            change, earlier = self.earlier_table
            if not self._has_change(change):
                return earlier
        return Table(self.columns, self.row)

    def _has_change(self, change: str) -> bool:
        return int(self.kubernetes_version.partition(".")[2]) >= CHANGES[change]

    def find_subresource(self, name: str) -> Subresource | None:
        return next((subresource for subresource in self.subresources if subresource.name == name), None)

    def bind_field_selector(self, selector: FieldSelector) -> Callable[[Object], bool]:
        """Returns a predicate on objects of this kind. Raises BadRequest `field label not supported: …`."""
        return selector.bind(self.selectable_fields)

    @cached_property
    def selectable_fields(self) -> Mapping[str, Callable[[Object], str]]:
        """The reader of each field that a field selector may name in this version of Kubernetes."""
        labels = {**METADATA_LABELS, **self.field_labels}
        # Upstream converts the labels of these kinds itself.
        if ((self.versions or self.field_labels) and not self.namespaced) or not self.selects_namespace:
            del labels["metadata.namespace"]
        for label, change in self.later_field_labels.items():
            if not self._has_change(change):
                del labels[label]
        return labels
