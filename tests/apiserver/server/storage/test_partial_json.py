"""Decoding a part of the stored JSON gives the same results as decoding all of it."""

from __future__ import annotations

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.server.storage import NestedField, Stored, encode_value
from apiserver.server.storage.partial_json import MIN_SKIPPED_BYTES

PHASE = NestedField("status", "phase")
LABELS = NestedField("metadata", "labels")
MISLEADING_TEXT = st.lists(st.sampled_from(['"', "\\", "]", "}", "},{", ",", "a", '"phase":', ',"fieldsV1":'])).map(
    "".join
)


@pytest.mark.parametrize(
    ("fields", "is_partial"),
    [
        ('"status":{"phase":"top"},"spec":{}', True),
        ('"status":{"a":[{"b":1}],"phase":"top","c":{"phase":"nested"}}', True),
        ('"status":{"phase":3}', True),
        ('"status":{"phase":null}', True),
        ('"status":{},"spec":{}', True),
        ('"status":{"a":{"phase":"nested"},"phase":"top"}', False),
        ('"status":{},"spec":{"phase":"other"}', False),
        ('"status":{"a\\"phase":"other","phase":"top"}', False),
        ('"status":{"phase":"a \\" quote"}', False),
        ('"status":{"phase":["list"]}', False),
        ('"spec":{"a":1,"status":{"phase":"nested"}},"status":{"phase":"top"}', False),
        ('"status":{"phase":"top"},"spec":{"a":1,"status":{"phase":"nested"}}', False),
        ('"status": {"phase": "top"}', False),
        ('"spec":{}', False),
    ],
)
def test_a_field_comes_from_the_top_level_wherever_it_is(fields: str, is_partial: bool):
    value = b'{"kind":"Pod","metadata":{},%b}' % fields.encode()
    content = Stored(b"key", value, 1).peek_content(PHASE)
    assert content.get("status", {}).get("phase") == orjson.loads(value).get("status", {}).get("phase")
    assert ("metadata" not in content) == is_partial


def test_a_custom_resource_does_not_get_the_labels_of_its_template():
    widget = {"apiVersion": "v1", "data": {"a": 1, "metadata": {"labels": {"app": "web"}}}, "metadata": {"name": "w"}}
    assert Stored(b"key", encode_value(widget, is_custom=True), 1).labels == {}


@given(st.dictionaries(MISLEADING_TEXT, MISLEADING_TEXT), MISLEADING_TEXT)
def test_no_text_misleads_a_selector(labels: dict[str, str], text: str):
    metadata = {"annotations": {text: text}, "labels": labels}
    stored = Stored(b"key", encode_value({"metadata": metadata, "status": {text: text, "phase": text}}), 1)
    assert stored.peek_content(LABELS)["metadata"]["labels"] == labels
    assert stored.peek_content(PHASE)["status"]["phase"] == text


def build_entry(key: str = "a", **more: str) -> dict:
    field_set = {"f:spec": {f"f:{key}": {}, "f:" + "x" * MIN_SKIPPED_BYTES: {}}, f"f:{key}": {}}
    return {"manager": key, "fieldsV1": field_set, **more}


def peek_both_ways(obj: dict) -> list[dict]:
    """Returns what the protobuf encoder gets before and after a Table has decoded the object. Both must be complete."""
    stored = Stored(b"key", encode_value(obj), 7)
    results = [stored.peek_for_protobuf()]
    assert stored.content
    results.append(stored.peek_for_protobuf())
    for result in results:
        assert orjson.dumps(result) == orjson.dumps(stored.decode())
    return results


def test_field_sets_are_not_decoded_for_protobuf():
    entries = [build_entry(), build_entry("b", subresource="status")]
    for result in peek_both_ways({"metadata": {"name": "p", "managedFields": entries, "uid": "u"}, "spec": {}}):
        assert [type(entry["fieldsV1"]) for entry in result["metadata"]["managedFields"]] == [orjson.Fragment] * 2


@pytest.mark.parametrize("own", [None, [], [{"manager": "a"}], [{"manager": "a"}, build_entry()], [build_entry()]])
def test_the_field_sets_of_a_template_stay_in_the_template(own: list | None):
    template = {"metadata": {"name": "t", "managedFields": [build_entry("template")]}}
    peek_both_ways({"metadata": {"managedFields": own, "name": "p"}, "spec": {"template": template}})


@given(st.lists(st.builds(build_entry, MISLEADING_TEXT, subresource=MISLEADING_TEXT), max_size=3))
def test_no_text_misleads_the_search_for_field_sets(entries: list[dict]):
    peek_both_ways({"metadata": {"name": "p", "managedFields": entries}, "spec": {"containers": []}})
