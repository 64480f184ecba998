"""Recognizes CEL expressions whose value differs between Kubernetes 1.34, which the generator asks, and 1.37, which we follow.

In 1.34, three operations work on the JSON of a value and ignore its schema. The cases `generated-1.34-*` record examples.

Upstream: k8s.io/apiserver/pkg/cel/common/valuesunstructured.go, and applyQualifiers in cel-go's interpreter/attributes.go.
"""

from __future__ import annotations

import re

from apiserver.client import Object
from tests.apiserver.differential.objects import EMBEDDED, LIST_KEYS, LIST_TYPE, PRESERVE
from tests.apiserver.differential.schemas import nodes

OPTIONAL_OLD = "oldSelf.value()"

_PARSED_FORMATS = ("date-time", "date", "duration", "byte")
_COMPARISON = re.compile(r" (==|!=|in) ")


def depends_on_version(expression: str, operand: str, schema: Object) -> bool:
    """Returns whether the versions can disagree about an expression that uses `operand`, a value with the given schema."""
    if operand.startswith(OPTIONAL_OLD) and _changes_in_optional(operand, schema):
        return True
    if " + " in expression and "items" in schema and _changes_in_sum(operand, schema):
        return True
    return bool(_COMPARISON.search(expression)) and any(map(_is_set_of_converted_items, nodes(schema)))


def _is_converted(schema: Object) -> bool:
    """Returns whether a scalar can have another type in CEL than in JSON."""
    return schema.get("type") == "number" or schema.get("format") in _PARSED_FORMATS


def _is_set_of_converted_items(schema: Object) -> bool:
    """Finds the sets in which 1.34 looks for converted items among unconverted ones, so that [1] differs from itself."""
    return schema.get(LIST_TYPE) == "set" and (_is_converted(schema["items"]) or "properties" in schema["items"])


def _changes_in_sum(operand: str, schema: Object) -> bool:
    """Finds the lists for which `+` is different in 1.34.

    It converts the appended items twice, which fails for null and for formats. It does not find a key whose name is
    escaped. It also adds the items to a set that is held by a variable, which affects later comparisons.
    """
    items = schema["items"]
    if schema.get(LIST_TYPE) == "set" and (operand.isidentifier() or _is_set_of_converted_items(schema)):
        return True
    has_escaped_key = not all(key.isidentifier() for key in schema.get(LIST_KEYS, ()))
    return has_escaped_key or "nullable" in items or items.get("format") in _PARSED_FORMATS


def _changes_in_optional(operand: str, schema: Object) -> bool:
    """Finds the values that 1.34 reads differently from an optional oldSelf, whose lists and objects are plain JSON."""
    if operand == OPTIONAL_OLD and schema.get("type") not in ("object", "array"):
        return False
    return "__" in operand or any(map(_needs_schema, nodes(schema)))


def _needs_schema(schema: Object) -> bool:
    has_unknown_fields = PRESERVE in schema or EMBEDDED in schema or schema.get("additionalProperties") is True
    has_escaped_name = any(not name.isalnum() or name in ("namespace", "if") for name in schema.get("properties", ()))
    is_unordered = schema.get(LIST_TYPE, "atomic") != "atomic"
    return has_unknown_fields or has_escaped_name or is_unordered or "nullable" in schema or _is_converted(schema)
