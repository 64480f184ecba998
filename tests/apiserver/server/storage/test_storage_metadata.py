"""The metadata of a large stored object is read without decoding its spec."""

from __future__ import annotations

import orjson
import pytest

from apiserver.server.storage.stored import LARGE_BYTES, Stored

LARGE = "x" * LARGE_BYTES


def test_a_large_spec_is_not_decoded():
    stored = Stored(b"key", b'{"metadata":{"name":"a"},"spec":' + LARGE.encode(), 7)
    assert stored.metadata == {"name": "a", "resourceVersion": "7"}


@pytest.mark.parametrize(
    "obj",
    [
        pytest.param({"metadata": {"name": "a"}, "data": LARGE}, id="no spec"),
        pytest.param({"kind": "Box", "spec": LARGE, "metadata": {"name": "a"}}, id="spec first"),
        pytest.param({"metadata": {"name": "a", "labels": {"app": "b", "spec": "c"}}, "spec": LARGE}, id="nested"),
    ],
)
def test_other_layouts_have_their_whole_metadata(obj: dict):
    assert Stored(b"key", orjson.dumps(obj), 7).metadata == obj["metadata"] | {"resourceVersion": "7"}
