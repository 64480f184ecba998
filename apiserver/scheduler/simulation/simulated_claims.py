"""ResourceClaims for the scheduler simulation, which has no API server or controllers."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import TYPE_CHECKING, cast

from apiserver.objects import api
from apiserver.objects.meta import Object
from apiserver.objects.semantics.resource_claims import claim_names, pod_claims, reservation
from apiserver.scheduler.cache.node_info import NodeInfo
from apiserver.scheduler.cache.pod_info import PodInfo
from apiserver.scheduler.dra.device_claims import allocation_of
from apiserver.scheduler.framework import CycleState
from apiserver.scheduler.plugins import DynamicResources
from apiserver.scheduler.simulation.offline import OfflineInformers

if TYPE_CHECKING:
    from apiserver.scheduler.dra.device_search import DeviceSearch


MAX_EXPLAINED = 100
"""The maximum number of nodes whose devices are explained for an unschedulable pod.

Each costs a search, and a sample is enough to find the frequent reasons.
"""
MAX_LINES = 3
"""The reasons shown for a pod. Rarer ones are omitted, so that the message stays readable."""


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


def allocate_claims(informers: OfflineInformers, state: CycleState, pod: PodInfo) -> list[str]:
    """Allocates the devices that DynamicResources reserved for the pod. Returns the devices, as "pool/device"."""
    search: DeviceSearch | None = state.get(DynamicResources.name)
    if search is None:
        return []
    decided = {claim["metadata"]["uid"]: claim for claim in search.decided}
    for claim in search.claims:
        current = informers.find(api.RESOURCE_CLAIMS, pod.key.namespace, claim["metadata"]["name"]) or claim
        status = decided.get(claim["metadata"]["uid"], current).get("status") or {}
        reserved_for = [*(status.get("reservedFor") or ()), reservation(pod.pod)]
        informers.write(api.RESOURCE_CLAIMS, {**claim, "status": {**status, "reservedFor": reserved_for}})
    allocations = map(
        allocation_of, {**{claim["metadata"]["uid"]: claim for claim in search.claims}, **decided}.values()
    )
    results = [
        result for allocation in allocations if allocation for result in allocation["devices"].get("results") or ()
    ]
    return [f"{result['pool']}/{result['device']}" for result in results]


def free_claims(informers: OfflineInformers, pod: PodInfo) -> None:
    """Deallocates the claims of a pod that is rescheduled."""
    for name in claim_names(pod.pod):
        claim = informers.find(api.RESOURCE_CLAIMS, pod.key.namespace, name)
        if claim is not None:
            informers.write(api.RESOURCE_CLAIMS, {**claim, "status": {}})


def explain_devices(state: CycleState, nodes: Iterable[NodeInfo]) -> list[str]:
    """Explains which devices are available to the pod's requests on the nodes, most frequent results first."""
    search: DeviceSearch | None = state.get(DynamicResources.name)
    nodes_by_line: dict[str, list[str]] = {}
    for node in islice(nodes, MAX_EXPLAINED) if search is not None else ():
        for line in search.explain(node) if search is not None else ():
            nodes_by_line.setdefault(line, []).append(node.name)
    most_frequent = sorted(nodes_by_line.items(), key=lambda line_nodes: -len(line_nodes[1]))[:MAX_LINES]
    return [f"{names[0] if len(names) == 1 else f'{len(names)} nodes'}: {line}" for line, names in most_frequent]
