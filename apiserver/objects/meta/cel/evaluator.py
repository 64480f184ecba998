"""The CEL evaluator: translates a checked syntax tree to a Python function.

Each node becomes statements that charge its cost and assign its value to a variable. For example, `!has(self.a)` becomes:

    def evaluate(run, data):
        try: v1 = data[c0]
        except KeyError: raise no_variable(c0) from None
        v2 = has_field(run, v1, c1)
        run.left -= 1
        v3 = not v2
        return v3

No text of the expression is part of the source: `c0` and `c1` are constants that hold "self" and "a" (see meta/source.py).

Costs are those of cel-go: 1 for a name, a field or a call, 10 for a list, 30 for a map, more for long strings and lists.
Constants cost nothing, and neither do lists, maps and conversions of constants. Loops and calls check the limit.

Upstream: cel-go's package interpreter.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from typing import Any

from apiserver.features import is_enabled
from apiserver.objects.meta.cel import nodes, runtime
from apiserver.objects.meta.cel.calls import Invocation
from apiserver.objects.meta.cel.checker import dotted_name
from apiserver.objects.meta.cel.nodes import INDEXING, NOT_CONSTANT, Expr
from apiserver.objects.meta.cel.types import StructType
from apiserver.objects.meta.cel.values import KEY_TYPES, to_key
from apiserver.objects.meta.source import SourceWriter
from apiserver.objects.meta.structural.patterns import compile_pattern

LIST_COST = 10
MAP_COST = 30
STRUCT_COST = 40
"""The base costs of literals: cel-go's ListCreateBaseCost, MapCreateBaseCost and StructCreateBaseCost."""

MAX_INDENTATION, MAX_NESTED_NODES, MAX_LINES = 12, 40, 500
"""Beyond these limits, a node becomes a separate function.

Python limits nested blocks (to 20) and recursion, and compiling a very long function takes quadratic time.
"""
MAX_TERMS = 32
"""Longer chains of `||` or `&&` are split into groups, which can be compiled as separate functions."""

_GLOBALS = {**vars(runtime), "to_key": to_key}
"""The names that generated code can use."""

_INLINE: dict[str, tuple[tuple[type, ...], str, type]] = {
    "!_": ((bool,), "not {}", bool),
    "size": ((list,), "len({})", int),
    **{f"_{symbol}_": ((int, int), f"{{}} {symbol} {{}}", bool) for symbol in ("<", "<=", ">", ">=")},
}
"""Frequent overloads that cost 1 and cannot fail: the classes of the operands, the code, and the class of the result."""


class Function:
    """The Python function of a node. It is generated at its first call, because most rules of a large CRD never run.

    Args:
        node: A checked tree whose constants are folded.
        variables: The names of the variables in `data`.
        scope: The names of the variables of the enclosing macros.
        cost: The cost of the start of a path; see `_Generator._path`.

    Attributes:
        call: The function. It takes the Evaluation, `data`, and a value for each name in `scope`.
    """

    __slots__ = ("call",)
    call: Callable[..., Any]

    def __init__(self, node: Expr, variables: Collection[str], scope: Sequence[str] = (), cost: int = 1) -> None:
        def generate_and_call(*arguments: Any) -> Any:
            self.call = _Generator(variables, scope).generate(node, cost)
            return self.call(*arguments)

        self.call = generate_and_call


class _Generator:
    """Generates the code of one Function. Each method for a node returns the Python name of the node's value."""

    def __init__(self, variables: Collection[str], scope: Sequence[str]) -> None:
        self._variables = variables
        self._code = SourceWriter()
        self._scope = {name: self._code.new_name() for name in scope}
        """The Python name of each variable of the enclosing macros."""
        self._classes: dict[str, type] = {}
        """The classes of the values that need no check at runtime. The checker's types are not certain: data can be null."""
        self._depth = 0

    def generate(self, node: Expr, cost: int) -> Callable[..., Any]:
        with self._code.block(f"def evaluate({self._arguments})"):
            self._code.write(f"return {self._value(node, cost)}")
        return self._code.compile("evaluate", _GLOBALS)

    def _function(self, node: Expr, cost: int = 1) -> Function:
        """Returns a separate function for a node. The current line can call it with `_arguments`."""
        return Function(node, self._variables, tuple(self._scope), cost)

    @property
    def _arguments(self) -> str:
        return ", ".join(["run", "data", *self._scope.values()])

    def _value(self, node: Expr, cost: int = 1) -> str:
        """Calls the method for the class of the node, such as `_select`. For `cost`, see `_path`."""
        code = self._code
        if node.constant is not NOT_CONSTANT:
            return self._typed(code.constant(node.constant), type(node.constant))
        if code.indentation > MAX_INDENTATION or self._depth > MAX_NESTED_NODES or len(code.lines) > MAX_LINES:
            return code.assign(f"{code.constant(self._function(node, cost))}.call({self._arguments})")
        self._depth += 1
        method = getattr(self, node.visitor)
        result: str = method(node, cost) if _is_path(node) else method(node)
        self._depth -= 1
        return result

    def _typed(self, name: str, kind: type) -> str:
        self._classes[name] = kind
        return name

    def _charge(self, cost: int) -> None:
        if cost:
            self._code.write(f"run.left -= {cost}")

    # ---- names, fields and items ----

    def _path(self, node: Expr, cost: int) -> str:
        """Writes the start of a path such as `a.b[c]`, which cel-go calls an attribute.

        The start costs 1, and each field or index 1 more. `cost` is 0 where cel-go does not charge for the start: in
        `has`, in an index, and in the branches of a conditional.
        """
        if not _is_path(node) and not isinstance(node, nodes.Choice):
            self._charge(cost)
        return self._value(node, cost)

    def _name(self, node: nodes.Name, cost: int) -> str:
        code = self._code
        self._charge(cost)
        if local := self._scope.get(node.name):
            code.write(f"if type({local}) is Invalid: raise EvaluationError({local}.message)")
            return local
        name, result = code.constant(node.name), code.new_name()
        code.write(f"try: {result} = data[{name}]", f"except KeyError: raise no_variable({name}) from None")
        return result

    def _select(self, node: nodes.Select, cost: int) -> str:
        code = self._code
        if (path := dotted_name(node)) in self._variables:
            return self._name(nodes.Name(node.at, path), cost)
        target, name = self._path(node.target, 0 if node.is_test else cost), code.constant(node.name)
        if node.is_test:
            return self._typed(code.assign(f"has_field(run, {target}, {name})"), bool)
        return code.assign(f"{'select_optional' if node.is_optional else 'select_field'}(run, {target}, {name})")

    def _index(self, node: nodes.Call, cost: int) -> str:
        code, function = self._code, "select_item" if node.name == "_[_]" else "select_optional"
        result = code.assign(self._path(node.arguments[0], cost))
        with code.block(f"if {result} is not NONE"):
            code.write(f"{result} = {function}(run, {result}, {self._path(node.arguments[1], 0)})")
        return result

    # ---- calls ----

    def _call(self, node: nodes.Call, cost: int = 1) -> str:
        if node.name in INDEXING:
            return self._index(node, cost)
        if node.name in ("or", "orValue"):
            return self._alternative(node)
        if node.name == "@in":
            return self._membership(node)
        if node.name == "matches" and isinstance(node.arguments[-1].constant, str):
            return self._constant_match(node)
        operands = [self._value(operand) for operand in node.children]
        if node.name == "_==_":
            return self._typed(self._code.assign(f"equals(run, {', '.join(operands)}, True)"), bool)
        if node.name == "_!=_":
            return self._typed(self._code.assign(f"not equals(run, {', '.join(operands)}, False)"), bool)
        if node.name in _INLINE and any(overload.accepts(_INLINE[node.name][0]) for overload in node.overloads):
            return self._inline(node, operands)
        return self._code.assign(self._invocation(node, operands))

    def _invocation(self, node: nodes.Call, operands: list[str]) -> str:
        invocation = Invocation(node)
        function = self._code.constant(invocation.call_binary if len(operands) == 2 else invocation.call)
        return f"{function}({', '.join(['run', *operands])})"

    def _inline(self, node: nodes.Call, operands: list[str]) -> str:
        """Writes an overload from _INLINE, and a normal call for operands of other classes."""
        code = self._code
        classes, template, result_class = _INLINE[node.name]
        checks = [
            f"isinstance({name}, list)" if kind is list else f"type({name}) is {kind.__name__}"
            for name, kind in zip(operands, classes, strict=True)
            if self._classes.get(name) is not kind
        ]
        with code.block(f"if {' and '.join(checks)}") if checks else nullcontext():
            self._charge(1)
            result = code.assign(template.format(*operands))
        if checks:
            code.write(f"else: {result} = {self._invocation(node, operands)}")
        return self._typed(result, result_class)

    def _alternative(self, node: nodes.Call) -> str:
        """Writes `or` or `orValue`. They cost nothing, and evaluate their argument only if it is needed."""
        code, (target, argument) = self._code, node.children
        result = code.assign(self._value(target))
        if is_enabled("CelAlternativesNeedOptional"):
            code.write(f"if type({result}) is not Optional: raise no_overload()")
        with code.block(f"if {result} is NONE"):
            code.write(f"{result} = {self._value(argument)}")
        if node.name == "orValue":
            code.write(f"elif type({result}) is Optional: {result} = {result}.value")
        return result

    def _membership(self, node: nodes.Call) -> str:
        """Writes `in`, which costs nothing for a constant list of scalars. Upstream: maybeOptimizeSetMembership."""
        code, (left, right) = self._code, node.arguments
        is_typed, members = len(node.overloads) == 1, right.constant
        if not is_typed or not isinstance(members, list) or any(type(member) not in KEY_TYPES for member in members):
            test = f"is_in(run, {self._value(left)}, {self._value(right)}, {is_typed})"
        elif members:
            value, keys = self._value(left), code.constant({(type(member) is bool, member) for member in members})
            test = f"type({value}) in KEY_TYPES and (type({value}) is bool, {value}) in {keys}"
        else:
            test = "False"
        return self._typed(code.assign(test), bool)

    def _constant_match(self, node: nodes.Call) -> str:
        code, (text, pattern) = self._code, node.children
        regex, size = code.constant(compile_pattern(pattern.constant)), code.constant(len(pattern.constant))
        call = f"matches(run, {self._value(text)}, {regex}, {size}, {node.target is not None})"
        return self._typed(code.assign(call), bool)

    # ---- conditions ----

    def _condition(self, node: Expr) -> str:
        value = self._value(node)
        if self._classes.get(value) is not bool:
            self._code.write(f"if type({value}) is not bool: raise no_overload()")
        return value

    def _choice(self, node: nodes.Choice) -> str:
        code = self._code
        result = code.new_name()
        for header, branch in ((f"if {self._condition(node.condition)}", node.yes), ("else", node.no)):
            with code.block(header):
                code.write(f"{result} = {self._path(branch, 0)}")
        return result

    def _logic(self, node: nodes.Logic) -> str:
        """Writes `||` or `&&`. The first error of a term is raised only if no other term decides the result."""
        code, terms = self._code, node.terms
        while len(terms) > MAX_TERMS:
            starts = range(0, len(terms), MAX_TERMS)
            terms = [nodes.Logic(node.at, node.is_or, terms[start : start + MAX_TERMS]) for start in starts]
        result, error = code.assign(f"{not node.is_or}"), code.assign("None")
        for index, term in enumerate(terms):
            with code.block(f"if {result} is not {node.is_or}") if index else nullcontext():
                self._term(term, result, error)
        code.write(f"if {error} and {result} is not {node.is_or}: raise {error}")
        return self._typed(result, bool)

    def _term(self, node: Expr, result: str, error: str) -> None:
        """Assigns a condition to `result`. If it fails, assigns the error to `error`, unless that has an earlier one."""
        with self._code.block("try"):
            self._code.write(f"{result} = {self._condition(node)}")
        self._code.write(f"except EvaluationError as error: {error} = {error} or error")

    # ---- lists, maps and objects ----

    def _items(self, node: nodes.Items) -> str:
        """Writes a list literal. Literals can be very long, so the code is a loop over a function for each element."""
        code = self._code
        items = code.constant([(self._function(item), is_optional) for item, is_optional in node.items])
        self._charge(LIST_COST)
        result = code.assign("[]")
        with code.block(f"for item, is_optional in {items}"):
            code.write(f"append_item({result}, item.call({self._arguments}), is_optional)")
        return result

    def _entries(self, node: nodes.Entries) -> str:
        entries = [
            (self._function(key), self._function(value), is_optional) for key, value, is_optional in node.entries
        ]
        self._charge(MAP_COST)
        return self._dict(entries, f"to_key(key.call({self._arguments}))")

    def _struct(self, node: nodes.Struct) -> str:
        assert isinstance(node.type, StructType)
        fields = [(name, self._function(value), is_optional) for name, value, is_optional in node.fields]
        self._charge(STRUCT_COST)
        return self._code.assign(f"{self._code.constant(node.type.build)}({self._dict(fields, 'key')})")

    def _dict(self, entries: Sequence[tuple[Any, Function, bool]], key_code: str) -> str:
        code = self._code
        result = code.assign("{}")
        with code.block(f"for key, value, is_optional in {code.constant(entries)}"):
            code.write(f"set_entry({result}, {key_code}, value.call({self._arguments}), is_optional)")
        return result

    # ---- macros ----

    @contextmanager
    def _declare(self, variables: dict[str, str]) -> Iterator[None]:
        outside = self._scope
        self._scope = outside | variables
        yield
        self._scope = outside

    def _bind(self, node: nodes.Bind) -> str:
        code = self._code
        if not node.optional:
            with self._declare({node.name: code.assign(self._value(node.value))}):
                return self._value(node.body)
        is_map = node.optional == "optMap"
        before, result = code.assign("run.left"), code.assign("NONE")
        optional = self._value(node.value)
        cost = f"{before} - run.left + {3 if is_map else 2}"  # cel-go evaluates the optional twice
        with (
            code.block(f"if has_value(run, {optional}, {cost})"),
            self._declare({node.name: code.assign(f"{optional}.value")}),
        ):
            body = self._value(node.body)
            code.write(f"{result} = Optional({body})" if is_map else f"{result} = {body}")
        return result

    @contextmanager
    def _loop(self, node: nodes.Fold) -> Iterator[list[str]]:
        """Writes the loop of a macro, and yields the names of its variables."""
        code = self._code
        names = [code.new_name() for _ in node.names]
        values = f"{'iterate_pairs' if len(names) == 2 else 'iterate'}({self._value(node.source)})"
        with (
            code.block(f"for {', '.join(names)} in {values}"),
            self._declare(dict(zip(node.names, names, strict=True))),
        ):
            code.write("run.work_left -= 1")  # bounds loops whose iterations cost nothing
            code.write("if run.left < 0 or run.work_left < 0 or run.call.is_abandoned: raise run.interruption()")
            yield names

    def _fold(self, node: nodes.Fold) -> str:
        """Writes a macro with a loop. The costs are those of the operations that cel-go expands the macro to."""
        if node.kind in ("all", "exists"):
            return self._quantifier(node)
        if node.kind == "one":
            return self._exists_one(node)
        assert node.result is not None
        code = self._code
        list_cost = 0 if node.result.constant is not NOT_CONSTANT else LIST_COST
        result = code.assign("{}" if node.kind in ("map", "entries") else "[]")
        with (
            self._loop(node) as names,
            code.block(f"if {self._condition(node.condition)}") if node.condition else nullcontext(),
        ):
            self._charge({"map": 3, "entries": 2}.get(node.kind, 2 + list_cost))
            value = self._value(node.result)
            statements = {
                "list": f"{result}.append({value})",
                "sort": f"{result}.append(({names[-1]}, {value}))",
                "map": f"{result}[{names[0]}] = {value}",
                "entries": f"merge_entries(run, {result}, {value})",
            }
            code.write(statements[node.kind])
        self._charge(1)
        return code.assign(f"sort_pairs(run, {result})") if node.kind == "sort" else result

    def _quantifier(self, node: nodes.Fold) -> str:
        """Writes `exists` or `all`, which treat errors like `||` and `&&`."""
        assert node.condition is not None
        code, decisive = self._code, node.kind == "exists"
        result, error = code.assign(f"{not decisive}"), code.assign("None")
        with self._loop(node):
            self._charge(3 if decisive else 2)  # cel-go's loop condition
            code.write(f"if {result} is {decisive}: break")
            self._charge(1)
            self._term(node.condition, result, error)
        code.write(f"if {error} and {result} is not {decisive}: raise {error}")
        self._charge(1)
        return self._typed(result, bool)

    def _exists_one(self, node: nodes.Fold) -> str:
        assert node.condition is not None
        code = self._code
        count = code.assign("0")
        with self._loop(node), code.block(f"if {self._condition(node.condition)}"):
            self._charge(2)
            code.write(f"{count} += 1")
        self._charge(2)
        return self._typed(code.assign(f"{count} == 1"), bool)


def _is_path(node: Expr) -> bool:
    return isinstance(node, nodes.Name | nodes.Select) or (isinstance(node, nodes.Call) and node.name in INDEXING)
