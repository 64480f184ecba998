"""What ends the dormancy of each built-in component (dormancy.py). A component that is not listed starts at once.

A component is woken by the resources that can give it work, and not by all that it watches: the StatefulSet controller
watches pods, but has nothing to do until there is a StatefulSet. tests/apiserver/cluster/test_triggers.py
compares this table with the informers of each component, and checks that no other change gives it work.
"""

from __future__ import annotations

from typing import NamedTuple

import orjson

from apiserver.controllers import SIMULATED_VOLUMES
from apiserver.controllers.initial_objects import ROOT_CA
from apiserver.objects import api
from kvcluster.client import Event

SCHEDULER, NODES, CONTROLLERS = "scheduler", "nodes", "controllers"
GARBAGE_COLLECTOR = "garbage-collector-controller"
NODE_LIFECYCLE = "node-lifecycle-controller"
ROOT_CA_PUBLISHER = "root-ca-certificate-publisher-controller"
ROLE_AGGREGATION = "clusterrole-aggregation-controller"
SERVICE_ACCOUNTS = "serviceaccount-controller"
LOAD_BALANCERS = "service-lb-controller"


class Trigger(NamedTuple):
    """Requests or changes that wake a component.

    Attributes:
        resource: The resource, named as for an informer.
        containing: Only objects whose key or stored JSON contains these bytes count. A false match is harmless.
        is_read: Whether reads by clients count, because the component maintains or serves the objects.
    """

    resource: str
    containing: bytes = b""
    is_read: bool = False

    def matches(self, event: Event) -> bool:
        """Returns whether a change of one of the resource's objects counts. So does any that is not stored as JSON."""
        key, value = event.kv.key, event.kv.value
        return self.containing in key or self.containing in value or value[:1] not in (b"{", b"")


def _any(*resources: str) -> tuple[Trigger, ...]:
    return tuple(map(Trigger, resources))


_LEASES = "coordination.k8s.io/v1/leases"
_JOBS = "batch/v1/jobs"
_SLICES = "discovery.k8s.io/v1/endpointslices"
_CLAIMS = "resource.k8s.io/v1/resourceclaims"
_CSRS = _any("certificates.k8s.io/v1/certificatesigningrequests")
_VOLUMES = _any("persistentvolumeclaims", "persistentvolumes")
ADMISSION = _any(
    "admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings",
    "admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
    "admissionregistration.k8s.io/v1/validatingadmissionpolicybindings",
    "admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
)
"""With these, the nodes of a snapshot must register by requests, because the initial state skips admission."""

TRIGGERS: dict[str, tuple[Trigger, ...]] = {
    SCHEDULER: _any("pods"),
    NODES: (
        Trigger("pods"),
        Trigger("nodes", is_read=True),
        Trigger(_LEASES, is_read=True),
        Trigger("metrics.k8s.io/v1/nodes", is_read=True),
        Trigger("metrics.k8s.io/v1/pods", is_read=True),
        *ADMISSION,
    ),
    "deployment-controller": _any("apps/v1/deployments"),
    "replicaset-controller": _any("apps/v1/replicasets"),
    "replicationcontroller-controller": _any("replicationcontrollers"),
    "statefulset-controller": _any("apps/v1/statefulsets"),
    "daemonset-controller": _any("apps/v1/daemonsets"),
    "job-controller": (Trigger(_JOBS), Trigger("pods", b"batch.kubernetes.io/job-tracking")),
    "cronjob-controller": _any("batch/v1/cronjobs"),
    "ttl-after-finished-controller": _any(_JOBS),
    "horizontal-pod-autoscaler-controller": _any("autoscaling/v2/horizontalpodautoscalers"),
    "disruption-controller": _any("policy/v1/poddisruptionbudgets"),
    "resourcequota-controller": _any("resourcequotas"),
    "namespace-controller": (Trigger("namespaces", b'"deletionTimestamp"'),),
    SERVICE_ACCOUNTS: (Trigger("namespaces"), Trigger("serviceaccounts", b"/default")),
    "serviceaccount-token-controller": (Trigger("secrets", b"kubernetes.io/service-account-token"),),
    ROOT_CA_PUBLISHER: (Trigger("namespaces"), Trigger("configmaps", ROOT_CA.encode())),
    ROLE_AGGREGATION: _any(api.CLUSTER_ROLES),
    "certificatesigningrequest-approving-controller": _CSRS,
    "certificatesigningrequest-signing-controller": _CSRS,
    "certificatesigningrequest-cleaner-controller": _CSRS,
    "validatingadmissionpolicy-status-controller": _any("admissionregistration.k8s.io/v1/validatingadmissionpolicies"),
    "storage-version-migrator-controller": _any(api.STORAGE_VERSION_MIGRATIONS),
    "endpointslice-controller": _any("services", _SLICES),
    "endpointslice-mirroring-controller": _any("services", "endpoints", _SLICES),
    "endpoints-controller": _any("services", "endpoints"),
    "service-cidr-controller": _any("networking.k8s.io/v1/servicecidrs"),
    # The objects of an aggregated API are not in the store. Ownership below has the triggers of all other objects.
    GARBAGE_COLLECTOR: (Trigger("apiregistration.k8s.io/v1/apiservices", b'"service"'),),
    NODE_LIFECYCLE: _any("nodes", _LEASES),
    "taint-eviction-controller": _any("nodes"),
    "device-taint-eviction-controller": _any(
        _CLAIMS, "resource.k8s.io/v1/resourceslices", "resource.k8s.io/v1/devicetaintrules"
    ),
    "pod-garbage-collector-controller": _any("pods"),
    "persistentvolume-binder-controller": _VOLUMES,
    "persistentvolume-expander-controller": _any("persistentvolumeclaims"),
    "ephemeral-volume-controller": (Trigger("pods", b'"ephemeral"'),),
    "resourceclaim-controller": (
        Trigger(_CLAIMS),
        Trigger("pods", b'"resourceClaims"'),
        Trigger("pods", b'"extendedResourceClaimStatus"'),
    ),
    "persistentvolumeclaim-protection-controller": _any("persistentvolumeclaims"),
    "persistentvolume-protection-controller": _any("persistentvolumes"),
    "volumeattributesclass-protection-controller": _any("storage.k8s.io/v1/volumeattributesclasses"),
    SIMULATED_VOLUMES: _VOLUMES,
    LOAD_BALANCERS: (Trigger("services", b'"LoadBalancer"'), Trigger("services", b"load-balancer-cleanup")),
}

MAX_OWNERS = 10_000
"""The objects that `Ownership` remembers, in about 3 MB. A reference to a further one wakes the garbage collector."""
_UNCOLLECTED = (b"/registry/events/", b"/registry/ranges/", b"/registry/deferred/", b"/registry/touched")
"""The keys that the garbage collector does not watch: Events, the bitmap of node ports, and that of `bump_revision`."""


class Ownership:
    """The garbage collector's trigger. It watches every resource, but has no work while nothing is deleted.

    The exception is a reference to an owner that does not exist. An owner whose creation was not seen counts as such.
    """

    def __init__(self) -> None:
        self._owners: dict[str, tuple[str, str, str, str]] = {}  # by UID: apiVersion, kind, name and namespace

    def add_owner(self, uid: str, api_version: str, kind: str, name: str, namespace: str = "") -> None:
        if len(self._owners) < MAX_OWNERS:
            self._owners[uid] = api_version, kind, name, namespace

    def may_need_collection(self, event: Event) -> bool:
        """Returns whether a change may give the garbage collector work. Call it for every change, in their order."""
        if event.kv.key.startswith(_UNCOLLECTED):
            return False
        try:
            obj = orjson.loads(event.kv.value)
            metadata = obj["metadata"]
            namespace = metadata.get("namespace", "")
            self.add_owner(metadata["uid"], obj["apiVersion"], obj["kind"], metadata["name"], namespace)
            return "deletionTimestamp" in metadata or not all(
                self._exists(reference, namespace) for reference in metadata.get("ownerReferences") or ()
            )
        except ValueError, LookupError, TypeError, AttributeError:  # a deletion, or a value of another writer
            return True

    def _exists(self, reference: dict[str, str], namespace: str) -> bool:
        identity = reference["apiVersion"], reference["kind"], reference["name"]
        return self._owners.get(reference["uid"]) in ((*identity, namespace), (*identity, ""))
