"""Offline informers and ResourceClaims for the scheduler simulation, which has no API server or controllers."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import count, islice
from typing import TYPE_CHECKING, Any, cast

import apiserver.objects.kinds as kinds  # lazy package: a running scheduler does not need the kinds
from apiserver.client import Client, InformerFactory
from apiserver.objects import api
from apiserver.objects.meta import AnyObject, Object
from apiserver.objects.placement.resource_claims import claim_names, pod_claims, reservation
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.dra.device_claims import allocation_of
from apiserver.scheduler.framework import CycleState
from apiserver.scheduler.plugins import DynamicResources
from apiserver.scheduler.runtime.profile import SchedulingProfile

if TYPE_CHECKING:
    from apiserver.scheduler.dra.device_search import DeviceSearch


MAX_EXPLAINED = 100
"""The maximum number of nodes whose devices are explained for an unschedulable pod.

Each costs a search, and a sample is enough to find the frequent reasons.
"""
MAX_LINES = 3
"""The reasons shown for a pod. Rarer ones are omitted, so that the message stays readable."""


def fill_informers(profile: SchedulingProfile, objects: Iterable[AnyObject]) -> InformerFactory:
    """Calls the profile's `use` methods, and fills the informers with objects, which need apiVersion and kind.

    Objects that no plugin uses are ignored. `informer(resource).apply("MODIFIED", object)` changes an object later.
    """
    informers = InformerFactory(cast(Client, None))  # never run, so they need no server
    for _, use in profile.points["use"]:
        use(informers)
    by_resource: dict[tuple[str, ...], list[Any]] = {}
    for manifest in objects:
        by_resource.setdefault(_resource_of(manifest), []).append(manifest)
    for informer in informers:
        informer.replace(by_resource.get(informer.resource, []), "")
    return informers


def find_unread(objects: Iterable[Object], factories: Iterable[InformerFactory]) -> list[Object]:
    """Returns the objects that neither an informer nor `generate_claims` reads."""
    read: set[tuple[str, ...]] = {informer.resource for informers in factories for informer in informers}
    return [
        manifest
        for manifest in objects
        if _resource_of(manifest) not in read and manifest.get("kind") != "ResourceClaimTemplate"
    ]


def _resource_of(manifest: AnyObject) -> tuple[str, ...]:
    """Returns the group, version and plural of a built-in object, or ()."""
    group, _, version = manifest.get("apiVersion", "v1").rpartition("/")
    resource = kinds.catalog.find_kind(group, version, manifest.get("kind", ""))
    return () if resource is None else (group, version, resource.plural)


def generate_claims(pods: Iterable[api.Pod], others: Iterable[Object]) -> tuple[list[api.Pod], list[api.ResourceClaim]]:
    """Generates missing ResourceClaims from their templates. Returns the pods and the new claims.

    If `others` has no ResourceSlices, the pods' claims are dropped.
    """
    # The kind gives a user's manifest its type.
    templates = {
        _key(manifest): cast(api.ResourceClaimTemplate, manifest)
        for manifest in others
        if manifest.get("kind") == "ResourceClaimTemplate"
    }
    has_devices = any(manifest.get("kind") == "ResourceSlice" for manifest in others)
    pods_with_claims, claims = [], []
    for pod in pods:
        if not has_devices:
            pod = {**pod, "spec": pod["spec"].copy()}
            pod["spec"].pop("resourceClaims", None)
        generated: list[api.PodResourceClaimStatus] = []
        for wanted in pod_claims(pod):
            template = templates.get((pod["metadata"]["namespace"], wanted.template_name))
            if not wanted.claim_name and template is not None:
                claims.append(_claim_for(pod, wanted.name, template))
                generated.append({"name": wanted.name, "resourceClaimName": claims[-1]["metadata"]["name"]})
        if generated:
            status = pod.get("status") or {}
            statuses = [*(status.get("resourceClaimStatuses") or ()), *generated]
            pod = {**pod, "status": {**status, "resourceClaimStatuses": statuses}}
        pods_with_claims.append(pod)
    return pods_with_claims, claims


def _key(manifest: api.PartialObjectMetadata | Object) -> tuple[str, str]:
    return manifest["metadata"].get("namespace") or "default", manifest["metadata"]["name"]


def _claim_for(pod: api.Pod, name: str, template: api.ResourceClaimTemplate) -> api.ResourceClaim:
    metadata = pod["metadata"]
    owner: api.OwnerReference = {
        "apiVersion": "v1",
        "kind": "Pod",
        "name": metadata["name"],
        "uid": metadata["uid"],
        "controller": True,
    }
    named: api.ObjectMeta = {
        "namespace": metadata["namespace"],
        "name": f"{metadata['name']}-{name}",
        "uid": f"{metadata['uid']}-{name}",
    }
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaim",
        "metadata": {**named, "ownerReferences": [owner]},
        "spec": template["spec"]["spec"],
    }


class SimulatedClaims:
    """Updates ResourceClaims in the informer, as the scheduler and the controllers would."""

    def __init__(self, informers: InformerFactory) -> None:
        self._claims = informers.informer(api.RESOURCE_CLAIMS)
        self._versions = count(2**60)  # newer than those of a real cluster

    def bind(self, state: CycleState, pod: PodInfo) -> list[str]:
        """Allocates the devices that DynamicResources reserved for the pod. Returns the devices, as "pool/device"."""
        search: DeviceSearch | None = state.get(DynamicResources.name)
        if search is None:
            return []
        decided = {claim["metadata"]["uid"]: claim for claim in search.decided}
        for claim in search.claims:
            status = decided.get(claim["metadata"]["uid"], claim)["status"]
            self._write(claim, {**status, "reservedFor": [*(status.get("reservedFor") or ()), reservation(pod.pod)]})
        allocations = map(
            allocation_of, {**{claim["metadata"]["uid"]: claim for claim in search.claims}, **decided}.values()
        )
        results = [
            result for allocation in allocations if allocation for result in allocation["devices"].get("results") or ()
        ]
        return [f"{result['pool']}/{result['device']}" for result in results]

    def free(self, pod: PodInfo) -> None:
        """Deallocates the claims of a pod that is rescheduled."""
        for name in claim_names(pod.pod):
            claim = self._claims.get(name, pod.key.namespace)
            if claim is not None:
                self._write(claim, {})

    def _write(self, claim: api.ResourceClaim, status: api.ResourceClaimStatus) -> None:
        metadata: api.ObjectMeta = {**claim["metadata"], "resourceVersion": str(next(self._versions))}
        self._claims.apply("MODIFIED", {**claim, "metadata": metadata, "status": status})


def explain_devices(state: CycleState, nodes: Iterable[NodeInfo]) -> list[str]:
    """Explains which devices are available to the pod's requests on the nodes, most frequent results first."""
    search: DeviceSearch | None = state.get(DynamicResources.name)
    nodes_by_line: dict[str, list[str]] = {}
    for node in islice(nodes, MAX_EXPLAINED) if search is not None else ():
        for line in search.explain(node) if search is not None else ():
            nodes_by_line.setdefault(line, []).append(node.name)
    most_frequent = sorted(nodes_by_line.items(), key=lambda line_nodes: -len(line_nodes[1]))[:MAX_LINES]
    return [f"{names[0] if len(names) == 1 else f'{len(names)} nodes'}: {line}" for line, names in most_frequent]
