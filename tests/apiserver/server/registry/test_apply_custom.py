"""Server-side apply of custom resources: the list and map types of their schema, and fields without a schema."""

from __future__ import annotations

import asyncio

import pytest

from tests.apiserver.server.customresources.conftest import CRDS, WIDGETS, make_crd, version
from tests.apiserver.server.registry.conftest import MERGE, owners

PORT = {
    "type": "object",
    "required": ["port"],
    "properties": {
        "port": {"type": "integer"},
        "protocol": {"type": "string", "default": "TCP"},
        "name": {"type": "string"},
    },
}
SPEC = {
    "type": "object",
    "properties": {
        "replicas": {"type": "integer"},
        "ports": {
            "type": "array",
            "x-kubernetes-list-type": "map",
            "x-kubernetes-list-map-keys": ["port", "protocol"],
            "items": PORT,
        },
        "tags": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
        "args": {"type": "array", "items": {"type": "string"}},
        "hosts": {"type": "array", "items": {"type": "object", "properties": {"name": {"type": "string"}}}},
        "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
        "whole": {
            "type": "object",
            "x-kubernetes-map-type": "atomic",
            "additionalProperties": {"type": "string"},
        },
        "groups": {
            "type": "object",
            "additionalProperties": {
                "type": "array",
                "x-kubernetes-list-type": "set",
                "items": {"type": "string"},
            },
        },
    },
}
STATUS = {"type": "object", "properties": {"replicas": {"type": "integer"}}}
CRD = make_crd(
    version(
        schema={"openAPIV3Schema": {"type": "object", "properties": {"spec": SPEC, "status": STATUS}}},
        subresources={
            "status": {},
            "scale": {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"},
        },
    )
)


@pytest.fixture
async def widgets(api):
    """The client, as soon as the server serves the custom resource Widget."""
    await api.ok("POST", CRDS, CRD)
    while True:
        if (await api.call("GET", WIDGETS))[0] == 200:
            return api
        await asyncio.sleep(0)


def widget(**spec):
    return {"apiVersion": "ex.io/v1", "kind": "Widget", "metadata": {"name": "w"}, "spec": spec}


async def test_creators_own_the_fields_of_custom_resources(widgets):
    made = await widgets.ok("POST", WIDGETS, {**widget(replicas=1, free={"a": {"b": [1]}}), "status": {"replicas": 1}})
    assert owners(made) == {
        ("tester", "Update", ""): {
            "f:spec": {".": {}, "f:replicas": {}, "f:free": {".": {}, "f:a": {".": {}, "f:b": {}}}}
        }
    }


async def test_lists_and_maps_are_merged_by_their_types(widgets):
    spec = {
        "ports": [{"port": 80, "name": "web"}],
        "tags": ["a"],
        "args": ["x"],
        "whole": {"k": "v"},
        "groups": {"g": ["m"]},
        "free": {"x": {"y": 1}},
    }
    status, made = await widgets.apply(f"{WIDGETS}/w", widget(**spec))
    assert status == 201, made
    assert made["spec"]["ports"] == [{"port": 80, "name": "web", "protocol": "TCP"}]
    assert owners(made)[("one", "Apply", "")]["f:spec"] == {
        "f:ports": {'k:{"port":80,"protocol":"TCP"}': {".": {}, "f:port": {}, "f:name": {}}},
        "f:tags": {'v:"a"': {}},
        "f:args": {},
        "f:whole": {},
        "f:groups": {"f:g": {".": {}, 'v:"m"': {}}},
        "f:free": {"f:x": {".": {}, "f:y": {}}},
    }
    other = {
        "ports": [{"port": 80, "protocol": "UDP"}, {"port": 80, "name": "web"}],
        "tags": ["b"],
        "groups": {"g": ["n"]},
        "free": {"x": {"z": 2}},
    }
    status, both = await widgets.apply(f"{WIDGETS}/w", widget(**other), "two")
    assert status == 200, both
    assert both["spec"]["tags"] == ["a", "b"]
    assert both["spec"]["groups"] == {"g": ["m", "n"]}
    assert both["spec"]["free"] == {"x": {"y": 1, "z": 2}}
    assert {port["protocol"] for port in both["spec"]["ports"]} == {"TCP", "UDP"}
    status, error = await widgets.apply(f"{WIDGETS}/w", widget(whole={"other": "v"}, args=["y"]), "two")
    assert (status, error["message"]) == (
        409,
        'Apply failed with 2 conflicts: conflicts with "one":\n- .spec.args\n- .spec.whole',
    )
    status, left = await widgets.apply(f"{WIDGETS}/w", widget(), "one")
    assert left["spec"] == {
        "ports": [{"port": 80, "protocol": "UDP"}, {"port": 80, "name": "web", "protocol": "TCP"}],
        "tags": ["b"],
        "groups": {"g": ["n"]},
        "free": {"x": {"z": 2}},
    }


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"bogus": 1}, ".spec.bogus: field not declared in schema"),
        ({"hosts": [{"name": "a"}, {"bogus": 1}]}, ".spec.hosts[1].bogus: field not declared in schema"),
        (
            {"args": ["a", 1]},
            ".spec.args[1]: expected string, got &value.valueUnstructured{Value:1}",
        ),
    ],
)
async def test_unknown_fields_and_wrong_types_cannot_be_applied(widgets, spec, why):
    status, error = await widgets.apply(f"{WIDGETS}/w", widget(**spec))
    expected = f"failed to create typed patch object (/w; ex.io/v1, Kind=Widget): {why}"
    assert (status, error["message"]) == (500, expected)


async def test_nulls_are_dropped_from_other_requests_and_rejected_in_configurations(widgets):
    made = await widgets.ok("POST", WIDGETS, widget(replicas=None, args=["a"]))
    assert made["spec"] == {"args": ["a"]}
    status, error = await widgets.apply(f"{WIDGETS}/w", widget(replicas=None))
    assert status == 422
    assert [(cause["field"], cause["message"]) for cause in error["details"]["causes"]] == [
        ("spec.replicas", 'Invalid value: "null": spec.replicas in body must be of type integer: "null"'),
        (
            ".spec.replicas",
            "Invalid value: 0: .spec.replicas accessor error: <nil> is of the type <nil>, expected int64",
        ),
    ]


async def test_a_scale_needs_replicas(widgets):
    await widgets.ok("POST", WIDGETS, widget())
    status, error = await widgets.call("GET", f"{WIDGETS}/w/scale")
    why = 'Internal error occurred: the spec replicas field ".spec.replicas" does not exist'
    assert (status, error["message"]) == (500, why)
    scale = await widgets.ok("PATCH", f"{WIDGETS}/w/scale", {"spec": {"replicas": 2}}, type=MERGE)
    assert scale["spec"] == {"replicas": 2}


async def test_status_and_scale_of_custom_resources(widgets):
    await widgets.apply(f"{WIDGETS}/w", widget(replicas=1))
    body = {**widget(replicas=7), "status": {"replicas": 3}}
    status, seen = await widgets.apply(f"{WIDGETS}/w/status", body, "controller")
    assert (status, seen["spec"], seen["status"]) == (200, {"replicas": 1}, {"replicas": 3})
    assert owners(seen)[("controller", "Apply", "status")] == {"f:status": {"f:replicas": {}}}
    seen = await widgets.ok("PATCH", f"{WIDGETS}/w/scale?fieldManager=scaler", {"spec": {"replicas": 5}}, type=MERGE)
    assert seen["spec"] == {"replicas": 5}
    obj = await widgets.ok("GET", f"{WIDGETS}/w")
    assert owners(obj)[("scaler", "Update", "scale")] == {"f:spec": {"f:replicas": {}}}
    assert ("one", "Apply", "") not in owners(obj)


async def test_a_change_from_1_to_true_is_stored(widgets):
    made = await widgets.ok("POST", WIDGETS, widget(free={"a": 1}))
    changed = await widgets.ok("PATCH", f"{WIDGETS}/w", {"spec": {"free": {"a": True}}}, type=MERGE)
    assert changed["metadata"]["resourceVersion"] != made["metadata"]["resourceVersion"]
    assert changed["spec"]["free"]["a"] is True


async def test_whole_numbers_have_no_exponent_and_no_fraction(widgets):
    text = b'{"apiVersion": "ex.io/v1", "kind": "Widget", "metadata": {"name": "w"}, '
    text += b'"spec": {"free": {"a": [1e+06, 2.0, 2.5, "1.0"]}}}'
    made = await widgets.ok("POST", WIDGETS, text)
    assert repr(made["spec"]) == "{'free': {'a': [1000000, 2, 2.5, '1.0']}}"
    seen = await widgets.ok("PATCH", f"{WIDGETS}/w", b'{"spec": {"free": {"a": 3.0}}}', type=MERGE)
    assert repr(seen["spec"]["free"]["a"]) == "3"


@pytest.mark.parametrize(
    ("old", "new", "is_equal"),
    [(-4.252623086178546e16, -4.252623086178546e16, True), (2**53 + 1, 2.0**53, True), (2**53 + 1, 2**53, False)],
)
async def test_field_management_rounds_an_integer_to_compare_it_with_a_float(widgets, old, new, is_equal):
    created = await widgets.ok("POST", WIDGETS, widget(free={"number": old, "list": [{"number": old}]}))
    patch = widget(free={"number": new, "list": [{"number": new}]})
    patched = await widgets.ok("PATCH", f"{WIDGETS}/w?fieldManager=two", patch, type=MERGE)
    assert (owners(patched) == owners(created)) == is_equal


@pytest.mark.parametrize("number", [1.2345678901234567e19, 12345678901234567891])
async def test_writing_a_number_beyond_int64_again_changes_nothing(widgets, number):
    body = widget(free={"numbers": [number]})
    created = await widgets.ok("POST", WIDGETS, body)
    assert await widgets.ok("PATCH", f"{WIDGETS}/w?fieldManager=two", body, type=MERGE) == created


async def test_an_apply_that_only_rounds_a_number_keeps_the_stored_one(widgets):
    created = await widgets.ok("POST", WIDGETS, widget(free={"number": 2**63 - 1}))
    status, applied = await widgets.apply(f"{WIDGETS}/w", widget(free={"number": 2**63}))
    assert (status, applied["spec"]) == (200, created["spec"])
