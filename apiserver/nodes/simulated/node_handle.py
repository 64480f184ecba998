"""A handle with which a test lets a simulated node fail, recover or drain.

    node = fleet.node("node-0")
    node.fail()              # its kubelet stops responding: no lease, no status of pods, no logs
    node.recover()
    await node.drain()       # as `kubectl drain` does

The controllers react to a failure: after 50 s without a renewed lease, they set the node to Unknown and taint it. Its pods are
evicted when their toleration of the taint ends (by default after 300 s), and stay Terminating until the node recovers.
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.client import Client, TimerClock
from apiserver.nodes.registration import NODES
from apiserver.nodes.simulated.device_handle import DeviceHandle
from apiserver.nodes.simulated.devices import Devices, DeviceSource
from apiserver.nodes.simulated.draining import cordon, drain
from apiserver.nodes.simulated.nodes import SimulatedNode, SimulatedNodes

NOTICED_S = 60.0
"""After this time the control plane has noticed a failure (node-monitor-grace-period: 50 s)."""


class NodeHandle:
    """A simulated node, for tests.

    node       one of `nodes`
    client     for cordoning and draining
    clock      for the time until the control plane notices a failure
    on_switch  called with the node's name after it or one of its devices has failed or recovered
    """

    def __init__(
        self,
        node: SimulatedNode,
        nodes: SimulatedNodes,
        client: Client,
        clock: TimerClock,
        on_switch: Callable[[str], None],
    ) -> None:
        self._node = node
        self._nodes = nodes
        self._client = client
        self._clock = clock
        self._on_switch = on_switch
        self.name = node.name

    def __repr__(self) -> str:
        return f"<node {self.name}{', failed' if self._node.failed else ''}>"

    def fail(self) -> None:
        """Stops the kubelet: it sends and answers nothing until `recover`."""
        self._node.failed = True
        # The timer shows others who wait for the cluster that changes will follow, before any component has noticed the failure.
        self._node.notice = self._clock.call_later(NOTICED_S, lambda: None)
        self._on_switch(self.name)

    def recover(self) -> None:
        """Starts the kubelet again. It reports its status, and carries out the changes of its pods since the failure."""
        self._node.failed = False
        self._nodes.queue.add(self.name)
        self._on_switch(self.name)

    async def devices(self, devices: Devices) -> None:
        """Gives the node these devices instead of its present ones: a preset, a file, YAML text, objects, or several of these.

        Raises ManifestError, and StatusError if the server rejects an object.
        """
        await self._nodes.replace_devices(self._node, DeviceSource(devices))

    def device(self, name: str, driver: str = "") -> DeviceHandle:
        """A handle to make a device fail. driver: if several have a device of this name. Raises ValueError for an unknown one."""
        key = self._node.devices.find(name, driver)
        return DeviceHandle(self._node, key, self._nodes, self._on_switch)

    async def drain(self, *, force: bool = False, timeout_s: float = 30.0) -> None:
        """Cordons the node and evicts its pods; returns when they are gone.

        Like `kubectl drain --ignore-daemonsets --delete-emptydir-data`, it leaves pods of DaemonSets and respects disruption
        budgets. force: also deletes pods that no controller replaces; without it, such pods cause a ValueError, and nothing is
        evicted. timeout_s: in real time; then a TimeoutError names the pods that are left, and the reasons.
        """
        await drain(self._client, self.name, force=force, timeout_s=timeout_s)

    async def cordon(self) -> None:
        """Lets no new pods onto the node."""
        await cordon(self._client, self.name, is_cordoned=True)

    async def uncordon(self) -> None:
        """Lets new pods onto the node again."""
        await cordon(self._client, self.name, is_cordoned=False)

    async def remove(self) -> None:
        """Deletes the Node object. The pods of the node are then deleted by the pod garbage collector."""
        await self._client.delete(NODES, self.name)
