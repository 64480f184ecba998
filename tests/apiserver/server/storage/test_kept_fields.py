"""A selector decodes little, and an object keeps only the values that the selector has read."""

from __future__ import annotations

import pytest

from apiserver.features import DEFAULT_VERSION
from apiserver.objects.kinds.builtin import catalog_of
from apiserver.server.http import parse_selection
from apiserver.server.storage import Stored, encode_value
from apiserver.server.storage.stored import FIELD_BYTES, MAX_KEPT_CHARS, MAX_KEPT_FIELDS, decoding


@pytest.mark.parametrize("field", ["spec", "status"])
@pytest.mark.parametrize(
    ("layout", "decodes_metadata"),
    [
        ('{"metadata":{},"FIELD":{"a":"top"},"other":{}}', False),
        ('{"metadata":{"b":1,"FIELD":{"a":"nested"}},"FIELD":{"a":"top"}}', False),
        ('{"metadata":{},"FIELD":{"a":"top","FIELD":{"a":"nested"}}}', True),
        ('{"FIELD":{"a":"top"},"metadata":{"b":1,"FIELD":{"a":"nested"}}}', True),
        ('{"metadata":{},"FIELD":{"a":"top"},"other":[{"b":1,"FIELD":{"a":"nested"}}]}', True),
        ('{"metadata": {}, "FIELD": {"a": "top"}}', True),
    ],
)
def test_a_field_comes_from_the_top_level_wherever_it_is(layout: str, decodes_metadata: bool, field: str):
    stored = Stored(b"key", layout.replace("FIELD", field).encode(), 1)
    content = stored.peek_content(field)
    assert content[field]["a"] == "top"
    assert ("metadata" in content) == decodes_metadata


@pytest.mark.parametrize(
    "query",
    [
        {"fieldSelector": "status.phase!=Succeeded,status.phase!=Failed"},
        {"fieldSelector": "spec.nodeName=n1,status.phase=Running"},
        {"fieldSelector": "metadata.namespace!=kube-system"},
        {"fieldSelector": "metadata.name!=other,spec.nodeName!="},
        {"labelSelector": "app!=other"},
    ],
    ids=str,
)
def test_a_selected_pod_does_not_stay_decoded_and_is_not_decoded_again(query: dict[str, str]):
    metadata = {"name": "p", "namespace": "a", "labels": {"app": "web"}}
    pod = {"metadata": metadata, "spec": {"nodeName": "n1"}, "status": {"phase": "Running"}}
    stored = Stored(b"/registry/pods/a/p", encode_value(pod), 1)
    pods = catalog_of(DEFAULT_VERSION).builtin("", "v1", "pods")

    assert parse_selection(pods, "", "", query).accepts(stored)
    before_bytes = decoding.total_bytes
    assert parse_selection(pods, "", "", query).accepts(stored)
    assert decoding.total_bytes == before_bytes
    assert stored.content
    assert decoding.total_bytes > before_bytes


def test_an_object_keeps_few_and_short_values():
    stored = Stored(b"key", b"{}", 1)
    long_value = "x" * (MAX_KEPT_CHARS + 1)
    assert stored.read_field("long", lambda _: long_value) == long_value
    assert stored.field_bytes == 0
    for key in range(3 * MAX_KEPT_FIELDS):
        assert stored.read_field(key, lambda _: "value") == "value"
        assert 0 < stored.field_bytes <= MAX_KEPT_FIELDS * FIELD_BYTES


def test_many_terms_on_a_value_that_is_not_kept_decode_the_object_once():
    """Otherwise one request could keep the server busy for as long as its selector is long."""
    value = encode_value({"metadata": {"name": "e"}, "reason": "x" * (MAX_KEPT_CHARS + 1)})
    events = catalog_of(DEFAULT_VERSION).builtin("", "v1", "events")
    selector = ",".join(f"reason!={number}" for number in range(10))
    before_bytes = decoding.total_bytes
    assert parse_selection(events, "", "", {"fieldSelector": selector}).accepts(Stored(b"key", value, 1))
    assert decoding.total_bytes - before_bytes == len(value)


class RecordsKeys(dict):
    """An empty object that records which of its top-level fields were looked up."""

    def __init__(self) -> None:
        self.looked_up: set[str] = set()

    def get(self, key, default=None):
        self.looked_up.add(key)
        return default


@pytest.mark.pure  # compiled code does not call the method of a subclass of dict
def test_a_selectable_field_of_the_spec_or_the_status_needs_nothing_else():
    """Selectors decode only the end of an object for such a field."""
    checked = set()
    for resource in catalog_of(DEFAULT_VERSION).resources():
        for field, read in resource.field_labels.items():
            top_level_field = field.partition(".")[0]
            if top_level_field in ("spec", "status"):
                obj = RecordsKeys()
                read(obj)
                assert obj.looked_up == {top_level_field}, f"{resource.plural} {field}"
                checked.add(field)
        assert len(resource.selectable_fields) <= MAX_KEPT_FIELDS
    assert "status.podIPs" in checked
