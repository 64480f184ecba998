"""Describes a change to an object in one line, for `apiserver watch` and the dashboard.

    kube-scheduler          binds     pod/web-7957          to node-1
    ReplicaSet controller   creates   pod/web-7957
    kubelet node-1          reports   pod/web-7957          Running
    kubectl                 changes   deployment/web        spec.replicas: 1 → 3

Our API server reports the author of each change (changes.py). On other clusters, metadata.managedFields names the
manager of each field, but bindings, deletions and removed fields have no author there.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from apiserver.client import Object, controller_of, is_finished, is_ready
from apiserver.client.conditions import describe_cause
from apiserver.diagnosis.authors import author_name, find_author
from apiserver.diagnosis.changes import ObjectChange
from apiserver.diagnosis.differences import differences
from apiserver.diagnosis.kinds import (
    KubeObject,
)
from apiserver.diagnosis.readiness import describe_pod_status
from apiserver.diagnosis.verdicts import name_of
from apiserver.objects import api
from apiserver.objects.kinds.core.pod_row import pod_status
from apiserver.objects.meta import find_field
from apiserver.objects.semantics.resource_claims import claim_devices
from apiserver.objects.semantics.services import SERVICE_NAME, is_endpoint_ready
from kvcluster.support.wording import and_more, pluralize

NODE_CONTROLLER = "Node controller"
SERVER_FIELDS = ("apiVersion", "kind", "metadata", "status")
"""The top-level fields that are not desired state. All others, such as `spec` or a ConfigMap's `data`, are."""


class Activity(NamedTuple):
    """One line of activity. `actor` is "" if unknown. `object` is in kubectl's form, such as "pod/web-0 -n shop"."""

    actor: str
    verb: str
    object: str
    detail: str = ""

    @property
    def actor_label(self) -> str:
        """The actor, or a placeholder if it is unknown."""
        return self.actor or "unknown client"

    def __str__(self) -> str:
        return " ".join(filter(None, (self.actor_label, *self[1:])))


def describe_change(change: ObjectChange) -> Activity | None:
    """Describes a change. Returns None if it is not worth showing."""
    kind = change.kind
    old = change.old
    new = change.new
    author = change.author
    name = name_of(change.object, kind)
    if new is None:
        return Activity(author, "deletes", name)
    if old is None:
        detail = describe_cause(new) if kind == "Event" else ""
        return Activity(author or _author_of(kind, new, "spec"), "creates", name, detail)
    if "deletionTimestamp" in new["metadata"] and "deletionTimestamp" not in old["metadata"]:
        return Activity(author, "terminates", name)
    activity = _DESCRIBERS.get(kind, _describe_nothing)(old, new)
    if activity is None and kind != "EndpointSlice":
        activity = _describe_fields(kind, old, new)
    return (
        None if activity is None else activity._replace(actor=author or activity.actor, object=activity.object or name)
    )


def _describe_nothing(old: Object, new: Object) -> Activity | None:
    return None


def _describe_pod(old: api.Pod, new: api.Pod) -> Activity | None:
    if new["spec"].get("nodeName") and not old["spec"].get("nodeName"):
        return Activity("kube-scheduler", "binds", "", f"to {new['spec']['nodeName']}")
    status = pod_status(new)
    if "deletionTimestamp" in new["metadata"] and is_finished(new) and not is_finished(old):
        return Activity(_author_of("Pod", new, "status.phase"), "stops", "")
    if pod_status(old) != status:
        detail = status + _exit_code(new) if status == "Error" else describe_pod_status(new, status)
        return Activity(_author_of("Pod", new, "status.phase"), "reports", "", detail)
    if is_ready(old) != is_ready(new):
        author = _author_of("Pod", new, "status.conditions")
        if author and not author.startswith("kubelet"):
            author = NODE_CONTROLLER  # the node controller updates the pods of unresponsive kubelets
        return Activity(author, "reports", "", "ready" if is_ready(new) else "not ready")
    return None


def _exit_code(pod: api.Pod) -> str:
    containers = pod["status"].get("containerStatuses") or ()
    terminations = ((container.get("state") or {}).get("terminated") or {} for container in containers)
    return next(
        (f", exit code {terminated['exitCode']}" for terminated in terminations if terminated.get("exitCode")), ""
    )


def _count_ready_endpoints(endpoint_slice: api.EndpointSlice) -> int:
    return sum(1 for endpoint in endpoint_slice.get("endpoints") or () if is_endpoint_ready(endpoint))


def _describe_endpoints(old: api.EndpointSlice, new: api.EndpointSlice) -> Activity | None:
    """Describes a change in the number of a Service's ready endpoints."""
    counts = [_count_ready_endpoints(old), _count_ready_endpoints(new)]
    service = (new["metadata"].get("labels") or {}).get(SERVICE_NAME)
    if counts[0] == counts[1] or not service:
        return None
    name = name_of({"metadata": {**new["metadata"], "name": service}}, "Service")
    return Activity("EndpointSlice controller", "routes", name, f"to {pluralize(counts[1], 'pod')}")


def _describe_load_balancer(old: api.Service, new: api.Service) -> Activity | None:
    """Describes a change in the addresses of a Service of type LoadBalancer."""
    before, after = _list_addresses(old), _list_addresses(new)
    if before == after:
        return None
    author = _author_of("Service", new, "status.loadBalancer") if after else ""
    return Activity(author, "opens" if after else "closes", "", f"at {', '.join(after or before)}")


def _list_addresses(service: api.Service) -> list[str]:
    load_balancer = (service.get("status") or {}).get("loadBalancer") or {}
    return [ingress.get("ip") or ingress.get("hostname") or "" for ingress in load_balancer.get("ingress") or ()]


def _describe_resource_claim(old: api.ResourceClaim, new: api.ResourceClaim) -> Activity | None:
    before, after = _devices(old), _devices(new)
    if before == after:
        return None
    author = _author_of("ResourceClaim", new, "status.allocation") if after else ""
    return Activity(author, "allocates" if after else "frees", "", ", ".join(after or before))


def _describe_node(old: api.Node, new: api.Node) -> Activity | None:
    if is_ready(old) == is_ready(new):
        return None
    if is_ready(new):
        return Activity(author_name("kubelet", "Node", new), "reports", "", "Ready")
    return Activity(NODE_CONTROLLER, "reports", "", "not Ready")


_DESCRIBERS: dict[str, Callable[[Any, Any], Activity | None]] = {
    "Pod": _describe_pod,
    "EndpointSlice": _describe_endpoints,
    "Service": _describe_load_balancer,
    "ResourceClaim": _describe_resource_claim,
    "Node": _describe_node,
}
"""The functions that describe changes of specific kinds. They leave `object` empty for the changed object itself."""


def _describe_fields(kind: str, old: Object, new: Object) -> Activity | None:
    paths = [*(field for field in {**old, **new} if field not in SERVER_FIELDS), "metadata.labels"]
    changes = [change for path in paths for change in differences(find_field(old, path), find_field(new, path), path)]
    if changes:
        first, *others = changes
        actor = "" if first.new is None else _author_of(kind, new, first.path)
        line = first.format(is_secret=kind == "Secret")
        return Activity(actor, "changes", "", f"{line}, {and_more(len(others))}" if others else line)
    counts = [(version.get("status") or {}).get("readyReplicas") or 0 for version in (old, new)]
    if counts[0] != counts[1] and controller_of(new) is None:  # the owner of a ReplicaSet counts the same pods
        return Activity(_author_of(kind, new, "status.readyReplicas"), "counts", "", pluralize(counts[1], "ready pod"))
    return None


def _devices(claim: api.ResourceClaim) -> list[str]:
    """Returns the devices allocated to a ResourceClaim, such as "node-0/gpu-1"."""
    return [f"{device['pool']}/{device['device']}" for device in claim_devices(claim)]


def _author_of(kind: str, obj: KubeObject, path: str) -> str:
    """Returns the author of a field according to managedFields; "" if unknown."""
    manager = find_author(obj, path).get("manager", "")
    return author_name(manager, kind, obj) if manager else ""
