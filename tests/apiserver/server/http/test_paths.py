"""A path is judged as it was sent, over HTTP/1.1, over HTTP/2 and in process. The statuses are those of kube-apiserver 1.34.3."""

from __future__ import annotations

import json

import pytest

from tests.apiserver.differential.request_heads.cases import JSON, Case
from tests.apiserver.differential.request_heads.clients import PROTOCOLS, Send
from tests.apiserver.http2_clients import open_tls
from tests.apiserver.server.http.conftest import CONFIGMAPS, Http

MISTAKES = {
    "GET /api/v1/namespaces//configmaps": 200,
    "DELETE /api/v1/namespaces//configmaps": 400,
    "DELETE /api/v1/namespaces//secrets": 200,  # there are none
    "DELETE /api/v1/namespaces//configmaps/web": 400,
    "DELETE /api/v1/namespaces//namespaces/secrets": 404,
    "DELETE /api/v1/namespaces/default%2F/configmaps": 404,
    "DELETE /apis//v1/namespaces/default/configmaps": 404,
    "GET /api/v1/namespaces/default/pods//log": 400,
    "GET /api/v1/configmaps/web": 404,
    f"DELETE /{CONFIGMAPS}/web": 404,
    f"DELETE {CONFIGMAPS}/%2Fweb": 404,
    f"DELETE {CONFIGMAPS}///web": 404,
    f"DELETE {CONFIGMAPS}/web#1": 404,
    f"DELETE {CONFIGMAPS}/web-%25s": 400,
    f"DELETE {CONFIGMAPS}/..": 400,
    "DELETE /api/v1/namespaces/%s/configmaps/web": 400,
    "GET /api/v1/namespaces/../configmaps": 200,
    "DELETE /api/v1/namespaces/../configmaps/web": 500,
    "GET /api/v1/namespaces//services/web/proxy/": 400,
    "GET /healthz/": 404,
    "GET /openapi/v3/": 404,
    "GET /version/": 200,
    "DELETE /version": 405,
    "HEAD /api/v1": 405,
    f"GET {CONFIGMAPS}/web/": 200,
}


async def check_mistakes(http: Http, send: Send) -> None:
    await http.create("web")
    _, namespace, _ = await http.call("POST", "/api/v1/namespaces", {"metadata": {"name": "secrets"}})
    for line, expected in MISTAKES.items():
        method, path = line.split()
        status, body = await send(Case(method, path, [], []))
        assert status == expected, (line, body)
    assert (await http.call("GET", "/api/v1/namespaces/secrets"))[1] == namespace


@pytest.mark.parametrize("version", PROTOCOLS)
async def test_a_mistaken_path_deletes_nothing(http: Http, version: str):
    async with PROTOCOLS[version](await open_tls(http.server)) as send:
        await check_mistakes(http, send)


async def test_a_mistaken_path_deletes_nothing_in_process(http: Http):
    async def send(case: Case) -> tuple[int, bytes]:
        response = await http.server.in_process_transport().request(case.method, case.path)
        return response.status, response.body

    await check_mistakes(http, send)


@pytest.mark.parametrize(
    ("target", "status"),
    [
        ("web?fieldSelector=metadata.namespace=default", 400),
        ("web?fieldSelector=metadata.name=db", 400),
        ("web?fieldSelector=metadata.name=web", 200),
        ("a,b=c", 200),
    ],
)
async def test_the_selector_of_a_watch_must_have_the_name_in_its_path(http: Http, target: str, status: int):
    async with http.session.get(f"{http.url}/api/v1/watch/namespaces/default/configmaps/{target}") as response:
        assert response.status == status


async def test_a_stream_ignores_an_invalid_timeout(http: Http):
    assert (await http.call("GET", "/api/v1/namespaces/default/pods/missing/log?timeout=30"))[0] == 404


async def test_logs_and_documents_check_their_headers(http: Http):
    log = "/api/v1/namespaces/default/pods/missing/log"
    for path, headers, status in [
        (log, {"Accept": "application/*"}, 406),
        (log, {"Accept": "text/plain"}, 406),
        (log, {"Accept": "text/plain, */*"}, 404),
        ("/version", {"Accept": "application/yaml"}, 406),
        ("/api/v1", {"Content_Type": "text/plain"}, 415),
        ("/openapi/v3", {"If_Match": '"1"'}, 412),
        ("/openapi/v3", {"If_Match": "*"}, 200),
    ]:
        assert (await http.raw("GET", path, **headers))[0] == status, (path, headers)


@pytest.mark.integration
async def test_no_namespaced_object_is_created_without_a_namespace(http: Http):
    transport = http.server.in_process_transport()
    body = json.dumps({"metadata": {"name": "a"}}).encode()
    for resource in http.server.registry.catalog.resources():
        if resource.namespaced and not resource.is_virtual:
            path = f"/{'apis' if resource.group else 'api'}/{resource.api_version}/namespaces//{resource.plural}"
            response = await transport.request("POST", path, headers=[("content-type", JSON)], body=body)
            assert response.status in (400, 403, 422), (path, response.body)
