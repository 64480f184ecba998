"""Real clients use HTTP/2 against the API server. kubectl stands for all clients that are built on client-go.

The fault `goaway` is the evidence: it fails the test unless a request has arrived over HTTP/2.
"""

from __future__ import annotations

import json
import subprocess
from base64 import b64decode
from pathlib import Path

import pytest
import yaml
from httpx2 import RemoteProtocolError
from lightkube import Client, KubeConfig
from lightkube.models.meta_v1 import ObjectMeta
from lightkube.resources.core_v1 import ConfigMap, Namespace

from apiserver import LocalCluster
from tests.helpers.processes import find_binary, kubectl_command, require_node
from tests.helpers.waiting import WAIT_S

CONFIGMAPS = "/api/v1/namespaces/default/configmaps"
LARGE = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": {"a": "x" * 600_000}}
"""It is larger than the initial window of the server, and than those of nghttp and Node."""

POST_WITH_NODE = """
const [url, file, pem] = process.argv.slice(1);
const fs = require("node:fs");
const tls = { cert: fs.readFileSync(pem), key: fs.readFileSync(pem), rejectUnauthorized: false };
const session = require("node:http2").connect(url, tls);
const headers = { ":method": "POST", ":path": new URL(url).pathname, "content-type": "application/json" };
const stream = session.request(headers).on("close", () => session.close());
fs.createReadStream(file).pipe(stream).pipe(process.stdout);
"""
BURST_WITH_NODE = """
const [url, pem, count] = process.argv.slice(1);
const key = require("node:fs").readFileSync(pem);
const session = require("node:http2").connect(url, { cert: key, key, rejectUnauthorized: false, maxSessionMemory: 1000 });
const body = Buffer.from('{"metadata": {"generateName": "burst"}}'.padEnd(2_000_000));
let open = Number(count);
for (let i = 0; i < count; i++) {
  const headers = { ":method": "POST", ":path": new URL(url).pathname, "content-type": "application/json" };
  if (i % 2) headers["content-length"] = body.length;
  const stream = session.request(headers).on("response", (response) => console.log(`${response[":status"]}`));
  stream.on("close", () => --open || session.close()).resume().end(body);
}
"""
JSON = "content-type: application/json"


def list_post_arguments(client: str, url: str, file: Path, pem: Path) -> list[str]:
    """The arguments with which a client posts `file` and prints the response. `pem` has its certificate and its key."""
    if client == "node":
        return ["--eval", POST_WITH_NODE, url, str(file), str(pem)]
    common = ["--header", JSON, "--cert", str(pem), "--key", str(pem), url]
    if client == "nghttp":
        return ["--data", str(file), *common]
    return ["--disable", "--noproxy", "*", "--insecure", "--data-binary", f"@{file}", *common]


def run(command: list[str]) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture
def manifest(tmp_path: Path) -> Path:
    path = tmp_path / "large.json"
    path.write_text(json.dumps(LARGE))
    return path


@pytest.fixture
def pem(kube: LocalCluster, tmp_path: Path) -> Path:
    """A file with the certificate and the key of the administrator."""
    user = yaml.safe_load(kube.kubeconfig_path.read_text())["users"][0]["user"]
    path = tmp_path / "admin.pem"
    path.write_bytes(b64decode(user["client-certificate-data"]) + b64decode(user["client-key-data"]))
    return path


def test_a_burst_of_large_writes_succeeds(kube: LocalCluster, pem: Path):
    """Node interleaves the bodies, which are together half as large again as the limit on unfinished ones."""
    node = require_node()
    assert run([node, "--eval", BURST_WITH_NODE, kube.url + CONFIGMAPS, str(pem), "50"]).split() == ["201"] * 50


@pytest.mark.parametrize("client", ["curl", "nghttp", "node"])
def test_a_general_client_finishes_its_request_after_goaway(kube: LocalCluster, manifest: Path, pem, client: str):
    binary = find_binary(client)
    if binary is None:
        pytest.skip(f"{client} is not installed")
    arguments = list_post_arguments(client, kube.url + CONFIGMAPS, manifest, pem)
    with kube.goaway(verb="create", resource="configmaps"):
        created = json.loads(run([binary, *arguments]))
    assert created["data"] == LARGE["data"]


def test_kubectl_does_not_notice_a_goaway_with_each_request(kube: LocalCluster, manifest: Path, tmp_path: Path):
    kubectl = [*kubectl_command(kube.kubeconfig_path), "--cache-dir", str(tmp_path / "cache")]
    with kube.goaway(user_agent="kubectl*") as goaway:
        created = json.loads(run([*kubectl, "create", "--filename", str(manifest), "--output", "json"]))
    assert created["data"] == LARGE["data"]
    assert goaway.hits > 1


def test_lightkube_writes_and_watches(kube: LocalCluster):
    client = Client(KubeConfig.from_file(kube.kubeconfig_path), http2=True)
    client.create(ConfigMap(metadata=ObjectMeta(name="large"), data=LARGE["data"]))
    events = client.watch(ConfigMap, fields={"metadata.name": "large"})
    assert next(events)[1].data == LARGE["data"]
    with kube.silence_connections(resource="configmaps"):
        kube.delete("configmap/large")
    assert next(events)[0] == "DELETED"
    client.close()


def test_lightkube_raises_the_error_that_it_raises_on_kube_apiserver_after_goaway(kube: LocalCluster):
    """If the response shared a TLS record with the GOAWAY, lightkube would raise an error of the library h2 instead."""
    client = Client(KubeConfig.from_file(kube.kubeconfig_path), http2=True)
    client.get(Namespace, "default")
    with kube.goaway(verb="get"), kube.fail(503, verb="get"), pytest.raises(RemoteProtocolError):
        client.get(Namespace, "default")
    client.close()
