"""Validates CRD schemas: they must be structural, and use only the subset of OpenAPI v3 that Kubernetes supports.

Structural means that the type of each field is specified outside of allOf, anyOf, oneOf and not; these may only restrict the
values of fields that are specified outside. The only exception is int-or-string, whose two types are in anyOf.

Upstream: apiextensions-apiserver 1.36, pkg/apis/apiextensions/validation and pkg/apiserver/schema/validation.go.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from apiserver.errors import Cause, Causes
from apiserver.objects.meta.causes import at, child, duplicate, forbidden, invalid, missing, not_supported
from apiserver.objects.meta.objects import Object
from apiserver.objects.meta.structural.patterns import PatternError, compile_pattern
from apiserver.objects.meta.structural.schema import ATOMIC, MAP, SET

TYPES = ("array", "boolean", "integer", "number", "object", "string")
SCALARS = ("boolean", "integer", "number", "string")
LIST_TYPES = (ATOMIC, SET, MAP)
MAP_TYPES = (ATOMIC, "granular")
REASONS = ("FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired")

_UNSUPPORTED = ("id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref")
_NOT_SUPPORTED = " is not supported"
_INT_OR_STRING = [{"type": "integer"}, {"type": "string"}]
_ROOT = "root"
_ITEM = "item"
_FIELD = "field"
_NO_TYPE = {
    _ROOT: "must not be empty at the root",
    _ITEM: "must not be empty for specified array items",
    _FIELD: "must not be empty for specified object fields",
}
_EMPTY_TO_BE_STRUCTURAL = {
    "type": "must be empty to be structural",
    "additionalProperties": "must be undefined to be structural",
    "default": "must be undefined to be structural",
    "title": "must be empty to be structural",
    "description": "must be empty to be structural",
    "nullable": "must be false to be structural",
    "x-kubernetes-preserve-unknown-fields": "must be false to be structural",
    "x-kubernetes-embedded-resource": "must be false to be structural",
    "x-kubernetes-int-or-string": "must be false to be structural",
    "x-kubernetes-list-map-keys": "must be empty to be structural",
    "x-kubernetes-list-type": "must be undefined to be structural",
    "x-kubernetes-map-type": "must be undefined to be structural",
    "x-kubernetes-validations": "must be empty to be structural",
}


def check_schema(schema: Object, path: str) -> list[Cause]:
    """Returns all errors of an openAPIV3Schema, except for those in its defaults and in its CEL expressions."""
    causes = [*_check_node(schema, path, is_root=True, no_default="")]
    if schema.get("nullable"):
        causes.append(forbidden(child(path, "nullable"), "nullable cannot be true at the root"))
    if any(cause.message.endswith(_NOT_SUPPORTED) for cause in causes):
        return causes  # Kubernetes then cannot tell whether the schema is structural
    if not causes and _has_schema_keyword(schema):
        return [invalid(path, "", "OpenAPIV3Schema 'schema' is not supported")]
    return check_structural(schema, path) + causes


def _has_schema_keyword(schema: Any) -> bool:
    """Whether a schema, or one in it, has the field `$schema`."""
    if isinstance(schema, list):
        return any(map(_has_schema_keyword, schema))
    if not isinstance(schema, dict):
        return False
    if schema.get("$schema") and isinstance(schema["$schema"], str):
        return True
    return any(
        _has_schema_keyword(inner) for name, inner in schema.items() if name not in ("default", "enum", "example")
    )


def check_structural(schema: Object, path: str) -> list[Cause]:
    """Returns the reasons why a schema is not structural, in kube-apiserver's order."""
    causes = (*_invariants(schema, _ROOT, path), *_completeness(schema, schema, path))
    return sorted(dict.fromkeys(causes), key=lambda cause: (cause.field, cause.message))


def _operators(schema: Object) -> Iterable[tuple[str, Object]]:
    for name in ("allOf", "anyOf", "oneOf"):
        for index, inner in enumerate(schema.get(name) or ()):
            yield f"{name}[{index}]", inner
    if isinstance(schema.get("not"), dict):
        yield "not", schema["not"]


# Supported OpenAPI features -------------------------------------------------------------------------------------------


def _check_node(schema: Object, path: str, *, is_root: bool, no_default: str) -> Causes:
    if no_default and schema.get("default") is not None:
        yield forbidden(child(path, "default"), f"must not be set {no_default}")
    given = [name for name in _UNSUPPORTED if schema.get(name) or (name == "additionalItems" and name in schema)]
    yield from (forbidden(child(path, name), f"{name}{_NOT_SUPPORTED}") for name in given)
    kind = schema.get("type") or ""
    if kind == "null":
        yield forbidden(child(path, "type"), "type cannot be set to null, use nullable as an alternative")
    elif kind and kind not in TYPES:
        yield not_supported(child(path, "type"), kind, TYPES)
    if isinstance(schema.get("items"), list):
        yield forbidden(child(path, "items"), "items must be a schema object and not an array")
    if schema.get("uniqueItems"):
        why = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic"
        yield forbidden(child(path, "uniqueItems"), why)
    additional = schema.get("additionalProperties")
    if additional is False:
        yield forbidden(child(path, "additionalProperties"), "additionalProperties cannot be set to false")
    if additional is not None and additional is not True and schema.get("properties"):
        yield forbidden(child(path, "additionalProperties"), "additionalProperties and properties are mutual exclusive")
    yield from _check_extensions(schema, kind, path)
    for name, inner in (schema.get("properties") or {}).items():
        why = "in top-level metadata" if is_root and name == "metadata" else no_default
        yield from _check_node(inner, at(child(path, "properties"), name), is_root=False, no_default=why)
    if isinstance(additional, dict):
        inside = no_default and "inside additionalProperties applying to object metadata"
        yield from _check_node(additional, child(path, "additionalProperties"), is_root=False, no_default=inside)
    if isinstance(schema.get("items"), dict):
        yield from _check_node(schema["items"], child(path, "items"), is_root=False, no_default=no_default)
    for name, inner in _operators(schema):
        yield from _check_node(inner, child(path, name), is_root=False, no_default="")


def _must_be(kind: str, wanted: str, path: str, why: str) -> list[Cause]:
    if kind == wanted:
        return []
    return [invalid(child(path, "type"), kind, why) if kind else missing(child(path, "type"), why)]


def _check_extensions(schema: Object, kind: str, path: str) -> Causes:
    if schema.get("x-kubernetes-preserve-unknown-fields") is False:
        yield invalid(child(path, "x-kubernetes-preserve-unknown-fields"), False, "must be true or undefined")
    map_type = schema.get("x-kubernetes-map-type")
    if map_type is not None:
        yield from _must_be(kind, "object", path, "must be object if x-kubernetes-map-type is specified")
        if map_type not in MAP_TYPES:
            yield not_supported(child(path, "x-kubernetes-map-type"), map_type, MAP_TYPES)
    list_type, keys = schema.get("x-kubernetes-list-type"), schema.get("x-kubernetes-list-map-keys") or []
    where = child(path, "x-kubernetes-list-type")
    if list_type is not None:
        yield from _must_be(kind, "array", path, "must be array if x-kubernetes-list-type is specified")
        if list_type not in LIST_TYPES:
            yield not_supported(where, list_type, LIST_TYPES)
    if keys:
        why = "must be map if x-kubernetes-list-map-keys is non-empty"
        if list_type is None:
            yield missing(where, why)
        elif list_type != MAP:
            yield invalid(where, list_type, why)
    items = schema.get("items")
    if list_type == MAP:
        yield from _check_list_map(items, keys, path)
    elif list_type == SET and isinstance(items, dict):
        yield from _check_list_set(items, path)
    for index, rule in enumerate(schema.get("x-kubernetes-validations") or ()):
        yield from _check_rule(rule, at(child(path, "x-kubernetes-validations"), index))


def _check_list_map(items: Any, keys: list[str], path: str) -> Causes:
    where = child(path, "x-kubernetes-list-map-keys")
    if not keys:
        yield missing(where, "must not be empty if x-kubernetes-list-type is map")
    if not isinstance(items, dict):
        yield missing(child(path, "items"), "must have a schema if x-kubernetes-list-type is map")
        return
    inside = child(path, "items")
    kind = items.get("type") or ""
    yield from _must_be(kind, "object", inside, "must be object if parent array's x-kubernetes-list-type is map")
    properties, needed = items.get("properties") or {}, items.get("required") or ()
    seen: dict[str, None] = {}
    for index, key in enumerate(keys):
        if key in seen:
            yield duplicate(at(where, index), key)
            continue
        seen[key] = None
        found = properties.get(key)
        if found is None:
            yield invalid(at(where, index), key, "entries must all be names of item properties")
            continue
        field = at(child(inside, "properties"), key)
        if (found.get("type") or "") not in SCALARS:
            why = "must be a scalar type if parent array's x-kubernetes-list-type is map"
            yield invalid(child(field, "type"), found.get("type") or "", why)
        if found.get("nullable"):
            why = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable"
            yield forbidden(child(field, "nullable"), why)
        if key not in needed and found.get("default") is None:
            why = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property"
            yield missing(child(field, "default"), why)


def _check_list_set(items: Object, path: str) -> Causes:
    inside = child(path, "items")
    if items.get("nullable"):
        yield forbidden(child(inside, "nullable"), "cannot be nullable when x-kubernetes-list-type is set")
    for kind, name in (("object", "x-kubernetes-map-type"), ("array", "x-kubernetes-list-type")):
        if items.get("type") == kind and items.get(name) != ATOMIC:
            if kind == "array" and items.get(name) is None:
                continue  # lists are atomic by default
            declared = items.get(name)
            why = f"must be atomic as item of a list with x-kubernetes-list-type={SET}"
            yield invalid(child(inside, name), declared, why) if declared else missing(child(inside, name), why)


def _check_rule(rule: Object, path: str) -> Causes:
    """Checks a rule, except for its expressions."""
    text, message = rule.get("rule") or "", rule.get("message")
    if not text.strip():
        yield missing(child(path, "rule"), "rule is not specified")
    if message is not None and not message.strip():
        yield invalid(child(path, "message"), message, "message must be non-empty if specified")
    elif message is not None and "\n" in message.strip():
        yield invalid(child(path, "message"), message, "must not contain line breaks")
    elif message is None and "\n" in text.strip():
        yield missing(child(path, "message"), "message must be specified if rule contains line breaks")
    expression = rule.get("messageExpression")
    if expression is not None and not expression.strip():
        yield missing(child(path, "messageExpression"), "messageExpression must be non-empty if specified")
    reason = rule.get("reason")
    if reason is not None and reason not in REASONS:
        yield not_supported(child(path, "reason"), reason, REASONS)


# Structural ---------------------------------------------------------------------------------------------------------


def _is_int_or_string(alternatives: Any) -> bool:
    return bool(alternatives == _INT_OR_STRING)


def _invariants(schema: Object, level: str, path: str) -> Causes:
    kind = schema.get("type") or ""
    items = schema.get("items")
    additional = schema.get("additionalProperties")
    if kind == "array" and items is None:
        yield missing(child(path, "items"), "must be specified")
    if isinstance(items, dict):
        yield from _invariants(items, _ITEM, child(path, "items"))
    for name, inner in (schema.get("properties") or {}).items():
        yield from _invariants(inner, _FIELD, at(child(path, "properties"), name))
    if additional is not None:
        where = child(path, "additionalProperties")
        if level == _ROOT:
            yield forbidden(where, "must not be used at the root")
        if isinstance(additional, dict):
            yield from _invariants(additional, _FIELD, where)
    yield from _check_type_and_extensions(schema, kind, level, path)
    yield from _value_rules(schema, path, skip=_is_int_or_string(schema.get("anyOf")), skip_first=True)


def _check_type_and_extensions(schema: Object, kind: str, level: str, path: str) -> Causes:
    embedded = bool(schema.get("x-kubernetes-embedded-resource"))
    preserve = bool(schema.get("x-kubernetes-preserve-unknown-fields"))
    if schema.get("x-kubernetes-int-or-string"):
        for name, is_set in (("preserve-unknown-fields", preserve), ("embedded-resource", embedded)):
            if is_set:
                why = "must be false if x-kubernetes-int-or-string is true"
                yield invalid(child(path, f"x-kubernetes-{name}"), True, why)
    if embedded and kind != "object":
        yield from _must_be(kind, "object", path, "must be object if x-kubernetes-embedded-resource is true")
    elif not kind and not schema.get("x-kubernetes-int-or-string") and not preserve:
        yield missing(child(path, "type"), _NO_TYPE[level])
    if embedded and schema.get("additionalProperties") is not None:
        why = "must not be used if x-kubernetes-embedded-resource is set"
        yield forbidden(child(path, "additionalProperties"), why)
    if level == _ROOT and kind and kind != "object":
        yield invalid(child(path, "type"), kind, "must be object at the root")
    properties = schema.get("properties") or {}
    if level == _ROOT or embedded:
        for name in ("kind", "apiVersion"):
            if name in properties and properties[name].get("type") != "string":
                where = child(at(child(path, "properties"), name), "type")
                yield invalid(where, properties[name].get("type") or "", "must be string")
        yield from _check_metadata(properties, level, at(child(path, "properties"), "metadata"))
    if embedded and not preserve and not properties:
        why = "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields"
        yield missing(child(path, "properties"), why)


def _check_metadata(properties: Object, level: str, path: str) -> Causes:
    metadata = properties.get("metadata")
    if metadata is None:
        return
    if metadata.get("type") != "object":
        yield invalid(child(path, "type"), metadata.get("type") or "", "must be object")
    if level == _ROOT:
        inside = set(metadata.get("properties") or ())
        keywords = {name for name, value in metadata.items() if value and name not in ("type", "default", "properties")}
        if inside - {"name", "generateName"} or keywords - {"description", "title"}:
            why = "must not specify anything other than name and generateName, but metadata is implicitly specified"
            yield forbidden(path, why)


def _value_rules(schema: Object, path: str, *, skip: bool = False, skip_first: bool = False) -> Causes:
    for name, inner in _operators(schema):
        if skip and name.startswith("anyOf"):
            continue
        is_exception = skip_first and name == "allOf[0]" and _is_int_or_string(inner.get("anyOf"))
        yield from _nested(inner, child(path, name), skip=is_exception)
    pattern = schema.get("pattern")
    if pattern:
        try:
            compile_pattern(pattern)
        except PatternError as problem:
            yield invalid(child(path, "pattern"), pattern, f"must be a valid regular expression, but isn't: {problem}")


def _nested(schema: Object, path: str, *, skip: bool = False) -> Causes:
    """Checks a schema in a logical operator, which may only restrict values."""
    yield from _value_rules(schema, path, skip=skip)
    if isinstance(schema.get("items"), dict):
        yield from _nested(schema["items"], child(path, "items"))
    for name, inner in (schema.get("properties") or {}).items():
        where = at(child(path, "properties"), name)
        if name == "metadata":
            yield forbidden(where, "must not be specified in a nested context")
        yield from _nested(inner, where)
    for name, why in _EMPTY_TO_BE_STRUCTURAL.items():
        value = schema.get(name)
        if value not in (None, "", False, [], ()) or (name == "default" and value is not None):
            yield forbidden(child(path, name), why)


def _completeness(schema: Object, outside: Object, path: str) -> Causes:
    """Checks that all fields in an operator are specified outside of it."""
    for name, inner in _operators(schema):
        yield from _check_specified(inner, outside, path, child(path, name))
    for name, inner in (schema.get("properties") or {}).items():
        yield from _completeness(inner, inner, at(child(path, "properties"), name))
    for name in ("items", "additionalProperties"):
        if isinstance(schema.get(name), dict):
            yield from _completeness(schema[name], schema[name], child(path, name))


def _check_specified(nested: Object, outside: Object | None, path: str, nested_path: str) -> Causes:
    """Checks that `outside`, at `path`, specifies all fields of `nested`, at `nested_path`."""
    if isinstance(nested.get("items"), dict):
        items = (outside or {}).get("items")
        where, why = child(path, "items"), child(nested_path, "items")
        if not isinstance(items, dict):
            yield missing(where, f"because it is defined in {why}")
        else:
            yield from _check_specified(nested["items"], items, where, why)
    for name, inner in (nested.get("properties") or {}).items():
        found = ((outside or {}).get("properties") or {}).get(name)
        where, why = at(child(path, "properties"), name), at(child(nested_path, "properties"), name)
        if found is None:
            yield missing(where, f"because it is defined in {why}")
        else:
            yield from _check_specified(inner, found, where, why)
    for name, inner in _operators(nested):
        yield from _check_specified(inner, outside, path, child(nested_path, name))


def describe(causes: list[Cause]) -> str:
    """Joins the causes into one string, for the message of a condition."""
    messages = [f"{cause.field}: {cause.message}" for cause in causes]
    return messages[0] if len(messages) == 1 else f"[{', '.join(messages)}]"
