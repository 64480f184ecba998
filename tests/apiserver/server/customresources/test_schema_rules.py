"""Validation of the schemas of custom resources, and of the patterns and JSON paths in them."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from apiserver.objects.kinds.apiextensions.crd_schema import validate_schema
from apiserver.objects.meta import Type
from apiserver.objects.meta.structural import (
    PathError,
    PatternError,
    Schema,
    build_type,
    compile_path,
    compile_pattern,
)
from tests.apiserver.objects.kinds.cases import error_messages

pytestmark = pytest.mark.usefixtures("default_version")

OBJECT, STRING = {"type": "object"}, {"type": "string"}


def _root(**properties):
    return {"type": "object", "properties": properties}


def _list_map(keys, properties, **more):
    items = {"type": "object", "properties": properties, **more}
    return {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": keys, "items": items}


@pytest.mark.parametrize(
    "schema",
    [
        _root(),
        _root(spec={"type": "object", "x-kubernetes-preserve-unknown-fields": True}),
        _root(spec={"x-kubernetes-preserve-unknown-fields": True}),
        _root(port={"x-kubernetes-int-or-string": True, "anyOf": [{"type": "integer"}, {"type": "string"}]}),
        _root(port={
            "x-kubernetes-int-or-string": True,
            "allOf": [{"anyOf": [{"type": "integer"}, {"type": "string"}]}, {"pattern": "x"}],
        }),
        _root(l=_list_map(["name"], {"name": STRING}, required=["name"])),
        _root(l=_list_map(["name"], {"name": {"type": "string", "default": ""}})),
        _root(metadata={"type": "object", "properties": {"name": {"type": "string", "maxLength": 5}}}),
        _root(spec={"type": "object", "properties": {"a": STRING}, "oneOf": [{"properties": {"a": {"minLength": 1}}}]}),
    ],
    ids=str,
)  # fmt: skip
def test_valid_schemas(schema):
    assert validate_schema(schema, "s") == []


@pytest.mark.parametrize(
    ("schema", "errors"),
    [
        ({}, ["s.type: Required value: must not be empty at the root"]),
        (
            _root(a={"type": "string", "$schema": "x"}),
            ["s: Invalid value: \"\": OpenAPIV3Schema 'schema' is not supported"],
        ),
        ({"type": "array", "items": STRING}, ['s.type: Invalid value: "array": must be object at the root']),
        (_root(a={}), ["s.properties[a].type: Required value: must not be empty for specified object fields"]),
        (_root(a={"type": "array"}), ["s.properties[a].items: Required value: must be specified"]),
        (
            _root(a={"type": "array", "items": {}}),
            ["s.properties[a].items.type: Required value: must not be empty for specified array items"],
        ),
        (
            {"type": "object", "additionalProperties": STRING},
            ["s.additionalProperties: Forbidden: must not be used at the root"],
        ),
        (
            _root(a={"type": "string", "anyOf": [{"type": "string"}]}),
            ["s.properties[a].anyOf[0].type: Forbidden: must be empty to be structural"],
        ),
        (
            {"type": "object", "not": {"properties": {"b": {"minLength": 1}}}},
            ["s.properties[b]: Required value: because it is defined in s.not.properties[b]"],
        ),
        (
            _root(metadata={"type": "object", "properties": {"labels": OBJECT}}),
            [
                "s.properties[metadata]: Forbidden: must not specify anything other than name and generateName, but "
                "metadata is implicitly specified"
            ],
        ),
        (_root(a={"$ref": "#/x", "type": "object"}), ["s.properties[a].$ref: Forbidden: $ref is not supported"]),
        (
            _root(a={"type": "strin"}),
            [
                's.properties[a].type: Unsupported value: "strin": supported values: "array", "boolean", "integer", '
                '"number", "object", "string"'
            ],
        ),
        (
            _root(a={"type": "array", "uniqueItems": True, "items": STRING}),
            [
                "s.properties[a].uniqueItems: Forbidden: uniqueItems cannot be set to true since the runtime "
                "complexity becomes quadratic"
            ],
        ),
        (
            _root(a={"type": "object", "properties": {"b": STRING}, "additionalProperties": STRING}),
            [
                "s.properties[a].additionalProperties: Forbidden: additionalProperties and properties are mutual "
                "exclusive"
            ],
        ),
        (
            _root(a={"type": "string", "pattern": "(?=x)"}),
            [
                's.properties[a].pattern: Invalid value: "(?=x)": must be a valid regular expression, but isn\'t: '
                "error parsing regexp: invalid or unsupported Perl syntax: `(?=`"
            ],
        ),
        (
            _root(l=_list_map(["name"], {"name": STRING})),
            [
                "s.properties[l].items.properties[name].default: Required value: this property is in "
                "x-kubernetes-list-map-keys, so it must have a default or be a required property"
            ],
        ),
        (
            _root(l=_list_map([], {"name": STRING})),
            [
                "s.properties[l].x-kubernetes-list-map-keys: Required value: must not be empty if "
                "x-kubernetes-list-type is map"
            ],
        ),
        (
            _root(l=_list_map(["id"], {"name": STRING})),
            [
                's.properties[l].x-kubernetes-list-map-keys: Invalid value: ["id"]: entries must all be names of item '
                "properties"
            ],
        ),
        (
            _root(l={"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "object"}}),
            [
                "s.properties[l].items.x-kubernetes-map-type: Invalid value: null: must be atomic as item of a list with "
                "x-kubernetes-list-type=set"
            ],
        ),
        (
            _root(a={"type": "string", "x-kubernetes-validations": [{"rule": " "}]}),
            ["s.properties[a].x-kubernetes-validations[0].rule: Required value: rule is not specified"],
        ),
        (
            _root(a={"type": "object", "x-kubernetes-embedded-resource": True}),
            [
                "s.properties[a].properties: Required value: must not be empty if x-kubernetes-embedded-resource is "
                "true without x-kubernetes-preserve-unknown-fields"
            ],
        ),
    ],
    ids=lambda value: str(value)[:60],
)
def test_invalid_schemas(schema, errors):
    assert error_messages(validate_schema(schema, "s")) == errors


@pytest.mark.parametrize(
    ("pattern", "matches", "others"),
    [
        ("^[a-z]([-a-z0-9]*[a-z0-9])?$", ["a", "a-b"], ["a\n", "-"]),
        (r"^\d+\z", ["1"], ["\u0661", "1\n"]),
        ("(?i)abc", ["xABCx"], ["ab"]),
        ("a(?i)b", ["aB"], ["AB"]),
        ("^(?:a|b(?i)c)$", ["bC", "a"], ["A"]),
        ("[[:alpha:]]+", ["a"], ["1"]),
        (r"\pL", ["\u00e9"], ["1"]),
        (r"^[\w.-]+$", ["a.b-c"], ["\u00e9"]),
        (r"^\Qa.b\E$", ["a.b"], ["axb"]),
        ("x{,3}", ["x{,3}"], ["x"]),
        ("(?m)^b$", ["a\nb"], ["a b"]),
        ("^$|^[0-9]+$", ["", "1"], ["a"]),
        ("^[-+]$", ["-"], ["a"]),
    ],
)
def test_patterns_have_the_syntax_of_go(pattern, matches, others):
    regex = compile_pattern(pattern)
    assert all(regex.search(text) for text in matches)
    assert not any(regex.search(text) for text in others)


@pytest.mark.parametrize(
    ("pattern", "message"),
    [
        ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        ("a**", "invalid nested repetition operator: `**`"),
        ("a++", "invalid nested repetition operator: `++`"),
        ("(a", "missing closing ): `(a`"),
        ("a)", "unexpected ): `a)`"),
        ("[a", "missing closing ]: `[a`"),
        ("[z-a]", "invalid character class range: `z-a`"),
        ("\\1", "invalid escape sequence: `\\1`"),
        ("a{2000}", "invalid repeat count: `{2000}`"),
        ("+a", "missing argument to repetition operator: `+`"),
        ("(?<a", "invalid named capture: `(?<a`"),
        ("a\\", "trailing backslash at end of expression: ``"),
    ],
)
def test_invalid_patterns(pattern, message):
    with pytest.raises(PatternError) as caught:
        compile_pattern(pattern)
    assert str(caught.value) == f"error parsing regexp: {message}"


@pytest.mark.parametrize(
    ("pattern", "text", "matches"),
    [
        ("^(a|a?)+$", "a" * 100_000 + "b", False),
        ("^(a|b|ab)*c$", "ab" * 50_000, False),
        ("^(a?){60}a{60}$", "a" * 60, True),
        ("^([a-z]|[a-z0-9]x?)*$", "ax" * 50_000 + "!", False),
        ("^.*a.*b.*c.*d$", "abc" * 30_000, False),
    ],
)
def test_patterns_are_matched_in_linear_time(pattern, text, matches):
    """Python's `re` would take longer than the age of the universe for the first of them."""
    assert bool(compile_pattern(pattern).search(text)) is matches


OBJ = {
    "spec": {"replicas": 3, "list": [{"name": "a", "n": 1}, {"name": "b", "n": 2}]},
    "metadata": {"labels": {"app.kubernetes.io/name": "x"}},
    "status": {"conditions": [{"type": "Ready", "status": "True"}, {"type": "Old", "status": "False"}]},
}


@pytest.mark.parametrize(
    ("path", "found"),
    [
        (".spec.replicas", [3]),
        (".spec.absent.more", []),
        (".metadata.labels['app.kubernetes.io/name']", []),  # its dots separate fields
        (r".metadata.labels['app\.kubernetes\.io/name']", ["x"]),
        (r".metadata.labels.app\.kubernetes\.io/name", ["x"]),
        ('.status.conditions[?(@.type=="Ready")].status', ["True"]),
        ("[?(@.n>1)]", []),
        (".spec.list[].name", ["a"]),
        (".spec .replicas", [3]),
        (".spec.replicas}, more", [3]),
        (".spec.replicas[0]", []),
        (".spec.list[?(@.n>'1')].name", []),
        (".spec.list[?(x)].n", [1, 2]),
        (".spec.list[?(@.n>1)].name", ["b"]),
        (".spec.list[*].name", ["a", "b"]),
        (".spec.list[0].name", ["a"]),
        (".spec.list[-1].name", ["b"]),
        (".spec.list[0:1].name", ["a"]),
        (".spec.list[0,1].n", [1, 2]),
        ("..name", ["a", "b"]),
        (".spec.list[5].name", []),
    ],
)
def test_paths(path, found):
    assert compile_path(path)(OBJ) == found


@pytest.mark.parametrize(
    "path", [".a[", ".a[x]", ".a[ 0 ]", "....", ".a[?(@.b=='c)]", ".a]", ".a,.b", "..*", '.a["b"]', ".a[-]"]
)
def test_invalid_paths(path):
    with pytest.raises(PathError):
        compile_path(path)


def test_types_say_how_lists_and_maps_are_merged():
    schema = Schema(_root(
        spec=_root(
            pairs=_list_map(["name"], {"name": STRING}, required=["name"]),
            names={"type": "array", "items": STRING, "x-kubernetes-list-type": "set"},
            plain={"type": "array", "items": STRING},
            one={"type": "object", "x-kubernetes-map-type": "atomic", "properties": {"a": STRING}},
            labels={"type": "object", "additionalProperties": STRING},
            free={"x-kubernetes-preserve-unknown-fields": True},
        )
    ))  # fmt: skip
    metadata = Type("struct", "meta.v1.ObjectMeta", "v1.ObjectMeta")
    root = build_type(schema, "Widget", metadata)
    assert root.fields["metadata"].type is metadata
    fields = root.fields["spec"].type.fields
    assert (fields["pairs"].list_type, fields["pairs"].list_map_keys) == ("map", ("name",))
    assert fields["names"].list_type == "set"
    assert fields["plain"].list_type == "atomic"
    assert fields["one"].type.is_atomic
    assert fields["labels"].type.kind == "map"
    assert fields["free"].type.kind == "raw"


def test_a_path_reads_no_more_values_than_it_returns():
    class Counted(list[int]):
        read = 0

        def __iter__(self) -> Iterator[int]:
            for value in super().__iter__():
                Counted.read += 1
                yield value

    assert len(compile_path("[*][*]")([Counted(range(1000))] * 100)) == 10_000
    assert Counted.read <= 10_001


@pytest.mark.parametrize(
    ("default", "rule", "error"),
    [
        (100, "double(self) > 1.0", None),
        ("5%", "type(self) == string", None),
        (100, "type(self) != int", "failed rule"),
        (1.5, "self == self", "expected XIntOrString value to be either a string or integer"),
    ],
)
def test_rules_see_the_type_of_an_int_or_string_default(default, rule, error):
    port = {"x-kubernetes-int-or-string": True, "default": default, "x-kubernetes-validations": [{"rule": rule}]}
    messages = error_messages(validate_schema(_root(port=port), "s"))
    if error is None:
        assert messages == []
    else:
        assert error in messages[0]
