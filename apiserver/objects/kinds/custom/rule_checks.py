"""Checks the CEL validation rules of a CRD: their types, and their estimated worst-case cost.

The cost is estimated from maxLength, maxItems and maxProperties or, if these are missing, from the largest request (3 MiB). A
rule below a list or map is evaluated for each of its values.

Upstream: apiextensions-apiserver/pkg/apis/apiextensions/validation.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from typing import NamedTuple

from apiserver.errors import Cause, Causes
from apiserver.objects.kinds.custom.cel_types import (
    MAX_REQUEST_BYTES,
    has_type,
    min_json_bytes,
    typed_properties,
)
from apiserver.objects.kinds.custom.validation_rule import ValidationRule
from apiserver.objects.kinds.fields import as_go_struct
from apiserver.objects.meta import Object, at, child, forbidden, internal, invalid
from apiserver.objects.meta.structural import Schema

MAX_COST = 10_000_000
"""The cost limit of one rule, summed over all values in one object to which the rule can apply.

It is upstream's StaticEstimatedCostLimit; a CRD with a costlier rule is invalid.
"""
MAX_SCHEMA_COST = 100_000_000
"""The cost limit of all rules of a schema: upstream's StaticEstimatedCRDCostLimit."""
_MAX_REPORTED = 4
"""How many of the most expensive rules are reported when the total cost exceeds the limit, as upstream."""

_ADVICE = (
    "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are "
    "declared"
)
_NO_TYPE = (
    "internal error: failed to construct type information for x-kubernetes-validations rules: "
    "unable to convert structural schema to CEL declarations"
)
_GO_FIELDS = {
    "rule": "",
    "message": "",
    "messageExpression": "",
    "reason": None,
    "fieldPath": "",
    "optionalOldSelf": None,
}

_Costs = list[tuple[int, str]]
"""The cost and the field path of each expression."""


class _Location(NamedTuple):
    """A location in the schema (upstream: CELSchemaContext).

    Attributes:
        path: The field path of the schema, for errors.
        typed: The schema that gives `self` its type, or None if there is no type. If an enclosing schema has rules,
            this is the type that those rules see.
        is_below_rule: Whether an enclosing schema has rules.
        cardinality: The maximum number of values at this location; None if only the request size limits it.
        uncorrelatable: The path of the outermost list whose items cannot be matched with their old values, or "".
        is_resource: Whether the location is the root of the resource.
    """

    path: str
    typed: Schema | None
    is_below_rule: bool = False
    cardinality: int | None = 1
    uncorrelatable: str = ""
    is_resource: bool = False


def check_expressions(schema: Schema, path: str, skipped: Container[str] = ()) -> list[Cause]:
    """Checks the rules of the schema at `path`, except those of the schemas at the `skipped` paths."""
    costs: _Costs = []
    causes = list(_check(schema, _Location(path, schema, is_resource=True), costs, skipped))
    total = sum(cost for cost, _ in costs)
    if total > MAX_SCHEMA_COST:
        why = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema"
        costs.sort(key=lambda cost_and_path: -cost_and_path[0])
        causes += [forbidden(where, why) for cost, where in costs[:_MAX_REPORTED] if cost >= MAX_SCHEMA_COST // 100]
        what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema"
        causes.append(forbidden(path, _too_expensive(what, total, MAX_SCHEMA_COST)))
    return causes


def _check(schema: Schema, location: _Location, costs: _Costs, skipped: Container[str]) -> Causes:
    """Checks the rules of a schema, after those of its nested schemas."""
    for inner, below in _nested_schemas(schema, location):
        yield from _check(inner, below, costs, skipped)
    if not schema.rules or location.path in skipped:
        return
    path = child(location.path, "x-kubernetes-validations")
    typed = location.typed
    if typed is None or not has_type(typed):
        yield internal(path, _NO_TYPE)
        return
    if location.cardinality is None:
        location = location._replace(cardinality=MAX_REQUEST_BYTES // (min_json_bytes(typed) + 1))
    for index, source in enumerate(schema.rules):
        rule = ValidationRule(source, schema, typed, is_resource=location.is_resource)
        yield from _check_rule(source, rule, location._replace(path=at(path, index)), costs)


def _nested_schemas(schema: Schema, location: _Location) -> Iterator[tuple[Schema, _Location]]:
    """Yields the schemas of fields and items that contain rules, with their locations."""
    path, typed, cardinality = location.path, location.typed, location.cardinality
    is_below_rule = location.is_below_rule or bool(schema.rules)
    if schema.type == "array" or "additionalProperties" in schema.source:
        count = schema.max_items if schema.type == "array" else schema.max_properties
        cardinality = None if cardinality is None or count is None else cardinality * max(int(count), 0)
    is_untyped = is_below_rule and (typed is None or not has_type(typed))
    inherited = typed_properties(typed, is_resource=location.is_resource) if typed and is_below_rule else {}

    def below(where: str, inner: Schema, uncorrelatable: str = location.uncorrelatable) -> _Location:
        return _Location(where, None if is_untyped else inner, is_below_rule, cardinality, uncorrelatable)

    if schema.additional is not None and schema.additional.holds_rules:
        yield schema.additional, below(child(path, "additionalProperties"), schema.additional)
    for name, inner in schema.properties.items():
        if inner.holds_rules:
            yield inner, below(at(child(path, "properties"), name), inherited.get(name, inner))
    if schema.items is not None and schema.items.holds_rules:
        uncorrelatable = location.uncorrelatable or ("" if schema.list_type == "map" else path)
        yield schema.items, below(child(path, "items"), schema.items, uncorrelatable)


def _check_rule(source: Object, rule: ValidationRule, location: _Location, costs: _Costs) -> Causes:
    for field, compiled, cardinality in (
        ("rule", rule.condition, location.cardinality or 0),
        ("messageExpression", rule.message_expression, 1),
    ):
        where = child(location.path, field)
        yield from _check_cost(f"estimated {field} cost", where, compiled.cost * cardinality, costs)
        if compiled.error:
            yield invalid(where, as_go_struct(source, **_GO_FIELDS), compiled.error)
    if rule.uses_old and location.uncorrelatable:
        why = f"oldSelf cannot be used on the uncorrelatable portion of the schema within {location.uncorrelatable}"
        yield invalid(child(location.path, "rule"), source["rule"], why)
    elif not rule.uses_old and source.get("optionalOldSelf") is not None:
        why = "may not be set if oldSelf is not used in rule"
        yield invalid(child(location.path, "optionalOldSelf"), source["optionalOldSelf"], why)


def _check_cost(what: str, path: str, cost: int, costs: _Costs) -> list[Cause]:
    costs.append((cost, path))
    return [forbidden(path, _too_expensive(what, cost, MAX_COST))] if cost > MAX_COST else []


def _too_expensive(what: str, cost: int, limit: int) -> str:
    factor = cost / limit
    shown = "more than 100x" if factor > 100 else f"{factor:.6f}x" if factor < 1.5 else f"{factor:.1f}x"
    return f"{what} exceeds budget by factor of {shown} ({_ADVICE})"
