"""What a scan or a Table decodes: no managedFields, and little more than does not fit into the cache."""

from __future__ import annotations

import orjson
import pytest

from apiserver.objects.meta import Object
from apiserver.server.storage import stored as stored_module
from apiserver.server.storage.partial_json import MIN_SKIPPED_BYTES
from apiserver.server.storage.stored import Stored, decoding, encode_value, escape_like_go

PADDING = "x" * MIN_SKIPPED_BYTES
MANAGED_FIELDS = [{"manager": PADDING, "fieldsV1": {"f:spec": {}}}]


def store(**fields: Object) -> Stored:
    return Stored(b"key", encode_value({"kind": "Pod", "apiVersion": "v1", **fields}), 7)


def test_the_content_is_decoded_without_managed_fields():
    stored = store(metadata={"name": "a", "managedFields": MANAGED_FIELDS}, spec={"nodeName": "n"})
    assert stored.content["metadata"] == {"name": "a", "resourceVersion": "7"}
    assert stored.content["spec"] == {"nodeName": "n"}
    assert orjson.loads(stored.encode_metadata()) == stored.obj["metadata"]


@pytest.mark.parametrize(
    "fields",
    [
        pytest.param({"metadata": {"name": "a", "managedFields": [{"manager": PADDING + "]"}]}}, id="in a string"),
        pytest.param({"metadata": {"name": "a", "managedFields": [{"manager": PADDING, "a": []}]}}, id="inner list"),
        pytest.param(
            {"metadata": {"name": "a"}, "spec": {"metadata": {"name": "b", "managedFields": MANAGED_FIELDS}}},
            id="template",
        ),
    ],
)
def test_other_layouts_are_decoded_as_a_whole(fields: Object):
    stored = store(**fields)
    assert stored.content == stored.decode()
    assert orjson.loads(stored.encode_metadata()) == stored.decode()["metadata"]


def test_a_repeated_scan_just_above_the_limit_decodes_few_objects_again(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(stored_module, "MAX_DECODED", 1000)
    monkeypatch.setattr(stored_module, "MAX_RECENT", 10)
    monkeypatch.setattr(
        stored_module, "_decoded", stored_module._FormCache("_obj", "_content")
    )  # without other tests' objects
    objects = [store(metadata={"name": f"{number:04}"}) for number in range(1200)]

    def scan() -> int:
        before_bytes = decoding.total_bytes
        assert all(stored.content for stored in objects)
        return decoding.total_bytes - before_bytes

    first_bytes, *later_bytes = (scan() for _ in range(5))
    assert max(later_bytes) < first_bytes / 4
    assert sum(not stored.needs_decoding() for stored in objects) <= 1010


def test_a_shared_object_is_slow_for_a_table_until_its_metadata_is_measured():
    stored = store(metadata={"name": "a", "managedFields": MANAGED_FIELDS})
    assert stored.shared
    for is_slow in (True, False):
        assert stored.needs_decoding_for_row() == is_slow
        before_bytes = decoding.total_bytes
        assert stored.content and stored.encode_metadata()
        assert (decoding.total_bytes > before_bytes) == is_slow
        stored.drop_obj()


def test_labels_are_read_without_decoding_the_managed_fields():
    stored = store(metadata={"name": "a", "labels": {"app": "web"}, "managedFields": MANAGED_FIELDS})
    before_bytes = decoding.total_bytes
    assert stored.labels == {"app": "web"}
    assert decoding.total_bytes - before_bytes < len(PADDING)


def test_an_equal_version_shares_a_custom_resource_that_is_stored_with_the_escapes_of_go():
    site = {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "a"}, "page": "<p>" * 100_000}
    stored = Stored(b"key", escape_like_go(encode_value(site, is_custom=True)), 7)
    assert stored.set_view("v1", site) is stored


def test_a_version_with_the_same_bytes_is_not_escaped(monkeypatch):
    site = {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "a"}, "page": "x" * 300_000}
    stored = Stored(b"key", encode_value(site, is_custom=True), 7)
    monkeypatch.setattr(stored_module, "escape_like_go", lambda _: pytest.fail("the value was scanned for escapes"))
    assert stored.set_view("v1", site) is stored
