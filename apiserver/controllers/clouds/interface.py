"""The cloud provider interface. To support another cloud, implement `Cloud`.

Methods must be idempotent. A call that raises is retried later.

Upstream: k8s.io/cloud-provider, cloud.go.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol, cast

from apiserver.client import Object
from apiserver.objects import api


class Instance(NamedTuple):
    """The cloud instance that backs a node.

    Attributes:
        provider_id: A unique ID, "CLOUD://…".
        addresses: The addresses for the Node's status. If empty, the kubelet's addresses are kept.
        is_running: False if the instance is shut down and may be started again.
    """

    provider_id: str
    addresses: Sequence[Object] = ()
    type: str = ""
    zone: str = ""
    region: str = ""
    is_running: bool = True


class CloudRoute(NamedTuple):
    """A route that sends packets for `pod_cidr` to a node."""

    node: str
    pod_cidr: str


class Cloud(Protocol):
    """A cloud provider. Its route methods are called only if `has_routes` is true."""

    has_routes: bool = False

    async def find_instance(self, node: Object) -> Instance | None:
        """Returns a node's instance, or None if it was deleted. Looks it up by spec.providerID if set, else by name."""

    async def ensure_load_balancer(self, service: Object, nodes: Sequence[Object]) -> list[Object]:
        """Creates or updates a Service's load balancer, which forwards to its node ports on these nodes.

        Returns the entries of status.loadBalancer.ingress.
        """

    async def delete_load_balancer(self, service: Object) -> None:
        """Deletes the Service's load balancer, if it exists."""

    async def list_routes(self) -> list[CloudRoute]:
        """Returns the cluster's routes in the cloud."""
        return []

    async def create_route(self, route: CloudRoute) -> None:
        """Creates a route that sends the traffic for a pod CIDR to its node."""
        return

    async def delete_route(self, route: CloudRoute) -> None:
        """Deletes a route that `list_routes` returned."""
        return


def for_provider(argument: api.Node | api.Service) -> Object:
    """Returns the same object, typed as the plain dict that the methods of a user's `Cloud` take."""
    return cast("Object", argument)


METHOD_ARGUMENTS = {
    "find_instance": ["node"],
    "ensure_load_balancer": ["service", "nodes"],
    "delete_load_balancer": ["service"],
    "list_routes": [],
    "create_route": ["route"],
    "delete_route": ["route"],
}
"""The arguments with which the controllers call each method of a `Cloud`."""
