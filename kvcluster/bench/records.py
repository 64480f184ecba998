"""Converts the typed results of a load test to JSON and back, by the annotations of their dataclasses.

Reading is strict about the type of a value, and lenient about keys. A missing key gets the default of its field, and an unknown
key is ignored, such as that of a value that is derived from the fields.
"""

from __future__ import annotations

import dataclasses
import enum
import functools
import math
import types
from collections.abc import Mapping
from typing import Any, Literal, Self, TypeVar, Union, cast, get_args, get_origin, get_type_hints

T = TypeVar("T")


class RecordError(ValueError):
    """A JSON value does not fit its field. The message names the field, such as `latency_ms.p99`."""


class Record:
    """The base class of the dataclasses in a result.

    `record["p99.9"]` reads a field by its key in the JSON, so the same expression works for a result and for its file.
    """

    def to_json(self) -> dict[str, Any]:
        """Returns the record as plain JSON values."""
        content = {}
        for field in dataclasses.fields(cast(Any, self)):
            value = getattr(self, field.name)
            if value is not None or not field.metadata.get("omit_if_none"):
                content[_json_key(field)] = to_json(value)
        return content

    @classmethod
    def from_json(cls, content: Mapping[str, Any]) -> Self:
        """Reads what `to_json` has returned.

        Raises:
            ValueError: A value has the wrong type, or a number is not finite.
        """
        return from_json(cls, content)

    def __getitem__(self, key: str) -> Any:
        for field in dataclasses.fields(cast(Any, self)):
            if _json_key(field) == key:
                return getattr(self, field.name)
        raise KeyError(key)


def renamed(key: str) -> Any:
    """Declares a number whose key in the JSON is not a Python name."""
    return dataclasses.field(default=0.0, metadata={"key": key})


def if_measured() -> Any:
    """Declares a field that is None, and has no key in the JSON, unless the run has measured it."""
    return dataclasses.field(default=None, metadata={"omit_if_none": True})


def _json_key(field: dataclasses.Field[Any]) -> str:
    return str(field.metadata.get("key", field.name))


def to_json(value: Any) -> Any:
    """Returns a value as plain JSON values. An object that has a method `to_json` converts itself."""
    if hasattr(value, "to_json"):
        return value.to_json()
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, Mapping):
        return {key: to_json(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [to_json(item) for item in value]
    return value


def from_json(wanted: type[T], value: Any) -> T:
    """Builds a dataclass from plain JSON values. Raises RecordError."""
    return cast(T, _read(wanted, value, ""))


def _read(wanted: Any, value: Any, path: str) -> Any:
    """Converts `value` to the annotation `wanted`. `path` names the value in errors."""
    origin, arguments = get_origin(wanted), get_args(wanted)
    if wanted is Any:
        return value
    if origin in (Union, types.UnionType):
        return _read_union(arguments, value, path)
    if origin is Literal:
        _expect(value in arguments, f"one of {', '.join(map(str, arguments))}", value, path)
        return value
    if origin in (list, tuple):
        _expect(isinstance(value, list), "a list", value, path)
        return origin(_read(arguments[0], item, f"{path}[{index}]") for index, item in enumerate(value))
    if origin is dict:
        _expect(isinstance(value, dict), "an object", value, path)
        return {key: _read(arguments[1], item, f"{path}.{key}") for key, item in value.items()}
    if dataclasses.is_dataclass(wanted):
        return _read_dataclass(wanted, value, path)
    if issubclass(wanted, tuple):
        return _read_named_tuple(wanted, value, path)
    if issubclass(wanted, enum.Enum):
        return wanted(_read(Literal[tuple(member.value for member in wanted)], value, path))
    if wanted in (int, float):
        # Python's JSON parser accepts NaN and Infinity. Every comparison with NaN is false, so every gate would pass.
        _expect(type(value) in (int, float) and math.isfinite(value), "a finite number", value, path)
        return value
    _expect(isinstance(value, wanted), f"of the type {wanted.__name__}", value, path)
    return value


def _read_union(alternatives: tuple[Any, ...], value: Any, path: str) -> Any:
    errors = []
    for alternative in alternatives:
        try:
            return _read(alternative, value, path)
        except RecordError as error:
            errors.append(error)
    raise errors[0]


def _read_dataclass(wanted: Any, value: Any, path: str) -> Any:
    _expect(isinstance(value, dict), "an object", value, path)
    annotations = _annotations_of(wanted)
    values = {}
    for field in dataclasses.fields(wanted):
        key = _json_key(field)
        field_path = f"{path}.{key}".removeprefix(".")
        if key in value:
            values[field.name] = _read(annotations[field.name], value[key], field_path)
        elif field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING:
            raise RecordError(f"{field_path} is missing")
    return wanted(**values)


def _read_named_tuple(wanted: Any, value: Any, path: str) -> Any:
    _expect(isinstance(value, dict), "an object", value, path)
    annotations = _annotations_of(wanted)
    value = {**wanted._field_defaults, **value}
    return wanted(*(_read(annotations[name], value.get(name), f"{path}.{name}") for name in wanted._fields))


@functools.cache
def _annotations_of(dataclass: type) -> dict[str, Any]:
    return get_type_hints(dataclass)


def _expect(is_valid: bool, expected: str, value: Any, path: str) -> None:
    if not is_valid:
        raise RecordError(f"{path or 'the result'} must be {expected}, not {value!r:.40}")
