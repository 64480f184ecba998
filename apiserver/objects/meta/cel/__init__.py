"""The Common Expression Language (CEL), with the functions, types and limits of Kubernetes.

    program = compile_expression("self.size() < 3", {"self": parse_type("list(int)")})
    program.evaluate({"self": [1, 2]}, Budget())

parser      source → syntax tree (nodes)
checker     finds the type of each node, and the overloads of each call
inference   decides which types are assignable, and binds type variables
literals    validates literal lists, maps, patterns, times and format strings
constants   evaluates constant subexpressions
evaluator   syntax tree → a Python function, written with source; it uses runtime and calls
estimator   estimates the worst-case cost of an expression; call_costs has the rule for each function
functions/  the functions that expressions can call

Further modules:

call_costs  the estimated cost of each CEL function, and the size of its result
calls       dispatches calls of CEL functions and operators
errors      compile errors and evaluation errors of CEL expressions
nodes       the abstract syntax tree (AST) of a CEL expression
program     compiles CEL expressions to programs, and evaluates them within cost limits
runtime     runtime helpers for compiled CEL expressions
types       CEL's types
values      CEL runtime values with no JSON equivalent, and CEL equality

docs/decisions/0025-own-cel-evaluator.md explains why we do not use an existing CEL library.

Upstream: cel-go, and apiserver/pkg/cel.
"""

from apiserver.objects.meta.cel.errors import CompileError, CostError, EvaluationError, InstantiationError
from apiserver.objects.meta.cel.estimator import estimate_cost, find_size
from apiserver.objects.meta.cel.functions.authorization import CelAuthorizer, CheckResult, ResourceCheck
from apiserver.objects.meta.cel.functions.quantities import Quantity, Semver
from apiserver.objects.meta.cel.functions.times import (
    format_cel_duration,
    format_timestamp,
    parse_timestamp,
)
from apiserver.objects.meta.cel.nodes import find_names
from apiserver.objects.meta.cel.parser import BIND
from apiserver.objects.meta.cel.program import Budget, Program, all_true, build_program, check_types, compile_expression
from apiserver.objects.meta.cel.types import (
    ANY,
    DYN,
    LIST,
    MAP,
    OPTIONAL,
    CelType,
    StructType,
    escape_keyword,
    parse_type,
)
from apiserver.objects.meta.cel.values import NONE, Duration, Optional, Timestamp, class_type
