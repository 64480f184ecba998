"""The CEL evaluator: compiles a checked syntax tree to closures, each of which returns the value of its node.

Costs are those of cel-go: 1 for a name, a field or a call, 10 for a list, 30 for a map, more for long strings and lists.
Constants cost nothing, and neither do lists, maps and conversions of constants. Loops and calls check the limit.

Upstream: cel-go's package interpreter.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.calls import (
    Step,
    build_call,
    build_constant_match,
    build_constant_membership,
    find_item,
    get_item,
)
from apiserver.objects.meta.cel.checker import TYPE_NAMES, dotted_name
from apiserver.objects.meta.cel.errors import CostError, EvaluationError
from apiserver.objects.meta.cel.functions.formatting import show
from apiserver.objects.meta.cel.functions.lists import pairwise_cost, sort_by
from apiserver.objects.meta.cel.nodes import Expr
from apiserver.objects.meta.cel.types import StructType
from apiserver.objects.meta.cel.values import (
    NONE,
    Evaluation,
    Invalid,
    LazyObject,
    Optional,
    decide,
    go_name,
    no_overload,
    to_key,
    type_name,
)
from apiserver.objects.meta.structural.patterns import compile_pattern

LIST_COST = 10
MAP_COST = 30
STRUCT_COST = 40

_CONVERSIONS = frozenset(("bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"))
_SEARCHES = ("matches", "find", "findAll")
_INDEXING = ("_[_]", "_[?_]")
_CONSTANT_BUDGET = 10**9


class Builder:
    """Compiles one expression to closures.

    Args:
        variables: The names of the variables in an Evaluation's data.

    Attributes:
        slots: The number of variables that macros need. It is final after `build`.
    """

    def __init__(self, variables: Iterable[str]) -> None:
        self._variables = frozenset(variables)
        self._scope: dict[str, int] = {}
        self._constants: dict[Step, Any] = {}
        self.slots = 0

    def build(self, node: Expr) -> Step:
        """Calls the method for the class of the node, such as `_literal`.

        Raises EvaluationError or PatternError for an invalid constant.
        """
        step: Step = getattr(self, node.visitor)(node)
        return step

    def _literal(self, node: nodes.Literal) -> Step:
        return self._constant(node.value)

    def _constant(self, value: Any) -> Step:
        def constant(run: Evaluation) -> Any:
            return value

        self._constants[constant] = value
        return constant

    def _fold_constants(self, step: Step, operands: Iterable[Step]) -> Step:
        """Evaluates a step now if all its operands are constants. Raises EvaluationError. Upstream: decOptimize."""
        if any(operand not in self._constants for operand in operands):
            return step
        return self._constant(step(Evaluation({}, 0, _CONSTANT_BUDGET, _CONSTANT_BUDGET)))

    # ---- names, fields and items ----

    def _path(self, node: Expr, cost: int) -> Step:
        """Compiles the start of a path such as `a.b[c]`, which cel-go calls an attribute.

        The start costs 1, and each field or index 1 more. `cost` is 0 where cel-go does not charge for the start: in
        `has`, in an index, and in the branches of a conditional.
        """
        if isinstance(node, nodes.Name):
            return self._name(node, cost)
        if isinstance(node, nodes.Select):
            return self._select(node, cost)
        if isinstance(node, nodes.Call) and node.name in _INDEXING:
            return self._index(node, cost)
        step = self.build(node)
        if not cost or isinstance(node, nodes.Choice):
            return step

        def start(run: Evaluation) -> Any:
            run.left -= cost
            return step(run)

        return start

    def _name(self, node: nodes.Name, cost: int = 1) -> Step:
        name = node.name
        slot = self._scope.get(name)

        def from_macro(run: Evaluation) -> Any:
            run.left -= cost
            value = run.slots[slot]  # type: ignore[index]
            if type(value) is Invalid:
                raise EvaluationError(value.message)
            return value

        def from_data(run: Evaluation) -> Any:
            run.left -= cost
            try:
                return run.data[name]
            except KeyError:
                raise EvaluationError(f"no such attribute(s): {name}") from None

        if slot is not None:
            return from_macro
        return from_data if name in self._variables else self._constant(TYPE_NAMES[name])

    def _select(self, node: nodes.Select, cost: int = 1) -> Step:
        path = dotted_name(node)
        if path in self._variables or path in TYPE_NAMES:
            return self._name(nodes.Name(node.at, path), cost)
        target, name = self._path(node.target, 0 if node.is_test else cost), node.name
        is_escaped = "__" in name

        def select(run: Evaluation) -> Any:
            value = target(run)
            if not isinstance(value, dict):
                return _qualify(run, value, name)
            run.left -= 1
            try:
                return value[name]
            except KeyError:
                raise EvaluationError(f"no such key: {name}") from None

        def test(run: Evaluation) -> bool:
            value = target(run)
            if type(value) is Optional:
                return _find(run, value, name) is not NONE
            run.left -= 1
            if isinstance(value, LazyObject) and not is_escaped and name not in value.raw:
                return False  # faster than the KeyError
            if not isinstance(value, dict):
                return find_item(value, name) is not NONE
            try:
                value[name]  # some maps compute their values, which can fail
            except KeyError:
                return False
            return True

        return test if node.is_test else (lambda run: _find(run, target(run), name)) if node.is_optional else select

    def _index(self, node: nodes.Call, cost: int = 1) -> Step:
        target, key = self._path(node.arguments[0], cost), self._path(node.arguments[1], 0)
        if key in self._constants:
            find_item(
                None, self._constants[key]
            )  # cel-go rejects a constant of an invalid type when it creates the program
        qualify = _qualify if node.name == "_[_]" else _find

        def index(run: Evaluation) -> Any:
            values = target(run)
            return NONE if values is NONE else qualify(run, values, key(run))

        return index

    # ---- calls ----

    def _call(self, node: nodes.Call) -> Step:
        if node.name in _INDEXING:
            return self._index(node)
        operands = [self.build(operand) for operand in ([] if node.target is None else [node.target]) + node.arguments]
        if node.name == "@in" and len(node.overloads) == 1 and isinstance(self._constants.get(operands[1]), list):
            membership = build_constant_membership(operands[0], self._constants[operands[1]])
            if membership is not None:
                return membership
        if node.name in _SEARCHES and isinstance(pattern := self._constants.get(operands[1]), str):
            if node.name == "matches":
                return build_constant_match(operands[0], pattern, is_method=node.target is not None)
            compile_pattern(pattern)  # cel-go rejects an invalid constant pattern when it creates the program
        call = build_call(node, operands)
        return self._fold_constants(call, operands) if node.name in _CONVERSIONS else call

    def _logic(self, node: nodes.Logic) -> Step:
        terms, is_or = [self.build(term) for term in node.terms], node.is_or
        return lambda run: decide(run, terms, is_or)

    def _choice(self, node: nodes.Choice) -> Step:
        condition = self.build(node.condition)
        yes = self._path(node.yes, 0)
        no = self._path(node.no, 0)

        def choose(run: Evaluation) -> Any:
            chosen = condition(run)
            if type(chosen) is not bool:
                raise no_overload()
            return yes(run) if chosen else no(run)

        return choose

    # ---- lists, maps and objects ----

    def _items(self, node: nodes.Items) -> Step:
        items = [(self.build(item), is_optional) for item, is_optional in node.items]

        def make(run: Evaluation) -> list[Any]:
            run.left -= LIST_COST
            return [value for item, is_optional in items for value in _given(item(run), is_optional)]

        return self._fold_constants(make, (item for item, _ in items))

    def _entries(self, node: nodes.Entries) -> Step:
        entries = [(self.build(key), self.build(value), is_optional) for key, value, is_optional in node.entries]

        def make(run: Evaluation) -> dict[Any, Any]:
            run.left -= MAP_COST
            made: dict[Any, Any] = {}
            for key, value, is_optional in entries:
                name = to_key(key(run))
                given = _given(value(run), is_optional, name)
                if given:
                    made[name] = given[0]
                else:
                    made.pop(name, None)
            return made

        return self._fold_constants(make, (step for key, value, _ in entries for step in (key, value)))

    def _struct(self, node: nodes.Struct) -> Step:
        fields = [(name, self.build(value), is_optional) for name, value, is_optional in node.fields]
        struct = node.type
        assert isinstance(struct, StructType)

        def make(run: Evaluation) -> Any:
            run.left -= STRUCT_COST
            made = {
                name: given for name, value, is_optional in fields for given in _given(value(run), is_optional, name)
            }
            return struct.build(made)

        return make

    # ---- macros ----

    def _bind(self, node: nodes.Bind) -> Step:
        value, kind = self.build(node.value), node.optional
        (slot,), (body,) = self._with_variables((node.name,), (node.body,))
        assert body is not None

        def bind(run: Evaluation) -> Any:
            before = run.left
            found = value(run)
            if kind:
                if type(found) is not Optional:
                    raise no_overload(f"hasValue({type_name(found)})")
                if found is NONE:
                    run.left -= 2
                    return NONE
                run.spend(before - run.left + (3 if kind == "optMap" else 2))  # cel-go evaluates the optional twice
                found = found.value
            run.slots[slot] = found
            result = body(run)
            return Optional(result) if kind == "optMap" else result

        return bind

    def _with_variables(
        self, names: tuple[str, ...], bodies: tuple[Expr | None, ...]
    ) -> tuple[list[int], list[Step | None]]:
        """Compiles expressions in a scope with new variables. Returns the variables' slots and the closures."""
        slots = [self.slots + at for at in range(len(names))]
        self.slots += len(names)
        outside = self._scope
        self._scope = {**outside, **dict(zip(names, slots, strict=True))}
        built = [None if body is None else self.build(body) for body in bodies]
        self._scope = outside
        return slots, built

    def _fold(self, node: nodes.Fold) -> Step:
        source = self.build(node.source)
        slots, (condition, result) = self._with_variables(node.names, (node.condition, node.result))
        iterations = _iterations(source, slots)
        if node.kind in ("all", "exists"):
            assert condition is not None
            return _quantifier(iterations, condition, decisive=node.kind == "exists")
        # These are the costs of the operations that cel-go's macros expand to, for each item that is chosen.
        is_constant = result in self._constants
        item_cost = {"one": 2, "map": 3, "entries": 2}.get(node.kind, 2 if is_constant else 2 + LIST_COST)

        def chosen(run: Evaluation) -> Iterator[tuple[Any, Any]]:
            """Yields the key or index and the value of the items for which the condition is true."""
            for entry in iterations(run):
                holds = True if condition is None else condition(run)
                if type(holds) is not bool:
                    raise no_overload()
                if holds:
                    run.left -= item_cost
                    yield entry
            run.left -= 2 if node.kind == "one" else 1

        if node.kind == "one":
            return lambda run: len([*chosen(run)]) == 1
        assert result is not None

        def merge(run: Evaluation) -> dict[Any, Any]:
            made: dict[Any, Any] = {}
            for _ in chosen(run):
                more = result(run)
                if not isinstance(more, dict):
                    raise no_overload(f"cel.@mapInsert(map, {type_name(more)})")
                run.work(len(more))
                for key, value in more.items():
                    if key in made:
                        raise EvaluationError(f"insert failed: key {show(key)} already exists")
                    made[key] = value
            return made

        def sort(run: Evaluation) -> list[Any]:
            pairs = [(value, result(run)) for _, value in chosen(run)]
            keys = [key for _, key in pairs]
            run.spend(2 + pairwise_cost(keys))
            try:
                return sort_by([value for value, _ in pairs], keys)
            except ValueError as error:
                raise EvaluationError(str(error)) from None

        steps: dict[str, Step] = {
            "list": lambda run: [result(run) for _ in chosen(run)],
            "map": lambda run: {key: result(run) for key, _ in chosen(run)},
            "entries": merge,
            "sort": sort,
        }
        return steps[node.kind]


def _find(run: Evaluation, values: Any, key: Any) -> Optional:
    """Returns a field or item as an optional. A missing one costs nothing."""
    found = find_item(values, key)
    if found is not NONE:
        run.left -= 1
    return found


def _qualify(run: Evaluation, values: Any, key: Any) -> Any:
    """Returns a field or item. If `values` is an optional, so is the result."""
    if type(values) is Optional:
        return _find(run, values, key)
    run.left -= 1
    return get_item(values, key)


_Iterations = Callable[[Evaluation], Iterator[tuple[Any, Any]]]


def _iterations(source: Step, slots: list[int]) -> _Iterations:
    """Returns a generator that sets the variables of a macro for each item, and yields the key or index and the value."""
    is_pair = len(slots) == 2
    first = slots[0]
    last = slots[-1]

    def iterations(run: Evaluation) -> Iterator[tuple[Any, Any]]:
        values = source(run)
        entries: Iterable[tuple[Any, Any]]
        if isinstance(values, list):
            entries = enumerate(values)
        elif isinstance(values, dict):
            entries = values.items() if is_pair else ((key, key) for key in values)
        else:
            kind = go_name(type(values))
            why = (
                f"unsupported comprehension range type: {kind}" if is_pair else f"got '{kind}', expected iterable type"
            )
            raise EvaluationError(why)
        variables = run.slots
        for entry in entries:
            run.work_left -= 1  # bounds loops whose iterations cost nothing
            if run.left < 0 or run.work_left < 0:
                raise CostError
            variables[first], variables[last] = entry
            yield entry

    return iterations


def _quantifier(iterations: _Iterations, condition: Step, *, decisive: bool) -> Step:
    """Compiles the macro `exists` (`decisive` is True) or `all` (False)."""
    loop_cost = 3 if decisive else 2  # the cost of cel-go's loop condition

    def quantify(run: Evaluation) -> bool:
        entries = iterations(run)

        def steps() -> Iterator[Step]:
            for _ in entries:
                run.left -= loop_cost + 1
                yield condition

        result = decide(run, steps(), decisive)
        run.left -= 1 if next(entries, None) is None else 1 + loop_cost
        return result

    return quantify


def _given(value: Any, is_optional: bool, key: Any = None) -> tuple[Any, ...]:
    """Returns `(value,)`, or `()` for an empty optional. `key` names the map entry or field in errors."""
    if not is_optional:
        return (value,)
    if type(value) is not Optional:
        what = "list element" if key is None else f"entry '{show(key)}'"
        raise EvaluationError(f"cannot initialize optional {what} from non-optional value {show(value)}")
    return () if value is NONE else (value.value,)
