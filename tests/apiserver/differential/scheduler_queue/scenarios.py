"""Generates scenarios in which several pods wait, while victims terminate slowly and the cluster changes.

A scenario is a sequence of steps, and a step is one request. No kubelet runs, so a deleted pod terminates until a later step
removes it. The generator sees the pods after each step, so that most steps concern a pod or a node that matters.

kube-scheduler breaks ties at random. So no two pods have the same priority, and each pod ranks all nodes by preferred node
affinity, whose weight in CONFIGURATION exceeds that of all other scores together. A batch queue has only one node instead.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from apiserver.client import Object
from tests.apiserver.differential.choices import Choices
from tests.helpers import builders

STEPS = 32
"""The number of steps of a scenario after its first nodes and pods. Most of them take more than a second to record."""
BATCH_SCENARIOS = ("batch-equal", "batch-mixed")
BACKOFF_S = 1
"""The shortest backoff that kube-scheduler accepts."""
CONFIGURATION = {
    "apiVersion": "kubescheduler.config.k8s.io/v1",
    "kind": "KubeSchedulerConfiguration",
    "podInitialBackoffSeconds": BACKOFF_S,
    "podMaxBackoffSeconds": BACKOFF_S,
    "profiles": [{"plugins": {"multiPoint": {"enabled": [{"name": "NodeAffinity", "weight": 100}]}}}],
}

_NODE_NAMES = ("a", "b", "c", "d")
_HOSTNAME = "kubernetes.io/hostname"
_POOLS = ("red", "blue")
_TAINT = {"key": "example.com/dedicated", "effect": "NoSchedule"}


class Step(NamedTuple):
    """A request. The verbs are create, patch, patch_status, delete (gracefully) and remove (at once)."""

    verb: str
    resource: str
    name: str
    body: Any = None


class PodState(NamedTuple):
    """What is compared of a pod. `message` is that of the condition PodScheduled."""

    node: str
    nominated: str
    is_gated: bool
    is_terminating: bool
    is_victim: bool
    message: str


Pods = dict[str, PodState]


class Generator:
    """The steps of one scenario. They depend only on its name, and on the pods that `next_step` is given."""

    def __init__(self, name: str) -> None:
        self._choices = Choices(name)
        self._nodes: list[str] = []
        # The pods that run at the start take the first priorities, which are low, so that later pods can preempt them.
        self._priorities = self._choices.sample(range(300), 8)
        self._priorities += self._choices.sample([n for n in range(100, 1000) if n not in self._priorities], STEPS)

    def first_steps(self) -> list[Step]:
        """Returns the steps that create some nodes, and nearly fill them."""
        steps = [self._add_node() for _ in range(self._choices.randint(1, 3))]
        for node_name in self._nodes:
            for cpu in self._choices.choice([(4,), (3,), (2, 2), (3, 1), (2, 1)]):
                steps.append(self._create_pod(cpu, {}, nodeName=node_name))
        return steps

    def next_step(self, pods: Pods) -> Step:
        choices = self._choices
        pending = [name for name, pod in pods.items() if not pod.node]
        running = [name for name, pod in pods.items() if pod.node and not pod.is_terminating]
        terminating = [name for name, pod in pods.items() if pod.is_terminating]
        gated = [name for name, pod in pods.items() if pod.is_gated]
        nominated = [name for name in pending if pods[name].nominated]
        weights = {
            "add pod": 8 if len(pending) < 5 else 1,
            "finish termination": 3 if terminating else 0,
            "terminate": 0.5 if running else 0,
            "remove running": 1 if running else 0,
            "remove pending": 0.5 if pending else 0,
            "remove nominated": 0.7 if nominated else 0,
            "lift gate": 1.5 if gated else 0,
            "nominate": 2 if pending else 0,
            "clear nomination": 0.7 if nominated else 0,
            "add node": 0.8 if len(self._nodes) < len(_NODE_NAMES) else 0,
            # Without any node, kube-scheduler retries pods each second, so it is never idle.
            "remove node": 0.8 if len(self._nodes) > 1 else 0,
            "change node": 2,
        }
        match choices.weighted(weights):
            case "add pod":
                return self._add_pending_pod()
            case "finish termination":
                return Step("remove", "pods", choices.choice(terminating))
            case "terminate":
                return Step("delete", "pods", choices.choice(running))
            case "remove running":
                return Step("remove", "pods", choices.choice(running))
            case "remove pending":
                return Step("remove", "pods", choices.choice(pending))
            case "remove nominated":
                return Step("remove", "pods", choices.choice(nominated))
            case "lift gate":
                return Step("patch", "pods", choices.choice(gated), {"spec": {"schedulingGates": None}})
            case "nominate":
                node_name = choices.choice(self._nodes if choices.chance(0.9) else _NODE_NAMES)
                patch: Object = {"status": {"nominatedNodeName": node_name}}
                return Step("patch_status", "pods", choices.choice(pending + gated), patch)
            case "clear nomination":
                return Step("patch_status", "pods", choices.choice(nominated), {"status": {"nominatedNodeName": None}})
            case "add node":
                return self._add_node()
            case "remove node":
                return Step("remove", "nodes", self._nodes.pop(choices.randrange(len(self._nodes))))
            case _:
                return self._change_node()

    def _add_node(self) -> Step:
        name = self._choices.choice([name for name in _NODE_NAMES if name not in self._nodes])
        self._nodes.append(name)
        labels = {_HOSTNAME: name, "pool": self._choices.choice(_POOLS)}
        resources = {"cpu": self._choices.choice("4446"), "memory": "16Gi", "pods": "20"}
        status = {"allocatable": resources, "capacity": resources}
        return Step("create", "nodes", name, builders.node(name, metadata={"labels": labels}, status=status))

    def _change_node(self) -> Step:
        choices = self._choices
        name = choices.choice(self._nodes)
        if choices.chance(0.2):
            return Step("patch_status", "nodes", name, {"status": {"allocatable": {"cpu": choices.choice("2468")}}})
        patches = [
            {"spec": {"unschedulable": True}},
            {"spec": {"taints": [_TAINT]}},
            {"spec": {"unschedulable": None, "taints": None}},
            {"spec": {"unschedulable": None, "taints": None}},
            {"metadata": {"labels": {"pool": choices.choice(_POOLS)}}},
            {"metadata": {"annotations": {"note": str(choices.random())}}},
        ]
        return Step("patch", "nodes", name, choices.choice(patches))

    def _add_pending_pod(self) -> Step:
        choices = self._choices
        preferred = []
        for rank, name in enumerate(choices.sample(_NODE_NAMES, len(_NODE_NAMES)), start=1):
            preference = {"matchExpressions": [{"key": _HOSTNAME, "operator": "In", "values": [name]}]}
            preferred.append({"weight": 25 * rank, "preference": preference})
        spec: Object = {"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}}
        labels = {}
        if choices.chance(0.2):
            spec["preemptionPolicy"] = "Never"
        if choices.chance(0.2):
            spec["schedulingGates"] = [{"name": "example.com/queue"}]
        if choices.chance(0.2):
            spec["nodeSelector"] = {"pool": choices.choice(_POOLS)}
        if choices.chance(0.2):
            spec["tolerations"] = [{"key": _TAINT["key"], "operator": "Exists"}]
        if choices.chance(0.2):
            labels["app"] = "one-per-node"
            term = {"labelSelector": {"matchLabels": labels}, "topologyKey": _HOSTNAME}
            spec["affinity"]["podAntiAffinity"] = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
        step = self._create_pod(choices.choice([1, 1, 2, 2, 3, 3, 4, 5]), labels, **spec)
        if choices.chance(0.2):
            step.body["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
        return step

    def _create_pod(self, cpu: int, labels: dict[str, str], **spec: Any) -> Step:
        priority = self._priorities.pop(0)
        name = f"priority-{priority}"
        containers = builders.requesting(cpu=str(cpu))
        pod = builders.pod(name, metadata={"labels": labels}, containers=containers, priority=priority, **spec)
        return Step("create", "pods", name, pod)


class BatchGenerator:
    """The steps of a batch queue: pods of one priority wait for a node that has room for one of them.

    In the scenario "batch-equal" all pods are equal. In the others, they differ in their memory and in their volumes.
    """

    def __init__(self, name: str) -> None:
        self._choices = Choices(name)
        self._are_equal = name == "batch-equal"
        self._created = 0

    def first_steps(self) -> list[Step]:
        resources = {"cpu": "1", "memory": "16Gi", "pods": "20"}
        node = builders.node("a", status={"allocatable": resources, "capacity": resources})
        return [Step("create", "nodes", "a", node), *(self._create_pod() for _ in range(7))]

    def next_step(self, pods: Pods) -> Step:
        if len(pods) < 4 or self._choices.chance(0.4):
            return self._create_pod()
        [running] = [name for name, pod in pods.items() if pod.node]
        return Step("remove", "pods", running)

    def _create_pod(self) -> Step:
        name = f"task-{self._created}"
        self._created += 1
        spec: Object = {"containers": builders.requesting(cpu="1")}
        if not self._are_equal and self._choices.chance(0.5):
            spec["containers"] = builders.requesting(cpu="1", memory="1Gi")
        if not self._are_equal and self._choices.chance(0.5):
            disk = {"targetPortal": "192.0.2.1", "iqn": "iqn.2001-04.com.example:data", "lun": 0}
            spec["volumes"] = [{"name": "data", "iscsi": disk}]
        return Step("create", "pods", name, builders.pod(name, **spec))
