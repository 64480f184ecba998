"""Decoded objects share equal subtrees, which saves memory, and keep their values."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.server.storage.interning import interned_copy
from tests.helpers import builders

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-5, 5) | st.floats(0, 2) | st.sampled_from(["", "a", "b" * 300]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from("abc"), inner, max_size=3),
)


def tolerant_pod(name: str) -> dict:
    tolerations = [{"key": "node.kubernetes.io/not-ready", "operator": "Exists", "tolerationSeconds": 300}]
    return builders.pod(name, namespace=None, tolerations=tolerations, nodeName=f"node of {name}")


def test_equal_subtrees_become_the_same_object():
    one, other = interned_copy(tolerant_pod("one")), interned_copy(tolerant_pod("other"))
    assert one["spec"]["tolerations"] is other["spec"]["tolerations"]
    assert (one, other) == (tolerant_pod("one"), tolerant_pod("other"))


def test_equal_strings_of_different_subtrees_become_the_same_object():
    one, other = (interned_copy({"spec": {"name": name, "node": "-".join(["node", "1"])}}) for name in "ab")
    assert one["spec"]["node"] is other["spec"]["node"]


@given(st.lists(st.dictionaries(st.sampled_from("abc"), VALUES, max_size=3), max_size=3))
def test_a_copy_has_equal_values_and_no_subtree_of_the_original(changes: list[dict]):
    obj: dict = {}
    original = copy = None
    for change in changes:
        obj = {**obj, **change}  # shares the other fields with the version before
        original, copy = obj, interned_copy(obj, copy, original)
        assert repr(copy) == repr(obj)  # repr, because 1 == 1.0 == True in Python, but not in JSON
        assert not _subtrees(copy) & _subtrees(obj)


def _subtrees(value: object) -> set[int]:
    """The identities of all dicts and lists in an object."""
    if not isinstance(value, dict | list):
        return set()
    inner = value.values() if isinstance(value, dict) else value
    return {id(value)}.union(*map(_subtrees, inner))


def test_unchanged_subtrees_are_those_of_the_previous_version():
    old = tolerant_pod("one")
    former = interned_copy(old)
    copy = interned_copy({**old, "status": {"phase": "Running"}}, former, old)
    assert copy["spec"] is former["spec"] and copy["status"] == {"phase": "Running"}


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_interned_subtrees_do_not_keep_the_buffers_of_the_encoder():
    before = _resident_pages()
    for number in range(5000):
        interned_copy({"status": {"podIPs": [{"ip": f"10.0.{number // 256}.{number % 256}"}]}})
    assert _resident_pages() - before < 2500, "each subtree keeps a whole buffer: a page of 4 KB"


def _resident_pages() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1])
