"""Compiles the CEL validation rules of one schema in a CRD (x-kubernetes-validations).

Upstream: apiextensions-apiserver/pkg/apiserver/schema/cel/compilation.go.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import NamedTuple

from apiserver.objects.kinds.custom.cel_types import type_of
from apiserver.objects.meta import Object, remember, sorted_json
from apiserver.objects.meta.cel import (
    DYN,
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

MAX_CACHED_SCHEMAS = 256
"""The number of schemas whose compiled rules are cached. When it is reached, the cache is cleared."""

_cache: dict[int, list[ValidationRule]] = {}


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


def rules_of(schema: Schema, typed: Schema, *, is_whole: bool) -> list[ValidationRule]:
    """Returns the compiled rules of a schema, without those of nested ones. `typed` gives `self` its type.

    They are cached, because they are needed to validate the CRD, its defaults and its objects, and CRDs repeat subschemas.
    """
    if not schema.rules:
        return []
    fingerprint = hash((sorted_json(schema.source), typed is schema or sorted_json(typed.source), is_whole))
    rules = _cache.get(fingerprint)
    if rules is None:
        self_type = type_of(typed, is_whole=is_whole) or DYN
        rules = [ValidationRule(source, schema, self_type) for source in schema.rules]
        remember(_cache, fingerprint, rules, MAX_CACHED_SCHEMAS)
    return rules


def _compile(expression: str, variables: dict[str, CelType], errors: _Errors) -> Compiled:
    """Compiles an expression (upstream: compileRule). Its type must be exactly `errors.wanted`; dyn is rejected."""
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
