"""Converts the typed results of a load test to JSON, and reads dataclasses by their annotations.

The reader always checks the type of a value, and gives a missing key the default of its field. It has two modes:

- `from_json` reads a result. It ignores an unknown key, such as that of a value that is derived from the fields.
- `read_strictly` reads what a user has written. It rejects an unknown key, a negative number, and a fraction for an integer.
  Its messages use the terms of YAML.
"""

from __future__ import annotations

import dataclasses
import difflib
import enum
import functools
import math
import types
from collections.abc import Collection, Mapping
from typing import Any, Literal, Self, Union, cast, get_args, get_origin, get_type_hints

from kvcluster.support.errors import ConfigError

_YAML_TERMS = {int: "a whole number", float: "a number", bool: "true or false", str: "a string", type(None): "null"}


class RecordError(ValueError):
    """A value does not fit its field. The message names the field, such as `latency_ms.p99`."""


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


def from_json[T](wanted: type[T], value: Any) -> T:
    """Builds a dataclass from plain JSON values. Raises RecordError."""
    return cast(T, _read(wanted, value, ""))


def read_strictly(wanted: Any, value: Any, path: str = "") -> Any:
    """Converts a value from a user's YAML file to the annotation `wanted`. Raises RecordError.

    `path` names the value in errors, as in "watchers[0].count".
    """
    return _read(wanted, value, path, is_strict=True)


def check_keys(value: Any, known: Collection[str], path: str) -> None:
    """Raises RecordError unless `value` is a mapping that has only known keys. The message suggests a similar key."""
    _expect(isinstance(value, dict), f"a mapping with keys such as {next(iter(known))}", value, path)
    for key in value:
        if key not in known:
            similar = difflib.get_close_matches(str(key), known, n=1)
            hint = f"did you mean {similar[0]}?" if similar else f"the keys are {', '.join(known)}"
            raise RecordError(f"{path} has the unknown key {key!r}; {hint}")


def _read(wanted: Any, value: Any, path: str, *, is_strict: bool = False) -> Any:
    """Converts `value` to the annotation `wanted`. `path` names the value in errors."""
    origin, arguments = get_origin(wanted), get_args(wanted)
    if wanted is Any:
        return value
    if origin is Literal:
        _expect(value in arguments, f"one of {', '.join(map(str, arguments))}", value, path)
        return value
    if origin in (list, tuple):
        if is_strict and value is not None and not isinstance(value, list):
            raise RecordError(f"{path} must be a list, with a dash before each entry")
        _expect(isinstance(value, list), "a list", value, path)
        return origin(
            _read(arguments[0], item, f"{path}[{index}]", is_strict=is_strict) for index, item in enumerate(value)
        )
    if origin is dict:
        _expect(
            isinstance(value, dict), "a mapping from names to their settings" if is_strict else "an object", value, path
        )
        return {key: _read(arguments[1], item, f"{path}.{key}", is_strict=is_strict) for key, item in value.items()}
    if dataclasses.is_dataclass(wanted):
        return _read_dataclass(wanted, value, path, is_strict=is_strict)
    is_union = origin in (Union, types.UnionType)
    if is_strict:
        return _read_setting(arguments if is_union else (wanted,), value, path)
    if is_union:
        return _read_union(arguments, value, path)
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


def _read_setting(alternatives: tuple[Any, ...], value: Any, path: str) -> Any:
    """Reads a value that must have exactly one of these types. Only a whole number is converted, to a float."""
    kinds = [get_origin(alternative) or alternative for alternative in alternatives]
    if type(value) is int and float in kinds:
        value = float(value)
    _expect(type(value) in kinds, " or ".join(_YAML_TERMS.get(kind, "a mapping") for kind in kinds), value, path)
    if type(value) in (int, float) and not 0 <= value < math.inf:
        raise RecordError(f"{path} must be finite and not negative, not {value:g}")
    return value


def _read_union(alternatives: tuple[Any, ...], value: Any, path: str) -> Any:
    errors = []
    for alternative in alternatives:
        try:
            return _read(alternative, value, path)
        except RecordError as error:
            errors.append(error)
    raise errors[0]


def _read_dataclass(wanted: Any, value: Any, path: str, *, is_strict: bool) -> Any:
    fields = {_json_key(field): field for field in dataclasses.fields(wanted)}
    if is_strict:
        check_keys(value, fields, path)
    _expect(isinstance(value, dict), "an object", value, path)
    annotations = _annotations_of(wanted)
    values = {}
    for key, field in fields.items():
        field_path = f"{path}.{key}".removeprefix(".")
        if key in value:
            values[field.name] = _read(annotations[field.name], value[key], field_path, is_strict=is_strict)
        elif field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING:
            raise RecordError(f"{path} needs the key {key}" if is_strict else f"{field_path} is missing")
    try:
        return wanted(**values)
    except ConfigError as error:  # the class has checked its fields
        if is_strict and path:
            raise RecordError(f"{path}: {error}") from None
        raise


def _read_named_tuple(wanted: Any, value: Any, path: str) -> Any:
    _expect(isinstance(value, dict), "an object", value, path)
    annotations = _annotations_of(wanted)
    value = {**wanted._field_defaults, **value}
    return wanted(*(_read(annotations[name], value.get(name), f"{path}.{name}") for name in wanted._fields))


@functools.cache
def _annotations_of(dataclass: type) -> dict[str, Any]:
    return get_type_hints(dataclass)


def _expect(is_valid: bool, expected: str, value: Any, path: str) -> None:
    if not is_valid and value is None:
        raise RecordError(f"{path or 'the result'} is empty, but must be {expected}")
    if not is_valid:
        raise RecordError(f"{path or 'the result'} must be {expected}, not {value!r:.40}")
