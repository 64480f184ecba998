"""Constant folding: evaluates type names, and lists, maps and conversions of constants, when a program is created.

Upstream: cel-go's interpreter/decorators.go (decOptimize).
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.calls import Invocation
from apiserver.objects.meta.cel.checker import TYPE_NAMES, dotted_name
from apiserver.objects.meta.cel.nodes import NOT_CONSTANT, Expr
from apiserver.objects.meta.cel.runtime import append_item, find_item, set_entry
from apiserver.objects.meta.cel.values import Evaluation, to_key
from apiserver.objects.meta.structural.patterns import compile_pattern

_CONVERSIONS = frozenset(("bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"))
_SEARCHES = ("matches", "find", "findAll")
_BUDGET = 10**9
"""In effect no limit: folding converts one constant, whose size the length of the expression bounds."""


def fold_constants(node: Expr, variables: Collection[str]) -> None:
    """Sets `constant` in the nodes of a checked tree. `variables` are the names in scope, which hide names of types.

    Raises EvaluationError or PatternError for an invalid constant.
    """
    if isinstance(node, nodes.Name | nodes.Select):
        name = dotted_name(node)
        if name in variables:
            return
        if name in TYPE_NAMES:
            node.constant = TYPE_NAMES[name]
            return
    names = node.names if isinstance(node, nodes.Fold) else (node.name,) if isinstance(node, nodes.Bind) else ()
    operands = []
    for index, child in enumerate(node.children):
        fold_constants(child, {*variables, *names} if names and index else variables)  # a macro's target comes first
        operands.append(child.constant)
    if isinstance(node, nodes.Call):
        _check_operands(node.name, operands)
    if all(operand is not NOT_CONSTANT for operand in operands):
        node.constant = _evaluate(node, operands)


def _check_operands(function: str, operands: list[Any]) -> None:
    """Rejects a constant index of an invalid type, and an invalid constant pattern."""
    if function in nodes.INDEXING and operands[1] is not NOT_CONSTANT:
        find_item(None, operands[1])
    elif function in _SEARCHES and isinstance(operands[1], str):
        compile_pattern(operands[1])


def _evaluate(node: Expr, operands: list[Any]) -> Any:
    """Returns the value of a node whose operands are constants, or NOT_CONSTANT if cel-go does not fold it."""
    if isinstance(node, nodes.Literal):
        return node.value
    if isinstance(node, nodes.Call) and node.name in _CONVERSIONS:
        return Invocation(node).call(Evaluation(_BUDGET, _BUDGET), *operands)
    if isinstance(node, nodes.Items):
        items: list[Any] = []
        for item, is_optional in node.items:
            append_item(items, item.constant, is_optional)
        return items
    if isinstance(node, nodes.Entries):
        entries: dict[Any, Any] = {}
        for key, value, is_optional in node.entries:
            set_entry(entries, to_key(key.constant), value.constant, is_optional)
        return entries
    return NOT_CONSTANT
