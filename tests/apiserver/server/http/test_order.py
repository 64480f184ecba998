"""The order of keys and the final newline, which a client sees if it compares or prints JSON."""

from __future__ import annotations

import json

import pytest

from apiserver.server.storage import Stored, encode_value

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


async def test_an_error_has_the_text_of_kubernetes(http):
    _, body, _ = await http.raw("GET", f"{CONFIG_MAPS}/a&b")
    assert body == (
        b'{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"configmaps \\"a\\u0026b\\" not found",'
        b'"reason":"NotFound","details":{"name":"a\\u0026b","kind":"configmaps"},"code":404}\n'
    )


async def test_the_keys_of_maps_are_sorted_after_a_create_and_a_patch(http):
    obj = {"metadata": {"name": "a", "labels": {"z": "1", "m": "2"}}, "data": {"z": "1", "m": "2"}}
    await http.raw("POST", CONFIG_MAPS, json.dumps(obj).encode(), Content_Type="application/json")
    patch = json.dumps({"metadata": {"labels": {"a": "3"}}, "data": {"a": "3"}}).encode()
    _, body, _ = await http.raw("PATCH", f"{CONFIG_MAPS}/a", patch, Content_Type="application/merge-patch+json")
    patched = json.loads(body)
    assert list(patched["data"]) == list(patched["metadata"]["labels"]) == ["a", "m", "z"]


@pytest.mark.parametrize(
    ("metadata", "content"),
    [
        ({}, {"spec": {"z": 1, "a": 2}}),
        ({}, {"data": {"metadata": {"name": "b", "uid": "other"}}}),
        ({}, {"spec": {"ref": {"name": "b", "uid": "other"}}}),
        ({"labels": {"name": "b", "uid": "other"}}, {}),
        ({"annotations": {"a": '{"metadata":{"name":"b","uid":"other"}}'}}, {}),
        ({"ownerReferences": [{"name": "b", "uid": "other"}, {"name": "c", "uid": "third"}]}, {}),
    ],
)
def test_all_keys_of_a_custom_resource_are_sorted_wherever_else_it_has_a_uid(metadata, content):
    metadata = {"uid": "own", "name": "a", **metadata}
    obj = {"kind": "Thing", "apiVersion": "example.com/v1", "metadata": metadata, **content}
    expected = {**obj, "metadata": {**metadata, "resourceVersion": "7"}}
    encoded = Stored(b"", encode_value(obj, is_custom=True), 7).encoded
    assert encoded.decode() == json.dumps(expected, sort_keys=True, separators=(",", ":"))
