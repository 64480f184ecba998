"""Changes objects at random places of their schemas, with valid and invalid values.

An object that is filled at random is nearly always rejected for its first mistake. So a scenario starts from a valid manifest,
makes one or two changes at a time, and keeps those that the reference server accepts.
"""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path
from typing import Any

import yaml

from apiserver.client import Object
from apiserver.objects.meta import deep_copy
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.kinds.api import Api

TESTDATA = Path(__file__).parent / "testdata"
REMOVED: Any = sentinel("REMOVED")

_LONG = ["a" * 15, "a" * 16, "a" * 63, "a" * 64, "a." * 126 + "a", "a" * 254, "a" * 1025]
_ODD_STRINGS = [
    "",
    " ",
    "A",
    "a b",
    " a",
    "-a",
    "a_b",
    "a.b",
    "a/b",
    "/a",
    "../a",
    "a/../b",
    "..",
    "1",
    "*",
    "a%b",
    "a:b",
    "ä",
]
_ODD_INTEGERS = [-1, -1, 0, 0, 31, 101, 256, 512, 3601, 65535, 65536, 100_001, 2**31 - 1, 2**31, -(2**31), 2**32 + 1]
_TIMES = ["2020-01-01T00:00:00Z", "2024-02-29T12:30:00Z", "2024-03-01T00:00:00.5+02:00"]
_BY_TYPE: dict[str, tuple[list[Any], list[Any]]] = {
    "string": (["a", "a", "b", "c"], _ODD_STRINGS * 2 + _LONG),
    "byte": (["YQ==", "e30=", ""], ["a", "YQ", "YQ==\n", "-_8="]),
    "integer": ([0, 1, 1, 2, 3, 5, 30], _ODD_INTEGERS),
    "number": ([0, 1, 1.5], [-1, 1e30]),
    "boolean": ([True, True, False], [False]),
    "Quantity": (
        ["1", "1", "2", 2, "100m", "0.5", "1Gi", "2048Mi", "1e3", "0"],
        ["-1", "", "1x", "1.0001m", "1n", 0.5, " 1", "8Ei", "+1"],
    ),
    "IntOrString": ([1, 80, "a"], [*_ODD_INTEGERS, "", "1", "A", "101%", "-1%", "1.5%", "a--b", "a" * 16]),
    "Time": (_TIMES, ["", "2020-01-01", "0001-01-01T00:00:00Z", "1969-12-31T23:59:59Z", "2020-01-01t00:00:00z"]),
    "MicroTime": (["2020-01-01T00:00:00.000001Z", "2024-03-01T00:00:00.500000+02:00"], ["", *_TIMES]),
    "RawExtension": ([{"a": 1}, {"b": {"c": [1, None]}}, {"apiVersion": "v1", "kind": "A"}, {}], [[1], "a", 1]),
    "FieldsV1": ([{"f:metadata": {"f:labels": {"f:a": {}}}}, {}], [{"a": {}}, {"f:a": 1}]),
}  # fmt: skip
"""The likely and the odd values of each scalar type."""
_WRONG_TYPES = ["a", "1", 1, 1.5, True, [], ["a"], {}, {"a": "a"}]
_SMALLER_SIZES = {"ObjectMeta": 4, "JSONSchemaProps": 4, "PodTemplateSpec": 15}
"""Types that have scenarios of their own. With their real sizes, the fields beside them would hardly ever change."""
_METADATA_WEIGHTS = {"labels": 12, "annotations": 16, "finalizers": 6, "ownerReferences": 5, "managedFields": 1.5}
"""The other fields of ObjectMeta have the weight 0.5: a change of them is mostly rejected or ignored."""


class Values:
    """Generates and changes values. `noise` is the probability that a change is meant to be invalid."""

    def __init__(self, api: Api, choices: Choices, noise: float) -> None:
        self._api = api
        self._choices = choices
        self._noise = noise

    def edit(self, obj: Object, schema: Object, part: str = "") -> Object:
        """Returns a copy with one change. `part` is the path below which it is made, such as "spec.containers"."""
        return self._edit_struct(deep_copy(obj), schema, part.split(".") if part else [])

    def subset(self, value: Any, share: float = 0.8) -> Any:
        """Returns the value without some of its fields and items. It mostly keeps what may be the key of an item."""
        chance = self._choices.chance
        if isinstance(value, dict):
            kept = [key for key in value if chance(0.98 if key in ("name", "type", "port", "uid", "ip") else share)]
            return {key: self.subset(value[key], share) for key in kept}
        return [self.subset(item, share) for item in value if chance(share)] if isinstance(value, list) else value

    def _edit(self, value: Any, schema: Object, field: str, part: list[str]) -> Any:
        """Returns the changed value of a field, or REMOVED. `field` is "Type.field", and `value` is None if it is not set."""
        choices, (name, resolved) = self._choices, self._api.resolve(schema)
        is_scalar = name in _BY_TYPE or resolved.get("type") not in ("object", "array")
        if not part:
            if value is not None and choices.chance(0.15 if is_scalar else 0.04):
                return REMOVED
            if choices.chance(self._noise * (0.1 if is_scalar else 0.06)):
                empty = {"array": [], "object": {}}.get(resolved.get("type", ""))
                return choices.choice([None, None, empty, empty, deep_copy(choices.choice(_WRONG_TYPES))])
        if is_scalar:
            return self._scalar(schema, field, is_odd=choices.chance(self._noise))
        if resolved["type"] == "array":
            return self._edit_list(value if isinstance(value, list) else [], resolved["items"], field, part)
        if "properties" not in resolved:
            return self._edit_map(value if isinstance(value, dict) else {}, resolved, field)
        if isinstance(value, dict):
            return self._edit_struct(value, schema, part)
        value = self._new(schema, field)
        return self._edit_struct(value, schema, part) if part or choices.chance(0.75) else value

    def _edit_struct(self, value: Object, schema: Object, part: list[str]) -> Object:
        choices, (name, resolved) = self._choices, self._api.resolve(schema)
        fields = resolved["properties"]
        key = part[0] if part else choices.weighted({key: self._weight(name, key, fields, value) for key in fields})
        if not part and choices.chance(self._noise * 0.01):
            return value | {choices.choice(["unknown", key.capitalize()]): 1}
        changed = self._edit(value.get(key), fields[key], f"{name}.{key}", part[1:])
        if changed is REMOVED:
            del value[key]
            return value
        union = _find("unions", name)
        if union and re.fullmatch(union, key) and not choices.chance(self._noise / 2):
            value = {other: value[other] for other in value if not re.fullmatch(union, other)}
            for discriminator in ("type", "kind"):
                if discriminator in value and name != "MetricTarget":
                    value[discriminator] = key[0].upper() + key[1:]
        return value | {key: changed}

    def _weight(self, name: str, key: str, fields: Object, value: Object) -> float:
        """Prefers large types, so that deep fields are reached, and fields that are set, so that changes meet."""
        if name == "ObjectMeta":
            return _METADATA_WEIGHTS.get(key, 0.5)
        if "metadata" in fields and key in ("apiVersion", "kind", "metadata", "status"):
            return {"metadata": 1.5, "status": 0.3}.get(key, 0.03)
        if key == "ephemeralContainers":
            return 0.3  # only the subresource accepts them
        return self._size(fields[key]) ** 0.6 * (1.5 if key in value else 1)

    def _size(self, schema: Object) -> int:
        return _type_size(self._api, schema.get("items", schema).get("$ref", ""))

    def _edit_list(self, items: list[Any], schema: Object, field: str, part: list[str]) -> list[Any]:
        choices = self._choices
        if not items or (not part and choices.chance(0.25 if "$ref" in schema else 0.5)):
            at = choices.randint(0, len(items))
            item = self._edit(None, schema, field, part)
            return [*items[:at], item, *items[at:]]
        at = choices.randrange(len(items))
        if not part and choices.chance(self._noise * 0.15):
            return [*items, deep_copy(items[at])]
        if not part and len(items) > 1 and choices.chance(0.1):
            return items[::-1]
        items[at] = self._edit(items[at], schema, field, part)
        return [item for item in items if item is not REMOVED]

    def _edit_map(self, entries: Object, schema: Object, field: str) -> Object:
        choices = self._choices
        key = choices.choice(list(entries)) if entries and choices.chance(0.4) else self._key(field)
        if choices.chance(self._noise * 0.4):
            key = choices.choice([choices.typo(key), choices.choice(_ODD_STRINGS + _LONG)])
        if (known := _find("entries", key)) and choices.chance(0.8):
            return entries | {key: choices.choice(known)}
        changed = self._edit(entries.pop(key, None), schema.get("additionalProperties") or {}, f"{field}[]", [])
        return entries if changed is REMOVED else entries | {key: changed}

    def _key(self, field: str) -> str:
        return self._choices.choice(_find("keys", field) or ["a", "b", "c.d"])

    def _new(self, schema: Object, field: str, example: Any = None) -> Any:
        """Returns a small value that is likely to be valid: an example of the type, with all required fields."""
        choices, (name, resolved) = self._choices, self._api.resolve(schema)
        if name in _BY_TYPE or resolved.get("type") not in ("object", "array"):
            return self._scalar(schema, field, is_odd=False) if example is None else example
        if resolved["type"] == "array":
            return example or [self._new(resolved["items"], field)]
        if "properties" not in resolved:
            return example or {self._key(field): self._new(resolved.get("additionalProperties") or {}, f"{field}[]")}
        examples = [value for value in _find("values", field) or () if isinstance(value, dict)]
        example = deep_copy(example or choices.choice(examples or _find("examples", name) or [{}]))
        fields = resolved["properties"]
        keys = [key for key in fields if key in example or key in resolved.get("required", ())]
        return {key: self._new(fields[key], f"{name}.{key}", example.get(key)) for key in keys}

    def _scalar(self, schema: Object, field: str, *, is_odd: bool) -> Any:
        choices, (name, resolved) = self._choices, self._api.resolve(schema)
        kind = name if name in _BY_TYPE else "byte" if resolved.get("format") == "byte" else resolved.get("type")
        likely, odd = _BY_TYPE[kind or "RawExtension"]
        hinted = [value for value in _find("values", field) or () if type(value) in map(type, likely)]
        if kind == "IntOrString" and field.lower().endswith("port"):
            hinted.append("a")
        value = deep_copy(choices.choice(resolved.get("enum") or hinted or likely))
        if not is_odd:
            return value
        return choices.typo(value) if isinstance(value, str) and choices.chance(0.3) else deep_copy(choices.choice(odd))


@cache
def _type_size(api: Api, reference: str) -> int:
    """Returns the number of scalar fields in a type."""
    if not reference:
        return 1
    name, schema = api.resolve({"$ref": reference})
    if name in _SMALLER_SIZES:
        return _SMALLER_SIZES[name]
    fields = schema.get("properties", {}).values()
    return max(1, sum(_type_size(api, field.get("items", field).get("$ref", "")) for field in fields))


@cache
def _find(section: str, name: str) -> Any:
    """Returns the first entry in a section of values.yaml whose key matches the name, or None."""
    return next((entry for pattern, entry in _tables()[section] if pattern.fullmatch(name)), None)


@cache
def _tables() -> dict[str, list[tuple[re.Pattern[str], Any]]]:
    tables = yaml.safe_load((TESTDATA / "values.yaml").read_text())
    return {name: [(re.compile(key), entry) for key, entry in table.items()] for name, table in tables.items()}
