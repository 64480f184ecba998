"""On which nodes pods with volumes can run, and the messages if there is none."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.client import Object
from apiserver.scheduler import PodInfo
from apiserver.scheduler.cache import Cache
from apiserver.scheduler.cycle import ScheduleResult, SchedulingCycle
from apiserver.scheduler.plugins import default_plugins
from apiserver.scheduler.profile import SchedulingProfile
from apiserver.scheduler.simulated_claims import fill_informers

BOUND = {"pv.kubernetes.io/bind-completed": "yes"}
ZONE = "topology.kubernetes.io/zone"
NOT_HELPFUL = (
    "no new claims to deallocate, preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling."
)
NOT_TRIED = "not found"  # kube-scheduler's message if a pod is rejected before its devices are checked
NO_VICTIMS = (
    "no new claims to deallocate, preemption: 0/2 nodes are available: 2 No preemption victims found for incoming pod."
)


def affinity(key: str, *values: str) -> Object:
    rule = {"key": key, "operator": "In", "values": list(values)}
    return {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}}


def claim(volume: str = "", **metadata: Any) -> Object:
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}},
        "storageClassName": "disks",
    }
    spec |= metadata.pop("spec", {}) | ({"volumeName": volume} if volume else {})
    named = {"namespace": "d", "name": "data", "uid": "data", "annotations": BOUND if volume else {}, **metadata}
    return {"kind": "PersistentVolumeClaim", "metadata": named, "spec": spec}


def volume(name: str, labels: dict[str, str] | None = None, **spec: Any) -> Object:
    """Builds a PV, which is bound if `spec` has a claimRef."""
    spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "disks", **spec}
    status = {"phase": "Bound" if "claimRef" in spec else "Available"}
    return {"kind": "PersistentVolume", "metadata": {"name": name, "labels": labels}, "spec": spec, "status": status}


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


def pod(name: str, *claims: str, priority: int = 0) -> PodInfo:
    volumes = [{"name": each, "persistentVolumeClaim": {"claimName": each}} for each in claims]
    return PodInfo(
        {"metadata": {"namespace": "d", "name": name, "uid": name}, "spec": {"volumes": volumes, "priority": priority}}
    )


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
    return SchedulingCycle(profile, cache, lambda count: 0).decide(incoming)


@pytest.mark.parametrize(
    ("objects", "message"),
    [
        ([], f'persistentvolumeclaim "data" not found. {NOT_TRIED}'),
        ([claim()], f"pod has unbound immediate PersistentVolumeClaims. {NOT_TRIED}"),
        ([claim(), storage_class("Immediate")], f"pod has unbound immediate PersistentVolumeClaims. {NOT_TRIED}"),
        ([claim(deletionTimestamp="2026")], f'persistentvolumeclaim "data" is being deleted. {NOT_TRIED}'),
        (
            [{**claim("gone"), "status": {"phase": "Lost"}}],
            f'persistentvolumeclaim "data" bound to non-existent persistentvolume "gone". {NOT_TRIED}',
        ),
        (
            [claim("gone")],
            f"2 node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s). {NOT_HELPFUL}",
        ),
        (
            [claim("v"), volume("v", nodeAffinity=affinity(ZONE, "c"), claimRef={})],
            f"2 node(s) didn't match PersistentVolume's node affinity. {NOT_HELPFUL}",
        ),
        ([claim("v"), volume("v", {ZONE: "c"}, claimRef={})], f"2 node(s) had no available volume zone. {NOT_HELPFUL}"),
        (
            [claim(), storage_class(provisioner="kubernetes.io/no-provisioner")],
            f"2 node(s) didn't find available persistent volumes to bind. {NOT_HELPFUL}",
        ),
        ([claim(), storage_class(), csi_node("n", 0), csi_node("m", 0)], f"2 node(s) exceed max volume count. {NO_VICTIMS}"),
    ],
    ids=[
        "missing", "unbound", "immediate", "deleted", "lost", "volume gone", "affinity", "zone", "no volume", "limit",
    ],
)  # fmt: skip
def test_messages_name_the_problem_of_the_volume(objects: list[Object], message: str):
    assert decide(pod("p", "data"), *objects).reason == f"0/2 nodes are available: {message}"


@pytest.mark.parametrize(
    "objects",
    [
        [claim("v"), volume("v", nodeAffinity=affinity(ZONE, "b"), claimRef={})],
        [claim("v"), volume("v", {ZONE: "b__c"}, claimRef={})],
        [claim(), storage_class(provisioner="kubernetes.io/no-provisioner"),
         volume("v", nodeAffinity=affinity("kubernetes.io/hostname", "m"))],
        [claim(), storage_class(allowedTopologies=[{"matchLabelExpressions": [{"key": ZONE, "values": ["b"]}]}])],
        [claim(annotations={"volume.kubernetes.io/selected-node": "m"}), storage_class()],
        [claim(), storage_class(), csi_node("n", 0), csi_node("m", 1)],
    ],
    ids=["affinity", "zone", "free local disk", "allowed topologies", "selected before", "limit"],
)  # fmt: skip
def test_a_pod_runs_where_its_volume_is_or_can_be_created(objects: list[Object]):
    assert decide(pod("p", "data"), *objects).node_name == "m"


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
        ([csi_driver(), volume("v", nodeAffinity=affinity(ZONE, "b"))], "m"),
    ],
    ids=[
        "unknown driver", "driver does not report", "nothing reported", "one zone", "two zones", "everywhere", "nowhere",
        "too little", "too little for one volume", "another class", "no amount", "a volume is there",
    ],
)  # fmt: skip
def test_new_volumes_need_reported_capacity(objects: list[Object], nodes: str):
    """To find all suitable nodes, the pod is placed once for each node, while the other one can attach no volumes."""
    objects = [claim(), storage_class(), *objects]
    found = {
        name
        for name in "nm"
        if decide(pod("p", "data"), *objects, *(csi_node(o, 0) for o in "nm" if o != name)).node_name
    }
    assert found == set(nodes)
    if not nodes:
        message = f"0/2 nodes are available: 2 node(s) did not have enough free storage. {NOT_HELPFUL}"
        assert decide(pod("p", "data"), *objects).reason == message


def test_two_claims_cannot_share_a_volume():
    other = claim(name="more", uid="more")
    no_provisioner = storage_class(provisioner="kubernetes.io/no-provisioner")
    objects = [claim(), other, no_provisioner, volume("v")]
    assert decide(pod("p", "data", "more"), *objects).node_name is None
    assert decide(pod("p", "data", "more"), *objects, volume("w")).node_name


def test_a_read_write_once_pod_claim_is_used_by_one_pod_at_a_time():
    exclusive = [claim("v", spec={"accessModes": ["ReadWriteOncePod"]}), volume("v", claimRef={})]
    user = pod("user", "data")
    message = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
    assert decide(pod("p", "data"), *exclusive, m=user).reason == f"0/2 nodes are available: 2 {message}. {NO_VICTIMS}"
    assert decide(pod("p", "data", priority=1), *exclusive, m=user).nomination.node_name == "m"


def test_a_volume_used_by_two_pods_counts_once_for_the_limit():
    disk = [claim("v"), volume("v", csi={"driver": "x/y", "volumeHandle": "1"}, claimRef={})]
    assert decide(pod("p", "data"), *disk, csi_node("n", 0), csi_node("m", 1), m=pod("user", "data")).node_name == "m"
