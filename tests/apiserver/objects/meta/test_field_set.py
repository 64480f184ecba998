"""Operations on field sets, compared with the same operations on Python sets of paths."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from apiserver.objects.meta.apply.field_set import (
    LEAF,
    difference,
    has,
    intersection,
    parse_fields,
    paths,
    set_of_path,
    union,
    without_prefixes,
)

LABELS = st.sampled_from(["f:a", "f:b", 'k:{"name":"c"}', 'v:"x"'])
PATHS = st.sets(st.lists(LABELS, min_size=1, max_size=4).map(tuple), max_size=8)


def field_set(members):
    """The field set with these paths."""
    built = {}
    for path in sorted(members):
        built = union(built, set_of_path(path))
    return built


def members_of(node, prefix=()):
    """The paths in a field set."""
    found = set()
    for label, inner in node.items():
        if label == ".":
            continue
        path = (*prefix, label)
        if not inner or "." in inner:
            found.add(path)
        found |= members_of(inner, path)
    return found


@given(PATHS, PATHS)
def test_union_difference_and_intersection(left, right):
    a, b = field_set(left), field_set(right)
    assert members_of(a) == left
    assert members_of(union(a, b)) == left | right
    assert members_of(difference(a, b)) == left - right
    assert members_of(intersection(a, b)) == left & right
    assert union(a, b) == field_set(left | right)
    assert difference(a, b) == field_set(left - right)
    assert intersection(a, b) == field_set(left & right)


@given(PATHS, PATHS)
def test_prefixes_match_everything_below_them(left, right):
    a, b = field_set(left), field_set(right)
    below = {path for path in left if any(path[: len(prefix)] == prefix for prefix in right)}
    assert members_of(without_prefixes(a, b)) == left - below


@given(PATHS)
def test_field_sets_can_be_parsed(members):
    node = field_set(members)
    assert parse_fields(node) == node
    assert all(has(node, path) for path in members)
    assert len(list(paths(node))) == len(members)
    assert LEAF == {}


def test_paths_are_formatted_as_in_kubernetes():
    node = {
        "f:spec": {
            "f:replicas": {},
            "f:containers": {'k:{"name":"c"}': {".": {}, "f:image": {}}},
            "f:ports": {'k:{"port":80,"protocol":"TCP"}': {"f:name": {}}},
            "f:items": {"i:2": {}},
        },
        "f:metadata": {"f:finalizers": {'v:"x"': {}}},
    }
    assert list(paths(node)) == [
        '.metadata.finalizers[="x"]',
        ".spec.replicas",
        '.spec.containers[name="c"]',
        '.spec.containers[name="c"].image',
        ".spec.items[2]",
        '.spec.ports[port=80,protocol="TCP"].name',
    ]


def test_keys_of_list_items_are_normalized():
    assert parse_fields({'k:{"b": 1, "a":"x"}': {".": {}}}) == {'k:{"a":"x","b":1}': {}}
