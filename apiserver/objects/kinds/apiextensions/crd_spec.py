"""Validates the spec of a CustomResourceDefinition (CRD).

Upstream: apiextensions-apiserver/pkg/apis/apiextensions/validation.
"""

from __future__ import annotations

from itertools import takewhile

from apiserver.errors import Cause, Causes
from apiserver.objects import api
from apiserver.objects.kinds.admissionregistration.validating_webhook_configuration import (
    validate_client,
    validate_review_versions,
)
from apiserver.objects.kinds.apiextensions.crd_schema import validate_schema
from apiserver.objects.kinds.fields import choice, too_many
from apiserver.objects.meta import (
    Object,
    at,
    check_dns1035_label,
    check_dns1123_subdomain,
    child,
    duplicate,
    equal_json,
    find_field,
    forbidden,
    immutable,
    invalid,
    missing,
)
from apiserver.objects.meta.structural import (
    Schema,
    resolve_field_path,
    walk,
)

SCOPES = ("Cluster", "Namespaced")
STRATEGIES = ("None", "Webhook")
COLUMN_TYPES = ("boolean", "date", "integer", "number", "string")
COLUMN_FORMATS = ("byte", "date", "date-time", "double", "float", "int32", "int64", "password")
MAX_SELECTABLE_FIELDS = 8
MAX_DEPRECATION_WARNING = 256


def validate_spec(spec: api.CustomResourceDefinitionSpec) -> list[Cause]:
    causes = _validate_group(spec.get("group", ""))
    causes += choice(spec.get("scope"), "spec.scope", SCOPES)
    causes += _validate_versions(spec.get("versions") or [])
    names = spec.get("names") or {}
    causes += [
        missing(f"spec.names.{field}") for field in ("plural", "singular", "kind", "listKind") if not names.get(field)
    ]
    causes += validate_names(names, "spec.names")
    causes += _validate_conversion(spec.get("conversion") or {})
    if spec.get("preserveUnknownFields"):
        causes += _reject_preserve_unknown_fields(spec)
    return causes


def _reject_preserve_unknown_fields(spec: api.CustomResourceDefinitionSpec) -> Causes:
    """Rejects spec.preserveUnknownFields, and the features that conflict with it."""
    schemas = [find_field(version, "schema.openAPIV3Schema") for version in spec.get("versions") or ()]
    if any("default" in node for schema in schemas for node in walk(schema)):
        yield invalid("spec.preserveUnknownFields", True, "must be false in order to use defaults in the schema")
    if (strategy := find_field(spec, "conversion.strategy", "")) != "None":
        yield invalid("spec.conversion.strategy", strategy, "must be None if spec.preserveUnknownFields is true")
    why = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead"
    yield invalid("spec.preserveUnknownFields", True, why)


def _validate_conversion(conversion: api.CustomResourceConversion) -> list[Cause]:
    strategy, webhook = conversion.get("strategy"), conversion.get("webhook") or {}
    client_path, versions_path = "spec.conversion.webhookClientConfig", "spec.conversion.conversionReviewVersions"
    client, versions = webhook.get("clientConfig"), webhook.get("conversionReviewVersions")
    if strategy != "Webhook":
        why = "should not be set when strategy is not set to Webhook"
        given = [where for where, is_set in ((client_path, client is not None), (versions_path, versions)) if is_set]
        return choice(strategy, "spec.conversion.strategy", STRATEGIES) + [forbidden(where, why) for where in given]
    if client is None:
        causes = [missing(client_path, "required when strategy is set to Webhook")]
    else:
        causes = validate_client(client, client_path)
    return causes + (validate_review_versions(versions, versions_path) if versions else [missing(versions_path)])


def validate_spec_update(
    spec: api.CustomResourceDefinitionSpec, old: api.CustomResourceDefinitionSpec, *, is_established: bool
) -> list[Cause]:
    """Rejects changes of immutable fields."""
    immutable_paths = (*(("scope", "names.kind") if is_established else ()), "group", "names.plural")
    return [
        immutable(f"spec.{path}", find_field(spec, path, ""))
        for path in immutable_paths
        if find_field(spec, path) != find_field(old, path)
    ]


def _validate_group(group: str) -> list[Cause]:
    path = "spec.group"
    if not group:
        return [missing(path)]
    errors = check_dns1123_subdomain(group)
    if errors:
        return [invalid(path, group, ",".join(errors))]
    return [] if "." in group else [invalid(path, group, "should be a domain with at least one dot")]


def _validate_label(name: str, path: str) -> Causes:
    if errors := check_dns1035_label(name):
        yield invalid(path, name, ",".join(errors))


def validate_names(names: api.CustomResourceDefinitionNames, path: str) -> Causes:
    for field, name in (("plural", names.get("plural")), ("singular", names.get("singular"))):
        if name:
            yield from _validate_label(name, child(path, field))
    for field, kind in (("kind", names.get("kind")), ("listKind", names.get("listKind"))):
        errors = check_dns1035_label(kind.lower()) if kind else []
        if errors:
            why = f"may have mixed case, but should otherwise match: {','.join(errors)}"
            yield invalid(child(path, field), kind, why)
    for field, listed in (("shortNames", names.get("shortNames")), ("categories", names.get("categories"))):
        for index, name in enumerate(listed or ()):
            yield from _validate_label(name, at(child(path, field), index))
    if names.get("kind") and names.get("kind") == names.get("listKind"):
        yield invalid(child(path, "listKind"), names["listKind"], "kind and listKind may not be the same")


# Versions -----------------------------------------------------------------------------------------------------------


_SHAREABLE = ("schema", "subresources", "additionalPrinterColumns", "selectableFields")
"""Kubernetes moves these fields to the spec if they are equal in all versions, and validates them there."""


def _validate_versions(versions: list[api.CustomResourceDefinitionVersion]) -> Causes:
    path = "spec.versions"
    seen = [version.get("name", "") for version in versions]
    shared = {
        field: value
        for field, value in (versions[0] if versions else {}).items()
        if field in _SHAREABLE and all(equal_json(version.get(field), value) for version in versions)
    }
    for index, version in enumerate(versions):
        if "openAPIV3Schema" not in version.get("schema", ()):
            yield missing(f"{at(path, index)}.schema.openAPIV3Schema")
    for index, version in enumerate(versions):
        where = at(path, index)
        yield from _validate_label(version.get("name", ""), child(where, "name"))
        yield from _validate_deprecation(version, where)
        own = {field: value for field, value in version.items() if field not in shared}
        yield from _validate_version(own, where, "schema", has_status="status" in version.get("subresources", ()))
    shown = [{key: value for key, value in version.items() if key != "schema"} for version in versions]
    if len(dict.fromkeys(seen)) != len(seen):
        yield invalid(path, shown, "must contain unique version names")
    if sum(1 for version in versions if version.get("storage")) != 1:
        yield invalid(path, shown, "must have exactly one version marked as storage version")
    if versions and versions[0].get("name"):
        yield from _validate_label(versions[0]["name"], "spec.version")
    if shared:
        has_status = any("status" in version.get("subresources", ()) for version in versions)
        yield from _validate_version(shared, "spec", "validation", has_status=has_status)


def _validate_deprecation(version: api.CustomResourceDefinitionVersion, path: str) -> Causes:
    warning = version.get("deprecationWarning")
    if warning is None:
        return
    where = child(path, "deprecationWarning")
    if not version.get("deprecated"):
        yield invalid(where, warning, "can only be set for deprecated versions")
        return
    if len(warning.encode()) > MAX_DEPRECATION_WARNING:
        yield invalid(where, warning, f"must be <= {MAX_DEPRECATION_WARNING} characters long")
    if not warning:
        yield invalid(where, warning, "must not be an empty string")
    if not warning.isprintable():
        index = len("".join(takewhile(str.isprintable, warning)).encode())
        why = f"must only contain printable UTF-8 characters; non-printable character found at index {index}"
        yield invalid(where, warning, why)


def _validate_version(version: Object, path: str, schema_name: str, *, has_status: bool) -> Causes:
    """Validates the fields of one version, or the fields that all versions share.

    `schema_name` is the name of the schema field in error paths.
    """
    schema = find_field(version, "schema.openAPIV3Schema")
    if schema is not None:
        yield from validate_schema(schema, f"{path}.{schema_name}.openAPIV3Schema", has_status=has_status)
    yield from _validate_subresources(version.get("subresources") or {}, child(path, "subresources"))
    for index, column in enumerate(version.get("additionalPrinterColumns") or ()):
        yield from _validate_column(column, at(child(path, "additionalPrinterColumns"), index))
    fields, where = version.get("selectableFields"), child(path, "selectableFields")
    if fields and schema is not None:
        yield from _validate_selectable_fields(fields, Schema(schema), where)
    elif fields:  # even if only one of schema and selectableFields is shared by all versions
        needed = "validations.schema is" if path == "spec" else "`version.schema.openAPIV3Schema` is not"
        yield invalid(where, "", f"may only be set when {needed} included")


def _validate_subresources(subresources: api.CustomResourceSubresources, path: str) -> Causes:
    scale = subresources.get("scale")
    if scale is None:
        return
    for field, json_path, parent in (
        ("specReplicasPath", scale.get("specReplicasPath"), ".spec"),
        ("statusReplicasPath", scale.get("statusReplicasPath"), ".status"),
        ("labelSelectorPath", scale.get("labelSelectorPath"), ""),
    ):
        where = child(child(path, "scale"), field)
        if not json_path:
            if parent:
                yield missing(where)
            continue
        if not json_path.startswith("."):
            yield invalid(where, json_path, "must be a simple json path starting with .")
        elif parent and not json_path.startswith(f"{parent}."):
            yield invalid(where, json_path, f"should be a json path under {parent}")
        elif not parent and not json_path.startswith((".status.", ".spec.")):
            yield invalid(where, json_path, "should be a json path under either .spec or .status")


def _validate_column(column: api.CustomResourceColumnDefinition, path: str) -> Causes:
    if not column.get("name"):
        yield missing(child(path, "name"))
    choices = f"must be one of {','.join(COLUMN_TYPES)}"
    if not column.get("type"):
        yield missing(child(path, "type"), choices)
    elif column["type"] not in COLUMN_TYPES:
        yield invalid(child(path, "type"), column["type"], choices)
    if column.get("format") and column["format"] not in COLUMN_FORMATS:
        choices = f"must be one of {','.join(COLUMN_FORMATS)}"
        yield invalid(child(path, "format"), column["format"], choices)
    json_path = column.get("jsonPath", "")
    if not json_path:
        yield missing(child(path, "JSONPath"))
    # Only the prefix is checked. A table drops the first invalid column and all later ones.
    elif not json_path.startswith("."):
        yield invalid(child(path, "JSONPath"), json_path, "must be a simple json path starting with .")


def _validate_selectable_fields(fields: list[api.SelectableField], schema: Schema, path: str) -> Causes:
    seen: set[tuple[str, ...]] = set()
    for index, field in enumerate(fields):
        where, json_path = child(at(path, index), "jsonPath"), field.get("jsonPath", "")
        if not json_path:
            yield missing(where)
            continue
        try:
            names, _, field_schema = resolve_field_path(json_path, schema, allows_brackets=False)
        except ValueError as problem:
            yield invalid(where, json_path, f"is an invalid path: {problem}")
            continue
        if names[0] == "metadata":
            yield invalid(where, json_path, "must not point to fields in metadata")
        if field_schema is None or field_schema.type not in ("string", "boolean", "integer"):
            why = "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are allowed."  # noqa: E501
            yield invalid(where, json_path, why)
        if names in seen:
            yield duplicate(where, json_path)
        seen.add(names)
    if len(seen) > MAX_SELECTABLE_FIELDS:
        yield too_many(path, len(seen), MAX_SELECTABLE_FIELDS)
