"""The cloud provider interface. To support another cloud, implement `Cloud`.

Methods must be idempotent. A call that raises is retried later.

Upstream: k8s.io/cloud-provider, cloud.go.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol, cast

from apiserver.client import Object
from apiserver.objects import api
from apiserver.objects.meta import deep_copy
from kvcluster.support.concurrency.user_code import is_own_object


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
    """A cloud provider. It may implement any of instances, load balancers and routes.

    Without `find_instance`, no Node is initialized or deleted. Without `ensure_load_balancer`, Services are left alone.
    The route methods are called only if `has_routes` is true. The methods get copies of the objects.
    """

    has_routes: bool = False

    async def find_instance(self, node: Object) -> Instance | None:
        """Returns a node's instance, or None if it was deleted. Looks it up by spec.providerID if set, else by name."""
        message = f"{type(self).__name__} has no instances"
        raise NotImplementedError(message)  # None would get the Node deleted

    async def ensure_load_balancer(self, service: Object, nodes: Sequence[Object]) -> list[Object]:
        """Creates or updates a Service's load balancer, which forwards to its node ports on these nodes.

        It is called again when the nodes, or the Service's spec or annotations, change.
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


def implements(cloud: Cloud, name: str) -> bool:
    """Returns whether a provider has a method, other than the placeholder that it inherits from `Cloud`."""
    method = getattr(cloud, name, None)
    return method is not None and getattr(method, "__func__", None) is not getattr(Cloud, name)


def for_provider(cloud: Cloud, cached: api.Node | api.Service) -> Object:
    """Returns a cached object as an argument for a provider. A user's provider gets a copy, because it may change it."""
    argument = cast("Object", cached)
    return argument if is_own_object(cloud) else deep_copy(argument)


METHOD_ARGUMENTS = {
    "find_instance": ["node"],
    "ensure_load_balancer": ["service", "nodes"],
    "delete_load_balancer": ["service"],
    "list_routes": [],
    "create_route": ["route"],
    "delete_route": ["route"],
}
"""The arguments with which the controllers call each method of a `Cloud`."""
