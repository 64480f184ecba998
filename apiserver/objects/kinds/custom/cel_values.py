"""Converts values of custom resources to CEL values, for validation rules.

Rules can read only the properties that the schema declares. In metadata, they can read only name and generateName. `==`
also compares the fields that rules cannot read.

Property names that are not valid in CEL are escaped: `a-b` is `a__dash__b`. Keywords such as `namespace` can be used as
they are or escaped, as `__namespace__`. Keys of maps are not escaped.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/cel.
"""

from __future__ import annotations

import re
from base64 import urlsafe_b64decode
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Any

from apiserver.features import is_enabled
from apiserver.objects.meta import Object, encode
from apiserver.objects.meta.cel import (
    CelType,
    Duration,
    EvaluationError,
    Timestamp,
    escape_keyword,
    parse_timestamp,
)
from apiserver.objects.meta.cel.types import KEYWORDS
from apiserver.objects.meta.cel.values import Evaluation, Invalid, LazyObject, equal_items, no_overload
from apiserver.objects.meta.structural import Schema, deep_equal
from apiserver.objects.meta.structural.formats import parse_schema_duration

_BASE64 = re.compile("(?>[-_A-Za-z0-9]{4})*+(?:[-_A-Za-z0-9]{2}==|[-_A-Za-z0-9]{3}=)?")
_NOT_BASE64 = re.compile("[^-_A-Za-z0-9\r\n]")
_ACCESSIBLE = re.compile(r"[A-Za-z_.\-/][A-Za-z0-9_.\-/]*")
_ESCAPES = (("__", "__underscores__"), (".", "__dot__"), ("-", "__dash__"), ("/", "__slash__"))
_ESCAPE = re.compile("__[^_]+__")
_UNESCAPES = {escaped: plain for plain, escaped in _ESCAPES}
_ABSENT = sentinel("_ABSENT")
_STRING = {"type": "string"}
_METADATA = {"type": "object", "properties": {"name": _STRING, "generateName": _STRING}}
_RESOURCE = Schema({"properties": {"apiVersion": _STRING, "kind": _STRING, "metadata": _METADATA}})
"""The properties that rules can read in every resource. Upstream: WithTypeAndObjectMeta."""
_JSON_TYPES = {str: "string", int: "integer", float: "number", bool: "boolean", list: "array", dict: "object"}
_GO_TYPES = {
    str: "string",
    int: "int64",
    float: "float64",
    bool: "bool",
    list: "[]interface {}",
    dict: "map[string]interface {}",
}
_CONVERTED_GO_TYPES = {
    type(None): "structpb.NullValue",
    Timestamp: "time.Time",
    Duration: "time.Duration",
    bytes: "[]uint8",
}
"""The Go types of the CEL values that are not JSON."""
_EXPECTED = {
    "int-or-string": "XIntOrString value to be either a string or integer",
    "object": "a map for the provided schema with type=object",
    "array": "an array for the provided schema with type=array",
    "string": "string, got {}",
    "number": "float, got {}",
    "integer": "int, got {}",
    "boolean": "bool, got {}",
}


def escape(name: str) -> str | None:
    """Returns a property's name in CEL, or None if it cannot be escaped."""
    if name.isascii() and name.isalpha():  # includes all keywords
        return escape_keyword(name)
    if not _ACCESSIBLE.fullmatch(name):
        return None
    for plain, escaped in _ESCAPES:
        name = name.replace(plain, escaped)
    return name


def _unescape(name: str) -> str | None:
    """Returns the property that a name in CEL refers to, or None if the name has an invalid escape sequence."""
    if name[2:-2] in KEYWORDS and name == escape_keyword(name[2:-2]):
        return name[2:-2]
    try:
        return _ESCAPE.sub(lambda match: _UNESCAPES[match[0]], name)
    except KeyError:
        return None


def to_cel(value: Any, schema: Schema, *, is_resource: bool = False) -> Any:
    """Converts a value to CEL. `is_resource` is true for a resource root, which has apiVersion, kind and metadata.

    Raises EvaluationError if the value does not match the schema. Upstream: UnstructuredToVal.
    """
    kind, type_ = type(value), schema.type
    if kind is str and type_ == "string":
        return _parse(value, schema.format) if schema.format in _FORMATS else value
    if kind is dict and type_ == "object":
        return _Fields(value, schema, is_resource or schema.embedded)
    if kind is list and type_ == "array" and schema.items is not None:
        return _convert_list(value, schema, schema.items)
    if value is None and not schema.nullable:
        raise EvaluationError("invalid data, got null for schema with nullable=false")
    # `schema.types` is empty for the default of an int-or-string, but rules still see its type.
    types = ("integer", "string") if schema.int_or_string else schema.types
    if value is None or _JSON_TYPES[kind] in types:
        return value
    if kind is int and type_ == "number":
        return float(value)
    if not types:
        return _Untyped(value)
    raise EvaluationError(_describe_mismatch(schema, _GO_TYPES[kind]))


def _describe_mismatch(schema: Schema, go_type: str) -> str:
    expected = _EXPECTED["int-or-string" if schema.int_or_string else schema.type]
    return f"invalid data, expected {expected.format(go_type)}"


def _parse(text: str, format_: str) -> Any:
    parse, name = _FORMATS[format_]
    try:
        return parse(text)
    except ValueError as error:
        raise EvaluationError(f"Invalid {name} {text}: {error}") from None


def _convert_list(values: list[Any], schema: Schema, items: Schema) -> _List:
    uses_schema = is_enabled("CelListsUseSchema")
    converted: _List
    if schema.list_type == "map":
        converted = (_MapList if uses_schema else _JsonMapList)(tuple(escape(key) or key for key in schema.list_keys))
    elif schema.list_type == "set":
        converted = _Set() if uses_schema else _JsonSet(items, values)
    else:
        converted = _List() if uses_schema else _JsonList(items)
    for value in values:
        try:
            converted.append(to_cel(value, items))
        except EvaluationError as error:
            converted.append(Invalid(str(error)))
    return converted


def _is_identical(left: Any, right: Any, run: Evaluation) -> bool:
    """Compares two JSON values that have no schema."""
    run.work(len(encode(left)) / 10)
    return deep_equal(left, right)


class _Untyped:
    """A value whose schema has no type. It can only be compared. Upstream: unknownPreserved."""

    __slots__ = ("raw",)
    cel_type = CelType("unknown")

    def __init__(self, raw: Any) -> None:
        self.raw = raw

    def equals(self, other: Any, run: Evaluation) -> bool:
        return _is_identical(self.raw, other.raw if isinstance(other, _Untyped) else other, run)


class _Fields(LazyObject):
    """An object or a map, whose values are converted when they are first read. Upstream: unstructuredMap.

    Its size includes null properties and unknown fields, although rules cannot read them.
    """

    __slots__ = ("_additional", "_properties")

    def __init__(self, raw: Object, schema: Schema, is_resource: bool) -> None:
        self.raw = raw
        self._properties = {**schema.properties, **_RESOURCE.properties} if is_resource else schema.properties
        self._additional = None if self._properties else schema.additional

    def __missing__(self, name: Any) -> Any:
        if type(name) is not str:
            raise no_overload()
        if self._additional is not None:
            value = self[name] = to_cel(self.raw[name], self._additional)
            return value
        key = _unescape(name) if "__" in name else name
        if key is None or (value := self.raw.get(key)) is None:
            raise KeyError(name)
        schema = self._properties[key]
        if type(value) is not str or schema.type != "string" or schema.format:  # most values need no conversion
            value = to_cel(value, schema)
        self[name] = value
        return value

    def __contains__(self, name: Any) -> bool:
        try:
            self[name]
        except KeyError:
            return False
        return True

    def __len__(self) -> int:
        return len(self.raw)

    def __iter__(self) -> Iterator[str]:
        if self._additional is not None:
            return iter(self.raw)
        return (escape(key) or key for key in self.raw if key in self._properties)

    def items(self) -> Iterator[tuple[str, Any]]:  # type: ignore[override]
        return ((name, self[name]) for name in self if name in self)

    def equals(self, other: Any, run: Evaluation) -> bool:
        """Compares all fields. An unknown field counts only if both objects have it."""
        if not isinstance(other, dict):
            raise no_overload()
        if len(self) != len(other):
            return False
        run.work(len(self))
        for key, value in self.raw.items():
            if self._additional is not None or key in self._properties:
                mine, theirs = _field(self, key), _field(other, key)
                if (mine is _ABSENT) != (theirs is _ABSENT):
                    return False
                if mine is not _ABSENT and not equal_items(mine, theirs, run):
                    return False
            elif not isinstance(other, _Fields):
                raise no_overload()
            elif key in other.raw and not _is_identical(value, other.raw[key], run):
                return False
        return True


def _field(fields: dict[str, Any], name: str) -> Any:
    """Returns the value of a field, which may be _ABSENT or Invalid."""
    try:
        return fields[name]
    except KeyError:
        return _ABSENT
    except EvaluationError as error:
        return Invalid(str(error))


class _List(list[Any]):
    """A list of a custom resource. Upstream: unstructuredList."""

    __slots__ = ()

    def equals(self, other: Any, run: Evaluation) -> bool:
        if not isinstance(other, list):
            raise no_overload()
        run.work(len(self))
        return len(self) == len(other) and self._has_same_items(other, run)

    def _has_same_items(self, other: list[Any], run: Evaluation) -> bool:
        return all(equal_items(one, two, run) for one, two in zip(self, other, strict=True))

    def concatenate(self, other: list[Any]) -> list[Any]:
        return [*self, *other]


class _Set(_List):
    """A list of type `set`. Comparisons ignore its order, and `+` appends only new items. Upstream: unstructuredSetList."""

    __slots__ = ()

    def _has_same_items(self, other: list[Any], run: Evaluation) -> bool:
        return set(map(_set_key, self)) == set(map(_set_key, other))

    def concatenate(self, other: list[Any]) -> list[Any]:
        known = set(map(_set_key, self))
        return _Set(
            [*self, *(item for key, item in {_set_key(item): item for item in other}.items() if key not in known)]
        )


def _set_key(item: Any) -> Hashable:
    """Returns the key that identifies an item of a set.

    The same instant with two different UTC offsets counts as two items, and so do 1 and 1.0.
    """
    if isinstance(item, Invalid):
        raise EvaluationError(item.message)
    if isinstance(item, list | dict):
        raise EvaluationError("listSet operations are only supported on lists of scalar values")
    return encode(item.raw) if isinstance(item, _Untyped) else (item.__class__, item, getattr(item, "offset_s", 0))


class _MapList(_List):
    """A list of type `map`. Comparisons ignore its order, and `+` replaces items by key. Upstream: unstructuredMapList.

    Attributes:
        keys: The escaped names of the key fields.
        is_merged: Whether `+` returned this list.
    """

    __slots__ = ("is_merged", "keys")

    def __init__(self, keys: tuple[str, ...], items: Iterable[Any] = (), *, is_merged: bool = False) -> None:
        super().__init__(items)
        self.keys = keys
        self.is_merged = is_merged

    def _key(self, item: Any) -> Hashable:
        return tuple(_set_key(item[key]) if isinstance(item, dict) and key in item else None for key in self.keys)

    def _raw_key(self, item: Any) -> Hashable:
        """Returns an item's key by looking up the escaped field names in its raw JSON, like upstream's toMapKey.

        A key field whose name needs escaping, such as `namespace`, is therefore ignored.
        """
        return tuple(encode(item.raw.get(key)) for key in self.keys) if isinstance(item, _Fields) else object()

    def _has_same_items(self, other: list[Any], run: Evaluation) -> bool:
        key_of = self._key if self.is_merged else self._raw_key
        mine, keys = {key_of(item): item for item in self}, list(map(key_of, other))
        pairs = zip(keys, other, strict=True)
        has_all = all(key in mine and equal_items(mine[key], item, run) for key, item in pairs)
        return has_all and len(set(keys)) == len(mine)

    def concatenate(self, other: list[Any]) -> list[Any]:
        merged = type(self)(self.keys, self, is_merged=True)
        indexes = {self._key(item): index for index, item in enumerate(self)}
        for item in other:
            index = indexes.get(self._key(item))
            if index is None:
                merged.append(item)
            else:
                merged[index] = item
        return merged


# The lists of versions without CelListsUseSchema, which mix converted items with JSON.


class _JsonList(_List):
    """A list whose `+` converts the appended items a second time, which fails for null and for formats."""

    __slots__ = ("_items",)

    def __init__(self, items: Schema, values: Iterable[Any] = ()) -> None:
        super().__init__(values)
        self._items = items

    def _convert_again(self, item: Any) -> Any:
        go_type = _CONVERTED_GO_TYPES.get(type(item))
        return Invalid(_describe_mismatch(self._items, go_type)) if go_type else item

    def concatenate(self, other: list[Any]) -> list[Any]:
        return _JsonList(self._items, [*self, *map(self._convert_again, other)])


class _JsonSet(_JsonList):
    """A set that looks for converted items in its JSON. So [1] differs from itself if its items have the type number."""

    __slots__ = ("_raw",)

    def __init__(self, items: Schema, raw: list[Any], values: Iterable[Any] = ()) -> None:
        super().__init__(items, values)
        self._raw = raw

    def _find_new(self, other: list[Any]) -> list[Any]:
        known = {_set_key(item) for item in self._raw if item is not None}
        return [item for key, item in {_set_key(item): item for item in other}.items() if key not in known]

    def _has_same_items(self, other: list[Any], run: Evaluation) -> bool:
        return not self._find_new(other)

    def concatenate(self, other: list[Any]) -> list[Any]:
        new = self._find_new(other)
        return _JsonSet(self._items, self._raw + new, super().concatenate(new))


class _JsonMapList(_MapList):
    """A list of type `map` that always reads keys from JSON, and equals a list that repeats one of its items."""

    __slots__ = ()

    def _key(self, item: Any) -> Hashable:
        return self._raw_key(item)

    def _has_same_items(self, other: list[Any], run: Evaluation) -> bool:
        mine = {self._key(item): item for item in self}
        return all((key := self._key(item)) in mine and equal_items(mine[key], item, run) for item in other)


def _to_date(text: str) -> Timestamp:
    return parse_timestamp(f"{text}T00:00:00Z")


def _to_time(text: str) -> Timestamp:
    """Parses a time, which is in UTC if it has no offset. Upstream: strfmt.ParseDateTime."""
    try:
        return parse_timestamp(text) if text else Timestamp(0)
    except ValueError:
        return parse_timestamp(f"{text}Z")


def _to_bytes(text: str) -> bytes:
    """Decodes URL-safe base64, although validation requires standard base64. Upstream: strfmt.Base64."""
    joined = text.replace("\r", "").replace("\n", "")
    if not _BASE64.fullmatch(joined):
        wrong = _NOT_BASE64.search(text)
        raise ValueError(f"illegal base64 data at input byte {wrong.start() if wrong else len(text) // 4 * 4}")
    return urlsafe_b64decode(joined)


_FORMATS: dict[str, tuple[Callable[[str], Any], str]] = {
    "date-time": (_to_time, "date-time formatted string"),
    "date": (_to_date, "date formatted string"),
    "duration": (lambda text: Duration(parse_schema_duration(text)), "duration"),
    "byte": (_to_bytes, "byte formatted string"),
}
"""For each string format, a parser that raises ValueError, and the format's name in error messages."""
