"""The `View` of `can_connect` (objects/semantics/routing.py). A pod that is not ready yet counts as an endpoint."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from apiserver.client import is_deleting, is_finished, is_ready, key_of
from apiserver.objects import api
from apiserver.objects.semantics.network_policies import find_target_port, list_addresses
from apiserver.objects.semantics.routing import list_entrances, list_node_addresses, list_pod_entrances
from apiserver.objects.semantics.services import service_key_of


class Forecast:
    """The endpoints of a Service with a selector come from its pods, and not from its EndpointSlices."""

    def __init__(
        self,
        nodes: Sequence[api.Node],
        pods: Sequence[api.Pod],
        services: Sequence[api.Service],
        slices: Sequence[api.EndpointSlice],
    ) -> None:
        self._pods = [pod for pod in pods if list_addresses(pod) and not is_finished(pod)]
        self._services = {key_of(service): service for service in services}
        self._node_names = {
            address: node["metadata"]["name"] for node in nodes for address in list_node_addresses(node)
        }
        self._forecasts: dict[str, list[api.EndpointSlice]] = {}
        self._slices: defaultdict[str, list[api.EndpointSlice]] = defaultdict(list)
        for endpoint_slice in slices:
            self._slices[service_key_of(endpoint_slice)].append(endpoint_slice)
        self._services_at: defaultdict[str, list[api.Service]] = defaultdict(list)
        for service in services:
            for entrance in list_entrances(service):
                self._services_at[entrance].append(service)
        self._pods_at: defaultdict[str, list[api.Pod]] = defaultdict(list)
        for pod in self._pods:
            for entrance in list_pod_entrances(pod):
                self._pods_at[entrance].append(pod)

    def find_service(self, key: str) -> api.Service | None:
        return self._services.get(key)

    def list_services_at(self, entrance: str) -> Sequence[api.Service]:
        return self._services_at.get(entrance, ())

    def list_pods_at(self, entrance: str) -> Sequence[api.Pod]:
        return self._pods_at.get(entrance, ())

    def find_node_at(self, address: str) -> str:
        return self._node_names.get(address, "")

    def list_slices(self, service_key: str) -> Sequence[api.EndpointSlice]:
        service = self._services.get(service_key)
        if service is None or not service["spec"].get("selector"):
            return self._slices.get(service_key, ())
        if service_key not in self._forecasts:
            backends = self._list_backends(service)
            slices = [_build_slice(service, pod, address) for pod in backends for address in list_addresses(pod)]
            self._forecasts[service_key] = slices
        return self._forecasts[service_key]

    def _list_backends(self, service: api.Service) -> list[api.Pod]:
        """Returns the pods that get the connections of a Service. While none is ready, they are those that will."""
        namespace, selector = service["metadata"]["namespace"], service["spec"]["selector"]
        pods = [
            pod
            for pod in self._pods
            if pod["metadata"]["namespace"] == namespace
            and selector.items() <= (pod["metadata"].get("labels") or {}).items()
        ]
        pods = prefer_lasting(pods)
        if service["spec"].get("publishNotReadyAddresses"):
            return pods
        return [pod for pod in pods if is_ready(pod)] or pods


def _build_slice(service: api.Service, pod: api.Pod, address: str) -> api.EndpointSlice:
    """Returns an EndpointSlice with one pod. It lacks a port whose named `targetPort` the pod lacks."""
    endpoint_slice: api.EndpointSlice = {
        "metadata": {},
        "addressType": "IPv6" if ":" in address else "IPv4",
        "endpoints": [{"addresses": [address], "nodeName": pod["spec"].get("nodeName") or ""}],
        "ports": [],
    }
    for entry in service["spec"].get("ports") or ():
        if number := find_target_port(entry, pod["spec"]):
            endpoint_slice["ports"].append(
                {"name": entry.get("name") or "", "protocol": entry["protocol"], "port": number}
            )
    return endpoint_slice


def prefer_lasting(pods: list[api.Pod]) -> list[api.Pod]:
    """Leaves out the terminating pods of a rollout, unless there are no others."""
    return [pod for pod in pods if not is_deleting(pod)] or pods
