"""Compiles one CEL validation rule of a CRD (an item of x-kubernetes-validations).

Upstream: apiextensions-apiserver/pkg/apiserver/schema/cel/compilation.go.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import NamedTuple

from apiserver.objects.meta import Object
from apiserver.objects.meta.cel import (
    OPTIONAL,
    CelType,
    CompileError,
    InstantiationError,
    Program,
    build_program,
    check_types,
    estimate_cost,
    find_names,
    find_size,
)
from apiserver.objects.meta.structural import Schema, resolve_field_path


class Compiled(NamedTuple):
    """A compiled expression: its program and its estimated cost for one value, or else its error."""

    program: Program | None = None
    cost: int = 0
    error: str = ""
    uses_old: bool = False


class _Errors(NamedTuple):
    """The required result type of an expression, and the message for each stage of its compilation."""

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

    def __init__(self, source: Object, schema: Schema, self_type: CelType) -> None:
        """Compiles a rule of `schema`. `self_type` is the CEL type of the variable `self`."""
        self.expression: str = (source.get("rule") or "").strip()
        self.message: str = (source.get("message") or "").strip()
        self.reason: str = source.get("reason") or "FieldValueInvalid"
        self.is_optional = bool(source.get("optionalOldSelf"))
        self.field_path = ""
        with suppress(ValueError):  # reported when the CRD is validated
            self.field_path = resolve_field_path(source.get("fieldPath") or "", schema).shown
        variables = {"self": self_type, "oldSelf": CelType(OPTIONAL, self_type) if self.is_optional else self_type}
        self.condition = _compile(source.get("rule") or "", variables, _RULE_ERRORS)
        self.uses_old = self.condition.uses_old
        message = "" if self.condition.error else source.get("messageExpression") or ""
        self.message_expression = _compile(message, variables, _MESSAGE_ERRORS)

    @property
    def label(self) -> str:
        """The text by which errors refer to the rule."""
        return self.message or self.expression


def _compile(expression: str, variables: dict[str, CelType], errors: _Errors) -> Compiled:
    """Compiles an expression (compileRule). Its type must be exactly the wanted one; dyn is not accepted."""
    if not expression.strip():
        return Compiled()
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
