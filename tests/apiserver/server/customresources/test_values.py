"""Validation, pruning and defaults of custom resources, with a schema that has fields of every type."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.meta import DefaultsBudget
from apiserver.objects.meta.structural import (
    Schema,
    drop_nulls,
    find_causes,
    find_causes_of_change,
    find_duplicates,
    prune,
    set_defaults,
)
from tests.apiserver.objects.kinds.cases import error_messages

pytestmark = pytest.mark.usefixtures("default_version")

STRING, INTEGER = {"type": "string"}, {"type": "integer"}
PAIR = {"type": "object", "required": ["name"], "properties": {"name": STRING, "value": INTEGER}}

with using_features(find_features(DEFAULT_VERSION)):
    SCHEMA = Schema(
        {
            "type": "object",
            "properties": {
                "spec": {
                    "type": "object",
                    "required": ["size"],
                    "properties": {
                        "size": {"type": "integer", "default": 1, "minimum": 1, "maximum": 9},
                        "below": {"type": "number", "maximum": 2.5, "exclusiveMaximum": True},
                        "even": {"type": "integer", "multipleOf": 2},
                        "tiny": {"type": "number", "multipleOf": 1e-300},
                        "small": {"type": "integer", "format": "int32"},
                        "mode": {"type": "string", "enum": ["fast", "slow"]},
                        "level": {"type": "integer", "enum": [1, 2]},
                        "code": {"type": "string", "pattern": "^[a-z]+$", "minLength": 2, "maxLength": 4},
                        "when": {"type": "string", "format": "date-time"},
                        "port": {"x-kubernetes-int-or-string": True},
                        "note": {"type": "string", "nullable": True},
                        "tags": {"type": "array", "maxItems": 2, "items": STRING, "x-kubernetes-list-type": "set"},
                        "few": {"type": "array", "minItems": 1, "items": STRING},
                        "pairs": {
                            "type": "array",
                            "items": PAIR,
                            "x-kubernetes-list-type": "map",
                            "x-kubernetes-list-map-keys": ["name"],
                        },
                        "counts": {"type": "object", "maxProperties": 2, "additionalProperties": INTEGER},
                        "one": {
                            "type": "object",
                            "properties": {"a": STRING, "b": STRING},
                            "oneOf": [{"required": ["a"]}, {"required": ["b"]}],
                        },
                        "some": {"type": "integer", "anyOf": [{"maximum": 1}, {"minimum": 5}]},
                        "every": {"type": "string", "allOf": [{"minLength": 2}, {"pattern": "x"}]},
                        "never": {"type": "string", "not": {"enum": ["bad"]}},
                        "free": {
                            "type": "object",
                            "x-kubernetes-preserve-unknown-fields": True,
                            "properties": {"in": PAIR},
                        },
                    },
                }
            },
        }
    )
OUT_OF_RANGE = '<nil>: Invalid value: "": Checked value must be of type integer'


def _errors(spec: Any) -> list[str]:
    if isinstance(spec, dict):
        spec = {"size": 1, **spec}
    return error_messages(find_causes({"spec": spec}, SCHEMA))


@pytest.mark.parametrize(
    ("spec", "errors"),
    [
        ("x", ['spec: Invalid value: "string": spec in body must be of type object: "string"']),
        ({"size": "1"}, ['spec.size: Invalid value: "string": spec.size in body must be of type integer: "string"']),
        ({"size": None}, ['spec.size: Invalid value: "null": spec.size in body must be of type integer: "null"']),
        ({"size": 2.0}, []),
        (
            {"size": 2.5},
            [
                'spec.size: Invalid value: "number": spec.size in body must be of type integer: "number"',
                f"{OUT_OF_RANGE} (default format) in spec.size",
            ],
        ),
        ({"size": 10}, ["spec.size: Invalid value: 10: spec.size in body should be less than or equal to 9"]),
        ({"size": 0}, ["spec.size: Invalid value: 0: spec.size in body should be greater than or equal to 1"]),
        ({"below": 2.5}, ["spec.below: Invalid value: 2.5: spec.below in body should be less than 2.5"]),
        ({"below": 2.0}, []),
        ({"below": 2}, ["spec.below: Invalid value: 2: spec.below in body should be less than 2"]),
        ({"even": 3}, ["spec.even: Invalid value: 3: spec.even in body should be a multiple of 2"]),
        ({"small": 2**31 - 1}, []),
        ({"small": 2**31}, [f"{OUT_OF_RANGE} with format int32 in spec.small"]),
        ({"small": -(2**31)}, []),
        ({"small": -(2**31) - 1}, [f"{OUT_OF_RANGE} with format int32 in spec.small"]),
        (
            {"small": 2**63},
            [
                'spec.small: Invalid value: "float64": spec.small in body must be of type int32: "float64"',
                f"{OUT_OF_RANGE} with format int32 in spec.small",
            ],
        ),
        ({"tiny": 1e300}, ["spec.tiny: Invalid value: 1e+300: spec.tiny in body should be a multiple of 1e-300"]),
        ({"mode": "warp"}, ['spec.mode: Unsupported value: "warp": supported values: "fast", "slow"']),
        ({"level": 3}, ['spec.level: Unsupported value: 3: supported values: "1", "2"']),
        ({"code": "a"}, ['spec.code: Invalid value: "a": spec.code in body should be at least 2 chars long']),
        ({"code": "abcde"}, ["spec.code: Too long: may not be more than 4 bytes"]),
        ({"code": "AB"}, ["spec.code: Invalid value: \"AB\": spec.code in body should match '^[a-z]+$'"]),
        ({"code": "ab\n"}, ["spec.code: Invalid value: \"ab\\n\": spec.code in body should match '^[a-z]+$'"]),
        ({"when": "2024-02-30T00:00:00Z"}, [
            'spec.when: Invalid value: "2024-02-30T00:00:00Z": spec.when in body must be of type date-time: '
            '"2024-02-30T00:00:00Z"',
        ]),
        ({"when": "2024-02-29T00:00:00Z", "port": "http"}, []),
        ({"port": True}, ['spec.port: Invalid value: "boolean": spec.port in body must be of type integer,string: "boolean"']),
        ({"note": None}, []),
        ({"tags": ["a", "b", "c"]}, ["spec.tags: Too many: 3: must have at most 2 items"]),
        ({"few": []}, ["spec.few: Invalid value: 0: spec.few in body should have at least 1 items"]),
        ({"pairs": [{"value": 1}]}, ["spec.pairs[0].name: Required value"]),
        ({"counts": {"a": "b"}}, [
            'spec.counts.a: Invalid value: "string": spec.counts.a in body must be of type integer: "string"',
        ]),
        ({"counts": {"a": 1, "b": 2, "c": 3}}, ["spec.counts: Too many: 3: must have at most 2 items"]),
        ({"one": {"a": "", "b": ""}}, [
            '<nil>: Invalid value: "": "spec.one" must validate one and only one schema (oneOf). Found 2 valid alternatives',
        ]),
        ({"one": {}}, [
            '<nil>: Invalid value: "": "spec.one" must validate one and only one schema (oneOf). Found none valid',
            "spec.one.a: Required value",
        ]),
        ({"some": 3}, [
            '<nil>: Invalid value: "": "spec.some" must validate at least one schema (anyOf)',
            "spec.some: Invalid value: 3: spec.some in body should be less than or equal to 1",
        ]),
        ({"every": "ab"}, [
            "spec.every: Invalid value: \"ab\": spec.every in body should match 'x'",
            '<nil>: Invalid value: "": "spec.every" must validate all the schemas (allOf)',
        ]),
        ({"never": "bad"}, ['<nil>: Invalid value: "": "spec.never" must not validate the schema (not)']),
        ({"free": {"anything": [1, {"x": None}]}}, []),
        ({"free": {"in": {}}}, ["spec.free.in.name: Required value"]),
    ],
    ids=lambda value: str(value)[:40],
)  # fmt: skip
def test_validation(spec, errors):
    assert _errors(spec) == errors


def test_missing_required_fields_are_errors():
    assert [cause.field for cause in find_causes({"spec": {}}, SCHEMA)] == ["spec.size"]


def test_updates_ignore_errors_of_unchanged_values():
    old = {"spec": {"size": 10, "mode": "warp", "pairs": [{"name": "a", "value": "x"}]}}
    moved = {"spec": {"size": 10, "mode": "warp", "note": "n", "pairs": [{"name": "b"}, {"name": "a", "value": "x"}]}}
    assert find_causes_of_change(moved, old, SCHEMA) == []
    changed = {"spec": {"size": 11, "mode": "warp", "pairs": [{"name": "a", "value": "y"}]}}
    assert [cause.field for cause in find_causes_of_change(changed, old, SCHEMA)] == [
        "spec.size",
        "spec.pairs[0].value",
    ]


def test_changed_atomic_lists_are_validated_as_a_whole():
    schema = Schema({"type": "object", "properties": {"l": {"type": "array", "items": INTEGER}}})
    assert find_causes_of_change({"l": ["x", 1]}, {"l": ["x"]}, schema) != []
    assert find_causes_of_change({"l": ["x"], "n": 1}, {"l": ["x"]}, schema) == []


def test_a_change_from_true_to_1_is_validated():
    schema = Schema({"type": "object", "properties": {"n": {"type": "boolean"}}})
    assert find_causes_of_change({"n": 1}, {"n": True}, schema) != []


def test_pruning_reports_unknown_fields():
    obj = {
        "apiVersion": "v1", "kind": "X", "metadata": {"stays": 1}, "extra": 1,
        "spec": {"bogus": {}, "pairs": [{"name": "a", "odd": 1}], "free": {"kept": {"x": 1}, "in": {"name": "", "odd": 2}}},
    }  # fmt: skip
    unknown: list[str] = []
    prune(obj, SCHEMA, unknown, is_resource=True)
    assert sorted(unknown) == ["extra", "spec.bogus", "spec.free.in.odd", "spec.pairs[0].odd"]
    assert obj == {
        "apiVersion": "v1", "kind": "X", "metadata": {"stays": 1},
        "spec": {"pairs": [{"name": "a"}], "free": {"kept": {"x": 1}, "in": {"name": ""}}},
    }  # fmt: skip


def test_embedded_resources_keep_their_type_and_metadata():
    schema = Schema({
        "type": "object",
        "properties": {"template": {
            "type": "object", "x-kubernetes-embedded-resource": True, "properties": {"spec": {"type": "object"}},
        }},
    })  # fmt: skip
    obj = {"template": {"apiVersion": "v1", "kind": "P", "metadata": {"name": "x"}, "spec": {"a": 1}, "b": 2}}
    unknown: list[str] = []
    prune(obj, schema, unknown)
    assert obj == {"template": {"apiVersion": "v1", "kind": "P", "metadata": {"name": "x"}, "spec": {}}}
    assert unknown == ["template.spec.a", "template.b"]


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, {"size": 1}),
        ({"size": None}, {"size": 1}),
        ({"note": None}, {"note": None, "size": 1}),
        ({"mode": None}, {"size": 1}),
        ({"counts": {"a": None, "b": 1}}, {"counts": {"b": 1}, "size": 1}),
    ],
)
def test_defaults_replace_nulls(spec, expected):
    obj = {"spec": spec}
    drop_nulls(obj, SCHEMA)
    set_defaults(obj, SCHEMA, DefaultsBudget())
    assert obj == {"spec": expected}


def test_missing_objects_get_no_defaults():
    obj: dict[str, Any] = {}
    set_defaults(obj, SCHEMA, DefaultsBudget())
    assert obj == {}


def test_default_objects_are_completed_and_copied():
    inner = {"type": "object", "default": {}, "properties": {"n": {"type": "integer", "default": 3}}}
    schema = Schema({"type": "object", "properties": {"spec": inner}})
    first: dict[str, Any] = {}
    set_defaults(first, schema, DefaultsBudget())
    first["spec"]["n"] = 7
    second: dict[str, Any] = {}
    set_defaults(second, schema, DefaultsBudget())
    assert second == {"spec": {"n": 3}}


def test_duplicates_in_sets_and_list_maps():
    obj = {"spec": {"tags": ["a", "a", "a"], "pairs": [{"name": "x"}, {"name": "x", "value": 2}, {"name": "y"}]}}
    assert error_messages(find_duplicates(obj, SCHEMA)) == [
        'spec.tags[1]: Duplicate value: "a"',
        'spec.pairs[1]: Duplicate value: {"name":"x"}',
    ]


def test_paths_below_long_keys_are_shortened():
    """Every path would contain the key, and together they would not fit into memory."""
    values = {"type": "object", "properties": {"sizes": {"type": "array", "items": INTEGER}}}
    schema = Schema({"type": "object", "additionalProperties": values})
    obj = {"k" * 100_000: {"sizes": ["x"] * 200, **{f"other{number}": 1 for number in range(200)}}}
    causes = find_causes(obj, schema)
    assert len(causes) == 200
    assert causes[-1].field == "k" * 999 + "[199]"
    unknown: list[str] = []
    prune(obj, schema, unknown)
    assert unknown == ["k" * 1000 + f".other{number}" for number in range(100)]
    assert list(obj.values()) == [{"sizes": ["x"] * 200}]
