"""Shows what a recording exercises: what kube-scheduler decided, and on which inputs its decisions depended.

A pod with a toleration proves nothing if no node has the taint. So an input counts as exercised only where a replay without
that input differs from the recording. Such a replay is also a planted bug: a scheduler that ignores the input.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from typing import Any

from tests.apiserver.differential.scheduler.decisions import Decision
from tests.apiserver.differential.scheduler.replay import replay

INPUTS = {
    "node selectors": "Pod.spec.nodeSelector",
    "node affinity": "Pod.spec.affinity.nodeAffinity",
    "pod affinity": "Pod.spec.affinity.podAffinity",
    "pod anti-affinity": "Pod.spec.affinity.podAntiAffinity",
    "spread constraints": "Pod.spec.topologySpreadConstraints",
    "default spreading by controller": "Pod.metadata.ownerReferences",
    "default spreading by Service": "Service.spec.selector",
    "tolerations": "Pod.spec.tolerations",
    "host ports": "Pod.spec.containers.ports",
    "images": "Node.status.images",
    "pod-level resources": "Pod.spec.resources",
    "overhead": "Pod.spec.overhead",
    "init containers": "Pod.spec.initContainers.resources",
    "sidecars": "Pod.spec.initContainers.restartPolicy",
    "start times of victims": "Pod.status.startTime",
    "nominations": "Pod.status.nominatedNodeName",
    "PDBs": "PodDisruptionBudget.spec.selector",
    "volumes": "Pod.spec.volumes",
    "node affinity of PVs": "PersistentVolume.spec.nodeAffinity",
    "attach limits": "CSINode.spec.drivers",
    "storage capacity": "CSIDriver.spec.storageCapacity",
    "scoring strategies": "KubeSchedulerConfiguration.profiles.pluginConfig.args.scoringStrategy",
}
"""The kind and the path of each input. A path continues in all items of a list."""


def count_decisions(recording: list[Any]) -> Counter[str]:
    """Counts kube-scheduler's decisions by their outcome, their reasons, and the plugins that preferred some nodes."""
    _, configuration, _, events = recording
    custom = configuration["profiles"][1]
    strategy = custom["pluginConfig"][0]["args"]["scoringStrategy"]["type"]
    counts: Counter[str] = Counter()
    for verb, pod, *recorded in events:
        if verb != "schedule":
            continue
        decision = Decision(**recorded[0])
        counts["decisions"] += 1
        if decision.node:
            counts["outcome: scheduled"] += 1
        elif decision.victims:
            counts["outcome: preemption"] += 1
            counts["outcome: preemption with a choice of nodes"] += len(decision.candidates) > 1
        else:
            counts["outcome: unschedulable"] += 1

        for plugin in next(iter(decision.scores.values()), ()):
            counts["scores"] += len(decision.scores)
            if len({scores[plugin] for scores in decision.scores.values()}) > 1:
                is_custom = plugin == "NodeResourcesFit" and pod["spec"]["schedulerName"] == custom["schedulerName"]
                counts[f"unequal scores: {plugin}" + (f" with {strategy}" if is_custom else "")] += 1

        message = re.sub(r"0/\d+ nodes are available: |preemption: ", "", re.sub(r'"[^"]*"', '"…"', decision.message))
        reasons = {reason.lstrip("0123456789 ") for reason in re.split(r", |\.(?: |$)", message)}
        counts.update(f"reason: {reason}" for reason in reasons if reason)
    return counts


def count_dependent_decisions(recording: list[Any]) -> Counter[str]:
    """Counts for each input the decisions that differ without it."""
    return Counter({f"depend on: {name}": len(replay(without(recording, name))) for name in INPUTS})


def without(recording: list[Any], input_name: str) -> list[Any]:
    """Returns a copy of the recording that lacks one of the INPUTS."""
    kind, *path = INPUTS[input_name].split(".")
    name, configuration, objects, events = json.loads(json.dumps(recording))
    for obj in [configuration, *objects, *(event[1] for event in events)]:
        if obj["kind"] == kind:
            _remove(obj, path)
    return [name, configuration, objects, events]


def _remove(value: Any, path: list[str]) -> None:
    if isinstance(value, list):
        for item in value:
            _remove(item, path)
    elif len(path) == 1:
        value.pop(path[0], None)
    elif path[0] in value:
        _remove(value[path[0]], path[1:])
