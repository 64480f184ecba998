"""Reads an openAPIV3Schema into a tree of `Schema` objects.

    schema = Schema({"type": "object", "properties": {"size": {"type": "integer", "default": 1}}})

This module ignores invalid keywords in a schema; `rules` reports them.

Upstream: apiextensions-apiserver/pkg/apiserver/schema (Structural).
"""

from __future__ import annotations

from typing import Any

from apiserver.objects.meta.objects import Object
from apiserver.objects.meta.structural.patterns import PatternError, compile_pattern

ATOMIC = "atomic"
SET = "set"
MAP = "map"


class Schema:
    """A schema or subschema.

    Attributes:
        source: The openAPIV3Schema, whose keywords must have valid types.
        types: The types of the value: two for int-or-string, none if the schema has no type.
        additional: The schema of additionalProperties.
        allows_additional: Whether additional properties are allowed.
        holds_embedded: Whether the schema has an embedded resource at any depth. None until it is computed.
        holds_unique: Whether it has a list of type `set` or `map` at any depth. None until it is computed.
    """

    __slots__ = (
        "additional", "all_of", "allows_additional", "any_of", "default", "embedded", "enum", "exclusive_maximum",
        "exclusive_minimum", "format", "has_default", "holds_embedded", "holds_unique", "int_or_string", "items",
        "list_keys", "list_type", "map_type", "max_items", "max_length", "max_properties", "maximum", "min_items",
        "min_length", "min_properties", "minimum", "multiple_of", "not_", "nullable", "one_of", "pattern", "preserve",
        "properties", "regex", "required", "rules", "source", "type", "types",
    )  # fmt: skip

    def __init__(self, source: Object) -> None:
        get = source.get
        self.source = source
        self.holds_embedded: bool | None = None
        self.holds_unique: bool | None = None
        self.type: str = get("type") or ""
        self.int_or_string = bool(get("x-kubernetes-int-or-string"))
        self.types: tuple[str, ...] = ("integer", "string") if self.int_or_string else (self.type,) if self.type else ()
        self.format: str = get("format") or ""
        self.nullable = bool(get("nullable"))
        self.default = get("default")
        self.has_default = self.default is not None
        self.properties = {name: Schema(each) for name, each in (get("properties") or {}).items()}
        additional = get("additionalProperties")
        self.additional = Schema(additional) if isinstance(additional, dict) else None
        self.allows_additional = additional if isinstance(additional, bool) else self.additional is not None
        items = get("items")
        self.items = Schema(items) if isinstance(items, dict) else None
        self.required: tuple[str, ...] = tuple(get("required") or ())
        self.preserve = bool(get("x-kubernetes-preserve-unknown-fields"))
        self.embedded = bool(get("x-kubernetes-embedded-resource"))
        self.list_type: str = get("x-kubernetes-list-type") or ""
        self.list_keys: tuple[str, ...] = tuple(get("x-kubernetes-list-map-keys") or ())
        self.map_type: str = get("x-kubernetes-map-type") or ""
        self.rules: list[Object] = list(get("x-kubernetes-validations") or ())
        self.enum: list[Any] = list(get("enum") or ())
        self.minimum = get("minimum")
        self.maximum = get("maximum")
        self.exclusive_minimum = bool(get("exclusiveMinimum"))
        self.exclusive_maximum = bool(get("exclusiveMaximum"))
        self.multiple_of = get("multipleOf")
        self.min_length = get("minLength")
        self.max_length = get("maxLength")
        self.min_items = get("minItems")
        self.max_items = get("maxItems")
        self.min_properties = get("minProperties")
        self.max_properties = get("maxProperties")
        self.all_of = _parse_all(get("allOf"))
        self.any_of = _parse_all(get("anyOf"))
        self.one_of = _parse_all(get("oneOf"))
        not_ = get("not")
        self.not_ = Schema(not_) if isinstance(not_, dict) else None
        self.pattern: str = get("pattern") or ""
        self.regex: Any = None
        if self.pattern:
            try:
                self.regex = compile_pattern(self.pattern)
            except PatternError:
                pass  # reported by `rules`

    @property
    def children(self) -> list[Schema]:
        """The schemas of fields and items."""
        below = list(self.properties.values())
        below += [each for each in (self.additional, self.items) if each is not None]
        return below


def has_rules(schema: Schema) -> bool:
    """Whether the schema has x-kubernetes-validations at any depth."""
    return bool(schema.rules) or any(map(has_rules, [*schema.children, *schema.all_of]))


def pattern_size(schema: Schema) -> int:
    """Returns the number of instructions of the largest compiled pattern at any depth.

    Matching takes at most this many steps for each byte.
    """
    inner = [*schema.children, *schema.all_of, *schema.any_of, *schema.one_of, *([schema.not_] if schema.not_ else [])]
    return max((schema.regex.programsize if schema.regex is not None else 0, *map(pattern_size, inner)))


def _parse_all(sources: list[Object] | None) -> tuple[Schema, ...]:
    return tuple(Schema(each) for each in sources or () if isinstance(each, dict))
