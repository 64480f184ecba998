"""An index over a cluster's objects (by name, owner, label and Event) for readiness diagnosis."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import cache, cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

from apiserver.client import AnyObject, Object, controller_of, is_finished
from apiserver.diagnosis.kinds import (
    EVENT,
    PDB,
    POD,
    Kind,
    KubeObject,
    is_kind,
)
from apiserver.objects import api
from apiserver.objects.meta import LabelSelector, label_selector_of
from apiserver.objects.semantics.references import Reference

if TYPE_CHECKING:
    from apiserver.objects.kinds.resource import Resource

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
"""A workload creates only kinds that come later in this order."""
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
MAX_DESCENDANTS = 1000
"""The search for an owner's descendants stops here, so a cause among the further ones is missed.

Without a limit, a long chain of owners would take quadratic time.
"""
_RANKS = {kind: rank for rank, kind in enumerate(WORKLOADS)}


@cache
def builtin_kinds() -> Mapping[str, Resource]:
    """Returns the built-in resources by kind. Event, which two groups have, maps to one of them."""
    return {resource.kind: resource for resource in _list_builtin_resources()}


@cache
def builtin_groups() -> frozenset[str]:
    """Returns the API groups of the built-in resources."""
    return frozenset(resource.group for resource in _list_builtin_resources())


def _list_builtin_resources() -> Sequence[Resource]:
    from apiserver.objects.kinds.builtin import catalog  # noqa: PLC0415 - it loads every kind

    return catalog.resources()


def is_custom(obj: KubeObject) -> bool:
    """Whether the object is of a custom kind. That may have the name of a built-in kind, like Knative's Service."""
    return obj.get("apiVersion", "").rpartition("/")[0] not in builtin_groups()


def has_rules(kind: str, obj: KubeObject) -> bool:
    """Whether the object is of a kind in RESOURCES. Other kinds are evaluated by the API conventions."""
    return kind in RESOURCES and not is_custom(obj)


def has_readiness(group: str, kind: str) -> bool:
    """Whether the objects of a kind may have a status. A ConfigMap has none."""
    resource = builtin_kinds().get(kind)
    return group not in builtin_groups() or (resource is not None and resource.has_status)


class Targets(NamedTuple):
    """The objects that references may name, beyond those of RESOURCES. They are not diagnosed.

    Attributes:
        objects: The objects by kind. A missing kind is unknown. A Secret or ConfigMap may have a list of its `keys`,
            and a Secret its `type`.
        namespace: The only namespace that was listed; None if all were.
        references: The references that `objects` were read for. The target of a newer one may be newer, too.
    """

    objects: Mapping[str, Collection[KubeObject]] = frozendict()
    namespace: str | None = None
    references: frozenset[Reference] = frozenset()


NO_TARGETS = Targets()


class KnownObjects:
    """Indexes `objects`, which are keyed by kind as in RESOURCES, and `others`, which are of any other kind.

    A kind of RESOURCES that is missing from `objects` is unknown, not empty.
    """

    def __init__(
        self,
        objects: Mapping[str, Collection[KubeObject]],
        others: Sequence[KubeObject] = (),
        targets: Targets = NO_TARGETS,
    ) -> None:
        # The type of the objects depends on their key. `of_kind` and `find` restore it.
        self._objects: dict[str, Collection[Any]] = {**targets.objects, **objects}
        self._targets = targets
        self._others = others
        self._by_uid: dict[str, tuple[str, KubeObject]] = {}
        self._named: dict[tuple[str, str, str], Any] = {}
        self._owned: defaultdict[str, list[tuple[str, KubeObject]]] = defaultdict(list)
        self._labeled: defaultdict[tuple[str, str, str], list[api.Pod]] = defaultdict(list)
        self._events: defaultdict[str, dict[str, str]] = defaultdict(dict)
        for kind, obj in self:
            metadata = obj["metadata"]
            namespace = metadata.get("namespace", "")
            self._by_uid[metadata["uid"]] = kind, obj
            for owner in metadata.get("ownerReferences") or ():
                self._owned[owner["uid"]].append((kind, obj))
            if is_custom(obj):
                continue
            self._named[kind, namespace, metadata["name"]] = obj
            if is_kind(obj, kind, POD) and not is_finished(obj):
                for key, value in (metadata.get("labels") or {}).items():
                    self._labeled[namespace, key, value].append(obj)
        for kind, of_kind in targets.objects.items():
            for obj in of_kind:
                self._named[kind, obj["metadata"].get("namespace", ""), obj["metadata"]["name"]] = obj
        for event in sorted(
            self.of_kind(EVENT), key=lambda event: (time_of_event(event), event["metadata"].get("name", ""))
        ):
            reason = event.get("reason", "")
            if event.get("type") == "Warning" or reason in PVC_EVENTS:
                messages = self._events[event["involvedObject"].get("uid", "")]
                messages.pop(reason, None)  # moves the newest to the end
                messages[reason] = event.get("message", "").removeprefix(COMBINED)

    def __contains__(self, kind: str) -> bool:
        """Whether the objects of this kind are known."""
        return kind in self._objects

    def __iter__(self) -> Iterator[tuple[str, KubeObject]]:
        """Iterates over all objects except Events, with their kinds, in the order of RESOURCES and then the others."""
        yield from ((kind, obj) for kind in RESOURCES if kind != "Event" for obj in self._objects.get(kind, ()))
        yield from ((obj["kind"], obj) for obj in self._others)

    def covers(self, namespace: str) -> bool:
        """Whether the objects in this namespace are known."""
        return self._targets.namespace in (None, namespace)

    def has_resolved(self, reference: Reference) -> bool:
        """Whether the targets were read after this reference, so that a missing target really is missing."""
        return reference in self._targets.references

    def of_kind[ObjectT: AnyObject](self, kind: Kind[ObjectT]) -> Collection[ObjectT]:
        return self._objects.get(kind.name, ())

    def children(self, owner: KubeObject) -> list[tuple[str, KubeObject]]:
        """Returns the objects that a workload has created, with their kinds, oldest first."""
        uid = owner["metadata"]["uid"]
        created = [child for child in self.owned(owner) if self._find_creator(child[1]) == uid]
        return sorted(created, key=lambda child: order_by_age(child[1]))

    def is_managed(self, obj: KubeObject) -> bool:
        """Whether a known workload has created the object, so that the workload's status covers it."""
        return self._find_creator(obj) is not None

    def _find_creator(self, obj: KubeObject) -> str | None:
        """Returns the UID of the workload that controls a workload or pod. The order of WORKLOADS rules out cycles."""
        reference = controller_of(obj)
        if reference is None or reference["uid"] not in self._by_uid:
            return None
        owner_kind, owner = self._by_uid[reference["uid"]]
        kind, _ = self._by_uid.get(obj["metadata"]["uid"], ("", obj))
        is_below = owner_kind in _RANKS and _RANKS[owner_kind] < _RANKS.get(kind, 0)
        return reference["uid"] if is_below and not is_custom(owner) and not is_custom(obj) else None

    def owners(self, obj: KubeObject) -> list[KubeObject]:
        """Returns the known owners of an object, whether or not they are its controller."""
        uids = (reference["uid"] for reference in obj["metadata"].get("ownerReferences") or ())
        return [self._by_uid[uid][1] for uid in uids if uid in self._by_uid]

    def owned(self, owner: KubeObject) -> list[tuple[str, KubeObject]]:
        """Returns the objects that have an owner reference to `owner`, with their kinds."""
        return self._owned.get(owner["metadata"]["uid"], [])

    def descendants(self, owner: KubeObject) -> list[tuple[str, KubeObject]]:
        """Returns the nearest MAX_DESCENDANTS objects that `owner` owns directly or indirectly, with their kinds."""
        family, seen = [("", owner)], {owner["metadata"]["uid"]}
        for _, parent in family:  # the list grows
            for kind, obj in self.owned(parent):
                if len(family) > MAX_DESCENDANTS:
                    return family[1:]
                if obj["metadata"]["uid"] not in seen:
                    seen.add(obj["metadata"]["uid"])
                    family.append((kind, obj))
        return family[1:]

    def in_namespace(self, namespace: str) -> list[tuple[str, KubeObject]]:
        """Returns the objects in a namespace, with their kinds."""
        return self._by_namespace.get(namespace, [])

    @cached_property
    def _by_namespace(self) -> dict[str, list[tuple[str, KubeObject]]]:
        by_namespace = defaultdict(list)
        for kind, obj in self:
            by_namespace[obj["metadata"].get("namespace", "")].append((kind, obj))
        return by_namespace

    def pdb_names(self, pod: api.Pod) -> set[str]:
        """Returns the names of the PDBs that select a pod."""
        return self._pdb_names.get(pod["metadata"]["uid"], set())

    @cached_property
    def _pdb_names(self) -> dict[str, set[str]]:
        names_by_pod = defaultdict(set)
        for pdb in self.of_kind(PDB):
            for pod in self.select_pods(pdb["metadata"]["namespace"], label_selector_of(pdb["spec"].get("selector"))):
                names_by_pod[pod["metadata"]["uid"]].add(pdb["metadata"]["name"])
        return names_by_pod

    def warnings(self, obj: KubeObject) -> dict[str, str]:
        """Returns the messages of an object's warning Events by reason, newest last."""
        return self._events.get(obj["metadata"]["uid"], {})

    def find[ObjectT: AnyObject](self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        return self._named.get((kind.name, namespace, name))

    def last_event(self, obj: KubeObject) -> str:
        """Returns the message of an object's last warning Event; "" if there is none."""
        return next(reversed(self.warnings(obj).values()), "")

    def select_pods(self, namespace: str, selector: LabelSelector) -> list[api.Pod]:
        """Returns the pods in a namespace that match a selector and are not finished."""
        exact = [
            (key, *values) for key, operator, values in selector.requirements if operator == "In" and len(values) == 1
        ]
        pods = self.of_kind(POD) if not exact else self._labeled.get((namespace, *exact[0]), ())
        return [
            pod
            for pod in pods
            if pod["metadata"]["namespace"] == namespace
            and not is_finished(pod)
            and selector.matches(pod["metadata"].get("labels"))
        ]


def order_by_age(obj: KubeObject) -> tuple[str, str]:
    """A sort key for oldest first. It makes a diagnosis independent of the order in which objects were read."""
    return obj["metadata"].get("creationTimestamp", ""), obj["metadata"]["name"]


def time_of_event(event: api.Event | Object) -> str:
    """Returns an Event's time, truncated to seconds, because Events use two timestamp precisions."""
    series = event.get("series") or {}
    times = (series.get("lastObservedTime"), event.get("lastTimestamp"), event.get("eventTime"))
    return str(next(filter(None, times), event["metadata"].get("creationTimestamp", "")))[:19]
