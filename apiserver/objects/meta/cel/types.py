"""CEL's types.

Upstream: cel-go's common/types.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any


class CelType:
    """A CEL type.

    Attributes:
        name: The name as CEL prints it.
        parameters: The types of items, or of keys and values.
        size: The maximum number of items or characters of a value, for cost estimates. None if unknown.
        is_variable: Whether this is a type variable, whose name is a single letter or like "_var0".
    """

    __slots__ = ("is_variable", "name", "parameters", "size")

    def __init__(self, name: str, *parameters: CelType, size: int | None = None) -> None:
        self.name = name
        self.parameters = parameters
        self.size = size
        self.is_variable = len(name) == 1 or name.startswith("_")

    def __str__(self) -> str:
        return f"{self.name}({', '.join(map(str, self.parameters))})" if self.parameters else self.name

    def __eq__(self, other: object) -> bool:
        return isinstance(other, CelType) and self.name == other.name and self.parameters == other.parameters

    def __hash__(self) -> int:
        return hash(self.name)


KEYWORDS = frozenset((
    "true", "false", "null", "in", "as", "break", "const", "continue", "else", "for", "function", "if", "import", "let",
    "loop", "package", "namespace", "return", "var", "void", "while",
))  # fmt: skip
"""Names that variables cannot have."""


def escape_keyword(name: str) -> str:
    """Returns a field's name in a StructType and in its values: `namespace` is `__namespace__`.

    Expressions may use both names.
    """
    return f"__{name}__" if name in KEYWORDS else name


class StructType(CelType):
    """The type of an object with known fields.

    Attributes:
        fields: The types of the fields. None allows any name.
        build: A function that returns the value of `Name{field: value}`, given its fields.
    """

    __slots__ = ("build", "fields")

    def __init__(
        self, name: str, fields: Mapping[str, CelType] | None, build: Callable[[dict[str, Any]], Any] = dict
    ) -> None:
        super().__init__(name)
        self.fields = fields
        self.build = build

    def find_field(self, name: str) -> CelType | None:
        return DYN if self.fields is None else self.fields.get(name) or self.fields.get(escape_keyword(name))


@lru_cache(maxsize=1024)
def parse_type(text: str) -> CelType:
    """Parses a type name, such as "map(string, list(int))"."""
    name, opening, inner = text.partition("(")
    if not opening:
        return _KNOWN.get(name) or CelType(name)
    return CelType(name, *(parse_type(parameter) for parameter in split_types(inner[:-1])))


def split_types(text: str) -> list[str]:
    """Splits a list of types at its commas."""
    names: list[str] = []
    for part in text.split(",") if text.strip() else ():
        if names and names[-1].count("(") > names[-1].count(")"):
            names[-1] += f",{part}"
        else:
            names.append(part.strip())
    return names


DYN, BOOL, INT, UINT, DOUBLE, STRING, BYTES, NULL = (
    CelType(name) for name in ("dyn", "bool", "int", "uint", "double", "string", "bytes", "null")
)
TIMESTAMP = CelType("google.protobuf.Timestamp")
DURATION = CelType("google.protobuf.Duration")
TYPE = CelType("type")
ANY = CelType("google.protobuf.Any")
"""Like dyn, but a distinct type. Only device attributes in DRA selectors have this type."""
LIST = "list"
MAP = "map"
OPTIONAL = "optional_type"
_KNOWN = {
    "dyn": DYN, "bool": BOOL, "int": INT, "uint": UINT, "double": DOUBLE, "string": STRING, "bytes": BYTES, "null": NULL,
    "timestamp": TIMESTAMP, "duration": DURATION, "type": TYPE,
}  # fmt: skip
_SHORT_NAMES = {TIMESTAMP.name: "timestamp", DURATION.name: "duration", ANY.name: "any", NULL.name: "null"}


def describe(type_: CelType) -> str:
    """Returns a type's name as compile errors show it (FormatCELType)."""
    if type_.parameters:
        return f"{type_.name}({', '.join(map(describe, type_.parameters))})"
    return _SHORT_NAMES.get(type_.name, type_.name)
