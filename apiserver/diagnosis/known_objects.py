"""An index over a cluster's objects (by name, owner, label and Event) for readiness diagnosis."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping

from apiserver.client import Object, controller_of, is_finished
from apiserver.objects.meta import LabelSelector

WORKLOADS = {
    "Deployment": "apps/v1/deployments",
    "StatefulSet": "apps/v1/statefulsets",
    "DaemonSet": "apps/v1/daemonsets",
    "ReplicaSet": "apps/v1/replicasets",
    "ReplicationController": "replicationcontrollers",
    "CronJob": "batch/v1/cronjobs",
    "Job": "batch/v1/jobs",
    "Pod": "pods",
}
RESOURCES = {
    "Node": "nodes",
    **WORKLOADS,
    "PersistentVolumeClaim": "persistentvolumeclaims",
    "Service": "services",
    "Ingress": "networking.k8s.io/v1/ingresses",
    "HorizontalPodAutoscaler": "autoscaling/v2/horizontalpodautoscalers",
    "PodDisruptionBudget": "policy/v1/poddisruptionbudgets",
    "Event": "events",
}
"""The resources to list, by kind. If several objects share a problem, the first in this order is reported."""
COMBINED = "(combined from similar events): "
PVC_EVENTS = ("FailedBinding", "ExternalProvisioning")
"""The reasons of non-warning Events that explain why a PVC is pending."""


class KnownObjects:
    """Indexes `objects`, which are keyed by kind as in RESOURCES. A missing kind is unknown, not empty."""

    def __init__(self, objects: Mapping[str, Collection[Object]]) -> None:
        self._objects = objects
        self._named: dict[tuple[str, str, str], Object] = {}
        self._children: defaultdict[str, list[tuple[str, Object]]] = defaultdict(list)
        self._labelled: defaultdict[tuple[str, str, str], list[Object]] = defaultdict(list)
        self._events: defaultdict[str, dict[str, str]] = defaultdict(dict)
        for kind, obj in self:
            metadata = obj["metadata"]
            namespace = metadata.get("namespace", "")
            self._named[kind, namespace, metadata["name"]] = obj
            owner = controller_of(obj)
            if owner is not None:
                self._children[owner["uid"]].append((kind, obj))
            if kind == "Pod" and not is_finished(obj):
                for key, value in (metadata.get("labels") or {}).items():
                    self._labelled[namespace, key, value].append(obj)
        for event in sorted(objects.get("Event", ()), key=time_of_event):
            reason = event.get("reason", "")
            if event.get("type") == "Warning" or reason in PVC_EVENTS:
                found = self._events[event["involvedObject"].get("uid", "")]
                found.pop(reason, None)  # moves the newest to the end
                found[reason] = event.get("message", "").removeprefix(COMBINED)

    def __contains__(self, kind: str) -> bool:
        """Whether the objects of this kind are known."""
        return kind in self._objects

    def __iter__(self) -> Iterator[tuple[str, Object]]:
        """Iterates over all objects except Events, with their kinds, in the order of RESOURCES."""
        return ((kind, obj) for kind in RESOURCES if kind != "Event" for obj in self.of_kind(kind))

    def of_kind(self, kind: str) -> Collection[Object]:
        return self._objects.get(kind, ())

    def children(self, owner: Object) -> list[tuple[str, Object]]:
        """Returns the objects whose controller is `owner`, with their kinds."""
        return self._children.get(owner["metadata"]["uid"], [])

    def warnings(self, obj: Object) -> dict[str, str]:
        """Returns the messages of an object's warning Events by reason, newest last."""
        return self._events.get(obj["metadata"]["uid"], {})

    def find(self, kind: str, namespace: str, name: str) -> Object | None:
        return self._named.get((kind, namespace, name))

    def last_event(self, obj: Object) -> str:
        """Returns the message of an object's last warning Event; "" if there is none."""
        return next(reversed(self.warnings(obj).values()), "")

    def select_pods(self, namespace: str, selector: LabelSelector) -> list[Object]:
        """Returns the pods in a namespace that match a selector and are not finished."""
        exact = [
            (key, *values) for key, operator, values in selector.requirements if operator == "In" and len(values) == 1
        ]
        pods = self.of_kind("Pod") if not exact else self._labelled.get((namespace, *exact[0]), ())
        return [
            pod for pod in pods
            if pod["metadata"]["namespace"] == namespace
            and not is_finished(pod)
            and selector.matches(pod["metadata"].get("labels"))
        ]  # fmt: skip


def time_of_event(event: Object) -> str:
    """Returns an Event's time, truncated to seconds, because Events use two timestamp precisions."""
    series = event.get("series") or {}
    times = (series.get("lastObservedTime"), event.get("lastTimestamp"), event.get("eventTime"))
    return str(next(filter(None, times), event["metadata"].get("creationTimestamp", "")))[:19]
