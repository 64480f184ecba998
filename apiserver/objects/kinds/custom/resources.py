"""Builds the resources of a CRD, one for each served version.

They are views of one storage resource (the hub). An object passes through the schemas of two versions:

    write   requested version: prune, default, validate → convert → storage version: prune
    read    version in which it was stored: prune, default → convert → requested version: prune

Conversion changes only apiVersion, unless the CRD has a conversion webhook (registry/conversion.py).

Upstream: apiextensions-apiserver/pkg/registry/customresource.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import cached_property, partial
from typing import Any
from weakref import WeakValueDictionary

from apiserver.errors import Cause, StatusError, internal_error
from apiserver.features import is_enabled
from apiserver.objects.kinds.catalogs import version_order
from apiserver.objects.kinds.custom.columns import custom_table
from apiserver.objects.kinds.custom.conforming import ConformingFields
from apiserver.objects.kinds.custom.decoding import (
    canonicalize_custom,
    decode_custom,
    has_canonical_metadata,
    has_embedded,
    object_meta,
    repair_custom,
    validate_embedded,
)
from apiserver.objects.kinds.custom.settled import SettledFields
from apiserver.objects.kinds.metadata import validate_metadata, validate_metadata_update, warnings_for_finalizers
from apiserver.objects.kinds.resource import ALL_VERBS, HubConversion, Resource, ScalePaths, Subresource, field_reader
from apiserver.objects.kinds.strategy import keep_status, restore
from apiserver.objects.meta import (
    LARGE_BYTES,
    DefaultsBudget,
    Object,
    Type,
    check_dns1123_subdomain,
    encode,
    find_field,
    go_format,
    go_type,
    invalid,
    join_api_version,
)
from apiserver.objects.meta.structural import (
    Schema,
    build_type,
    deep_equal,
    find_causes,
    find_causes_of_change,
    find_duplicates,
    pattern_size,
    set_defaults,
)

_STATUS_VERBS = ("get", "patch", "update")
_INT32_MAX = 2**31 - 1
LIGHT_PATTERN = 32
"""Matching a regular expression of this many instructions takes as long as decoding JSON of the same length.

It is an estimate, and only decides from which size on an object is validated in a thread.
"""
# As in Kubernetes, CEL rules are not evaluated if there are errors of these types.
_BLOCKING = (
    "FieldValueNotSupported",
    "FieldValueRequired",
    "FieldValueTypeInvalid",
    "FieldValueTooLong",
    "FieldValueTooMany",
)
_UNCHECKED = "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation"  # noqa: E501


def declare_custom(crd: Object) -> list[Resource]:
    """Returns the resources of the served versions, the preferred one first.

    The CRD must be valid and have acceptedNames.
    """
    spec, names = crd["spec"], crd["status"]["acceptedNames"]
    group, plural = spec["group"], names["plural"]
    versions = sorted(spec["versions"], key=lambda version: version_order(version["name"]))
    storage = next(version["name"] for version in versions if version.get("storage"))
    common: dict[str, Any] = {
        "group": group,
        "plural": plural,
        "singular": names.get("singular", ""),
        "kind": names["kind"],
        "namespaced": spec["scope"] == "Namespaced",
        "storage_prefix": f"/registry/{group}/{plural}",
        "short_names": tuple(names.get("shortNames") or ()),
        "categories": tuple(names.get("categories") or ()),
        "custom_list_kind": names.get("listKind") or f"{names['kind']}List",
        "verbs": ALL_VERBS,
        "tracks_generation": True,
        "unconditional_update": False,
        "is_custom": True,
        "is_stored_as_json": True,
    }
    hub = Resource(version=storage, schema_name=f"{group}.{storage}.{names['kind']}", **common)
    conversion = spec.get("conversion") or {}
    common["conversion"] = conversion.get("webhook") if conversion.get("strategy") == "Webhook" else None
    declared = _Versions(spec, versions, hub, common)
    return [resource for resource, version in zip(declared.values(), versions, strict=True) if version.get("served")]


class _Versions(Mapping[str, Resource]):
    """The resources of all versions of a CRD, by apiVersion.

    Each of them refers to this mapping, so it holds them weakly: a reference cycle would keep a deleted CRD in memory.
    A resource that nothing else holds, such as that of a version that is not served, is declared again when needed.
    """

    def __init__(self, spec: Object, versions: list[Object], hub: Resource, common: dict[str, Any]) -> None:
        self.rules: dict[str, VersionRules] = {}
        self._declare: dict[str, Callable[[_Versions], Resource]] = {}
        for version in versions:
            api_version = join_api_version(hub.group, version["name"])
            rules = self.rules[api_version] = VersionRules(version, hub)
            self._declare[api_version] = partial(_declare_version, spec, version, rules, hub, common)
        self._alive: WeakValueDictionary[str, Resource] = WeakValueDictionary()

    def __getitem__(self, api_version: str) -> Resource:
        resource = self._alive.get(api_version)
        if resource is None:
            resource = self._alive[api_version] = self._declare[api_version](self)
        return resource

    def __iter__(self) -> Iterator[str]:
        return iter(self._declare)

    def __len__(self) -> int:
        return len(self._declare)


def as_terminating(resources: list[Resource]) -> list[Resource]:
    """Returns the resources for a terminating CRD, which reject creates. They keep their hub, so watches continue."""
    return [replace(resource, is_terminating=True) for resource in resources]


def _declare_version(
    spec: Object, version: Object, rules: VersionRules, hub: Resource, common: dict[str, Any], versions: _Versions
) -> Resource:
    name = version["name"]
    sub = version.get("subresources") or {}
    api_version = join_api_version(hub.group, name)
    to_hub, from_hub = partial(_convert, versions, hub.api_version), partial(_from_storage, versions, api_version)
    subresources = []
    if "status" in sub:
        subresources.append(Subresource("status", hub.kind, _STATUS_VERBS))
    if sub.get("scale"):
        subresources.append(Subresource("scale", "Scale", _STATUS_VERBS, "autoscaling", "v1"))
    table = custom_table(version.get("additionalPrinterColumns") or [])
    return Resource(
        version=name,
        schema_name=f"{hub.group}.{name}.{hub.kind}",
        subresources=tuple(subresources),
        columns=table.columns,
        row=table.row,
        has_status="status" in sub,
        deprecation=_deprecation(spec, version, hub.kind),
        scale=rules.scale,
        status_reset_fields={"f:spec": {}, "f:metadata": {}} if is_enabled("StatusResetsMetadata") else {"f:spec": {}},
        prune=rules.prune,
        conforms=rules.conforms,
        defaults=rules.defaults,
        prepare_create=rules.prepare_create,
        prepare_update=rules.prepare_update,
        prepare_status_update=rules.prepare_status_update,
        validate=rules.validate,
        validate_change=rules.validate,
        validate_status=rules.validate_status,
        canonicalize=canonicalize_custom,
        warn=warnings_for_finalizers,
        validation_cost=rules.validation_cost,
        generation_changed=rules.generation_changed,
        field_labels=_field_labels(version.get("selectableFields") or []),
        own_type=lambda _: rules.type,
        openapi_schema=rules.source,
        hub=HubConversion(hub, to_hub, from_hub, has_own_strategy=True, needs_no_conversion=rules.is_decoded),
        versions=versions,
        **common,
    )


def _convert(versions: Mapping[str, Resource], api_version: str, obj: Object) -> Object:
    """Converts an object to another version, which prunes it but sets no defaults (upstream: schemaCoercingConverter)."""
    if obj["apiVersion"] != api_version:
        obj["apiVersion"] = api_version
        versions[api_version].prune(obj)
    return obj


def _from_storage(versions: _Versions, api_version: str, obj: Object) -> Object:
    """Decodes a stored object by the schema of its own version, and converts it (upstream: crdConversionRESTOptionsGetter)."""
    version = versions.get(obj.get("apiVersion", ""))
    if version is None:
        raise StatusError(500, "", f"request to convert CR from an invalid group/version: {obj.get('apiVersion', '')}")
    if version.conversion is not None and version.api_version != api_version:
        raise internal_error(f"{version.kind} was not converted to {api_version}")
    versions.rules[version.api_version].decode_stored(obj)
    return _convert(versions, api_version, obj)


class VersionRules:
    """The hooks of one CRD version. Its schema is parsed lazily, because a server may have hundreds of CRDs."""

    def __init__(self, version: Object, hub: Resource) -> None:
        self.source: Object = (version.get("schema") or {}).get("openAPIV3Schema") or {"type": "object"}
        self.scale = _scale_paths((version.get("subresources") or {}).get("scale"))
        self._api_version = join_api_version(hub.group, version["name"])
        self._kind = hub.kind
        self._namespaced = hub.namespaced
        self._has_status = "status" in (version.get("subresources") or {})
        self._settled = SettledFields()

    @cached_property
    def schema(self) -> Schema:
        return Schema(self.source)

    @cached_property
    def type(self) -> Type:
        type_ = build_type(self.schema, self._kind, object_meta())
        decode = partial(decode_custom, schema=self.schema)
        # With embedded resources, every field is decoded again: requests reject metadata that stored objects may have.
        type_.decode = decode if has_embedded(self.schema) else partial(self._settled.skip, decode)
        return type_

    @cached_property
    def expressions(self) -> Any:
        """The compiled CEL rules, or None. The compiler is imported lazily, because most CRDs have no rules."""
        if not self.schema.holds_rules:
            return None
        from apiserver.objects.kinds.custom.expressions import compile_rules  # noqa: PLC0415 - CEL is slow to load

        return compile_rules(self.schema)

    @cached_property
    def _conforming(self) -> ConformingFields:
        return ConformingFields(self.schema)

    def prune(self, obj: Object) -> None:
        repair_custom(obj, self.schema)

    def defaults(self, obj: Object) -> None:
        if self.schema.holds_defaults:
            self._settled.skip(partial(set_defaults, schema=self.schema, budget=DefaultsBudget()), obj)

    def decode_stored(self, obj: Object) -> None:
        """Prunes, defaults and canonicalizes an object that is stored in this version.

        A CRD may get defaults that are too large for an object that is already stored. That object is served with
        those that fit the budget, so that it can be listed, corrected and deleted.
        """

        def read(stored: Object) -> None:
            repair_custom(stored, self.schema)
            set_defaults(stored, self.schema, DefaultsBudget())
            canonicalize_custom(stored)

        try:
            self._settled.learn(read, obj)
        except StatusError:
            canonicalize_custom(obj)

    def is_decoded(self, obj: Object) -> bool:
        """Returns true only if an object is stored in this version, and `decode_stored` would not change it."""
        return (
            obj.get("apiVersion") == self._api_version
            and has_canonical_metadata(obj)
            and not self.schema.embedded
            and all(name in obj for name in self.schema.default_names)
            and self._settled.covers(obj, self._conforming)
        )

    def conforms(self, obj: Object) -> bool:
        """Implements `Resource.conforms`. Returns False for a large object, whose check would block the event loop."""
        has_type = type(obj.get("apiVersion")) is str and type(obj.get("kind")) is str
        return has_type and self._conforming.covers(obj, LARGE_BYTES / self._cost_factor)

    def prepare_create(self, obj: Object) -> None:
        if self._has_status:
            obj.pop("status", None)

    def prepare_update(self, obj: Object, old: Object) -> None:
        if self._has_status:
            keep_status(obj, old)

    def prepare_status_update(self, obj: Object, old: Object) -> None:
        """Restores the old object, except for the status, managedFields and resourceVersion."""
        metadata, has_status, status = obj["metadata"], "status" in obj, obj.get("status")
        obj.clear()
        obj.update(old, metadata=dict(old["metadata"]))  # `canonicalize_custom` copies the fields before any is changed
        restore(obj["metadata"], metadata, "managedFields", "resourceVersion")
        obj.pop("status", None)
        if has_status:
            obj["status"] = status

    def generation_changed(self, obj: Object, old: Object) -> bool:
        ignored = ("apiVersion", "kind", "metadata", *(("status",) if self._has_status else ()))
        new, previous = ({key: value for key, value in version.items() if key not in ignored} for version in (obj, old))
        return not deep_equal(new, previous)

    @cached_property
    def _cost_factor(self) -> int:
        return 1 + pattern_size(self.schema) // LIGHT_PATTERN

    def validation_cost(self, obj: Object) -> int:
        """Estimates the cost of validating the object, as `Resource.validation_cost` requires."""
        return len(encode(obj)) * self._cost_factor

    def validate(self, obj: Object, old: Object | None = None) -> list[Cause]:
        """Validates a custom resource. On an update, most invalid values that are unchanged pass (ratcheting)."""
        causes = self._validate_metadata(obj, old)
        is_valid = not self.schema.embedded and self._conforming.is_valid(obj)
        if not is_valid:
            causes += find_causes(obj, self.schema) if old is None else find_causes_of_change(obj, old, self.schema)
        if self.scale is not None:
            causes += _validate_replicas(obj, self.scale.spec_replicas) + _validate_scale_status(obj, self.scale)
        causes += validate_embedded(obj, self.schema)
        if not is_valid:
            causes += self._new_duplicates(obj, old)
        return self._validate_rules(obj, old, causes)

    def validate_status(self, obj: Object, old: Object) -> list[Cause]:
        """Validates a write to /status. The status is validated on its own, so paths in messages are relative to it."""
        causes = self._validate_metadata(obj, old)
        schema = self.schema.properties.get("status")
        status = {"status": obj.get("status")}
        is_valid = self._conforming.covers(status)
        if not is_valid and schema is not None and "status" in obj:
            causes += find_causes_of_change(obj["status"], old.get("status"), schema, "status")
        if self.scale is not None:
            causes += _validate_scale_status(obj, self.scale)
        if not is_valid:  # the other fields are those of the old object, so any duplicates in them are not new
            causes += self._new_duplicates(status, old)
        return self._validate_rules(obj, old, causes)

    def _validate_metadata(self, obj: Object, old: Object | None) -> list[Cause]:
        causes = validate_metadata(obj["metadata"], check_dns1123_subdomain, self._namespaced)
        return causes if old is None else causes + validate_metadata_update(obj["metadata"], old["metadata"])

    def _new_duplicates(self, obj: Object, old: Object | None) -> list[Cause]:
        """Returns the errors for duplicate list items, unless the old object already has duplicates."""
        duplicates = find_duplicates(obj, self.schema)
        return [] if duplicates and find_duplicates(old, self.schema) else duplicates

    def _validate_rules(self, obj: Object, old: Object | None, causes: list[Cause]) -> list[Cause]:
        """Returns `causes`, followed by the errors of CEL rules."""
        if self.expressions is None:
            return causes
        if any(cause.reason in _BLOCKING for cause in causes):
            return [*causes, invalid("<nil>", None, _UNCHECKED)]
        return causes + self.expressions.validate(obj, old)


def _validate_scale_status(obj: Object, scale: ScalePaths) -> list[Cause]:
    causes = _validate_replicas(obj, scale.status_replicas)
    if scale.selector and (problem := _access_error(obj, scale.selector, "")):
        causes.append(invalid(f".{scale.selector}", "", problem))
    return causes


def _validate_replicas(obj: Object, path: str) -> list[Cause]:
    if problem := _access_error(obj, path, 0):
        return [invalid(f".{path}", 0, problem)]
    replicas = find_field(obj, tuple(path.split(".")), 0)
    if replicas < 0:
        return [invalid(f".{path}", replicas, "should be a non-negative integer")]
    if replicas > _INT32_MAX:
        return [invalid(f".{path}", replicas, f"should be less than or equal to {_INT32_MAX}")]
    return []


def _access_error(obj: Object, path: str, zero: int | str) -> str:
    """Returns the error of Go's NestedInt64 or NestedString if a field does not have the type of `zero`, or ""."""
    value: Any = obj
    where = ""

    def mismatch(expected: str) -> str:
        return f"{where} accessor error: {go_format(value)} is of the type {go_type(value)}, expected {expected}"

    for name in path.split("."):
        where += f".{name}"
        if value is not None and not isinstance(value, dict):
            return mismatch("map[string]interface{}")
        if value is None or name not in value:
            return ""
        value = value[name]
    return "" if type(value) is type(zero) else mismatch(go_type(zero))


def _scale_paths(scale: Object | None) -> ScalePaths | None:
    if not scale:
        return None
    return ScalePaths(
        scale["specReplicasPath"].lstrip("."),
        scale["statusReplicasPath"].lstrip("."),
        (scale.get("labelSelectorPath") or "").lstrip("."),
        selector_is_string=True,
    )


def _deprecation(spec: Object, version: Object, kind: str) -> str:
    if not version.get("deprecated"):
        return ""
    if version.get("deprecationWarning"):
        return str(version["deprecationWarning"])
    group, name = spec["group"], version["name"]
    warning = f"{group}/{name} {kind} is deprecated"
    newer = [
        other["name"]
        for other in spec["versions"]
        if other.get("served") and not other.get("deprecated") and version_order(other["name"]) < version_order(name)
    ]
    return f"{warning}; use {group}/{min(newer, key=version_order)} {kind}" if newer else warning


def _field_labels(fields: list[Object]) -> dict[str, Callable[[Object], str]]:
    paths = [field["jsonPath"].split(".")[1:] for field in fields]
    return {".".join(path): field_reader(*path) for path in paths if path}
