"""Custom resources over HTTP: CRDs, objects, versions, and deletion."""

from __future__ import annotations

import asyncio
import json
from copy import deepcopy
from random import Random

import aiohttp
import pytest

from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from apiserver.server.configuration import custom_resources
from tests.apiserver.server.customresources.conftest import (
    APPLY,
    CRDS,
    MERGE,
    WIDGETS,
    Api,
    condition,
    make_crd,
    version,
    widget,
)
from tests.waiting import WAIT_S

FULL = {
    "subresources": {
        "status": {},
        "scale": {
            "specReplicasPath": ".spec.size",
            "statusReplicasPath": ".status.size",
            "labelSelectorPath": ".status.selector",
        },
    },
    "additionalPrinterColumns": [
        {"name": "Size", "type": "integer", "jsonPath": ".spec.size"},
        {"name": "Ready", "type": "string", "jsonPath": '.status.conditions[?(@.type=="Ready")].status', "priority": 1},
        {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"},
    ],
    "selectableFields": [{"jsonPath": ".spec.color"}, {"jsonPath": ".spec.size"}],
}


def _full(**more):
    """The CRD of a custom resource that uses every feature of FULL."""
    return make_crd(version(**FULL, **more), names={"shortNames": ["wd"], "categories": ["things"]})


async def test_established_crds_have_accepted_names(api: Api):
    made = await api.declare(_full())
    status = made["status"]
    assert status["acceptedNames"] == {
        "plural": "widgets", "singular": "widget", "kind": "Widget", "listKind": "WidgetList",
        "shortNames": ["wd"], "categories": ["things"],
    }  # fmt: skip
    assert [each["type"] for each in status["conditions"]] == ["NamesAccepted", "Established"]
    assert status["storedVersions"] == ["v1"]
    assert made["metadata"]["generation"] == 1


async def test_create_prunes_sets_defaults_and_validates(api: Api):
    await api.declare(_full())
    made = await api.create(WIDGETS, widget(color="red", bogus=1, parts=[{"name": "x"}]))
    assert made["spec"] == {"color": "red", "size": 1, "parts": [{"name": "x", "count": 1}]}
    assert made["metadata"]["generation"] == 1
    assert api.warnings == ['299 - "unknown field \\"spec.bogus\\""']
    status, response = await api.call("POST", WIDGETS, widget("b", size=10, parts=[{"name": "x"}, {"name": "x"}]))
    assert status == 422
    assert response["message"] == (
        'Widget.ex.io "b" is invalid: [spec.size: Invalid value: 10: spec.size in body should be less than or equal to 9, '
        'spec.parts[1]: Duplicate value: {"name":"x"}]'
    )
    body = {**widget("b", bogus=1), "metadata": {"name": "b", "odd": 1}}
    status, response = await api.call("POST", f"{WIDGETS}?fieldValidation=Strict", body)
    assert status == 400
    assert 'unknown field "metadata.odd", unknown field "spec.bogus"' in response["message"]


async def test_spec_and_status_are_updated_separately(api: Api):
    await api.declare(_full())
    made = await api.create(WIDGETS, {**widget(size=2), "status": {"size": 9}})
    assert "status" not in made
    made = await api.patch(f"{WIDGETS}/a/status", {"spec": {"size": 7}, "status": {"size": 2}})
    assert (made["spec"]["size"], made["status"], made["metadata"]["generation"]) == (2, {"size": 2}, 1)
    made = await api.patch(f"{WIDGETS}/a", {"spec": {"size": 3}, "status": {"size": 8}})
    assert (made["spec"]["size"], made["status"], made["metadata"]["generation"]) == (3, {"size": 2}, 2)
    made = await api.patch(f"{WIDGETS}/a/status", {"metadata": {"labels": {"x": "y"}}, "status": {"size": 3}})
    assert "labels" not in made["metadata"]


async def test_true_instead_of_1_is_a_new_generation(api: Api):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    await api.declare(make_crd(version(schema=schema)))
    await api.create(WIDGETS, widget(debug=1))
    for debug, generation in ((True, 2), (True, 2), (1, 3)):
        made = await api.patch(f"{WIDGETS}/a", {"spec": {"debug": debug}})
        assert (made["spec"]["debug"] is debug, made["metadata"]["generation"]) == (True, generation)


async def test_without_a_status_subresource_the_status_is_an_ordinary_field(api: Api):
    await api.declare(make_crd())
    made = await api.create(WIDGETS, {**widget(), "status": {"size": 9}})
    assert made["status"] == {"size": 9}
    made = await api.patch(f"{WIDGETS}/a", {"status": {"size": 8}})
    assert made["metadata"]["generation"] == 2
    status, _ = await api.call("GET", f"{WIDGETS}/a/status")
    assert status == 404


async def test_scale(api: Api):
    await api.declare(_full())
    await api.create(WIDGETS, widget(size=2))
    await api.patch(f"{WIDGETS}/a/status", {"status": {"size": 2, "selector": "app=a"}})
    scale = await api.get(f"{WIDGETS}/a/scale")
    assert (scale["spec"], scale["status"]) == ({"replicas": 2}, {"replicas": 2, "selector": "app=a"})
    scale["spec"]["replicas"] = 4
    status, scale = await api.call("PUT", f"{WIDGETS}/a/scale", scale)
    assert (status, scale["spec"]) == (200, {"replicas": 4})
    made = await api.get(f"{WIDGETS}/a")
    assert (made["spec"]["size"], made["metadata"]["generation"]) == (4, 2)
    status, response = await api.call("PATCH", f"{WIDGETS}/a/scale", {"spec": {"replicas": 10}}, Content_Type=MERGE)
    assert status == 422, response


async def test_columns(api: Api):
    await api.declare(_full())
    await api.create(WIDGETS, widget(size=2))
    await api.patch(f"{WIDGETS}/a/status", {"status": {"conditions": [{"type": "Ready", "status": "True"}]}})
    accept = "application/json;as=Table;v=v1;g=meta.k8s.io"
    table = await api.get(WIDGETS, Accept=accept)
    columns = [(each["name"], each["type"], each["priority"]) for each in table["columnDefinitions"]]
    assert columns == [("Name", "string", 0), ("Size", "integer", 0), ("Ready", "string", 1), ("Age", "date", 0)]
    cells = table["rows"][0]["cells"]
    assert cells[:3] == ["a", 2, "True"]
    assert cells[3].endswith("s")


async def test_columns_show_the_first_value_of_a_path(api: Api):
    """Only the beginning of a path is checked. Published CRDs have `[]`, and a table ends before an invalid path."""
    paths = ".spec.parts[*].name", ".spec.parts[].name", ".spec.none", ".spec.parts[", ".spec.size"
    columns = [{"name": path, "type": "string", "jsonPath": path} for path in paths]
    await api.declare(make_crd(version(additionalPrinterColumns=columns)))
    await api.create(WIDGETS, widget(parts=[{"name": "x"}, {"name": "y"}]))
    table = await api.get(WIDGETS, Accept="application/json;as=Table;v=v1;g=meta.k8s.io")
    assert [column["name"] for column in table["columnDefinitions"]] == ["Name", *paths[:3]]
    assert table["rows"][0]["cells"] == ["a", "x", "x", None]


async def test_finalizers_without_a_domain_cause_a_warning(api: Api):
    await api.declare(make_crd())
    body = widget()
    body["metadata"]["finalizers"] = ["ex.io/a", "mine", "orphan"]
    await api.create(WIDGETS, body)
    why = "prefer a domain-qualified finalizer name to avoid accidental conflicts with other finalizer writers"
    assert api.warnings == [f'299 - "metadata.finalizers: \\"mine\\": {why}"']
    await api.patch(f"{WIDGETS}/a", {"spec": {"size": 2}})
    assert api.warnings == []


async def test_default_columns_are_name_and_age(api: Api):
    await api.declare(make_crd())
    await api.create(WIDGETS, widget())
    table = await api.get(WIDGETS, Accept="application/json;as=Table;v=v1;g=meta.k8s.io")
    assert [each["name"] for each in table["columnDefinitions"]] == ["Name", "Age"]


async def test_selectable_fields(api: Api):
    await api.declare(_full())
    await api.create(WIDGETS, widget("a", color="red", size=2))
    await api.create(WIDGETS, widget("b", color="blue"))
    assert [
        each["metadata"]["name"] for each in (await api.get(f"{WIDGETS}?fieldSelector=spec.color%3Dblue"))["items"]
    ] == ["b"]
    assert [
        each["metadata"]["name"] for each in (await api.get(f"{WIDGETS}?fieldSelector=spec.size%3D1"))["items"]
    ] == ["b"]
    status, response = await api.call("GET", f"{WIDGETS}?fieldSelector=spec.other%3D1")
    assert (status, response["message"]) == (400, "field label not supported: spec.other")


async def test_put_needs_a_resource_version(api: Api):
    await api.declare(make_crd())
    made = await api.create(WIDGETS, widget())
    status, response = await api.call("PUT", f"{WIDGETS}/a", widget(size=2))
    assert (status, response["reason"]) == (422, "Invalid")
    assert "metadata.resourceVersion: Invalid value" in response["message"]
    made["spec"]["size"] = 2
    status, made = await api.call("PUT", f"{WIDGETS}/a", made)
    assert (status, made["metadata"]["generation"]) == (200, 2)
    again = (await api.call("PUT", f"{WIDGETS}/a", made))[1]
    assert again["metadata"]["resourceVersion"] == made["metadata"]["resourceVersion"]


async def test_patches(api: Api):
    await api.declare(make_crd())
    await api.create(WIDGETS, widget())
    made = await api.patch(
        f"{WIDGETS}/a", [{"op": "add", "path": "/spec/color", "value": "red"}], "application/json-patch+json"
    )
    assert made["spec"]["color"] == "red"
    status, response = await api.call(
        "PATCH", f"{WIDGETS}/a", {}, Content_Type="application/strategic-merge-patch+json"
    )
    assert (status, response["reason"]) == (415, "UnsupportedMediaType")
    status, _ = await api.call("PATCH", f"{WIDGETS}/a", {"kind": "Other"}, Content_Type=MERGE)
    assert status == 422


async def test_apply_merges_lists_by_the_keys_of_the_schema(api: Api):
    await api.declare(make_crd())
    one = {**widget(), "spec": {"parts": [{"name": "x", "count": 2}]}}
    two = {**widget(), "spec": {"parts": [{"name": "y", "count": 3}]}}
    await api.call("PATCH", f"{WIDGETS}/a?fieldManager=one", one, Content_Type=APPLY)
    made = await api.patch(f"{WIDGETS}/a?fieldManager=two", two, APPLY)
    assert made["spec"]["parts"] == [{"name": "x", "count": 2}, {"name": "y", "count": 3}]
    clash = {**widget(), "spec": {"parts": [{"name": "x", "count": 5}]}}
    status, response = await api.call("PATCH", f"{WIDGETS}/a?fieldManager=two", clash, Content_Type=APPLY)
    assert (status, response["reason"]) == (409, "Conflict")
    made = await api.patch(f"{WIDGETS}/a?fieldManager=one", {**widget(), "spec": {}}, APPLY)
    assert made["spec"]["parts"] == [{"name": "y", "count": 3}]


async def test_protobuf_is_not_supported(api: Api):
    await api.declare(make_crd())
    protobuf = "application/vnd.kubernetes.protobuf"
    status, _ = await api.call("GET", WIDGETS, Accept=protobuf)
    assert status == 406
    status, _ = await api.call("GET", WIDGETS, Accept=f"{protobuf},application/json")
    assert status == 200
    status, _ = await api.call("POST", WIDGETS, {}, Content_Type=protobuf)
    assert status == 415


async def test_discovery_and_openapi(api: Api):
    await api.declare(_full())
    served = (await api.get("/apis/ex.io/v1"))["resources"]
    assert [each["name"] for each in served] == ["widgets", "widgets/scale", "widgets/status"]
    assert (served[0]["shortNames"], served[0]["categories"]) == (["wd"], ["things"])
    groups = [each["name"] for each in (await api.get("/apis"))["groups"]]
    assert groups[-1] == "ex.io"
    document = await api.get("/openapi/v3/apis/ex.io/v1")
    schema = document["components"]["schemas"]["io.ex.v1.Widget"]
    assert schema["x-kubernetes-group-version-kind"] == [{"group": "ex.io", "version": "v1", "kind": "Widget"}]
    assert schema["properties"]["spec"]["properties"]["size"]["maximum"] == 9
    assert schema["properties"]["metadata"]["allOf"][0]["$ref"].endswith("ObjectMeta")
    patch = document["paths"]["/apis/ex.io/v1/namespaces/{namespace}/widgets/{name}"]["patch"]
    assert "fieldValidation" in [each["name"] for each in patch["parameters"]]
    assert "apis/ex.io/v1" in (await api.get("/openapi/v3"))["paths"]


# Versions -------------------------------------------------------------------------------------------------------------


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


async def test_cluster_scoped_resources_cannot_be_selected_by_namespace(api: Api):
    crd = make_crd()
    crd["spec"]["scope"] = "Cluster"
    await api.declare(crd)
    status, error = await api.call("GET", "/apis/ex.io/v1/widgets?fieldSelector=metadata.namespace=x")
    assert (status, error["message"]) == (400, "field label not supported: metadata.namespace")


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


async def test_watches_end_when_the_schema_changes_and_can_be_resumed(api: Api):
    await api.declare(make_crd())
    made = await api.create(WIDGETS, widget())
    url = f"{api.server.url}{WIDGETS}?watch=1&resourceVersion="
    watch = await api.session.get(url + made["metadata"]["resourceVersion"])
    crd = await api.get(f"{CRDS}/widgets.ex.io")
    properties = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]
    properties["extra"] = {"type": "string"}
    assert (await api.call("PUT", f"{CRDS}/widgets.ex.io", crd))[0] == 200
    assert await watch.content.readline() == b""
    await api.patch(f"{WIDGETS}/a", {"spec": {"extra": "x"}})
    async with api.session.get(url + made["metadata"]["resourceVersion"]) as again:
        event = json.loads(await again.content.readline())
    assert (event["type"], event["object"]["spec"]["extra"]) == ("MODIFIED", "x")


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


# Deletion, names and conditions ---------------------------------------------------------------------------------------


async def test_deleting_a_crd_deletes_its_objects_first(api: Api):
    await api.declare(make_crd())
    await api.create(WIDGETS, {**widget("held"), "metadata": {"name": "held", "finalizers": ["ex.io/hold"]}})
    await api.create(WIDGETS, widget("free"))
    watch = await api.session.get(f"{api.server.url}{WIDGETS}?watch=1&resourceVersion=0")
    status, crd = await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    assert status == 200
    assert crd["metadata"]["finalizers"] == ["customresourcecleanup.apiextensions.k8s.io"]
    assert condition(crd, "Terminating") == "True"
    while [each["metadata"]["name"] for each in (await api.get(WIDGETS))["items"]] != ["held"]:
        pass
    why = 'widgets.ex.io "new" is forbidden: create not allowed while custom resource definition is terminating'
    created = await api.call("POST", WIDGETS, widget("new"))
    applied = await api.call("PATCH", f"{WIDGETS}/new?fieldManager=me", widget("new"), Content_Type=APPLY)
    assert [(status, response["message"]) for status, response in (created, applied)] == [(403, why)] * 2
    listed = (await api.get("/apis/ex.io/v1"))["resources"][0]
    assert listed["verbs"] == ["delete", "deletecollection", "get", "list", "watch"]
    held = (await api.get(WIDGETS))["items"][0]
    assert held["metadata"]["deletionTimestamp"]
    release = {"metadata": {"finalizers": None}}
    status, _ = await api.call("PATCH", f"{WIDGETS}/held", release, Content_Type=MERGE)
    assert status == 200
    await api.until("widgets.ex.io", lambda seen: seen is None)
    await api.wait_for_status(404, WIDGETS)
    lines = [json.loads(line) async for line in watch.content]  # the watch ends when the resource is no longer served
    assert [line["type"] for line in lines if line["object"]["metadata"]["name"] == "held"][-1] == "DELETED"
    assert "ex.io" not in [each["name"] for each in (await api.get("/apis"))["groups"]]
    again = await api.declare(make_crd())
    assert condition(again, "Established") == "True"
    assert (await api.get(WIDGETS))["items"] == []


async def test_a_removal_that_fails_is_retried_by_one_task(
    api: Api, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
):
    monkeypatch.setattr(custom_resources, "RETRY_S", 0.001)
    await api.declare(make_crd())
    await api.create(WIDGETS, widget())
    rule = {"apiGroups": ["ex.io"], "apiVersions": ["v1"], "operations": ["DELETE"], "resources": ["widgets"]}
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]}
    group = "/apis/admissionregistration.k8s.io/v1"
    await api.create(f"{group}/validatingadmissionpolicies", {"metadata": {"name": "p"}, "spec": policy})
    binding = {"metadata": {"name": "b"}, "spec": {"policyName": "p", "validationActions": ["Deny"]}}
    await api.create(f"{group}/validatingadmissionpolicybindings", binding)
    await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    while caplog.text.count("removing the objects of widgets.ex.io") < 5:
        await api.patch(f"{CRDS}/widgets.ex.io", {"metadata": {"labels": {"change": str(len(caplog.records))}}})
        assert [task.get_name() for task in asyncio.all_tasks()].count("removing widgets.ex.io") <= 1
    await api.call("DELETE", f"{group}/validatingadmissionpolicybindings/b")
    await api.until("widgets.ex.io", lambda seen: seen is None)


async def test_deleting_a_crd_deletes_objects_of_unserved_versions(api: Api):
    await api.declare(make_crd())
    await api.create(WIDGETS, widget())
    crd = await api.get(f"{CRDS}/widgets.ex.io")
    crd["spec"]["versions"][0]["served"] = False
    assert (await api.call("PUT", f"{CRDS}/widgets.ex.io", crd))[0] == 200
    await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    await api.until("widgets.ex.io", lambda seen: seen is None)
    await api.declare(make_crd())
    assert (await api.get(WIDGETS))["items"] == []


async def test_all_servers_of_a_store_serve_a_crd(api: Api, store):
    second = ApiServer(ApiServerConfig(), store.client())
    await second.start()
    try:
        await api.declare(make_crd())
        await api.create(WIDGETS, widget(size=4))
        async with aiohttp.ClientSession() as session:
            other = Api(session, second)
            await other.wait_for_status(200, f"{WIDGETS}/a")
            await other.patch(f"{WIDGETS}/a", {"spec": {"size": 5}})
    finally:
        await second.stop()
    assert (await api.get(f"{WIDGETS}/a"))["spec"]["size"] == 5
    third = ApiServer(ApiServerConfig(), store.client())
    await third.start()
    try:
        async with aiohttp.ClientSession() as session:
            assert (await Api(session, third).get(f"{WIDGETS}/a"))["spec"]["size"] == 5
    finally:
        await third.stop()


async def test_names_belong_to_the_first_crd(api: Api):
    await api.declare(make_crd(names={"shortNames": ["wd"]}))
    later = make_crd(plural="wedges", names={"shortNames": ["wd"]})
    await api.create(CRDS, later)
    crd = await api.until("wedges.ex.io", lambda seen: condition(seen, "NamesAccepted") == "False")
    assert condition(crd, "Established") == "False"
    problem = next(each for each in crd["status"]["conditions"] if each["type"] == "NamesAccepted")
    assert (problem["reason"], problem["message"]) == ("ShortNamesConflict", '"wd" is already in use')
    assert (await api.call("GET", "/apis/ex.io/v1/namespaces/default/wedges"))[0] == 404
    await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    await api.until("wedges.ex.io", lambda seen: condition(seen, "Established") == "True")


async def test_cluster_scope_and_generated_names(api: Api):
    await api.declare(make_crd(scope="Cluster"))
    made = await api.create("/apis/ex.io/v1/widgets", {**widget(), "metadata": {"generateName": "w-"}})
    assert made["metadata"]["name"].startswith("w-")
    assert "namespace" not in made["metadata"]


@pytest.mark.parametrize(
    ("annotation", "status", "reason"),
    [
        (None, 422, ""),
        ("https://github.com/x/y", 201, "ApprovedAnnotation"),
        ("unapproved, a test", 201, "UnapprovedAnnotation"),
    ],
)
async def test_groups_of_kubernetes_need_an_approval(api: Api, annotation, status, reason):
    body = make_crd(group="ex.k8s.io")
    if annotation:
        body["metadata"]["annotations"] = {"api-approved.kubernetes.io": annotation}
    code, made = await api.call("POST", CRDS, body)
    assert code == status
    if reason:
        crd = await api.until("widgets.ex.k8s.io", lambda seen: condition(seen, "Established") == "True")
        found = [
            each for each in crd["status"]["conditions"] if each["type"] == "KubernetesAPIApprovalPolicyConformant"
        ]
        assert found[0]["reason"] == reason
    else:
        assert "protected groups must have approval annotation" in made["message"]


async def test_each_group_version_has_an_api_service(api: Api):
    path = "/apis/apiregistration.k8s.io/v1/apiservices"
    names = [each["metadata"]["name"] for each in (await api.get(path))["items"]]
    assert {"v1.", "v1.apps", "v1.apiextensions.k8s.io", "v2.autoscaling"} <= set(names)
    core = await api.get(f"{path}/v1.")
    assert core["spec"] == {"version": "v1", "groupPriorityMinimum": 18000, "versionPriority": 1}
    assert core["status"]["conditions"][0]["reason"] == "Local"
    await api.declare(make_crd())
    await api.wait_for_status(200, f"{path}/v1.ex.io")
    await api.call("DELETE", f"{CRDS}/widgets.ex.io")
    await api.until("widgets.ex.io", lambda seen: seen is None)
    await api.wait_for_status(404, f"{path}/v1.ex.io")


async def test_other_controllers_can_write_conditions(api: Api):
    made = await api.declare(make_crd())
    others = {"type": "Audited", "status": "True", "reason": "Test", "message": ""}
    made["status"]["conditions"].append(others)
    status, response = await api.call("PUT", f"{CRDS}/widgets.ex.io/status", made)
    assert (status, condition(response, "Audited")) == (200, "True")
    await api.patch(f"{CRDS}/widgets.ex.io/status", {"status": {"conditions": [others]}})
    crd = await api.until("widgets.ex.io", lambda seen: condition(seen, "Established") == "True")
    assert [each["type"] for each in crd["status"]["conditions"]] == ["Audited", "NamesAccepted", "Established"]
    assert (await api.call("GET", WIDGETS))[0] == 200
    status, response = await api.call(
        "PATCH",
        f"{CRDS}/widgets.ex.io/status",
        {"status": {"storedVersions": []}},
        Content_Type=MERGE,
    )
    assert (status, response["status"]["storedVersions"]) == (200, ["v1"])


async def test_unknown_fields_of_embedded_metadata(api: Api):
    template = {"type": "object", "x-kubernetes-embedded-resource": True, "properties": {"spec": {"type": "object"}}}
    schema = {
        "type": "object",
        "properties": {"spec": {"type": "object", "properties": {"template": template}}},
    }
    await api.declare(make_crd({**version(), "schema": {"openAPIV3Schema": schema}}))
    inner = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "odd": 1, "creationTimestamp": None}}
    body = widget(template={**inner, "extra": 1})
    body["metadata"]["odd"] = 1
    status, response = await api.call("POST", f"{WIDGETS}?fieldValidation=Strict", body)
    assert status == 400
    for path in ("metadata.odd", "spec.template.extra", "spec.template.metadata.odd"):
        assert f'unknown field "{path}"' in response["message"]
    made = await api.create(WIDGETS, body)
    assert made["spec"] == {"template": {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x"}}}
    body["metadata"]["name"] = "b"
    del body["spec"]["template"]["kind"]
    body["spec"]["template"]["metadata"] = {"name": "x", "labels": {"a b": "c"}}
    status, response = await api.call("POST", WIDGETS, body)
    causes = [each["field"] for each in response["details"]["causes"]]
    assert (status, causes) == (422, ["spec.template.kind", "spec.template.metadata.labels"])


async def test_bodies_of_another_type(api: Api):
    await api.declare(make_crd())
    status, response = await api.call("POST", WIDGETS, {**widget(), "apiVersion": "ex.io/v2"})
    message = "the API version in the data (ex.io/v2) does not match the expected API version (ex.io/v1)"
    assert (status, response["message"]) == (400, message)
    status, response = await api.call("POST", WIDGETS, {**widget(), "kind": "Gadget"})
    message = 'Widget.ex.io "a" is invalid: kind: Invalid value: "Gadget": must be Widget'
    assert (status, response["message"]) == (422, message)


async def test_other_requests_are_served_while_a_slow_pattern_is_matched(api: Api):
    spec = {"type": "object", "properties": {"text": {"type": "string", "pattern": ".*a.{1000}.*b.{1000}.*c.{1000}$"}}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    await api.declare(make_crd(version(schema=schema)))
    text = "".join(Random(1).choices("abc", k=8_000))
    served = 0
    slow = asyncio.create_task(api.call("POST", WIDGETS, widget(text=text)))
    while not slow.done():
        await api.get("/version")
        served += 1
    assert (await slow)[0] == 201
    assert served > 10, "the pattern takes half a second, enough for a hundred requests"


async def test_objects_with_too_many_levels_are_rejected_and_do_not_break_lists(api: Api):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    await api.declare(make_crd(version(schema=schema)))
    statuses = set()
    for depth in (200, *range(230, 260)):
        nested: object = "x"
        for _ in range(depth):
            nested = {"a": nested}
        statuses.add((await api.call("POST", WIDGETS, widget(f"w{depth}", nested=nested)))[0])
    assert statuses == {201, 400}
    for accept in ("application/json", "application/json;as=Table;v=v1;g=meta.k8s.io"):
        assert (await api.call("GET", f"{WIDGETS}?pretty=true", Accept=accept))[0] == 200


async def test_a_huge_number_in_an_integer_column_does_not_break_tables(api: Api):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    columns = [{"name": "Size", "type": "integer", "jsonPath": ".spec.size"}]
    await api.declare(make_crd(version(schema=schema, additionalPrinterColumns=columns)))
    await api.create(WIDGETS, widget(size=1e300))
    table = await api.get(WIDGETS, Accept="application/json;as=Table;v=v1;g=meta.k8s.io")
    assert [row["cells"] for row in table["rows"]] == [["a", -(2**63)]]  # as in Kubernetes on amd64


async def test_a_crd_whose_status_cannot_be_written_does_not_delay_others(api: Api):
    rule = {
        "apiGroups": ["apiextensions.k8s.io"], "apiVersions": ["v1"], "operations": ["UPDATE"],
        "resources": ["customresourcedefinitions/status"], "resourceNames": ["apples.ex.io"],
    }  # fmt: skip
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]}
    group = "/apis/admissionregistration.k8s.io/v1"
    await api.create(f"{group}/validatingadmissionpolicies", {"metadata": {"name": "p"}, "spec": policy})
    binding = {"metadata": {"name": "b"}, "spec": {"policyName": "p", "validationActions": ["Deny"]}}
    await api.create(f"{group}/validatingadmissionpolicybindings", binding)
    await api.create(CRDS, make_crd(plural="apples"))
    async with asyncio.timeout(WAIT_S):
        await api.declare(make_crd())
