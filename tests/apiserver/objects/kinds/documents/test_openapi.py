"""The OpenAPI documents of built-in and custom resources."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import pytest

from apiserver.features import DEFAULT_VERSION
from apiserver.objects.kinds import builtin
from apiserver.objects.kinds.builtin import catalog
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.documents.openapi import (
    OpenApiDocument,
    OpenApiEncoder,
    openapi_document,
    openapi_index,
    openapi_v2_document,
)
from apiserver.objects.kinds.documents.openapi_custom import published_schema
from apiserver.objects.kinds.documents.openapi_schemas import V2, V3
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.protobuf import (
    arrange_openapi_v2,
    arrange_openapi_v3,
    encode_openapi_v2,
    encode_v2_definition,
    encode_v2_path,
    encode_v3_definition,
    encode_v3_path,
)
from kvcluster.support.steps import Steps, finish
from tests.helpers.call_counter import CountedCalls

SCHEMA = {
    "type": "object",
    "properties": {
        "spec": {
            "type": "object",
            "description": "what it is like",
            "properties": {
                "size": {"type": "integer", "nullable": True},
                "port": {"x-kubernetes-int-or-string": True, "anyOf": [{"type": "integer"}, {"type": "string"}]},
                "any": {"type": "object", "x-kubernetes-preserve-unknown-fields": True, "properties": {"a": {"type": "string"}}},
                "template": {"type": "object", "x-kubernetes-embedded-resource": True, "properties": {"x": {"type": "string"}}},
            },
        }
    },
}  # fmt: skip


def custom(schema: dict[str, Any] | None = None, version: str = "v1") -> Resource:
    return Resource(
        group="stable.example.com",
        version=version,
        plural="shirts",
        singular="shirt",
        kind="Shirt",
        namespaced=True,
        schema_name=f"stable.example.com.{version}.Shirt",
        storage_prefix="/registry/stable.example.com/shirts",
        is_custom=True,
        openapi_schema=schema,
    )


def references(value: Any) -> Iterator[str]:
    """Yields the names of all schemas that a document refers to."""
    if isinstance(value, dict):
        if isinstance(value.get("$ref"), str):  # JSONSchemaProps has a property named $ref
            yield value["$ref"].rpartition("/")[2]
        for inner in value.values():
            yield from references(inner)
    elif isinstance(value, list):
        for inner in value:
            yield from references(inner)


V2_PROTOBUF = OpenApiEncoder(encode_v2_path, encode_v2_definition, arrange_openapi_v2)
V3_PROTOBUF = OpenApiEncoder(encode_v3_path, encode_v3_definition, arrange_openapi_v3)
Build = Callable[[Catalog], Steps[OpenApiDocument]]
DOCUMENTS: dict[str, Build] = {
    "v2 in JSON": openapi_v2_document,
    "v2 in protobuf": lambda served: openapi_v2_document(served, V2_PROTOBUF),
    "v3 in JSON": lambda served: openapi_document(served, "stable.example.com", "v1"),
    "v3 in protobuf": lambda served: openapi_document(served, "stable.example.com", "v1", V3_PROTOBUF),
    "index": openapi_index,
}
each_document = pytest.mark.parametrize("build", DOCUMENTS.values(), ids=DOCUMENTS)


def index_paths(served: Catalog) -> dict[str, Any]:
    return json.loads(finish(openapi_index(served)).body)["paths"]


@pytest.mark.integration
def test_the_v2_document_encodes_only_the_changed_resource():
    shirts = custom(SCHEMA)
    finish(openapi_v2_document(Catalog([*catalog.resources(), shirts]), V2_PROTOBUF))
    changed = Catalog([*catalog.resources(), shirts, custom(SCHEMA, "v2")])
    with CountedCalls("apiserver.objects") as calls:
        document = finish(openapi_v2_document(changed, V2_PROTOBUF))
    assert calls.names.count("_add_standard_properties") == 2, "Shirt, and the resource that it embeds"
    assert calls.names.count("resource_paths") == 1
    assert calls.names.count("encode_v2_definition") == 3, "Shirt, ShirtList, and DeleteOptions with the new version"
    assert document.body == encode_openapi_v2(json.loads(finish(openapi_v2_document(changed)).body))


def count_calls_of_longest_step(build: Build, size: int) -> int:
    """Builds a document of `size` / 20 CRDs. One of them has `size` fields, and an enum with as many values."""
    names = [f"field{number}" for number in range(size)]
    properties = {name: {"type": "string"} for name in names} | {"choice": {"type": "string", "enum": names}}
    wide = custom({"type": "object", "properties": {"spec": {"type": "object", "properties": properties}}})
    others = [replace(custom(SCHEMA), plural=name, kind=name.title()) for name in names[: size // 20]]
    served = Catalog([wide, *others])
    longest = 0
    with CountedCalls() as calls:
        for _ in build(served):
            longest = max(longest, len(calls.names))
            calls.names.clear()
    return max(longest, len(calls.names))


@each_document
def test_larger_and_more_crds_do_not_make_a_step_longer(build: Build):
    finish(build(Catalog([custom(SCHEMA)])))  # loads the built-in types
    assert count_calls_of_longest_step(build, 600) <= count_calls_of_longest_step(build, 100)


@each_document
def test_abandoned_and_interleaved_steps_do_not_change_a_document(build: Build):
    """At ten points of the work, a client disconnects. Then a CRD changes while an earlier request is still running."""
    changed_schema = {**SCHEMA, "description": "changed"}
    hats = replace(custom(SCHEMA), plural="hats", kind="Hat")

    def create_catalogs() -> tuple[Catalog, Catalog]:
        unchanged = replace(hats)  # a copy has no cached results
        return Catalog([unchanged, custom(SCHEMA)]), Catalog([unchanged, custom(changed_schema)])

    expected_old = finish(build(create_catalogs()[0]))
    expected_new = finish(build(create_catalogs()[1]))
    assert expected_old.body != expected_new.body
    step_count = len(list(build(create_catalogs()[0])))
    for completed in range(1, step_count, step_count // 10 + 1):
        old, new = create_catalogs()
        abandoned, paused = build(old), build(old)
        for _ in range(completed):
            next(abandoned)
        abandoned.close()
        next(paused)
        assert finish(build(new)) == expected_new
        assert finish(paused) == expected_old
        assert finish(build(new)) == expected_new
        assert finish(build(old)) == expected_old


def test_no_document_loads_the_module_of_a_kind(monkeypatch: pytest.MonkeyPatch):
    unloaded = Catalog(builtin._list_resources(DEFAULT_VERSION))
    monkeypatch.setattr(builtin, "_load", lambda resource: pytest.fail(f"loaded {resource.full_name}"))
    finish(openapi_index(unloaded))
    finish(openapi_document(unloaded, "", "v1"))
    finish(openapi_v2_document(unloaded))


def test_the_index_of_kinds_agrees_with_their_modules():
    for resource in builtin._list_resources(DEFAULT_VERSION):
        indexed = resource.is_deleted_gracefully, resource.field_label_names
        assert indexed == (resource.grace_s is not None, tuple(resource.field_labels)), resource.full_name


def test_v2_document_is_consistent():
    document = json.loads(finish(openapi_v2_document(catalog)).body)
    assert set(references(document)) <= set(document["definitions"])
    operations = [
        operation for path in document["paths"].values() for operation in path.values() if isinstance(operation, dict)
    ]
    ids = [operation["operationId"] for operation in operations]
    assert len(ids) == len(set(ids))
    assert {
        "createCoreV1NamespacedPod",
        "listCoreV1PodForAllNamespaces",
        "readAppsV1NamespacedDeploymentScale",
        "deleteRbacAuthorizationV1CollectionNamespacedRole",
        "createCoreV1NamespacedPodEviction",
        "connectGetCoreV1NamespacedPodExec",
        "replaceFlowcontrolApiserverV1FlowSchemaStatus",
    } <= set(ids)
    pod = document["definitions"]["io.k8s.api.core.v1.Pod"]
    assert pod["x-kubernetes-group-version-kind"] == [{"group": "", "version": "v1", "kind": "Pod"}]
    quantity = document["definitions"]["io.k8s.apimachinery.pkg.api.resource.Quantity"]
    assert quantity == {"type": "string"}


def test_documents_and_hashes_change_only_with_their_own_resources():
    with_shirts = Catalog([*catalog.resources(), custom(SCHEMA)])
    assert finish(openapi_document(with_shirts, "apps", "v1")) is finish(openapi_document(catalog, "apps", "v1"))
    before, after = index_paths(catalog), index_paths(with_shirts)
    assert {path for path in after if after[path] != before.get(path)} == {"apis/stable.example.com/v1"}
    other = Catalog([*catalog.resources(), custom({**SCHEMA, "description": "x"})])
    path = "apis/stable.example.com/v1"
    assert index_paths(other)[path] != after[path]
    again = Catalog([*catalog.resources(), custom(json.loads(json.dumps(SCHEMA)))])
    assert index_paths(again)[path] == after[path]
    assert finish(openapi_v2_document(with_shirts)).digest != finish(openapi_v2_document(catalog)).digest


def test_v3_document_of_a_custom_resource():
    document = json.loads(finish(openapi_document(Catalog([custom(SCHEMA)]), "stable.example.com", "v1")).body)
    schemas = document["components"]["schemas"]
    assert set(references(document)) <= set(schemas)
    shirt = schemas["com.example.stable.v1.Shirt"]
    assert list(shirt["properties"]) == ["spec", "apiVersion", "kind", "metadata"]
    assert shirt["properties"]["metadata"]["allOf"][0]["$ref"].endswith("meta.v1.ObjectMeta")
    assert shirt["x-kubernetes-group-version-kind"] == [
        {"group": "stable.example.com", "version": "v1", "kind": "Shirt"}
    ]
    patch = document["paths"]["/apis/stable.example.com/v1/namespaces/{namespace}/shirts/{name}"]["patch"]
    assert "application/strategic-merge-patch+json" not in patch["requestBody"]["content"]
    assert patch["operationId"] == "patchStableExampleComV1NamespacedShirt"


def test_v2_schemas_omit_what_v2_cannot_express():
    spec = finish(published_schema(custom(SCHEMA), V2))["properties"]["spec"]["properties"]
    assert spec["size"] == {}  # in version 2, a schema with a type does not allow null
    assert spec["port"] == {"x-kubernetes-int-or-string": True}
    assert spec["any"] == {"x-kubernetes-preserve-unknown-fields": True}
    assert list(spec["template"]["properties"]) == ["x", "apiVersion", "kind", "metadata"]
    in_v3 = finish(published_schema(custom(SCHEMA), V3))["properties"]["spec"]["properties"]
    assert in_v3["size"] == {"type": "integer", "nullable": True}
    assert in_v3["port"]["anyOf"]


@pytest.mark.parametrize("dialect", [V2, V3])
def test_plain_schemas_are_published_as_they_are(dialect: str):
    """Conformance tests of Kubernetes compare all but these fields of the whole object."""
    part = {"type": "object", "required": ["name"], "properties": {"name": {"type": "string", "enum": ["a", "b"]}}}
    properties = {
        "spec": {"type": "object", "description": "s", "properties": {"parts": {"type": "array", "items": part}}}
    }
    schema = {"description": "d", "type": "object", "properties": properties}
    published = finish(published_schema(custom(schema), dialect))
    del published["x-kubernetes-group-version-kind"]
    for name in ("apiVersion", "kind", "metadata"):
        assert published["properties"].pop(name)["description"]
    assert published == schema


def test_each_field_of_metadata_has_a_description():
    """This holds without kubernetes-validate, because `kubectl explain` shows them for custom resources."""
    metadata = json.loads(finish(openapi_v2_document(catalog)).body)["definitions"][
        "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"
    ]
    assert metadata["properties"]["creationTimestamp"]["description"].startswith("CreationTimestamp is a timestamp")
    assert [name for name, field in metadata["properties"].items() if not field.get("description")] == []


def test_schemas_without_known_fields():
    anything = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    assert "properties" not in finish(published_schema(custom(anything), V2))
    assert "properties" not in finish(published_schema(custom(None), V2))
    assert finish(published_schema(custom(None), V3))["x-kubernetes-preserve-unknown-fields"] is True
    assert "metadata" in finish(published_schema(custom(anything), V3))["properties"]


def test_selectable_fields_are_published():
    resource = replace(custom(SCHEMA), field_labels={"spec.size": str})
    assert finish(published_schema(resource))["x-kubernetes-selectable-fields"] == [{"fieldPath": "spec.size"}]


GROUP_VERSIONS = [(group, version) for group, versions in catalog.groups() for version in versions]


@pytest.mark.parametrize(("group", "version"), GROUP_VERSIONS)
def test_v3_documents_are_consistent(group: str, version: str):
    document = json.loads(finish(openapi_document(catalog, group, version)).body)
    schemas = document["components"]["schemas"]
    assert set(references(document)) <= set(schemas)
    for resource in catalog.resources(group, version):
        gvk = {"group": group, "version": version, "kind": resource.kind}
        assert any(gvk in schema.get("x-kubernetes-group-version-kind", []) for schema in schemas.values())
        if "patch" not in resource.verbs:
            continue
        patches = [
            path["patch"]
            for path in document["paths"].values()
            if "patch" in path and path["patch"]["x-kubernetes-group-version-kind"] == gvk
        ]
        assert patches, f"no PATCH operation for {resource.kind}; kubectl needs one"
        for patch in patches:
            assert "fieldValidation" in [parameter["name"] for parameter in patch["parameters"]]


def test_enum_values_are_published():
    """`kubectl explain pod.spec.restartPolicy` shows them."""
    schemas = json.loads(finish(openapi_document(catalog, "", "v1")).body)["components"]["schemas"]
    core = "io.k8s.api.core.v1."
    assert schemas[f"{core}PodSpec"]["properties"]["restartPolicy"]["enum"] == ["Always", "Never", "OnFailure"]
    modes = schemas[f"{core}PersistentVolumeClaimSpec"]["properties"]["accessModes"]["items"]["enum"]
    assert modes == ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"]


def test_schemas_have_the_merge_keys_of_lists():
    schemas = json.loads(finish(openapi_document(catalog, "", "v1")).body)["components"]["schemas"]
    containers = schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"]
    containers.pop("description", None)  # exists if the extra `explain` is installed
    assert containers == {
        "type": "array",
        "items": {"$ref": "#/components/schemas/io.k8s.api.core.v1.Container"},
        "x-kubernetes-patch-strategy": "merge",
        "x-kubernetes-patch-merge-key": "name",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["name"],
    }


def test_index_has_the_hash_of_each_document():
    paths = index_paths(catalog)
    assert list(paths)[:2] == ["api/v1", "apis/apiregistration.k8s.io/v1"]
    digest = finish(openapi_document(catalog, "apps", "v1")).digest
    assert paths["apis/apps/v1"] == {"serverRelativeURL": f"/openapi/v3/apis/apps/v1?hash={digest}"}
    with pytest.raises(KeyError):
        finish(openapi_document(catalog, "none.io", "v1"))
