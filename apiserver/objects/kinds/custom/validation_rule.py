"""Compiles the CEL validation rules of one schema in a CRD (x-kubernetes-validations).

Upstream: apiextensions-apiserver/pkg/apiserver/schema/cel/compilation.go.
"""

from __future__ import annotations

import re
from collections.abc import Hashable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from apiserver.features import current_features
from apiserver.objects.kinds.custom.cel_types import type_of
from apiserver.objects.meta import Object, SizedCache
from apiserver.objects.meta.cel import (
    DYN,
    OPTIONAL,
    CelType,
    CompileError,
    InstantiationError,
    Program,
    StructType,
    build_program,
    check_types,
    estimate_cost,
    find_names,
    find_size,
)
from apiserver.objects.meta.structural import Schema, resolve_field_path

COMPILED_BYTES = 8192
"""The typical memory usage of a compiled expression, which determines the cache size."""

_WORD = re.compile(r"\w+", re.ASCII)
_cache: SizedCache[Compiled] = SizedCache()


class Compiled(NamedTuple):
    """A compiled expression: its program and its estimated cost for one value, or else its error."""

    program: Program | None = None
    cost: int = 0
    error: str = ""
    uses_old: bool = False


class _Errors(NamedTuple):
    """The required result type of an expression, and the error message for each stage of its compilation."""

    wanted: str
    compilation: str
    result: str
    instantiation: str


_RULE_ERRORS = _Errors(
    "bool", "compilation failed", "cel expression must evaluate to a bool", "program instantiation failed"
)
_MESSAGE_ERRORS = _Errors(
    "string",
    "messageExpression compilation failed",
    "messageExpression must evaluate to a string",
    "messageExpression instantiation failed",
)


class ValidationRule:
    """A compiled validation rule.

    Attributes:
        condition: The field `rule`.
        message_expression: The field `messageExpression`. It is compiled only if the condition is valid.
        field_path: Where violations are reported, relative to the value.
        is_optional: The field `optionalOldSelf`.
        uses_old: Whether this is a transition rule.
    """

    __slots__ = (
        "condition",
        "expression",
        "field_path",
        "is_optional",
        "message",
        "message_expression",
        "reason",
        "uses_old",
    )

    def __init__(self, source: Object, schema: Schema, typed: Schema, *, is_resource: bool) -> None:
        """Compiles a rule of `schema`. `typed` gives `self` its type, and `is_resource` is whether it is a resource root."""
        self.expression: str = (source.get("rule") or "").strip()
        self.message: str = (source.get("message") or "").strip()
        self.reason: str = source.get("reason") or "FieldValueInvalid"
        self.is_optional = bool(source.get("optionalOldSelf"))
        self.field_path = ""
        with suppress(ValueError):  # reported when the CRD is validated
            self.field_path = resolve_field_path(source.get("fieldPath") or "", schema).shown
        compile_cached = partial(_compile_cached, typed=typed, is_resource=is_resource, is_optional=self.is_optional)
        self.condition = compile_cached(source.get("rule") or "", _RULE_ERRORS)
        self.uses_old = self.condition.uses_old
        message = "" if self.condition.error else source.get("messageExpression") or ""
        self.message_expression = compile_cached(message, _MESSAGE_ERRORS)

    @property
    def label(self) -> str:
        """The text by which errors refer to the rule."""
        return self.message or self.expression


def _compile_cached(
    expression: str, errors: _Errors, *, typed: Schema, is_resource: bool, is_optional: bool
) -> Compiled:
    """Compiles an expression, or returns the cached result.

    A rule is needed to validate the CRD, its defaults and its objects, and CRDs repeat rules in similar schemas. The result
    depends only on the fields that the expression names, so the type of `self` has no others.
    """
    if not expression.strip():
        return Compiled()
    self_type = type_of(typed, is_resource=is_resource, only=set(_WORD.findall(expression))) or DYN
    key = expression, errors, is_optional, _structure(self_type), current_features()
    compiled = _cache.get(key)
    if compiled is None:
        variables = {"self": self_type, "oldSelf": CelType(OPTIONAL, self_type) if is_optional else self_type}
        compiled = _compile(expression, variables, errors)
        _cache.add(key, compiled, COMPILED_BYTES + len(expression))
    return compiled


def _structure(type_: CelType) -> Hashable:
    """Returns the full structure of a type, including the sizes and fields that `==` on types ignores."""
    if isinstance(type_, StructType):
        return type_.name, *((name, _structure(field)) for name, field in (type_.fields or {}).items())
    return type_.name, type_.size, *map(_structure, type_.parameters)


def _compile(expression: str, variables: dict[str, CelType], errors: _Errors) -> Compiled:
    """Compiles an expression (upstream: compileRule). Its type must be exactly `errors.wanted`; dyn is rejected."""
    try:
        node = check_types(expression, variables)
        if node.type.name != errors.wanted:
            return Compiled(error=errors.result)
        uses_old = "oldSelf" in find_names(node)
        program = build_program(expression, node, variables)
        cost = estimate_cost(node, partial(find_size, variables["self"]))
    except InstantiationError as error:
        return Compiled(error=f"{errors.instantiation}: {error}", uses_old=uses_old)
    except CompileError as error:
        return Compiled(error=f"{errors.compilation}: {error}")
    except RecursionError:
        return Compiled(error=f"{errors.compilation}: expression recursion limit exceeded")
    return Compiled(program, cost, uses_old=uses_old)
