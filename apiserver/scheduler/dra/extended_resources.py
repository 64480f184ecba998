"""Builds the ResourceClaim for extended resources that a DeviceClass provides, such as `nvidia.com/gpu: 2`.

Each container gets its own request. An init container reuses the devices of the containers that start after it exits.
Any further devices are requested once for all init containers, because these run sequentially.

Upstream: pkg/scheduler/framework/plugins/dynamicresources, as specified in KEP-5004.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from apiserver.objects import api
from apiserver.objects.meta import int_value
from apiserver.objects.semantics.resource_claims import EXTENDED_RESOURCE_CLAIM
from apiserver.scheduler.cache.pod_info import PodInfo


class PodContainer(NamedTuple):
    """A container and its position, init containers first. `is_short_lived` is set for init containers other than sidecars."""

    position: int
    body: api.Container
    is_short_lived: bool

    def amounts(self) -> dict[str, str]:
        return (self.body.get("resources") or {}).get("requests") or {}


class ExtendedRequests(NamedTuple):
    """The claim's requests, and the `requestMappings` for the pod's `status.extendedResourceClaimStatus`."""

    requests: list[api.DeviceRequest]
    mappings: list[api.ContainerExtendedResourceRequest]


def extended_requests(pod: PodInfo, classes: Mapping[str, str]) -> ExtendedRequests:
    """Builds the requests for the resources in `classes`, which maps each to its DeviceClass."""
    inits, mains = pod.spec.get("initContainers") or [], pod.spec["containers"]
    containers = [
        PodContainer(index, body, index < len(inits) and body.get("restartPolicy") != "Always")
        for index, body in enumerate([*inits, *mains])
    ]
    combined = ExtendedRequests([], [])
    for resource in sorted(classes):
        of_resource = _requests_for(resource, classes[resource], containers)
        combined.requests.extend(of_resource.requests)
        combined.mappings.extend(of_resource.mappings)
    combined.requests.sort(key=lambda request: request["name"])
    return combined


def _requests_for(resource: str, class_name: str, containers: Iterable[PodContainer]) -> ExtendedRequests:
    wanted = [(container, int_value(container.amounts().get(resource) or 0)) for container in containers]
    long_running = {
        container.position: _request(container, resource, class_name, count)
        for container, count in wanted
        if count and not container.is_short_lived
    }
    mappings = [
        _mapping(container, resource, long_running[container.position]["name"])
        for container, _ in wanted
        if container.position in long_running
    ]
    largest: api.DeviceRequest | None = None
    users = []
    for container, count in wanted:
        if not container.is_short_lived or not count:
            continue
        for index, request in long_running.items():
            if index > container.position and count > 0:
                mappings.append(_mapping(container, resource, request["name"]))
                count -= request["exactly"]["count"]
        if count > 0:
            users.append(container)
            if largest is None or count > largest["exactly"]["count"]:
                largest = _request(container, resource, class_name, count)
    if largest is None:
        return ExtendedRequests([*long_running.values()], mappings)
    return ExtendedRequests(
        [largest, *long_running.values()],
        [*mappings, *(_mapping(container, resource, largest["name"]) for container in users)],
    )


def _request(container: PodContainer, resource: str, class_name: str, count: int) -> api.DeviceRequest:
    name = f"container-{container.position}-request-{sorted(container.amounts()).index(resource)}"
    return {"name": name, "exactly": {"deviceClassName": class_name, "allocationMode": "ExactCount", "count": count}}


def _mapping(container: PodContainer, resource: str, request_name: str) -> api.ContainerExtendedResourceRequest:
    return {"containerName": container.body["name"], "resourceName": resource, "requestName": request_name}


def extended_claim(pod: PodInfo, requests: list[api.DeviceRequest]) -> api.ResourceClaim:
    """Builds the ResourceClaim to create. The server generates its name."""
    owner: api.OwnerReference = {
        "apiVersion": "v1",
        "kind": "Pod",
        "name": pod.key.name,
        "uid": pod.key.uid,
        "controller": True,
    }
    metadata: api.ObjectMeta = {
        "namespace": pod.key.namespace,
        "generateName": f"{pod.key.name}-extended-resources-",
        "annotations": {EXTENDED_RESOURCE_CLAIM: "true"},
        "ownerReferences": [owner],
    }
    return {"metadata": metadata, "spec": {"devices": {"requests": requests}}}
