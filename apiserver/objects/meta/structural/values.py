"""Validates custom resources against their schema, with kube-apiserver's messages.

    find_causes({"size": "x"}, schema)
        [Cause("FieldValueTypeInvalid", 'Invalid value: "string": size in body must be of type integer: "string"', "size")]

Ratcheting: an update may keep invalid values. Errors in a value are ignored if it is unchanged (see `correlation`).

If no alternative of anyOf or oneOf is valid, Kubernetes also reports the errors of the one with the highest match count, which
grows with the number of checks that apply to the value and its fields. The checks in this module return that count.

Upstream: apiextensions-apiserver/pkg/apiserver/validation, and kube-openapi/pkg/validation/validate.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from apiserver.errors import Cause
from apiserver.objects.meta.causes import (
    MAX_PATH_CHARS,
    child,
    invalid,
    missing,
    not_supported,
    shown,
    shown_as_json,
    too_long,
)
from apiserver.objects.meta.codec import reencode
from apiserver.objects.meta.structural.correlation import deep_equal, is_unchanged, old_items
from apiserver.objects.meta.structural.numbers import MAX_INT64, check_number, is_integral, to_int64
from apiserver.objects.meta.structural.patterns import has_match
from apiserver.objects.meta.structural.schema import Schema
from apiserver.objects.meta.structural.screening import Screen, ScreenBuilder

NIL_PATH = "<nil>"
_ABSENT = sentinel("_ABSENT")
_TYPES = {bool: "boolean", str: "string", int: "integer", float: "number", list: "array", dict: "object"}
_GO_FORMATS = {"integer": "int64", "number": "float64"}
_NEVER_RATCHETED = ("apiVersion", "kind")


def find_causes(value: Any, schema: Schema, prefix: str = "") -> list[Cause]:
    """Returns all validation errors of a value. `prefix` is prepended to each error's field path, but not in messages."""
    return [] if _passes_screen(value, schema) else _with_prefix(_attempt(value, schema, "").causes, prefix)


def find_causes_of_change(value: Any, old: Any, schema: Schema, prefix: str = "") -> list[Cause]:
    """Returns the validation errors of an updated value, without those in unchanged fields (ratcheting)."""
    if _passes_screen(value, schema):
        return []
    causes: list[Cause] = []
    _check(value, schema, "", causes, old)
    return _with_prefix(causes, prefix)


def build_strict_screen(schema: Schema) -> Screen:
    """Returns a predicate that accepts only values that conform to the schema, as screening.py defines it."""
    return ScreenBuilder(_is_valid, is_strict=True).build(schema)


def _passes_screen(value: Any, schema: Schema) -> bool:
    if schema.screen is None:
        schema.screen = ScreenBuilder(_is_valid).build(schema)
    return schema.screen(value)


def _is_valid(schema: Schema, value: Any) -> bool:
    return not _attempt(value, schema, "").causes


def _with_prefix(causes: list[Cause], prefix: str) -> list[Cause]:
    """Prepends `prefix` to each error's field path, and drops duplicates. Errors of logical operators have no path."""
    return [
        cause._replace(field=child(prefix, name) if (name := cause.field.removeprefix(".")) else prefix or NIL_PATH)
        for cause in dict.fromkeys(causes)
    ]


class _Attempt(NamedTuple):
    causes: list[Cause]
    matches: int


def _attempt(value: Any, schema: Schema, path: str) -> _Attempt:
    causes: list[Cause] = []
    return _Attempt(causes, _check(value, schema, path, causes, _ABSENT))


def _check(value: Any, schema: Schema, path: str, causes: list[Cause], old: Any) -> int:
    """Appends a value's errors to `causes`, and returns its match count. `old` is the old value, or _ABSENT."""
    begin = len(causes)
    if value is None:
        matches = 1
        if schema.types and not schema.nullable:
            causes.append(_type_invalid(path, ",".join(schema.types), "null"))
            matches = 0
    else:
        if type(value) is int and value > MAX_INT64:
            value = float(value)
        kind = _TYPES[type(value)]
        matches = 6 if kind in schema.types else 4 + _check_other_type(value, kind, schema, path, causes)
        if schema.has_operators:
            matches += _check_operators(value, schema, path, causes)
        if kind == "string":
            matches += _check_string(value, schema, path, causes)
        elif kind == "object":
            matches += _check_map(value, schema, path, causes, old)
        elif kind == "array":
            matches += _check_list(value, schema, path, causes, old)
        elif kind != "boolean":
            causes += check_number(value, schema, path)
            matches += 2
    if schema.enum and not _is_in_enum(value, schema.enum):
        supported = [choice if isinstance(choice, str) else shown_as_json(reencode(choice)) for choice in schema.enum]
        causes.append(not_supported(path, reencode(value), supported))
    if len(causes) > begin and old is not _ABSENT and is_unchanged(value, old, schema):
        del causes[begin:]
    return matches


def _type_invalid(path: str, wanted: str, value: str) -> Cause:
    """Returns the field error for a type mismatch. `value` is the value, or the name of its type."""
    text = f"{path} in body must be of type {wanted}: {shown(value)}"
    return Cause("FieldValueTypeInvalid", f"Invalid value: {shown(value)}: {text}", path)


def _check_other_type(value: Any, kind: str, schema: Schema, path: str, causes: list[Cause]) -> int:
    """Checks a value whose type the schema does not name. As in typeValidator, a format can replace the type."""
    types, format_ = schema.types, schema.checked_format
    if not types and not format_:
        return 0
    if (kind == "integer" and "number" in types) or (kind == "number" and "integer" in types and is_integral(value)):
        return 2
    if format_ and kind in ("string", "array"):
        if "integer" not in types and "number" not in types:
            return 2
    elif format_ and format_ != _GO_FORMATS.get(kind):
        causes.append(_type_invalid(path, format_, _GO_FORMATS.get(kind, "")))
        return 1
    causes.append(_type_invalid(path, ",".join(types), kind))
    return 1


def _is_in_enum(value: Any, enum: list[Any]) -> bool:
    """Returns whether a value is in an enum. As in upstream's basicCommonValidator, null never is."""
    if isinstance(value, str):
        return value in enum
    allowed = (float(choice) if type(choice) is int and choice > MAX_INT64 else choice for choice in enum)
    return value is not None and any(deep_equal(_converted(value, type(choice)), choice) for choice in allowed)


def _converted(value: Any, wanted: type) -> Any:
    """Converts a number like Go's reflect.Value.Convert: 1.5 becomes the integer 1, and 65 the string "A"."""
    if type(value) is float and wanted is int:
        return to_int64(value)
    if type(value) is int and wanted is float:
        return float(value)
    if type(value) is int and wanted is str:
        return chr(value) if 0 <= value < 0xD800 or 0xE000 <= value <= 0x10FFFF else "\ufffd"
    return value


def _check_string(value: str, schema: Schema, path: str, causes: list[Cause]) -> int:
    if schema.max_length is not None and len(value) > schema.max_length:
        causes.append(too_long(path, schema.max_length))
    elif schema.min_length is not None and len(value) < schema.min_length:
        causes.append(invalid(path, value, f"{path} in body should be at least {schema.min_length} chars long"))
    elif schema.pattern and (schema.regex is None or not has_match(schema.regex, value)):
        causes.append(invalid(path, value, f"{path} in body should match '{schema.pattern}'"))
    if schema.matches_format is None:
        return 1
    if not schema.matches_format(value):
        causes.append(_type_invalid(path, schema.format, value))
    return 2


def _too_many(path: str, count: int, limit: int) -> Cause:
    why = "has too many items" if limit < 0 else f"must have at most {limit} {'item' if limit == 1 else 'items'}"
    return Cause("FieldValueTooMany", f"Too many: {count}: {why}", path)


def _check_list(value: list[Any], schema: Schema, path: str, causes: list[Cause], old: Any) -> int:
    size, path, matches = len(value), path[:MAX_PATH_CHARS], 2
    if schema.items is not None:
        formers = None if old is _ABSENT else old_items(value, old, schema)
        for index, item in enumerate(value):
            former = (formers and formers[index]) or _ABSENT
            matches += _check(item, schema.items, f"{path}[{index}]", causes, former)
    if schema.min_items is not None and size < schema.min_items:
        causes.append(invalid(path, size, f"{path} in body should have at least {schema.min_items} items"))
    if schema.max_items is not None and size > schema.max_items:
        causes.append(_too_many(path, size, schema.max_items))
    return matches


def _check_map(value: dict[str, Any], schema: Schema, path: str, causes: list[Cause], old: Any) -> int:
    size, path, matches = len(value), path[:MAX_PATH_CHARS], 1
    if schema.min_properties is not None and size < schema.min_properties:
        causes.append(invalid(path, size, f"{path} in body should have at least {schema.min_properties} properties"))
    if schema.max_properties is not None and size > schema.max_properties:
        causes.append(_too_many(path, size, schema.max_properties))
    properties, additional = schema.properties, schema.additional
    former = old if isinstance(old, dict) else {}
    if former and not path:
        former = {key: inner for key, inner in former.items() if key not in _NEVER_RATCHETED}
    for key, inner in value.items():
        field_schema = properties.get(key)
        if field_schema is not None:
            matches += _check(inner, field_schema, f"{path}.{key}" if path else key, causes, former.get(key, _ABSENT))
        elif additional is not None:
            matches += _check(inner, additional, f"{path}.{key}", causes, former.get(key, _ABSENT))
        elif schema.has_additional and not schema.allows_additional:
            causes.append(invalid(path, key, f"{path}.{key} in body is a forbidden property"))
    for key in schema.required:
        if key not in value:
            causes.append(missing(f"{path}.{key}"))
    return matches


def _check_operators(value: Any, schema: Schema, path: str, causes: list[Cause]) -> int:
    """Checks anyOf, oneOf, allOf and not. Errors inside them are ratcheted only if the whole value is unchanged."""
    matches = 0

    def fail(text: str) -> None:
        causes.append(invalid("", "", f"{shown(path)} {text}"))

    def include(attempt: _Attempt) -> None:
        nonlocal matches
        causes.extend(attempt.causes)
        matches += attempt.matches

    def attempt_all(schemas: tuple[Schema, ...]) -> tuple[list[_Attempt], list[_Attempt]]:
        """Returns all attempts, and the valid ones."""
        attempts = [_attempt(value, alternative, path) for alternative in schemas]
        return attempts, [attempt for attempt in attempts if not attempt.causes]

    if schema.any_of:
        attempts, valid = attempt_all(schema.any_of)
        if not valid:
            fail("must validate at least one schema (anyOf)")
        include(valid[0] if valid else _closest(attempts))
    if schema.one_of:
        attempts, valid = attempt_all(schema.one_of)
        if len(valid) != 1:
            outcome = f"Found {len(valid)} valid alternatives" if valid else "Found none valid"
            fail(f"must validate one and only one schema (oneOf). {outcome}")
        if len(valid) <= 1:
            include(valid[0] if valid else _closest(attempts))
    if schema.all_of:
        attempts, valid = attempt_all(schema.all_of)
        for attempt in attempts:
            include(attempt)
        if len(valid) < len(attempts):
            fail(f"must validate all the schemas (allOf){'' if valid else '. None validated'}")
    if schema.not_ is not None and not _attempt(value, schema.not_, path).causes:
        fail("must not validate the schema (not)")
    return matches


def _closest(attempts: list[_Attempt]) -> _Attempt:
    return max(attempts, key=lambda attempt: attempt.matches)
