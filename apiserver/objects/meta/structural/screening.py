"""Compiles a schema to a predicate that recognizes valid values quickly.

Almost all values are valid, and need none of the paths, messages and match counts of values.py. The predicate may reject a valid
value, which is then validated in full, but it never accepts an invalid one. It handles only the common keywords.

A strict predicate does the work of several passes in one. It accepts only a value that *conforms* to the schema:

- It is valid, and has exactly the declared types.
- Pruning and defaulting would not change it, and it has no embedded resource.
- Each item of a list of type `set` or `map` is unique. So the value also fits its merge schema.

Each object and array becomes a Python function that checks its scalars inline. No text of the schema is part of the source
(see meta/source.py).

Upstream: none.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property, partial
from itertools import islice
from typing import Any, NamedTuple

from apiserver.objects.meta.source import SourceWriter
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

MAX_INLINED = 32
"""The maximum number of properties that are checked inline.

The rest are found by iterating over the value's fields. An inline check costs a lookup even if the field is absent, and
the generated code grows with it.
"""

_GLOBALS = {"has_distinct_items": has_distinct_items, "has_match": has_match}
"""The names that generated code can use."""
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
        return _Generator(self).generate(schema)


class _LazyScreen:
    """A predicate that is built when it is first called, because values use only a small part of a large schema."""

    def __init__(self, builder: ScreenBuilder, schema: Schema) -> None:
        self._builder = builder
        self._schema = schema

    @cached_property
    def call(self) -> Screen:
        return self._builder.build(self._schema)


class _Generator:
    """Generates the code of one predicate. Its argument is called `value`."""

    def __init__(self, builder: ScreenBuilder) -> None:
        self._builder = builder
        self._is_strict = builder.is_strict
        self._code = SourceWriter()

    def generate(self, schema: Schema) -> Screen:
        code = self._code
        with code.block("def screen(value)"):
            if not self._needs_function(schema):
                code.write(f"return {self._condition(schema, 'value')}")
            else:
                is_object = schema.type == "object"
                with code.block(f"if type(value) is not {'dict' if is_object else 'list'}"):
                    code.write(f"return {self._fallback(schema, 'value')}")
                (self._object if is_object else self._array)(schema)
                code.write(f"return {self._validation(schema, 'value') if _is_unusual(schema) else True}")
        return code.compile("screen", _GLOBALS)

    def _needs_function(self, schema: Schema) -> bool:
        """Returns whether the schema is that of an object or array whose content is screened."""
        if _is_unusual(schema) and not self._is_strict:
            return False
        if schema.type == "object":
            return not (self._is_strict and schema.embedded)
        return schema.type == "array" and schema.items is not None

    def _require(self, *conditions: str) -> None:
        self._code.write(*(f"if not ({condition}): return False" for condition in conditions))

    def _object(self, schema: Schema) -> None:
        code = self._code
        self._require(*self._size_limits("value", schema.min_properties, schema.max_properties))
        required = {*schema.required, *(schema.default_names if self._is_strict else ())}
        inlined = dict(islice(schema.properties.items(), MAX_INLINED))
        if others := required - inlined.keys():
            self._require(f"value.keys() >= {code.constant(others)}")
        code.write("unseen = len(value)")
        for name, field_schema in inlined.items():
            key = code.constant(name)
            with code.block(f"if {key} in value"):
                code.write("unseen -= 1", f"inner = value[{key}]")
                self._require(self._condition(field_schema, "inner"))
            if name in required:
                code.write("else: return False")
        with code.block("if unseen"), code.block("for key, inner in value.items()"):
            code.write(f"if key in {code.constant(inlined)}: continue")
            self._require(self._other_field(schema))

    def _other_field(self, schema: Schema) -> str:
        """Returns the condition for the field `key` with the value `inner`, which is not checked inline."""
        if schema.additional is not None:
            unknown = self._condition(schema.additional, "inner")
        elif self._is_strict:
            unknown = str(schema.preserve and not schema.has_additional)
        else:
            unknown = str(schema.allows_additional or not schema.has_additional)
        rest = islice(schema.properties.items(), MAX_INLINED, None)
        screens = self._code.constant({name: _LazyScreen(self._builder, field_schema) for name, field_schema in rest})
        return f"{screens}[key].call(inner) if key in {screens} else ({unknown})"

    def _array(self, schema: Schema) -> None:
        assert schema.items is not None
        self._require(*self._size_limits("value", schema.min_items, schema.max_items))
        with self._code.block("for item in value"):
            self._require(self._condition(schema.items, "item"))
        if self._is_strict and schema.list_type in (SET, MAP):
            self._require(f"not value or has_distinct_items(value, {self._code.constant(schema)})")

    def _condition(self, schema: Schema, name: str) -> str:
        """Returns the expression that screens the variable `name`."""
        if self._needs_function(schema):
            return f"{self._code.constant(_LazyScreen(self._builder, schema))}.call({name})"
        fallback = self._fallback(schema, name)
        if _is_unusual(schema):
            return fallback
        if schema.type == "string" and (schema.regex is not None or not schema.pattern):
            return f"{self._string(schema, name)} if type({name}) is str else {fallback}"
        if schema.type == "integer" and (limits := _integer_limits(schema)):
            lowest, highest = map(self._code.constant, limits)
            return f"type({name}) is int and {lowest} <= {name} <= {highest} or {fallback}"
        return f"type({name}) is bool or {fallback}" if schema.type == "boolean" else fallback

    def _string(self, schema: Schema, name: str) -> str:
        constant = self._code.constant
        conditions = self._size_limits(name, schema.min_length, schema.max_length)
        if schema.enum:
            conditions.append(f"{name} in {constant(schema.enum)}")
        if schema.regex is not None:
            conditions.append(f"has_match({constant(schema.regex)}, {name})")
        if schema.matches_format is not None:
            conditions.append(f"{constant(schema.matches_format)}({name})")
        return " and ".join(conditions) or "True"

    def _size_limits(self, name: str, minimum: int | None, maximum: int | None) -> list[str]:
        limits = ((">=", minimum), ("<=", maximum))
        return [f"len({name}) {sign} {self._code.constant(limit)}" for sign, limit in limits if limit is not None]

    def _validation(self, schema: Schema, name: str) -> str:
        """Returns the expression that validates a variable in full."""
        return f"{self._code.constant(partial(self._builder.is_valid, schema))}({name})"

    def _fallback(self, schema: Schema, name: str) -> str:
        """Returns the expression for an unusual schema or value."""
        if not self._is_strict:
            return self._validation(schema, name)
        screen = partial(_screen_unusual, schema, partial(self._builder.is_valid, schema))
        return f"{self._code.constant(screen)}({name})"


def _is_unusual(schema: Schema) -> bool:
    """Returns whether the schema has keywords that only full validation supports."""
    return bool(schema.has_operators or schema.int_or_string or (schema.enum and schema.type != "string"))


def _screen_unusual(schema: Schema, is_valid: Screen, value: Any) -> bool:
    """Screens an unusual value strictly. A map or list passes only if the schema does not constrain its content."""
    if value is None:
        has_type = schema.nullable
    elif type(value) in (dict, list):
        has_type = schema.preserve and not (
            schema.type or schema.children or schema.has_additional or schema.embedded or schema.list_type
        )
    else:
        has_type = type(value) in _SCALAR_CLASSES.get(schema.type, ())
    return has_type and is_valid(value)


def _integer_limits(schema: Schema) -> tuple[int, int] | None:
    """Returns the lowest and the highest valid integer, or None if the range does not decide which ones are valid."""
    if schema.multiple_of is not None or not all(is_in_range(limit, schema) for limit in limits_of(schema).values()):
        return None
    lowest, highest = MIN_INT64, MAX_INT64
    if schema.minimum is not None:
        lowest = to_int64(float(schema.minimum))
        if schema.exclusive_minimum:
            lowest += 1
    if schema.maximum is not None:
        highest = to_int64(float(schema.maximum))
        if schema.exclusive_maximum:
            highest -= 1
    if schema.has_range and schema.format == "int32":
        return max(lowest, MIN_INT32), min(highest, MAX_INT32)
    return lowest, highest
