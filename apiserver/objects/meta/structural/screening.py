"""Compiles a schema to a predicate that recognizes valid values quickly.

Almost all values are valid, and need none of the paths, messages and match counts of values.py. The predicate may reject a valid
value, which is then validated in full, but it never accepts an invalid one. It knows only the common keywords.

A strict predicate does the work of several passes in one. It accepts only a value that *conforms* to the schema:

- It is valid, and has exactly the declared types.
- Pruning and defaulting would not change it, and it has no embedded resource.
- Each item of a list of type `set` or `map` has an identity of its own. So the value also fits its merge schema.

Upstream: none.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from math import inf
from typing import Any, NamedTuple

from apiserver.objects.meta.structural.lists import has_distinct_items
from apiserver.objects.meta.structural.numbers import (
    MAX_INT32,
    MAX_INT64,
    MIN_INT32,
    MIN_INT64,
    is_in_range,
    limits_of,
    to_int64,
)
from apiserver.objects.meta.structural.patterns import has_match
from apiserver.objects.meta.structural.schema import MAP, SET, Schema

Screen = Callable[[Any], bool]

_SCALAR_CLASSES: dict[str, tuple[type, ...]] = {
    "string": (str,),
    "integer": (int,),
    "number": (int, float),
    "boolean": (bool,),
    "": (str, int, float, bool),
}


class ScreenBuilder(NamedTuple):
    """Builds predicates. They call `is_valid` for unusual schemas and values, such as anyOf and null."""

    is_valid: Callable[[Schema, Any], bool]
    is_strict: bool = False

    def build(self, schema: Schema) -> Screen:
        """Returns the predicate for a schema."""
        is_valid = partial(self.is_valid, schema)
        fallback = partial(_screen_unusual, schema, is_valid) if self.is_strict else is_valid
        if not (schema.has_operators or schema.int_or_string or (schema.enum and schema.type != "string")):
            return self._screen_type(schema, fallback)
        if self.is_strict and schema.type in ("object", "array"):
            screen = self._screen_type(schema, fallback)
            return lambda value: screen(value) and is_valid(value)
        return fallback

    def _screen_type(self, schema: Schema, fallback: Screen) -> Screen:
        if schema.type == "object" and not (self.is_strict and schema.embedded):
            return self._screen_object(schema, fallback)
        if schema.type == "array" and schema.items is not None:
            screen = _screen_array(schema, self.build(schema.items), fallback)
            if self.is_strict and schema.list_type in (SET, MAP):
                return lambda value: screen(value) and (not value or has_distinct_items(value, schema))
            return screen
        if schema.type == "string" and (schema.regex is not None or not schema.pattern):
            return _screen_string(schema, fallback)
        if schema.type == "integer" and schema.multiple_of is None:
            return _screen_integer(schema, fallback)
        if schema.type == "boolean":
            return lambda value: type(value) is bool or fallback(value)
        return fallback

    def _screen_object(self, schema: Schema, fallback: Screen) -> Screen:
        fields = {name: self.build(each) for name, each in schema.properties.items()}
        required = frozenset(schema.required)
        allows_unknown = schema.allows_additional or not schema.has_additional
        if self.is_strict:
            required = required.union(schema.default_names)
            allows_unknown = schema.preserve and not schema.has_additional
        other: Screen = (lambda _: allows_unknown) if schema.additional is None else self.build(schema.additional)
        smallest, largest = _size_limits(schema.min_properties, schema.max_properties)

        def screen(value: Any) -> bool:
            if type(value) is not dict:
                return fallback(value)
            for key, inner in value.items():
                if not fields.get(key, other)(inner):
                    return False
            return smallest <= len(value) <= largest and value.keys() >= required

        return screen


def _screen_unusual(schema: Schema, is_valid: Screen, value: Any) -> bool:
    """Screens an unusual value strictly. A map or list passes only if the schema says nothing about its content."""
    if value is None:
        has_type = schema.nullable
    elif type(value) in (dict, list):
        has_type = schema.preserve and not (
            schema.type or schema.children or schema.has_additional or schema.embedded or schema.list_type
        )
    else:
        has_type = type(value) in _SCALAR_CLASSES.get(schema.type, ())
    return has_type and is_valid(value)


def _size_limits(minimum: int | None, maximum: int | None) -> tuple[float, float]:
    return minimum or 0, inf if maximum is None else maximum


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
    if not enum and regex is None and matches_format is None:
        return lambda value: shortest <= len(value) <= longest if type(value) is str else fallback(value)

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
    if not all(is_in_range(limit, schema) for limit in limits_of(schema).values()):
        return fallback
    lowest = MIN_INT64 if schema.minimum is None else to_int64(float(schema.minimum)) + schema.exclusive_minimum
    highest = MAX_INT64 if schema.maximum is None else to_int64(float(schema.maximum)) - schema.exclusive_maximum
    if schema.has_range and schema.format == "int32":
        lowest, highest = max(lowest, MIN_INT32), min(highest, MAX_INT32)
    return lambda value: (type(value) is int and lowest <= value <= highest) or fallback(value)
