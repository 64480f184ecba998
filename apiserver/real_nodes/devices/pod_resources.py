"""The PodResources API at pod-resources/kubelet.sock, from which monitoring agents read device assignments.

Upstream: pkg/kubelet/apis/podresources.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress

from apiserver.objects import api
from apiserver.real_nodes.devices.claims import Claims, PreparedDevice
from apiserver.real_nodes.devices.plugins import DevicePlugins, ExtendedResource
from apiserver.real_nodes.devices.sockets import DriverError
from kvcluster import pb
from kvcluster.wire import UNARY, Methods, RpcMethod, ServiceCall, codes


class PodResources:
    """Serves the PodResources API. `pods` returns the running pods."""

    def __init__(self, claims: Claims, plugins: DevicePlugins, pods: Callable[[], Iterable[api.Pod]]) -> None:
        self._claims = claims
        self._plugins = plugins
        self._pods = pods

    def methods(self) -> Methods:
        handlers = {"List": self._list, "Get": self._get, "GetAllocatableResources": self._get_allocatable}
        return {
            f"/v1.PodResourcesLister/{name}".encode(): RpcMethod(UNARY, handler) for name, handler in handlers.items()
        }

    def _list(self, call: ServiceCall, payload: bytes) -> None:
        response = pb.PodsResources(pod_resources=[self._describe(pod) for pod in self._pods()])
        call.respond(response.SerializeToString())

    def _get(self, call: ServiceCall, payload: bytes) -> None:
        wanted = pb.PodReference.FromString(payload)
        for pod in self._pods():
            if (pod["metadata"]["name"], pod["metadata"]["namespace"]) == (wanted.name, wanted.namespace):
                call.respond(pb.OnePodResources(pod_resources=self._describe(pod)).SerializeToString())
                return
        call.fail(codes.UNKNOWN, f"pod {wanted.name} in namespace {wanted.namespace} not found")

    def _get_allocatable(self, call: ServiceCall, payload: bytes) -> None:
        devices = [
            _device(resource.name, resource, id)
            for resource in self._plugins.resources()
            for id, is_healthy in resource.healthy.items()
            if is_healthy
        ]
        call.respond(pb.AllocatableResources(devices=devices).SerializeToString())

    def _describe(self, pod: api.Pod) -> pb.PodResources:
        sidecars = [
            container
            for container in pod["spec"].get("initContainers") or ()
            if container.get("restartPolicy") == "Always"
        ]
        containers = [self._describe_container(pod, container) for container in [*sidecars, *pod["spec"]["containers"]]]
        return pb.PodResources(
            name=pod["metadata"]["name"], namespace=pod["metadata"]["namespace"], containers=containers
        )

    def _describe_container(self, pod: api.Pod, container: api.Container) -> pb.ContainerResources:
        resources = {resource.name: resource for resource in self._plugins.resources()}
        allocated = self._plugins.devices(pod["metadata"]["uid"], container["name"])
        return pb.ContainerResources(
            name=container["name"],
            devices=[_device(name, resources.get(name), id) for name, (ids, _) in allocated.items() for id in ids],
            dynamic_resources=[
                pb.DynamicResource(
                    claim_name=name,
                    claim_namespace=pod["metadata"]["namespace"],
                    claim_resources=[
                        pb.ClaimResource(
                            cdi_devices=[pb.CdiDevice(name=id) for id in device.cdi_ids],
                            driver_name=device.driver,
                            pool_name=device.pool,
                            device_name=device.name,
                            share_id=device.share_id,
                        )
                        for device in devices
                    ],
                )
                for name, devices in self._find_claim_devices(pod, container).items()
            ],
        )

    def _find_claim_devices(self, pod: api.Pod, container: api.Container) -> dict[str, list[PreparedDevice]]:
        with suppress(DriverError):  # The pod's claims are not prepared yet.
            return self._claims.devices(pod, container)
        return {}


def _device(name: str, resource: ExtendedResource | None, id: str) -> pb.ContainerDevices:
    nodes = resource.nodes.get(id, ()) if resource is not None else ()
    topology = pb.DeviceTopology(nodes=[pb.NumaNode(ID=node) for node in nodes]) if nodes else None
    return pb.ContainerDevices(resource_name=name, device_ids=[id], topology=topology)
