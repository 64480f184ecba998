"""The CEL evaluator: compiles a checked syntax tree to closures, each of which returns the value of its node.

Costs are approximately those of cel-go: 1 for a name, a field or a call, 10 for a list, 30 for a map, more for long strings and
lists. Loops and calls check the limit.

Upstream: cel-go's package interpreter.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.calls import Step, build_call, check_key, find_item, no_item
from apiserver.objects.meta.cel.checker import TYPE_NAMES, dotted_name
from apiserver.objects.meta.cel.errors import CostError, EvaluationError
from apiserver.objects.meta.cel.nodes import Expr
from apiserver.objects.meta.cel.types import StructType, escape_keyword
from apiserver.objects.meta.cel.values import NONE, Evaluation, Optional, go_name, no_overload

LIST_COST = 10
MAP_COST = 30
STRUCT_COST = 40
ITERATION_COST = 3
"""The cost of each iteration of a macro, without that of its expressions."""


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
        self.slots = 0

    def build(self, node: Expr) -> Step:
        """Calls the method for the class of the node, such as `_literal`."""
        step: Step = getattr(self, f"_{node.__class__.__name__.lower()}")(node)
        return step

    def _literal(self, node: nodes.Literal) -> Step:
        value = node.value
        return lambda run: value

    def _name(self, node: nodes.Name) -> Step:
        name = node.name
        slot = self._scope.get(name)

        def from_macro(run: Evaluation) -> Any:
            run.left -= 1
            return run.slots[slot]  # type: ignore[index]

        def from_data(run: Evaluation) -> Any:
            run.left -= 1
            try:
                return run.data[name]
            except KeyError:
                raise EvaluationError(f"no such attribute(s): {name}") from None

        if slot is not None:
            return from_macro
        if name in self._variables:
            return from_data
        named = TYPE_NAMES[name]
        return lambda run: named

    def _select(self, node: nodes.Select) -> Step:
        path = dotted_name(node)
        if path in self._variables or path in TYPE_NAMES:
            return self._name(nodes.Name(node.at, path))
        target, name = self.build(node.target), node.name
        escaped = escape_keyword(name)

        def select(run: Evaluation) -> Any:
            value = target(run)
            run.left -= 1
            if isinstance(value, dict):
                try:
                    return value[name]
                except KeyError:
                    if escaped in value:
                        return value[escaped]
                    raise EvaluationError(f"no such key: {name}") from None
            if value.__class__ is Optional:
                return find_field(value)
            raise no_item(value, name)

        def find_field(value: Any) -> Optional:
            found = find_item(value, name)
            return find_item(value, escaped) if found is NONE else found

        def test(run: Evaluation) -> bool:
            return find_field(target(run)) is not NONE

        def find(run: Evaluation) -> Optional:
            value = target(run)
            run.left -= 1
            return find_field(value)

        return test if node.is_test else find if node.is_optional else select

    # ---- calls ----

    def _call(self, node: nodes.Call) -> Step:
        operands = [self.build(operand) for operand in ([] if node.target is None else [node.target]) + node.arguments]
        return build_call(node, operands)

    def _logic(self, node: nodes.Logic) -> Step:
        terms, is_or = [self.build(term) for term in node.terms], node.is_or
        return lambda run: _decide(run, terms, is_or)

    def _choice(self, node: nodes.Choice) -> Step:
        condition = self.build(node.condition)
        yes = self.build(node.yes)
        no = self.build(node.no)

        def choose(run: Evaluation) -> Any:
            chosen = condition(run)
            if chosen.__class__ is not bool:
                raise no_overload()
            return yes(run) if chosen else no(run)

        return choose

    # ---- lists, maps and objects ----

    def _items(self, node: nodes.Items) -> Step:
        items = [(self.build(item), is_optional) for item, is_optional in node.items]

        def make(run: Evaluation) -> list[Any]:
            run.left -= LIST_COST
            return [value for item, is_optional in items for value in _given(item(run), is_optional)]

        return make

    def _entries(self, node: nodes.Entries) -> Step:
        entries = [(self.build(key), self.build(value), is_optional) for key, value, is_optional in node.entries]

        def make(run: Evaluation) -> dict[Any, Any]:
            run.left -= MAP_COST
            made: dict[Any, Any] = {}
            for key, value, is_optional in entries:
                name = check_key(key(run))
                for given in _given(value(run), is_optional):
                    if name in made:
                        raise EvaluationError(f"Failed with repeated key: {name}")
                    made[name] = given
            return made

        return make

    def _struct(self, node: nodes.Struct) -> Step:
        fields = [(name, self.build(value), is_optional) for name, value, is_optional in node.fields]
        struct = node.type
        assert isinstance(struct, StructType)

        def make(run: Evaluation) -> Any:
            run.left -= STRUCT_COST
            made = {name: given for name, value, is_optional in fields for given in _given(value(run), is_optional)}
            return struct.build(made)

        return make

    # ---- macros ----

    def _bind(self, node: nodes.Bind) -> Step:
        value, kind = self.build(node.value), node.optional
        (slot,), (body,) = self._with_variables((node.name,), (node.body,))
        assert body is not None

        def bind(run: Evaluation) -> Any:
            found = value(run)
            if kind:
                if found.__class__ is not Optional:
                    raise no_overload()
                if found is NONE:
                    return NONE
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

        def chosen(run: Evaluation) -> Iterator[Any]:
            """Yields the keys or indexes of the items for which the condition is true."""
            for key in iterations(run):
                holds = True if condition is None else condition(run)
                if holds.__class__ is not bool:
                    raise no_overload()
                if holds:
                    yield key

        if node.kind == "one":
            return lambda run: sum(1 for _ in chosen(run)) == 1
        assert result is not None

        def make_list(run: Evaluation) -> list[Any]:
            run.left -= LIST_COST
            return [result(run) for _ in chosen(run)]

        def make_map(run: Evaluation) -> dict[Any, Any]:
            run.left -= MAP_COST
            return {key: result(run) for key in chosen(run)}

        def merge(run: Evaluation) -> dict[Any, Any]:
            made: dict[Any, Any] = {}
            for _ in chosen(run):
                more = result(run)
                if not isinstance(more, dict):
                    raise no_overload()
                run.spend(len(more))
                for key, value in more.items():
                    if key in made:
                        raise EvaluationError(f"insert failed: key '{key}' already exists")
                    made[key] = value
            return made

        return {"list": make_list, "map": make_map, "entries": merge}[node.kind]


def _iterations(source: Step, slots: list[int]) -> Callable[[Evaluation], Iterator[Any]]:
    """Returns a generator that sets the variables of a macro for each item of its source, and yields the key or index."""
    is_pair = len(slots) == 2
    first = slots[0]
    last = slots[-1]

    def iterations(run: Evaluation) -> Iterator[Any]:
        values = source(run)
        is_map = isinstance(values, dict)
        if not is_map and values.__class__ is not list:
            raise EvaluationError(f"got '{go_name(values.__class__)}', expected iterable type")
        variables = run.slots
        for key, value in values.items() if is_map else enumerate(values):
            run.left -= ITERATION_COST
            if run.left < 0:
                raise CostError
            variables[last] = value
            if is_pair or is_map:
                variables[first] = key
            yield key

    return iterations


def _quantifier(iterations: Callable[[Evaluation], Iterator[Any]], condition: Step, *, decisive: bool) -> Step:
    """Compiles the macro `exists` (`decisive` is True) or `all` (False)."""
    return lambda run: _decide(run, (condition for _ in iterations(run)), decisive)


def _decide(run: Evaluation, steps: Iterable[Step], decisive: bool) -> bool:
    """Returns `decisive` if any step does, otherwise the opposite. Errors only count if no step returns `decisive`."""
    first_error: EvaluationError | None = None
    for step in steps:
        try:
            value = step(run)
        except EvaluationError as error:
            first_error = first_error or error
            continue
        if value is decisive:
            return decisive
        if value.__class__ is not bool:
            first_error = first_error or no_overload()
    if first_error is not None:
        raise first_error
    return not decisive


def _given(value: Any, is_optional: bool) -> tuple[Any, ...]:
    """Returns a tuple with the value, or an empty tuple for an optional without a value."""
    if not is_optional:
        return (value,)
    if value.__class__ is not Optional:
        raise no_overload()
    return () if value is NONE else (value.value,)
