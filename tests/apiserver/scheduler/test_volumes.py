"""On which nodes pods with volumes can run, and the messages if there is none."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.client import Object
from apiserver.features import find_features, using_features
from apiserver.scheduler import PodInfo
from apiserver.scheduler.cache.cache import Cache
from apiserver.scheduler.cycle.cycle import ScheduleResult, SchedulingCycle
from apiserver.scheduler.plugins import default_plugins
from apiserver.scheduler.plugins.volume_binding import VolumeBinding
from apiserver.scheduler.runtime.profile import SchedulingProfile
from tests.apiserver.scheduler.informers import fill_informers
from tests.helpers import builders

BOUND = {"pv.kubernetes.io/bind-completed": "yes"}
ZONE = "topology.kubernetes.io/zone"
NOT_HELPFUL = "preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling."
NOT_TRIED = "not found"  # kube-scheduler's message if a pod is rejected before its devices are checked
NO_VICTIMS = "preemption: 0/2 nodes are available: 2 No preemption victims found for incoming pod."


def affinity(key: str, *values: str) -> Object:
    rule = {"key": key, "operator": "In", "values": list(values)}
    return {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}}


def disk_pvc(volume: str = "", **metadata: Any) -> Object:
    spec = {"storageClassName": "disks"} | metadata.pop("spec", {}) | ({"volumeName": volume} if volume else {})
    metadata = {"uid": "data", "annotations": BOUND if volume else {}, **metadata}
    return builders.pvc("data", namespace="d", metadata=metadata, **spec)


def disk_pv(name: str, labels: dict[str, str] | None = None, **spec: Any) -> Object:
    """Builds a PV, which is bound if `spec` has a claimRef."""
    status = {"phase": "Bound" if "claimRef" in spec else "Available"}
    return builders.pv(name, labels=labels, status=status, **{"storageClassName": "disks", **spec})


def storage_class(mode: str = "WaitForFirstConsumer", provisioner: str = "x/y", **more: Any) -> Object:
    named = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "disks"}}
    return {**named, "volumeBindingMode": mode, "provisioner": provisioner, **more}


def csi_node(name: str, count: int) -> Object:
    named = {"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "metadata": {"name": name}}
    return {**named, "spec": {"drivers": [{"name": "x/y", "allocatable": {"count": count}}]}}


def csi_driver(**spec: Any) -> Object:
    named = {"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": "x/y"}}
    return {**named, "spec": {"storageCapacity": True, **spec}}


def capacity(zone: str = "b", **fields: Any) -> Object:
    """Builds the CSIStorageCapacity for the class "disks" in a zone."""
    named = {"apiVersion": "storage.k8s.io/v1", "kind": "CSIStorageCapacity"}
    labels = {"matchLabels": {ZONE: zone}}
    metadata = {"namespace": "d", "name": f"in-{zone}"}
    return {**named, "metadata": metadata, "storageClassName": "disks", "nodeTopology": labels, **fields}


def pod_with_pvcs(name: str, *claims: str, priority: int = 0) -> PodInfo:
    volumes = [{"name": each, "persistentVolumeClaim": {"claimName": each}} for each in claims]
    return PodInfo(builders.pod(name, namespace="d", metadata={"uid": name}, volumes=volumes, priority=priority))


def decide(incoming: PodInfo, *objects: Object, **existing: PodInfo) -> ScheduleResult:
    """Decides for a cluster of two nodes: n in zone a, and m in zone b. `existing` holds a pod for each node."""
    cache = Cache()
    for name, zone in (("n", "a"), ("m", "b")):
        labels = {"kubernetes.io/hostname": name, ZONE: zone}
        cache.set_node({"metadata": {"name": name, "labels": labels}, "status": {"allocatable": {"pods": "10"}}})
    for name, other in existing.items():
        cache.assume(other, name)
    profile = SchedulingProfile(default_plugins(None))
    fill_informers(profile, objects)
    return SchedulingCycle(profile, cache, lambda count: 0).schedule_pod(incoming)


REQUIRED_DRIVER = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "CSIDriver",
    "metadata": {"name": storage_class()["provisioner"]},
    "spec": {"preventPodSchedulingIfMissing": True},
}


@pytest.mark.parametrize(
    ("objects", "message"),
    [
        ([], f'persistentvolumeclaim "data" not found. {NOT_TRIED}'),
        ([disk_pvc()], f"pod has unbound immediate PersistentVolumeClaims. {NOT_TRIED}"),
        ([disk_pvc(), storage_class("Immediate")], f"pod has unbound immediate PersistentVolumeClaims. {NOT_TRIED}"),
        ([disk_pvc(deletionTimestamp="2026")], f'persistentvolumeclaim "data" is being deleted. {NOT_TRIED}'),
        (
            [{**disk_pvc("gone"), "status": {"phase": "Lost"}}],
            f'persistentvolumeclaim "data" bound to non-existent persistentvolume "gone". {NOT_TRIED}',
        ),
        ([disk_pvc("gone")], f'persistentvolume "gone" not found. {NOT_TRIED}'),
        (
            [disk_pvc("v"), disk_pv("v", nodeAffinity=affinity(ZONE, "c"), claimRef={})],
            f"2 node(s) didn't match PersistentVolume's node affinity. {NOT_HELPFUL}",
        ),
        ([disk_pvc("v"), disk_pv("v", {ZONE: "c"}, claimRef={})], f"2 node(s) had no available volume zone. {NOT_HELPFUL}"),
        (
            [disk_pvc(), storage_class(provisioner="kubernetes.io/no-provisioner")],
            f"2 node(s) didn't find available persistent volumes to bind. {NOT_HELPFUL}",
        ),
        ([disk_pvc(), storage_class(), csi_node("n", 0), csi_node("m", 0)], f"2 node(s) exceed max volume count. {NO_VICTIMS}"),
        (
            [disk_pvc(), storage_class(), REQUIRED_DRIVER],
            f"2 {storage_class()['provisioner']} CSI driver is not installed on the node. {NO_VICTIMS}",
        ),
    ],
    ids=[
        "missing", "unbound", "immediate", "deleted", "lost", "volume gone", "affinity", "zone", "no volume", "limit",
        "no driver",
    ],
)  # fmt: skip
@pytest.mark.usefixtures("default_version")
def test_messages_name_the_problem_of_the_volume(objects: list[Object], message: str):
    assert decide(pod_with_pvcs("p", "data"), *objects).reason == f"0/2 nodes are available: {message}"


@pytest.mark.parametrize(
    "objects",
    [
        [disk_pvc("v"), disk_pv("v", nodeAffinity=affinity(ZONE, "b"), claimRef={})],
        [disk_pvc("v"), disk_pv("v", {ZONE: "b__c"}, claimRef={})],
        [disk_pvc(), storage_class(provisioner="kubernetes.io/no-provisioner"),
         disk_pv("v", nodeAffinity=affinity("kubernetes.io/hostname", "m"))],
        [disk_pvc(), storage_class(allowedTopologies=[{"matchLabelExpressions": [{"key": ZONE, "values": ["b"]}]}])],
        [disk_pvc(annotations={"volume.kubernetes.io/selected-node": "m"}), storage_class()],
        [disk_pvc(), storage_class(), csi_node("n", 0), csi_node("m", 1)],
    ],
    ids=["affinity", "zone", "free local disk", "allowed topologies", "selected before", "limit"],
)  # fmt: skip
@pytest.mark.usefixtures("default_version")
def test_a_pod_runs_where_its_volume_is_or_can_be_created(objects: list[Object]):
    assert decide(pod_with_pvcs("p", "data"), *objects).node_name == "m"


@pytest.mark.parametrize(
    ("objects", "nodes"),
    [
        ([], "nm"),
        ([csi_driver(storageCapacity=False)], "nm"),
        ([csi_driver()], ""),
        ([csi_driver(), capacity(capacity="1Gi")], "m"),
        ([csi_driver(), capacity(capacity="1Gi"), capacity("a", capacity="2Gi")], "nm"),
        ([csi_driver(), capacity(capacity="1Gi", nodeTopology={})], "nm"),
        ([csi_driver(), capacity(capacity="1Gi", nodeTopology=None)], ""),
        ([csi_driver(), capacity(capacity="1023Mi")], ""),
        ([csi_driver(), capacity(capacity="9Gi", maximumVolumeSize="1023Mi")], ""),
        ([csi_driver(), capacity(capacity="9Gi", storageClassName="others")], ""),
        ([csi_driver(), capacity()], ""),
        ([csi_driver(), disk_pv("v", nodeAffinity=affinity(ZONE, "b"))], "m"),
    ],
    ids=[
        "unknown driver", "driver does not report", "nothing reported", "one zone", "two zones", "everywhere", "nowhere",
        "too little", "too little for one volume", "another class", "no amount", "a volume is there",
    ],
)  # fmt: skip
@pytest.mark.usefixtures("default_version")
def test_new_volumes_need_reported_capacity(objects: list[Object], nodes: str):
    """To find all suitable nodes, the pod is placed once for each node, while the other one can attach no volumes."""
    objects = [disk_pvc(), storage_class(), *objects]
    found = {
        name
        for name in "nm"
        if decide(pod_with_pvcs("p", "data"), *objects, *(csi_node(o, 0) for o in "nm" if o != name)).node_name
    }
    assert found == set(nodes)
    if not nodes:
        message = f"0/2 nodes are available: 2 node(s) did not have enough free storage. {NOT_HELPFUL}"
        assert decide(pod_with_pvcs("p", "data"), *objects).reason == message


@pytest.mark.usefixtures("default_version")
def test_two_claims_cannot_share_a_volume():
    other = disk_pvc(name="more", uid="more")
    no_provisioner = storage_class(provisioner="kubernetes.io/no-provisioner")
    objects = [disk_pvc(), other, no_provisioner, disk_pv("v")]
    assert decide(pod_with_pvcs("p", "data", "more"), *objects).node_name is None
    assert decide(pod_with_pvcs("p", "data", "more"), *objects, disk_pv("w")).node_name


@pytest.mark.usefixtures("default_version")
def test_a_read_write_once_pod_claim_is_used_by_one_pod_at_a_time():
    exclusive = [disk_pvc("v", spec={"accessModes": ["ReadWriteOncePod"]}), disk_pv("v", claimRef={})]
    user = pod_with_pvcs("user", "data")
    message = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
    assert (
        decide(pod_with_pvcs("p", "data"), *exclusive, m=user).reason
        == f"0/2 nodes are available: 2 {message}. {NO_VICTIMS}"
    )
    assert decide(pod_with_pvcs("p", "data", priority=1), *exclusive, m=user).nomination.node_name == "m"


@pytest.mark.usefixtures("default_version")
def test_a_volume_used_by_two_pods_counts_once_for_the_limit():
    disk = [disk_pvc("v"), disk_pv("v", csi={"driver": "x/y", "volumeHandle": "1"}, claimRef={})]
    assert (
        decide(
            pod_with_pvcs("p", "data"), *disk, csi_node("n", 0), csi_node("m", 1), m=pod_with_pvcs("user", "data")
        ).node_name
        == "m"
    )


TEN = {"spec": {"resources": {"requests": {"storage": "10Gi"}}}}


def scores_of(*objects: Object) -> list[int | None]:
    record = decide(pod_with_pvcs("p", "data"), *objects).record
    return [record.scores_of(name).get("VolumeBinding") for name in "nm"]


@pytest.mark.usefixtures("default_version")
def test_a_node_with_more_free_storage_gets_a_higher_score():
    new = [
        disk_pvc(**TEN),
        storage_class(),
        csi_driver(),
        capacity("a", capacity="20Gi"),
        capacity("b", capacity="40Gi"),
    ]
    assert scores_of(*new) == [50, 75]
    existing = disk_pv("v", capacity={"storage": "100Gi"}, nodeAffinity=affinity(ZONE, "a"))
    assert scores_of(*new, existing) == [90, 75], "an existing PV counts instead of the capacity for a new one"
    assert scores_of(disk_pvc("v"), disk_pv("v", claimRef={})) == [None, None], "a bound PVC needs no score"


def test_a_subclass_does_not_score_storage_without_the_gate(monkeypatch):
    """A subclass does not inherit `needs_score`, so its `score` is called."""
    monkeypatch.delattr(VolumeBinding, "needs_score")
    capacities = [capacity("a", capacity="20Gi"), capacity("b", capacity="40Gi")]
    with using_features(find_features("1.34")):
        assert not any(scores_of(disk_pvc(**TEN), storage_class(), csi_driver(), *capacities))
