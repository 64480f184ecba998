"""Decoding of JSON and YAML: duplicate fields, limits, and errors."""

from __future__ import annotations

import json
import tracemalloc
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.errors import StatusError
from apiserver.objects.meta import decode_json, decode_patch, decode_yaml, encode, encode_yaml, load_documents
from apiserver.objects.meta.codec import MAX_OBJECTS, deep_copy, equal_json


def test_duplicate_fields_are_reported_with_their_path():
    assert decode_json(b'{"a":1}').duplicates == ()
    assert decode_json(b'{"a":1,"a":2}')[:2] == ({"a": 2}, ("a",))
    assert decode_json(b'{"m":[{"b":{"c":1,"c":1}}]}').duplicates == ("m[0].b.c",)
    assert decode_json(b'{"a":1,"\\u0061":2}').duplicates == ("a",)
    assert decode_patch(b'{"a":1,"a":2}')[:2] == ({"a": 2}, ("a",))
    assert decode_json(b'{"x":"\\u0022\\u0022","a":1,"a":2}').duplicates == ("a",)


@pytest.mark.integration
def test_duplicates_below_long_keys_take_little_memory():
    """The path of each inner key contains the long key. With all of them, this body would need 2 GB."""
    inner = ",".join(f'"{number}":1' for number in range(20_000))
    body = f'{{"a":1,"a":2,"{"k" * 100_000}":{{{inner}}}}}'.encode()
    tracemalloc.start()
    try:
        assert decode_json(body).duplicates == ("a",)
        assert tracemalloc.get_traced_memory()[1] < 100_000_000
    finally:
        tracemalloc.stop()


@pytest.mark.pure  # compiled functions have no limit of recursion, and decode this body as Go does
def test_a_deep_value_that_a_later_key_replaces_is_rejected():
    with pytest.raises(StatusError) as caught:
        decode_json(b'{"a":' + b"[" * 1000 + b"]" * 1000 + b',"a":1}')
    assert caught.value.code == 400


STRINGS = st.text(alphabet='ab"\\/\n\u00e9\u2028', max_size=4)
VALUES = st.recursive(
    st.one_of(st.none(), st.booleans(), st.integers(-(2**53), 2**53), STRINGS),
    lambda inner: st.one_of(st.lists(inner, max_size=3), st.dictionaries(STRINGS, inner, max_size=3)),
    max_leaves=10,
)


@given(st.dictionaries(STRINGS, VALUES, max_size=4), st.booleans(), st.booleans())
def test_objects_without_duplicates_are_decoded_unchanged(obj: dict[str, Any], ascii_only: bool, indented: bool):
    body = json.dumps(obj, ensure_ascii=ascii_only, indent=2 if indented else None).encode()
    assert decode_json(body)[:2] == (obj, ())
    assert decode_json(encode(obj))[:2] == (obj, ())


@given(st.dictionaries(STRINGS, VALUES, min_size=1, max_size=3), VALUES)
def test_added_duplicates_are_found(obj: dict[str, Any], other: Any):
    key = next(iter(obj))
    body = json.dumps(obj)[:-1] + f",{json.dumps(key)}:{json.dumps(other)}}}"
    assert decode_json(body.encode()).duplicates[-1:] == (key,)


@pytest.mark.parametrize(
    "body", [b"", b"{", b'{"a":', b'{"a":1,}', b"{'a':1}", b'{"a":NaN}', b"\xff", b'{"a":"\xff"}', b"{} {}", b"null"]
)
def test_bodies_that_are_not_objects_are_rejected(body: bytes):
    with pytest.raises(StatusError) as caught:
        decode_json(body, "Pod")
    assert caught.value.code == 400
    assert caught.value.message.startswith("the object provided is unrecognized (must be of type Pod): couldn't get")


def test_size_and_depth_are_limited():
    with pytest.raises(StatusError) as caught:
        decode_json(b'{"a":"' + b"x" * 100 + b'"}', max_bytes=50)
    assert caught.value.code == 413
    for depth in (300, 100_000):
        with pytest.raises(StatusError) as caught:
            decode_json(b'{"a":' + b"[" * depth + b"]" * depth + b"}")
        assert caught.value.code == 400


def test_yaml():
    body = b"kind: Pod\nmetadata:\n  name: x\n  date: 2020-01-01\n  name: z\n1: yes\n"
    decoded = decode_yaml(body)
    assert decoded.obj == {"kind": "Pod", "metadata": {"name": "z", "date": "2020-01-01"}, "1": True}
    assert decoded.duplicate_errors == ('line 5: key "name" already set in map',)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("yes", True), ("Off", False), ("n", False), ("'yes'", "yes"), ("~", None), ("", None), ("!!str 1", "1"),
        ("010", 8), ("0o10", 8), ("08", 8), ("0x1F", 31), ("-0b11", -3), ("1_000", 1000), ("+1", 1),
        ("1.0", 1), ("1e3", 1000), (".5", 0.5), ("1.2.3", "1.2.3"), ("1e999", "1e999"),
        # Integers beyond 64 bits, as kube-apiserver 1.34.3 reads them.
        ("1000000000000000000000000000000", 1e30), ("-10000000000000000000", -1e19), ("02000000000000000000000000", 2e24),
        ("0x10000000000000000", "0x10000000000000000"), ("+0xffffffffffffffff", "+0xffffffffffffffff"),
        ("-0x8000000000000001", "-0x8000000000000001"),
        ("1:30", "1:30"), ("1:1:1.5", "1:1:1.5"), ("2020-01-01", "2020-01-01"), ("=", "="), ("!!binary aGk=", "hi"),
    ],
)  # fmt: skip
def test_yaml_scalars_have_the_same_values_as_in_kubernetes(text, value):
    """Source: goyaml.v2 (resolve.go), which Kubernetes uses through sigs.k8s.io/yaml."""
    found = decode_yaml(f"a: {text}".encode()).obj["a"]
    assert (found, type(found)) == (value, type(value))


@pytest.mark.parametrize(
    "text", ["y", "N", "yes", "null", "", "1", "08", "0o10", "1e3", "1_0", "1:30", "2020-01-01", "<<", "="]
)
def test_encoded_yaml_keeps_strings_that_look_like_other_types(text):
    assert decode_yaml(encode_yaml({"a": text, text: "b"})).obj == {"a": text, text: "b"}


def test_yaml_merge_keys():
    body = b"base: &base {a: 1, b: 2}\nboth: {<<: [*base, {c: 3, a: 4}], b: 5}"
    assert decode_yaml(body).obj["both"] == {"a": 1, "b": 5, "c": 3}
    assert decode_yaml(b"a: <<\nb: [<<]\n'<<': c").obj == {"a": "<<", "b": ["<<"], "<<": "c"}


def test_long_sequences_of_numbers_and_colons_are_strings():
    text = "1:" * 1_000_000 + "1"
    assert decode_yaml(f"a: {text}".encode()).obj == {"a": text}


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"- a",
        b"a: [",
        b"\xff",
        b"a: !!int 99999999999999999999",
    ],
)
def test_invalid_yaml_is_rejected(body: bytes):
    with pytest.raises(StatusError) as caught:
        decode_yaml(body)
    assert caught.value.code == 400


def test_unknown_tags_and_later_documents_of_a_body_are_ignored():
    assert decode_yaml(b"a: !!python/object:example.A {}\nb: !x 1\n---\nc: d").obj == {"a": {}, "b": "1"}


def test_a_json_file_may_escape_slashes():
    assert load_documents(rb'{"a": "\/"}') == [{"a": "/"}]


def test_files_can_have_several_documents():
    text = b"day: 2020-01-01\n1: a\n---\n---\n- {b: &b [2], c: *b}\n"
    assert load_documents(text) == [{"day": "2020-01-01", "1": "a"}, None, [{"b": [2], "c": [2]}]]
    assert load_documents(b'{"a": 1}') == [{"a": 1}]
    assert load_documents(b"") == []


@pytest.mark.parametrize("text", [b"a: [", b"\xff", rb'a: "\/"', b"a: !!int 99999999999999999999"])
def test_invalid_files_raise_value_error(text: bytes):
    with pytest.raises(ValueError):
        load_documents(text)


def test_yaml_with_excessive_aliases_is_rejected():
    lines = ["a0: &a0 [x,x,x,x,x,x,x,x,x,x]"]
    lines += [f"a{n}: &a{n} [{','.join([f'*a{n - 1}'] * 10)}]" for n in range(1, 9)]
    with pytest.raises(StatusError, match="excessive aliasing"):
        decode_yaml("\n".join(lines).encode())
    with pytest.raises(StatusError):
        decode_yaml(b"a: &a\n  b: *a\n")


def test_number_of_objects_in_a_body_is_limited():
    """A body could have three million empty objects, and each step of a write would visit all of them."""
    body = b'{"a":[' + b",".join([b"{}"] * MAX_OBJECTS) + b"]}"
    with pytest.raises(StatusError) as caught:
        decode_json(body)
    assert caught.value.code == 413
    # Braces inside a string do not count.
    assert len(decode_json(b'{"a":"' + b"{" * (2 * MAX_OBJECTS) + b'"}').obj["a"]) == 2 * MAX_OBJECTS


@pytest.mark.parametrize("body", [b"- " * 100_000, b"[" * 100_000, b"a: " + b"{a: " * 10_000, b"? " * 50_000])
def test_deeply_nested_yaml_is_rejected(body: bytes):
    with pytest.raises(StatusError) as caught:
        decode_yaml(body)
    assert caught.value.code == 400


def test_the_data_of_a_large_secret_is_compared_and_copied_without_encoding_it():
    data = {"release": "x" * 1_000_000}
    tracemalloc.start()
    try:
        copy = deep_copy(data)
        assert equal_json(copy, data)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert copy is not data
    assert peak_bytes < 500_000
    assert not equal_json({"a": "x", "b": 1}, {"a": "x", "b": True})
