"""Evaluates the CEL validation rules of custom resources (x-kubernetes-validations).

`self` is the value that the rule belongs to. Rules that use `oldSelf` (transition rules) are evaluated only on updates,
or, with optionalOldSelf, always. If another rule is violated by a value that did not change, that is only a warning
(ratcheting).

Upstream: apiextensions-apiserver/pkg/apiserver/schema/cel.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from apiserver.errors import Cause
from apiserver.objects.kinds.custom.cel_types import type_of
from apiserver.objects.kinds.custom.cel_values import to_cel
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
    OPTIONAL,
    Budget,
    CelType,
    CompileError,
    CostError,
    EvaluationError,
    Optional,
    Program,
    compile_expression,
)
from apiserver.objects.meta.structural import Schema, field_path, has_rules, is_unchanged, old_items, same

_NO_BUDGET = "validation failed due to running out of cost budget, no further validation rules will be run"
MAX_MESSAGE = 5_120
MAX_KNOWN_VALID = 10_000
"""How many valid resources a schema remembers. Then it forgets all, and their next updates evaluate every rule."""


class ValidationRule:
    """A compiled validation rule. Its `program` is None if compilation failed."""

    __slots__ = ("fields", "is_optional", "message", "program", "reason", "message_program", "expression", "uses_old")

    def __init__(self, source: Object, self_type: CelType) -> None:
        """Compiles the rule. `self_type` is the CEL type of the variable `self`."""
        self.expression: str = source.get("rule") or ""
        self.message = (source.get("message") or "").strip()
        self.reason: str = source.get("reason") or "FieldValueInvalid"
        self.fields = field_path(source.get("fieldPath") or "") or ()
        self.is_optional = bool(source.get("optionalOldSelf"))
        self.program = _try_compile(self.expression, self_type, is_optional=self.is_optional)
        self.uses_old = self.program is not None and "oldSelf" in self.program.names
        expression = source.get("messageExpression") or ""
        self.message_program = _try_compile(expression, self_type, is_optional=self.is_optional) if expression else None

    @property
    def is_quick(self) -> bool:
        """Whether the rule is cheap to evaluate, even for large objects."""
        return all(program is None or program.is_quick for program in (self.program, self.message_program))


class _Variables(dict[str, Any]):
    """The variables `self` and `oldSelf`, which are converted when they are first read."""

    __slots__ = ("_is_optional", "_is_whole", "_old", "_schema", "_value")

    def __init__(self, value: Any, old: Any, schema: Schema, is_whole: bool, *, is_optional: bool = False) -> None:
        self._value = value
        self._old = old
        self._schema = schema
        self._is_whole = is_whole
        self._is_optional = is_optional

    def __missing__(self, name: str) -> Any:
        raw, is_optional = (self._value, False) if name == "self" else (self._old, self._is_optional)
        if raw is None:
            if is_optional:
                return NONE
            raise KeyError(name)
        value = to_cel(raw, self._schema, is_whole=self._is_whole)
        value = self[name] = Optional(value) if is_optional else value
        return value


class _Change(NamedTuple):
    """The nearest value that has an old value, by which errors are ratcheted.

    `is_old_valid` means that the old resource is known to pass all rules, so that unchanged values can be skipped.
    """

    value: Any
    old: Any
    schema: Schema
    is_old_valid: bool


def _fingerprint(obj: Object) -> int:
    """Returns a hash of all that rules can read of a resource."""
    return hash(sorted_json({**obj, "metadata": obj.get("metadata", {}).get("name")}))


class Expressions:
    """The compiled rules of a schema and of its nested schemas."""

    def __init__(self, schema: Schema, rules: list[ValidationRule], nested: dict[str, Expressions]) -> None:
        self.is_quick: bool = all(rule.is_quick for rule in rules) and all(each.is_quick for each in nested.values())
        self._schema = schema
        self._rules = rules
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

    def _validate(
        self, value: Any, old: Any, path: str, budget: Budget, change: _Change, *, is_whole: bool = False
    ) -> list[Cause]:
        """Evaluates the rules for a value. `old` is its previous value, or None. Missing values are skipped."""
        if value is None or (not self._rules and not self._nested) or budget.left < 0:
            return []
        nested, schema = self._nested, self._schema
        if old is not None:
            change = _Change(value, old, schema, change.is_old_valid)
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
        data: Object | None = None
        for rule in self._rules:
            if rule.uses_old and old is None and not rule.is_optional:
                continue
            if is_valid and not rule.uses_old:
                continue
            if data is None:
                data = _Variables(value, old, self._schema, is_whole)
            variables = _Variables(value, old, self._schema, is_whole, is_optional=True) if rule.is_optional else data
            cause = _evaluate_rule(rule, variables, self._schema.type, value, path, budget, change)
            if cause is not None:
                causes.append(cause)
            if budget.left < 0:
                break
        return causes


def compile_rules(schema: Schema, *, is_whole: bool = True) -> Expressions:
    """Compiles the rules of a schema. `is_whole` is true for a resource root.

    A rule that fails to compile rejects every value.
    """
    nested: dict[str, Expressions] = {}
    for name, inner in _children(schema):
        if has_rules(inner):
            nested[name] = compile_rules(inner, is_whole=False)
    self_type = (type_of(schema, is_whole=is_whole) if schema.rules else None) or DYN
    rules = [ValidationRule(source, self_type) for source in schema.rules]
    return Expressions(schema, rules, nested)


def _children(schema: Schema) -> list[tuple[str, Schema]]:
    found = list(schema.properties.items())
    if schema.additional is not None:
        found.append(("{}", schema.additional))
    if schema.items is not None:
        found.append(("[]", schema.items))
    return found


def rule_types(self_type: CelType, *, is_optional: bool) -> dict[str, CelType]:
    """Returns the types of a rule's variables `self` and `oldSelf`. `is_optional` is the rule's optionalOldSelf."""
    return {"self": self_type, "oldSelf": CelType(OPTIONAL, self_type) if is_optional else self_type}


def _try_compile(expression: str, self_type: CelType, *, is_optional: bool) -> Program | None:
    try:
        return compile_expression(expression, rule_types(self_type, is_optional=is_optional))
    except CompileError:
        return None


def _evaluate_rule(
    rule: ValidationRule, data: Object, type_name: str, value: Any, path: str, budget: Budget, change: _Change
) -> Cause | None:
    """Evaluates a rule. Returns None if it holds, and otherwise the cause.

    The cause of an evaluation error shows the value's type. That of a violated rule shows the value, if it is a scalar.
    """
    message = rule.message or rule.expression.strip()
    where = path or "<nil>"  # for a rule of the whole object
    if rule.program is None:
        return invalid(where, type_name, f"rule compile error: {message}")
    try:
        if rule.program.evaluate(data, budget) is True:
            return None
    except CostError as error:
        if budget.left < 0:
            return invalid(where, type_name, _NO_BUDGET)
        budget.left = -1
        why = f"'{error}': no further validation rules will be run due to call cost exceeds limit for rule: {message}"
        return invalid(where, type_name, why)
    except EvaluationError as error:
        why = f"{error} evaluating rule: {message}"
        if str(error).startswith("no such overload"):
            why = f"'{error}': call arguments did not match a supported operator, function or macro signature for rule: {message}"
        return invalid(where, type_name, why)
    message = _message(rule, data, budget) or rule.message or f"failed rule: {message}"
    cause = _violation(rule, message, type_name, value, path)
    is_ratcheted = not rule.uses_old and is_unchanged(change.value, change.old, change.schema)
    return cause._replace(reason=RATCHETED) if is_ratcheted else cause


def _violation(rule: ValidationRule, message: str, type_name: str, value: Any, path: str) -> Cause:
    where = path or "<nil>"
    for name in rule.fields:
        path = where = child(path, name)
    if rule.reason == "FieldValueForbidden":
        return forbidden(where, message)
    if rule.reason == "FieldValueRequired":
        return missing(where, message)
    is_scalar = type_name not in ("object", "array")
    if rule.reason == "FieldValueDuplicate":
        return duplicate(where, value) if is_scalar else Cause("FieldValueDuplicate", "Duplicate value", where)
    return invalid(where, value, message) if is_scalar else invalid_without_value(where, message)


def _message(rule: ValidationRule, data: Object, budget: Budget) -> str:
    """Returns the value of messageExpression, or "" if there is none or it fails."""
    if rule.message_program is None:
        return ""
    try:
        message = rule.message_program.evaluate(data, budget)
    except (EvaluationError, CostError):
        return ""
    return message.strip() if isinstance(message, str) and "\n" not in message and len(message) <= MAX_MESSAGE else ""
