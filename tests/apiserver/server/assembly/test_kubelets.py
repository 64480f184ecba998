"""The API server reaches the kubelet of a real node by HTTPS, at the address in the Node's status."""

from __future__ import annotations

import asyncio
import ssl

import pytest
from aiohttp import web

from apiserver.config import AccessConfig
from apiserver.protocols.pod_usage import ContainerUsage, decode_summary
from apiserver.server.auth import ADMIN_USER
from kvcluster.support.security.pki import issue_serving, make_ca
from tests.apiserver.server.assembly.conftest import call

SECURE = AccessConfig(tls=True, authorization_modes=("Node", "RBAC"))
MERGE = {"Content_Type": "application/merge-patch+json"}
POD = {"metadata": {"name": "web"}, "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]}}
SUMMARY = {
    "pods": [
        {
            "podRef": {"namespace": "default", "name": "web"},
            "containers": [
                {"name": "c", "cpu": {"usageNanoCores": 2_000_000}, "memory": {"workingSetBytes": 1 << 20}},
                {"name": "starting", "cpu": {}},
            ],
        }
    ]
}


@pytest.fixture
async def cluster(start, tmp_path):
    """Returns a server, and the request log of a kubelet that accepts only this server."""
    server = await start(SECURE)
    requests = []

    async def serve(request: web.BaseRequest) -> web.StreamResponse:
        subject = request.transport.get_extra_info("peercert")["subject"]
        requests.append((dict(part[0] for part in subject), request.path_qs))
        return web.json_response(SUMMARY) if request.path == "/stats/summary" else web.Response(text="hello\n")

    issued = issue_serving(make_ca("kubelet"), ["n1"])
    (tmp_path / "kubelet.pem").write_bytes(issued.certificate + issued.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "kubelet.pem")
    context.load_verify_locations(cadata=server.ca.decode())
    context.verify_mode = ssl.CERT_REQUIRED
    kubelet = web.Server(serve)
    listener = await asyncio.get_running_loop().create_server(kubelet, "127.0.0.1", 0, ssl=context)
    port = listener.sockets[0].getsockname()[1]
    status = {
        "addresses": [{"type": "Hostname", "address": "n1"}, {"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
    }
    await call(server, ADMIN_USER, "POST", "/api/v1/nodes", {"metadata": {"name": "n1"}})
    await call(server, ADMIN_USER, "PATCH", "/api/v1/nodes/n1/status", {"status": status}, **MERGE)
    assert (await call(server, ADMIN_USER, "POST", "/api/v1/namespaces/default/pods", POD))[0] == 201
    yield server, requests
    listener.close()
    await kubelet.shutdown(0.1)


async def test_the_kubelet_sees_the_certificate_of_the_api_server(cluster):
    server, requests = cluster
    transport = server.in_process_transport(ADMIN_USER)
    response = await transport.request("GET", "/api/v1/namespaces/default/pods/web/log", query=[("tailLines", "1")])
    assert (response.status, response.body) == (200, b"hello\n")
    who = {"organizationName": "system:masters", "commonName": "kube-apiserver-kubelet-client"}
    assert requests == [(who, "/containerLogs/default/web/c?tailLines=1")]


async def test_a_node_without_an_address_has_no_logs(cluster):
    server, _ = cluster
    await call(server, ADMIN_USER, "PATCH", "/api/v1/nodes/n1/status", {"status": {"addresses": None}}, **MERGE)
    status, response = await call(server, ADMIN_USER, "GET", "/api/v1/namespaces/default/pods/web/log")
    assert status == 500
    assert "no preferred addresses found" in response["message"]


def test_containers_that_were_not_measured_yet_have_no_usage():
    assert decode_summary(SUMMARY) == {("default", "web"): {"c": ContainerUsage(2_000_000, 1 << 20)}}
