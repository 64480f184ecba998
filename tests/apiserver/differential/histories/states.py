"""Reduces the objects of a history to a state without random names and times, so that two clusters can be compared.

A pod is described by words, such as "#2 v1 ready deleting": its ordinal or index, its image, what the kubelet has last reported,
and the state of its metadata. A step names a pod by that description.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

from apiserver.client import Object, is_deleting

State = dict[str, Any]
ObjectsByKind = defaultdict[str, list[Object]]

LABELS = {"app": "w"}
DECISIVE_PARTS = frozenset({"response", "pods", "revisions"})
"""If one of these parts of a state differs, the next step would mean something else, so the history ends."""


@dataclass
class Observation:
    """A history's namespace after a step.

    Attributes:
        state: What is compared.
        workload: The Deployment, StatefulSet, DaemonSet or Job, if it exists.
        pods: One pod for each description.
        nodes: The name of one node for each description. Only a DaemonSet's nodes are described.
        objects: Everything that was read.
    """

    state: State = field(default_factory=dict)
    workload: Object | None = None
    pods: dict[str, Object] = field(default_factory=dict)
    nodes: dict[str, str] = field(default_factory=dict)
    objects: ObjectsByKind = field(default_factory=lambda: defaultdict(list))


def observe(kind: str, objects: ObjectsByKind, response: int | None) -> Observation:
    """Describes the objects of a history whose workload has this kind. `response` is the status code of the last step."""
    descriptions = {name_of(pod): describe_pod(pod) for pod in objects["Pod"]}
    nodes = {}
    if kind == "DaemonSet":
        # Nodes are interchangeable, so a node is described by its state and its pods, and a pod also by its node.
        for node in objects["Node"]:
            names = [name_of(pod) for pod in objects["Pod"] if node_of_daemon(pod) == name_of(node)]
            pods_here = ", ".join(sorted(descriptions[name] for name in names))
            description = f"{node['metadata']['labels']['state']}({pods_here})"
            nodes[description] = name_of(node)
            for name in names:
                descriptions[name] += f" on {description}"

    images = {name_of(each): image_of(each["data"]["spec"]["template"]) for each in objects["ControllerRevision"]}
    state: State = {
        "response": response,
        "pods": sorted(descriptions.values()),
        "revisions": _describe_revisions(objects, images),
        "status": None,
        "budget": None,
        "endpoints": _describe_endpoints(objects, descriptions),
        "claims": [_describe_claim(claim) for claim in objects["PersistentVolumeClaim"]],
        "volumes": _describe_bindings(objects),
        "quota": None,
        "warnings": sorted({f"{event['involvedObject']['kind']} {event['reason']}" for event in objects["Event"]}),
    }
    workload = next(iter(objects[kind]), None)
    if workload:
        state["status"] = _describe_status(workload, images)
    for budget in objects["PodDisruptionBudget"]:
        state["budget"] = _describe_status(budget, {})
    for quota in objects["ResourceQuota"]:
        state["quota"] = quota["status"].get("used")
    pods = {descriptions[name_of(pod)]: pod for pod in objects["Pod"]}
    return Observation(state, workload, pods, nodes, objects)


def name_of(obj: Object) -> str:
    return obj["metadata"]["name"]


def image_of(pod_or_template: Object) -> str:
    return pod_or_template["spec"]["containers"][0]["image"]


def node_of_daemon(pod: Object) -> str:
    """Returns the node for which a DaemonSet has created a pod."""
    required = pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    return required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0]


def reported_state(pod: Object) -> str:
    """Returns what the player has last reported as the pod's kubelet, such as "ready"."""
    return pod["status"].get("message", "pending")


def restarts_of(pod: Object) -> int:
    return sum(container.get("restartCount", 0) for container in pod["status"].get("containerStatuses", ()))


def short_name(node_or_volume: str) -> str:
    """Returns the name of a cluster-scoped object without its prefix, which is the history's namespace."""
    return node_or_volume.partition(".")[2]


def describe_pod(pod: Object) -> str:
    metadata = pod["metadata"]
    marks = metadata.get("labels", {}) | metadata.get("annotations", {})
    words = []
    if index := marks.get("apps.kubernetes.io/pod-index") or marks.get("batch.kubernetes.io/job-completion-index"):
        words.append(f"#{index}")
    if failures := marks.get("batch.kubernetes.io/job-index-failure-count"):
        words.append(f"try{failures}")
    words += [image_of(pod), reported_state(pod)]
    if restarts := restarts_of(pod):
        words.append(f"restarts{restarts}")
    if "batch.kubernetes.io/job-tracking" in metadata.get("finalizers", ()):
        words.append("tracked")
    return _with_metadata(pod, *words)


def _with_metadata(obj: Object, *first_words: str) -> str:
    words = list(first_words)
    if is_deleting(obj):
        words.append("deleting")
    if not obj["metadata"].get("ownerReferences"):
        words.append("orphan")
    if obj["metadata"]["labels"]["app"] != LABELS["app"]:
        words.append("relabeled")
    return " ".join(words)


def _describe_revisions(objects: ObjectsByKind, images: dict[str, str]) -> list[str]:
    revisions = []
    for revision in objects["ControllerRevision"]:
        revisions.append(_with_metadata(revision, images[name_of(revision)], f"r{revision['revision']}"))
    for replica_set in objects["ReplicaSet"]:
        number = replica_set["metadata"]["annotations"]["deployment.kubernetes.io/revision"]
        spec = replica_set["spec"]
        revisions.append(_with_metadata(replica_set, image_of(spec["template"]), f"r{number}", f"x{spec['replicas']}"))
    return sorted(revisions)


def _describe_status(obj: Object, images: dict[str, str]) -> dict[str, Any]:
    """Returns the fields that are set. A time becomes True, a revision its image, and a condition a field of its own."""
    status = obj["status"]
    described: dict[str, Any] = {}
    for name, value in status.items():
        if name == "conditions":
            described |= {each["type"]: f"{each['status']} {each.get('reason')}" for each in value or ()}
        elif value and name.endswith("Time"):
            described[name] = True
        elif value:
            described[name] = images.get(str(value), value)
    described["observedGeneration"] = status.get("observedGeneration") == obj["metadata"]["generation"]
    described["disruptedPods"] = len(status.get("disruptedPods", ()))
    return described


def _describe_endpoints(objects: ObjectsByKind, pods: dict[str, str]) -> list[str]:
    def describe(endpoint: Object, readiness: object) -> str:
        return f"{pods.get(endpoint['targetRef']['name'])}: {endpoint.get('hostname')} {readiness}"

    described = []
    for endpoint_slice in objects["EndpointSlice"]:
        for endpoint in endpoint_slice.get("endpoints") or ():
            described.append(describe(endpoint, sorted(endpoint["conditions"].items())))
    for endpoints in objects["Endpoints"]:
        for subset in endpoints.get("subsets", ()):
            for readiness in ("addresses", "notReadyAddresses"):
                described += [describe(address, readiness) for address in subset.get(readiness, ())]
    return sorted(described)


def _describe_claim(claim: Object) -> str:
    owners = [owner["kind"] for owner in claim["metadata"].get("ownerReferences", ())]
    return _with_metadata(claim, name_of(claim), *owners)


def _describe_bindings(objects: ObjectsByKind) -> dict[str, str]:
    """Returns the phase of each PVC and PV, and the name of its counterpart."""
    bindings = {}
    for claim in objects["PersistentVolumeClaim"]:
        volume_name = short_name(claim["spec"].get("volumeName", ""))
        bindings[name_of(claim)] = f"{claim['status']['phase']} {volume_name}".strip()
    for volume in objects["PersistentVolume"]:
        words = [volume["status"]["phase"]]
        if "claimRef" in volume["spec"]:
            words.append(volume["spec"]["claimRef"]["name"])
        if is_deleting(volume):
            words.append("deleting")
        bindings[short_name(name_of(volume))] = " ".join(words)
    return bindings
