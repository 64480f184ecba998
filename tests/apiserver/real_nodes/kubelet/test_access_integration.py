"""Access to the ports of pods that run real processes: the API server's proxy, and kubectl port-forward.

Logs and exec are tested in tests/acceptance/scripts/nodes.
"""

from __future__ import annotations

import asyncio
import json
import re
import subprocess

import aiohttp

from apiserver import LocalCluster
from tests.apiserver.real_nodes.markers import needs_nftables
from tests.helpers.processes import kubectl_command
from tests.helpers.waiting import WAIT_S

SERVER = "import http.server as s; s.test(s.SimpleHTTPRequestHandler, port=8080)"
WEB = f"""
apiVersion: v1
kind: Pod
metadata: {{name: web}}
spec:
  containers:
  - name: web
    image: none
    workingDir: /usr
    command: [python3, -c, {SERVER!r}]
    readinessProbe: {{tcpSocket: {{port: 8080}}, periodSeconds: 1}}
"""

VERIFY = """
import base64, json, ssl
from urllib.request import Request, urlopen

def read(url):
    account = "/var/run/secrets/kubernetes.io/serviceaccount/"
    request = Request(url, headers={"Authorization": "Bearer " + open(account + "token").read()})
    return json.load(urlopen(request, context=ssl.create_default_context(cafile=account + "ca.crt")))

header, claims, _ = [base64.urlsafe_b64decode(part + "==") for part in open("/var/run/secrets/tokens/token").read().split(".")]
configuration = read(json.loads(claims)["iss"] + "/.well-known/openid-configuration")
print([key["kid"] for key in read(configuration["jwks_uri"])["keys"]] == [json.loads(header)["kid"]])
"""
VERIFIER = f"""
apiVersion: v1
kind: Pod
metadata: {{name: verifier}}
spec:
  restartPolicy: Never
  containers:
  - name: verifier
    image: none
    command: [python3, -c, {json.dumps(VERIFY)}]
    volumeMounts: [{{name: token, mountPath: /var/run/secrets/tokens}}]
  volumes:
  - name: token
    projected: {{sources: [{{serviceAccountToken: {{path: token, audience: verifier}}}}]}}
"""


async def test_the_ports_of_a_pod_can_be_reached():
    async with LocalCluster(nodes=1, runtime="process") as kube:
        await kube.aio.apply(WEB)
        await kube.aio.wait("pod/web", "Ready", timeout_s=WAIT_S)
        command = kubectl_command(kube.kubeconfig_path)
        page = "/api/v1/namespaces/default/pods/web:8080/proxy/share/"
        read = await asyncio.create_subprocess_exec(*command, "get", "--raw", page, stdout=subprocess.PIPE)
        assert b"doc/" in (await read.communicate())[0]
        forwarder = await asyncio.create_subprocess_exec(
            *command, "port-forward", "--address", "127.0.0.1", "web", ":8080", stdout=subprocess.PIPE
        )
        try:
            assert forwarder.stdout
            found = re.search(rb"127.0.0.1:\d+", await forwarder.stdout.readline())
            assert found
            async with aiohttp.ClientSession() as session, session.get(f"http://{found[0].decode()}/") as response:
                assert "share/" in await response.text()
        finally:
            forwarder.terminate()
            await forwarder.wait()


async def test_commands_run_on_without_their_clients_but_their_number_is_limited(monkeypatch):
    monkeypatch.setattr("apiserver.real_nodes.kubelet.pod_access.MAX_COMMANDS", 1)
    async with LocalCluster(nodes=1, runtime="process") as kube:
        await kube.aio.apply(WEB)
        await kube.aio.wait("pod/web", "Ready", timeout_s=WAIT_S)
        execute = [*kubectl_command(kube.kubeconfig_path), "exec", "web", "--"]
        first = await asyncio.create_subprocess_exec(*execute, "yes", stdout=subprocess.PIPE)
        assert first.stdout
        assert await first.stdout.readline() == b"y\n"
        first.kill()
        await first.communicate()  # wait() alone would wait for output that nobody reads
        second = await asyncio.create_subprocess_exec(*execute, "id", stderr=subprocess.PIPE)
        assert b'1 commands are already running in container "web"' in (await second.communicate())[1]


@needs_nftables
async def test_a_pod_finds_the_keys_of_service_account_tokens_at_the_issuer():
    async with LocalCluster(nodes=1, runtime="process") as kube:
        await kube.aio.apply(VERIFIER)
        await kube.aio.wait("pod/verifier", "Succeeded", timeout_s=WAIT_S)
        command = [*kubectl_command(kube.kubeconfig_path), "logs", "verifier"]
        read = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE)
        assert (await read.communicate())[0] == b"True\n"
