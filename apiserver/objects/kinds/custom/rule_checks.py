"""Checks the CEL validation rules of a CRD: their types, and their estimated worst-case cost.

The cost is estimated from maxLength, maxItems and maxProperties or, if these are missing, from the largest request (3 MiB). A
rule below a list or map is evaluated for each of its values.

Upstream: apiextensions-apiserver/pkg/apis/apiextensions/validation.
"""

from __future__ import annotations

from typing import NamedTuple

from apiserver.errors import Cause
from apiserver.objects.kinds.custom.cel_values import MAX_REQUEST_BYTES, min_json_bytes, type_of
from apiserver.objects.kinds.custom.expressions import rule_types, uses_old_self
from apiserver.objects.kinds.fields import as_go_struct
from apiserver.objects.meta import Object, at, child, forbidden, invalid
from apiserver.objects.meta.cel import CelType, CompileError, check_types, estimate_cost
from apiserver.objects.meta.structural import Schema, field_path, has_rules

MAX_RULE = 10_000
"""The maximum length of a rule in characters."""
MAX_COST = 10_000_000
"""The cost limit of one rule, over all values that one object can have."""
MAX_SCHEMA_COST = 100_000_000
"""The cost limit of all rules of a schema."""
_MAX_REPORTED = 4
"""How many of the most expensive rules are reported when the total cost exceeds the limit."""

_ADVICE = (
    "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are "
    "declared"
)


class _Location(NamedTuple):
    """A location in the schema.

    Attributes:
        path: The field path of the schema, for errors.
        cardinality: The maximum number of values at this location; None if only the request size limits it.
        is_correlatable: Whether a value can be matched with its old value.
        is_whole: Whether the location is a resource root.
    """

    path: str
    cardinality: int | None = 1
    is_correlatable: bool = True
    is_whole: bool = False


def check_expressions(schema: Schema, path: str) -> list[Cause]:
    """Checks the rules of the schema at `path`."""
    costs: list[tuple[float, str]] = []
    causes = _check(schema, _Location(path, is_whole=True), costs)
    total = sum(cost for cost, _ in costs)
    if total > MAX_SCHEMA_COST:
        why = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema"
        costs.sort(key=lambda each: -each[0])
        causes += [forbidden(where, why) for _, where in costs[:_MAX_REPORTED]]
        what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema"
        causes.append(forbidden(path, _too_expensive(what, total, MAX_SCHEMA_COST)))
    return causes


def _check(schema: Schema, location: _Location, costs: list[tuple[float, str]]) -> list[Cause]:
    """Checks the rules of a schema recursively. Appends (cost, path) of each rule to `costs`."""
    if not has_rules(schema):
        return []
    causes: list[Cause] = []
    path = location.path
    for index, rule in enumerate(schema.rules):
        where = at(child(path, "x-kubernetes-validations"), index)
        causes += _check_rule(rule, schema, location._replace(path=where), costs)
    for name, inner in schema.properties.items():
        below = location._replace(path=at(child(path, "properties"), name), is_whole=False)
        causes += _check(inner, below, costs)
    cardinality = _multiply(
        location.cardinality, schema.max_properties if schema.additional is not None else schema.max_items
    )
    if schema.additional is not None:
        below = location._replace(path=child(path, "additionalProperties"), is_whole=False, cardinality=cardinality)
        causes += _check(schema.additional, below, costs)
    if schema.items is not None:
        by_key = location.is_correlatable and schema.list_type == "map"
        causes += _check(schema.items, _Location(child(path, "items"), cardinality, by_key), costs)
    return causes


def _multiply(cardinality: int | None, factor: int | None) -> int | None:
    return None if cardinality is None or factor is None else cardinality * factor


_GO_FIELDS = {
    "rule": "", "message": "", "messageExpression": "", "reason": None, "fieldPath": "", "optionalOldSelf": None,
}  # fmt: skip


def _check_rule(source: Object, schema: Schema, location: _Location, costs: list[tuple[float, str]]) -> list[Cause]:
    rule, path = source.get("rule") or "", location.path
    if not rule.strip():
        return []
    causes, self_type = [], type_of(schema, is_whole=location.is_whole)
    where = child(path, "rule")
    problem, cost = _compile_and_estimate(rule, self_type, source, wanted="bool")
    if problem:
        causes.append(invalid(where, as_go_struct(source, **_GO_FIELDS), problem))
    elif uses_old_self(rule) and not location.is_correlatable:
        why = "oldSelf cannot be used on the uncorrelatable portion of the schema within an atomic list"
        causes.append(invalid(where, rule, why))
    elif source.get("optionalOldSelf") is not None and not uses_old_self(rule):
        why = "may not be set if oldSelf is not used in rule"
        causes.append(invalid(child(path, "optionalOldSelf"), source["optionalOldSelf"], why))
    cost *= MAX_REQUEST_BYTES // (min_json_bytes(schema) + 1) if location.cardinality is None else location.cardinality
    causes += _check_cost("estimated rule cost", where, cost, costs)
    expression = source.get("messageExpression") or ""
    if expression.strip():
        where = child(path, "messageExpression")
        problem, cost = _compile_and_estimate(expression, self_type, source, wanted="string")
        if problem:
            causes.append(invalid(where, as_go_struct(source, **_GO_FIELDS), problem))
        causes += _check_cost("estimated messageExpression cost", where, cost, costs)
    if source.get("fieldPath"):
        fields = field_path(source["fieldPath"])
        found: Schema | None = schema
        for name in fields or ("",):
            found = (found.properties.get(name) or found.additional) if found is not None else None
        if found is None:
            why = "fieldPath must be a valid path: does not refer to a valid field"
            causes.append(invalid(child(path, "fieldPath"), source["fieldPath"], why))
    return causes


def _compile_and_estimate(rule: str, self_type: CelType, source: Object, *, wanted: str) -> tuple[str, float]:
    """Returns the error of an expression or "", and its worst-case cost for one value."""
    if len(rule) > MAX_RULE:
        return f"may not be longer than {MAX_RULE} characters", 0
    try:
        node = check_types(rule, rule_types(self_type, is_optional=bool(source.get("optionalOldSelf"))))
    except CompileError as error:
        return f"compilation failed: {error}", 0
    problem = "" if node.type.name in (wanted, "dyn") else f"cel expression must evaluate to a {wanted}"
    return problem, estimate_cost(node, self_type)


def _check_cost(what: str, path: str, cost: float, costs: list[tuple[float, str]]) -> list[Cause]:
    costs.append((cost, path))
    return [forbidden(path, _too_expensive(what, cost, MAX_COST))] if cost > MAX_COST else []


def _too_expensive(what: str, cost: float, limit: int) -> str:
    factor = cost / limit
    shown = "more than 100x" if factor > 100 else f"{factor:.6f}x" if factor < 1.5 else f"{factor:.1f}x"
    return f"{what} exceeds budget by factor of {shown} ({_ADVICE})"
