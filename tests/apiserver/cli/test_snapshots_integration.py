"""`apiserver up --from-snapshot` restores the etcd snapshot of a real cluster.

The objects are stored as kube-apiserver stores them: built-in kinds in protobuf, custom resources in JSON.
"""

from __future__ import annotations

import asyncio
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest

from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.protobuf import encode_object
from kvcluster.client.sync import connect
from tests.apiserver.cli.processes import invoke
from tests.apiserver.cli.test_cli import up
from tests.helpers.processes import find_binary, kubectl_command, run_etcd
from tests.helpers.waiting import WAIT_S

DEAD_SINCE = "2024-05-01T10:00:00Z"
"""The time at which the snapshot's cluster stopped."""


def metadata(name: str, namespace: str = "default", **more: Any) -> dict[str, Any]:
    return {"name": name, "namespace": namespace, "uid": f"uid-{name}", "creationTimestamp": DEAD_SINCE, **more}


NODE = {
    "apiVersion": "v1",
    "kind": "Node",
    "metadata": {"name": "worker-1", "uid": "uid-worker-1", "creationTimestamp": DEAD_SINCE},
    "spec": {"podCIDR": "10.244.1.0/24"},
    "status": {
        "capacity": {"cpu": "8", "memory": "16Gi", "pods": "110"},
        "conditions": [
            {"type": "Ready", "status": "True", "lastHeartbeatTime": DEAD_SINCE, "lastTransitionTime": DEAD_SINCE}
        ],
    },
}
POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": metadata("web-1", "shop", labels={"app": "web"}),
    "spec": {"nodeName": "worker-1", "containers": [{"name": "web", "image": "web:1"}]},
    "status": {"phase": "Running", "podIP": "10.244.1.7"},
}
SCALER = {
    "apiVersion": "autoscaling/v1",
    "kind": "HorizontalPodAutoscaler",
    "metadata": metadata("web", "shop"),
    "spec": {
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "maxReplicas": 5,
        "targetCPUUtilizationPercentage": 70,
    },
}
EVENT = {
    "apiVersion": "v1",
    "kind": "Event",
    "metadata": metadata("web-1.17", "shop"),
    "involvedObject": {"kind": "Pod", "namespace": "shop", "name": "web-1"},
    "reason": "BackOff",
    "message": "Back-off restarting failed container",
    "type": "Warning",
}
LEASE = {
    "apiVersion": "coordination.k8s.io/v1",
    "kind": "Lease",
    "metadata": metadata("worker-1", "kube-node-lease"),
    "spec": {"holderIdentity": "worker-1", "leaseDurationSeconds": 40, "renewTime": "2024-05-01T10:00:00.000000Z"},
}
CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "shops.example.com", "uid": "uid-shops", "creationTimestamp": DEAD_SINCE},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "shops", "singular": "shop", "kind": "Shop", "listKind": "ShopList"},
        "versions": [
            {"name": "v1", "served": True, "storage": True,
             "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}
        ],
    },
    "status": {
        "acceptedNames": {"plural": "shops", "singular": "shop", "kind": "Shop", "listKind": "ShopList"},
        "storedVersions": ["v1"],
        "conditions": [
            {"type": "NamesAccepted", "status": "True", "reason": "NoConflicts", "lastTransitionTime": DEAD_SINCE},
            {"type": "Established", "status": "True", "reason": "InitialNamesAccepted", "lastTransitionTime": DEAD_SINCE},
        ],
    },
}  # fmt: skip
with using_features(find_features(DEFAULT_VERSION)):
    STORED = {
        "minions/worker-1": encode_object("core.v1.Node", NODE),
        "pods/shop/web-1": encode_object("core.v1.Pod", POD),
        "horizontalpodautoscalers/shop/web": encode_object("autoscaling.v1.HorizontalPodAutoscaler", SCALER),
        "events/shop/web-1.17": encode_object("core.v1.Event", EVENT),
        "leases/kube-node-lease/worker-1": encode_object("coordination.v1.Lease", LEASE),
        "apiextensions.k8s.io/customresourcedefinitions/shops.example.com": encode_object(
            "apiextensions.v1.CustomResourceDefinition", CRD
        ),
        "example.com/shops/shop/corner": b'{"apiVersion":"example.com/v1","kind":"Shop","metadata":{"name":"corner",'
        b'"namespace":"shop","uid":"uid-corner","creationTimestamp":"2024-05-01T10:00:00Z"},"spec":{"size":3}}',
        "secrets/shop/password": b"k8s:enc:aescbc:v1:key1:\x8a\x00\xff",
        "ranges/servicenodeports": b"k8s\x00\n\x15\n\x02v1\x12\x0fRangeAllocation\x12\x00",
    }


@pytest.fixture(scope="module")
def backup(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A snapshot that etcdctl has saved."""
    directory = tmp_path_factory.mktemp("etcd")
    file = directory / "backup.db"
    with run_etcd(directory / "data") as url:
        with connect(url, timeout_s=WAIT_S) as store:
            for key, value in STORED.items():
                store.put(f"/registry/{key}".encode(), value)
        subprocess.run([find_binary("etcdctl") or "", "--endpoints", url, "snapshot", "save", file], check=True)
    return file


@pytest.mark.parametrize("arguments", [(), ("--processes", "--members", "3")], ids=str)
async def test_the_backup_of_a_real_cluster_can_be_looked_at(tmp_path: Path, backup: Path, arguments: tuple[str, ...]):
    async with up(tmp_path, "--from-snapshot", str(backup), *arguments) as (process, lines):
        kubectl = await asyncio.create_subprocess_exec(
            *kubectl_command(tmp_path / "kubeconfig"), "get", "--namespace", "shop", "--output", "name",
            "nodes,pods,hpa,events,shops,secrets", stdout=asyncio.subprocess.PIPE,
        )  # fmt: skip
        shown, _ = await kubectl.communicate()
        assert shown.decode().split() == [
            "node/worker-1",
            "pod/web-1",
            "horizontalpodautoscaler.autoscaling/web",
            "event/web-1.17",
            "shop.example.com/corner",
        ]
    assert any("web-1" in line and "Running" in line for line in lines), "the overview lacks the pod"
    assert process.stderr is not None
    error_output = (await process.stderr.read()).decode()
    assert error_output.splitlines()[:2] == [
        "Left out (encrypted): secrets/shop/password",
        "No scheduler, controllers or nodes run, so only you change the objects. --nodes 3 starts them.",
    ]


async def test_nodes_can_join_a_backup(tmp_path: Path, backup: Path):
    """`up` does not wait for the nodes of the backup, which do not run here."""
    async with up(tmp_path, "--from-snapshot", str(backup), "--nodes", "1") as (_, lines):
        assert any(line.split()[:2] == ["node-0", "Ready"] for line in lines)


@pytest.fixture(params=["cut short", "changed"])
def corrupt(request: pytest.FixtureRequest, backup: Path, tmp_path: Path) -> Path:
    content = backup.read_bytes()
    middle = len(content) // 2
    file = tmp_path / "corrupt.db"
    file.write_bytes(
        content[:-5000] if request.param == "cut short" else content[:middle] + b"?" + content[middle + 1 :]
    )
    return file


def test_a_corrupt_backup_is_rejected(tmp_path: Path, corrupt: Path):
    done = invoke(tmp_path, "up", "--from-snapshot", str(corrupt), "--data-dir", "data")
    assert done.exit_code == 1
    assert re.match("apiserver: the (file has no hash: it is truncated|snapshot is corrupt)", done.stderr), done.stderr
    assert not list((tmp_path / "data").iterdir())
