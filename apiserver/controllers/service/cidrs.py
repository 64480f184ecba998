"""The ServiceCIDR controller: marks a ServiceCIDR as ready, and keeps it with a finalizer while its addresses are in use.

IPAddresses are watched only after the first deletion of a ServiceCIDR, which in most clusters never happens.

Upstream: pkg/controller/servicecidrs.
"""

from __future__ import annotations

from functools import cached_property
from ipaddress import ip_address

from apiserver.client import Informer, find_condition, is_deleting, key_of
from apiserver.controllers.controller import ControllerContext, ObjectController, set_finalizer
from apiserver.objects import api
from apiserver.objects.meta import format_time, parse_time
from apiserver.objects.semantics.services import (
    IP_ALLOCATOR,
    IP_MANAGED_BY,
    SERVICE_CIDR_FINALIZER,
    is_assignable,
    networks_of,
)

DELETION_GRACE_S = 5.0
"""The time for which a deleted ServiceCIDR is kept, so that all API servers stop allocating from it.

It must outlast the lag of their caches. Upstream's deletionGracePeriod is 10 s.
"""
_READY: api.Condition = {"type": "Ready", "status": "True", "reason": "", "message": "Kubernetes Service CIDR is ready"}
_TERMINATING: api.Condition = {
    "type": "Ready",
    "status": "False",
    "reason": "Terminating",
    "message": "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR",
}


class ServiceCidrController(ObjectController[api.ServiceCIDR]):
    resource = api.SERVICE_CIDRS
    workers = 1

    def __init__(self, context: ControllerContext) -> None:
        super().__init__(context)
        self._informers = context.informers
        # a new ServiceCIDR may cover the addresses of terminating ones
        self._objects.add_handler(on_add=self._enqueue_terminating)

    @cached_property
    def _addresses(self) -> Informer[api.IPAddress]:
        selector = f"{IP_MANAGED_BY}={IP_ALLOCATOR}"
        informer = self._informers.informer(api.IP_ADDRESSES, label_selector=selector)
        informer.add_handler(on_add=self._enqueue_terminating, on_delete=self._enqueue_terminating)
        return informer

    def _enqueue_terminating(self, _: api.PartialObjectMetadata) -> None:
        for cidr in filter(is_deleting, self._objects.list()):
            self.enqueue(cidr)

    async def reconcile_object(self, key: str, cidr: api.ServiceCIDR) -> None:
        if not is_deleting(cidr):
            await set_finalizer(self._client, self.resource, cidr, SERVICE_CIDR_FINALIZER, present=True)
            await self._set_condition(cidr, _READY)
            return
        await self._addresses.synced()
        remaining_s = parse_time(cidr["metadata"]["deletionTimestamp"]) + DELETION_GRACE_S - self._clock.now_s()
        if self._is_needed(cidr):
            await self._set_condition(cidr, _TERMINATING)
        elif remaining_s > 0:
            self.reconcile_after(key, remaining_s)
        else:
            await set_finalizer(self._client, self.resource, cidr, SERVICE_CIDR_FINALIZER, present=False)

    def _is_needed(self, cidr: api.ServiceCIDR) -> bool:
        """Returns whether an allocated address lies only in this ServiceCIDR.

        As upstream, other ServiceCIDRs cover an address even if they are terminating.
        """
        own = networks_of(cidr)
        others = [
            network for other in self._objects.list() if key_of(other) != key_of(cidr) for network in networks_of(other)
        ]
        addresses = (ip_address(address["metadata"]["name"]) for address in self._addresses.list())
        return any(is_assignable(address, own) and not is_assignable(address, others) for address in addresses)

    async def _set_condition(self, cidr: api.ServiceCIDR, condition: api.Condition) -> None:
        if (find_condition(cidr, "Ready") or {}).get("status") == condition["status"]:
            return
        configuration: api.ServiceCIDR = {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "ServiceCIDR",
            "metadata": {"name": cidr["metadata"]["name"]},
            "status": {"conditions": [{**condition, "lastTransitionTime": format_time(self._clock.now_s())}]},
        }
        await self._client.apply(
            self.resource, configuration, field_manager="service-cidr-controller", force=True, subresource="status"
        )
