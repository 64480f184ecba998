"""Compiles CEL expressions to programs, and evaluates them within cost limits.

Upstream: cel-go's cel.Program.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from apiserver.objects.meta.cel.checker import Checker, Structs
from apiserver.objects.meta.cel.errors import CompileError, CostError, EvaluationError, join_errors
from apiserver.objects.meta.cel.evaluator import Builder
from apiserver.objects.meta.cel.functions import functions
from apiserver.objects.meta.cel.literals import check_constants, check_literals
from apiserver.objects.meta.cel.nodes import Expr, find_names
from apiserver.objects.meta.cel.parser import BIND, MAX_DEPTH, parse
from apiserver.objects.meta.cel.types import CelType
from apiserver.objects.meta.cel.values import Evaluation

MAX_CALL_COST = 1_000_000
"""The limit for one evaluation; Kubernetes' PerCallLimit."""
MAX_TOTAL_COST = 10_000_000
"""The limit for all expressions on one object; Kubernetes' RuntimeCELCostBudget."""
MAX_QUICK = 1_000
"""Maximum length of an expression that `is_quick`, in characters."""

_SLOW = re.compile(r"\b(distinct|sets|findAll)\b")
"""Functions whose time can grow with the square of the data."""


class Budget:
    """The cost budget for all expressions on one object. `left` is negative once the budget is exceeded."""

    __slots__ = ("left",)

    def __init__(self, left: int = MAX_TOTAL_COST) -> None:
        self.left = left


class Program:
    """A compiled expression. `type` is its result type, and `names` has the variables that it uses."""

    __slots__ = ("_run", "_slots", "names", "source", "type")

    def __init__(self, source: str, node: Expr, variables: Mapping[str, CelType]) -> None:
        builder = Builder(variables)
        self.source = source
        self.type = node.type
        self.names = find_names(node)
        self._run = builder.build(node)
        self._slots = builder.slots

    @property
    def is_quick(self) -> bool:
        """Whether evaluation takes at most a few milliseconds: the expression is short, without macros or slow functions."""
        return not self._slots and len(self.source) <= MAX_QUICK and not _SLOW.search(self.source)

    def evaluate(self, data: dict[str, Any], budget: Budget) -> Any:
        """Evaluates the program with the variables in `data`. Raises EvaluationError, or CostError above a cost limit."""
        if budget.left < 0:
            raise CostError
        allowed = min(MAX_CALL_COST, budget.left)
        run = Evaluation(data, self._slots, allowed)
        try:
            return self._run(run)
        except RecursionError:
            raise EvaluationError("expression recursion limit exceeded") from None
        finally:
            budget.left -= allowed - run.left


def _no_structs(name: str) -> None:
    return None


def check_types(source: str, variables: Mapping[str, CelType], structs: Structs = _no_structs) -> Expr:
    """Parses and type-checks an expression. BIND among the variables enables `cel.bind`. Raises CompileError."""
    node = parse(source, binds=BIND in variables)
    try:
        problems = Checker(functions(), variables, structs).run(node) or check_literals(node)
    except RecursionError:
        raise _too_deep(source) from None
    if problems:
        raise join_errors(problems, source)
    return node


def _too_deep(source: str) -> CompileError:
    return CompileError(f"expression recursion limit exceeded: {MAX_DEPTH}", source, 0)


def compile_expression(source: str, variables: Mapping[str, CelType], structs: Structs = _no_structs) -> Program:
    """Compiles an expression. `variables` maps names to types, and `structs` resolves `Name{…}`. Raises CompileError."""
    return build_program(source, check_types(source, variables, structs), variables)


def build_program(source: str, node: Expr, variables: Mapping[str, CelType]) -> Program:
    """Builds the program for a tree from `check_types`. Raises CompileError."""
    try:
        check_constants(node)
        return Program(source, node, variables)
    except RecursionError:
        raise _too_deep(source) from None
