"""Reads an openAPIV3Schema into a tree of `Schema` objects.

    schema = Schema({"type": "object", "properties": {"size": {"type": "integer", "default": 1}}})

This module ignores invalid keywords in a schema; `rules` reports them.

Upstream: apiextensions-apiserver/pkg/apiserver/schema (Structural).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from apiserver.features import is_enabled
from apiserver.objects.meta.codec import encode
from apiserver.objects.meta.objects import Object
from apiserver.objects.meta.structural.formats import NUMBER_FORMATS, find_format, is_checked_format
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
        has_additional: Whether the schema has additionalProperties, even if that is false.
        checked_format: The format, unless validation ignores it.
        matches_format: The predicate of a known string format, or None.
        has_range: Whether numbers and their limits must fit the type and the format.
        default_bytes: The size of the default as JSON.
        allows_additional: Whether additional properties are allowed.
        holds_embedded: Whether the schema has an embedded resource at any depth. None until it is computed.
        holds_unique: Whether it has a list of type `set` or `map` at any depth.
        holds_rules: Whether it has x-kubernetes-validations at any depth.
        holds_defaults: Whether a field or an item has a default, at any depth.
        default_holders: The names of the properties that contain a default at any depth.
        default_names: The names of the properties that have a default.
        screen: The fast validity check from screening.py. None until it is built.
    """

    __slots__ = (
        "additional",
        "all_of",
        "allows_additional",
        "any_of",
        "checked_format",
        "default",
        "default_bytes",
        "default_holders",
        "default_names",
        "embedded",
        "enum",
        "exclusive_maximum",
        "exclusive_minimum",
        "format",
        "has_additional",
        "has_default",
        "has_operators",
        "has_range",
        "holds_defaults",
        "holds_embedded",
        "holds_rules",
        "holds_unique",
        "int_or_string",
        "items",
        "list_keys",
        "list_type",
        "map_type",
        "matches_format",
        "max_items",
        "max_length",
        "max_properties",
        "maximum",
        "min_items",
        "min_length",
        "min_properties",
        "minimum",
        "multiple_of",
        "not_",
        "nullable",
        "one_of",
        "pattern",
        "preserve",
        "properties",
        "regex",
        "required",
        "rules",
        "screen",
        "source",
        "type",
        "types",
    )

    def __init__(self, source: Object, *, is_for_defaults: bool = False) -> None:
        """Reads a schema. `is_for_defaults` keeps unknown formats and ignores int-or-string, like ToKubeOpenAPI."""
        get = source.get
        parse = partial(Schema, is_for_defaults=is_for_defaults)
        self.source = source
        self.holds_embedded: bool | None = None
        self.screen: Callable[[Any], bool] | None = None
        self.type: str = get("type") or ""
        self.int_or_string = bool(get("x-kubernetes-int-or-string"))
        self.types: tuple[str, ...] = (self.type,) if self.type else ()
        if self.int_or_string and not is_for_defaults:
            self.types = ("integer", "string")
        self.format: str = get("format") or ""
        only_type = self.type if len(self.types) == 1 else ""
        is_checked = self.format and (is_for_defaults or is_checked_format(self.format, only_type))
        self.checked_format = self.format if is_checked else ""
        self.matches_format = find_format(self.format) if is_checked else None
        self.has_range = only_type in NUMBER_FORMATS and is_enabled("NumberFormats")
        self.nullable = bool(get("nullable"))
        self.default = get("default")
        self.has_default = self.default is not None
        self.default_bytes = len(encode(self.default)) if self.has_default else 0
        self.properties = {name: parse(field_source) for name, field_source in (get("properties") or {}).items()}
        additional = get("additionalProperties")
        self.additional = parse(additional) if isinstance(additional, dict) else None
        self.has_additional = additional is not None
        self.allows_additional = additional if isinstance(additional, bool) else self.additional is not None
        items = get("items")
        self.items = parse(items) if isinstance(items, dict) else None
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
        self.all_of = tuple(map(parse, get("allOf") or ()))
        self.any_of = tuple(map(parse, get("anyOf") or ()))
        self.one_of = tuple(map(parse, get("oneOf") or ()))
        not_ = get("not")
        self.not_ = parse(not_) if isinstance(not_, dict) else None
        self.has_operators = bool(self.all_of or self.any_of or self.one_of or self.not_)
        self.pattern: str = get("pattern") or ""
        self.regex: Any = None
        if self.pattern:
            try:
                self.regex = compile_pattern(self.pattern)
            except PatternError:
                pass  # reported by `rules`
        self._summarize_children()

    def _summarize_children(self) -> None:
        """Records which features the nested schemas use, so that traversals can skip irrelevant fields."""
        self.holds_unique: bool = self.list_type in (SET, MAP)
        self.holds_defaults: bool = False
        self.holds_rules: bool = bool(self.rules) or any(part.holds_rules for part in self.all_of)
        self.default_holders: set[str] = set()
        self.default_names: list[str] = []
        for subschema in self.children:
            self.holds_rules |= subschema.holds_rules
            self.holds_unique |= subschema.holds_unique
            self.holds_defaults |= subschema.has_default or subschema.holds_defaults
        for name, subschema in self.properties.items():
            if subschema.holds_defaults:
                self.default_holders.add(name)
            if subschema.has_default:
                self.default_names.append(name)

    @property
    def children(self) -> list[Schema]:
        """The schemas of fields and items."""
        below = list(self.properties.values())
        below += filter(None, (self.additional, self.items))
        return below


def pattern_size(schema: Schema) -> int:
    """Returns the number of instructions of the largest compiled pattern at any depth.

    Matching takes at most this many steps for each byte.
    """
    inner = [*schema.children, *schema.all_of, *schema.any_of, *schema.one_of, *([schema.not_] if schema.not_ else [])]
    return max((schema.regex.programsize if schema.regex is not None else 0, *map(pattern_size, inner)))
