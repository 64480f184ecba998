"""Tables and lists of metadata cut the metadata out of the stored JSON."""

from __future__ import annotations

import json
from typing import Any

import pytest

from apiserver.server.storage import Stored, encode_value
from tests.apiserver.server.http.conftest import CONFIGMAPS, TABLE, Http

METADATA_LIST = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"
METADATA = {"name": "a", "annotations": {"a": '"metadata":{},"spec":{', "b": "é"}}
COMPACT: dict[str, Any] = {"separators": (",", ":"), "ensure_ascii": False}


async def test_lists_have_the_metadata_of_each_version_of_an_object(http: Http):
    await http.create("a", {"z": "1", "b": "2"})
    for note in ('"},"data":{', "é"):
        _, obj, _ = await http.merge(f"{CONFIGMAPS}/a", {"metadata": {"annotations": {"note": note}}})
        _, table, _ = await http.call("GET", CONFIGMAPS, Accept=TABLE)
        _, listed, _ = await http.call("GET", CONFIGMAPS, Accept=METADATA_LIST)
        expected = {"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": obj["metadata"]}
        assert table["rows"][0]["object"] == listed["items"][0] == expected


@pytest.mark.parametrize(
    "value",
    [
        json.dumps({"metadata": METADATA}, **COMPACT),
        json.dumps({"metadata": METADATA}, indent=2),
        json.dumps({"first": {"metadata": {"name": "b"}}, "metadata": METADATA}, **COMPACT),
        json.dumps({"metadata": {"resourceVersion": "1", **METADATA}}, **COMPACT),
        json.dumps({"metadata": {**METADATA, "resourceVersion": "1"}}, **COMPACT),
    ],
)
def test_another_writer_may_have_stored_any_json(value: str):
    stored = Stored(b"key", value.encode(), 7)
    assert json.loads(stored.encode_metadata()) == {**METADATA, "resourceVersion": "7"}


def test_later_lists_do_not_need_the_decoded_metadata(monkeypatch):
    stored = Stored(b"key", encode_value({"metadata": METADATA}), 7)
    first = stored.encode_metadata()
    monkeypatch.delattr(Stored, "obj")
    assert stored.encode_metadata() == first
