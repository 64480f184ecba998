"""Decodes the responses of scheduler extenders as Go's encoding/json does.

Field names are case-insensitive, null and missing fields get the zero value, and text after the first JSON value is ignored.
One value of the wrong type, such as the score 5.0, makes the whole response invalid.

Upstream: k8s.io/kube-scheduler/extender/v1.
"""

from __future__ import annotations

import json
import re
import reprlib
from dataclasses import dataclass
from typing import Any, NoReturn


@dataclass(frozen=True)
class MapOf:
    """The shape of a JSON object with arbitrary keys."""

    values: Shape


Shape = type[str] | type[int] | list["Shape"] | dict[str, "Shape"] | MapOf
"""A list holds the shape of its items, and a dict those of a struct's fields. The zero value of a list is None, as in Go."""

FILTER_RESULT: Shape = {
    "Nodes": {"items": [{"metadata": {"name": str}}]},
    "NodeNames": [str],
    "FailedNodes": MapOf(str),
    "FailedAndUnresolvableNodes": MapOf(str),
    "Error": str,
}
PRIORITIES: Shape = [{"Host": str, "Score": int}]
PREEMPTION_RESULT: Shape = {"NodeNameToMetaVictims": MapOf({"Pods": [{"UID": str}], "NumPDBViolations": int})}
BINDING_RESULT: Shape = {"Error": str}

_SURROGATE = re.compile("[\ud800-\udfff]")


def decode(body: bytes, shape: Shape) -> Any:
    """Returns the response with all fields of the shape, spelled as there. Raises ValueError if it has another shape."""
    decoder = json.JSONDecoder(parse_constant=_reject_constant)
    try:
        value, _ = decoder.raw_decode(body.decode(errors="replace").lstrip(" \t\r\n"))
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    return _convert(value, shape, "the body")


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")


def _convert(value: Any, shape: Shape, field: str) -> Any:
    if shape is str:
        expected = "a string"
        if isinstance(value, str | None):
            return _SURROGATE.sub("\ufffd", value or "")  # a pod's condition could not be encoded with one
    elif shape is int:
        expected = "a 64-bit integer"
        if value is None or (type(value) is int and -(2**63) <= value < 2**63):
            return value or 0
    elif isinstance(shape, list):
        expected = "an array"
        if value is None:
            return None
        if isinstance(value, list):
            return [_convert(item, shape[0], f"an item of {field}") for item in value]
    elif isinstance(shape, MapOf):
        expected = "an object"
        if isinstance(value, dict | None):
            return {key: _convert(item, shape.values, f"a value of {field}") for key, item in (value or {}).items()}
    else:
        assert isinstance(shape, dict)
        expected = "an object"
        if isinstance(value, dict | None):
            fields = {key.lower(): item for key, item in (value or {}).items()}
            return {name: _convert(fields.get(name.lower()), inner, name) for name, inner in shape.items()}
    raise ValueError(f"{field} is {reprlib.repr(value)}, but must be {expected}")
