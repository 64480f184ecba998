"""Server-side apply: owners of fields, conflicts, removed fields, and the merging of lists."""

from __future__ import annotations

import json
from functools import reduce

import pytest
from hypothesis import given
from hypothesis import strategies as st

from apiserver.errors import StatusError
from apiserver.objects.meta import Types
from apiserver.objects.meta.apply.apply_merge import find_schema_errors
from apiserver.objects.meta.apply.compare import compare
from apiserver.objects.meta.apply.field_set import set_of_path, sort_field_set, union
from apiserver.objects.meta.apply.managed_fields import (
    WriteContext,
    apply_configuration,
    create_entries,
    equal_ignoring_times,
    update_entries,
)
from apiserver.objects.meta.apply.shape import shape_of

TYPES = Types(
    {
        "Meta": {
            "f": {
                "name": "string",
                "namespace": "string",
                "labels": "{string}",
                "annotations": "{string}",
                "finalizers": ["[string]", {"l": "set"}],
                "managedFields": "[raw]",
            }
        },
        "Port": {"f": {"port": "int32", "protocol": ["string", {"d": "TCP"}], "name": "string"}, "r": ["port"]},
        "Item": {
            "f": {"name": "string", "image": "string", "args": ["[string]", {"l": "atomic"}], "limits": "{string}"}
        },
        "Spec": {
            "f": {
                "replicas": "int32",
                "selector": ["{string}", {"l": "atomic"}],
                "items": ["[Item]", {"l": "map", "m": ["name"]}],
                "ports": ["[Port]", {"l": "map", "m": ["port", "protocol"]}],
                "paused": "boolean",
                "text": "string",
                "groups": ["[Group]", {"l": "map", "m": ["name"]}],
            }
        },
        "Group": {"f": {"name": "string", "members": ["[string]", {"l": "set"}]}},
        "Thing": {
            "f": {
                "apiVersion": "string",
                "kind": "string",
                "metadata": "Meta",
                "spec": "Spec",
                "status": "Spec",
                "data": "{string}",
            },
            "p": ["metadata", "spec", "status"],
        },
    }
)
SHAPE = shape_of(TYPES.get("Thing"))
STATUS = {"f:status": {}}


def writer(name="one", now="2026-01-01T00:00:01Z", **more):
    return WriteContext(name, "ex/v1", more.pop("subresource", ""), now, **{"reset": STATUS, **more})


def thing(**parts):
    return {"apiVersion": "ex/v1", "kind": "Thing", "metadata": {"name": "t"}, **parts}


def apply(live, config, name="one", **more):
    """Applies a configuration as the manager `name`. Returns the object with its managedFields."""
    force = more.pop("force", False)
    obj, entries = apply_configuration(SHAPE, live, config, writer(name, **more), force=force)
    return {**obj, "metadata": {**obj["metadata"], "managedFields": entries}}


def update(live, name="other", now="2026-01-01T00:00:02Z", **parts):
    """Replaces fields of an object as the manager `name`. Returns the object with its managedFields."""
    obj = bare({**live, **parts})
    entries = update_entries(SHAPE, live, obj, writer(name, now))
    return {**obj, "metadata": {**obj["metadata"], "managedFields": entries}}


def owned(obj):
    """{(manager, operation): fields that it owns}"""
    return {(e["manager"], e["operation"]): e["fieldsV1"] for e in obj["metadata"]["managedFields"]}


def bare(obj):
    """The object without its managedFields."""
    return {**obj, "metadata": {k: v for k, v in obj["metadata"].items() if k != "managedFields"}}


def test_create_owns_all_fields_except_the_status():
    obj = thing(
        metadata={"name": "t", "labels": {"a": "b"}},
        spec={
            "replicas": 1,
            "selector": {"a": "b"},
            "items": [{"name": "c", "image": "i", "limits": {}}],
            "ports": [{"port": 80}],
        },
        status={"replicas": 3},
        data={"k": "v"},
    )
    (entry,) = create_entries(SHAPE, obj, writer("curl"))
    assert entry == {
        "manager": "curl",
        "operation": "Update",
        "apiVersion": "ex/v1",
        "time": "2026-01-01T00:00:01Z",
        "fieldsType": "FieldsV1",
        "fieldsV1": {
            "f:metadata": {"f:labels": {".": {}, "f:a": {}}},
            "f:spec": {
                "f:replicas": {},
                "f:selector": {},
                "f:items": {".": {}, 'k:{"name":"c"}': {".": {}, "f:name": {}, "f:image": {}, "f:limits": {}}},
                "f:ports": {".": {}, 'k:{"port":80,"protocol":"TCP"}': {".": {}, "f:port": {}}},
            },
            "f:data": {".": {}, "f:k": {}},
        },
    }


def test_maps_without_a_schema_are_owned_key_by_key():
    shape = shape_of(TYPES.get("raw"), is_custom=True)
    (entry,) = create_entries(shape, thing(spec={"a": {"b": [1]}, "c": {}}), writer())
    assert entry["fieldsV1"] == {"f:spec": {".": {}, "f:a": {".": {}, "f:b": {}}, "f:c": {}}}


def test_apply_owns_the_fields_of_the_configuration():
    live = apply({}, thing(data={"a": "1"}, spec={"items": [{"name": "c", "image": "i"}], "selector": {"x": "y"}}))
    assert owned(live) == {
        ("one", "Apply"): {
            "f:data": {"f:a": {}},
            "f:spec": {"f:items": {'k:{"name":"c"}': {".": {}, "f:name": {}, "f:image": {}}}, "f:selector": {}},
        }
    }


def test_conflicts_name_the_manager_and_the_field():
    live = apply({}, thing(data={"b": "3"}))
    with pytest.raises(StatusError) as caught:
        apply(live, thing(data={"b": "4"}), "two")
    status = caught.value.to_status()
    assert status["message"] == 'Apply failed with 1 conflict: conflict with "one": .data.b'
    assert status["details"] == {
        "causes": [{"reason": "FieldManagerConflict", "message": 'conflict with "one"', "field": ".data.b"}]
    }
    assert (status["code"], status["reason"]) == (409, "Conflict")


def test_several_conflicts_are_listed_by_manager():
    live = apply({}, thing(data={"b": "3", "a": "1"}))
    live = update(live, "curl", spec={"replicas": 2})
    with pytest.raises(StatusError) as caught:
        apply(live, thing(data={"a": "4", "b": "4"}, spec={"replicas": 9}), "two")
    assert caught.value.message == (
        'Apply failed with 3 conflicts: conflicts with "curl" using ex/v1:\n- .spec.replicas\n'
        'conflicts with "one":\n- .data.a\n- .data.b'
    )


def test_force_changes_the_owner():
    live = apply({}, thing(data={"b": "3", "c": "1"}))
    live = apply(live, thing(data={"b": "4"}), "two", force=True)
    assert live["data"] == {"b": "4", "c": "1"}
    assert owned(live) == {("one", "Apply"): {"f:data": {"f:c": {}}}, ("two", "Apply"): {"f:data": {"f:b": {}}}}


def test_managers_that_apply_the_same_value_share_the_field():
    live = apply(apply({}, thing(data={"b": "3"})), thing(data={"b": "3"}), "two")
    assert owned(live) == {("one", "Apply"): {"f:data": {"f:b": {}}}, ("two", "Apply"): {"f:data": {"f:b": {}}}}
    # The field is removed when neither of them applies it any longer.
    live = apply(live, thing(), "one")
    assert live["data"] == {"b": "3"} and list(owned(live)) == [("two", "Apply")]
    live = apply(live, thing(), "two")
    assert "data" not in live and owned(live) == {}


def test_apply_does_not_remove_fields_that_an_update_changed():
    live = apply({}, thing(data={"a": "1", "b": "2"}))
    live = update(live, data={"a": "1", "b": "changed"})
    assert owned(live)[("one", "Apply")] == {"f:data": {"f:a": {}}}
    live = apply(live, thing(data={"a": "1"}))
    assert live["data"] == {"a": "1", "b": "changed"}


def test_a_removed_field_has_no_owner():
    live = apply({}, thing(data={"a": "1", "b": "2"}))
    live = update(live, data={"a": "1"})
    assert owned(live) == {("one", "Apply"): {"f:data": {"f:a": {}}}}


def test_items_of_list_maps_are_added_and_removed_by_key():
    first = thing(spec={"items": [{"name": "a", "image": "1"}, {"name": "b", "image": "2"}]})
    live = apply({}, first)
    live = apply(live, thing(spec={"items": [{"name": "c", "image": "3"}]}), "two")
    assert [item["name"] for item in live["spec"]["items"]] == ["a", "b", "c"]
    live = apply(live, thing(spec={"items": [{"name": "b", "image": "2"}]}))
    assert [item["name"] for item in live["spec"]["items"]] == ["b", "c"]


def test_lists_have_the_order_of_the_configuration():
    live = apply({}, thing(spec={"items": [{"name": n} for n in "abc"]}))
    live = apply(live, thing(spec={"items": [{"name": n} for n in "cba"]}))
    assert [item["name"] for item in live["spec"]["items"]] == ["c", "b", "a"]


def test_missing_keys_of_list_items_have_their_defaults():
    live = thing(spec={"ports": [{"port": 80, "protocol": "TCP", "name": "web"}]})
    live = apply(live, thing(spec={"ports": [{"port": 80, "name": "http"}]}), force=True)
    assert live["spec"]["ports"] == [{"port": 80, "protocol": "TCP", "name": "http"}]


def test_sets_have_the_items_of_all_managers():
    live = apply({}, thing(metadata={"name": "t", "finalizers": ["a"]}))
    live = apply(live, thing(metadata={"name": "t", "finalizers": ["b"]}), "two")
    assert live["metadata"]["finalizers"] == ["a", "b"]
    live = apply(live, thing(metadata={"name": "t"}))
    assert live["metadata"]["finalizers"] == ["b"]
    assert owned(live) == {("two", "Apply"): {"f:metadata": {"f:finalizers": {'v:"b"': {}}}}}


def groups(**members):
    """An object with these groups; groups(a="bc") has one group, a, with the members b and c."""
    return thing(
        spec={"groups": [{"name": name, **({"members": list(each)} if each else {})} for name, each in members.items()]}
    )


def groups_of(live):
    """The arguments with which groups() would make this object."""
    return {group["name"]: "".join(group.get("members", [])) for group in live["spec"]["groups"]}


def test_removing_an_item_removes_what_others_added_to_it():
    live = apply({}, groups(a="", b="c"))
    live = apply(live, groups(a="b"), "two")
    live = update(live, spec={"groups": [{"name": "a", "members": ["b"]}, {"name": "b", "members": ["c", "d"]}]})
    live = apply(live, groups(a=""))
    assert groups_of(live) == {"a": "b"}
    assert ("other", "Update") not in owned(live)


def test_an_item_with_another_owner_keeps_what_others_added_to_it():
    live = apply({}, groups(a="", b="c"))
    live = apply(live, groups(b="d"), "two")
    live = update(live, spec={"groups": [{"name": "a"}, {"name": "b", "members": ["c", "d", "e"]}]})
    live = apply(live, groups(a=""))
    assert groups_of(live) == {"a": "", "b": "de"}


def test_null_keeps_the_fields_of_other_managers():
    live = apply({}, thing(spec={"text": "a"}))
    live = update(live, spec={"text": "a", "replicas": 1})
    for spec in (None, {}):
        after = apply(live, thing(spec=spec))
        assert after["spec"] == {"replicas": 1}
        assert owned(after) == {("one", "Apply"): {"f:spec": {}}, ("other", "Update"): {"f:spec": {"f:replicas": {}}}}


def test_removing_keys_of_maps_without_a_schema():
    """a.b goes with its only owner, including what others have added. c.d has another owner and stays."""
    free = shape_of(TYPES.get("raw"), is_custom=True)

    def step(live, config, name, *, is_update=False):
        if not is_update:
            obj, entries = apply_configuration(free, live, config, writer(name, reset={}))
        else:
            entries = update_entries(free, live, config, writer(name, reset={}))
            obj = config
        return {**obj, "metadata": {"managedFields": entries}}

    live = step({}, {"a": {"b": None}, "c": {"d": None}}, "one")
    live = step(live, {"a": None, "c": {"d": None}}, "two")
    live = step(live, {"a": {"b": {"c": None}}, "c": {"d": {"e": None}}}, "x", is_update=True)
    live = step(live, {"a": {"b": {"c": {"d": None}}}, "c": {"d": {"e": {"f": None}}}}, "y", is_update=True)
    live = step(live, {}, "one")
    assert live["c"] == {"d": {"e": {"f": None}}} and not live["a"]
    assert owned(live) == {
        ("two", "Apply"): {"f:a": {}, "f:c": {".": {}, "f:d": {}}},
        ("x", "Update"): {"f:c": {"f:d": {"f:e": {}}}},
        ("y", "Update"): {"f:c": {"f:d": {"f:e": {"f:f": {}}}}},
    }


def test_atomic_maps_are_owned_as_a_whole():
    live = apply({}, thing(spec={"selector": {"a": "b"}}))
    with pytest.raises(StatusError, match=r"conflict with .one.: \.spec\.selector"):
        apply(live, thing(spec={"selector": {"c": "d"}}), "two")
    live = apply(live, thing(spec={"selector": {"c": "d"}}))
    assert live["spec"]["selector"] == {"c": "d"}


def test_status_is_owned_only_through_its_subresource():
    live = apply({}, thing(status={"replicas": 1}, data={"a": "1"}))
    assert owned(live) == {("one", "Apply"): {"f:data": {"f:a": {}}}}
    live = apply(live, thing(status={"replicas": 2}), subresource="status", reset={"f:spec": {}, "f:data": {}})
    assert [(e["manager"], e.get("subresource")) for e in live["metadata"]["managedFields"]] == [
        ("one", None),
        ("one", "status"),
    ]


def test_first_apply_creates_an_owner_for_existing_fields():
    live = apply(thing(data={"a": "1"}), thing(data={"b": "1"}))
    assert owned(live) == {
        ("one", "Apply"): {"f:data": {"f:b": {}}},
        ("before-first-apply", "Update"): {"f:data": {".": {}, "f:a": {}}},
    }
    with pytest.raises(StatusError, match='conflict with "before-first-apply" using ex/v1: .data.a'):
        apply(thing(data={"a": "1"}), thing(data={"a": "2"}))


def test_updates_add_no_entry_to_objects_without_entries():
    live = thing(data={"a": "1"})
    assert update(live, data={"a": "2"})["metadata"]["managedFields"] == []


def test_clients_can_reset_or_replace_entries():
    live = apply({}, thing(data={"a": "1"}))
    new = bare(live)
    assert update_entries(SHAPE, live, new, writer(), []) == []
    assert update_entries(SHAPE, live, new, writer(), [{}]) == []
    entry = dict(live["metadata"]["managedFields"][0], manager="renamed")
    assert update_entries(SHAPE, live, new, writer(), [entry]) == [entry]
    known = live["metadata"]["managedFields"]
    for invalid in ([{"manager": "x"}], [{"operation": "Update", "apiVersion": "v1", "fieldsType": "V0"}]):
        assert update_entries(SHAPE, live, new, writer(), invalid) == known


def test_entries_are_sorted_by_operation_time_and_manager():
    live = apply({}, thing(data={"a": "1"}), "zoe", now="2026-01-01T00:00:09Z")
    live = update(live, "late", "2026-01-01T00:00:08Z", spec={"replicas": 1})
    live = update(live, "early", "2026-01-01T00:00:05Z", spec={"replicas": 1, "text": "x"})
    live = apply(live, thing(data={"b": "1"}), "amy", now="2026-01-01T00:00:09Z")
    assert [entry["manager"] for entry in live["metadata"]["managedFields"]] == ["amy", "zoe", "early", "late"]


def test_the_oldest_updates_are_merged_into_one_entry():
    live = apply({}, thing(data={"a": "1"}))
    data = {"a": "1"}
    for number in range(12):
        data = {**data, f"k{number}": "x"}
        live = update(live, f"m{number:02}", f"2026-01-01T00:01:{number:02}Z", data=data)
    entries = live["metadata"]["managedFields"]
    updates = [entry for entry in entries if entry["operation"] == "Update"]
    assert [entry["manager"] for entry in updates] == ["ancient-changes", *(f"m{number:02}" for number in range(3, 12))]
    assert updates[0]["fieldsV1"] == {"f:data": {"f:k0": {}, "f:k1": {}, "f:k2": {}}}
    assert updates[0]["time"] == "2026-01-01T00:01:02Z"


def test_applying_an_unchanged_configuration_keeps_even_the_time():
    config = thing(data={"a": "1"})
    live = apply({}, config)
    again = apply(live, config, now="2027-01-01T00:00:00Z")
    assert again == live


def test_fields_from_client_side_apply_do_not_conflict_for_kubectl():
    annotation = "kubectl.kubernetes.io/last-applied-configuration"
    applied = json.dumps(thing(data={"a": "1"}))
    live = thing(metadata={"name": "t", "annotations": {annotation: applied}}, data={"a": "1", "b": "1"})
    live["metadata"]["managedFields"] = create_entries(SHAPE, live, writer("kubectl-client-side-apply"))
    assert apply(live, thing(data={"a": "2"}), "kubectl")["data"] == {"a": "2", "b": "1"}
    with pytest.raises(StatusError, match=r"1 conflict: .*: \.data\.b$"):
        apply(live, thing(data={"a": "2", "b": "2"}), "kubectl")
    with pytest.raises(StatusError, match="conflict"):
        apply(live, thing(data={"a": "2"}), "other")


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"bogus": 1}, ".spec.bogus: field not declared in schema"),
        ({"replicas": "x"}, ".spec.replicas: expected numeric (int or float), got string"),
        ({"text": 1}, ".spec.text: expected string, got &value.valueUnstructured{Value:1}"),
        ({"paused": "x"}, '.spec.paused: expected boolean, got &value.valueUnstructured{Value:"x"}'),
        ({"items": "no"}, ".spec.items: expected list, got &{no}"),
        ({"items": [{"name": "a"}, {"name": "a"}]}, '.spec.items: duplicate entries for key [name="a"]'),
        (
            {"items": [{"image": "a"}]},
            '.spec.items: element 0: associative list with keys has an element that omits all key fields ["name"] '
            "(and doesn't have default values for any key fields)",
        ),
    ],
)
def test_configurations_with_type_errors_are_rejected(spec, message):
    with pytest.raises(StatusError) as caught:
        apply({}, thing(spec=spec))
    assert caught.value.message == f"failed to create typed patch object (/t; ex/v1, Kind=Thing): {message}"
    assert caught.value.code == 500 and "reason" not in caught.value.to_status()


def test_entries_from_before_a_map_became_atomic_own_all_of_it():
    live = apply({}, thing(spec={"selector": {"a": "b"}}))
    live["metadata"]["managedFields"][0]["fieldsV1"] = {"f:spec": {"f:selector": {"f:a": {}}}}
    with pytest.raises(StatusError, match=r"conflict with .one.: \.spec\.selector"):
        apply(live, thing(spec={"selector": {"c": "d"}}), "two")


def test_managed_fields_cannot_be_applied():
    with pytest.raises(StatusError, match=r"metadata\.managedFields must be nil"):
        apply({}, thing(metadata={"name": "t", "managedFields": [{}]}))


KEYS = st.sampled_from("abc")
CONFIGS = st.fixed_dictionaries(
    {},
    optional={
        "data": st.dictionaries(KEYS, st.sampled_from("12"), min_size=1, max_size=3),
        "spec": st.fixed_dictionaries(
            {},
            optional={
                "replicas": st.integers(1, 2),
                "items": st.lists(
                    st.fixed_dictionaries({"name": KEYS}, optional={"image": st.sampled_from("12")}),
                    unique_by=lambda item: item["name"],
                    min_size=1,
                    max_size=3,
                ),
                "selector": st.dictionaries(KEYS, st.sampled_from("12"), min_size=1, max_size=2),
            },
        ).filter(bool),
    },
).map(lambda parts: thing(**parts))


@given(CONFIGS, CONFIGS)
def test_apply_is_idempotent(first, second):
    live = apply(apply({}, first), second, "two", force=True)
    assert apply(live, second, "two", now="2027-01-01T00:00:00Z") == live


@given(st.lists(st.tuples(st.sampled_from(["one", "two", "three"]), CONFIGS), max_size=6), CONFIGS)
def test_empty_configurations_remove_all_fields_of_their_managers(steps, last):
    live = {}
    for name, config in steps:
        live = apply(live, config, name, force=True)
    live = apply(live, last, "four", force=True)
    for name in ("one", "two", "three"):
        live = apply(live, thing(), name)
    assert owned(live) == owned(apply({}, last, "four"))
    # Only the fields of the last manager are left. The order of the items may differ.
    found = bare(live)
    expected = bare(apply({}, last, "four"))
    for each in (found, expected):
        if "items" in each.get("spec", {}):
            each["spec"] = {**each["spec"], "items": sorted(each["spec"]["items"], key=lambda item: item["name"])}
    assert found == expected


@given(CONFIGS, CONFIGS)
def test_fields_are_removed_only_with_their_last_owner(first, second):
    live = apply(apply({}, first), second, "two", force=True)
    kept = apply(live, thing(), "one")
    for key, value in second.get("data", {}).items():
        assert kept["data"][key] == value
    for key in first.get("data", {}):
        if key not in second.get("data", {}):
            assert key not in kept.get("data", {})


@given(CONFIGS, CONFIGS)
def test_updates_without_changes_keep_all_entries(first, second):
    live = apply(apply({}, first), second, "two", force=True)
    assert update_entries(SHAPE, live, bare(live), writer("x")) == live["metadata"]["managedFields"]


def test_entries_can_be_compared_without_their_times():
    entry = {"manager": "x", "operation": "Update", "time": "1"}
    assert equal_ignoring_times([entry], [{**entry, "time": "2"}])
    assert not equal_ignoring_times([entry], [{**entry, "manager": "y"}])
    assert not equal_ignoring_times([entry, {**entry, "manager": "y"}], [{**entry, "manager": "y"}, entry])


def leaves(obj, path=(), fields=None):
    """{path: value} for everything that can be owned. A simple implementation for the fields of CONFIGS."""
    found = {}
    kinds = {"selector": "atomic", "args": "atomic", "items": "name", "ports": "port", "finalizers": "set"}
    for key, value in obj.items():
        here = (*path, f"f:{key}")
        kind = kinds.get(key)
        if kind == "atomic" or not isinstance(value, dict | list) or not value:
            found[here] = value
        elif isinstance(value, dict):
            found |= {here: ...} | leaves(value, here)
        else:
            found[here] = ...
            for item in value:
                if kind == "set":
                    found[(*here, f"v:{json.dumps(item)}")] = item
                else:
                    below = (*here, f"k:{json.dumps({kind: item[kind]}, separators=(',', ':'))}")
                    found |= {below: ...} | leaves(item, below)
    return found


def field_set(paths):
    return reduce(union, map(set_of_path, paths), {})


@given(CONFIGS, CONFIGS)
def test_compare_finds_changed_and_removed_fields(old, new):
    changed, removed = compare(SHAPE, old, new)
    before, after = leaves(old), leaves(new)
    assert changed == field_set(path for path, value in after.items() if path not in before or before[path] != value)
    assert removed == field_set(path for path in before if path not in after)


def test_labels_of_long_names_are_not_cached():
    items = SHAPE.field("spec").field("items")
    for name in ("short", "x" * 100_000):
        assert items.label_of({"name": name}) == f'k:{{"name":"{name}"}}'
    assert "short" in items.labels
    assert max(map(len, items.labels)) < 1000


def test_problems_below_long_keys_are_shortened():
    config = {"spec": {"groups": [{"name": "n" * 100_000, **{f"other{number}": 1 for number in range(200)}}]}}
    problems = find_schema_errors(SHAPE, config)
    assert len(problems) == 100
    assert max(map(len, problems)) < 1100


NAMES = st.sampled_from(["b", "a", "B", "a-b", "a b", "ä"])
STRING_MAPS = st.dictionaries(NAMES, NAMES, max_size=3)
PORTS = st.fixed_dictionaries({"port": st.sampled_from([9, 80, 100])}, optional={"name": NAMES})
ITEMS = st.fixed_dictionaries({"name": NAMES}, optional={"limits": STRING_MAPS, "image": NAMES})
GROUPS = st.fixed_dictionaries({"name": NAMES, "members": st.lists(NAMES, max_size=3)})
SPECS = st.fixed_dictionaries(
    {},
    optional={
        "text": NAMES,
        "ports": st.lists(PORTS, max_size=3),
        "items": st.lists(ITEMS, max_size=3),
        "groups": st.lists(GROUPS, max_size=2),
    },
)


@given(SPECS, STRING_MAPS, SPECS, STRING_MAPS)
def test_creates_and_updates_write_their_fields_in_the_order_of_kubernetes(spec, data, new_spec, new_data):
    """They build their sets in that order, and never sort a whole set."""
    created = thing(spec=spec, data=data)
    created["metadata"]["managedFields"] = create_entries(SHAPE, created, writer())
    for obj in (created, *(update(created, name, spec=new_spec, data=new_data) for name in ("one", "other"))):
        for fields in owned(obj).values():
            assert json.dumps(fields) == json.dumps(sort_field_set(fields))
