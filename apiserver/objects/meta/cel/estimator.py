"""Estimates the worst-case cost of a CEL expression from the maximum sizes in its types.

Upstream: cel-go (checker/cost.go) and Kubernetes (apiserver/pkg/cel/library/cost.go).
"""

from __future__ import annotations

from collections.abc import Callable
from math import ceil, inf
from typing import NamedTuple

from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.evaluator import LIST_COST, MAP_COST, STRUCT_COST
from apiserver.objects.meta.cel.functions.declaring import CHARACTER
from apiserver.objects.meta.cel.nodes import Expr
from apiserver.objects.meta.cel.types import BYTES, DYN, LIST, MAP, STRING, CelType, StructType

PATTERN = 0.25
"""Factor for each character of a regular expression. It is multiplied by the cost of reading the string."""

MAX_FORMAT = 128
"""The length of the longest regular expression of a format."""

MAX_BYTES = 3 * 1024 * 1024
"""The size of a value of unknown type: that of the largest request."""


class Estimate(NamedTuple):
    """The cost and size estimate for a CEL expression. An unknown size is inf.

    Attributes:
        size: The maximum number of characters or items of the value.
        inner: The maximum size of its items.
        assumed: The type that Kubernetes assumes for the value, if it differs from the real one; see `_fold`.
    """

    cost: float
    size: float = inf
    inner: float = inf
    assumed: CelType | None = None


Costs = Callable[..., Estimate]


def _read(size: float, factor: float = CHARACTER) -> float:
    return size if size == inf else ceil(size * factor)


def _typed(cost: float, type_: CelType) -> Estimate:
    """Returns the estimate for a value of which only the type is known."""
    inner = type_.parameters[-1] if type_.name in (LIST, MAP) else None
    return Estimate(cost, _size(type_), inf if inner is None else _size(inner))


def _size(type_: CelType) -> float:
    if type_.size is not None:
        return type_.size
    if type_ is DYN:
        return MAX_BYTES
    return inf if type_ in (STRING, BYTES) or type_.name in (LIST, MAP) else 0


def _result(type_: CelType) -> Estimate:
    """Returns the estimate for the result of a function. A number or boolean has the size 1."""
    found = _typed(1, type_)
    return found._replace(size=found.size or 1)


def estimate_cost(node: Expr, itself: CelType | None = None) -> float:
    """Returns the worst-case cost of a tree from `check_types`. `itself` is the type of `self` in CRD rules."""
    return _Estimator(itself).estimate(node).cost


def _has_path(node: Expr) -> bool:
    """Whether the value is reached by a path from a variable, so that the schema gives the size of its items."""
    while True:
        if isinstance(node, nodes.Select):
            node = node.target
        elif isinstance(node, nodes.Call) and node.name == "_[_]":
            node = node.arguments[0]
        else:
            return isinstance(node, nodes.Name)


class _Estimator:
    def __init__(self, itself: CelType | None) -> None:
        self._itself = itself
        self._scope: dict[str, Estimate] = {}

    def estimate(self, node: Expr) -> Estimate:
        """Calls the method for the class of the node, such as `_literal`."""
        found: Estimate = getattr(self, f"_{node.__class__.__name__.lower()}")(node)
        return found

    def _literal(self, node: nodes.Literal) -> Estimate:
        return Estimate(0, len(node.value) if isinstance(node.value, str | bytes) else 1)

    def _name(self, node: nodes.Name) -> Estimate:
        known = self._scope.get(node.name)
        return _typed(1, node.type) if known is None else known._replace(cost=1)

    def _select(self, node: nodes.Select) -> Estimate:
        target = self.estimate(node.target)
        cost = target.cost + (0 if node.is_test else 1)
        if target.assumed is None or node.is_test:
            return _typed(cost, node.type)
        assumed = (isinstance(target.assumed, StructType) and target.assumed.find_field(node.name)) or STRING
        return _typed(cost, assumed)._replace(assumed=assumed)

    def _call(self, node: nodes.Call) -> Estimate:
        operands = [self.estimate(part) for part in ([] if node.target is None else [node.target]) + node.arguments]
        found = _CALLS.get(node.name)
        own = _result(node.type) if found is None else found(node, *operands)
        return own._replace(cost=own.cost + sum(part.cost for part in operands))

    def _logic(self, node: nodes.Logic) -> Estimate:
        return Estimate(sum(self.estimate(term).cost for term in node.terms), 1)

    def _choice(self, node: nodes.Choice) -> Estimate:
        condition, yes, no = (self.estimate(part) for part in (node.condition, node.yes, node.no))
        return Estimate(condition.cost + max(yes.cost, no.cost), max(yes.size, no.size), max(yes.inner, no.inner))

    def _items(self, node: nodes.Items) -> Estimate:
        items = [self.estimate(item) for item, _ in node.items]
        inner = max((item.size for item in items), default=0)
        return Estimate(LIST_COST + sum(item.cost for item in items), len(items), inner)

    def _entries(self, node: nodes.Entries) -> Estimate:
        operands = [(self.estimate(key), self.estimate(value)) for key, value, _ in node.entries]
        inner = max((value.size for _, value in operands), default=0)
        return Estimate(MAP_COST + sum(key.cost + value.cost for key, value in operands), len(operands), inner)

    def _struct(self, node: nodes.Struct) -> Estimate:
        return Estimate(STRUCT_COST + sum(self.estimate(value).cost for _, value, _ in node.fields))

    def _estimate_in_scope(self, body: Expr | None, variables: dict[str, Estimate]) -> Estimate:
        if body is None:
            return Estimate(0, 0)
        outside = self._scope
        self._scope = {**outside, **variables}
        found = self.estimate(body)
        self._scope = outside
        return found

    def _fold(self, node: nodes.Fold) -> Estimate:
        source = self.estimate(node.source)
        is_map = node.source.type.name == MAP
        key, item = Estimate(1, 1), Estimate(1, source.inner)
        if is_map:
            size = node.source.type.parameters[0].size
            key = Estimate(1, 1 if size is None else size)
        elif node.source.type.name == LIST:
            item = _typed(1, node.source.type.parameters[0])._replace(size=source.inner)
        if self._itself is not None and not _has_path(node.source):
            # Kubernetes looks for the item by the path of the list. Without one it finds `self` (EstimateSize in
            # apiextensions-apiserver/pkg/apiserver/schema/cel/compilation.go).
            key = item = Estimate(1, self._itself.size or 0, assumed=self._itself)
        values = (key, item) if len(node.names) == 2 else (key if is_map else item,)
        variables = dict(zip(node.names, values, strict=True))
        condition, result = (
            self._estimate_in_scope(node.condition, variables),
            self._estimate_in_scope(node.result, variables),
        )
        start, each = _MACRO_COSTS[node.kind]
        cost = source.cost + start + 1
        if source.size:
            cost += source.size * (each + condition.cost + result.cost)
        return Estimate(cost, 1 if node.kind in ("all", "exists", "one") else source.size, result.size)

    def _bind(self, node: nodes.Bind) -> Estimate:
        value = self.estimate(node.value)
        body = self._estimate_in_scope(node.body, {node.name: value})
        return body._replace(
            cost=value.cost + body.cost + LIST_COST
        )  # cel-go evaluates it as a loop over an empty list


_MACRO_COSTS = {
    "all": (0, 3),
    "exists": (0, 4),
    "one": (1, 2),
    "list": (LIST_COST, 12),
    "map": (MAP_COST, 3),
    "entries": (MAP_COST, 3),
}
"""Kind of macro → (cost of the macro, cost of each iteration without its expressions)."""


# Functions whose costs depend on sizes. Each gets its node and the estimates of its arguments, and returns its own cost.


def _compared(node: nodes.Call, left: Estimate, right: Estimate) -> Estimate:
    return Estimate(_read(min(left.size, right.size)), 1)


def _added(node: nodes.Call, left: Estimate, right: Estimate) -> Estimate:
    if node.type not in (STRING, BYTES) and node.type.name != LIST:
        return Estimate(1, 1)
    size = left.size + right.size
    return Estimate(1 if node.type.name == LIST else _read(size), size, max(left.inner, right.inner))


def _indexed(node: nodes.Call, values: Estimate, key: Estimate) -> Estimate:
    known = _typed(1, node.type)
    return known._replace(size=min(known.size, values.inner))


def _searched(node: nodes.Call, text: Estimate, pattern: Estimate, *limit: Estimate) -> Estimate:
    return Estimate(_read(text.size + 1) * _read(pattern.size, PATTERN), text.size, text.size)


def _traversed(factor: float = 1) -> Costs:
    """Returns the cost rule for functions whose result is as long as their first argument."""
    return lambda node, text, *others: Estimate(_read(text.size, CHARACTER * factor), text.size, text.size)


def _replaced(node: nodes.Call, text: Estimate, old: Estimate, new: Estimate, *limit: Estimate) -> Estimate:
    longest = text.size + (text.size + 1) * new.size if not old.size else text.size * max(1, new.size / old.size)
    return Estimate(_read(text.size, 2 * CHARACTER), longest)


def _joined(node: nodes.Call, texts: Estimate, *separator: Estimate) -> Estimate:
    inner = texts.inner if node.target is None or _has_path(node.target) else inf
    each = inner + (separator[0].size if separator else 0)
    size = texts.size * each if texts.size and each else 0
    return Estimate(_read(size), size)


def _items_read(node: nodes.Call, values: Estimate, *wanted: Estimate) -> Estimate:
    """Estimates a call of a list function. Some of these functions also exist for strings."""
    target = node.target.type if node.target is not None else DYN
    if target == STRING:
        return Estimate(_read(values.size), 1)
    is_string = bool(target.parameters) and target.parameters[0] in (STRING, BYTES)
    inner = values.inner if node.target is None or _has_path(node.target) else inf
    each = 1 + (_read(inner) if is_string else 0)
    return Estimate(values.size * each if values.size else 0, values.inner if node.type in (STRING, BYTES) else 1)


_PARSERS = ("url", "ip", "isIP", "cidr", "isCIDR", "quantity", "isQuantity", "semver", "isSemver", "bytes")
_CALLS: dict[str, Costs] = {
    **dict.fromkeys(("_==_", "_!=_", "_<_", "_<=_", "_>_", "_>=_"), _compared),
    **dict.fromkeys(("matches", "find", "findAll"), _searched),
    **dict.fromkeys(("lowerAscii", "upperAscii", "substring", "trim", "format", "strings.quote"), _traversed()),
    **dict.fromkeys(("isSorted", "sum", "max", "min", "indexOf", "lastIndexOf"), _items_read),
    **dict.fromkeys(("startsWith", "endsWith"), lambda node, text, part: Estimate(_read(part.size), 1)),
    "_+_": _added,
    "_[_]": _indexed,
    "@in": lambda node, value, values: Estimate(1 if node.arguments[1].type.name == MAP else values.size, 1),
    "contains": lambda node, text, part: Estimate(_read(text.size) * _read(part.size), 1),
    "split": _traversed(2),
    "replace": _replaced,
    "join": _joined,
    **dict.fromkeys(_PARSERS, lambda node, text, *more: Estimate(_read(text.size), 1)),
    "ip.isCanonical": lambda node, text: Estimate(2 * _read(text.size), 1),
    **dict.fromkeys(("sets.contains", "sets.intersects"), lambda node, one, other: Estimate(one.size * other.size, 1)),
    "sets.equivalent": lambda node, one, other: Estimate(2 * one.size * other.size, 1),
    "validate": lambda node, format_, text: Estimate(_read(text.size) * _read(MAX_FORMAT, PATTERN), 1),
    "check": lambda node, *operands: Estimate(350_000, 1),
}
