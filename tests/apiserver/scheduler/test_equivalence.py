"""A free place costs a few attempts, however many pods wait for it, and no pod waits behind one that differs from it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.scheduler import SUCCESS, SchedulerConfig, unschedulable
from tests.apiserver.scheduler.conftest import pod_with_cpu
from tests.helpers import builders

HOSTNAME = "kubernetes.io/hostname"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
MOST_OF_A_NODE = "5"
PODS = 8
MAX_BACKOFF_S = 10


class Attempts:
    """Notes the pod of each scheduling cycle that passes the built-in PreFilter plugins."""

    name = "Attempts"

    def __init__(self) -> None:
        self.pods: list[str] = []

    def pre_filter(self, state, pod, nodes):
        self.pods.append(pod.key.name)
        return SUCCESS


@contextmanager
def cluster_with(*plugins: Any, nodes: int = 1) -> Iterator[LocalCluster]:
    with LocalCluster(nodes=nodes, time="manual", scheduler=SchedulerConfig(plugins=plugins)) as kube:
        yield kube


def first_node(kube: LocalCluster) -> str:
    return kube.list("nodes")[0]["metadata"]["name"]


def bound_pods(kube: LocalCluster) -> list[str]:
    kube.advance(MAX_BACKOFF_S)
    return [pod["metadata"]["name"] for pod in kube.list("pods") if pod["spec"].get("nodeName")]


def task(name: str, cpu: str = MOST_OF_A_NODE, **spec: Any) -> Object:
    return pod_with_cpu(name, cpu, terminationGracePeriodSeconds=0, metadata={"labels": {"app": "task"}}, **spec)


def add_pvc(kube: LocalCluster, name: str, mode: str = "ReadWriteMany", host: str = "") -> list[Object]:
    """Creates a bound PVC, and returns the volumes of a pod that mounts it."""
    common = {"accessModes": [mode], "storageClassName": ""}
    volume = builders.pv(name, nfs={"server": "nas", "path": "/"}, **common)
    if host:
        rule = {"key": HOSTNAME, "operator": "In", "values": [host]}
        volume["spec"]["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}}
    kube.create([volume, builders.pvc(name, volumeName=name, **common)])
    kube.wait(f"pvc/{name}", "Bound")
    return [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]


def add_device(kube: LocalCluster, **reach: Any) -> list[Object]:
    """Creates one device, and returns the resourceClaims of a pod that needs it for itself."""
    pool = {"name": "pool", "generation": 1, "resourceSliceCount": 1}
    request = {"name": "gpu", "exactly": {"deviceClassName": "gpu"}}
    specs = {
        "DeviceClass": {},
        "ResourceSlice": {"driver": "gpu.example.com", "pool": pool, "devices": [{"name": "gpu"}], **reach},
        "ResourceClaimTemplate": {"spec": {"devices": {"requests": [request]}}},
    }
    for kind, spec in specs.items():
        kube.create({"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": "gpu"}, "spec": spec})
    return [{"name": "gpu", "resourceClaimTemplateName": "gpu"}]


def prepare_queue(kube: LocalCluster, kind: str) -> list[Object]:
    """Returns for each pod the arguments of `task`, with which only one pod can run at a time."""
    term = {"labelSelector": {"matchLabels": {"app": "task"}}, "topologyKey": HOSTNAME}
    match kind:
        case "own PVC":
            return [{"volumes": add_pvc(kube, f"data-{number}")} for number in range(PODS)]
        case "shared PVC":
            spec = {"volumes": add_pvc(kube, "data")}
        case "local PVC":
            spec = {"volumes": add_pvc(kube, "data", host=first_node(kube))}
        case "exclusive PVC":
            spec = {"cpu": "1", "volumes": add_pvc(kube, "data", "ReadWriteOncePod")}
        case "local device":
            spec = {"cpu": "1", "resourceClaims": add_device(kube, nodeName=first_node(kube))}
        case "network device":
            spec = {"cpu": "1", "resourceClaims": add_device(kube, allNodes=True)}
        case "named node":
            rule = {"key": "metadata.name", "operator": "In", "values": [first_node(kube)]}
            spec = {"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [{"matchFields": [rule]}]}}}}
        case "anti-affinity":
            spec = {"cpu": "1", "affinity": {"podAntiAffinity": {REQUIRED: [term]}}}
        case "spread":
            constraint = {**term, "maxSkew": 1, "minDomains": 2, "whenUnsatisfiable": "DoNotSchedule"}
            spec = {"cpu": "1", "topologySpreadConstraints": [constraint]}
    return [spec] * PODS


MORE_KINDS = [
    "own PVC",
    "local PVC",
    "exclusive PVC",
    "local device",
    "network device",
    "named node",
    "anti-affinity",
    "spread",
]


@pytest.mark.parametrize(
    "kind", ["shared PVC", *(pytest.param(kind, marks=pytest.mark.integration) for kind in MORE_KINDS)]
)
def test_only_the_first_pods_of_a_queue_are_tried_for_a_free_place(kind: str):
    attempts = Attempts()
    with cluster_with(attempts, nodes=2 if kind == "local PVC" else 1) as kube:
        for number, spec in enumerate(prepare_queue(kube, kind)):
            kube.create(task(f"p{number}", **spec))
            kube.settle()
        assert bound_pods(kube) == ["p0"]
        for number in range(3):
            attempts.pods.clear()
            kube.delete(f"pod/p{number}")
            assert bound_pods(kube) == [f"p{number + 1}"]
            assert set(attempts.pods) == {f"p{number + 1}", f"p{number + 2}"}


class NotFirst:
    name = "NotFirst"
    events = ("Node/Add",)

    def filter(self, state, pod, node):
        return unschedulable("not this pod") if pod.key.name == "first" else SUCCESS


@pytest.mark.integration
@pytest.mark.parametrize(
    ("obstacle", "must_preempt"),
    [("volume", False), ("volume", True), ("plugin", False), ("plugin", True), ("policy", True)],
)
def test_a_pod_does_not_wait_behind_one_that_has_an_obstacle_of_its_own(obstacle: str, must_preempt: bool):
    with cluster_with(*([NotFirst()] if obstacle == "plugin" else [])) as kube:
        for name, policy in [("high", "PreemptLowerPriority"), ("patient", "Never")]:
            header = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}}
            kube.create({**header, "value": 10, "preemptionPolicy": policy})
        kube.create(task("running", "4", priorityClassName="high"))
        if must_preempt:
            kube.create(task("victim", "3500m"))
        running = bound_pods(kube)
        volumes = add_pvc(kube, "first", host="elsewhere" if obstacle == "volume" else "")
        kube.create(task("first", volumes=volumes, priorityClassName="patient" if obstacle == "policy" else "high"))
        kube.create(task("second", volumes=add_pvc(kube, "second"), priorityClassName="high"))
        assert bound_pods(kube) == running
        kube.delete("pod/running")
        assert bound_pods(kube) == ["second"]


@pytest.mark.integration
def test_a_third_party_post_filter_sees_every_pod_again():
    seen = set()

    class Observer:
        name = "Observer"

        def post_filter(self, state, pod, rejections):
            seen.add(pod.key.name)

    with cluster_with(Observer()) as kube:
        for name in "abcde":
            kube.create(task(name))
        assert bound_pods(kube) == ["a"]
        seen.clear()
        kube.delete("pod/a")
        assert bound_pods(kube) == ["b"]
        assert seen == set("cde")


@pytest.mark.integration
@pytest.mark.parametrize("has_pvc", [False, True])
def test_a_pod_that_waits_for_its_pvc_is_not_retried_for_other_pvcs(has_pvc: bool):
    seen = []

    class Observer:
        name = "Observer"

        def pre_enqueue(self, pod):  # each scheduling cycle calls it again
            seen.append(pod.key.name)
            return SUCCESS

    with cluster_with(Observer()) as kube:
        claim = builders.pvc("own", storageClassName="", volumeName="own")
        if has_pvc:
            kube.create(claim)
        kube.create(task("a", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "own"}}]))
        assert not bound_pods(kube)
        seen.clear()
        add_pvc(kube, "other")
        assert not bound_pods(kube)
        assert not seen
        kube.create(builders.pv("own", nfs={"server": "nas", "path": "/"}))
        if not has_pvc:
            kube.create(claim)
        assert bound_pods(kube) == ["a"]


@pytest.mark.integration
def test_a_pod_follows_the_pod_with_which_it_shares_a_resource_claim():
    with cluster_with() as kube:
        kube.create(task("running", "1", resourceClaims=add_device(kube, nodeName=first_node(kube))))
        assert bound_pods(kube) == ["running"]
        spec = kube.get("resourceclaimtemplate/gpu")["spec"]["spec"]
        for name in "ab":
            header = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": {"name": name}}
            kube.create({**header, "spec": spec})
        for name in ["a1", "b1", "a2", "b2"]:
            kube.create(task(name, "1", resourceClaims=[{"name": "gpu", "resourceClaimName": name[0]}]))
        assert bound_pods(kube) == ["running"]
        kube.delete("pod/running")
        assert bound_pods(kube) == ["a1", "a2"]
