"""Evaluates the CEL validation rules of custom resources (x-kubernetes-validations).

`self` is the value that the rule belongs to. Rules that use `oldSelf` (transition rules) are evaluated only on updates,
or, with optionalOldSelf, always. If another rule is violated by a value that did not change, that is only a warning
(ratcheting).

Upstream: apiextensions-apiserver/pkg/apiserver/schema/cel.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from apiserver.errors import Cause
from apiserver.objects.kinds.custom.cel_types import has_type, type_of, typed_properties
from apiserver.objects.kinds.custom.cel_values import to_cel
from apiserver.objects.kinds.custom.validation_rule import ValidationRule
from apiserver.objects.meta import (
    RATCHETED,
    Object,
    at,
    child,
    duplicate,
    forbidden,
    invalid,
    invalid_without_value,
    missing,
    sorted_json,
)
from apiserver.objects.meta.cel import (
    DYN,
    NONE,
    Budget,
    CostError,
    EvaluationError,
    Optional,
)
from apiserver.objects.meta.cel.functions.strings import trim
from apiserver.objects.meta.codec import go_quote
from apiserver.objects.meta.structural import Schema, has_rules, is_unchanged, old_items, same

_ROOT = "<nil>"
"""The path of the whole resource in errors."""
_NO_BUDGET = "failed due to running out of cost budget, no further validation rules will be run"
_TOO_EXPENSIVE = "no further validation rules will be run due to call cost exceeds limit for"
MAX_MESSAGE_BYTES = 5_120
MAX_KNOWN_VALID = 10_000
"""How many valid resources a schema remembers. Then it forgets all, and their next updates evaluate every rule."""


class _Variables(dict[str, Any]):
    """The variables `self` and `oldSelf`, which are converted when they are first read."""

    __slots__ = ("_is_optional", "_is_whole", "_old", "schema", "value")

    def __init__(self, value: Any, old: Any, schema: Schema, is_whole: bool, *, is_optional: bool = False) -> None:
        self.value = value
        self.schema = schema
        self._old = old
        self._is_whole = is_whole
        self._is_optional = is_optional

    def with_optional_old(self) -> _Variables:
        return _Variables(self.value, self._old, self.schema, self._is_whole, is_optional=True)

    def __missing__(self, name: str) -> Any:
        raw, is_optional = (self.value, False) if name == "self" else (self._old, self._is_optional)
        if raw is None:
            if is_optional:
                return NONE
            raise KeyError(name)
        value = to_cel(raw, self.schema, is_whole=self._is_whole)
        value = self[name] = Optional(value) if is_optional else value
        return value


class _Change(NamedTuple):
    """The nearest value that has an old value, by which errors are ratcheted.

    `is_old_valid` means that the old resource is known to pass all rules, so that unchanged values can be skipped.
    `ratchets` is false for defaults.
    """

    value: Any
    old: Any
    schema: Schema
    is_old_valid: bool
    ratchets: bool = True


def _fingerprint(obj: Object) -> int:
    """Returns a hash of all that rules can read of a resource."""
    return hash(sorted_json({**obj, "metadata": obj.get("metadata", {}).get("name")}))


class Expressions:
    """The compiled rules of a schema and of its nested schemas."""

    def __init__(self, schema: Schema, rules: list[ValidationRule], nested: dict[str, Expressions]) -> None:
        self.is_quick: bool = all(rule.is_quick for rule in rules) and all(each.is_quick for each in nested.values())
        self._schema = schema
        self._rules = rules
        self._uses_old = any(rule.uses_old for rule in rules)
        self._nested = nested  # by property; "{}" for every value of a map, "[]" for every item of a list
        self._valid: set[int] = set()  # the fingerprints of resources that passed all rules

    def validate(self, obj: Object, old: Object | None) -> list[Cause]:
        """Evaluates the rules for a resource. `old` is the stored object, or None on create."""
        is_old_valid = old is not None and _fingerprint(old) in self._valid
        causes = self._validate(obj, old, "", Budget(), _Change(obj, old, self._schema, is_old_valid), is_whole=True)
        if not causes:
            if len(self._valid) >= MAX_KNOWN_VALID:
                self._valid.clear()
            self._valid.add(_fingerprint(obj))
        return causes

    def validate_default(self, value: Any, path: str) -> list[Cause]:
        """Evaluates the rules for a default, as for an update that keeps it, and then as for a create."""
        change = _Change(value, None, self._schema, is_old_valid=False, ratchets=False)
        return self._validate(value, value, path, Budget(), change) or self._validate(
            value, None, path, Budget(), change
        )

    def _validate(
        self, value: Any, old: Any, path: str, budget: Budget, change: _Change, *, is_whole: bool = False
    ) -> list[Cause]:
        """Evaluates the rules for a value. `old` is its previous value, or None. Missing values are skipped."""
        if value is None or (not self._rules and not self._nested) or budget.left < 0:
            return []
        nested, schema = self._nested, self._schema
        if old is not None:
            change = _Change(value, old, schema, change.is_old_valid, change.ratchets)
        is_valid = change.is_old_valid and old is not None and same(value, old)
        causes = self._evaluate(value, old, path, budget, change, is_whole, is_valid)
        if isinstance(value, dict):
            former = old if isinstance(old, dict) else {}
            for key, inner in value.items():
                found = nested.get(key) if key in schema.properties else nested.get("{}")
                if found is not None:
                    where = child(path, key) if key in schema.properties else at(path, key)
                    causes += found._validate(inner, former.get(key), where, budget, change)
        elif isinstance(value, list) and "[]" in nested:
            for index, (item, before) in enumerate(zip(value, old_items(value, old, schema), strict=True)):
                if before is not None or not is_valid:
                    causes += nested["[]"]._validate(item, before, at(path, index), budget, change)
        return causes

    def _evaluate(
        self, value: Any, old: Any, path: str, budget: Budget, change: _Change, is_whole: bool, is_valid: bool
    ) -> list[Cause]:
        """Evaluates the rules of this schema. `is_valid` means that the value has passed them before."""
        causes = []
        data: _Variables | None = None
        for rule in self._rules:
            if rule.uses_old and old is None and not rule.is_optional:
                continue
            if is_valid and not rule.uses_old:
                continue
            if data is None:
                data = _Variables(value, old if self._uses_old else None, self._schema, is_whole)
            cause = _evaluate_rule(rule, data, path, budget, change)
            if cause is not None:
                causes.append(cause)
            if budget.left < 0:
                break
        return causes


def compile_rules(schema: Schema, *, is_whole: bool = True, typed: Schema | None = None) -> Expressions:
    """Compiles the rules of a schema. A rule that fails to compile rejects every value.

    Like Kubernetes, it ignores all rules below a property without a CEL type, and below metadata except for those of the names.

    Args:
        schema: The schema with the rules.
        is_whole: Whether the schema is a resource root.
        typed: The schema that gives `self` its type, if that is another one; see `typed_properties`.
    """
    typed = typed or schema
    visible = typed_properties(typed, is_whole=is_whole)
    nested = {
        name: compile_rules(inner, is_whole=False, typed=visible[name])
        for name, inner in schema.properties.items()
        if has_rules(inner) and name in visible and has_type(visible[name])
    }
    for name, inner in (("{}", schema.additional), ("[]", schema.items)):
        if inner is not None and has_rules(inner):
            nested[name] = compile_rules(inner, is_whole=False)
    self_type = (type_of(typed, is_whole=is_whole) if schema.rules else None) or DYN
    return Expressions(typed, [ValidationRule(source, schema, self_type) for source in schema.rules], nested)


def _evaluate_rule(rule: ValidationRule, data: _Variables, path: str, budget: Budget, change: _Change) -> Cause | None:
    """Evaluates a rule. Returns None if it holds, and otherwise the cause. Evaluation errors are never ratcheted."""
    program = rule.condition.program
    if program is None:
        return invalid(path or _ROOT, data.schema.type, f"rule compile error: {rule.condition.error}")
    try:
        if program.evaluate(data.with_optional_old() if rule.is_optional else data, budget) is True:
            return None
    except (CostError, EvaluationError) as error:
        return invalid(path or _ROOT, data.schema.type, _describe_error(error, rule, budget))
    cause = _violation(rule, data, (child(path, rule.field_path) if rule.field_path else path) or _ROOT, budget)
    is_ratcheted = change.ratchets and not rule.uses_old and is_unchanged(change.value, change.old, change.schema)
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
    """Returns the cause for a rule that does not hold. It shows the value if that is a scalar."""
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
    is_scalar = data.schema.type not in ("object", "array")
    if rule.reason == "FieldValueDuplicate":
        return duplicate(path, data.value) if is_scalar else Cause("FieldValueDuplicate", "Duplicate value", path)
    return invalid(path, data.value, message) if is_scalar else invalid_without_value(path, message)


def _message(rule: ValidationRule, data: _Variables, budget: Budget) -> str:
    """Returns the value of messageExpression, or "" if there is none or it is invalid. Raises CostError.

    As in validateExpressions, `oldSelf` is never an optional here, although optionalOldSelf gives it that type.
    """
    if rule.message_expression.program is None:
        return ""
    try:
        message = rule.message_expression.program.evaluate(data, budget)
    except EvaluationError:
        return ""
    message = trim(message) if isinstance(message, str) else ""
    return message if "\n" not in message and len(message.encode()) <= MAX_MESSAGE_BYTES else ""
