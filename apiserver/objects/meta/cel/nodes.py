"""The abstract syntax tree (AST) of a CEL expression. Macros are nodes of their own.

The nodes are not dataclasses, which would take 10 ms to import.

Upstream: cel-go's package common/ast.
"""

from __future__ import annotations

from typing import Any, ClassVar

from apiserver.objects.meta.cel.types import DYN, CelType

INDEXING = ("_[_]", "_[?_]")
"""The names of the calls `a[b]` and `a[?b]`."""
NOT_CONSTANT: Any = sentinel("NOT_CONSTANT")


class Expr:
    """A node of the syntax tree.

    Attributes:
        at: The position in the source, in characters.
        type: The type of the value, which the checker sets.
        constant: The value, if `fold_constants` has found it.
        visitor: The name of the method that handles this class of node in a pass over the tree, such as `_literal`.
    """

    at: int
    type: CelType = DYN
    constant: Any = NOT_CONSTANT
    visitor: ClassVar[str]

    def __init_subclass__(cls) -> None:
        cls.visitor = f"_{cls.__name__.lower()}"

    @property
    def children(self) -> list[Expr]:
        """The subexpressions, in the order of the source."""
        return []


class Literal(Expr):
    def __init__(self, at: int, value: Any) -> None:
        self.at = at
        self.value = value


class Name(Expr):
    def __init__(self, at: int, name: str) -> None:
        self.at = at
        self.name = name


class Select(Expr):
    """A field selection: `target.name`, `target.?name` (`is_optional`) or `has(target.name)` (`is_test`)."""

    def __init__(self, at: int, target: Expr, name: str, is_optional: bool) -> None:
        self.at = at
        self.target = target
        self.name = name
        self.is_optional = is_optional
        self.is_test = False

    @property
    def children(self) -> list[Expr]:
        return [self.target]


class Call(Expr):
    """A call of a function, method or operator (such as `_+_`). The checker sets the candidate `overloads`."""

    def __init__(self, at: int, name: str, target: Expr | None, arguments: list[Expr]) -> None:
        self.at = at
        self.name = name
        self.target = target
        self.arguments = arguments
        self.overloads: list[Any] = []

    @property
    def children(self) -> list[Expr]:
        return self.arguments if self.target is None else [self.target, *self.arguments]


class Logic(Expr):
    """Terms that are joined by `||` (`is_or`) or by `&&`."""

    def __init__(self, at: int, is_or: bool, terms: list[Expr]) -> None:
        self.at = at
        self.is_or = is_or
        self.terms = terms

    @property
    def children(self) -> list[Expr]:
        return self.terms


class Choice(Expr):
    """A conditional: `condition ? yes : no`."""

    def __init__(self, at: int, condition: Expr, yes: Expr, no: Expr) -> None:
        self.at = at
        self.condition = condition
        self.yes = yes
        self.no = no

    @property
    def children(self) -> list[Expr]:
        return [self.condition, self.yes, self.no]


class Items(Expr):
    """A list literal, `[a, ?b]`. Each item is (expression, whether it is optional)."""

    def __init__(self, at: int, items: list[tuple[Expr, bool]]) -> None:
        self.at = at
        self.items = items

    @property
    def children(self) -> list[Expr]:
        return [item for item, _ in self.items]


class Entries(Expr):
    """A map literal, `{a: b, ?c: d}`. Each entry is (key, value, whether it is optional)."""

    def __init__(self, at: int, entries: list[tuple[Expr, Expr, bool]]) -> None:
        self.at = at
        self.entries = entries

    @property
    def children(self) -> list[Expr]:
        return [part for key, value, _ in self.entries for part in (key, value)]


class Struct(Expr):
    """An object literal: `Type{field: value, ?field: value}`."""

    def __init__(self, at: int, name: str, fields: list[tuple[str, Expr, bool]]) -> None:
        self.at = at
        self.name = name
        self.fields = fields

    @property
    def children(self) -> list[Expr]:
        return [value for _, value, _ in self.fields]


class Fold(Expr):
    """A comprehension: a macro that loops over a list or map.

    Attributes:
        kind: all, exists, one, list, sort, map or entries (merges the maps that `result` returns).
        names: One variable (for the item or key), or two (index and item, key and value).
    """

    def __init__(
        self, at: int, kind: str, source: Expr, names: tuple[str, ...], condition: Expr | None, result: Expr | None
    ) -> None:
        self.at = at
        self.kind = kind
        self.source = source
        self.names = names
        self.condition = condition
        self.result = result

    @property
    def children(self) -> list[Expr]:
        return [part for part in (self.source, self.condition, self.result) if part is not None]


class Bind(Expr):
    """A variable binding: `cel.bind(name, value, body)`, or `value.optMap(name, body)` or optFlatMap (`optional`)."""

    def __init__(self, at: int, name: str, value: Expr, body: Expr, optional: str = "") -> None:
        self.at = at
        self.name = name
        self.value = value
        self.body = body
        self.optional = optional

    @property
    def children(self) -> list[Expr]:
        return [self.value, self.body]


def find_names(node: Expr) -> set[str]:
    """Returns the names that an expression refers to. Like Kubernetes, it includes the variables of macros."""
    names, pending = set(), [node]
    while pending:
        current = pending.pop()
        if isinstance(current, Name):
            names.add(current.name)
        pending += current.children
    return names
