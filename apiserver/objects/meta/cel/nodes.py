"""The abstract syntax tree (AST) of a CEL expression. Macros are nodes of their own.

Upstream: cel-go's package common/ast.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from apiserver.objects.meta.cel.types import DYN, CelType


@dataclass
class Expr:
    """A node of the syntax tree. `at` is its position in the source, in characters. The checker sets `type`."""

    at: int
    type: CelType = field(default=DYN, init=False)

    @property
    def children(self) -> list[Expr]:
        """The subexpressions, in the order of the source."""
        return []


@dataclass
class Literal(Expr):
    value: Any


@dataclass
class Name(Expr):
    name: str


@dataclass
class Select(Expr):
    """A field selection: `target.name`, `target.?name` (`is_optional`) or `has(target.name)` (`is_test`)."""

    target: Expr
    name: str
    is_optional: bool = False
    is_test: bool = False

    @property
    def children(self) -> list[Expr]:
        return [self.target]


@dataclass
class Call(Expr):
    """A call of a function, method or operator (such as `_+_`). The checker sets the candidate `overloads`."""

    name: str
    target: Expr | None
    arguments: list[Expr]
    overloads: list[Any] = field(default_factory=list, init=False)

    @property
    def children(self) -> list[Expr]:
        return self.arguments if self.target is None else [self.target, *self.arguments]


@dataclass
class Logic(Expr):
    """Terms that are joined by `||` (`is_or`) or by `&&`."""

    is_or: bool
    terms: list[Expr]

    @property
    def children(self) -> list[Expr]:
        return self.terms


@dataclass
class Choice(Expr):
    """A conditional: `condition ? yes : no`."""

    condition: Expr
    yes: Expr
    no: Expr

    @property
    def children(self) -> list[Expr]:
        return [self.condition, self.yes, self.no]


@dataclass
class Items(Expr):
    """A list literal, `[a, ?b]`. Each item is (expression, whether it is optional)."""

    items: list[tuple[Expr, bool]]

    @property
    def children(self) -> list[Expr]:
        return [item for item, _ in self.items]


@dataclass
class Entries(Expr):
    """A map literal, `{a: b, ?c: d}`. Each entry is (key, value, whether it is optional)."""

    entries: list[tuple[Expr, Expr, bool]]

    @property
    def children(self) -> list[Expr]:
        return [part for key, value, _ in self.entries for part in (key, value)]


@dataclass
class Struct(Expr):
    """An object literal: `Type{field: value, ?field: value}`."""

    name: str
    fields: list[tuple[str, Expr, bool]]

    @property
    def children(self) -> list[Expr]:
        return [value for _, value, _ in self.fields]


@dataclass
class Fold(Expr):
    """A comprehension: a macro that loops over a list or map.

    Attributes:
        kind: all, exists, one, list, sort, map or entries (merges the maps that `result` returns).
        names: One variable (for the item or key), or two (index and item, key and value).
    """

    kind: str
    source: Expr
    names: tuple[str, ...]
    condition: Expr | None
    result: Expr | None

    @property
    def children(self) -> list[Expr]:
        return [part for part in (self.source, self.condition, self.result) if part is not None]


@dataclass
class Bind(Expr):
    """A variable binding: `cel.bind(name, value, body)`, or `value.optMap(name, body)` or optFlatMap (`optional`)."""

    name: str
    value: Expr
    body: Expr
    optional: str = ""

    @property
    def children(self) -> list[Expr]:
        return [self.value, self.body]


def find_names(node: Expr) -> set[str]:
    """Returns the names that an expression refers to. Like Kubernetes, it includes the variables of macros."""
    names, pending = set(), [node]
    while pending:
        found = pending.pop()
        if isinstance(found, Name):
            names.add(found.name)
        pending += found.children
    return names
