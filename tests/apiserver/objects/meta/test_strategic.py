"""Strategic merge patches: directives, and the order of merged lists."""

from __future__ import annotations

import copy
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.errors import StatusError
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import Types, merge_patch, strategic_merge

MERGED = {"s": "merge", "k": "name"}
TYPES = Types(
    {
        "Item": {"f": {"name": "string", "value": "string", "tags": ["[string]", {"s": "merge"}]}},
        "Spec": {
            "f": {
                "items": ["[Item]", MERGED],
                "plain": "[Item]",
                "finalizers": ["[string]", {"s": "merge"}],
                "labels": "{string}",
                "strategy": ["Strategy", {"s": "retainKeys"}],
                "atomic": ["Strategy", {"s": "replace"}],
            }
        },
        "Strategy": {"f": {"type": "string", "rolling": "{string}"}},
    }
)
SPEC = TYPES.get("Spec")


def merge(original: dict[str, Any], patch: dict[str, Any]) -> dict[str, Any]:
    """Applies a patch to a Spec, and checks that neither of them is changed."""
    before = copy.deepcopy((original, patch))
    result = strategic_merge(original, patch, SPEC)
    assert (original, patch) == before
    return result


def items(*names: str) -> list[dict[str, Any]]:
    return [{"name": name} for name in names]


def names(obj: dict[str, Any]) -> list[str]:
    return [item["name"] for item in obj["items"]]


def test_lists_merge_by_key():
    original = {"items": [{"name": "a", "value": "1", "tags": ["x"]}, {"name": "b"}]}
    patch = {"items": [{"name": "a", "value": "2", "tags": ["y"]}]}
    assert merge(original, patch) == {"items": [{"name": "a", "value": "2", "tags": ["y", "x"]}, {"name": "b"}]}


def test_lists_without_a_strategy_are_replaced():
    assert merge({"plain": items("a", "b")}, {"plain": items("c")}) == {"plain": items("c")}


def test_null_removes_a_field():
    assert merge({"labels": {"a": "1", "b": "2"}, "plain": []}, {"labels": {"a": None}, "plain": None}) == {
        "labels": {"b": "2"}
    }


def test_new_items_come_first():
    """kube-apiserver also puts a new container before the existing ones."""
    assert names(merge({"items": items("c")}, {"items": items("d")})) == ["d", "c"]


def test_items_that_are_not_in_the_patch_keep_their_place():
    original = {"items": items("a", "b", "c", "d")}
    assert names(merge(original, {"items": items("b")})) == ["a", "b", "c", "d"]
    assert names(merge(original, {"items": items("d", "b")})) == ["a", "c", "d", "b"]


def test_delete_directive():
    patch = {"items": [{"name": "d", "value": "new"}, {"name": "c", "$patch": "delete"}]}
    assert merge({"items": items("c", "b")}, patch) == {"items": [{"name": "d", "value": "new"}, {"name": "b"}]}
    assert merge({"items": items("a")}, {"items": [{"name": "zz", "$patch": "delete"}]}) == {"items": items("a")}


def test_replace_directive():
    original = {"items": items("a", "b"), "labels": {"a": "1"}}
    assert merge(original, {"items": [*items("c"), {"$patch": "replace"}]})["items"] == items("c")
    assert merge(original, {"labels": {"b": "2", "$patch": "replace"}})["labels"] == {"b": "2"}
    assert merge(original, {"labels": {"$patch": "delete"}})["labels"] == {}


def test_maps_with_the_replace_strategy():
    assert merge({"atomic": {"type": "a", "rolling": {"x": "1"}}}, {"atomic": {"type": "b"}}) == {
        "atomic": {"type": "b"}
    }


def test_retain_keys():
    original = {"strategy": {"type": "RollingUpdate", "rolling": {"max": "1"}}}
    patch = {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}
    assert merge(original, patch) == {"strategy": {"type": "Recreate"}}
    with pytest.raises(StatusError, match="invalid patch format of retainKeys"):
        merge(original, {"strategy": {"$retainKeys": ["type"], "rolling": {}}})


def test_set_element_order():
    original = {"items": items("a", "b", "c")}
    order = {"$setElementOrder/items": items("c", "a", "new")}
    result = merge(original, {**order, "items": [{"name": "new"}]})
    assert names(result) == ["b", "c", "a", "new"]
    assert names(merge(original, order)) == ["b", "c", "a"]
    with pytest.raises(StatusError, match="doesn't match"):
        merge(original, {"$setElementOrder/items": items("a"), "items": items("z")})


def test_scalar_lists():
    original = {"finalizers": ["a", "b"]}
    assert merge(original, {"finalizers": ["c", "a"]})["finalizers"] == ["c", "a", "b"]
    assert merge(original, {"$deleteFromPrimitiveList/finalizers": ["a", "z"]})["finalizers"] == ["b"]
    patch = {
        "$setElementOrder/finalizers": ["b", "c"],
        "finalizers": ["c"],
        "$deleteFromPrimitiveList/finalizers": ["a"],
    }
    assert merge(original, patch)["finalizers"] == ["b", "c"]


def test_a_new_field_is_not_merged():
    """It loses its nulls and its maps with `$patch`. The decoder drops the other directives as unknown fields."""
    strategy = {"$retainKeys": ["type"], "type": "x"}
    patch = {"items": [{"name": "a", "value": None}, {"$patch": "replace"}], "strategy": strategy}
    assert merge({}, patch | {"labels": {"a": "1", "$patch": "replace"}}) == {"items": items("a"), "strategy": strategy}


@pytest.mark.parametrize(
    "patch",
    [
        [],
        "x",
        {"$patch": "grow"},
        {"items": [{"name": "a", "$patch": "grow"}]},
        {"items": ["x"]},
        {"items": [{"value": "no key"}]},
        {"$setElementOrder/items": "x", "items": items("a")},
        {"$patch": "merge"},
        {"strategy": {"$retainKeys": "x"}},
    ],
)
def test_invalid_directives_are_rejected(patch: Any):
    with pytest.raises(StatusError):
        strategic_merge({"items": items("a"), "strategy": {}}, patch, SPEC)


LEAVES = st.one_of(st.none(), st.integers(0, 3), st.lists(st.integers(0, 3), max_size=2))
MAPS = st.recursive(
    LEAVES, lambda inner: st.dictionaries(st.sampled_from("abc"), inner, max_size=3), max_leaves=8
).filter(lambda value: isinstance(value, dict))


@given(MAPS, MAPS)
def test_without_a_schema_the_result_is_that_of_a_merge_patch(original: dict[str, Any], patch: dict[str, Any]):
    assert strategic_merge(original, patch, None) == merge_patch(original, patch)


@given(st.lists(st.sampled_from("abcdef"), unique=True), st.lists(st.sampled_from("abcdef"), unique=True))
def test_order_of_merged_lists(before: list[str], patch: list[str]):
    """The items of the patch have its order, and all others keep theirs."""
    result = names(merge({"items": items(*before)}, {"items": items(*patch)}))
    assert sorted(result) == sorted({*before, *patch})
    assert [name for name in result if name in patch] == patch
    assert [name for name in result if name not in patch] == [name for name in before if name not in patch]


@pytest.mark.integration
def test_long_lists_are_merged_in_linear_time():
    """In quadratic time, this would take minutes."""
    count = 50_000
    many = [f"i{number}" for number in range(count)]
    merged = merge({"items": items("a"), "finalizers": ["a"]}, {"items": items(*many), "finalizers": many})
    assert (names(merged), merged["finalizers"]) == ([*many, "a"], [*many, "a"])
    assert merge(merged, {"items": [{"name": name, "$patch": "delete"} for name in many]})["items"] == items("a")


def test_a_new_list_may_have_items_with_equal_keys():
    """Such as the addresses of a node with IPv4 and IPv6. Written again, they are merged, and the first one is lost."""
    first, second = {"name": "a", "value": "1"}, {"name": "a", "value": "2"}
    assert merge({}, {"items": [first, second]}) == {"items": [first, second]}
    assert merge({"items": [first, second]}, {"items": [first, second]}) == {"items": [second, second]}


def test_a_list_in_a_map_cannot_be_patched():
    request = {"spec": {"extra": {"a": ["b"]}}}
    with pytest.raises(StatusError, match="data type is not struct"):
        strategic_merge(request, request, find_type("certificates.v1.CertificateSigningRequest"))
