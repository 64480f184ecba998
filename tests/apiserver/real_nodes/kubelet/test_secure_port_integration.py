"""The kubelet's HTTPS port: authentication and authorization of API servers and monitoring clients."""

from __future__ import annotations

import asyncio
import json
import ssl
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from apiserver.client import LoopClock
from apiserver.config import AccessConfig
from apiserver.features import DEFAULT_VERSION, find_features
from apiserver.protocols.forwarding import POD_CLIENTS
from apiserver.protocols.kubelet_socket import SOCKET_ANNOTATION, has_kubelet
from apiserver.real_nodes.kubelet import Kubelet, NodeIdentity
from apiserver.real_nodes.nodes import RealNodes
from apiserver.testing.local_backend import LocalBackend
from kvcluster.support.security.pki import issue_client, make_ca
from tests.apiserver.real_nodes.kubelet.fake_runtime import FakeRuntime
from tests.helpers.processes import kubectl_command
from tests.helpers.waiting import WAIT_S

HOST, RBAC = "127.0.0.1", "rbac.authorization.k8s.io"
POD = """
apiVersion: v1
kind: Pod
metadata: {name: web}
spec: {containers: [{name: web, image: none, command: [sh, -c, "echo started; exec sleep infinity"]}]}
"""
SPDY = {"Connection": "Upgrade", "Upgrade": "SPDY/3.1", "X-Stream-Protocol-Version": "v4.channel.k8s.io"}
RIGHTS = {"monitor": ["nodes/metrics", "nodes/pods"], "reader": ["nodes/proxy"]}
"""The users, whose names are also their tokens, and their permissions."""


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[LocalBackend]:
    """A cluster without nodes."""
    tokens = [*(f"{name},{name},{name}\n" for name in RIGHTS), "admin,admin,admin,system:masters\n"]
    (tmp_path / "tokens.csv").write_text("".join(tokens))
    access = AccessConfig(tls=True, authorization_modes=("RBAC",), token_auth_file=str(tmp_path / "tokens.csv"))
    async with LocalBackend(nodes=0, access=access) as cluster:
        yield cluster


async def test_logs_commands_and_metrics_are_served_to_an_api_server_on_another_host(cluster, tmp_path):
    (tmp_path / "kubeconfig").write_text(json.dumps(cluster.endpoint.kubeconfig()))

    async def run(*arguments: str) -> str:
        command = [*kubectl_command(tmp_path / "kubeconfig"), *arguments]
        process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        return (await process.communicate())[0].decode()

    nodes = asyncio.create_task(
        RealNodes(cluster.client(), 1, runtime="process", features=find_features(DEFAULT_VERSION), host=HOST).run()
    )
    try:
        await cluster.objects.wait("node/node-0", "Ready", timeout_s=WAIT_S)
        without_socket = {"metadata": {"annotations": {SOCKET_ANNOTATION: None}}}
        await cluster.client().patch("nodes", "node-0", without_socket)
        await cluster.objects.apply(POD)
        await cluster.objects.wait("pod/web", "Ready", timeout_s=WAIT_S)
        assert await run("logs", "web") == "started\n"
        assert await run("exec", "web", "--", "echo", "hello") == "hello\n"
        port = (await cluster.client().get("nodes", "node-0"))["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"]
        command = f"https://{HOST}:{port}/exec/default/web/web?command=id&output=1"
        assert await request_status(command, "admin", "POST") == 101, "kube-apiserver 1.34 begins commands so"
        pages = "/api/v1/nodes/node-0/proxy"
        for page in ("metrics/cadvisor", "metrics/resource"):
            metrics = await run("get", "--raw", f"{pages}/{page}")
            assert "\ncontainer_memory_working_set_bytes{" in metrics and 'pod="web"' in metrics
        assert 'kubelet_node_name{node="node-0"} 1.0\n' in await run("get", "--raw", f"{pages}/metrics")
        listed = json.loads(await run("get", "--raw", f"{pages}/pods"))
        assert [pod["metadata"]["name"] for pod in listed["items"]] == ["web"]
        assert json.loads(await run("get", "--raw", f"{pages}/configz"))["kubeletconfig"]["maxPods"] == 110
    finally:
        nodes.cancel()
        await asyncio.wait([nodes])


@asynccontextmanager
async def running_kubelet(cluster: LocalBackend, directory: Path) -> AsyncIterator[str]:
    """Runs the kubelet of a node n1 without pods. Returns the URL of its port."""
    clock = LoopClock()
    kubelet = Kubelet(cluster.client(), FakeRuntime(clock), NodeIdentity("n1", "192.0.2.1", HOST), directory, clock)
    task = asyncio.create_task(kubelet.run())
    try:
        async with asyncio.timeout(WAIT_S):
            await kubelet.registered.wait()
        status = (await cluster.client().get("nodes", "n1"))["status"]
        assert [each["address"] for each in status["addresses"]] == [HOST, "192.0.2.1", HOST]
        yield f"https://{HOST}:{status['daemonEndpoints']['kubeletEndpoint']['Port']}"
    finally:
        task.cancel()
        await asyncio.wait([task])


async def request_status(
    url: str, token: str = "", method: str = "GET", *, sender: str = HOST, tls: ssl.SSLContext | bool = False
) -> int:
    """Returns the status code of the response. A POST requests a SPDY upgrade."""
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    async with (
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls, local_addr=(sender, 0))) as session,
        session.request(method, url, headers=headers | (SPDY if method == "POST" else {})) as response,
    ):
        return response.status


@pytest.mark.usefixtures("default_version")
async def test_the_api_server_decides_who_may_use_the_port(cluster, tmp_path):
    client = cluster.client()
    for name, resources in RIGHTS.items():
        rules = [{"apiGroups": [""], "resources": resources, "verbs": ["get"]}]
        await client.create(f"{RBAC}/v1/clusterroles", {"metadata": {"name": name}, "rules": rules})
        bound = {"apiGroup": RBAC, "name": name}
        binding = {"roleRef": {**bound, "kind": "ClusterRole"}, "subjects": [{**bound, "kind": "User"}]}
        await client.create(f"{RBAC}/v1/clusterrolebindings", {"metadata": {"name": name}, **binding})
    expected = {
        "/metrics/resource": [401, 401, 200, 403],
        "/pods": [401, 401, 200, 200],
        "/containerLogs/default/web/web": [401, 401, 403, 404],
        "/exec/default/web/web?command=id&output=1": [401, 401, 403, 403],  # It would need the verb "create".
    }
    async with running_kubelet(cluster, tmp_path / "node") as url:
        users = ("", "stranger", *RIGHTS)
        assert {path: [await request_status(url + path, user) for user in users] for path in expected} == expected
        assert await request_status(f"{url}/pods", "reader", sender=str(POD_CLIENTS[1])) == 403, (
            "a pod has found a token"
        )
        other = issue_client(make_ca(), "admin", ["system:masters"])
        (tmp_path / "other.pem").write_bytes(b"".join(other))
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        tls.load_cert_chain(tmp_path / "other.pem")
        with pytest.raises(aiohttp.ClientError):
            await request_status(f"{url}/pods", tls=tls)
    assert (tmp_path / "node/pki/kubelet.key").stat().st_mode & 0o777 == 0o600


@pytest.mark.usefixtures("default_version")
async def test_a_kubelet_that_is_started_again_reports_its_new_port(cluster, tmp_path):
    for _ in range(2):
        async with running_kubelet(cluster, tmp_path / "node") as url:
            assert await request_status(f"{url}/healthz", "stranger") == 401
            node = await cluster.client().get("nodes", "n1")
            node["metadata"]["annotations"][SOCKET_ANNOTATION] = ""  # as with an API server on another host
            assert has_kubelet(node)
        assert not has_kubelet(node), "another process may run the node now"
