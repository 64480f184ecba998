"""Fault injection for the DRA devices of simulated nodes.

    gpu = fleet.node("node-0").device("gpu-3")
    await gpu.fail()                               # the driver taints it: its pods are evicted, and it is not allocated
    await gpu.fail("gpu.nvidia.com/xid=79:NoSchedule")
    await gpu.recover()

A partitionable device fails together with all its partitions. The driver also reports the device's state in its
ResourceClaims (status.devices), and the kubelet reports it in their pods (allocatedResourcesStatus).
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.errors import StatusError
from apiserver.nodes.simulated.devices.devices import Key
from apiserver.nodes.simulated.node.nodes import SimulatedNode, SimulatedNodes
from apiserver.objects import api

_READY = {"Healthy": "True", "Unhealthy": "False", "Unknown": "Unknown"}
EFFECTS = ("NoExecute", "NoSchedule", "None")


class DeviceHandle:
    """Fails, reserves, removes or recovers one device in a test. `NodeHandle.device` returns it.

    Args:
        node: The node that has the device.
        key: Identifies the device.
        nodes: Publishes changes and reports them in ResourceClaims.
        on_change: Called with the node's name after the device's health has changed.
        check: Called before each change. It may raise.
    """

    def __init__(
        self,
        node: SimulatedNode,
        key: Key,
        nodes: SimulatedNodes,
        on_change: Callable[[str], None],
        check: Callable[[], None],
    ) -> None:
        self._check = check
        self._key = key
        self._node = node
        self._keys = node.devices.with_partitions(key)
        self._nodes = nodes
        self._on_change = on_change
        self.driver, self.name = key.driver, key.name

    def __repr__(self) -> str:
        return f"<device {self.name} of {self._node.name}>"

    async def fail(self, taint: str = "") -> None:
        """Makes the driver taint the device and report it as unhealthy. See `Device.fail`."""
        added = _parse_taint(taint or f"{self.driver}/unhealthy:NoExecute")
        self._check_taints("fail")
        self._node.devices.taint(self._keys, added)
        await self._changed("Unhealthy", added["key"])

    async def busy(self) -> None:
        """Prevents new allocations of the device, as if it were in use outside the cluster. See `Device.busy`."""
        self._check_taints("busy")
        self._node.devices.taint(self._keys, _parse_taint(f"{self.driver}/busy:NoSchedule"))
        await self._publish()

    async def remove(self) -> None:
        """Removes the device from its pool. Pods that already have it keep running."""
        self._check_present("remove")
        self._node.devices.remove(self._keys)
        await self._changed("Unknown", "the device vanished")

    async def recover(self) -> None:
        """Undoes `fail`, `busy` and `remove`: the device is healthy and allocatable again."""
        self._check()
        self._node.devices.restore(self._keys)
        await self._changed("Healthy")

    def _check_present(self, method: str) -> None:
        """Raises ValueError unless the node still publishes the device."""
        self._check()
        if not self._node.present:
            raise ValueError(f"{method} of {self.name} cannot act: the Node {self._node.name} was deleted")
        if not self._node.devices.is_published(self._key):
            raise ValueError(
                f"{method} of {self.name} cannot act: {self._node.name} no longer publishes this device, "
                "because it was removed or the node's devices were replaced"
            )

    def _check_taints(self, method: str) -> None:
        """Raises ValueError unless a taint of the device would be stored. The server drops it silently without the gate."""
        self._check_present(method)
        features = self._nodes.features
        if not features.enabled["DRADeviceTaints"]:
            raise ValueError(
                f"{method} of {self.name} taints the device, but the feature gate DRADeviceTaints is off in this cluster "
                f'(Kubernetes {features.version}); pass feature_gates={{"DRADeviceTaints": True}} or '
                "--feature-gates DRADeviceTaints=true, or remove the device instead"
            )

    async def _changed(self, health: str, message: str = "") -> None:
        if health != "Healthy":
            self._node.devices.set_health(self._keys, health, message)
        await self._publish()
        await self._nodes.device_status.report(self._keys, {"Ready": _READY[health]}, health, message)
        self._on_change(self._node.name)

    async def _publish(self) -> None:
        """Publishes the change. Restores the device if the server rejects it, for example for an invalid taint."""
        try:
            await self._nodes.publish_devices(self._node)
        except StatusError:
            self._node.devices.restore(self._keys)
            raise


def _parse_taint(spec: str) -> api.DeviceTaint:
    """Parses KEY=VALUE:EFFECT or KEY:EFFECT. Raises ValueError."""
    name, _, effect = spec.rpartition(":")
    key, _, value = name.partition("=")
    if not key or effect not in EFFECTS:
        raise ValueError(f"taint {spec!r}: expected KEY=VALUE:EFFECT or KEY:EFFECT; effects are {', '.join(EFFECTS)}")
    return {"key": key, "value": value, "effect": effect} if value else {"key": key, "effect": effect}
