"""Custom resources over HTTP: writes, subresources, tables, discovery and unusual input."""

from __future__ import annotations

import asyncio
from random import Random

import pytest

from tests.apiserver.server.customresources.conftest import (
    APPLY,
    CRDS,
    MERGE,
    WIDGETS,
    Api,
    make_crd,
    version,
    widget,
)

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


async def test_the_server_owns_the_status_that_it_writes_to_a_crd(api: Api):
    entries = (await api.declare(make_crd()))["metadata"]["managedFields"]
    (entry,) = (entry for entry in entries if entry["manager"] == "kube-apiserver")
    assert (entry["operation"], entry["subresource"]) == ("Update", "status")
    assert list(entry["fieldsV1"]["f:status"]) == ["f:acceptedNames", "f:conditions"]
    applied = {**make_crd(), "status": {"acceptedNames": {"plural": "widgets", "kind": "Other"}}}
    path = f"{CRDS}/widgets.ex.io/status?fieldManager=me"
    status, error = await api.call("PATCH", path, applied, Content_Type=APPLY)
    assert (status, [cause["field"] for cause in error["details"]["causes"]]) == (409, [".status.acceptedNames.kind"])


async def test_apply_drops_unknown_fields_of_the_status_subresource_of_a_crd(api: Api):
    crd = make_crd(version(subresources={"status": {"enabled": True}}))
    status, made = await api.call("PATCH", f"{CRDS}/widgets.ex.io?fieldManager=me", crd, Content_Type=APPLY)
    assert (status, made["spec"]["versions"][0]["subresources"]) == (201, {"status": {}})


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


async def test_cluster_scoped_resources_cannot_be_selected_by_namespace(api: Api):
    crd = make_crd()
    crd["spec"]["scope"] = "Cluster"
    await api.declare(crd)
    status, error = await api.call("GET", "/apis/ex.io/v1/widgets?fieldSelector=metadata.namespace=x")
    assert (status, error["message"]) == (400, "field label not supported: metadata.namespace")


async def test_cluster_scope_and_generated_names(api: Api):
    await api.declare(make_crd(scope="Cluster"))
    made = await api.create("/apis/ex.io/v1/widgets", {**widget(), "metadata": {"generateName": "w-"}})
    assert made["metadata"]["name"].startswith("w-")
    assert "namespace" not in made["metadata"]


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


@pytest.mark.integration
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


@pytest.mark.integration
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
