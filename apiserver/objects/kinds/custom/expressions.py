"""Evaluates the CEL validation rules of custom resources (x-kubernetes-validations).

`self` is the value that the rule belongs to. Rules that use `oldSelf` (transition rules) are evaluated only on updates,
unless they set optionalOldSelf. If an unchanged value violates a rule that is not a transition rule, the violation is
only a warning (ratcheting).

Values that have passed their rules are cached with their evaluation cost. The unchanged fields of an update, and values
that many objects have in common, are thus charged to the cost budget but not evaluated again.

Upstream: apiextensions-apiserver/pkg/apiserver/schema/cel.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from apiserver.errors import Cause
from apiserver.features import is_enabled
from apiserver.objects.kinds.custom.cel_types import has_type, typed_properties
from apiserver.objects.kinds.custom.cel_values import to_cel
from apiserver.objects.kinds.custom.validation_rule import ValidationRule
from apiserver.objects.meta import (
    RATCHETED,
    Object,
    SizedCache,
    TooSlowError,
    at,
    child,
    current_call,
    duplicate,
    forbidden,
    invalid,
    invalid_without_value,
    missing,
    sorted_json,
)
from apiserver.objects.meta.cel import (
    NONE,
    Budget,
    CostError,
    EvaluationError,
    Optional,
    Program,
    all_true,
)
from apiserver.objects.meta.cel.functions.strings import trim_space
from apiserver.objects.meta.cel.values import Invalid
from apiserver.objects.meta.codec import go_quote
from apiserver.objects.meta.structural import Schema, is_unchanged, old_items

_ROOT = "<nil>"
"""The path of the whole resource in errors."""
_NO_BUDGET = "failed due to running out of cost budget, no further validation rules will be run"
_TOO_EXPENSIVE = "no further validation rules will be run due to call cost exceeds limit for"
_NO_TYPE = "rule compiler initialization error: failed to convert to declType for CEL validation rules"
MAX_MESSAGE_BYTES = 5_120
"""Upstream's MaxEvaluatedMessageExpressionSizeBytes. The static message replaces a longer one."""
QUICK_COST = 10_000
"""The CEL cost that takes a few milliseconds to evaluate. Rules that cost more are evaluated in a thread."""


class _Variables(dict[str, Any]):
    """The variables `self` and `oldSelf`, which are converted when they are first read."""

    __slots__ = ("_is_optional", "_is_resource", "_old", "schema", "value")

    def __init__(self, value: Any, old: Any, schema: Schema, is_resource: bool, *, is_optional: bool = False) -> None:
        self.value = value
        self.schema = schema
        self._old = old
        self._is_resource = is_resource
        self._is_optional = is_optional

    def with_optional_old(self) -> _Variables:
        return _Variables(self.value, self._old, self.schema, self._is_resource, is_optional=True)

    def __missing__(self, name: str) -> Any:
        raw, is_optional = (self.value, False) if name == "self" else (self._old, self._is_optional)
        if raw is None:
            if is_optional:
                return NONE
            raise KeyError(name)
        if is_optional and isinstance(raw, dict | list) and not is_enabled("CelOptionalsKeepSchema"):
            return Optional(raw)
        try:
            value = to_cel(raw, self.schema, is_resource=self._is_resource)
        except EvaluationError as error:
            if not is_optional:
                raise
            value = Invalid(str(error))  # `oldSelf.hasValue()` is still true
        value = self[name] = Optional(value) if is_optional else value
        return value


@dataclass(frozen=True, slots=True)
class _Run:
    """The state of one validation.

    Attributes:
        passed: The costs of the values that are known to be valid, by their Expressions and their JSON.
        ratchets: Whether violations in unchanged values are only warnings. It is false for defaults.
    """

    budget: Budget
    passed: SizedCache[int]
    ratchets: bool = True


_Change = tuple[Any, Any, Schema]
"""(value, old value, schema) of the nearest enclosing value that has an old value.

Errors are ratcheted if the value equals the old value.
"""


_Path = str | tuple["_Path", Callable[[str, Any], str], str | int]
"""A field path, or (parent, `child` or `at`, key). Most values are valid, so their paths are never formatted."""


def _format_path(path: _Path) -> str:
    if isinstance(path, str):
        return path
    parent, join, key = path
    return join(_format_path(parent), key)


class Expressions:
    """The rules of a schema and of its nested schemas. They are compiled when a value first needs them.

    Args:
        schema: The schema with the rules.
        typed: The schema that gives `self` its type.
        nested: The rules of nested schemas by property; "{}" for every value of a map, "[]" for every item of a list.
        is_resource: Whether the schema is a resource root.
    """

    def __init__(self, schema: Schema, typed: Schema, nested: dict[str, Expressions], *, is_resource: bool) -> None:
        self._declared = schema
        self._schema = typed
        self._nested = nested
        self._is_resource = is_resource
        self._passed: SizedCache[int] = SizedCache()
        self._is_cached = bool(schema.rules)
        for inner in nested.values():
            inner._is_cached |= is_resource  # one lookup then skips an unchanged spec
        self._may_read_old: bool = any("oldSelf" in (rule.get("rule") or "") for rule in schema.rules) or any(
            inner._may_read_old for inner in nested.values()
        )

    @cached_property
    def _rules(self) -> list[ValidationRule]:
        declared = self._declared
        return [
            ValidationRule(source, declared, self._schema, is_resource=self._is_resource) for source in declared.rules
        ]

    @cached_property
    def _uses_old(self) -> bool:
        return any(rule.uses_old for rule in self._rules)

    @cached_property
    def _programs(self) -> dict[bool, list[Program]]:
        """The programs that apply without (False) and with (True) an old value. Empty if `all_true` cannot run them."""
        programs = [(rule.condition.program, rule) for rule in self._rules if rule.condition.program]
        if len(programs) < len(self._rules) or any(rule.is_optional for rule in self._rules):
            return {}
        return {
            has_old: [program for program, rule in programs if has_old or not rule.uses_old]
            for has_old in (False, True)
        }

    def validate(self, obj: Object, old: Object | None) -> list[Cause]:
        """Evaluates the rules for a resource. `old` is the stored object, or None on create.

        Raises TooSlowError in a tentative call whose rules cost more than QUICK_COST.
        """
        return self._validate_root(obj, old, "", self._passed, ratchets=True)

    def validate_default(self, value: Any, path: str) -> list[Cause]:
        """Evaluates the rules for a default value: first as an update that leaves it unchanged, then as a create.

        Raises TooSlowError like `validate`.
        """
        causes = self._validate_root(value, value, path, SizedCache(), ratchets=False)
        return causes or self._validate_root(value, None, path, SizedCache(), ratchets=False)

    def _validate_root(
        self, value: Any, old: Any, path: str, passed: SizedCache[int], *, ratchets: bool
    ) -> list[Cause]:
        """Evaluates the rules with a new budget. All defaults of a CRD share the QUICK_COST of one tentative call."""
        call = current_call()
        budget = Budget(QUICK_COST - call.spent, QUICK_COST) if call.is_tentative else Budget()
        causes = self._validate(value, old, path, _Run(budget, passed, ratchets), (value, old, self._schema))
        if call.is_tentative:
            if budget.left < 0:
                raise TooSlowError
            call.spent = QUICK_COST - budget.left
        return causes

    def _validate_once(self, value: Any, old: Any, path: _Path, run: _Run, change: _Change) -> list[Cause]:
        """Works like `_validate`, but a value that has passed before is only charged its cached cost.

        Skips missing values.
        """
        budget = run.budget
        before = budget.left
        if value is None or before < 0:
            return []
        if not self._is_cached:
            return self._validate(value, old, path, run, change)
        text = sorted_json((value, old) if self._may_read_old else value)
        cost = run.passed.get((self, text))
        if cost is not None and cost <= before:
            budget.left -= cost
            return []
        causes = self._validate(value, old, path, run, change)
        if not causes:
            run.passed.add((self, text), before - budget.left, len(text))
        return causes

    def _validate(self, value: Any, old: Any, path: _Path, run: _Run, change: _Change) -> list[Cause]:
        """Evaluates the rules for a value and its nested values. `old` is the previous value, or None."""
        nested, schema = self._nested, self._schema
        if old is not None:
            change = value, old, schema
        causes = self._evaluate(value, old, path, run, change) if self._rules else []
        if not nested:
            return causes
        if type(value) is dict:
            has_old, is_map = type(old) is dict, "{}" in nested
            where: _Path
            for key in value:
                if key in nested and key in schema.properties:
                    inner, where = nested[key], (path, child, key)
                elif is_map and key not in schema.properties:
                    inner, where = nested["{}"], (path, at, key)
                else:
                    continue
                causes += inner._validate_once(value[key], old.get(key) if has_old else None, where, run, change)
        elif type(value) is list and "[]" in nested:
            for index, before in enumerate(old_items(value, old, schema)):
                causes += nested["[]"]._validate_once(value[index], before, (path, at, index), run, change)
        return causes

    def _evaluate(self, value: Any, old: Any, path: _Path, run: _Run, change: _Change) -> list[Cause]:
        """Evaluates the rules of this schema."""
        # Only defaults are checked before the CRD is known to be valid.
        if not run.ratchets and not has_type(self._schema):
            return [invalid(_format_path(path), self._schema.type, _NO_TYPE)]
        data = _Variables(value, old if self._uses_old else None, self._schema, self._is_resource)
        if self._programs and all_true(self._programs[old is not None], data, run.budget):
            return []
        causes, where = [], _format_path(path)
        for rule in self._rules:
            if rule.uses_old and old is None and not rule.is_optional:
                continue
            cause = _evaluate_rule(rule, data, where, run, change)
            if cause is not None:
                causes.append(cause)
                if run.budget.left < 0:
                    break
        return causes


def compile_rules(schema: Schema, *, is_resource: bool = True, typed: Schema | None = None) -> Expressions:
    """Compiles the rules of a schema. A rule that fails to compile rejects every value.

    As in Kubernetes, rules below a property without a CEL type are ignored. So are rules below metadata, except those
    of name and generateName.

    Args:
        schema: The schema with the rules.
        is_resource: Whether the schema is a resource root.
        typed: The schema that gives `self` its type, if it differs from `schema`; see `typed_properties`.
    """
    typed = typed or schema
    visible = typed_properties(typed, is_resource=is_resource)
    nested = {
        name: compile_rules(inner, is_resource=False, typed=visible[name])
        for name, inner in schema.properties.items()
        if inner.holds_rules and name in visible and has_type(visible[name])
    }
    for name, inner in (("{}", schema.additional), ("[]", schema.items)):
        if inner is not None and inner.holds_rules:
            nested[name] = compile_rules(inner, is_resource=False)
    return Expressions(schema, typed, nested, is_resource=is_resource)


def _evaluate_rule(rule: ValidationRule, data: _Variables, path: str, run: _Run, change: _Change) -> Cause | None:
    """Evaluates a rule. Returns None if it holds, and otherwise the cause. Evaluation errors are never ratcheted."""
    program, budget = rule.condition.program, run.budget
    if program is None:
        why = rule.condition.error  # "" for an empty rule
        return invalid(path or _ROOT, data.schema.type, f"rule compile error: {why}") if why else None
    try:
        if program.evaluate(data.with_optional_old() if rule.is_optional else data, budget) is True:
            return None
    except (CostError, EvaluationError) as error:
        return invalid(path or _ROOT, data.schema.type, _describe_error(error, rule, budget))
    cause = _violation(rule, data, (child(path, rule.field_path) if rule.field_path else path) or _ROOT, budget)
    is_ratcheted = run.ratchets and not rule.uses_old and is_unchanged(*change)
    return cause._replace(reason=RATCHETED) if is_ratcheted else cause


def _describe_error(error: CostError | EvaluationError, rule: ValidationRule, budget: Budget) -> str:
    """Returns the message for a failed evaluation. A CostError exhausts the budget, so that no other rule runs."""
    if isinstance(error, CostError):
        if budget.left < 0:
            return f"validation {_NO_BUDGET}"
        budget.left = -1
        return f"'{error}': {_TOO_EXPENSIVE} rule: {rule.label}"
    if str(error).startswith("no such overload"):
        why = "call arguments did not match a supported operator, function or macro signature"
        return f"'{error}': {why} for rule: {rule.label}"
    return f"{error} evaluating rule: {rule.label}"


def _violation(rule: ValidationRule, data: _Variables, path: str, budget: Budget) -> Cause:
    """Returns the cause for a rule that does not hold. The message includes the value if it is a scalar."""
    try:
        message = _message(rule, data, budget) or rule.message or f"failed rule: {rule.label}"
    except CostError:
        assert rule.message_expression.program is not None
        why = f"{_TOO_EXPENSIVE} messageExpression: {go_quote(rule.message_expression.program.source)}"
        if budget.left < 0:
            why = f"messageExpression evaluation {_NO_BUDGET}"
        budget.left = -1
        return invalid(path, data.schema.type, why)
    if rule.reason == "FieldValueForbidden":
        return forbidden(path, message)
    if rule.reason == "FieldValueRequired":
        return missing(path, message)
    is_duplicate = rule.reason == "FieldValueDuplicate"
    if not is_enabled("RuleErrorsShowValues"):
        value = data.schema.type
    elif data.schema.type in ("object", "array"):
        return Cause(rule.reason, "Duplicate value", path) if is_duplicate else invalid_without_value(path, message)
    else:
        value = data.value
    return duplicate(path, value) if is_duplicate else invalid(path, value, message)


def _message(rule: ValidationRule, data: _Variables, budget: Budget) -> str:
    """Returns the value of messageExpression, or "" if there is none or it is invalid. Raises CostError.

    As in upstream's validateExpressions, `oldSelf` is never an optional here, although optionalOldSelf gives it that type.
    """
    if rule.message_expression.program is None:
        return ""
    try:
        message = rule.message_expression.program.evaluate(data, budget)
    except EvaluationError:
        return ""
    message = trim_space(message) if isinstance(message, str) else ""
    return message if "\n" not in message and len(message.encode()) <= MAX_MESSAGE_BYTES else ""
