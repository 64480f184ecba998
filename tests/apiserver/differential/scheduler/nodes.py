"""Generates nodes, and the terms and tolerations by which pods refer to them."""

from __future__ import annotations

from apiserver.client import Object
from tests.apiserver.differential.choices import Choices

HOST, ZONE, REGION = "kubernetes.io/hostname", "topology.kubernetes.io/zone", "topology.kubernetes.io/region"
RACK, DISK, CORES = "example.com/rack", "example.com/disk", "example.com/cores"
GPU, HUGE_PAGES = "example.com/gpu", "hugepages-2Mi"
LABELS = {
    ZONE: ["a", "b", "c"],
    REGION: ["east", "west"],
    RACK: ["r1", "r2", "r3", "r4", ""],
    DISK: ["ssd", "hdd"],
    CORES: ["2", "8", "16", "many"],
}
IMAGES_MB = {"small:1": 20, "web:latest": 310, "db:2": 870, "registry.example:5000/ml:latest": 2900}
"""An image has one size on all nodes. Otherwise kube-scheduler takes the size on the node that it happens to see first."""
_EFFECTS = ["NoSchedule", "NoExecute", "PreferNoSchedule"]
_TAINT_KEYS = ["dedicated", "spot", "maintenance"]


def node(choices: Choices, name: str, *, has_images: bool = True) -> Object:
    allocatable = {
        "cpu": choices.choice(["2", "3900m", "4", "8", "16"]),
        "memory": choices.choice(["4Gi", "7500Mi", "16G", "32Gi"]),
        "pods": choices.choice(["3", "8", "110", "110", "110"]),
    }
    if choices.chance(0.8):
        allocatable["ephemeral-storage"] = choices.choice(["10Gi", "50Gi"])
    if choices.chance(0.5):
        allocatable[GPU] = choices.choice(["0", "1", "4", "8"])
    if choices.chance(0.5):
        allocatable[HUGE_PAGES] = choices.choice(["128Mi", "1Gi"])
    images = []
    for image in choices.some(list(IMAGES_MB), 0, 3) if has_images else ():
        images.append({"names": [image], "sizeBytes": IMAGES_MB[image] * 2**20})
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": node_labels(choices, name)},
        "spec": node_spec(choices),
        "status": {"allocatable": allocatable, "capacity": allocatable, "images": images},
    }


def node_labels(choices: Choices, name: str) -> dict[str, str]:
    labels = {key: choices.choice(values) for key, values in LABELS.items() if choices.chance(0.85)}
    if choices.chance(0.95):
        labels[HOST] = name
    return labels


def node_spec(choices: Choices) -> Object:
    taints = []
    for key in _TAINT_KEYS:
        if choices.chance(0.2):
            effect = choices.weighted({"NoSchedule": 2, "NoExecute": 1, "PreferNoSchedule": 5})
            taints.append({"key": key, "value": choices.choice(["", "x", "y"]), "effect": effect})
    return {"taints": taints, "unschedulable": choices.chance(0.06)}


def toleration(choices: Choices) -> Object:
    result = {"key": choices.choice([*_TAINT_KEYS, "node.kubernetes.io/unschedulable", ""]), "operator": "Exists"}
    if result["key"] and choices.chance(0.4):
        result |= {"operator": "Equal", "value": choices.choice(["", "x", "y"])}
    if choices.chance(0.5):
        result["effect"] = choices.choice(_EFFECTS)
    return result


def node_term(choices: Choices) -> Object:
    """Returns a NodeSelectorTerm about labels."""
    expressions = []
    for key in choices.some(list(LABELS), 1, choices.choice([1, 1, 2])):
        operator = choices.weighted({"In": 4, "NotIn": 3, "Exists": 2, "DoesNotExist": 0.5})
        expression: Object = {"key": key, "operator": operator}
        if key == CORES and choices.chance(0.7):
            expression |= {"operator": choices.choice(["Gt", "Lt"]), "values": [choices.choice(["4", "8"])]}
        elif operator in ("In", "NotIn"):
            expression["values"] = choices.some(LABELS[key], 1, 2)
        expressions.append(expression)
    return {"matchExpressions": expressions}


def node_name_term(choices: Choices, names: list[str]) -> Object:
    """Returns a NodeSelectorTerm about the node's name, like that of a DaemonSet's pod."""
    fields = []
    for _ in range(choices.weighted({1: 5, 2: 1})):
        operator = choices.weighted({"In": 6, "NotIn": 1})
        fields.append({"key": "metadata.name", "operator": operator, "values": [choices.choice([*names, "missing"])]})
    term = node_term(choices) if choices.chance(0.2) else {}
    return term | {"matchFields": fields}
