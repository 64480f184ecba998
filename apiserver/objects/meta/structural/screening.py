"""Compiles a schema to a predicate that recognizes valid values quickly.

Almost all values are valid, and need none of the paths, messages and match counts of values.py. The predicate may reject a valid
value, which is then validated in full, but it never accepts an invalid one. It knows only the common keywords.

Upstream: none.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from math import inf
from typing import Any

from apiserver.objects.meta.structural.numbers import MAX_INT64, MIN_INT64, to_int64
from apiserver.objects.meta.structural.patterns import has_match
from apiserver.objects.meta.structural.schema import Schema

Screen = Callable[[Any], bool]
Validate = Callable[[Schema, Any], bool]


def build_screen(schema: Schema, is_valid: Validate) -> Screen:
    """Returns the predicate for a schema. It calls `is_valid` for unusual schemas and values, such as anyOf and null."""
    fallback = partial(is_valid, schema)
    if schema.has_operators or schema.int_or_string or (schema.enum and schema.type != "string"):
        return fallback
    if schema.type == "object":
        return _screen_object(schema, is_valid, fallback)
    if schema.type == "array" and schema.items is not None:
        return _screen_array(schema, build_screen(schema.items, is_valid), fallback)
    if schema.type == "string" and (schema.regex is not None or not schema.pattern):
        return _screen_string(schema, fallback)
    if schema.type == "integer" and schema.multiple_of is None:
        return _screen_integer(schema, fallback)
    if schema.type == "boolean":
        return lambda value: type(value) is bool or fallback(value)
    return fallback


def _size_limits(minimum: int | None, maximum: int | None) -> tuple[float, float]:
    return minimum or 0, inf if maximum is None else maximum


def _screen_object(schema: Schema, is_valid: Validate, fallback: Screen) -> Screen:
    fields = {name: build_screen(each, is_valid) for name, each in schema.properties.items()}
    additional = None if schema.additional is None else build_screen(schema.additional, is_valid)
    allows_unknown = schema.allows_additional or not schema.has_additional
    required = frozenset(schema.required)
    smallest, largest = _size_limits(schema.min_properties, schema.max_properties)

    def screen(value: Any) -> bool:
        if type(value) is not dict:
            return fallback(value)
        for key, inner in value.items():
            field = fields.get(key, additional)
            if not (allows_unknown if field is None else field(inner)):
                return False
        return smallest <= len(value) <= largest and value.keys() >= required

    return screen


def _screen_array(schema: Schema, item: Screen, fallback: Screen) -> Screen:
    smallest, largest = _size_limits(schema.min_items, schema.max_items)

    def screen(value: Any) -> bool:
        if type(value) is not list:
            return fallback(value)
        return smallest <= len(value) <= largest and all(map(item, value))

    return screen


def _screen_string(schema: Schema, fallback: Screen) -> Screen:
    shortest, longest = _size_limits(schema.min_length, schema.max_length)
    enum, regex, matches_format = schema.enum, schema.regex, schema.matches_format

    def screen(value: Any) -> bool:
        if type(value) is not str:
            return fallback(value)
        return (
            shortest <= len(value) <= longest
            and (not enum or value in enum)
            and (regex is None or has_match(regex, value))
            and (matches_format is None or matches_format(value))
        )

    return screen


def _screen_integer(schema: Schema, fallback: Screen) -> Screen:
    lowest = MIN_INT64 if schema.minimum is None else to_int64(float(schema.minimum)) + schema.exclusive_minimum
    highest = MAX_INT64 if schema.maximum is None else to_int64(float(schema.maximum)) - schema.exclusive_maximum
    return lambda value: (type(value) is int and lowest <= value <= highest) or fallback(value)
