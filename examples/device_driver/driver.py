"""A Dynamic Resource Allocation (DRA) driver for fake GPUs. It runs on one node:

    python driver.py node-0                                  of `apiserver up --runtime process` or `--runtime cri`
    python driver.py NODE /var/lib/kubelet /var/run/cdi      of another cluster, as root

The kubelet finds the driver by its socket, and calls it to prepare the pods' ResourceClaims.
docs/gpus.md explains each step.

It needs `pip install grpcio-tools kubernetes`, and nothing of kvcluster.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from kubernetes import client, config
from kubernetes.client.exceptions import ApiException

pb = grpc.protos("kubelet.proto")  # compiles the file next to this script

DRIVER, KIND = "gpu.example.com", "example.com/gpu"


class Driver:
    """The driver's gRPC services.

    Args:
        kubelet: The kubelet's root directory.
        cdi: The directory for Container Device Interface (CDI) specs.
        gpus: The number of GPUs to publish.
    """

    def __init__(self, api: client.ResourceV1Api, node: str, kubelet: Path, cdi: Path, gpus: int = 4) -> None:
        self._api, self._node, self._cdi, self._gpus = api, node, cdi, gpus
        self._socket = kubelet / "plugins_registry" / f"{DRIVER}.sock"

    def start(self) -> grpc.Server:
        """Starts and returns the gRPC server. The driver runs until that server is stopped."""
        self._socket.unlink(missing_ok=True)
        server = grpc.server(ThreadPoolExecutor(4))
        add_service(server, "pluginregistration.Registration", {
            "GetInfo": (self.get_info, pb.Empty),
            "NotifyRegistrationStatus": (self.publish, pb.RegistrationStatus),
        })  # fmt: skip
        add_service(server, "k8s.io.kubelet.pkg.apis.dra.v1.DRAPlugin", {
            "NodePrepareResources": (self.prepare, pb.ClaimsRequest),
            "NodeUnprepareResources": (self.unprepare, pb.ClaimsRequest),
        })  # fmt: skip
        server.add_insecure_port(f"unix:{self._socket}")
        server.start()
        return server

    def get_info(self, request: pb.Empty) -> pb.PluginInfo:
        return pb.PluginInfo(type="DRAPlugin", name=DRIVER, supported_versions=["v1.DRAPlugin"])

    def publish(self, status: pb.RegistrationStatus) -> pb.Empty:
        """Publishes the node's devices in a ResourceSlice, for the scheduler."""
        if not status.plugin_registered:
            print("the kubelet rejects this driver:", status.error, file=sys.stderr)
            return pb.Empty()
        devices = [{"name": f"gpu-{n}", "capacity": {"memory": {"value": "80Gi"}}} for n in range(self._gpus)]
        pool = {"name": self._node, "generation": 1, "resourceSliceCount": 1}
        spec = {"driver": DRIVER, "nodeName": self._node, "pool": pool, "devices": devices}
        uid = client.CoreV1Api().read_node(self._node).metadata.uid
        owner = {"apiVersion": "v1", "kind": "Node", "name": self._node, "uid": uid}  # deletes the slice with the node
        metadata = {"name": f"{self._node}-{DRIVER}", "ownerReferences": [owner]}
        try:
            self._api.create_resource_slice({"metadata": metadata, "spec": spec})
        except ApiException as error:
            if error.status != 409:  # 409: the slice exists
                raise
        return pb.Empty()

    def prepare(self, request: pb.ClaimsRequest) -> pb.PreparedClaims:
        return pb.PreparedClaims(claims={claim.uid: self.prepare_claim(claim) for claim in request.claims})

    def prepare_claim(self, claim: pb.Claim) -> pb.PreparedClaim:
        """Writes the CDI spec for the devices that the scheduler has allocated. Idempotent."""
        found = self._api.read_namespaced_resource_claim(claim.name, claim.namespace)
        if found.metadata.uid != claim.uid:
            return pb.PreparedClaim(error=f"{claim.name} is another claim now")
        cdi_devices, prepared = [], []
        for result in found.status.allocation.devices.results:
            if result.driver == DRIVER:
                name, variable = f"{claim.uid}-{result.device}", result.device.upper().replace("-", "_")
                cdi_devices.append({"name": name, "containerEdits": {"env": [f"{variable}=ready"]}})
                prepared.append(
                    pb.Device(
                        request_names=[result.request],
                        pool_name=result.pool,
                        device_name=result.device,
                        cdi_device_ids=[f"{KIND}={name}"],
                    )
                )
        spec = {"cdiVersion": "0.6.0", "kind": KIND, "devices": cdi_devices}
        self._file(claim).write_text(json.dumps(spec))
        return pb.PreparedClaim(devices=prepared)

    def unprepare(self, request: pb.ClaimsRequest) -> pb.UnpreparedClaims:
        for claim in request.claims:
            self._file(claim).unlink(missing_ok=True)
        return pb.UnpreparedClaims(claims={claim.uid: pb.UnpreparedClaim() for claim in request.claims})

    def _file(self, claim: pb.Claim) -> Path:
        return self._cdi / f"{DRIVER}-{claim.uid}.json"


def add_service(server: grpc.Server, name: str, methods: dict[str, tuple[Callable, type]]) -> None:
    """Registers a gRPC service. `methods` maps each method name to its handler and its request type."""
    handlers = {
        method: grpc.unary_unary_rpc_method_handler(
            lambda request, context, handler=handler: handler(request),
            request_type.FromString,
            lambda message: message.SerializeToString(),
        )
        for method, (handler, request_type) in methods.items()
    }
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(name, handlers)])


def main(node: str, kubelet: str = "", cdi: str = "") -> None:
    config.load_config()
    if not kubelet:
        kubelet = client.CoreV1Api().read_node(node).metadata.annotations["nodes.kvcluster/kubelet-directory"]
    Driver(client.ResourceV1Api(), node, Path(kubelet), Path(cdi or f"{kubelet}/cdi")).start().wait_for_termination()


if __name__ == "__main__":
    main(*sys.argv[1:])
