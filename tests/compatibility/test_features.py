"""The pod and node features in docs/compatibility.md: the API server keeps their fields, and their tests exist."""

from __future__ import annotations

from pathlib import Path

import pytest

from apiserver.client import Client
from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from kvcluster import AsyncCluster

ROOT = Path(__file__).resolve().parents[2]
RULES = [{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [88]}}]
SIZE = {"requests": {"cpu": "1"}, "limits": {"cpu": "2"}}
SPEC = {
    "hostnameOverride": "till.example.com",
    "resources": SIZE,
    "securityContext": {"supplementalGroupsPolicy": "Strict"},
    "initContainers": [{"name": "mesh", "image": "envoy", "restartPolicy": "Always"}],
    "containers": [
        {
            "name": "web",
            "image": "nginx",
            "restartPolicy": "Never",
            "restartPolicyRules": RULES,
            "resizePolicy": [{"resourceName": "cpu", "restartPolicy": "NotRequired"}],
            "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
            "env": [{"name": "A", "valueFrom": {"fileKeyRef": {"volumeName": "files", "path": "a.env", "key": "A"}}}],
            "volumeMounts": [{"name": "data", "mountPath": "/data", "readOnly": True, "recursiveReadOnly": "Enabled"}],
        }
    ],
    "volumes": [
        {"name": "files", "emptyDir": {}},
        {"name": "data", "image": {"reference": "data:1"}},
        {"name": "trust", "projected": {"sources": [{"clusterTrustBundle": {"name": "ca", "path": "ca.pem"}}]}},
    ],
}


@pytest.mark.integration  # some of the tests belong to real nodes
def test_the_named_tests_exist():
    page = (ROOT / "docs" / "compatibility.md").read_text()
    rows = page.partition("| feature | simulated nodes")[2].partition("\n\n")[0].splitlines()[2:]
    named = {name.strip(" `") for row in rows for name in row.split("|")[-2].split(",")}
    assert len(rows) > 10 and not [name for name in named if not (ROOT / name).is_file()]


async def test_the_api_server_keeps_their_fields():
    config = ApiServerConfig(compaction_interval_s=0, disabled_admission=("ServiceAccount",))
    async with AsyncCluster(members=1) as store:
        server = ApiServer(config, store.client())
        await server.start()
        client = Client(server.in_process_transport())
        stored = await client.create("pods", {"metadata": {"name": "shop", "namespace": "default"}, "spec": SPEC})
        await server.stop()
    assert find_missing(SPEC, stored["spec"]) == []


def find_missing(wanted: object, found: object, path: str = "spec") -> list[str]:
    """The paths of values that `found` does not have."""
    if isinstance(wanted, dict) and isinstance(found, dict):
        return [text for key, value in wanted.items() for text in find_missing(value, found.get(key), f"{path}.{key}")]
    if isinstance(wanted, list) and isinstance(found, list) and len(wanted) == len(found):
        pairs = enumerate(zip(wanted, found, strict=True))
        return [text for index, pair in pairs for text in find_missing(*pair, f"{path}[{index}]")]
    return [] if wanted == found else [path]
