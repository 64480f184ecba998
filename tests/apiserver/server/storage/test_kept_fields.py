"""A selector decodes little, and an object keeps only the values that the selector has read."""

from __future__ import annotations

import pytest

from apiserver.features import DEFAULT_VERSION
from apiserver.objects.kinds.builtin import catalog_of
from apiserver.server.http import parse_selection
from apiserver.server.storage import Stored, encode_value
from apiserver.server.storage.stored import FIELD_BYTES, MAX_KEPT_CHARS, MAX_KEPT_FIELDS, decoding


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


def test_a_selector_decodes_a_small_part_of_a_pod():
    pod = {"metadata": {"name": "p", "labels": {"app": "web"}}, "status": {"phase": "Running"}}
    value = encode_value(pod | {"spec": {"containers": [{"name": f"c{number}"} for number in range(200)]}})
    pods = catalog_of(DEFAULT_VERSION).builtin("", "v1", "pods")
    selection = parse_selection(pods, "", "", {"fieldSelector": "status.phase!=Failed", "labelSelector": "app"})
    before_bytes = decoding.total_bytes
    assert selection.accepts(Stored(b"key", value, 1))
    assert decoding.total_bytes - before_bytes < len(value) / 5


def test_an_object_can_keep_all_of_its_selectable_fields():
    for resource in catalog_of(DEFAULT_VERSION).resources():
        assert len(resource.selectable_fields) <= MAX_KEPT_FIELDS
