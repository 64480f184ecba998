"""Generates structural schemas, variants of them for other versions and for updates, and slightly invalid ones."""

from __future__ import annotations

from collections.abc import Iterator
from copy import deepcopy

from apiserver.client import Object
from tests.apiserver.differential.choices import FORMATS, Choices
from tests.apiserver.differential.crds.objects import (
    EMBEDDED,
    INT_OR_STRING,
    LIST_KEYS,
    LIST_TYPE,
    MAP_TYPE,
    PATTERNS,
    PRESERVE,
    Values,
)

_NAMES = ["a", "b", "c", "d", "e", "name", "size"]
_ODD_NAMES = ["x-y", "x.y", "x/y", "x__y", "namespace", "if", "1st", "a b", "kind", "metadata", "apiVersion", "status"]
_SCALARS = {"string": 5, "formatted": 4, "integer": 4, "number": 3, "boolean": 1.5, "int-or-string": 1.5}
_CONTAINERS = {"object": 5, "map": 3, "list": 3, "set": 2, "keyed": 3, "embedded": 1, "any": 1}
_CEL_FORMATS = ["date-time", "date", "duration", "byte"]
_MISTAKES: dict[str, list[object]] = {
    "type": ["", "null", "string", "integer", "object", "array", "Object"],
    "nullable": [True],
    "default": [None, 1, "a", {}, [], {"unknown": 1}, [None], 1.5],
    "enum": [[], [None], [1, "a"], [{}]],
    "format": ["int32", "date", ""],
    "pattern": ["(", "(?=a)", r"\1", "a{1001}", r"\pL", "[[:foo:]]", r"\Z", "(?<n>a)"],
    "items": [{}, {"type": "string"}, [{"type": "string"}], []],
    "properties": [{}, {"a": {}}, {"metadata": {"type": "string"}}, {"kind": {"type": "integer"}}],
    "additionalProperties": [True, False, {}, {"type": "string"}],
    "required": [["unknown"], []],
    "uniqueItems": [True, False],
    "minimum": [-(2**63), 0.5, 1e30],
    "exclusiveMinimum": [True],
    "multipleOf": [0, -1, 0.5],
    "maxLength": [-1, 0, 2**40],
    "maxItems": [-1, 0, 2**40],
    "description": ["text"],
    "title": ["text"],
    "example": [1],
    "externalDocs": [{"url": "https://example.com"}],
    "id": ["a"],
    "$ref": ["#/a"],
    "$schema": ["https://example.com"],
    "definitions": [{"a": {"type": "string"}}],
    "dependencies": [{"a": ["b"]}],
    "patternProperties": [{"a": {"type": "string"}}],
    "additionalItems": [True, False],
    "allOf": [[{"type": "string"}], [{"properties": {"unknown": {}}}], [{"items": {}}], [{"default": 1}], []],
    "anyOf": [[{"type": "integer"}, {"type": "string"}], [{"type": "string"}, {"type": "integer"}], [{PRESERVE: True}]],
    "oneOf": [[{"nullable": True}], [{"description": "text"}], [{"additionalProperties": False}], [{}]],
    "not": [{}, {"properties": {"metadata": {}}}, {"x-kubernetes-validations": [{"rule": "true"}]}],
    PRESERVE: [True, False],
    EMBEDDED: [True, False],
    INT_OR_STRING: [True],
    LIST_TYPE: ["set", "map", "atomic", "bag"],
    LIST_KEYS: [["a"], ["name", "name"], []],
    MAP_TYPE: ["atomic", "granular", "set"],
}
"""Values of keywords that are invalid in some or all places."""


class Schemas:
    """Generates schemas. `strictness` scales the probability of each constraint on values."""

    def __init__(self, choices: Choices, strictness: float) -> None:
        self._choices = choices
        self._strictness = strictness
        self._values = Values(choices, noise=0)

    def root(self) -> Object:
        choices = self._choices
        root = {"type": "object", "properties": {"spec": self._object(2, 3, 7), "status": self._object(1, 1, 3)}}
        if choices.chance(0.15):
            root["properties"]["extra"] = self._field(1)
        if choices.chance(0.15):
            name = {"properties": {"name": {"type": "string", "maxLength": choices.choice([2, 20])}}}
            root["properties"]["metadata"] = {"type": "object", **choices.choice([{}, name])}
        if choices.chance(0.1):
            root[PRESERVE] = True
        if choices.chance(0.1):
            root["required"] = [choices.choice(["spec", "spec", "status"])]
        for name in ("spec", "status"):
            if choices.chance(0.1):
                root["properties"][name]["default"] = self._values.of(root["properties"][name])
        return root

    def variant(self, root: Object) -> Object:
        """Returns a copy in which some fields are tightened, added, removed or replaced, or have a new default."""
        choices, root = self._choices, deepcopy(root)
        for node in choices.some(list(nodes(root))[1:], 2, 7):
            change = choices.weighted({"tighten": 6, "default": 2, "add": 2, "remove": 1, "replace": 0.5, "list": 2})
            properties = node.get("properties")
            if change == "default":
                node["default"] = self._values.of(node)
            elif change == "add" and properties:
                properties.setdefault(choices.choice(_NAMES), self._field(1))
            elif change == "remove" and properties:
                del properties[choices.choice(list(properties))]
            elif change == "replace" and properties:
                properties[choices.choice(list(properties))] = self._field(1)
            elif change == "list" and node.get("type") == "array":
                node.pop(LIST_KEYS, None)
                node[LIST_TYPE] = "atomic" if node.get(LIST_TYPE, "atomic") != "atomic" else "set"
            else:
                node.update(self._constraints(node, 0.5))
        return root

    def spoil(self, root: Object) -> None:
        """Sets or removes one keyword, which usually makes the schema invalid."""
        choices = self._choices
        node = choices.choice(list(nodes(root)))
        if node and choices.chance(0.2):
            del node[choices.choice(list(node))]
        else:
            keyword = choices.choice(list(_MISTAKES))
            node[keyword] = deepcopy(choices.choice(_MISTAKES[keyword]))

    def _field(self, depth: int) -> Object:
        choices = self._choices
        schema = self._node(depth)
        if choices.chance(0.15):
            schema["nullable"] = True
        if choices.chance(0.15):
            schema["default"] = self._values.of(schema)
        return schema

    def _node(self, depth: int) -> Object:
        choices = self._choices
        kind = choices.weighted(_SCALARS | _CONTAINERS if depth > 0 else _SCALARS)
        schema = self._scalar(kind) if kind in _SCALARS else self._container(kind, depth - 1)
        limit = {"string": "maxLength", "array": "maxItems"}.get(schema.get("type", ""))
        limit = "maxProperties" if kind == "map" else limit
        if limit and choices.chance(0.8):  # without limits, most rules are too expensive
            schema[limit] = 64 if limit == "maxLength" else 8
        schema.update(self._constraints(schema, 0.2 * self._strictness))
        if choices.chance(0.12 * self._strictness):
            schema.update(self._junctor(schema, 1))
        return schema

    def _scalar(self, kind: str) -> Object:
        choices = self._choices
        if kind == "formatted":
            return {"type": "string", "format": choices.choice(choices.choice([_CEL_FORMATS, list(FORMATS)]))}
        if kind == "int-or-string":
            types = {"anyOf": [{"type": "integer"}, {"type": "string"}]}
            return {INT_OR_STRING: True, **choices.choice([{}, types, {"allOf": [types]}])}
        formats = {"integer": ["int32", "int64"], "number": ["float", "double"]}.get(kind)
        return {"type": kind, "format": choices.choice(formats)} if formats and choices.chance(0.2) else {"type": kind}

    def _container(self, kind: str, depth: int) -> Object:
        choices = self._choices
        if kind == "object":
            return self._object(depth, 0, 4)
        if kind == "any":
            return {PRESERVE: True, **choices.choice([{}, {"type": "object"}])}
        if kind == "embedded":
            body = choices.choice([{PRESERVE: True}, self._object(depth, 1, 2)])
            return {**body, "type": "object", EMBEDDED: True}
        if kind == "map":
            values = choices.chance(0.8) if choices.chance(0.12) else self._field(depth)
            return {"type": "object", "additionalProperties": values, **self._map_type()}
        if kind == "list":
            extension = choices.choice([{}, {}, {}, {LIST_TYPE: "atomic"}, {PRESERVE: True}])
            return {"type": "array", "items": self._field(depth), **extension}
        if kind == "set":
            items = self._node(0) if choices.chance(0.8) else {**self._object(0, 1, 2), MAP_TYPE: "atomic"}
            return {"type": "array", "items": items, LIST_TYPE: "set"}
        return self._keyed_list(depth)

    def _keyed_list(self, depth: int) -> Object:
        choices, items = self._choices, self._object(depth, 1, 3)
        keys = choices.some(["name", "port", "x-y"], 1, 2)
        for key in keys:
            schema = items["properties"][key] = self._node(0)
            if choices.chance(0.25):
                schema["default"] = self._values.of(schema)
            elif key not in items.setdefault("required", []):
                items["required"].append(key)
        return {"type": "array", "items": items, LIST_TYPE: "map", LIST_KEYS: keys}

    def _object(self, depth: int, least: int, most: int) -> Object:
        choices = self._choices
        names = choices.some(_NAMES, least, most) + (choices.some(_ODD_NAMES, 1, 2) if choices.chance(0.25) else [])
        schema = {"type": "object", "properties": {name: self._field(depth) for name in names}, **self._map_type()}
        if choices.chance(0.12):
            schema[PRESERVE] = True
        elif choices.chance(0.03):
            schema["additionalProperties"] = True
        return schema

    def _map_type(self) -> Object:
        return {MAP_TYPE: self._choices.choice(["atomic", "granular"])} if self._choices.chance(0.12) else {}

    def _constraints(self, schema: Object, probability: float) -> Object:
        """Returns value validations that suit the schema's type, each with the given probability."""
        choices, kind = self._choices, schema.get("type")
        offers: Object = {}
        if kind in ("integer", "number") or schema.get(INT_OR_STRING):
            offers["minimum"] = choices.choice([0, 1, -1, 0.5, choices.scalar("number")])
            offers["maximum"] = choices.choice([3, 10, 100, 2.5, choices.scalar("integer")])
            offers["multipleOf"] = choices.choice([1, 1, 2, 2, 5, 0.5, 0.1, 1.5])
        if (kind == "string" and "format" not in schema) or schema.get(INT_OR_STRING):
            offers["minLength"], offers["maxLength"] = choices.randint(0, 2), choices.randint(1, 5)
            offers["pattern"] = choices.choice(list(PATTERNS))
        if kind == "array":
            offers["minItems"], offers["maxItems"] = choices.randint(0, 2), choices.randint(1, 3)
        if kind == "object":
            offers["minProperties"], offers["maxProperties"] = choices.randint(0, 2), choices.randint(2, 6)
        found = {keyword: value for keyword, value in offers.items() if choices.chance(probability)}
        for bound in ("Minimum", "Maximum"):
            if bound.lower() in found and choices.chance(0.3):
                found[f"exclusive{bound}"] = True
        if schema.get("properties") and choices.chance(2 * probability):
            names = [*schema.get("required", ()), *choices.some(list(schema["properties"]), 1, 2)]
            found["required"] = list(dict.fromkeys(names))
        if choices.chance(probability / (6 if kind in ("object", "array") else 1.5)):
            found["enum"] = [self._values.of(schema) for _ in range(3)] + [None] * choices.chance(0.2)
        return found

    def _junctor(self, schema: Object, depth: int) -> Object:
        keyword = self._choices.choice(["allOf", "anyOf", "oneOf", "not"])
        if keyword == "not":
            return {"not": self._branch(schema, depth)}
        return {keyword: [self._branch(schema, depth) for _ in range(self._choices.randint(1, 3))]}

    def _branch(self, schema: Object, depth: int) -> Object:
        choices, branch = self._choices, self._constraints(schema, 0.35)
        if schema.get("properties") and choices.chance(0.5):
            name = choices.choice(list(schema["properties"]))
            branch["properties"] = {name: self._branch(schema["properties"][name], 0)}
        if "items" in schema and choices.chance(0.5):
            branch["items"] = self._branch(schema["items"], 0)
        if schema.get("type") == "string" and choices.chance(0.2):
            branch["format"] = choices.choice(list(FORMATS))
        if depth and choices.chance(0.2):
            branch.update(self._junctor(schema, depth - 1))
        return branch


def nodes(schema: Object) -> Iterator[Object]:
    """Yields the schema and those of all its fields, items and map values."""
    yield schema
    for inner in (*schema.get("properties", {}).values(), schema.get("items"), schema.get("additionalProperties")):
        if isinstance(inner, dict):
            yield from nodes(inner)
