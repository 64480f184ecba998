"""Validates the spec of a CustomResourceDefinition (CRD).

Upstream: apiextensions-apiserver/pkg/apis/apiextensions/validation.
"""

from __future__ import annotations

import re

from apiserver.errors import Cause, Causes
from apiserver.objects.kinds.admissionregistration.validating_webhook_configuration import (
    validate_client,
    validate_review_versions,
)
from apiserver.objects.kinds.custom.decoding import decode_custom, validate_embedded
from apiserver.objects.kinds.fields import choice, too_many
from apiserver.objects.meta import (
    DecodeError,
    Object,
    at,
    check_dns1035_label,
    check_dns1123_subdomain,
    child,
    deep_copy,
    duplicate,
    find_field,
    forbidden,
    immutable,
    invalid,
    missing,
)
from apiserver.objects.meta.structural import (
    Schema,
    check_schema,
    field_path,
    find_causes,
    has_rules,
    prune,
)

SCOPES = ("Cluster", "Namespaced")
STRATEGIES = ("None", "Webhook")
COLUMN_TYPES = ("boolean", "date", "integer", "number", "string")
COLUMN_FORMATS = ("byte", "date", "date-time", "double", "float", "int32", "int64", "password")
MAX_SELECTABLE_FIELDS = 8
MAX_DEPRECATION_WARNING = 256


def validate_spec(spec: Object) -> list[Cause]:
    causes = _validate_group(spec.get("group", ""))
    causes += choice(spec.get("scope"), "spec.scope", SCOPES)
    if spec.get("preserveUnknownFields"):
        why = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead"
        causes.append(invalid("spec.preserveUnknownFields", True, why))
    causes += _validate_versions(spec.get("versions") or [])
    names = spec.get("names") or {}
    causes += [
        missing(f"spec.names.{field}") for field in ("plural", "singular", "kind", "listKind") if not names.get(field)
    ]
    causes += validate_names(names, "spec.names")
    return causes + _validate_conversion(spec.get("conversion") or {})


def _validate_conversion(conversion: Object) -> list[Cause]:
    strategy, webhook = conversion.get("strategy"), conversion.get("webhook")
    client_path, versions_path = "spec.conversion.webhookClientConfig", "spec.conversion.conversionReviewVersions"
    if strategy not in STRATEGIES:
        return choice(strategy, "spec.conversion.strategy", STRATEGIES)
    if strategy == "None":
        why = "should not be set when strategy is not set to Webhook"
        return [] if webhook is None else [forbidden(client_path, why)]
    client = (webhook or {}).get("clientConfig")
    if client is None:
        causes = [missing(client_path, "required when strategy is set to Webhook")]
    else:
        causes = validate_client(client, client_path)
    versions = (webhook or {}).get("conversionReviewVersions")
    return causes + (validate_review_versions(versions, versions_path) if versions else [missing(versions_path)])


def validate_spec_update(spec: Object, old: Object, *, is_established: bool) -> list[Cause]:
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


def validate_names(names: Object, path: str) -> Causes:
    for field in ("plural", "singular"):
        errors = check_dns1035_label(names.get(field, "")) if names.get(field) else []
        if errors:
            yield invalid(child(path, field), names[field], ",".join(errors))
    for field in ("kind", "listKind"):
        errors = check_dns1035_label(names[field].lower()) if names.get(field) else []
        if errors:
            why = f"may have mixed case, but should otherwise match: {','.join(errors)}"
            yield invalid(child(path, field), names[field], why)
    for field in ("shortNames", "categories"):
        for index, name in enumerate(names.get(field) or ()):
            errors = check_dns1035_label(name)
            if errors:
                yield invalid(at(child(path, field), index), name, ",".join(errors))
    if names.get("kind") and names.get("kind") == names.get("listKind"):
        yield invalid(child(path, "listKind"), names["listKind"], "kind and listKind may not be the same")


# Versions -----------------------------------------------------------------------------------------------------------


_TOP_LEVEL_NAMES = {
    "schema": "validation", "subresources": "subresources", "additionalPrinterColumns": "additionalPrinterColumns",
    "selectableFields": "selectableFields",
}  # fmt: skip
"""Maps each per-version field to the name under `spec` at which its errors are reported."""


def _validate_versions(versions: list[Object]) -> Causes:
    path = "spec.versions"
    seen = [version.get("name", "") for version in versions]
    for index, version in enumerate(versions):
        where = at(path, index)
        errors = check_dns1035_label(version.get("name", ""))
        if errors:
            yield invalid(child(where, "name"), version.get("name", ""), ",".join(errors))
        yield from _validate_deprecation(version, where)
    shown = [{key: value for key, value in version.items() if key != "schema"} for version in versions]
    if len(dict.fromkeys(seen)) != len(seen):
        yield invalid(path, shown, "must contain unique version names")
    if sum(1 for version in versions if version.get("storage")) != 1:
        yield invalid(path, shown, "must have exactly one version marked as storage version")
    # Kubernetes reports errors in fields that all versions share under the spec itself.
    common = [
        field for field in _TOP_LEVEL_NAMES if all(version.get(field) == versions[0].get(field) for version in versions)
    ]
    shared: list[Cause] = []
    if versions and check_dns1035_label(versions[0].get("name", "")):
        name = versions[0].get("name", "")
        shared.append(invalid("spec.version", name, ",".join(check_dns1035_label(name))))
    for index, version in enumerate(versions):
        where = f"{at(path, index)}."
        for cause in _validate_version(version, at(path, index)):
            rest = cause.field.removeprefix(where)
            field = re.split(r"[.\[]", rest, maxsplit=1)[0]
            if field not in common or (field == "schema" and version.get(field, {}).get("openAPIV3Schema") is None):
                yield cause
            elif index == 0:
                shared.append(cause._replace(field=f"spec.{_TOP_LEVEL_NAMES[field]}{rest[len(field) :]}"))
    yield from shared


def _validate_deprecation(version: Object, path: str) -> list[Cause]:
    warning = version.get("deprecationWarning")
    if warning is None:
        return []
    where = child(path, "deprecationWarning")
    if not version.get("deprecated"):
        return [invalid(where, warning, "can only be set for deprecated versions")]
    if len(warning.encode()) > MAX_DEPRECATION_WARNING:
        return [invalid(where, warning, f"must be <= {MAX_DEPRECATION_WARNING} characters long")]
    if not warning.strip():
        return [invalid(where, warning, "must not be empty")]
    if not warning.isprintable():
        return [invalid(where, warning, "must only contain printable UTF-8 characters")]
    return []


def _validate_version(version: Object, path: str) -> list[Cause]:
    schema = (version.get("schema") or {}).get("openAPIV3Schema")
    where = f"{path}.schema.openAPIV3Schema"
    causes: list[Cause] = []
    parsed: Schema | None = None
    if schema is None:
        causes.append(missing(where))
    else:
        causes += check_schema(schema, where)
        if not causes:
            parsed = Schema(schema)
            causes += _validate_defaults(parsed, where, is_resource_root=True)
            if has_rules(parsed):
                from apiserver.objects.kinds.custom.rule_checks import check_expressions  # noqa: PLC0415 - CEL is slow to load

                causes += check_expressions(parsed, where)
    causes += _validate_subresources(version.get("subresources") or {}, child(path, "subresources"))
    for index, column in enumerate(version.get("additionalPrinterColumns") or ()):
        causes += _validate_column(column, at(child(path, "additionalPrinterColumns"), index))
    fields = version.get("selectableFields") or []
    if fields and schema is None:
        why = "may only be set when validations.schema is included"
        causes.append(invalid(child(path, "selectableFields"), "", why))
    if fields and parsed is not None:
        causes += _validate_selectable_fields(fields, parsed, child(path, "selectableFields"))
    return causes


def _validate_subresources(subresources: Object, path: str) -> Causes:
    scale = subresources.get("scale")
    if scale is None:
        return
    for field, parent in (("specReplicasPath", ".spec"), ("statusReplicasPath", ".status"), ("labelSelectorPath", "")):
        where, json_path = child(child(path, "scale"), field), scale.get(field, "")
        if not json_path:
            if parent:
                yield missing(where)
            continue
        errors = _validate_path(json_path, where)
        if errors:
            yield from errors
        elif parent and not json_path.startswith(f"{parent}."):
            yield invalid(where, json_path, f"should be a json path under {parent}")
        elif not parent and not json_path.startswith((".status.", ".spec.")):
            yield invalid(where, json_path, "should be a json path under either .spec or .status")


def _validate_path(json_path: str, path: str) -> list[Cause]:
    if not json_path.startswith("."):
        return [invalid(path, json_path, "must be a simple json path starting with .")]
    if field_path(json_path) is None:
        return [invalid(path, json_path, "must be a json path in the dot notation")]
    return []


def _validate_column(column: Object, path: str) -> Causes:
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


def _validate_selectable_fields(fields: list[Object], schema: Schema, path: str) -> list[Cause]:
    causes: list[Cause] = []
    seen: dict[tuple[str, ...], None] = {}
    for index, field in enumerate(fields):
        where, json_path = child(at(path, index), "jsonPath"), field.get("jsonPath", "")
        if not json_path:
            causes.append(missing(where))
            continue
        names = field_path(json_path)
        found: Schema | None = schema
        for name in names or ("",):
            found = found.properties.get(name) if found is not None else None
        if names is not None and names[:1] == ("metadata",):
            causes.append(invalid(at(path, index), json_path, "must not point to fields in metadata"))
        elif names is None or found is None:
            why = "does not refer to a valid field"
            if json_path[0] not in ".[":
                why = f"expected [ or . but got: {re.split(r'[.[]', json_path, maxsplit=1)[0]}"
            causes.append(invalid(where, json_path, f"is an invalid path: {why}"))
        elif found.type not in ("string", "boolean", "integer"):
            why = "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are allowed."  # noqa: E501
            causes.append(invalid(where, json_path, why))
        if names is not None and names in seen:
            causes.append(duplicate(where, json_path))
        seen[names or (json_path,)] = None
    return causes + ([too_many(path, len(seen), MAX_SELECTABLE_FIELDS)] if len(seen) > MAX_SELECTABLE_FIELDS else [])


# Defaults -----------------------------------------------------------------------------------------------------------


def _validate_defaults(schema: Schema, path: str, *, is_resource_root: bool = False) -> Causes:
    """Validates each default against its schema. A default must not have unknown fields."""
    if schema.has_default:
        yield from _validate_default(schema, child(path, "default"))
    for name, inner in schema.properties.items():
        where = at(child(path, "properties"), name)
        if is_resource_root and name in ("apiVersion", "kind", "metadata"):
            continue
        yield from _validate_defaults(inner, where, is_resource_root=inner.embedded)
    for name, below in (("items", schema.items), ("additionalProperties", schema.additional)):
        if below is not None:
            yield from _validate_defaults(below, child(path, name), is_resource_root=below.embedded)


def _validate_default(schema: Schema, path: str) -> list[Cause]:
    value = schema.default
    if isinstance(value, dict | list):
        pruned = deep_copy(value)
        unknown: list[str] = []
        prune(pruned, schema, unknown)
        if unknown:
            return [invalid(path, value, "must not have unknown fields")]
        if schema.embedded and isinstance(pruned, dict):
            try:
                decode_custom(pruned, schema)
            except DecodeError as problem:
                return [invalid(child(path, "metadata"), pruned.get("metadata"), str(problem))]
            errors = validate_embedded(pruned, schema)
            if errors:
                return [cause._replace(field=child(path, cause.field)) for cause in errors]
    return find_causes(value, schema, path)
