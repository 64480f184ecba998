"""The EndpointSlice controller: publishes the pod addresses of each Service with a selector, in slices of up to 100.

Pods are grouped by the port numbers that they serve (a named target port may differ between pods), and each group is
split in name order. A group keeps its slices when other groups are added or removed. Slices are deleted with their
Service, through owner references. Topology hints, from the Service's spec.trafficDistribution or from zone_hints.py,
indicate which clients an endpoint should serve. Dual stack is not implemented.

Upstream: pkg/controller/endpointslice and k8s.io/endpointslice/trafficdist.
"""

from __future__ import annotations

from functools import lru_cache

from apiserver.client import Client, Informer, Object, Objects, WorkQueue, is_deleting, key_of
from apiserver.controllers.controller import Controller, ControllerContext, delete_object
from apiserver.controllers.deployment.rollout import template_hash
from apiserver.controllers.service.backends import (
    Backend,
    BackendPort,
    TriggerTimes,
    address_family,
    annotate,
    find_backends,
    has_selector,
    services_of,
)
from apiserver.controllers.service.zone_hints import ZONE, ZoneHints, wants_zone_hints
from apiserver.controllers.workload.ownership import controller_reference
from apiserver.controllers.workload.pod_control import ignoring_namespace_termination
from apiserver.controllers.workload.pods import batch_period_s, watch_pod_changes
from apiserver.errors import StatusError
from apiserver.objects.meta import deep_copy
from apiserver.objects.placement.services import SERVICE_NAME, is_headless

SLICES = "discovery.k8s.io/v1/endpointslices"
MANAGED_BY = "endpointslice.kubernetes.io/managed-by"
MANAGER = "endpointslice-controller.k8s.io"
HEADLESS = "service.kubernetes.io/headless"

MAX_ENDPOINTS = 100
"""kube-controller-manager's --max-endpoints-per-slice. Further endpoints go into another slice."""
ENDPOINTS_SHARE = 0.2
"""The fraction of `batch_period_s` that applies here. It is small because routing depends on prompt updates.

With 10,000 pods, the delay is 0.2 s.
"""


class EndpointSliceController(Controller):
    """Maintains the EndpointSlices of Services. Queue keys are Services."""

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._recorder = context.recorder("endpoint-slice-controller")
        self._services = context.informers.informer("services")
        self._pods = context.informers.informer("pods")
        self._nodes = context.informers.informer("nodes")
        self._slices = context.informers.informer(SLICES)
        self._zone_hints = ZoneHints(self._nodes, self.queue, self._recorder)
        self._services.add_handler(on_change=self.enqueue)
        self._trigger_times = TriggerTimes(self._services)
        watch_pods(self._pods, self._services, self.queue)
        watch_slices(self._slices, MANAGER, self.queue, self._delays.endpoint_slice_batch_s)

    async def reconcile(self, key: str) -> None:
        service = self._services.store.find(key)
        if service is None or is_deleting(service) or not has_selector(service):
            self._zone_hints.forget(key)
            return
        backends = find_backends(service, self._pods)
        changed = self._trigger_times.take(service, backends)
        publishes_all = bool(service["spec"].get("publishNotReadyAddresses"))
        served = [backend for backend in backends if publishes_all or self._has_node(backend)]
        built = self._build(service, served)
        self._zone_hints.add(service, built)
        await replace_slices(self._client, self._slices, MANAGER, service, built, changed)
        if len(served) < len(backends):
            raise self._report_missing_nodes(service, [backend for backend in backends if not self._has_node(backend)])

    def _has_node(self, backend: Backend) -> bool:
        """Returns whether the pod's node exists. Otherwise the pod gets no traffic, and is deleted later."""
        return self._nodes.get(backend.pod["spec"].get("nodeName") or "") is not None

    def _report_missing_nodes(self, service: Object, orphaned: list[Backend]) -> StatusError:
        """Records an Event, and returns an error that requeues the Service, because a node may appear after its pods."""
        service_ref = f"Service {service['metadata']['namespace']}/{service['metadata']['name']}"
        skipped = [
            f"skipping Pod {pod['metadata']['name']} for {service_ref}: Node {pod['spec'].get('nodeName') or ''} Not Found"
            for pod in (backend.pod for backend in orphaned)
        ]
        reason = skipped[0] if len(skipped) == 1 else f"[{', '.join(skipped)}]"
        message = f"Error updating Endpoint Slices for {service_ref}: {reason}"
        self._recorder.event(service, "Warning", "FailedToUpdateEndpointSlices", message)
        return StatusError(404, "NotFound", reason)

    def _build(self, service: Object, backends: list[Backend]) -> Objects:
        """Builds at least one slice. An empty slice indicates that there are no endpoints."""
        groups: dict[tuple[BackendPort, ...], list[Backend]] = {}
        for backend in backends:
            groups.setdefault(backend.ports, []).append(backend)
        chunks: list[tuple[tuple[BackendPort, ...], list[Backend]]] = [
            (ports, group[start : start + MAX_ENDPOINTS])
            for ports, group in groups.items()
            for start in range(0, len(group), MAX_ENDPOINTS)
        ]
        chunks = chunks or [((), [])]
        return [self._build_one(service, ports, chunk) for ports, chunk in chunks]

    def _build_one(self, service: Object, ports: tuple[BackendPort, ...], backends: list[Backend]) -> Object:
        metadata = service["metadata"]
        labels = {**(metadata.get("labels") or {}), SERVICE_NAME: metadata["name"], MANAGED_BY: MANAGER}
        if is_headless(service["spec"]):
            labels[HEADLESS] = ""
        return {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"labels": labels, "ownerReferences": [controller_reference(service)]},
            "addressType": address_family(service),
            "endpoints": [self._endpoint(service, backend) for backend in backends],
            "ports": [build_port(port) for port in ports],
        }

    def _endpoint(self, service: Object, backend: Backend) -> Object:
        endpoint: Object = {
            "addresses": [backend.address],
            "conditions": {"ready": backend.ready, "serving": backend.serving, "terminating": backend.terminating},
            **backend.endpoint_fields(service),
        }
        node = self._nodes.get(endpoint.get("nodeName", ""))
        zone = (node["metadata"].get("labels") or {}).get(ZONE) if node is not None else None
        if zone:
            endpoint["zone"] = zone
        distribution = "" if wants_zone_hints(service) else service["spec"].get("trafficDistribution") or ""
        hints = _build_hints(distribution, endpoint)
        return {**endpoint, "hints": hints} if hints else endpoint


def _build_hints(distribution: str, endpoint: Object) -> Object:
    """Builds the topology hints for PreferSameZone, PreferClose (its old name) or PreferSameNode, if one is set."""
    hints: Object = {}
    if distribution and endpoint["conditions"]["ready"]:
        if "zone" in endpoint:
            hints["forZones"] = [{"name": endpoint["zone"]}]
        if distribution == "PreferSameNode" and "nodeName" in endpoint:
            hints["forNodes"] = [{"name": endpoint["nodeName"]}]
    return hints


def watch_slices(slices: Informer, manager: str, queue: WorkQueue[str], batch_s: float) -> None:
    """Registers handlers that enqueue the Service of each added, changed or deleted slice of this manager.

    An added slice may be surplus or outdated, if its create has failed and was applied later.
    """

    def changed(endpoint_slice: Object) -> None:
        labels = endpoint_slice["metadata"].get("labels") or {}
        if labels.get(MANAGED_BY) == manager and SERVICE_NAME in labels:
            queue.add_after(f"{endpoint_slice['metadata']['namespace']}/{labels[SERVICE_NAME]}", batch_s)

    slices.add_handler(on_change=changed, on_delete=changed)


async def replace_slices(
    client: Client,
    slices: Informer,
    manager: str,
    owner: Object,
    desired: Objects,
    trigger_time: dict[str, str] = {},  # noqa: B006 - never changed
) -> None:
    """Creates, updates and deletes slices, so that this manager's slices of the owner match `desired`.

    The slices in `desired` have no names. An existing slice with the same ports is preferred. Otherwise a surplus slice
    is reused, which saves a deletion and a creation. `trigger_time` is the annotation from `TriggerTimes`.
    """
    name, namespace, uid = (owner["metadata"][field] for field in ("name", "namespace", "uid"))
    owned = slices.owned_by(uid)
    managed = [
        endpoint_slice
        for endpoint_slice in owned
        if (endpoint_slice["metadata"].get("labels") or {}).get(MANAGED_BY) == manager
    ]
    names = {_name(name, uid, index): index for index in range(len(managed) + len(desired))}
    left = sorted(managed, key=lambda endpoint_slice: names.pop(endpoint_slice["metadata"]["name"], len(managed)))
    free = iter(names)
    kept = [_pop_matching(left, built, "addressType", "ports") for built in desired]
    with ignoring_namespace_termination():
        for built, current in zip(desired, kept, strict=True):
            current = current or _pop_matching(left, built, "addressType")
            if current is None:
                built["metadata"] |= {"name": next(free), "generateName": f"{name}-", "namespace": namespace}
            await _write(client, current, built, trigger_time)
    for current in left:
        await delete_object(client, SLICES, current)


@lru_cache(maxsize=1024)  # each reconcile needs the names of all slices of its Service
def _name(owner_name: str, owner_uid: str, index: int) -> str:
    """Returns a deterministic name, so that a retry never creates a slice twice."""
    return f"{owner_name}-{template_hash({'uid': owner_uid, 'slice': index})[-5:]}"


def _pop_matching(slices: Objects, built: Object, *fields: str) -> Object | None:
    """Removes and returns the first slice that has the same values as `built` in these fields."""
    for index, endpoint_slice in enumerate(slices):
        if all((endpoint_slice.get(field) or []) == built[field] for field in fields):
            return slices.pop(index)
    return None


async def _write(client: Client, current: Object | None, built: Object, trigger_time: dict[str, str]) -> None:
    if current is None:
        annotate(built, trigger_time)
        try:
            await client.create(SLICES, built)
        except StatusError as error:
            if error.reason != "AlreadyExists":
                raise
            metadata = built["metadata"]
            await _write(client, await client.get(SLICES, metadata["name"], metadata["namespace"]), built, trigger_time)
        return
    updated = deep_copy(current)
    for field in ("endpoints", "ports"):
        if built[field] or current.get(field):  # empty and absent are the same
            updated[field] = built[field]
    for field in ("labels", "annotations", "ownerReferences"):
        if field in built["metadata"]:
            updated["metadata"][field] = built["metadata"][field]
    if updated != current:
        annotate(updated, trigger_time)
        await client.update(SLICES, updated)


def watch_pods(pods: Informer, services: Informer, queue: WorkQueue[str]) -> None:
    """Registers handlers that enqueue the Services that a changed pod matches, or matched before."""

    def changed(pod: Object) -> None:
        for service in services_of(pod, services):
            # A reconcile visits all pods, so changes are batched for longer if there are many.
            queue.add_after(key_of(service), batch_period_s(len(pods.store)) * ENDPOINTS_SHARE)

    watch_pod_changes(pods, services, changed)


def build_port(port: BackendPort) -> Object:
    name, number, protocol, app_protocol = port
    optional = {"appProtocol": app_protocol} if app_protocol else {}
    return {"name": name, "port": number, "protocol": protocol, **optional}
