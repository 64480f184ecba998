"""Converts values of custom resources to CEL values, for validation rules.

Rules can use only the properties that the schema has; of metadata, only name and generateName. Names of properties that are not
valid in CEL are escaped: `a-b` is `a__dash__b`. Keywords such as `namespace` can be used as they are or escaped, as
`__namespace__`. Keys of maps are not escaped.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/cel.
"""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Callable
from functools import partial
from typing import Any

from apiserver.objects.meta.cel import (
    Duration,
    escape_keyword,
    parse_cel_duration,
    parse_timestamp,
)
from apiserver.objects.meta.structural import Schema

_DURATION_TERM = re.compile(r"(\d+)\s*([A-Za-zµ]+)", re.ASCII)
_MAX_DURATION_CHARS = 64
_UNITS = (
    (("ns", "nano"), 1), (("us", "µs", "micro"), 10**3), (("ms", "milli"), 10**6), (("s", "sec"), 10**9),
    (("m", "min"), 60 * 10**9), (("h", "hr", "hour"), 3600 * 10**9), (("d", "day"), 24 * 3600 * 10**9),
    (("w", "wk", "week"), 7 * 24 * 3600 * 10**9),
)  # fmt: skip
_ACCESSIBLE = re.compile(r"[A-Za-z_.\-/][A-Za-z0-9_.\-/]*")
_ESCAPES = (("__", "__underscores__"), (".", "__dot__"), ("-", "__dash__"), ("/", "__slash__"))


def escape(name: str) -> str | None:
    """Returns a property's name in CEL, or None if it cannot be escaped."""
    if escape_keyword(name) != name:
        return escape_keyword(name)
    if not _ACCESSIBLE.fullmatch(name):
        return None
    for plain, escaped in _ESCAPES:
        name = name.replace(plain, escaped)
    return name


def to_cel(value: Any, schema: Schema, *, is_whole: bool = False) -> Any:
    """Converts a value to CEL. `is_whole` is true for a resource root, which has apiVersion, kind and metadata."""
    if isinstance(value, dict):
        return _map(value, schema, is_whole or schema.embedded)
    if isinstance(value, list):
        items = schema.items
        return [each if items is None else to_cel(each, items) for each in value]
    if schema.type == "number" and isinstance(value, int) and not isinstance(value, bool):
        return float(value)
    if schema.type == "integer" and isinstance(value, float):
        return int(value)
    if schema.type == "string" and schema.format in _FORMATS and isinstance(value, str):
        try:
            return _FORMATS[schema.format][1](value)
        except ValueError:  # such as a duration of more than 292 years
            return value
    return value


def _map(value: dict[str, Any], schema: Schema, is_whole: bool) -> dict[str, Any]:
    if not schema.properties and not is_whole:
        additional = schema.additional
        return {key: inner if additional is None else to_cel(inner, additional) for key, inner in value.items()}
    converted = {}
    for key, inner in value.items():
        found = schema.properties.get(key)
        if is_whole and key in ("apiVersion", "kind"):
            converted[key] = inner
        elif is_whole and key == "metadata":
            converted[key] = {name: inner[name] for name in ("name", "generateName") if name in inner}
        elif found is not None:
            escaped = escape(key)
            if escaped is not None:
                converted[escaped] = to_cel(inner, found)
    return converted


def _to_timestamp(value: str) -> Any:
    return parse_timestamp(f"{value}T00:00:00Z" if len(value) == 10 else value)


def _to_duration(value: str) -> Duration:
    """Parses a duration in Go's format, or whole numbers with longer units, such as "1d" and "2 weeks"."""
    try:
        return parse_cel_duration(value)
    except ValueError:
        if len(value) > _MAX_DURATION_CHARS:
            raise
        total = sum(int(number) * _unit_ns(unit.lower()) for number, unit in _DURATION_TERM.findall(value))
        if not 0 < total < 2**63:
            raise
        return Duration(total)


def _unit_ns(unit: str) -> int:
    """Returns the length of a time unit in nanoseconds, or 0 for an unknown unit."""
    return next((ns for names, ns in _UNITS if unit in names or unit.startswith(names[-1])), 0)


_FORMATS: dict[str, tuple[str, Callable[[str], Any]]] = {
    "date-time": ("timestamp", _to_timestamp),
    "datetime": ("timestamp", _to_timestamp),
    "date": ("timestamp", _to_timestamp),
    "duration": ("duration", _to_duration),
    "byte": ("bytes", partial(b64decode, validate=True)),
}
"""For each string format, its CEL type and a parser that raises ValueError."""
