"""A field of the spec is read from the stored bytes once, wherever the spec is."""

from __future__ import annotations

import pytest

from apiserver.objects.meta import Object
from apiserver.server.storage import Stored


@pytest.mark.parametrize(
    ("value", "decodes_metadata"),
    [
        (b'{"metadata":{},"spec":{"nodeName":"n1"},"status":{}}', False),
        (b'{"metadata":{"a":1,"spec":{"nodeName":"nested"}},"spec":{"nodeName":"n1"}}', True),
        (b'{"spec":{"nodeName":"n1"},"metadata":{"a":1,"spec":{"nodeName":"nested"}}}', True),
        (b'{"metadata": {}, "spec": {"nodeName": "n1"}}', True),
    ],
)
def test_a_field_comes_from_the_top_level_spec(value: bytes, decodes_metadata: bool):
    seen = []

    def read_node(obj: Object) -> str:
        seen.append("metadata" in obj)
        return obj["spec"]["nodeName"]

    stored = Stored(b"key", value, 1)
    assert stored.read_spec_field(read_node) == stored.read_spec_field(read_node) == "n1"
    assert seen == [decodes_metadata]
    assert stored.read_spec_field(lambda obj: "another field") == "another field"
