"""The objects that decide where a connection goes (objects/semantics/routing.py), in the caches of informers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from apiserver.client import Informer
from apiserver.objects import api
from apiserver.objects.semantics.routing import list_entrances, list_node_addresses, list_pod_entrances
from apiserver.objects.semantics.services import service_key_of

_BY_SERVICE, _BY_ENTRANCE = "service", "entrance"


class NetworkView:
    """Implements `View`. It knows no pod and no node until `add_hosts`, which names and cluster IPs do not need.

    Attributes:
        changes: Counts the changes of Services and EndpointSlices. A result that depends only on them is valid until the next.
    """

    def __init__(self, services: Informer[api.Service], slices: Informer[api.EndpointSlice]) -> None:
        self.services = services
        self.slices = slices
        self.changes = 0
        self._added: list[api.EndpointSlice] = []
        self._pods: Informer[api.Pod] | None = None
        self._nodes: Informer[api.Node] | None = None
        services.store.add_index(_BY_ENTRANCE, list_entrances)
        slices.store.add_index(_BY_SERVICE, lambda endpoint_slice: [service_key_of(endpoint_slice)])
        services.add_handler(on_change=self._count_change, on_delete=self._count_change)
        slices.add_handler(on_change=self._count_change, on_delete=self._count_change)

    def add_hosts(self, pods: Informer[api.Pod], nodes: Informer[api.Node]) -> None:
        self._pods, self._nodes = pods, nodes
        pods.store.add_index(_BY_ENTRANCE, list_pod_entrances)
        nodes.store.add_index(_BY_ENTRANCE, list_node_addresses)

    @contextmanager
    def adding(self, endpoint_slice: api.EndpointSlice) -> Iterator[None]:
        """Lets `list_slices` return an EndpointSlice that is not stored, until the block ends."""
        self._added.append(endpoint_slice)
        self.changes += 1
        try:
            yield
        finally:
            self._added.remove(endpoint_slice)
            self.changes += 1

    def _count_change(self, _: object) -> None:
        self.changes += 1

    def find_service(self, key: str) -> api.Service | None:
        return self.services.store.find(key)

    def list_slices(self, service_key: str) -> Sequence[api.EndpointSlice]:
        added = [each for each in self._added if service_key_of(each) == service_key]
        return [*self.slices.store.by_index(_BY_SERVICE, service_key), *added]

    def list_services_at(self, entrance: str) -> Sequence[api.Service]:
        return self.services.store.by_index(_BY_ENTRANCE, entrance)

    def list_pods_at(self, entrance: str) -> Sequence[api.Pod]:
        return () if self._pods is None else self._pods.store.by_index(_BY_ENTRANCE, entrance)

    def find_node_at(self, address: str) -> str:
        nodes = () if self._nodes is None else self._nodes.store.by_index(_BY_ENTRANCE, address)
        return nodes[0]["metadata"]["name"] if nodes else ""
