"""The cloud node controllers: initialize nodes from their instances, and delete nodes whose instance is gone.

A kubelet registers its node with the taint UNINITIALIZED, which keeps pods away until the node is initialized.

Upstream: k8s.io/cloud-provider, controllers/node and controllers/nodelifecycle.
"""

from __future__ import annotations

from apiserver.client import AnyObject, is_ready
from apiserver.controllers import Controller, ControllerContext, ObjectController
from apiserver.controllers.clouds.interface import Cloud, Instance, for_provider
from apiserver.errors import ignoring
from apiserver.objects import api

UNINITIALIZED = "node.cloudprovider.kubernetes.io/uninitialized"
SHUT_DOWN = "node.cloudprovider.kubernetes.io/shutdown"
CHECK_S = 5.0
"""cloud-controller-manager's --node-monitor-period. A deleted instance is noticed up to this much later."""


class CloudNodeController(ObjectController[api.Node]):
    """Sets the provider ID, labels and addresses of new nodes, then removes the taint UNINITIALIZED."""

    resource = api.NODES
    workers = 4

    def __init__(self, context: ControllerContext, cloud: Cloud) -> None:
        super().__init__(context)
        self.cloud = cloud

    async def reconcile_object(self, key: str, node: api.Node) -> None:
        if UNINITIALIZED not in _taint_keys(node):
            return
        instance = await self.cloud.find_instance(for_provider(self.cloud, node))
        if instance is None:
            self.reconcile_after(key, CHECK_S)
            return
        if instance.addresses:
            # A strategic patch merges addresses by their type, but a dual-stack instance has two of one type.
            patch = {"status": {"addresses": _addresses(node, instance)}}
            await self._client.patch_status(api.NODES, key, patch, patch_type="merge")
        spec: api.NodeSpec = {"providerID": node["spec"].get("providerID") or instance.provider_id}
        await _patch(self, node, spec, [taint for taint in _taints(node) if taint["key"] != UNINITIALIZED], instance)


class CloudNodeLifecycleController(ObjectController[api.Node]):
    """Deletes nodes whose instance is gone, and taints those whose instance is shut down.

    It queries the cloud every CHECK_S, and only for nodes that are not ready.
    """

    resource = api.NODES
    workers = 4

    def __init__(self, context: ControllerContext, cloud: Cloud) -> None:
        super().__init__(context)
        self.cloud = cloud
        self._recorder = context.recorder("cloud-node-lifecycle-controller")

    async def reconcile_object(self, key: str, node: api.Node) -> None:
        if is_ready(node) and SHUT_DOWN not in _taint_keys(node):
            return
        self.queue.add_after(key, CHECK_S, is_routine=True)
        if UNINITIALIZED in _taint_keys(node):
            return
        instance = await self.cloud.find_instance(for_provider(self.cloud, node))
        if instance is None:
            message = f"Deleting node {key} because it does not exist in the cloud provider"
            self._recorder.event(node, "Normal", "DeletingNode", message)
            with ignoring("NotFound"):
                await self._client.delete(api.NODES, key)
        elif instance.is_running == (SHUT_DOWN in _taint_keys(node)):
            taints = [taint for taint in _taints(node) if taint["key"] != SHUT_DOWN]
            if not instance.is_running:
                taints.append({"key": SHUT_DOWN, "effect": "NoSchedule"})
            await _patch(self, node, {}, taints)


async def _patch(
    controller: Controller,
    node: api.Node,
    spec: api.NodeSpec,
    taints: list[api.Taint],
    instance: Instance | None = None,
) -> None:
    """Writes taints, spec fields and the instance's labels. Raises StatusError Conflict if the node has changed meanwhile."""
    labels = {} if instance is None else _labels(instance)
    metadata = {"resourceVersion": node["metadata"]["resourceVersion"], "labels": labels}
    patch = {"metadata": metadata, "spec": {**spec, "taints": taints or None}}
    with ignoring("NotFound"):
        await controller._client.patch(api.NODES, node["metadata"]["name"], patch)


def _addresses(node: api.Node, instance: Instance) -> list[AnyObject]:
    """Returns the instance's addresses, followed by those of the kubelet whose type the instance lacks, such as Hostname."""
    types = {address["type"] for address in instance.addresses}
    reported = node["status"].get("addresses") or []
    return [*instance.addresses, *(address for address in reported if address["type"] not in types)]


def _labels(instance: Instance) -> dict[str, str]:
    labels = {
        "node.kubernetes.io/instance-type": instance.type,
        "topology.kubernetes.io/zone": instance.zone,
        "topology.kubernetes.io/region": instance.region,
    }
    return {name: value for name, value in labels.items() if value}


def _taints(node: api.Node) -> list[api.Taint]:
    return node["spec"].get("taints") or []


def _taint_keys(node: api.Node) -> set[str]:
    return {taint["key"] for taint in _taints(node)}
