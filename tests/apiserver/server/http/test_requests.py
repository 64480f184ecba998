"""Requests in general: formats of lists, invalid bodies and methods, warnings, health checks."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest

from apiserver.config import KUBERNETES_VERSION
from apiserver.server.http.transport.parsing import read_headers
from tests.apiserver.http2_clients import each_protocol
from tests.apiserver.objects.kinds.cases import MINIMAL
from tests.apiserver.server.http.conftest import CONFIGMAPS, TABLE
from tests.helpers.call_counter import CountedCalls
from tests.helpers.repetitions import integration_after, integration_after_rows

protocol = each_protocol()


async def test_lists_across_namespaces_support_all_formats(http):
    """Paths like /api/v1/configmaps are as short as those of discovery documents, which have other formats."""
    for form, kind in (("Table", "Table"), ("PartialObjectMetadataList", "PartialObjectMetadataList")):
        accept = f"application/json;as={form};v=v1;g=meta.k8s.io"
        status, listed, _ = await http.call("GET", "/api/v1/configmaps", Accept=accept)
        assert (status, listed["kind"]) == (200, kind)


async def test_lists_as_a_table_or_only_with_metadata(http):
    await http.create("a")
    _, table, _ = await http.call("GET", CONFIGMAPS, Accept=f"{TABLE},application/json")
    assert table["kind"] == "Table"
    assert table["rows"][0]["object"]["kind"] == "PartialObjectMetadata"
    accept = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"
    _, partial, _ = await http.call("GET", CONFIGMAPS, Accept=accept)
    assert partial["kind"] == "PartialObjectMetadataList"
    status, error, _ = await http.call("GET", CONFIGMAPS, Accept="application/msgpack")
    assert (status, error["reason"]) == (406, "NotAcceptable")


@pytest.mark.integration
async def test_all_discovered_resources_can_be_listed_and_watched(http):
    """Otherwise, the garbage collector of kube-controller-manager would wait for them forever."""
    paths = ["/api/v1"]
    _, groups, _ = await http.call("GET", "/apis")
    paths += [f"/apis/{version['groupVersion']}" for group in groups["groups"] for version in group["versions"]]

    async def check(path: str, resource: dict[str, Any]) -> None:
        status, listed, _ = await http.call("GET", f"{path}/{resource['name']}")
        assert status == 200, resource["name"]
        if "watch" in resource["verbs"]:
            query = f"watch=1&timeoutSeconds=1&resourceVersion={listed['metadata']['resourceVersion']}"
            status, _, _ = await http.call("GET", f"{path}/{resource['name']}?{query}&fieldSelector=metadata.name%3Dx")
            assert status == 200, resource["name"]

    checks = []
    for path in paths:
        _, document, _ = await http.call("GET", path)
        checks += [check(path, resource) for resource in document["resources"] if "list" in resource["verbs"]]
    await asyncio.gather(*checks)


@pytest.mark.parametrize(
    ("method", "path", "labels"),
    integration_after_rows(
        2,
        [
            ("POST", f"{CONFIGMAPS}?dryRun=All", {"verb": "POST", "scope": "resource", "dry_run": "All"}),
            ("DELETE", f"{CONFIGMAPS}?dryRun=some", {"verb": "DELETE", "scope": "namespace", "dry_run": "invalid"}),
            ("PATCH", f"{CONFIGMAPS}/a?fieldManager=m", {"verb": "APPLY", "scope": "resource", "dry_run": ""}),
            ("GET", "/api/v1/namespaces/default/pods/p/log", {"verb": "CONNECT", "subresource": "log"}),
            ("GET", "/livez", {"verb": "GET", "scope": "", "subresource": "/livez", "component": ""}),
        ],
    ),
)
async def test_requests_are_counted_with_the_labels_of_kubernetes(http, method, path, labels):
    async def count():
        samples = (await http.call("GET", "/metrics"))[1].splitlines()
        wanted = ["apiserver_request_total{", *(f'{name}="{value}"' for name, value in labels.items())]
        return sum(float(line.split()[-1]) for line in samples if all(each in line for each in wanted))

    before = await count()
    await http.call(method, path, b"{}", Content_Type="application/apply-patch+yaml")
    assert await count() == before + 1


async def test_health_and_version(http):
    for path in ("/healthz", "/livez", "/readyz"):
        assert (await http.call("GET", path))[:2] == (200, "ok")
    _, verbose, _ = await http.call("GET", "/readyz?verbose&exclude=log&exclude=nope")
    assert verbose.startswith("[+]ping ok\n[+]log excluded: ok\n[+]etcd ok\n")
    assert verbose.endswith('cannot be excluded: no matches for "nope"\nreadyz check passed\n')
    for path in ("/healthz/etcd", "/readyz/informer-sync?verbose", "/livez/poststarthook/rbac/bootstrap-roles"):
        assert (await http.call("GET", path))[:2] == (200, "ok")
    assert (await http.call("GET", "/livez/informer-sync"))[0] == 404
    assert 'kubernetes_healthcheck{name="etcd",type="readyz"} 1' in (await http.call("GET", "/metrics/slis"))[1]
    _, version, headers = await http.call("GET", "/version")
    assert version["gitVersion"].startswith(f"v{KUBERNETES_VERSION}")
    assert KUBERNETES_VERSION.startswith(f"{version['major']}.{version['minor']}.")
    assert headers["Cache-Control"] == "no-cache, private"
    assert headers["Audit-Id"]
    status, text, _ = await http.call("GET", "/nope")
    assert (status, text) == (404, "404 page not found\n")


@pytest.mark.parametrize(
    ("body", "status"),
    integration_after_rows(
        3,
        [
            (b"", 400),
            (b"{", 400),
            (b"[]", 400),
            (b"null", 422),
            (b'"text"', 400),
            (b"\xff\xfe\x00", 400),
            (b'{"metadata": 5}', 400),
            (b'{"metadata": {"name": 5}}', 400),
            (b'{"metadata": {"name": "x"}, "data": []}', 400),
            (b'{"kind": 7}', 400),
            (b"[" * 10_000, 400),
            (b'{"a":' * 10_000 + b"1" + b"}" * 10_000, 400),
            (b'{"metadata":{"name":"a"},"data":' + b"[" * 10_000, 400),
            (b'{"metadata":{"name":"a"},"data":' + b'{"a":' * 10_000 + b"1" + b"}" * 10_000 + b"}", 400),
            (b'{"metadata":{"name":"x"},"data":{"k":"' + b"v" * (3 * 1024 * 1024) + b'"}}', 413),
        ],
    ),
)
async def test_invalid_bodies_are_rejected(http, body: bytes, status: int):
    found, error, _ = await http.call("POST", CONFIGMAPS, body, Content_Type="application/json")
    assert found == status, error
    assert error["reason"] == {400: "BadRequest", 422: "Invalid", 413: "RequestEntityTooLarge"}[status]
    _, listed, _ = await http.call("GET", CONFIGMAPS)
    assert listed["items"] == []


@pytest.mark.parametrize(
    "method", integration_after(1, ["POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "NONSENSE"])
)
@pytest.mark.parametrize(
    "path", [f"{CONFIGMAPS}/x/status", "/api/v1/namespaces/default/pods/p/binding", CONFIGMAPS, "/version"]
)
async def test_unusual_methods_never_cause_an_internal_error(http, method: str, path: str):
    status, _, _ = await http.call(method, path, b"{}")
    assert status < 500
    assert (await http.call("GET", "/livez"))[0] == 200


@pytest.mark.parametrize("type", ["json-patch", "merge-patch", "strategic-merge-patch"])
@pytest.mark.parametrize(
    "body",
    integration_after(
        1, [b"", b"{", b"[", b"7", b"null", b'[{"op":"remove","path":"/metadata"}]', b'{"metadata":null}']
    ),
)
async def test_invalid_patches_change_nothing(http, type: str, body: bytes):
    created = await http.create("a", k="1")
    status, response, _ = await http.call("PATCH", f"{CONFIGMAPS}/a", body, Content_Type=f"application/{type}+json")
    _, read, _ = await http.call("GET", f"{CONFIGMAPS}/a")
    assert status < 500, response
    assert read["data"] == {"k": "1"}
    assert read["metadata"]["uid"] == created["metadata"]["uid"]


async def test_unknown_fields_are_reported_in_warning_headers(http):
    body = {"metadata": {"name": "w"}, "unknown": 1}
    _, _, headers = await http.call("POST", CONFIGMAPS, body)
    assert headers["Warning"] == '299 - "unknown field \\"unknown\\""'
    status, error, _ = await http.call("POST", f"{CONFIGMAPS}?fieldValidation=Strict", body)
    assert status == 400
    assert 'unknown field "unknown"' in error["message"]


async def test_objects_are_stored_in_the_layout_of_kubernetes(http):
    await http.create("a", k="1")
    stored = (await http.store.client().get(b"/registry/configmaps/default/a")).kv
    value = json.loads(stored.value)
    assert list(value)[:3] == ["kind", "apiVersion", "metadata"]
    assert "resourceVersion" not in value["metadata"]


async def test_rejected_requests_have_warnings_too(http):
    endpoints = "/api/v1/namespaces/default/endpoints"
    await http.create("a")
    body = {"metadata": {"name": "a", "labels": {"a": "!"}}, "unknown": 1}
    deprecated = "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"
    for method, path, expected in (
        ("POST", endpoints, [deprecated, 'unknown field \\"unknown\\"']),
        ("GET", f"{endpoints}/missing", [deprecated]),
        ("PUT", f"{CONFIGMAPS}/a", ['unknown field \\"unknown\\"']),
        ("PATCH", f"{CONFIGMAPS}/a", ['unknown field \\"unknown\\"']),
    ):
        media = "application/merge-patch+json" if method == "PATCH" else "application/json"
        status, _, headers = await http.call(method, path, None if method == "GET" else body, Content_Type=media)
        assert status in (404, 422)
        assert headers.getall("Warning") == [f'299 - "{text}"' for text in expected]


async def test_warnings_about_a_spec_appear_only_when_the_spec_changes(http):
    deployments = "/apis/apps/v1/namespaces/default/deployments"
    variables = [{"name": "A", "value": "1"}, {"name": "A", "value": "2"}]
    template = {
        "metadata": {"labels": {"a": "b"}},
        "spec": {"containers": [{"name": "c", "image": "nginx", "env": variables}]},
    }
    body = {"metadata": {"name": "x"}, "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}}
    status, created, headers = await http.call("POST", deployments, body)
    assert status == 201, created
    assert headers.getall("Warning") == [
        '299 - "spec.template.spec.containers[0].env[1]: hides previous definition of \\"A\\", which may be dropped when '
        'using apply"'
    ]
    label = {"metadata": {"labels": {"k": "v"}}}
    status, _, headers = await http.merge(f"{deployments}/x", label)
    assert (status, headers.getall("Warning", [])) == (200, [])
    scaled = {"spec": {"replicas": 3}}
    _, _, headers = await http.merge(f"{deployments}/x", scaled)
    assert len(headers.getall("Warning")) == 1
    applied = {"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"replicas": 4}}
    path = f"{deployments}/x?fieldManager=me&force=true"
    status, _, headers = await http.call("PATCH", path, applied, Content_Type="application/apply-patch+yaml")
    assert (status, len(headers.getall("Warning"))) == (200, 1)


async def test_all_invalid_options_of_a_write_are_reported(http):
    status, error, _ = await http.call(
        "POST", f"{CONFIGMAPS}?dryRun=Some&fieldValidation=Nope", {"metadata": {"name": "a"}}
    )
    assert status == 422
    assert error["message"] == (
        'CreateOptions.meta.k8s.io "" is invalid: [dryRun: Unsupported value: ["Some"]: supported values: "All", '
        'fieldValidation: Unsupported value: "Nope": supported values: "", "Ignore", "Strict", "Warn"]'
    )


async def test_certificate_requests_are_approved_only_by_subresource(http):
    requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
    pem = MINIMAL["CertificateSigningRequest"]["spec"]["request"]
    body = {
        "metadata": {"name": "x"},
        "spec": {"request": pem, "signerName": "example.com/s", "usages": ["client auth"], "username": "another user"},
    }
    status, created, _ = await http.call("POST", requests, body)
    assert status == 201, created
    assert created["spec"].get("username") != "another user", "clients must not choose the user"
    created["status"] = {"conditions": [{"type": "Approved", "status": "True", "reason": "R", "message": "m"}]}
    status, rejected, _ = await http.call("PUT", f"{requests}/x/status", created)
    assert status == 422
    assert 'updates may not add a condition of type "Approved"' in rejected["message"]
    status, approved, _ = await http.call("PUT", f"{requests}/x/approval", created)
    assert status == 200, approved
    assert [condition["type"] for condition in approved["status"]["conditions"]] == ["Approved"]


@pytest.mark.pure
async def test_large_objects_are_encoded_in_yaml_by_another_thread(http):
    """So other requests do not wait."""
    await http.create("large", data="x" * 20_000)
    await http.create("small")
    for name, calls_here in (("large", 0), ("", 0), ("small", 1)):
        with CountedCalls("apiserver.objects.meta") as calls:  # counts those of this thread
            status, text, _ = await http.call("GET", f"{CONFIGMAPS}/{name}".rstrip("/"), Accept="application/yaml")
        assert status == 200 and text.startswith("apiVersion: v1\n")
        assert calls.names.count("encode_yaml") == calls_here


async def test_an_unknown_value_of_include_object_is_rejected(http):
    """Each value would have its own copy of the events in the watch cache."""
    for query in ("includeObject=All", "watch=1&includeObject=All"):
        status, error, _ = await http.call("GET", f"{CONFIGMAPS}?{query}", Accept=TABLE)
        assert (status, error["message"].split(": ")[1]) == (400, "includeObject")


def test_only_a_prefix_of_long_headers_is_cached():
    headers = read_headers(((b"Accept", b"a/b," * 50_000),))
    assert len(headers.values["accept"]) == 4096
