"""The dashboard's view model: the data shown for each object."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Any

from apiserver.client import (
    Object,
    Objects,
    controller_of,
    is_finished,
    is_mirror,
    key_of,
    resource_name,
)
from apiserver.dashboard.kinds import qualify_kind
from apiserver.dashboard.states import CRASHING, Circumstances, describe_node, find_pod_state
from apiserver.diagnosis.changes import ObjectChange
from apiserver.diagnosis.known_objects import RESOURCES, WORKLOADS
from apiserver.diagnosis.readiness import describe_unready_state
from apiserver.features import using_client_features
from apiserver.objects.kinds.builtin import catalog
from apiserver.objects.kinds.core.pod_row import summarize_pod
from apiserver.objects.semantics.resources import parse_resource_list, pod_requests
from apiserver.objects.semantics.services import is_endpoint_ready, service_key_of

WATCHED = {
    **RESOURCES,
    "EndpointSlice": "discovery.k8s.io/v1/endpointslices",
    "ResourceClaim": "resource.k8s.io/v1/resourceclaims",
}
"""The resources that the dashboard watches, by kind."""
ZONE = "topology.kubernetes.io/zone"
REVISION = "deployment.kubernetes.io/revision"
MAX_LISTED = 100
"""A Service with more ready pods does not list them, because the list would be sent again whenever one of them changes."""
HASH = "controller-revision-hash"
INTERMEDIATE = {"Deployment": "ReplicaSet", "CronJob": "Job"}
"""The workloads that own their pods through another kind."""

Item = Mapping[str, Any]
"""The view model of one object. Its fields depend on the kind; see the `_build_*` functions."""


def read_columns(kind: str, obj: Object, now_s: float = 0.0) -> dict[str, Any]:
    """Returns the object's row in `kubectl get -o wide`, by column name. Ages are relative to `now_s`."""
    resource = catalog.find(*resource_name(WATCHED[kind]))
    assert resource is not None
    with using_client_features():
        row = resource.row(obj, now_s)
    return {column.name: cell for column, cell in zip(resource.columns, row, strict=True)}


def find_parent(kind: str, obj: Object) -> str:
    """Returns the key of the Deployment or CronJob of which a ReplicaSet or Job is a part; "" for any other object."""
    owner = controller_of(obj)
    if owner is None or INTERMEDIATE.get(qualify_kind(owner["kind"], owner["apiVersion"])) != kind:
        return ""
    return f"{owner['kind']}/{obj['metadata']['namespace']}/{owner['name']}"


class ViewModel:
    """The view model of a cluster at one moment. `items` has keys such as "Pod/default/web-0"."""

    def __init__(self, present: Mapping[str, Objects], past: Iterable[ObjectChange] = (), now_s: float = 0.0) -> None:
        """Starts from the `present` objects, by kind, rewound to before the `past` changes."""
        self.crashing: dict[str, None] = {}  # the keys of the pods in the state CRASHING, which ends with time
        self.objects = {kind: {key_of(obj): obj for obj in objects} for kind, objects in present.items()}
        self.circumstances = Circumstances(now_s, {}, self.objects.get("Node"))
        self._pods_by_node: defaultdict[str, dict[str, None]] = defaultdict(dict)
        for key, pod in self.objects.get("Pod", {}).items():
            self._pods_by_node[pod["spec"].get("nodeName", "")][key] = None
        for change in reversed(list(past)):
            self._set(change.kind, key_of(change.object), change.old)
        self._slices: defaultdict[str, dict[str, Object]] = defaultdict(dict)
        for obj in self.objects.get("EndpointSlice", {}).values():
            self._slices[service_key_of(obj)][key_of(obj)] = obj
        built = (
            (f"{kind}/{key}", self._build_item(kind, obj))
            for kind, objects in self.objects.items()
            for key, obj in objects.items()
        )
        self.items = {key: item for key, item in built if item}

    def apply(self, change: ObjectChange) -> dict[str, Item | None]:
        """Applies one change. Returns the updated items by key, with None for a removed item."""
        kind, key = change.kind, key_of(change.object)
        self._set(kind, key, change.new)
        if kind == "EndpointSlice":
            service = service_key_of(change.object)
            if change.new is None:
                self._slices[service].pop(key, None)
            else:
                self._slices[service][key] = change.new
            kind, key = "Service", service
        updated = self._update(kind, key)
        if kind == "Node" and None in (change.old, change.new):
            for pod in self._pods_by_node.get(key, ()):
                updated |= self._update("Pod", pod)
        return updated

    def observe(self, circumstances: Circumstances) -> dict[str, Item | None]:
        """Applies the passing of time, and the stops and starts of nodes. Returns the updated items, like `apply`."""
        before, after = self.circumstances.stopped, circumstances.stopped
        # A virtual clock can be behind the host's time, with which the model starts. Any crash may then be recent again.
        is_earlier = circumstances.now_s < self.circumstances.now_s
        self.circumstances = circumstances._replace(nodes=self.circumstances.nodes)
        nodes = [name for name in {**before, **after} if before.get(name) != after.get(name)]
        pods = list(self.crashing)
        if is_earlier:
            pods += [key for key in self.objects.get("Pod", {}) if self.items[f"Pod/{key}"]["restarts"]]
        pods += [key for node in nodes for key in self._pods_by_node.get(node, ())]
        updated: dict[str, Item | None] = {}
        for kind, keys in (("Node", nodes), ("Pod", pods)):
            for key in keys:
                updated |= self._update(kind, key)
        return updated

    def _update(self, kind: str, key: str) -> dict[str, Item | None]:
        if kind == "Pod":
            self.crashing.pop(key, None)
        obj = self.objects.get(kind, {}).get(key)
        name, item = f"{kind}/{key}", None if obj is None else self._build_item(kind, obj)
        if item == self.items.get(name):
            return {}
        if item is None:
            del self.items[name]
        else:
            self.items[name] = item
        return {name: item}

    def _set(self, kind: str, key: str, obj: Object | None) -> None:
        if kind == "Pod":
            if old := self.objects[kind].get(key):
                node = old["spec"].get("nodeName", "")
                del self._pods_by_node[node][key]
                if not self._pods_by_node[node]:
                    del self._pods_by_node[node]
            if obj is not None:
                self._pods_by_node[obj["spec"].get("nodeName", "")][key] = None
        if obj is None:
            self.objects[kind].pop(key, None)
        else:
            self.objects[kind][key] = obj

    def _build_item(self, kind: str, obj: Object) -> Item | None:
        """Returns the view model item of an object, or None if the dashboard does not show it."""
        if kind not in RESOURCES or kind == "Event":
            return None
        fields: Item = {}
        if kind == "Node":
            fields = _build_node(obj, self.circumstances)
        elif kind == "Pod":
            fields = self._build_pod(obj)
        elif kind == "Service":
            fields = self._build_service(obj)
        elif kind == "PersistentVolumeClaim":
            fields = {"state": read_columns(kind, obj)["Status"]}
        elif kind in WORKLOADS:
            fields = _build_workload(kind, obj)
        metadata = obj["metadata"]
        labels = format_labels(obj)
        return {"name": metadata["name"], "namespace": metadata.get("namespace", ""), "labels": labels, **fields}

    def _build_pod(self, pod: Object) -> Item:
        """Returns a pod's item. `workload` is the key of its top-level owner; `version` identifies its pod template."""
        metadata, spec, owner = pod["metadata"], pod["spec"], controller_of(pod)
        version = (metadata.get("labels") or {}).get(HASH, "")
        workload = f"Pod/{key_of(pod)}"
        if owner is not None:
            kind, key = qualify_kind(owner["kind"], owner["apiVersion"]), f"{metadata['namespace']}/{owner['name']}"
            workload = f"{kind}/{key}"
            if kind in INTERMEDIATE.values() and (parent := self.objects.get(kind, {}).get(key)):
                version = _revision_of(parent)
                workload = find_parent(kind, parent) or workload
        summary, has_finished = summarize_pod(pod), is_finished(pod)
        state = find_pod_state(pod, summary.status, self.circumstances)
        if state.text == CRASHING:
            self.crashing[key_of(pod)] = None
        requests = {} if has_finished else pod_requests(spec)
        return {
            "node": spec.get("nodeName", ""),
            "workload": workload,
            "version": version,
            "state": state.text,
            "ready": summary.ready,
            "restarts": summary.restarts,
            "mark": state.mark,
            **({"isMirror": True} if is_mirror(pod) else {}),
            "cpu": requests.get("cpu", 0),
            "memory": requests.get("memory", 0),
            "devices": [] if has_finished else find_devices(pod),
        }

    def _build_service(self, service: Object) -> Item:
        """Returns a Service's item.

        `count` gives the ready and total endpoints. `pods` has the keys of the ready pods, unless there are more than
        MAX_LISTED.
        """
        endpoints = [
            endpoint
            for slice in self._slices[key_of(service)].values()
            for endpoint in slice.get("endpoints") or ()
            if (endpoint.get("targetRef") or {}).get("kind") == "Pod"
        ]
        ready = [endpoint["targetRef"] for endpoint in endpoints if is_endpoint_ready(endpoint)]
        needs_pods = bool(service["spec"].get("selector")) and service["spec"].get("type") != "ExternalName"
        return {
            "count": f"{len(ready)}/{len(endpoints)}" if endpoints or needs_pods else "",
            "isWhole": len(ready) == len(endpoints) and bool(ready or not needs_pods),
            "pods": [f"Pod/{pod['namespace']}/{pod['name']}" for pod in ready] if len(ready) <= MAX_LISTED else None,
        }


def format_labels(obj: Object) -> str:
    """Returns an object's labels for the search, such as "app=web tier=front"."""
    return " ".join(f"{name}={value}" for name, value in (obj["metadata"].get("labels") or {}).items())


def _build_node(node: Object, circumstances: Circumstances) -> Item:
    """Returns a node's item. `cpu` and `memory` are the allocatable resources, in millicores and bytes."""
    allocatable = parse_resource_list((node.get("status") or {}).get("allocatable"))
    state, outage = describe_node(node, circumstances)
    return {
        "zone": (node["metadata"].get("labels") or {}).get(ZONE, ""),
        "state": state,
        "outage": outage,
        "isCordoned": bool((node.get("spec") or {}).get("unschedulable")),
        "cpu": allocatable.get("cpu", 0),
        "memory": allocatable.get("memory", 0),
    }


def _build_workload(kind: str, obj: Object) -> Item:
    """Returns a workload's item. `count` is the column READY or COMPLETIONS; `version` identifies its pod template."""
    columns = read_columns(kind, obj)
    ready = columns.get("Ready", columns.get("Completions", columns.get("Schedule")))
    return {
        "isPart": bool(find_parent(kind, obj)),
        "count": f"{ready}/{columns['Desired']}" if "Desired" in columns else ready,
        "isWhole": not describe_unready_state(kind, obj),
        "version": (obj.get("status") or {}).get("updateRevision") or _revision_of(obj),
    }


def _revision_of(obj: Object) -> str:
    """Returns the revision annotation of a Deployment or ReplicaSet."""
    return str((obj["metadata"].get("annotations") or {}).get(REVISION, ""))


def find_devices(pod: Object) -> list[str]:
    """Returns the devices of a pod's ResourceClaims, such as ["gpu-0", "gpu-1 (Unhealthy)"]."""
    return [
        device["resourceID"].rpartition("/")[2]
        + (f" ({device['health']})" if device.get("health") != "Healthy" else "")
        for container in (pod.get("status") or {}).get("containerStatuses") or ()
        for claim in container.get("allocatedResourcesStatus") or ()
        for device in claim.get("resources") or ()
    ]
