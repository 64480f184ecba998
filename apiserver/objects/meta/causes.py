"""Field errors: builds the causes of an Invalid status, with Kubernetes' messages.

`path` is a field path, such as "spec.containers[0].image". `child` and `at` append a step to a path.

Upstream: apimachinery pkg/util/validation/field.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import orjson

from apiserver.errors import Cause
from apiserver.objects.meta.codec import go_format, go_quote

MAX_PATH_CHARS = 1000
"""Length limit for a parent path.

A map key can be very long, and it is in the path of every field below it. A longer path is truncated; that of a valid
label or annotation is below half of this.
"""
RATCHETED = "Ratcheted"
"""The reason of an error in a value that an update did not change. Validation ratcheting makes it a warning."""


def child(path: str, name: str) -> str:
    return f"{path[:MAX_PATH_CHARS]}.{name}" if path else name


def at(path: str, index: int | str) -> str:
    """Returns the path of an item of a list or map."""
    return f"{path[:MAX_PATH_CHARS]}[{index}]"


def shown(value: Any) -> str:
    """Formats a value for messages: a scalar as Go prints it, and anything else as JSON."""
    if isinstance(value, float):
        return go_format(value)
    return go_quote(value) if isinstance(value, str) else shown_as_json(value)


def shown_as_json(value: Any) -> str:
    """Formats a value like Go's JSON encoder, which escapes <, >, & and the line and paragraph separators."""
    text = orjson.dumps(value).decode().replace("<", r"\u003c").replace(">", r"\u003e").replace("&", r"\u0026")
    return text.replace("\u2028", r"\u2028").replace("\u2029", r"\u2029")


def missing(path: str, detail: str = "") -> Cause:
    return Cause("FieldValueRequired", f"Required value: {detail}" if detail else "Required value", path)


def invalid(path: str, value: Any, detail: str) -> Cause:
    return Cause("FieldValueInvalid", f"Invalid value: {shown(value)}: {detail}", path)


def invalid_without_value(path: str, detail: str) -> Cause:
    """Like `invalid`, for values that are secret, binary or long."""
    return Cause("FieldValueInvalid", f"Invalid value: {detail}", path)


def not_supported(path: str, value: Any, supported: Iterable[str]) -> Cause:
    choices = ", ".join(shown(choice) for choice in supported)
    return Cause("FieldValueNotSupported", f"Unsupported value: {shown(value)}: supported values: {choices}", path)


def duplicate(path: str, value: Any) -> Cause:
    return Cause("FieldValueDuplicate", f"Duplicate value: {shown(value)}", path)


def forbidden(path: str, detail: str) -> Cause:
    return Cause("FieldValueForbidden", f"Forbidden: {detail}", path)


def internal(path: str, detail: str) -> Cause:
    return Cause("InternalError", f"Internal error: {detail}", path)


def compile_failure(path: str, expression: str, problem: str) -> Cause:
    """Returns the cause for a CEL expression of a built-in kind. An invalid constant counts as an internal error."""
    return (
        internal(path, problem) if problem.startswith("program instantiation") else invalid(path, expression, problem)
    )


def not_found_value(path: str, value: Any) -> Cause:
    return Cause("FieldValueNotFound", f"Not found: {shown(value)}", path)


def too_long(path: str, limit: int) -> Cause:
    """Returns the field error for a value that is longer than `limit` bytes."""
    why = "value is too long" if limit < 0 else f"may not be more than {limit} {'byte' if limit == 1 else 'bytes'}"
    return Cause("FieldValueTooLong", f"Too long: {why}", path)


def immutable(path: str, value: Any) -> Cause:
    return invalid(path, value, "field is immutable")
