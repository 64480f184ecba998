"""Validates the literals of a well-typed CEL expression.

Upstream: cel-go's cel/validator.go, ext/formatting.go and interpreter/decorators.go.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.constants import fold_constants
from apiserver.objects.meta.cel.errors import EvaluationError, Problem
from apiserver.objects.meta.cel.nodes import Expr
from apiserver.objects.meta.cel.types import DURATION, DYN, NULL, OPTIONAL, TIMESTAMP, CelType, describe
from apiserver.objects.meta.structural.patterns import PatternError, compile_pattern

_CLAUSE = re.compile(r"%(?:%|(?P<precision>\.[0-9]*)?(?P<verb>.?))", re.DOTALL)
_HEX = ("int", "uint", "string", "bytes"), "only integers, byte buffers, and strings can be formatted as hex"
_VERBS: dict[str, tuple[tuple[str, ...], str]] = {
    "s": (
        ("list", "map", "int", "uint", "double", "bool", "string", "bytes", "type", TIMESTAMP.name, DURATION.name, NULL.name),
        "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and timestamps",
    ),
    "d": (("int", "uint"), "decimal clause can only be used on integers"),
    "f": (("double", "string"), "fixed-point clause can only be used on doubles"),
    "e": (("double", "string"), "scientific clause can only be used on doubles"),
    "b": (("int", "uint", "bool"), "only integers and bools can be formatted as binary"),
    "o": (("int", "uint"), "octal clause can only be used on integers"),
    "x": _HEX,
    "X": _HEX,
}  # fmt: skip
"""For each verb of a format string, the types that it accepts and the message for other types."""


def check_literals(node: Expr, *, may_mix: bool = False) -> list[Problem]:
    """Returns the errors of all literals. `may_mix` allows lists and maps with elements of different types."""
    problems: list[Problem] = []
    if isinstance(node, nodes.Call):
        may_mix = may_mix or node.name == "format"
        problems += _check_call(node)
    elif isinstance(node, nodes.Items) and not may_mix:
        problems += list(_check_elements(node.items))[:1]
    elif isinstance(node, nodes.Entries) and not may_mix:
        problems += _check_elements([(key, False) for key, _, _ in node.entries])
        problems += _check_elements([(value, is_optional) for _, value, is_optional in node.entries])
    for child in node.children:
        problems += check_literals(child, may_mix=may_mix)
    return problems


def _check_elements(elements: list[tuple[Expr, bool]]) -> Iterator[Problem]:
    """Checks that all elements have exactly the type of the first. Even dyn does not match another type."""
    wanted: CelType | None = None
    for node, is_optional in elements:
        actual = node.type
        if is_optional and actual.name != OPTIONAL:
            yield node.at, f"expected type 'optional_type(dyn)' but found '{describe(actual)}'"
            continue
        actual = actual.parameters[0] if is_optional else actual
        wanted = wanted or actual
        if actual != wanted:
            yield node.at, f"expected type '{describe(wanted)}' but found '{describe(actual)}'"


def _check_call(node: nodes.Call) -> Iterator[Problem]:
    first = node.arguments[0] if node.arguments else None
    if node.name == "format" and isinstance(node.target, nodes.Literal) and isinstance(first, nodes.Items):
        problem = _check_format(node.at, node.target.value, first.children)
        if problem is not None:
            yield problem
    elif node.name in ("duration", "timestamp", "matches") and isinstance(first, nodes.Literal):
        try:
            if node.name == "matches":
                compile_pattern(first.value)  # for `matches(text, pattern)`, cel-go compiles `text`, not `pattern`
            else:
                fold_constants(node, ())
        except PatternError, EvaluationError:
            yield first.at, f"invalid {node.name} argument"


def _check_format(at: int, text: str, arguments: list[Expr]) -> Problem | None:
    """Returns the first error of a call of `format` at position `at`."""
    clauses = [match for match in _CLAUSE.finditer(text) if match["verb"] is not None]
    for index, clause in enumerate(clauses):
        if clause[0] == "%":
            return at, "unexpected end of string"
        if index >= len(arguments):
            return at, f"index {index} out of range"
        if why := _check_clause(clause["precision"], clause["verb"]):
            return at, f"could not parse formatting clause: {why}"
        allowed, why = _VERBS[clause["verb"]]
        wrong = _find_wrong_type(arguments[index], allowed)
        if wrong is not None:
            return (
                wrong.at,
                f"error during formatting: {why}, was given {'null_type' if wrong.type == NULL else wrong.type.name}",
            )
    if len(arguments) > len(clauses):
        return at, f"too many arguments supplied to string.format (expected {len(clauses)}, got {len(arguments)})"
    return None


def _check_clause(precision: str | None, verb: str) -> str:
    if not verb:
        return "error while parsing precision: could not find end of precision specifier"
    if precision == ".":
        why = 'strconv.Atoi: parsing "": invalid syntax'
        return f"error while parsing precision: error while converting precision to integer: {why}"
    return "" if verb in _VERBS else f'unrecognized formatting clause "{verb}"'


def _find_wrong_type(node: Expr, allowed: tuple[str, ...]) -> Expr | None:
    """Returns the node, or an element of a literal in it, whose type is not allowed."""
    if node.type != DYN and node.type.name not in allowed:
        return node
    elements = node.children if isinstance(node, nodes.Items | nodes.Entries) else []
    return next(filter(None, (_find_wrong_type(element, allowed) for element in elements)), None)
