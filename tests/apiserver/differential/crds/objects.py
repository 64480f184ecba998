"""Generates valid and nearly valid values for a schema, and edits of stored values."""

from __future__ import annotations

from copy import deepcopy
from typing import Any

from apiserver.client import Object
from tests.apiserver.differential.choices import FORMATS, Choices

PRESERVE = "x-kubernetes-preserve-unknown-fields"
EMBEDDED = "x-kubernetes-embedded-resource"
INT_OR_STRING = "x-kubernetes-int-or-string"
LIST_TYPE = "x-kubernetes-list-type"
LIST_KEYS = "x-kubernetes-list-map-keys"
MAP_TYPE = "x-kubernetes-map-type"

PATTERNS = {
    "^[a-z]+$": ["a", "abc"],
    "b": ["b", "abc"],
    r"^\d+%?$": ["1", "50%"],
    r"^\w*$": ["", "a_1"],
    r"(?i)^a\b": ["a", "A b"],
    "^.{1,2}$": ["ä€", "😀"],
    r"^[[:alpha:]\pL]*\z": ["ab", "ä"],
}
"""Regular expressions, and strings that match them."""
_KEYS = ["a", "b", "c", "x.y", "x-y", "", "kind", "metadata"]
_METADATA: dict[str, tuple[list[Any], list[Any]]] = {
    "name": (["a", "A_b"], ["a/b", "..", 1, ""]),
    "generateName": (["a-"], ["a%", None]),
    "namespace": (["a"], ["A", ""]),
    "labels": ([{"a": "b"}, {"x.y/z": ""}], [{"a b": "c"}, {"a": 1}, {"a": None}, {}, []]),
    "annotations": ([{"a": "b c"}], [{"": "a"}, None]),
    "finalizers": ([["example.com/a"]], [["a b"], [], ["orphan", "foregroundDeletion"]]),
    "creationTimestamp": ([None, "2024-01-01T02:00:00+02:00"], ["today", ""]),
    "generation": ([1], [-1, 0, "1", 1.5]),
    "ownerReferences": ([[{"apiVersion": "v1", "kind": "A", "name": "a", "uid": "1"}]], [[{"name": "a"}], [None]]),
    "unknown": ([1], [None]),
}
"""Usual and unusual values of the fields of embedded metadata."""
_ATTEMPTS = 6


class Values:
    """Generates values. `noise` is the probability that a value deliberately deviates from its schema."""

    def __init__(self, choices: Choices, noise: float) -> None:
        self._choices = choices
        self._noise = noise

    def of(self, schema: Object) -> Any:
        """Returns a value that is likely to be valid, apart from the noise. Junctors and rules are not considered."""
        choices, kind = self._choices, schema.get("type")
        if self._deviates(0.4):
            return choices.choice([None, self.anything(1)])
        if schema.get("nullable") and choices.chance(0.2):
            return None
        if schema.get("enum") and not self._deviates():
            return deepcopy(choices.choice(schema["enum"]))
        if kind == "object":
            return self._object(schema)
        if kind == "array":
            return self._list(schema)
        if schema.get(INT_OR_STRING):
            kind = choices.choice(["integer", "string"])
        if kind == "string":
            return self._string(schema)
        if kind in ("integer", "number"):
            return self._number(schema, kind)
        return choices.chance(0.5) if kind == "boolean" else self.anything(2)

    def anything(self, depth: int) -> Any:
        choices = self._choices
        kind = choices.choice(["string", "integer", "number", "constant", *["list", "object", "object"] * (depth > 0)])
        if kind == "list":
            return [self.anything(depth - 1) for _ in range(choices.randint(0, 2))]
        if kind == "object":
            return {key: self.anything(depth - 1) for key in choices.some(_KEYS, 0, 2)}
        return choices.choice([True, False, None]) if kind == "constant" else choices.scalar(kind)

    def edit(self, value: Any, schema: Object) -> Any:
        """Returns the value with one change, usually deep inside. The argument is not modified."""
        choices = self._choices
        if isinstance(value, dict) and choices.chance(0.93):
            key = choices.choice([*value, *schema.get("properties", _KEYS[:3])] or _KEYS)
            inner = field_schema(schema, key)
            if key in value and choices.chance(0.15):
                return {name: each for name, each in value.items() if name != key}
            return {**value, key: self.edit(value[key], inner) if key in value else self.of(inner)}
        if isinstance(value, list) and value and choices.chance(0.9):
            items, at = schema.get("items", {}), choices.randrange(len(value))
            change = choices.weighted({"edit": 4, "insert": 2, "remove": 1, "reverse": 2, "duplicate": 0.5})
            if change == "reverse":
                return value[::-1]
            if change == "edit":
                return [*value[:at], self.edit(value[at], items), *value[at + 1 :]]
            if change == "remove":
                return value[:at] + value[at + 1 :]
            return [*value[:at], self.of(items) if change == "insert" else value[-1], *value[at:]]
        if type(value) is int and choices.chance(0.1):
            return float(value)
        return self.of(schema)

    def subset(self, value: Any) -> Any:
        """Returns the value without some of its fields, as a field manager would apply it."""
        if isinstance(value, dict):
            return {key: self.subset(each) for key, each in value.items() if self._choices.chance(0.8)}
        return [each for each in value if self._choices.chance(0.8)] if isinstance(value, list) else value

    def _deviates(self, factor: float = 1) -> bool:
        return self._choices.chance(self._noise * factor)

    def _string(self, schema: Object) -> str:
        choices, name = self._choices, schema.get("format")
        if name in FORMATS:
            return choices.typo(choices.scalar(name)) if self._deviates(4) else choices.scalar(name)
        if schema.get("pattern") in PATTERNS and not self._deviates(3):
            return choices.choice(PATTERNS[schema["pattern"]])
        for _ in range(1 if self._deviates(3) else _ATTEMPTS):
            text = choices.scalar("string")
            if schema.get("minLength", 0) <= len(text) <= schema.get("maxLength", len(text)):
                break
        return text

    def _number(self, schema: Object, kind: str) -> float:
        choices = self._choices
        if self._deviates(3):
            bounds = [schema[keyword] for keyword in ("minimum", "maximum") if keyword in schema]
            return choices.choice([*bounds, choices.scalar("number"), float(choices.scalar("integer"))])
        for _ in range(_ATTEMPTS):
            number = choices.randint(0, 6) * schema["multipleOf"] if "multipleOf" in schema else choices.scalar(kind)
            number = int(number) if kind == "integer" else number
            if schema.get("minimum", number) <= number <= schema.get("maximum", number):
                break
        return number

    def _size(self, schema: Object, what: str) -> int:
        size = self._choices.randint(0, 3)
        return size if self._deviates(2) else max(schema.get(f"min{what}", 0), min(size, schema.get(f"max{what}", 3)))

    def _list(self, schema: Object) -> list[Any]:
        items = [self.of(schema.get("items", {})) for _ in range(self._size(schema, "Items"))]
        if schema.get(LIST_TYPE, "atomic") == "atomic" or self._deviates(3):
            return items
        keys = schema.get(LIST_KEYS)
        identities = [[item.get(key) for key in keys] if keys and isinstance(item, dict) else item for item in items]
        return [item for at, item in enumerate(items) if identities[at] not in identities[:at]]

    def _object(self, schema: Object) -> Object:
        choices, required = self._choices, schema.get("required", ())
        names = [
            name
            for name in schema.get("properties", ())
            if (not self._deviates() if name in required else choices.chance(0.8))
        ]
        if schema.get("additionalProperties") or schema.get(PRESERVE) or self._deviates(2):
            names += choices.sample(_KEYS, self._size(schema, "Properties"))
        value = {name: self.of(field_schema(schema, name)) for name in names}
        return value | self._resource() if schema.get(EMBEDDED) else value

    def _resource(self) -> Object:
        choices = self._choices
        resource: Object = {"apiVersion": "example.com/v1", "kind": "Part"}
        if choices.chance(0.7):
            names = choices.some(list(_METADATA), 0, 3)
            metadata = {name: choices.choice(_METADATA[name][self._deviates(3)]) for name in names}
            resource["metadata"] = deepcopy(metadata)
        if self._deviates(3):
            resource[choices.choice(list(resource))] = choices.choice(["", " ", "a/b/c", "a_b", "/", 1, None])
        if self._deviates():
            del resource[choices.choice(list(resource))]
        return resource


def field_schema(schema: Object, name: str) -> Object:
    """Returns the schema of an object's field, or an empty one if the field is unknown."""
    found = schema.get("properties", {}).get(name, schema.get("additionalProperties"))
    return found if isinstance(found, dict) else {}
