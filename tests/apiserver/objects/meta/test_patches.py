"""JSON Patch and JSON Merge Patch, compared with simple implementations, and the errors of invalid patches."""

from __future__ import annotations

import copy
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.errors import StatusError
from apiserver.objects.meta import json_patch, merge_patch

SCALARS = st.one_of(st.none(), st.booleans(), st.integers(-5, 5), st.sampled_from(["x", "y", "~", "a/b"]))
JSON = st.recursive(
    SCALARS,
    lambda inner: st.one_of(st.lists(inner, max_size=3), st.dictionaries(st.sampled_from("abc~/"), inner, max_size=3)),
    max_leaves=8,
)
OBJECTS = st.dictionaries(st.sampled_from("abc~/"), JSON, max_size=4)


def _merge_by_rfc(target: Any, patch: Any) -> Any:
    """The algorithm of RFC 7386, section 2."""
    if isinstance(patch, dict):
        if not isinstance(target, dict):
            target = {}
        target = copy.deepcopy(target)
        for name, value in patch.items():
            if value is None:
                if name in target:
                    del target[name]
            else:
                target[name] = _merge_by_rfc(target.get(name), value)
        return target
    return patch


def _has_null_field_in_list(value: Any, *, in_list: bool = False) -> bool:
    if isinstance(value, dict):
        return any(
            (in_list and each is None) or _has_null_field_in_list(each, in_list=in_list) for each in value.values()
        )
    return isinstance(value, list) and any(_has_null_field_in_list(each, in_list=True) for each in value)


def test_merge_patch_drops_null_fields_in_lists_unless_they_replace_an_object():
    """Here kube-apiserver deviates from the RFC."""
    patch = {"a": [{"b": None}]}
    assert merge_patch({}, patch) == merge_patch({"a": [1]}, patch) == {"a": [{}]}
    assert merge_patch({"a": {}}, patch) == patch


@given(JSON, JSON.filter(lambda patch: not _has_null_field_in_list(patch)))
def test_merge_patch_follows_the_rfc(target: Any, patch: Any):
    before = copy.deepcopy(target)
    assert merge_patch(target, patch) == _merge_by_rfc(target, patch)
    assert target == before


def _diff(old: Any, new: Any, path: str = "") -> list[dict[str, Any]]:
    """A JSON patch that changes `old` to `new`."""
    if type(old) is type(new) and old == new:
        return []
    if isinstance(old, dict) and isinstance(new, dict):
        operations: list[dict[str, Any]] = []
        for key in [*old, *(key for key in new if key not in old)]:
            where = f"{path}/{key.replace('~', '~0').replace('/', '~1')}"
            if key not in new:
                operations.append({"op": "remove", "path": where})
            elif key not in old:
                operations.append({"op": "add", "path": where, "value": new[key]})
            else:
                operations += _diff(old[key], new[key], where)
        return operations
    if isinstance(old, list) and isinstance(new, list):
        operations = [{"op": "remove", "path": f"{path}/0"} for _ in old]
        return operations + [{"op": "add", "path": f"{path}/-", "value": value} for value in new]
    return [{"op": "replace", "path": path, "value": new}]


@given(OBJECTS, OBJECTS)
def test_json_patch_can_change_any_object_to_any_other(old: dict[str, Any], new: dict[str, Any]):
    before = copy.deepcopy(old)
    assert json_patch(old, _diff(old, new)) == new
    assert old == before


DOCUMENT = {"a": {"b": [1, 2, 3]}, "~/": "odd"}


@pytest.mark.parametrize(
    ("operations", "expected"),
    [
        ([{"op": "add", "path": "/a/b/1", "value": 9}], {"a": {"b": [1, 9, 2, 3]}, "~/": "odd"}),
        ([{"op": "move", "from": "/a/b/0", "path": "/first"}], {"a": {"b": [2, 3]}, "~/": "odd", "first": 1}),
        ([{"op": "copy", "from": "/a/b", "path": "/c"}], {**DOCUMENT, "c": [1, 2, 3]}),
        ([{"op": "test", "path": "/~0~1", "value": "odd"}], DOCUMENT),
        ([{"op": "replace", "path": "", "value": {"n": 1}}], {"n": 1}),
        # Where Kubernetes differs from the RFC:
        ([{"op": "replace", "path": "/new", "value": 1}], {**DOCUMENT, "new": 1}),
        ([{"op": "test", "path": "/new", "value": None}], DOCUMENT),
        ([{"op": "test", "path": "/new"}], DOCUMENT),
        ([{"op": "add", "path": "/new"}], {**DOCUMENT, "new": None}),
        ([{"op": "copy", "from": "/zz", "path": "/new"}], {**DOCUMENT, "new": None}),
        ([{"op": "add", "path": "/a/b/-1", "value": 9}], {"a": {"b": [1, 2, 3, 9]}, "~/": "odd"}),
        ([{"op": "replace", "path": "/a/b/-1", "value": 9}], {"a": {"b": [1, 2, 9]}, "~/": "odd"}),
        ([{"op": "remove", "path": "/a/b/-3"}], {"a": {"b": [2, 3]}, "~/": "odd"}),
        ([{"op": "test", "path": "/a/b/01", "value": 2}], DOCUMENT),
    ],
)
def test_operations(operations: list[dict[str, Any]], expected: Any):
    assert json_patch(DOCUMENT, operations) == expected


@pytest.mark.parametrize(
    "operation",
    [
        {"op": "test", "path": "/a/b/0", "value": 2},
        {"op": "test", "path": "/a/b/0", "value": True},  # true is not 1
        {"op": "remove", "path": "/zz"},
        {"op": "remove", "path": ""},
        {"op": "test", "path": "/a/b/0", "value": 1.0},
        {"op": "test", "path": "/a/b/3", "value": None},
        {"op": "test", "path": "/zz", "value": 0},
        {"op": "replace", "path": "/a/b/3", "value": 1},
        {"op": "replace", "path": "/zz/a", "value": 1},
        {"op": "add", "path": "/zz/a", "value": 1},
        {"op": "add", "path": "/a/b/4", "value": 1},
        {"op": "add", "path": "/a/b/-5", "value": 1},
        {"op": "remove", "path": "/a/b/-4"},
        {"op": "add", "path": "/a/b/x", "value": 1},
        {"op": "add", "path": f"/a/b/{'1' * 5000}", "value": 1},
        {"op": "remove", "path": "/a/b/-"},
        {"op": "move", "from": "/a", "path": "/a/b/0"},
        {"op": "copy", "from": "/zz/a", "path": "/y"},
        {"op": "move", "from": "/zz", "path": "/y"},
        {"op": "move", "path": "/y"},
        {"op": "add", "path": "zz", "value": 1},
        {"op": "add", "path": "", "value": 1},
        {"op": "add"},
    ],
)
def test_patches_with_a_failing_operation_change_nothing(operation: dict[str, Any]):
    document = copy.deepcopy(DOCUMENT)
    with pytest.raises(StatusError) as caught:
        json_patch(document, [{"op": "add", "path": "/new", "value": 1}, operation])
    assert caught.value.code == 422
    assert caught.value.message == "the server rejected our request due to an error in our request"
    assert document == DOCUMENT


@pytest.mark.parametrize(
    "operations",
    [{"a": 1}, "x", [1], [{"op": "add", "path": 1}], [{"op": "move", "from": {}, "path": "/a"}]],
)
def test_malformed_patches_are_bad_requests(operations: Any):
    with pytest.raises(StatusError) as caught:
        json_patch(DOCUMENT, operations)
    assert caught.value.code == 400


def test_number_of_operations_and_size_of_the_result_are_limited():
    with pytest.raises(StatusError) as caught:
        json_patch({}, [{"op": "add", "path": "/a", "value": 1}] * 10_001)
    assert caught.value.code == 413
    doubling = [{"op": "copy", "from": "/a", "path": f"/a/{step}"} for step in range(40)]
    with pytest.raises(StatusError) as caught:
        json_patch({"a": {}}, doubling)
    assert caught.value.code == 413


def test_copies_of_long_strings_are_limited():
    operations = [{"op": "copy", "from": "/a", "path": f"/b{step}"} for step in range(40)]
    with pytest.raises(StatusError) as caught:
        json_patch({"a": "x" * 100_000}, operations)
    assert caught.value.code == 413


def test_null_is_an_empty_json_patch_and_an_absent_from():
    """kube-apiserver 1.34.3 accepts both."""
    assert json_patch({"a": 1}, None) == {"a": 1}
    assert json_patch({}, [{"op": "add", "path": "/a", "from": None, "value": 1}]) == {"a": 1}
