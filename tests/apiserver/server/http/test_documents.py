"""Discovery and OpenAPI documents: formats, ETags, caching and protobuf."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from apiserver.objects.kinds import OpenApiDocument
from apiserver.objects.protobuf import V2_MEDIA_TYPE, V3_MEDIA_TYPE, decode_object
from apiserver.server.http.handlers.discovery import OPENAPI_STEP_COST, OpenApiBuilder
from apiserver.server.storage import LongWork
from kvcluster.support.steps import Steps

AGGREGATED = "g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
PROTOBUF = "application/vnd.kubernetes.protobuf"


async def test_aggregated_discovery_can_be_revalidated_by_its_etag(http):
    for accept in (f"application/json;{AGGREGATED}", f"application/json;{AGGREGATED};profile=nopeer,application/json"):
        status, body, headers = await http.raw("GET", "/apis", Accept=accept)
        assert (status, headers["Content-Type"]) == (200, accept.partition(",")[0])
        assert "Accept" in headers["Vary"]
        status, body, _ = await http.raw("GET", "/apis", Accept=accept, If_None_Match=headers["ETag"])
        assert (status, body) == (304, b"")
    # v2beta1 is not served, so the client gets the next format that it accepts.
    _, _, headers = await http.raw(
        "GET", "/apis", Accept="application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,*/*"
    )
    assert headers["Content-Type"] == "application/json"


@pytest.mark.usefixtures("default_version")
async def test_discovery_in_protobuf(http):
    _, body, headers = await http.raw("GET", "/apis", Accept=f"{PROTOBUF};{AGGREGATED}")
    assert headers["Content-Type"] == f"{PROTOBUF};{AGGREGATED}"
    found = decode_object("apidiscovery.v2.APIGroupDiscoveryList", body)
    names = [item["metadata"]["name"] for item in found["items"]]
    assert names[:2] == ["apiregistration.k8s.io", "apps"]
    _, body, _ = await http.raw("GET", "/api/v1", Accept=PROTOBUF)
    listed = decode_object("meta.v1.APIResourceList", body)
    assert listed["groupVersion"] == "v1"
    assert "pods" in [resource["name"] for resource in listed["resources"]]
    _, body, _ = await http.raw("GET", "/apis/apps", Accept=PROTOBUF)
    assert decode_object("meta.v1.APIGroup", body)["preferredVersion"] == {"groupVersion": "apps/v1", "version": "v1"}


async def test_openapi_documents_have_immutable_addresses_with_a_hash(http):
    _, index, headers = await http.call("GET", "/openapi/v3")
    status, _, _ = await http.raw("GET", "/openapi/v3", If_None_Match=headers["ETag"])
    assert status == 304
    address = index["paths"]["apis/apps/v1"]["serverRelativeURL"]
    status, _, headers = await http.raw("GET", "/openapi/v3/apis/apps/v1?hash=OLD")
    assert (status, headers["Location"]) == (301, address)
    _, document, headers = await http.call("GET", address)
    assert document["openapi"].startswith("3.")
    assert headers["Cache-Control"] == "public, immutable"
    assert "Accept" in headers["Vary"]
    assert headers["Expires"].endswith("GMT")
    status, body, _ = await http.raw("GET", address, If_None_Match=headers["ETag"])
    assert (status, body) == (304, b"")
    _, _, headers = await http.raw("GET", "/openapi/v3/apis/apps/v1")
    assert "immutable" not in headers["Cache-Control"]
    status, _, _ = await http.raw("GET", address, Accept="text/html")
    assert status == 406
    status, _, _ = await http.raw("GET", "/openapi/v3/apis/none/v1")
    assert status == 404


def log_steps(name: str, log: Callable[[str], None]) -> Steps[OpenApiDocument]:
    for _ in range(3):
        log(name)
        yield OPENAPI_STEP_COST
    return OpenApiDocument(name.encode(), "")


async def test_requests_for_one_openapi_document_take_turns_and_let_others_pass():
    builder = OpenApiBuilder(LongWork())
    log: list[str] = []
    requests = {"cancelled": "/openapi/v2", "second": "/openapi/v2", "third": "/openapi/v2", "other": "/openapi/v3"}
    async with asyncio.TaskGroup() as group:
        tasks = {
            name: group.create_task(builder.build(path, "application/json", log_steps(name, log.append)))
            for name, path in requests.items()
        }
        await asyncio.sleep(0)
        assert log == ["cancelled", "other"]
        tasks["cancelled"].cancel()
    assert [name for name in log if name != "other"] == ["cancelled", *["second"] * 3, *["third"] * 3]
    assert tasks["second"].result().body == b"second"


async def test_an_openapi_request_does_not_give_way_to_itself(http, monkeypatch):
    waiting: list[int] = []

    async def finish_step(long_work: LongWork) -> None:
        waiting.append(long_work.waiting_requests)

    monkeypatch.setattr(LongWork, "finish_step", finish_step)
    monkeypatch.setattr("apiserver.objects.kinds.openapi_v2_document", lambda *_: log_steps("v2", lambda _: None))
    status, _, _ = await http.raw("GET", "/openapi/v2")
    assert (status, waiting) == (200, [0, 0, 0])


async def test_discovery_documents_of_groups_and_versions(http):
    for path, kind in (
        ("/api", "APIVersions"),
        ("/apis", "APIGroupList"),
        ("/apis/apps", "APIGroup"),
        ("/api/v1", "APIResourceList"),
        ("/apis/apps/v1", "APIResourceList"),
    ):
        _, document, _ = await http.call("GET", path)
        assert document["kind"] == kind, path


def _document_classes():
    """Protobuf classes with the outermost fields of gnostic's messages for OpenAPI v2 and v3 documents."""
    file = descriptor_pb2.FileDescriptorProto(name="g.proto", package="g", syntax="proto3")
    named = file.message_type.add(name="Named")
    named.field.add(name="name", number=1, type=9, label=1)
    named.field.add(name="value", number=2, type=12, label=1)
    names = file.message_type.add(name="Names")
    names.field.add(name="one", number=1, type=11, label=3, type_name=".g.Named")
    names.field.add(name="two", number=2, type=11, label=3, type_name=".g.Named")
    components = file.message_type.add(name="Components")
    components.field.add(name="schemas", number=1, type=11, label=1, type_name=".g.Names")
    v2 = file.message_type.add(name="V2")
    v2.field.add(name="version", number=1, type=9, label=1)
    v2.field.add(name="paths", number=8, type=11, label=1, type_name=".g.Names")
    v2.field.add(name="definitions", number=9, type=11, label=1, type_name=".g.Names")
    v3 = file.message_type.add(name="V3")
    v3.field.add(name="version", number=1, type=9, label=1)
    v3.field.add(name="paths", number=4, type=11, label=1, type_name=".g.Names")
    v3.field.add(name="components", number=5, type=11, label=1, type_name=".g.Components")
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return {name: message_factory.GetMessageClass(pool.FindMessageTypeByName(f"g.{name}")) for name in ("V2", "V3")}


@pytest.mark.integration
async def test_openapi_in_protobuf(http):
    classes = _document_classes()
    status, body, headers = await http.raw("GET", "/openapi/v2", Accept=V2_MEDIA_TYPE)
    assert (status, headers["Content-Type"]) == (200, V2_MEDIA_TYPE.replace("@", "."))
    v2 = classes["V2"].FromString(body)
    assert v2.version == "2.0"
    assert "/api/v1/namespaces/{namespace}/pods" in [path.name for path in v2.paths.two]
    assert "io.k8s.api.core.v1.Pod" in [definition.name for definition in v2.definitions.one]

    status, body, headers = await http.raw("GET", "/openapi/v3/apis/apps/v1", Accept=V3_MEDIA_TYPE)
    assert (status, headers["Content-Type"]) == (200, V3_MEDIA_TYPE.replace("@", "."))
    v3 = classes["V3"].FromString(body)
    assert v3.version == "3.0.0"
    assert "/apis/apps/v1/deployments" in [path.name for path in v3.paths.one]
    assert "io.k8s.api.apps.v1.Deployment" in [schema.name for schema in v3.components.schemas.one]
    status, _, _ = await http.raw("GET", "/openapi/v2", Accept=V2_MEDIA_TYPE, If_None_Match=f'"{"0" * 128}"')
    assert status == 200


async def test_slashes_in_the_path_do_not_make_the_server_keep_another_document(http):
    documents = http.server.registry.catalog.documents
    await http.call("GET", "/apis/apps/v1")
    count = len(documents)
    for slashes in range(2, 5):
        assert (await http.call("GET", f"/apis/apps/v1{'/' * slashes}"))[1]["groupVersion"] == "apps/v1"
    assert len(documents) == count


async def test_documents_are_built_once_for_each_catalog(http):
    documents = http.server.registry.catalog.documents
    for path in ("/api", "/apis", "/apis/apps", "/apis/apps/v1"):
        await http.call("GET", path)
        before = dict(documents)
        await http.call("GET", path)
        assert before.keys() == documents.keys() and all(document is before[key] for key, document in documents.items())
