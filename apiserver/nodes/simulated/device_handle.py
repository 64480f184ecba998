"""A handle with which a test lets a device of a simulated node fail, recover, become busy or vanish.

    gpu = fleet.node("node-0").device("gpu-3")
    await gpu.fail()                               # its driver taints it: its pods are evicted, and new claims do not get it
    await gpu.fail("gpu.nvidia.com/xid=79:NoSchedule")
    await gpu.recover()

A device that can be cut into parts fails with all of them. The driver also reports the state of the device in its claims
(status.devices), and the kubelet does so in their pods (allocatedResourcesStatus).
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.client import Object
from apiserver.errors import StatusError
from apiserver.nodes.simulated.devices import Key
from apiserver.nodes.simulated.nodes import SimulatedNode, SimulatedNodes

_READY = {"Healthy": "True", "Unhealthy": "False", "Unknown": "Unknown"}
EFFECTS = ("NoExecute", "NoSchedule", "None")


class DeviceHandle:
    """A device, for tests.

    node       that has the device
    key        of the device
    nodes      publishes changes, and reports them in claims
    on_change  called with the node's name after the health of a device has changed
    """

    def __init__(
        self,
        node: SimulatedNode,
        key: Key,
        nodes: SimulatedNodes,
        on_change: Callable[[str], None],
    ) -> None:
        self._node = node
        self._keys = node.devices.with_parts(key)
        self._nodes = nodes
        self._on_change = on_change
        self.driver, self.name = key.driver, key.name

    def __repr__(self) -> str:
        return f"<device {self.name} of {self._node.name}>"

    async def fail(self, taint: str = "") -> None:
        """Lets the driver taint the device, and report that it is unhealthy.

        taint: KEY=VALUE:EFFECT as for `kubectl taint`; by default DRIVER/unhealthy:NoExecute, which evicts the pods that use the
        device. NVIDIA's driver only keeps new pods away: "gpu.nvidia.com/xid=79:NoSchedule". Raises ValueError.
        """
        added = _parse_taint(taint or f"{self.driver}/unhealthy:NoExecute")
        self._node.devices.taint(self._keys, added)
        await self._changed("Unhealthy", added["key"])

    async def busy(self) -> None:
        """Keeps new claims away, as if something outside of the cluster used the device. Pods that have it keep it."""
        self._node.devices.taint(self._keys, _parse_taint(f"{self.driver}/busy:NoSchedule"))
        await self._publish()

    async def remove(self) -> None:
        """Lets the device vanish from its pool. Pods that have it keep running."""
        self._node.devices.remove(self._keys)
        await self._changed("Unknown", "the device has vanished")

    async def recover(self) -> None:
        """Ends what the other methods have done."""
        self._node.devices.restore(self._keys)
        await self._changed("Healthy")

    async def _changed(self, health: str, message: str = "") -> None:
        if health != "Healthy":
            self._node.devices.set_health(self._keys, health, message)
        await self._publish()
        await self._nodes.device_status.report(self._keys, {"Ready": _READY[health]}, health, message)
        self._on_change(self._node.name)

    async def _publish(self) -> None:
        """If the server rejects the change, for example because of an invalid taint, the device recovers."""
        try:
            await self._nodes.publish_devices(self._node)
        except StatusError:
            self._node.devices.restore(self._keys)
            raise


def _parse_taint(text: str) -> Object:
    """Reads KEY=VALUE:EFFECT or KEY:EFFECT. Raises ValueError."""
    name, _, effect = text.rpartition(":")
    key, _, value = name.partition("=")
    if not key or effect not in EFFECTS:
        raise ValueError(f"taint {text!r}: write KEY=VALUE:EFFECT or KEY:EFFECT; effects are {', '.join(EFFECTS)}")
    return {"key": key, **({"value": value} if value else {}), "effect": effect}
