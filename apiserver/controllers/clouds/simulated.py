"""The cloud provider for simulated nodes. It gives each LoadBalancer Service an address where nothing listens.

It runs in the controller manager, but writes with the user agent of cloud-controller-manager, as other providers do.

Upstream: an implementation of `Interface` in k8s.io/cloud-provider.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from ipaddress import IPv4Network
from typing import Any

from apiserver.client import Client, Object, key_of
from apiserver.controllers import Controller, ControllerContext
from apiserver.controllers.catalog import CLOUD_AGENT
from apiserver.controllers.clouds.interface import Cloud, Instance
from apiserver.controllers.clouds.load_balancers import LoadBalancerController
from apiserver.objects import api

ADDRESSES = IPv4Network("192.0.2.0/24")
"""The address pool. It is reserved for documentation (RFC 5737), so no real host uses it."""


def simulated_cloud() -> dict[str, Callable[[ControllerContext], Controller[Any]]]:
    """Returns the provider's controllers by name, for `ControllerManager`."""

    def build(context: ControllerContext) -> Controller:
        own = context.with_user_agent(CLOUD_AGENT)
        return LoadBalancerController(own, SimulatedCloud(own.client))

    return {"service-lb-controller": build}


class SimulatedCloud(Cloud):
    """Allocates load balancer addresses. It lists Services to find the addresses that are already in use."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._allocated: dict[str, str] = {}  # by Service key

    async def find_instance(self, node: Object) -> Instance | None:
        return Instance(f"simulated://{node['metadata']['name']}")

    async def ensure_load_balancer(self, service: Object, nodes: Sequence[Object]) -> list[Object]:
        """Assigns spec.loadBalancerIP, or else the first free address. Raises RuntimeError if none is free."""
        spec: api.ServiceSpec = service["spec"]
        key, wanted = key_of(service), spec.get("loadBalancerIP")
        if wanted:
            return [{"ip": wanted}]
        if key not in self._allocated:
            services, _ = await self._client.list_all(api.SERVICES)
            held = {key_of(other): _address_of(other) for other in services}
            used = {*held.values(), *self._allocated.values()}
            free = (str(address) for address in ADDRESSES.hosts() if str(address) not in used)
            address = held.get(key) or next(free, "")
            if not address:
                raise OSError(f"all addresses of {ADDRESSES} are in use")
            self._allocated[key] = address
        return [{"ip": self._allocated[key]}]

    async def delete_load_balancer(self, service: Object) -> None:
        self._allocated.pop(key_of(service), None)


def _address_of(service: api.Service) -> str:
    ingress = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or [{}]
    return str(ingress[0].get("ip") or "")
