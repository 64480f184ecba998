"""The parts of Kubernetes in the picture, and through which of them a change travels.

Nobody gives orders: whoever acts writes to the API server, which writes to the store, and tells those who watch it.

    scheduler ─► API server ─► store ─► the pod ─► the kubelet of its node
"""

from __future__ import annotations

from apiserver.diagnosis.activity import Activity
from apiserver.diagnosis.authors import API_SERVER
from apiserver.diagnosis.changes import ObjectChange

PARTS = {
    "client": ("You", "People and programs, such as kubectl, tell the API server what they want to have."),
    "server": ("API server", "It checks and stores what the others write, and tells everybody who watches."),
    "store": (
        "Store",
        "It keeps all objects. Only the API server uses it. The leader writes once a quorum of the members agrees.",
    ),
    "scheduler": ("Scheduler", "It chooses a node for each new pod."),
    "controllers": ("Controllers", "Each compares one kind of object with what is there, and takes the next step."),
    "cloud-controllers": (
        "Cloud controllers",
        "They order load balancers and routes from the cloud, and remove nodes that are gone.",
    ),
    "cloud": ("Cloud", "It owns the machines, their network and the load balancers."),
    "kubelet": ("kubelet", "It starts the pods of its node, and reports how they are."),
    "proxy": ("kube-proxy", "It leads connections to a Service to one of its pods."),
    "runtime": ("Runtime", "The container runtime starts and ends the containers, as its kubelet tells it."),
}
"""The title of each part, and what it does. The last three are on each node; the others are called the control plane."""

Path = list[str]
"""Names of parts, one after the other. Those of a node are named "kubelet/node-1"; "proxy/*" are those of all nodes."""


def find_path(activity: Activity, change: ObjectChange) -> Path:
    """A Service reaches the kube-proxies, and a pod its kubelet when it gets a node or has to end."""
    obj = change.object
    node = obj["metadata"]["name"] if change.kind == "Node" else (obj.get("spec") or {}).get("nodeName", "")
    path = [*_find_author(activity.actor, change.kind, node), "server", "store"]
    if change.kind in ("Service", "EndpointSlice"):
        return [*path, "server", "proxy/*"]
    if activity.verb in ("binds", "ends") and node:
        return [*path, "server", f"kubelet/{node}", f"runtime/{node}"]
    return path


def _find_author(actor: str, kind: str, node: str) -> Path:
    if "scheduler" in actor:
        return ["scheduler"]
    if actor.startswith("cloud"):
        return ["cloud", "cloud-controllers"]
    if actor.startswith("kubelet"):
        return [f"runtime/{node}", f"kubelet/{node}"] if kind == "Pod" else [f"kubelet/{node}"]
    if "controller" in actor:
        return ["controllers"]
    return ["client"] if actor not in ("", API_SERVER) else []
