"""Decoding only what changed gives the same result as decoding the whole object."""

from __future__ import annotations

import copy
import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import DecodeError, decode_changed, decode_typed
from tests.helpers.call_counter import calls_of

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "a", "labels": {"x": "1"}, "creationTimestamp": "2026-01-01T00:00:00Z", "generation": 1},
    "spec": {"containers": [{"name": "c", "image": "i", "resources": {"limits": {"cpu": "1"}}}], "hostNetwork": True},
    "status": {"phase": "Running"},
}
IMAGE, CPU = ("spec", "containers", 0, "image"), ("spec", "containers", 0, "resources", "limits", "cpu")
PATHS: list[tuple[Any, ...]] = [
    ("metadata",), ("metadata", "labels"), ("metadata", "labels", "x"), ("metadata", "generation"), ("metadata", "bogus"),
    ("spec",), ("spec", "containers"), IMAGE, CPU, ("spec", "hostNetwork"), ("spec", "nodeSelector"), ("spec", "tolerations"),
    ("status",), ("status", "phase"), ("bogus",), ("metadata", "creationTimestamp"), ("metadata", "annotations"), ("kind",),
]  # fmt: skip
VALUES = [
    None, {}, [], "", "1000m", 1, True, 1.5, {"a": "b"}, {"a": None}, [{"name": "d"}], ["x"], [None], "2026-01-01T01:00:00+01:00"
]  # fmt: skip


def changed(path: tuple[Any, ...], value: Any) -> dict[str, Any]:
    """POD with another value at this path."""
    obj: Any = copy.deepcopy(POD)
    inside = obj
    for step in path[:-1]:
        inside = inside[step]
    inside[path[-1]] = copy.deepcopy(value)
    return obj


def outcome(decode, obj: dict[str, Any]) -> Any:
    """The unknown fields and the decoded object, or the error."""
    try:
        unknown = decode(obj)
    except DecodeError as error:
        return str(error)
    return sorted(unknown), json.dumps(obj, sort_keys=True)


@pytest.mark.parametrize("path", PATHS, ids=str)
def test_one_change(path):
    pod = find_type("core.v1.Pod")
    for value in VALUES:
        whole, part = changed(path, value), changed(path, value)
        expected = outcome(lambda obj: decode_typed(obj, pod), whole)
        assert outcome(lambda obj: decode_changed(obj, pod, POD), part) == expected, value


@given(
    st.lists(st.tuples(st.sampled_from([path for path in PATHS if len(path) > 1]), st.sampled_from(VALUES)), max_size=3)
)
def test_several_changes(changes):
    pod = find_type("core.v1.Pod")
    obj: Any = copy.deepcopy(POD)
    for path, value in changes:
        inside = obj
        for step in path[:-1]:
            if isinstance(inside, list) and isinstance(step, int) and step < len(inside):
                inside = inside[step]
            elif isinstance(inside, dict) and isinstance(step, str):
                inside = inside.setdefault(step, {})
        if isinstance(inside, dict):
            inside[path[-1]] = copy.deepcopy(value)
    other = copy.deepcopy(obj)
    assert outcome(lambda obj: decode_typed(obj, pod), obj) == outcome(lambda obj: decode_changed(obj, pod, POD), other)


@pytest.mark.pure
def test_unchanged_fields_are_not_decoded():
    pod = find_type("core.v1.Pod")
    obj = changed(("metadata", "labels", "x"), "2")
    calls = calls_of(lambda: decode_changed(obj, pod, POD), "apiserver.objects.meta.typed")
    assert calls.count("_decode_struct") == 2, "more than the pod itself and its metadata was decoded"


def test_unchanged_fields_are_shared_with_the_known_object():
    """So that later steps see at once what has not changed."""
    obj = changed(("metadata", "generation"), 2)
    decode_changed(obj, find_type("core.v1.Pod"), POD)
    assert obj["spec"] is POD["spec"]
    assert obj["metadata"]["labels"] is POD["metadata"]["labels"]
    assert obj["metadata"]["generation"] == 2
    assert POD["metadata"]["generation"] == 1
