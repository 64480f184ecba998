"""The schemas of API types: their fields, patch strategies and list types.

Types are built lazily from a compact table of this form:

    {"core.v1.PodSpec": {
        "f": {"nodeName": "string",                               a field and its type
              "containers": ["[core.v1.Container]", {"s": "merge", "k": "name", "l": "map", "m": ["name"]}]},
        "r": ["containers"],                                      required fields
        "z": ["nodeName"],                                        fields that are omitted if they are "", 0 or false
        "g": {"protocol": "v1.Protocol"},                         Go's names of types that are strings, lists or maps
        "e": {"emptyDir": "VolumeSource"},                        the embedded Go structs that contain the field
        "p": ["containers"],                                      fields that are always present, at least with their zero value
        "n": ["selector"],                                        those of them that are pointers in Go: their zero value is null
        "a": 1}}                                                  atomic: has one owner in server-side apply

A type is written `string`, `bytes`, `int32`, `int64`, `double`, `boolean`, `quantity`, `time`, `microtime`,
`int-or-string`, `raw` (any JSON), `[T]`, `{T}` (a map with string keys) or the name of an entry. Field options: s = patch
strategy, k = patch merge key, l = list or map type (atomic, set, map), m = list map keys,
d = the default of a field that is a list map key.

`typed` uses these types to decode objects, `strategic` and `shape` to merge them.

Upstream: the Go types of k8s.io/api, with their struct tags and markers.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from typing import Any

STRUCT = "struct"
LIST = "list"
MAP = "map"
STRING = "string"
BYTES = "bytes"
INT32 = "int32"
INT64 = "int64"
DOUBLE = "double"
BOOLEAN = "boolean"
QUANTITY = "quantity"
TIME = "time"
MICRO_TIME = "microtime"
INT_OR_STRING = "int-or-string"
RAW = "raw"
ANY_SCALAR = "scalar"
"""A string with a format in a custom resource, for which server-side apply accepts any scalar."""

PRIMITIVES = (
    STRING,
    BYTES,
    INT32,
    INT64,
    DOUBLE,
    BOOLEAN,
    QUANTITY,
    TIME,
    MICRO_TIME,
    INT_OR_STRING,
    RAW,
)

_ZEROS = {STRING: "", INT32: 0, INT64: 0, DOUBLE: 0, BOOLEAN: False, QUANTITY: "0", INT_OR_STRING: 0}
_GO_NAMES = {
    BYTES: "[]uint8",
    DOUBLE: "float64",
    BOOLEAN: "bool",
    QUANTITY: "resource.Quantity",
    TIME: "v1.Time",
    MICRO_TIME: "v1.MicroTime",
    INT_OR_STRING: "intstr.IntOrString",
    RAW: "runtime.RawExtension",
}


class Type:
    """The type of a value.

    Attributes:
        kind: One of the constants STRUCT, LIST, MAP and PRIMITIVES.
        name: The type's name in the table.
        fields: The fields of a struct.
        item: The item type of a list or map. A struct with an item type may also have fields of any other name.
        decode: A replacement of `decode_typed` for custom resources, whose schemas have more rules than types.
    """

    __slots__ = (
        "decode",
        "drops_zero",
        "fields",
        "go_name",
        "is_atomic",
        "item",
        "keeps_empty",
        "keeps_zero_times",
        "kept_empty_fields",
        "kind",
        "list_map_keys",
        "list_type",
        "name",
        "pointers",
        "present",
        "required",
    )

    def __init__(self, kind: str, name: str, go_name: str, item: Type | None = None) -> None:
        self.kind = kind
        self.name = name
        self.go_name = go_name
        self.item = item
        self.fields: dict[str, Field] = {}
        self.required: frozenset[str] = frozenset()
        self.drops_zero: frozenset[str] = frozenset()  # fields that are omitted if they are "", 0 or false
        self.present: tuple[str, ...] = ()  # fields that are always present
        self.pointers: tuple[str, ...] = ()  # those of them that are pointers in Go
        self.keeps_empty = False  # whether decoding keeps optional lists and maps that are empty
        self.kept_empty_fields: tuple[str, ...] = ()  # single fields for which it does
        self.keeps_zero_times = False  # whether decoding keeps Go's zero time, which otherwise becomes null
        self.is_atomic = False
        self.list_type = ""  # only for a list inside a list or map; otherwise see Field.list_type
        self.list_map_keys: tuple[str, ...] = ()
        self.decode: Callable[[dict[str, Any]], list[str]] | None = None

    def __repr__(self) -> str:
        return f"Type({self.name})"

    def zero(self) -> Any:
        """Returns Go's zero value of this type, as JSON. Lists, maps and times are null."""
        if self.kind is STRUCT:
            return {name: self.zero_of(name) for name in self.present}
        return _ZEROS.get(self.kind)

    def zero_of(self, name: str) -> Any:
        """Returns the zero value of a field that is always present."""
        type_ = self.fields[name].type
        if name in self.pointers:
            return None
        if type_.kind is STRUCT:
            return type_.zero() if type_.present else {}
        return _ZEROS.get(type_.kind)


class Field:
    """A field of a struct, and how strategic merge patches and server-side apply merge it."""

    __slots__ = (
        "default",
        "embedded",
        "go_name",
        "list_map_keys",
        "list_type",
        "merge_key",
        "merges",
        "name",
        "patch_strategy",
        "type",
    )

    def __init__(self, name: str, type_: Type, options: Mapping[str, Any]) -> None:
        self.name = name
        self.type = type_
        self.patch_strategy: str = options.get("s", "")
        self.merges = "merge" in self.patch_strategy.split(",")
        self.merge_key: str = options.get("k", "")
        self.list_type: str = options.get("l", "")
        self.list_map_keys: tuple[str, ...] = tuple(options.get("m", ()))
        self.default: Any = options.get("d")
        self.go_name = ""  # the Go name of its type, if that is a named type
        self.embedded: tuple[str, ...] = ()  # the embedded Go structs that contain the field

    def __repr__(self) -> str:
        return f"Field({self.name}: {self.type.name})"


_building = threading.RLock()
"""Keeps the clusters in other threads from a type that is cached, but not complete yet."""


class Types:
    """A registry of the types of a table, which builds them lazily.

    Args:
        table: The entries of the types, by name.
        adjust: Is called with each new struct, to set what the table does not say.
    """

    def __init__(self, table: Mapping[str, Mapping[str, Any]], adjust: Callable[[Type], None] | None = None) -> None:
        self._table = table
        self._adjust = adjust
        self._types: dict[str, Type] = {}

    def get(self, name: str) -> Type:
        """Returns the type with this name. Raises KeyError."""
        with _building:
            cached = self._types.get(name)
            if cached is not None:
                return cached
            if name in PRIMITIVES:
                kind = PRIMITIVES[PRIMITIVES.index(name)]  # the constant, because kinds are compared by identity
                made = Type(kind, kind, _GO_NAMES.get(kind, kind))
            elif name[0] == "[":
                item = self.get(name[1:-1])
                made = Type(LIST, name, f"[]{item.go_name}", item)
            elif name[0] == "{":
                item = self.get(name[1:-1])
                made = Type(MAP, name, f"map[string]{item.go_name}", item)
            else:
                return self._resolve(name)
            self._types[name] = made
            return made

    def __contains__(self, name: str) -> bool:
        try:
            self._table[name]  # `in` would miss the entries that a table derives on demand
        except KeyError:
            return False
        return True

    def _resolve(self, name: str) -> Type:
        entry = self._table[name]
        # The type is cached before its fields are built, because they may refer to it.
        made = self._types[name] = Type(STRUCT, name, ".".join(name.split(".")[-2:]))
        for field, written in entry.get("f", {}).items():
            type_name, options = (written, {}) if isinstance(written, str) else written
            made.fields[field] = Field(field, self.get(type_name), options)
        for field, go_name in entry.get("g", {}).items():
            made.fields[field].go_name = go_name
        for field, structs in entry.get("e", {}).items():
            made.fields[field].embedded = tuple(structs.split("."))
        made.required = frozenset(entry.get("r", ()))
        made.drops_zero = frozenset(entry.get("z", ()))
        made.present = tuple(entry.get("p", ()))
        made.pointers = tuple(entry.get("n", ()))
        made.is_atomic = bool(entry.get("a"))
        if self._adjust is not None:
            self._adjust(made)
        return made
