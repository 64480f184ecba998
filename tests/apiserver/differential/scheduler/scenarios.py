"""Generates scenarios: a cluster, and a sequence of pods to schedule, between which the cluster changes.

The pods are replicas of a few applications in random order, so that our scheduler reuses and updates its cached results.
The nodes are small enough to fill up, so that later pods preempt earlier ones.
"""

from __future__ import annotations

from copy import deepcopy
from typing import NamedTuple

from apiserver.client import Object
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.scheduler import nodes, pods
from tests.apiserver.differential.scheduler.profiles import configuration
from tests.apiserver.differential.scheduler.volumes import Storage

PODS = 50
"""The number of pods that a scenario schedules."""
BINDING_PRIORITY = max(pods.PRIORITIES)
"""The priority of pods with a PVC that waits for its first consumer.

No PV controller runs, so these pods stay assumed. They must not become victims: kube-scheduler would notice their deletion
at an unknown time.
"""


class Scenario(NamedTuple):
    """`objects` exist before the scheduler starts. A step is a new pod, or a node that is added or changed."""

    name: str
    configuration: Object
    objects: list[Object]
    steps: list[Object]


def generate(seed: int, number: int) -> Scenario:
    name = f"{seed}-{number}"
    choices = Choices(name)
    node_names = [f"node-{n}" for n in range(choices.choice([3, 4, 5, 6, 8, 10, 12, 16]))]
    objects = [nodes.node(choices, node_name) for node_name in node_names]
    labels = {node["metadata"]["name"]: node["metadata"]["labels"] for node in objects}
    storage = Storage(choices, node_names) if choices.chance(0.45) else None

    templates = [pods.template(choices, node_names) for _ in range(choices.randint(8, 20))]
    for index, template in enumerate(templates):
        if choices.chance(0.4):
            objects.append(_add_owner(choices, template, f"owner-{index}"))
    for index in range(choices.randint(0, 3)):
        objects.append(_service(choices, f"service-{index}"))
    for index in range(choices.randint(0, 4)):
        objects.append(_disruption_budget(choices, f"pdb-{index}"))

    # Some pods run already, on any node, even if they break a rule or overcommit the node.
    nodes_with_ports = set()
    for index in range(choices.randint(0, 2 * len(node_names))):
        pod = _replica(choices.choice(templates), f"old-{index}")
        node_name = pod["spec"]["nodeName"] = choices.choice(node_names)
        if any("ports" in container for container in pod["spec"]["containers"] + pod["spec"].get("initContainers", [])):
            # A kubelet rejects a second pod with the same host port. kube-scheduler would free the port with either pod.
            if node_name in nodes_with_ports:
                continue
            nodes_with_ports.add(node_name)
        objects.append(pod)

    steps = []
    for index in range(PODS):
        pod = _replica(choices.choice(templates), f"pod-{index}")
        if storage is not None and choices.chance(0.55):
            _add_volumes(choices, pod, storage)
        steps.append(pod)
        if choices.chance(0.08):
            # kube-scheduler does not recount an image's nodes for the other nodes, so images never change.
            node_name = choices.choice([*node_names, "new-1", "new-2"])
            node = nodes.node(choices, node_name, has_images=False)
            if storage is not None:  # a pod that waits for its PV would fail at an unknown time if the labels changed
                node["metadata"]["labels"] = labels.setdefault(node_name, node["metadata"]["labels"])
            steps.append(node)
    if storage is not None:
        objects += storage.objects
    return Scenario(name, configuration(choices), objects, steps)


def _replica(template: Object, name: str) -> Object:
    pod = deepcopy(template)
    pod["metadata"]["name"] = name
    return pod


def _add_volumes(choices: Choices, pod: Object, storage: Storage) -> None:
    namespace = pod["metadata"]["namespace"]
    volumes: list[Object] = []
    for _ in range(choices.weighted({1: 4, 2: 2, 3: 1})):
        volume = storage.volume(namespace)
        if volume not in volumes:
            volumes.append(volume)
    pod["spec"]["volumes"] = [{"name": f"data-{index}", **volume} for index, volume in enumerate(volumes)]
    if any(volume.get("persistentVolumeClaim", {}).get("claimName") in storage.waiting for volume in volumes):
        pod["spec"]["priority"] = BINDING_PRIORITY
        # Each profile has its own assumed PVs and PVCs, and would see those of the other profile at an unknown time.
        pod["spec"].pop("schedulerName", None)


def _add_owner(choices: Choices, template: Object, name: str) -> Object:
    """Gives the pods a controller, and returns it. It selects exactly its own pods, as in a cluster with controllers."""
    kind = choices.weighted({"ReplicaSet": 4, "StatefulSet": 1, "ReplicationController": 1})
    api_version = "v1" if kind == "ReplicationController" else "apps/v1"
    metadata, labels = template["metadata"], {"owner": name}
    metadata["labels"] |= labels
    reference = {"apiVersion": api_version, "kind": kind, "name": name, "uid": name, "controller": True}
    metadata["ownerReferences"] = [reference]
    spec = {
        "selector": labels if kind == "ReplicationController" else {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "main", "image": "other"}]}},
    }
    owner_metadata = {"namespace": metadata["namespace"], "name": name}
    return {"apiVersion": api_version, "kind": kind, "metadata": owner_metadata, "spec": spec}


def _service(choices: Choices, name: str) -> Object:
    selector = {key: choices.choice(pods.LABELS[key]) for key in choices.some(list(pods.LABELS), 0, 2)}
    spec = {"clusterIP": "None", "selector": selector}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "one", "name": name}, "spec": spec}


def _disruption_budget(choices: Choices, name: str) -> Object:
    labels = {key: choices.choice(values) for key, values in pods.LABELS.items()}
    status: Object = {"disruptionsAllowed": choices.weighted({0: 3, 1: 2, 2: 1})}
    if choices.chance(0.3):
        status["disruptedPods"] = {f"pod-{n}": "2020-01-01T00:00:00Z" for n in choices.some(range(PODS), 5, 15)}
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"namespace": choices.weighted({"one": 6, "two": 1}), "name": name},
        "spec": {"minAvailable": 1, "selector": pods.pod_selector(choices, labels)},
        "status": status,
    }
