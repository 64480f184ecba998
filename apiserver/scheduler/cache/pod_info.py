"""PodInfo: the fields of a pod that the scheduler uses, parsed once.

Upstream: PodInfo in pkg/scheduler/framework.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from apiserver.client import controller_of, is_deleting, is_finished
from apiserver.objects import api
from apiserver.objects.meta import Object, label_selector_of
from apiserver.objects.semantics.port_conflicts import host_ports
from apiserver.objects.semantics.resizing import reserved_requests
from apiserver.objects.semantics.resources import Resources, resource_list_of
from apiserver.objects.semantics.volumes import pvc_name_of
from apiserver.scheduler.cache.affinity_terms import AffinityTerm, affinity_terms


class PodKey(NamedTuple):
    """Identifies a pod. A pod that is recreated under the same name has another UID."""

    namespace: str
    name: str
    uid: str


def key_of(pod: api.Pod) -> PodKey:
    metadata = pod["metadata"]
    return PodKey(metadata.get("namespace") or "", metadata["name"], metadata.get("uid") or "")


def scheduler_of(pod: api.Pod) -> str:
    """Returns the pod's scheduler name, which selects a profile. It never changes."""
    return (pod.get("spec") or {}).get("schedulerName") or "default-scheduler"


def nomination_of(pod: api.Pod) -> str:
    """Returns the pod's `status.nominatedNodeName`, or ""."""
    return (pod.get("status") or {}).get("nominatedNodeName") or ""


NON_ZERO_REQUESTS = {"cpu": 100, "memory": 200 * 1024 * 1024}
"""The default requests used to score a container without requests, as in Kubernetes, so that such pods are spread too."""


def _default_requests(spec: api.PodSpec, requests: Mapping[str, int]) -> dict[str, int]:
    """Returns the default requests for the containers of a pod. Upstream: getNonMissingContainerRequests.

    In a pod with pod-level requests, a default applies only if neither the pod nor any container requests the resource.
    """
    if not (spec.get("resources") or {}).get("requests"):
        return NON_ZERO_REQUESTS
    return {name: amount for name, amount in NON_ZERO_REQUESTS.items() if name not in requests}


def _scored_requests(pod: api.Pod, spec: api.PodSpec, requests: Resources) -> Resources:
    """Returns the requests for scoring. They are the object `requests` itself unless a default applies."""
    # A pod of a later generation may be resized, and then its status has requests too.
    if pod["metadata"].get("generation") in (None, 1):
        containers: list[api.Container] = [*(spec.get("containers") or ()), *(spec.get("initContainers") or ())]
        if all(resource_list_of(container, "requests").keys() >= NON_ZERO_REQUESTS.keys() for container in containers):
            return requests
    scored = reserved_requests(pod, _default_requests(spec, requests))
    return requests if scored == requests else scored


def _selected_labels(spec: api.PodSpec, terms: tuple[AffinityTerm, ...]) -> tuple[str, ...]:
    """Returns the pod label keys that the pod's affinity terms and spread constraints select by."""
    keys: dict[str, None] = {}
    selectors = [term.selector for term in terms]
    for constraint in spec.get("topologySpreadConstraints") or ():
        selectors.append(label_selector_of(constraint.get("labelSelector")))
        keys.update(dict.fromkeys(constraint.get("matchLabelKeys") or ()))
    for selector in selectors:
        keys.update(dict.fromkeys(requirement.key for requirement in selector.requirements))
    return tuple(keys)


def _claims(name: str, spec: api.PodSpec) -> tuple[str, ...]:
    """Returns the names of a pod's PVCs, including those of ephemeral volumes."""
    return tuple(filter(None, (pvc_name_of(volume, name) for volume in spec.get("volumes") or ())))


class PodInfo:
    """A pod with the fields that scheduling uses, parsed once. Plugins must not modify it.

    Attributes:
        pod: The Pod object.
        key: Its namespace, name and UID.
        labels: Its labels.
        spec: Its `spec`.
        priority: Its priority, or 0.
        scheduler_name: The profile that schedules it.
        node_name: Its node, or "".
        requests: The resources that it requests, by name: CPU in millicores, memory in bytes, others in whole units.
        scored: The requests for scoring, with defaults for containers without requests.
        tolerations: Its `spec.tolerations`.
        host_ports: The ports that it uses on its node.
        claims: The names of its PersistentVolumeClaims.
        owner: The UID of its controller, or "".
        owner_kind: The kind of its controller, or "".
        gates: Its `spec.schedulingGates`.
        is_terminating: Whether it is being deleted.
        terms: The terms of its affinity and anti-affinity to other pods.
        selects: The label keys by which it selects other pods.
    """

    __slots__ = (
        "pod",
        "key",
        "labels",
        "spec",
        "priority",
        "scheduler_name",
        "node_name",
        "requests",
        "scored",
        "tolerations",
        "host_ports",
        "claims",
        "owner",
        "owner_kind",
        "gates",
        "is_terminating",
        "terms",
        "selects",
    )

    def __init__(self, pod: api.Pod | Object, equal: PodInfo | None = None) -> None:
        # `equal` is the same pod with another node. Its parsed fields are reused.
        self.pod: api.Pod = pod  # type: ignore[assignment]  # a user's dict gets its type here; `cast` would cost a call
        metadata, spec = self.pod["metadata"], self.pod.get("spec") or {}
        self.spec: api.PodSpec = spec
        self.node_name: str = spec.get("nodeName") or ""
        if equal is None:
            self.key = key_of(self.pod)
            self.labels: dict[str, str] = metadata.get("labels") or {}
            self.priority: int = spec.get("priority") or 0
            self.scheduler_name: str = scheduler_of(self.pod)
            self.requests = reserved_requests(pod)
            self.scored = _scored_requests(self.pod, spec, self.requests)
            self.tolerations: list[api.Toleration] = spec.get("tolerations") or []
            self.host_ports = host_ports(spec)
            self.claims = _claims(self.key.name, spec)
            self.gates: list[api.PodSchedulingGate] = spec.get("schedulingGates") or []
            self.is_terminating = is_deleting(pod)  # untyped, because YAML makes a datetime of an unquoted timestamp
            owner = controller_of(pod) or {}
            self.owner: str = owner.get("uid", "")
            self.owner_kind: str = owner.get("kind", "")
            affinity = spec.get("affinity") or {}
            has_terms = "podAffinity" in affinity or "podAntiAffinity" in affinity
            self.terms = affinity_terms(affinity, self.key.namespace) if has_terms else ()
            self.selects = (
                _selected_labels(spec, self.terms) if self.terms or "topologySpreadConstraints" in spec else ()
            )
            return
        self.key = equal.key
        self.labels = equal.labels
        self.priority = equal.priority
        self.scheduler_name = equal.scheduler_name
        self.requests = equal.requests
        self.scored = equal.scored
        self.tolerations = equal.tolerations
        self.host_ports = equal.host_ports
        self.claims = equal.claims
        self.gates, self.is_terminating = equal.gates, equal.is_terminating
        self.owner, self.owner_kind = equal.owner, equal.owner_kind
        self.terms, self.selects = equal.terms, equal.selects

    def on_node(self, node_name: str, labels: Mapping[str, str] = frozendict()) -> PodInfo:
        """Returns the same pod on this node, with the `labels` that it gets there."""
        clone = PodInfo({**self.pod, "spec": {**self.spec, "nodeName": node_name}}, self)
        clone.labels = {**self.labels, **labels}
        return clone

    def without_node(self) -> PodInfo:
        """Returns a copy of the pod without `spec.nodeName`."""
        spec = self.spec.copy()
        if "nodeName" in spec:
            del spec["nodeName"]
        return PodInfo({**self.pod, "spec": spec}, self)

    def refresh(self, pod: api.Pod) -> bool:
        """Stores a new version of the pod if no field that plugins use has changed. Otherwise returns False."""
        metadata = pod["metadata"]
        same = self.spec == pod.get("spec") and self.labels == (metadata.get("labels") or {})
        same = same and self.pod["metadata"].get("ownerReferences") == metadata.get("ownerReferences")
        if not same or self.is_terminating != bool(metadata.get("deletionTimestamp")) or is_finished(pod):
            return False
        if metadata.get("generation", 1) > 1 and reserved_requests(pod) != self.requests:  # a resize is in progress
            return False
        self.pod = pod
        # the values are equal, but this frees the old pod object
        self.spec, self.labels = pod["spec"], metadata.get("labels") or {}
        return True

    @property
    def name(self) -> str:
        """The pod's "namespace/name", for messages."""
        return f"{self.key.namespace}/{self.key.name}"

    @property
    def start_time(self) -> str:
        """The pod's `status.startTime`. For a pod that has not started, a string that sorts after any time."""
        return (self.pod.get("status") or {}).get("startTime") or "9999"

    @property
    def is_finished(self) -> bool:
        """Whether the phase of the pod is Succeeded or Failed."""
        return is_finished(self.pod)
