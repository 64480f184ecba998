"""Estimates the worst-case cost of a CEL expression from the maximum sizes in a schema.

The size of a value is looked up by its path, such as ["self", "ports", "@items", "name"]. The results are the same numbers as
upstream's, even where those make no sense; see `Path` and `find_size`.

Upstream: cel-go's checker/cost.go.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.call_costs import ONE, UNBOUNDED, UNKNOWN, Operand, Size, estimate_call, estimate_sort
from apiserver.objects.meta.cel.checker import dotted_name
from apiserver.objects.meta.cel.evaluator import LIST_COST, MAP_COST, STRUCT_COST
from apiserver.objects.meta.cel.nodes import Expr
from apiserver.objects.meta.cel.types import (
    BOOL,
    DOUBLE,
    DURATION,
    INT,
    LIST,
    MAP,
    OPTIONAL,
    TIMESTAMP,
    TYPE,
    UINT,
    CelType,
    StructType,
)

Sizes = Callable[[list[str]], int | None]
"""A function that returns the maximum size of the value at a path, or None if it is unknown."""

_SCALARS = {scalar.name for scalar in (BOOL, INT, UINT, DOUBLE, DURATION, TIMESTAMP)}
_EMPTY = Size(0, 0)

_LOOP_COSTS = {
    "all": (1, 3),
    "exists": (1, 4),
    "one": (2, 2),
    "list": (LIST_COST + 1, LIST_COST + 2),
    "sort": (2 * LIST_COST + 3, LIST_COST + 2),
    "map": (MAP_COST + 1, 3),
    "entries": (MAP_COST + 1, 2),
}
"""The overhead of the loop that each kind of macro expands to: (fixed cost, cost per iteration)."""


def estimate_cost(node: Expr, sizes: Sizes = lambda path: None) -> int:
    """Returns the worst-case cost of a tree from `check_types`."""
    return _Estimator(sizes).estimate(node).cost


def find_size(root: CelType, path: list[str]) -> int | None:
    """Returns the maximum size of the value at a path. The first step of the path always stands for `root`.

    The items of a computed list have the path ["@items"], so they count as being as large as the root. Map keys,
    numbers and objects have the size 0. Upstream: sizeEstimator.EstimateSize.
    """
    type_: CelType | None = root
    for step in path[1:]:
        if isinstance(type_, StructType):
            type_ = (type_.fields or {}).get(step)  # a keyword is found only by its escaped name
        elif type_ is not None and step in ("@items", "@values") and type_.parameters:
            type_ = type_.parameters[-1]
        else:
            type_ = type_.parameters[0] if type_ is not None and step == "@keys" and type_.name == MAP else None
    return None if type_ is None else type_.size or 0


class Path(NamedTuple):
    """A path, which shares its memory with other paths like a slice in Go.

    cel-go extends paths with `append`, which overwrites the last step of a sibling if the slice has spare capacity. In
    `self.a.all(x, x.b.all(y, y == x.c))`, the inner loop is therefore estimated with the size of `x.c`, not that of `x.b`.
    """

    memory: list[str]
    length: int = 0

    @property
    def steps(self) -> list[str]:
        return self.memory[: self.length]

    def append(self, step: str) -> Path:
        is_full = self.length == len(self.memory)
        memory = self.memory + [""] * max(self.length, 1) if is_full else self.memory
        memory[self.length] = step
        return Path(memory, self.length + 1)


_NO_PATH = Path([])


class _Elements(NamedTuple):
    """The sizes of the keys and values of a list or map that an expression builds."""

    is_list: bool
    key: Size
    value: Size


class _Estimate:
    """The size information for a value.

    Attributes:
        size: The size, if the expression determines it or it has been looked up.
        fallback: The size of a macro's variable if neither its path nor its type gives one.
    """

    def __init__(
        self,
        cost: int,
        size: Size | None = None,
        path: Path = _NO_PATH,
        elements: _Elements | None = None,
        fallback: Size | None = None,
    ) -> None:
        self.cost = cost
        self.size = size
        self.path = path
        self.elements = elements
        self.fallback = fallback


def _union(sizes: Iterable[Size]) -> Size:
    lows, highs = zip(*(list(sizes) or [_EMPTY]), strict=True)
    return Size(min(lows), max(highs))


def _merge(one: _Elements | None, other: _Elements | None) -> _Elements | None:
    if one is None or other is None:
        return None
    return _Elements(one.is_list, one.key.union(other.key), one.value.union(other.value))


def _is_scalar(type_: CelType) -> bool:
    return _is_scalar(type_.parameters[0]) if type_.name == OPTIONAL else type_.name in _SCALARS


class _Estimator:
    def __init__(self, sizes: Sizes) -> None:
        self._sizes = sizes
        self._scope: dict[str, _Estimate] = {}

    def estimate(self, node: Expr) -> _Estimate:
        estimate: _Estimate = getattr(self, node.visitor)(node)
        estimate.cost = min(estimate.cost, UNBOUNDED)
        return estimate

    def _find_size(self, node: Expr, estimate: _Estimate) -> Size | None:
        """Returns the size of a value, and caches it. Call order matters, because the path may be overwritten later."""
        if estimate.size is None and estimate.path.length and (size := self._sizes(estimate.path.steps)) is not None:
            estimate.size = Size(0, size)
        return estimate.size or (ONE if _is_scalar(node.type) else estimate.fallback)

    def _sized(self, node: Expr) -> tuple[_Estimate, Size]:
        estimate = self.estimate(node)
        return estimate, self._find_size(node, estimate) or UNKNOWN

    def _literal(self, node: nodes.Literal) -> _Estimate:
        size = len(node.value) if isinstance(node.value, str | bytes) else 1
        return _Estimate(0, Size(size, size))

    def _name(self, node: nodes.Name) -> _Estimate:
        local = self._scope.get(node.name)
        if local is None:
            return _Estimate(1, path=_NO_PATH.append(node.name))
        return _Estimate(local.cost, local.size, local.path, local.elements, local.fallback)

    def _select(self, node: nodes.Select) -> _Estimate:
        if node.type.name == TYPE.name and not node.target.type.parameters and (name := dotted_name(node)):
            return _Estimate(1, path=_NO_PATH.append(name))  # such as google.protobuf.Timestamp
        target = self.estimate(node.target)
        if node.is_optional:
            return _Estimate(target.cost + 1)
        if node.is_test:
            return _Estimate(target.cost)
        cost = target.cost
        if node.target.type.name == MAP or isinstance(node.target.type, StructType):
            cost += 1
        return _Estimate(cost, path=target.path.append(node.name))

    # ---- calls ----

    def _call(self, node: nodes.Call) -> _Estimate:
        parts = list(map(self._sized, node.arguments))
        if node.target is not None:
            parts.insert(0, self._sized(node.target))  # cel-go visits the target last
        total = _Estimate(sum(part.cost for part, _ in parts))
        if node.name == "dyn":
            return _Estimate(
                total.cost + 1, None if parts[0][1] is UNKNOWN else parts[0][1], elements=parts[0][0].elements
            )
        operands = [Operand(child, size) for child, (_, size) in zip(node.children, parts, strict=True)]
        if node.target is not None and parts[0][0].path.length:
            size = self._sizes([*parts[0][0].path.steps, "@items"])
            operands[0] = operands[0]._replace(item_size=UNKNOWN if size is None else Size(0, size))
        calls = [estimate_call(overload, operands) for overload in node.overloads]
        total.cost += max(call.cost for call in calls)
        if sizes := [call.size for call in calls if call.size is not None]:
            low, high = sizes[0] if len(sizes) == 1 else _union(sizes)
            total.size = Size(min(low, UNBOUNDED), min(high, UNBOUNDED))
        if node.name == "_+_" and sizes:
            total.elements = _merge(parts[0][0].elements, parts[1][0].elements)
        if node.name == "_[_]":
            self._index(node, parts[0][0], total)
        return total

    def _index(self, node: nodes.Call, container: _Estimate, item_estimate: _Estimate) -> None:
        """Sets the path and the size of an item."""
        for overload in node.overloads:
            step = {LIST: "@items", MAP: "@values"}.get(overload.parameters[0].name)
            if step is not None:
                item_estimate.path = container.path.append(step)
                item_estimate.size = container.elements.value if container.elements else item_estimate.size
                self._find_size(node, item_estimate)

    def _logic(self, node: nodes.Logic) -> _Estimate:
        return _Estimate(sum(self.estimate(term).cost for term in node.terms))

    def _choice(self, node: nodes.Choice) -> _Estimate:
        (condition, _), (yes, one), (no, other) = map(self._sized, node.children)
        cost = condition.cost + max(yes.cost, no.cost)
        return _Estimate(cost, one.union(other), elements=_merge(yes.elements, no.elements))

    # ---- lists, maps and objects ----

    def _items(self, node: nodes.Items) -> _Estimate:
        items = list(map(self._sized, node.children))
        elements = _Elements(True, ONE, _union(size for _, size in items))
        return _Estimate(
            LIST_COST + sum(item.cost for item, _ in items), Size(len(items), len(items)), elements=elements
        )

    def _entries(self, node: nodes.Entries) -> _Estimate:
        cost, keys, values = MAP_COST, [], []
        for key, value, _ in node.entries:
            of_key, of_value = self.estimate(key), self.estimate(value)
            cost += of_key.cost + of_value.cost
            keys.append(self._find_size(key, of_key) or UNKNOWN)
            values.append(self._find_size(value, of_value) or UNKNOWN)
        return _Estimate(cost, Size(len(keys), len(keys)), elements=_Elements(False, _union(keys), _union(values)))

    def _struct(self, node: nodes.Struct) -> _Estimate:
        return _Estimate(STRUCT_COST + sum(self.estimate(value).cost for value in node.children))

    # ---- macros ----

    def _estimate_in_scope(self, body: Expr | None, variables: dict[str, _Estimate]) -> _Estimate:
        if body is None:
            return _Estimate(0)
        outside = self._scope
        self._scope = {**outside, **variables}
        estimate = self.estimate(body)
        estimate.size = self._find_size(body, estimate)
        self._scope = outside
        return estimate

    def _fold(self, node: nodes.Fold) -> _Estimate:
        source = self.estimate(node.source)
        if node.kind == "sort":  # the list is first bound to a variable
            self._find_size(node.source, source)
        variables = _loop_variables(node, source)
        condition = self._estimate_in_scope(node.condition, variables)
        result = self._estimate_in_scope(node.result, variables)
        count = self._find_size(node.source, source) or UNKNOWN
        once, per_iteration = _LOOP_COSTS[node.kind]
        cost = source.cost + once + count.max * (per_iteration + condition.cost + result.cost)
        if node.result is None:
            return _Estimate(cost, ONE)
        if node.kind == "sort":
            sort = estimate_sort(count, node.result.type)
            return _Estimate(cost + sort.cost, sort.size)
        elements = _Elements(True, ONE, _EMPTY.union(result.size or UNKNOWN))
        return _Estimate(cost, count, elements=elements if node.kind == "list" else None)

    def _bind(self, node: nodes.Bind) -> _Estimate:
        value = self.estimate(node.value)
        if node.optional:  # value.hasValue() ? optional.of(cel.bind(name, value.value(), body)) : optional.none()
            body = self._estimate_in_scope(node.body, {node.name: _Estimate(1)})
            cost = 2 * (value.cost + 1) + LIST_COST + body.cost
            if node.optional == "optMap":
                cost += 1
            size = ONE if _is_scalar(node.type) else UNKNOWN
            return _Estimate(cost, size if node.optional == "optMap" else size.union(body.size or UNKNOWN))
        variable = _Estimate(1, None, value.path, value.elements, self._find_size(node.value, value))
        body = self._estimate_in_scope(node.body, {node.name: variable})
        return _Estimate(LIST_COST + value.cost + body.cost, body.size, elements=body.elements)


def _loop_variables(node: nodes.Fold, source: _Estimate) -> dict[str, _Estimate]:
    elements = source.elements
    is_list = node.source.type.name == LIST if elements is None else elements.is_list
    key = "@indices" if is_list else "@keys", None if elements is None else elements.key
    value = "@items" if is_list else "@values", None if elements is None else elements.value
    parts = (key, value) if len(node.names) == 2 else (value if is_list else key,)
    return {
        name: _Estimate(1, path=source.path.append(step), fallback=size)
        for name, (step, size) in zip(node.names, parts, strict=True)
    }
