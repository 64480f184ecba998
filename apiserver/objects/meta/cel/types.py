"""CEL's types, and the rules by which the checker compares them.

Upstream: cel-go's common/types.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any


class CelType:
    """A CEL type.

    Attributes:
        name: The name as CEL prints it. A single letter is a type variable.
        parameters: The types of items, or of keys and values.
        size: The maximum number of items or characters of a value, for cost estimates. None if unknown.
    """

    __slots__ = ("name", "parameters", "size")

    def __init__(self, name: str, *parameters: CelType, size: int | None = None) -> None:
        self.name = name
        self.parameters = parameters
        self.size = size

    def __str__(self) -> str:
        return f"{self.name}({', '.join(map(str, self.parameters))})" if self.parameters else self.name

    def __eq__(self, other: object) -> bool:
        return isinstance(other, CelType) and self.name == other.name and self.parameters == other.parameters

    def __hash__(self) -> int:
        return hash(self.name)

    @property
    def is_variable(self) -> bool:
        return len(self.name) == 1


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
    return CelType(name, *(parse_type(each) for each in split_types(inner[:-1])))


def split_types(text: str) -> list[str]:
    """Splits a list of types at its commas."""
    names, depth, start = [], 0, 0
    for at, char in enumerate(text):
        depth += {"(": 1, ")": -1}.get(char, 0)
        if char == "," and not depth:
            names.append(text[start:at].strip())
            start = at + 1
    return [*names, text[start:].strip()] if text.strip() else []


DYN, BOOL, INT, UINT, DOUBLE, STRING, BYTES, NULL = (
    CelType(name) for name in ("dyn", "bool", "int", "uint", "double", "string", "bytes", "null")
)
TIMESTAMP = CelType("google.protobuf.Timestamp")
DURATION = CelType("google.protobuf.Duration")
TYPE = CelType("type")
LIST = "list"
MAP = "map"
OPTIONAL = "optional_type"
_KNOWN = {
    "dyn": DYN, "bool": BOOL, "int": INT, "uint": UINT, "double": DOUBLE, "string": STRING, "bytes": BYTES, "null": NULL,
    "timestamp": TIMESTAMP, "duration": DURATION, "type": TYPE,
}  # fmt: skip
_NEVER_NULL = ("bool", "int", "uint", "double", "string", "bytes", "list", "map", "type")


def fits(wanted: CelType, found: CelType, bound: dict[str, CelType]) -> bool:
    """Whether type `found` is assignable to type `wanted`. Updates `bound`, the bindings of the type variables."""
    if "dyn" in (wanted.name, found.name):
        return True
    if wanted.is_variable:
        known = bound.get(wanted.name)
        if known is None or fits(found, known, {}):
            bound[wanted.name] = found
            return True
        return fits(known, found, {})
    if found is NULL:
        return wanted.name not in _NEVER_NULL
    return (
        wanted.name == found.name
        and len(wanted.parameters) == len(found.parameters)
        and all(map(fits, wanted.parameters, found.parameters, [bound] * len(wanted.parameters)))
    )


def fill(type_: CelType, bound: Mapping[str, CelType]) -> CelType:
    """Substitutes the type variables in a type. Unbound variables become dyn."""
    if type_.is_variable:
        return bound.get(type_.name, DYN)
    return CelType(type_.name, *(fill(each, bound) for each in type_.parameters)) if type_.parameters else type_
