"""A ReadWriteOnce volume is attached to one simulated node at a time."""

from __future__ import annotations

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from tests.helpers.builders import container, pod, pv, pvc
from tests.helpers.repetitions import integration_after_rows

pytestmark = pytest.mark.kube(nodes=2, time="manual")

CSI = {"csi": {"driver": "disks.example.com", "volumeHandle": "disk"}}
NO_ATTACH = {
    "apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": "disks.example.com"},
    "spec": {"attachRequired": False},
}  # fmt: skip


def mounting(name: str, node: str) -> Object:
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    containers = [container(volumeMounts=[{"name": "data", "mountPath": "/data"}])]
    return pod(name, nodeSelector={"kubernetes.io/hostname": node}, containers=containers, volumes=volumes)


def running(kube: LocalCluster) -> list[str]:
    kube.advance(seconds=5)
    return [pod["metadata"]["name"] for pod in kube.list("pods") if pod["status"]["phase"] == "Running"]


@pytest.mark.integration
def test_a_pod_on_another_node_waits_until_all_users_are_gone(kube: LocalCluster):
    kube.apply([pvc("data"), mounting("first", "node-0")])
    assert running(kube) == ["first"]
    kube.apply([mounting("neighbor", "node-0"), mounting("remote", "node-1")])
    assert running(kube) == ["first", "neighbor"]
    assert "Volume is already used by pod(s) first" in kube.why("pod/remote")
    kube.delete("pod/first")
    kube.advance(minutes=10)  # the backoff of the mount is now minutes long
    assert running(kube) == ["neighbor"]
    kube.delete("pod/neighbor")
    assert running(kube) == ["remote"]


@pytest.mark.parametrize(
    ("mode", "source", "others", "expected_pods"),
    integration_after_rows(
        1,
        [
            ("ReadWriteOnce", CSI, [], 1),
            ("ReadWriteMany", CSI, [], 2),
            ("ReadWriteOnce", CSI, [NO_ATTACH], 2),
            ("ReadWriteOnce", {"nfs": {"server": "files.example.com", "path": "/"}}, [], 2),
        ],
    ),
)
def test_only_volumes_that_are_attached_are_exclusive(
    kube: LocalCluster, mode: str, source: Object, others: list[Object], expected_pods: int
):
    volume, claim = pv("disk"), pvc("data")
    volume["spec"] = {"capacity": volume["spec"]["capacity"], "accessModes": [mode], **source}
    claim["spec"] |= {"accessModes": [mode], "storageClassName": ""}
    kube.apply([*others, volume, claim, mounting("one", "node-0"), mounting("two", "node-1")])
    assert len(running(kube)) == expected_pods
