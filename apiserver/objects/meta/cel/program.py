"""Compiles CEL expressions to programs, and evaluates them within cost limits.

Upstream: cel-go's cel.Program.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from apiserver.objects.meta.cel.checker import Checker, Structs
from apiserver.objects.meta.cel.constants import fold_constants
from apiserver.objects.meta.cel.errors import CostError, EvaluationError, InstantiationError, join_errors
from apiserver.objects.meta.cel.evaluator import Function
from apiserver.objects.meta.cel.functions import functions
from apiserver.objects.meta.cel.literals import check_literals
from apiserver.objects.meta.cel.nodes import Expr
from apiserver.objects.meta.cel.parser import BIND, parse, recursion_limit_error
from apiserver.objects.meta.cel.types import CelType
from apiserver.objects.meta.cel.values import Evaluation
from apiserver.objects.meta.offloading import AbandonedError, current_call
from apiserver.objects.meta.structural.patterns import PatternError

MAX_CALL_COST = 1_000_000
"""The limit for one evaluation; Kubernetes' PerCallLimit."""
MAX_TOTAL_COST = 10_000_000
"""The limit for all expressions on one object; Kubernetes' RuntimeCELCostBudget."""
WORK_FACTOR = 10
MAX_WORK = 20_000_000
"""Work that Kubernetes does not count is limited to WORK_FACTOR times the cost budget, and to MAX_WORK.

An expression that exceeds this limit is cancelled like one that exceeds its cost limit. The factor leaves room for
expressions that Kubernetes accepts; the cap bounds how long one object can occupy a thread.
"""


class Budget:
    """The cost budget for all expressions on one object. `left` is negative once the budget is exceeded.

    It belongs to the offloaded call in which it is created, and its evaluations end when that call is abandoned.
    """

    __slots__ = ("call", "left", "work_left")

    def __init__(self, left: int = MAX_TOTAL_COST, max_work: int = MAX_WORK) -> None:
        self.call = current_call()
        self.left = left
        self.work_left: float = min(left * WORK_FACTOR, max_work)


class Program:
    """A compiled expression. `type` is its result type."""

    __slots__ = ("_function", "source", "type")

    def __init__(self, source: str, node: Expr, variables: Mapping[str, CelType]) -> None:
        names = frozenset(variables)
        fold_constants(node, names)
        self.source = source
        self.type = node.type
        self._function = Function(node, names)

    def evaluate(self, data: dict[str, Any], budget: Budget) -> Any:
        """Evaluates the program with the variables in `data`.

        Raises EvaluationError, CostError above a cost limit, or AbandonedError.
        """
        if budget.call.is_abandoned:
            raise AbandonedError
        if budget.left < 0:
            raise CostError
        allowed, work = min(MAX_CALL_COST, budget.left), budget.work_left
        run = Evaluation(allowed, work, budget.call)
        try:
            return self._function.call(run, data)
        except RecursionError:
            raise EvaluationError("expression recursion limit exceeded") from None
        finally:
            budget.left -= allowed - run.left
            budget.work_left -= work - run.work_left
            if run.left < 0:
                raise CostError


def all_true(programs: Iterable[Program], data: dict[str, Any], budget: Budget) -> bool:
    """Returns whether all programs evaluate to true, and together stay within the cost limit of one.

    This is faster than evaluating each. The budget is charged only if the result is true, so that the caller can
    otherwise evaluate the programs one by one.
    """
    if budget.call.is_abandoned:
        raise AbandonedError
    allowed = budget.left if budget.left < MAX_CALL_COST else MAX_CALL_COST
    run = Evaluation(allowed, budget.work_left, budget.call)
    try:
        for program in programs:
            if program._function.call(run, data) is not True or run.left < 0:
                return False
            if run.patterns:
                run.patterns.clear()
    except CostError, EvaluationError, RecursionError:
        return False
    budget.left -= allowed - run.left
    budget.work_left = run.work_left
    return True


def _no_structs(name: str) -> None:
    return None


def check_types(source: str, variables: Mapping[str, CelType], structs: Structs = _no_structs) -> Expr:
    """Parses and type-checks an expression. BIND among the variables enables `cel.bind`. Raises CompileError."""
    node = parse(source, allow_bind=BIND in variables)
    try:
        problems = Checker(functions(), variables, structs).run(node) or check_literals(node)
    except RecursionError:
        raise recursion_limit_error(source) from None
    if problems:
        raise join_errors(problems, source)
    return node


def compile_expression(source: str, variables: Mapping[str, CelType], structs: Structs = _no_structs) -> Program:
    """Compiles an expression. `variables` maps names to types, and `structs` resolves `Name{…}`. Raises CompileError."""
    return build_program(source, check_types(source, variables, structs), variables)


def build_program(source: str, node: Expr, variables: Mapping[str, CelType]) -> Program:
    """Builds the program for a tree from `check_types`. Raises CompileError."""
    try:
        return Program(source, node, variables)
    except (EvaluationError, PatternError) as error:
        raise InstantiationError(str(error)) from None
    except RecursionError:
        raise recursion_limit_error(source) from None
