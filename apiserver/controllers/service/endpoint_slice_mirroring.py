"""The EndpointSlice mirroring controller: mirrors custom Endpoints to EndpointSlices, which proxies read.

Users write Endpoints for Services without a selector, such as a database outside the cluster. There is one slice for each address
family and each set of ports.

Upstream: pkg/controller/endpointslicemirroring.
"""

from __future__ import annotations

from collections.abc import Hashable

from apiserver.client import is_deleting
from apiserver.controllers.controller import Controller, ControllerContext
from apiserver.controllers.service.backends import has_selector
from apiserver.controllers.service.managed_slices import MANAGED_BY, ManagedSlices
from apiserver.controllers.service.slice_plan import group_key
from apiserver.controllers.workload.ownership import controller_reference
from apiserver.objects import api
from apiserver.objects.placement.services import SERVICE_NAME

MANAGER = "endpointslicemirroring-controller.k8s.io"
SKIP = "endpointslice.kubernetes.io/skip-mirror"
LEADER = "control-plane.alpha.kubernetes.io/leader"
"""The annotation of Endpoints that serve as a legacy leader election lock. These are not mirrored."""
NOT_COPIED = ("endpoints.kubernetes.io/last-change-trigger-time", "kubectl.kubernetes.io/last-applied-configuration")
MAX_ADDRESSES = 1000
"""The maximum number of mirrored addresses per subset. An Event reports any excess.

Upstream: --mirroring-max-endpoints-per-subset.
"""


class EndpointSliceMirroringController(Controller):
    """Mirrors Endpoints. Queue keys are Services, whose Endpoints have the same names.

    Slices are deleted with their Endpoints, through owner references.
    """

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._recorder = context.recorder("endpoint-slice-mirroring-controller")
        self._endpoints = context.informers.informer(api.ENDPOINTS)
        self._services = context.informers.informer(api.SERVICES)
        self._slices = ManagedSlices(context, self.queue, MANAGER, MAX_ADDRESSES)
        for informer in (self._endpoints, self._services):
            informer.add_handler(on_change=self.enqueue, on_delete=self.enqueue)

    async def reconcile(self, key: str) -> None:
        endpoints = self._endpoints.store.find(key)
        if endpoints is None or is_deleting(endpoints):
            self._slices.forget(key)
            return
        existing = await self._slices.read(endpoints)
        service = self._services.store.find(key)
        is_wanted = service is not None and not has_selector(service) and _is_mirrored(endpoints)
        groups = self._build_groups(endpoints) if is_wanted else []
        await self._slices.write(endpoints, existing, groups, trigger_time={})

    def _build_groups(self, endpoints: api.Endpoints) -> list[api.EndpointSlice]:
        groups: dict[Hashable, api.EndpointSlice] = {}
        skipped = 0
        for subset in endpoints.get("subsets") or ():
            ports: list[api.DiscoveryV1EndpointPort] = [
                {**port, "name": port.get("name") or ""} for port in subset.get("ports") or ()
            ]
            ready, not_ready = subset.get("addresses") or [], subset.get("notReadyAddresses") or []
            mirrored = [
                _endpoint(address, is_ready=index < len(ready)) for index, address in enumerate([*ready, *not_ready])
            ]
            skipped += len(mirrored[MAX_ADDRESSES:])
            for endpoint in mirrored[:MAX_ADDRESSES]:
                family = "IPv6" if ":" in endpoint["addresses"][0] else "IPv4"
                empty: api.EndpointSlice = {"addressType": family, "ports": ports, "endpoints": []}
                group = groups.setdefault(group_key(empty), empty)
                if len(group["endpoints"]) < MAX_ADDRESSES:  # as upstream, subsets with equal ports share one slice
                    group["endpoints"].append(endpoint)
        if skipped:
            limit = f"A max of {MAX_ADDRESSES} addresses can be mirrored to EndpointSlices per Endpoints subset."
            message = f"{limit} {skipped} addresses were skipped"
            self._recorder.event(endpoints, "Warning", "TooManyAddressesToMirror", message)
        return [{"metadata": _metadata(endpoints), **group} for group in groups.values()]


def _is_mirrored(endpoints: api.Endpoints) -> bool:
    metadata = endpoints["metadata"]
    return (metadata.get("labels") or {}).get(SKIP) != "true" and LEADER not in (metadata.get("annotations") or {})


def _metadata(endpoints: api.Endpoints) -> api.ObjectMeta:
    metadata = endpoints["metadata"]
    annotations = {key: value for key, value in (metadata.get("annotations") or {}).items() if key not in NOT_COPIED}
    return {
        "labels": {**(metadata.get("labels") or {}), SERVICE_NAME: metadata["name"], MANAGED_BY: MANAGER},
        "annotations": annotations,
        "ownerReferences": [controller_reference(endpoints)],
    }


def _endpoint(address: api.EndpointAddress, *, is_ready: bool) -> api.Endpoint:
    endpoint: api.Endpoint = {"addresses": [address["ip"]], "conditions": {"ready": is_ready}}
    if address.get("hostname"):
        endpoint["hostname"] = address["hostname"]
    if address.get("nodeName"):
        endpoint["nodeName"] = address["nodeName"]
    if address.get("targetRef"):
        endpoint["targetRef"] = address["targetRef"]
    return endpoint
