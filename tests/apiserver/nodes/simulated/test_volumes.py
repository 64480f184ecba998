"""The volumes of simulated pods: the nodes that can use them, their data sources, and their expansion."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.controllers.initial_objects import KIND_PROVISIONER
from apiserver.objects.semantics.volumes import IS_PROVISIONED_LOCALLY, LOCAL_PROVISIONER
from apiserver.testing.access import backend_of, thread_of
from tests.helpers.builders import pod, pv, pvc
from tests.helpers.repetitions import integration_after_rows

pytestmark = pytest.mark.kube(nodes=3, time="manual")

ZONE, HOSTNAME = "topology.kubernetes.io/zone", "kubernetes.io/hostname"
LOCALLY = {"annotations": {IS_PROVISIONED_LOCALLY: "true"}}
SNAPSHOTS = "snapshot.storage.k8s.io"
SNAPSHOT_CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": f"volumesnapshots.{SNAPSHOTS}", "annotations": {"api-approved.kubernetes.io": "unapproved"}},
    "spec": {
        "group": SNAPSHOTS,
        "scope": "Namespaced",
        "names": {"plural": "volumesnapshots", "kind": "VolumeSnapshot"},
        "versions": [
            {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
        ],
    },
}
LARGER = {"storage": "2Gi"}


def storage_class(provisioner: str, metadata: Mapping[str, object] = {}, **fields: object) -> Object:
    head = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "disk", **metadata}}
    return {**head, "provisioner": provisioner, **fields}


def mounting(name: str, labels: Mapping[str, str] = {}, *, is_mounted: bool = True) -> Object:
    mounts = [{"name": "data", "mountPath": "/data"}] if is_mounted else []
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    return pod(
        name, containers=[{"name": "c", "image": "db", "volumeMounts": mounts}], volumes=volumes, nodeSelector=labels
    )


def runs_on(kube: LocalCluster, labels: dict[str, str]) -> bool:
    """Returns whether a pod can use the PVC on a node with these labels, and deletes that pod again."""
    kube.apply(mounting("db", labels))
    kube.advance(5)
    phase = kube.get("pod/db")["status"]["phase"]
    kube.delete("pod/db")
    kube.advance(5)
    return phase == "Running"


def events_of(kube: LocalCluster, reason: str) -> dict[str, str]:
    return {
        event["involvedObject"]["name"]: event["message"] for event in kube.list("events") if event["reason"] == reason
    }


@pytest.mark.parametrize(
    ("provisioner", "can_move"), integration_after_rows(1, [(KIND_PROVISIONER, False), (LOCAL_PROVISIONER, True)])
)
def test_only_a_volume_of_kind_stays_on_its_node(kube: LocalCluster, provisioner: str, can_move: bool):
    kube.apply(storage_class(provisioner, LOCALLY, volumeBindingMode="WaitForFirstConsumer"))
    kube.apply(pvc("data", storageClassName="disk"))
    assert [runs_on(kube, {HOSTNAME: f"node-{index}"}) for index in (1, 2, 1)] == [True, can_move, True]


def test_a_volume_has_the_topologies_and_the_mount_options_of_its_class(kube: LocalCluster):
    topologies = [{"matchLabelExpressions": [{"key": ZONE, "values": [zone]}]} for zone in ("zone-a", "zone-c")]
    kube.apply(storage_class(LOCAL_PROVISIONER, allowedTopologies=topologies, mountOptions=["noatime"]))
    kube.apply(pvc("data", storageClassName="disk"))
    assert [runs_on(kube, {ZONE: f"zone-{letter}"}) for letter in "abc"] == [True, False, True]
    assert [volume["spec"]["mountOptions"] for volume in kube.list("pv")] == [["noatime"]]


@pytest.mark.parametrize(
    ("provisioner", "has_crd", "expected"),
    integration_after_rows(
        1,
        [
            (LOCAL_PROVISIONER, True, {"clone-absent", "restore-absent"}),
            (LOCAL_PROVISIONER, False, {"clone-absent", "restore-absent", "restore-source"}),
            (KIND_PROVISIONER, True, set()),
        ],
    ),
)
def test_a_missing_data_source_gives_a_warning(kube: LocalCluster, provisioner: str, has_crd: bool, expected: set[str]):
    kube.apply([storage_class(provisioner, LOCALLY), pvc("source", storageClassName="disk")])
    if has_crd:
        kube.apply(
            [SNAPSHOT_CRD, {"apiVersion": f"{SNAPSHOTS}/v1", "kind": "VolumeSnapshot", "metadata": {"name": "source"}}]
        )
    for name in ("source", "absent"):
        clone = {"kind": "PersistentVolumeClaim", "name": name}
        restore = {"apiGroup": SNAPSHOTS, "kind": "VolumeSnapshot", "name": name}
        kube.apply(pvc(f"clone-{name}", storageClassName="disk", dataSource=clone))
        kube.apply(pvc(f"restore-{name}", storageClassName="disk", dataSource=restore))
    populated = {"apiGroup": "example.com", "kind": "Backup", "name": "absent"}
    kube.apply(pvc("populated", storageClassName="disk", dataSourceRef=populated))
    kube.advance(5)
    assert set(events_of(kube, "DataSourceNotFound")) == expected
    warnings = thread_of(kube).run(backend_of(kube).reports.take_doubts)
    assert {warning.partition(":")[0] for warning in warnings} == {
        f"PersistentVolumeClaim default/{name}" for name in expected
    }
    assert {claim["status"]["phase"] for claim in kube.list("pvc")} == {"Bound"}


def test_the_diagnosis_tells_how_to_bind_the_class_of_a_cloud(kube: LocalCluster):
    kube.apply(storage_class("ebs.csi.aws.com", volumeBindingMode="WaitForFirstConsumer"))
    kube.apply([pvc("data", storageClassName="disk"), mounting("db")])
    kube.advance(5)
    advice = f'storageclass/disk has the annotation {IS_PROVISIONED_LOCALLY}: "true"'
    assert advice in kube.why("pvc/data")
    assert advice in kube.why("pod/db")
    kube.patch("storageclass/disk", {"metadata": LOCALLY})
    kube.advance(5)
    assert kube.why() == ""


def request_expansion(kube: LocalCluster) -> None:
    """Creates a volume of 1Gi whose resizer waits for the node, but has yet to grow the PV."""
    kube.apply(storage_class("disk.example.com", allowVolumeExpansion=True))
    kube.apply(pv("disk", storageClassName="disk", csi={"driver": "disk.example.com", "volumeHandle": "disk"}))
    kube.apply(pvc("data", storageClassName="disk", volumeName="disk"))
    kube.advance(1)
    kube.patch("pvc/data", {"spec": {"resources": {"requests": LARGER}}})
    conditions = [{"type": type, "status": "True"} for type in ("Resizing", "FileSystemResizePending")]
    steps = {"storage": "NodeResizePending"}
    kube.set_status(
        "pvc/data", {"allocatedResources": LARGER, "allocatedResourceStatuses": steps, "conditions": conditions}
    )


def is_expanded(kube: LocalCluster) -> bool:
    kube.advance(5)
    status = kube.get("pvc/data")["status"]
    conditions = [condition for condition in status.get("conditions", []) if "Resiz" in condition["type"]]
    has_grown = status["capacity"] == LARGER
    assert (not conditions, "allocatedResourceStatuses" not in status) == (has_grown, has_grown)
    return has_grown


def test_a_node_finishes_an_expansion_when_it_mounts_the_volume(kube: LocalCluster):
    request_expansion(kube)
    kube.patch("pv/disk", {"spec": {"capacity": LARGER}})
    kube.apply(mounting("bystander", {HOSTNAME: "node-1"}, is_mounted=False))
    assert not is_expanded(kube)
    kube.apply(mounting("db", {HOSTNAME: "node-1"}))
    assert is_expanded(kube)
    message = 'MountVolume.NodeExpandVolume succeeded for volume "disk" node-1'
    assert events_of(kube, "FileSystemResizeSuccessful") == {"db": message, "data": message}


@pytest.mark.integration
@pytest.mark.parametrize("has_failed", [False, True])
def test_a_mounted_volume_is_expanded_once_its_pv_has_grown_and_its_node_works(kube: LocalCluster, has_failed: bool):
    request_expansion(kube)
    kube.apply(mounting("db", {HOSTNAME: "node-1"}))
    assert not is_expanded(kube)
    kube.restore(kube.snapshot())  # The new nodes mount nothing, because the pod is running.
    if has_failed:
        kube.node("node-1").fail()
    kube.patch("pv/disk", {"spec": {"capacity": LARGER}})
    if has_failed:
        assert not is_expanded(kube)
        kube.node("node-1").recover()
    assert is_expanded(kube)


def provision_locally(kube: LocalCluster, provisioner: str, **fields: object) -> None:
    kube.apply(storage_class(provisioner, LOCALLY, **{"volumeBindingMode": "WaitForFirstConsumer", **fields}))
    kube.apply(pvc("data", storageClassName="disk"))


@pytest.mark.parametrize(
    ("provisioner", "parameters", "can_move"),
    integration_after_rows(
        1,
        [
            ("ebs.csi.aws.com", {}, False),
            ("disk.csi.azure.com", {"skuName": "Premium_LRS"}, False),
            ("disk.csi.azure.com", {"skuName": "Premium_ZRS"}, True),
            ("pd.csi.storage.gke.io", {"replication-type": "regional-pd"}, True),
            ("pd.csi.storage.gke.io", {"type": "hyperdisk-ml", "enable-multi-zone-provisioning": "true"}, True),
            ("efs.csi.aws.com", {}, True),
        ],
    ),
)
def test_a_zonal_disk_stays_in_its_zone(kube: LocalCluster, provisioner: str, parameters: dict, can_move: bool):
    provision_locally(kube, provisioner, parameters=parameters)
    kube.add_node("neighbor", labels={ZONE: "zone-b", HOSTNAME: "neighbor"})
    nodes = ("node-1", "node-2", "neighbor")
    assert [runs_on(kube, {HOSTNAME: node}) for node in nodes] == [True, can_move, True]


@pytest.mark.integration
def test_disks_that_do_not_wait_for_a_pod_are_spread_over_the_allowed_zones_that_have_nodes(kube: LocalCluster):
    topologies = [{"matchLabelExpressions": [{"key": ZONE, "values": ["zone-a", "zone-c", "empty"]}]}]
    kube.apply(storage_class("ebs.csi.aws.com", LOCALLY, allowedTopologies=topologies))
    kube.apply([pvc(name, storageClassName="disk") for name in ("data-db-0", "logs-db-0", "data-db-1")])
    kube.advance(5)
    zones = {}
    for volume in kube.list("pv"):
        (term,) = volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]
        (zones[volume["spec"]["claimRef"]["name"]],) = term["matchExpressions"][0]["values"]
    assert zones["data-db-0"] == zones["logs-db-0"]
    assert {zones["data-db-0"], zones["data-db-1"]} == {"zone-a", "zone-c"}


@pytest.mark.parametrize(
    ("provisioner", "is_shared"), integration_after_rows(1, [("ebs.csi.aws.com", False), ("efs.csi.aws.com", True)])
)
def test_only_one_node_of_a_zone_gets_a_clouds_disk(kube: LocalCluster, provisioner: str, is_shared: bool):
    provision_locally(kube, provisioner)
    kube.add_node("neighbor", labels={ZONE: "zone-b", HOSTNAME: "neighbor"})
    kube.apply(mounting("first", {HOSTNAME: "node-1"}))
    kube.advance(5)
    assert runs_on(kube, {HOSTNAME: "neighbor"}) == is_shared
    assert ("Waiting for detach" in events_of(kube, "FailedAttachVolume").get("db", "")) != is_shared


def test_the_pending_expansion_of_a_provisioned_volume_ends_when_it_is_mounted(kube: LocalCluster):
    provision_locally(kube, "ebs.csi.aws.com", volumeBindingMode="Immediate", allowVolumeExpansion=True)
    kube.advance(5)
    pending = {"conditions": [{"type": "FileSystemResizePending", "status": "True"}]}
    kube.set_status("pvc/data", {**pending, "allocatedResourceStatuses": {"storage": "NodeResizePending"}})
    kube.patch("pvc/data", {"spec": {"resources": {"requests": LARGER}}})
    assert not is_expanded(kube)
    kube.apply(mounting("db"))
    assert is_expanded(kube)


@pytest.mark.parametrize(
    ("version", "mounted", "phase"),
    integration_after_rows(1, [("1.34", "ab", "Pending"), ("1.34", "b", "Running"), ("1.35", "ab", "Running")]),
)
def test_a_pod_that_mounts_one_claim_twice_starts_since_1_35(version: str, mounted: str, phase: str):
    """The cases of 1.34 were observed with a kubelet of 1.34.3."""
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in mounted]
    volumes = [{"name": name, "persistentVolumeClaim": {"claimName": "data"}} for name in "ab"]
    with LocalCluster(version=version, time="manual") as kube:
        kube.apply(pvc("data"))
        kube.apply(pod("db", containers=[{"name": "c", "image": "db", "volumeMounts": mounts}], volumes=volumes))
        kube.advance(5)
        assert kube.get("pod/db")["status"]["phase"] == phase
        assert ('both name the PVC "data"' in kube.why("pod/db")) == (phase == "Pending")
