"""The versions of a CRD, and changes of their schemas."""

from __future__ import annotations

import json
from copy import deepcopy

from tests.apiserver.server.customresources.conftest import (
    CRDS,
    MERGE,
    WIDGETS,
    Api,
    make_crd,
    version,
    widget,
)


async def test_versions_are_views_of_the_same_objects(api: Api):
    old = version("v1beta1", storage=False, deprecated=True)
    await api.declare(make_crd(old, version("v1")))
    group = next(each for each in (await api.get("/apis"))["groups"] if each["name"] == "ex.io")
    assert [each["version"] for each in group["versions"]] == ["v1", "v1beta1"]
    beta = WIDGETS.replace("v1/", "v1beta1/", 1)
    made = await api.create(beta, widget(version="v1beta1", size=2))
    assert made["apiVersion"] == "ex.io/v1beta1"
    assert api.warnings == ['299 - "ex.io/v1beta1 Widget is deprecated; use ex.io/v1 Widget"']
    found = await api.get(f"{WIDGETS}/a")
    assert (found["apiVersion"], found["spec"]["size"]) == ("ex.io/v1", 2)
    assert found["metadata"]["resourceVersion"] == made["metadata"]["resourceVersion"]
    raw = await api.server.registry.store(api.server.registry.catalog.find("ex.io", "v1", "widgets")).find(
        "default", "a"
    )
    assert json.loads(raw.value)["apiVersion"] == "ex.io/v1"
    async with api.session.get(f"{api.server.url}{beta}?watch=1") as watch:
        line = json.loads(await watch.content.readline())
        assert (line["type"], line["object"]["apiVersion"]) == ("ADDED", "ex.io/v1beta1")


async def test_each_version_has_its_own_schema(api: Api):
    strict = version("v2")
    strict["schema"]["openAPIV3Schema"] = {
        "type": "object",
        "required": ["spec"],
        "properties": {"spec": {"type": "object", "required": ["color"], "properties": {"color": {"type": "string"}}}},
    }
    await api.declare(make_crd(version("v1", storage=False), strict))
    await api.create(WIDGETS, widget(size=3))
    newer = WIDGETS.replace("v1/", "v2/", 1)
    status, response = await api.call("POST", newer, widget("b", "v2"))
    assert (status, response["details"]["causes"][0]["field"]) == (422, "spec.color")
    assert (await api.get(f"{newer}/a"))["spec"] == {}
    assert (await api.get(f"{WIDGETS}/a"))["spec"] == {}  # the storage version has no size


def crd_with_defaults():
    """Returns a CRD whose storage version v1 has a default for `color`, and whose v2 has one for its own field `shape`."""
    stored, newer = deepcopy(version("v1")), deepcopy(version("v2", storage=False))
    fields = [each["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"] for each in (stored, newer)]
    fields[0]["color"] = {"type": "string", "default": "white"}
    fields[1]["shape"] = {"type": "string", "default": "round"}
    newer["selectableFields"] = [{"jsonPath": ".spec.color"}, {"jsonPath": ".spec.shape"}]
    return make_crd(stored, newer)


async def test_watches_select_the_fields_of_objects_as_they_are_read(api: Api):
    await api.declare(crd_with_defaults())
    newer = WIDGETS.replace("v1/", "v2/", 1)
    async with api.session.get(f"{api.server.url}{newer}?watch=1&fieldSelector=spec.color=white,spec.shape=") as watch:
        await api.create(newer, widget("a", "v2"))
        for color in ("red", None):
            await api.call("PATCH", f"{newer}/a", {"spec": {"color": color}}, Content_Type=MERGE)
        events = [json.loads(await watch.content.readline()) for _ in range(3)]
    seen = [(event["type"], event["object"]["spec"]["color"]) for event in events]
    assert seen == [("ADDED", "white"), ("DELETED", "white"), ("ADDED", "white")]


async def test_a_policy_for_another_version_sees_the_object_without_its_pruning_and_defaults(api: Api):
    await api.declare(crd_with_defaults())
    rule = {"apiGroups": ["ex.io"], "apiVersions": ["v1"], "resources": ["widgets"], "operations": ["CREATE"]}
    message = "object.apiVersion + ' ' + ['color', 'shape'].filter(name, name in object.spec).join(',')"
    policy = {
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "false", "messageExpression": message}],
    }
    policies = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolic"
    await api.create(f"{policies}ies", {"metadata": {"name": "p"}, "spec": policy})
    await api.create(
        f"{policies}ybindings", {"metadata": {"name": "p"}, "spec": {"policyName": "p", "validationActions": ["Deny"]}}
    )
    path = WIDGETS.replace("v1/", "v2/", 1) + "?dryRun=All"
    while (response := await api.call("POST", path, widget("a", "v2")))[0] == 201:
        pass
    assert response[1]["message"].endswith("ex.io/v1 shape")


async def test_unserved_versions_are_not_found(api: Api):
    await api.declare(make_crd(version("v1beta1", storage=False), version("v1")))
    beta = WIDGETS.replace("v1/", "v1beta1/", 1)
    assert (await api.call("GET", beta))[0] == 200
    crd = await api.get(f"{CRDS}/widgets.ex.io")
    crd["spec"]["versions"][0]["served"] = False
    assert (await api.call("PUT", f"{CRDS}/widgets.ex.io", crd))[0] == 200
    await api.wait_for_status(404, beta)
    assert (await api.call("GET", WIDGETS))[0] == 200


async def test_objects_get_a_new_storage_version_when_they_are_written(api: Api):
    first = make_crd(version("v1"), version("v2", storage=False))
    await api.declare(first)
    await api.create(WIDGETS, widget(size=2))
    crd = await api.get(f"{CRDS}/widgets.ex.io")
    crd["spec"]["versions"][0]["storage"], crd["spec"]["versions"][1]["storage"] = False, True
    status, crd = await api.call("PUT", f"{CRDS}/widgets.ex.io", crd)
    assert (status, crd["status"]["storedVersions"]) == (200, ["v1", "v2"])
    registry = api.server.registry

    async def stored_version() -> str:
        raw = await registry.store(registry.catalog.find("ex.io", "v1", "widgets")).find("default", "a")
        return json.loads(raw.value)["apiVersion"]

    while registry.catalog.find("ex.io", "v1", "widgets").stored.version != "v2":
        await api.get("/version")
    assert await stored_version() == "ex.io/v1"
    found = await api.get(f"{WIDGETS}/a")
    moved = (await api.call("PUT", f"{WIDGETS}/a", found))[1]  # as migration tools do
    assert await stored_version() == "ex.io/v2"
    assert int(moved["metadata"]["resourceVersion"]) > int(found["metadata"]["resourceVersion"])
    status, response = await api.call(
        "PATCH", f"{CRDS}/widgets.ex.io", {"spec": {"versions": [crd["spec"]["versions"][1]]}},
        Content_Type=MERGE,
    )  # fmt: skip
    assert status == 422
    assert 'status.storedVersions[0]: Invalid value: "v1": missing from spec.versions' in response["message"]


async def test_new_defaults_also_apply_to_stored_objects(api: Api):
    await api.declare(make_crd())
    await api.create(WIDGETS, widget())
    crd = await api.get(f"{CRDS}/widgets.ex.io")
    spec = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]
    spec["properties"]["color"]["default"] = "white"
    assert (await api.call("PUT", f"{CRDS}/widgets.ex.io", crd))[0] == 200
    while (await api.get(f"{WIDGETS}/a"))["spec"].get("color") != "white":
        pass
    listed = (await api.get(WIDGETS))["items"][0]
    assert listed["spec"]["color"] == "white"


async def test_watches_end_when_the_schema_changes_and_their_clients_must_list_again(api: Api):
    """As on kube-apiserver 1.34.3, which builds a new watch cache for the changed CRD."""
    await api.declare(make_crd())
    made = await api.create(WIDGETS, widget())
    url = f"{api.server.url}{WIDGETS}?watch=1&resourceVersion="
    watch = await api.session.get(url + made["metadata"]["resourceVersion"])
    crd = await api.get(f"{CRDS}/widgets.ex.io")
    properties = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]
    properties["extra"] = {"type": "string"}
    assert (await api.call("PUT", f"{CRDS}/widgets.ex.io", crd))[0] == 200
    assert await watch.content.readline() == b""
    async with api.session.get(url + made["metadata"]["resourceVersion"]) as resumed:
        (event,) = map(json.loads, (await resumed.read()).splitlines())
    assert (event["type"], event["object"]["code"], event["object"]["reason"]) == ("ERROR", 410, "Expired")
    listed = await api.get(WIDGETS)
    await api.patch(f"{WIDGETS}/a", {"spec": {"extra": "x"}})
    async with api.session.get(url + listed["metadata"]["resourceVersion"]) as again:
        event = json.loads(await again.content.readline())
    assert (event["type"], event["object"]["spec"]["extra"]) == ("MODIFIED", "x")


async def test_a_watch_can_be_resumed_after_a_change_of_only_the_metadata_of_its_crd(api: Api):
    await api.declare(make_crd())
    made = await api.create(WIDGETS, widget())
    await api.patch(f"{CRDS}/widgets.ex.io", {"metadata": {"labels": {"a": "b"}}})
    await api.create(WIDGETS, widget("b"))
    url = f"{api.server.url}{WIDGETS}?watch=1&resourceVersion={made['metadata']['resourceVersion']}"
    async with api.session.get(url) as resumed:
        event = json.loads(await resumed.content.readline())
    assert (event["type"], event["object"]["metadata"]["name"]) == ("ADDED", "b")


async def test_unchanged_values_are_valid_under_a_stricter_schema(api: Api):
    await api.declare(make_crd())
    await api.create(WIDGETS, widget(size=9, color="red"))
    crd = await api.get(f"{CRDS}/widgets.ex.io")
    size = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["size"]
    size["maximum"] = 5
    assert (await api.call("PUT", f"{CRDS}/widgets.ex.io", crd))[0] == 200
    while (await api.call("POST", f"{WIDGETS}?dryRun=All", widget("b", size=6)))[0] != 422:
        pass
    made = await api.patch(f"{WIDGETS}/a", {"spec": {"color": "blue"}})
    assert made["spec"] == {"size": 9, "color": "blue"}
    status, _ = await api.call("PATCH", f"{WIDGETS}/a", {"spec": {"size": 8}}, Content_Type=MERGE)
    assert status == 422
