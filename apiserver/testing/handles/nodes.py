"""The handles of simulated nodes and their devices. Each has an asynchronous and a blocking form.

This module does not import the simulation of nodes, which a test without pods never uses.
"""

from __future__ import annotations

from collections.abc import Callable
from inspect import isawaitable
from typing import TYPE_CHECKING

from apiserver.nodes.simulated import Devices
from apiserver.testing.guesses import NODE_GUESSES
from apiserver.testing.handles.lookup import Lookup
from kvcluster.harness.callers import AsyncCaller, BlockingCaller, in_cluster_loop
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.configuration.guesses import ExplainsGuesses
from kvcluster.virtual_time.wait_limits import WAIT_S

if TYPE_CHECKING:
    from apiserver.nodes.simulated import DeviceHandle, NodeHandle
    from apiserver.testing.handles.real_node import RealNodeHandle


# -- devices ------------------------------------------------------------------------------------------------------------


class AsyncDevice:
    """The asynchronous form of `Device`, as returned by `AsyncNode.device`.

    Example:

        async with AsyncLocalCluster(devices="h100") as cluster:
            await cluster.node("node-0").device("gpu-3").fail()
    """

    def __init__(self, caller: AsyncCaller, name: str, driver: str, find_device: Callable[[], DeviceHandle]) -> None:
        self._caller = caller
        self._name = name
        self._driver = driver
        self._device = Lookup(caller, find_device)

    def __repr__(self) -> str:
        return repr(self._device.target) if self._device.target else f"<device {self._name}>"

    @property
    def name(self) -> str:
        """The device's name in the driver's ResourceSlices, such as "gpu-3"."""
        return self._name

    @property
    def driver(self) -> str:
        """The name of the DRA driver that publishes the device.

        On `kube.aio`, it is the argument `driver` of `device` until one of the methods has been awaited.
        """
        return self._driver if self._device.target is None else self._device.target.driver

    @in_cluster_loop
    async def fail(self, taint: str = "") -> None:
        """Makes the driver taint the device and report it as unhealthy. See `Device.fail`."""
        await self._device.get().fail(taint)

    @in_cluster_loop
    async def busy(self) -> None:
        """Prevents new allocations of the device, as if it were in use outside the cluster. See `Device.busy`."""
        await self._device.get().busy()

    @in_cluster_loop
    async def remove(self) -> None:
        """Removes the device from its pool. Pods that already have it keep running."""
        await self._device.get().remove()

    @in_cluster_loop
    async def recover(self) -> None:
        """Undoes `fail`, `busy` and `remove`: the device is healthy and allocatable again."""
        await self._device.get().recover()


class Device:
    """A DRA device of a simulated node, as returned by `kube.node(…).device`.

    Use it to test how workloads react when a device, such as a GPU, fails or disappears.

    Example:

        gpu = kube.node("node-0").device("gpu-3")
        gpu.fail()
        gpu.recover()
    """

    def __init__(self, caller: BlockingCaller, device: AsyncDevice) -> None:
        self._caller = caller
        self._device = device

    def __repr__(self) -> str:
        return repr(self._device)

    @property
    def name(self) -> str:
        """The device's name in the driver's ResourceSlices, such as "gpu-3"."""
        return self._device.name

    @property
    def driver(self) -> str:
        """The name of the DRA driver that publishes the device."""
        return self._device.driver

    @checked
    def fail(self, taint: str = "") -> None:
        """Makes the driver taint the device and report it as unhealthy.

        Use it to test how workloads react to a hardware fault.

        Args:
            taint: `KEY=VALUE:EFFECT`, as for `kubectl taint`. The default, `DRIVER/unhealthy:NoExecute`, evicts the
                pods that use the device. NVIDIA's driver only keeps new pods away: `gpu.nvidia.com/xid=79:NoSchedule`.

        Raises:
            ValueError: The taint is malformed, the device was removed, or the feature gate DRADeviceTaints is off, as it
                is by default before Kubernetes 1.36.
            StatusError: The API server rejects the taint.
        """
        self._caller.call(self._device.fail, taint)

    @checked
    def busy(self) -> None:
        """Prevents new allocations of the device, as if it were in use outside the cluster.

        Pods that already have the device keep it.

        Raises:
            ValueError: The device was removed, or the feature gate DRADeviceTaints is off.
        """
        self._caller.call(self._device.busy)

    @checked
    def remove(self) -> None:
        """Removes the device from its pool. Pods that already have it keep running.

        Raises:
            ValueError: The device was removed already.
        """
        self._caller.call(self._device.remove)

    @checked
    def recover(self) -> None:
        """Undoes `fail`, `busy` and `remove`: the device is healthy and allocatable again."""
        self._caller.call(self._device.recover)


# -- nodes --------------------------------------------------------------------------------------------------------------


class AsyncNode(ExplainsGuesses):
    """The asynchronous form of `Node`, as returned by `node` and `add_node` of an `AsyncLocalCluster`.

    Example:

        async with AsyncLocalCluster() as cluster:
            await cluster.node("node-0").fail()
    """

    _guesses = NODE_GUESSES

    def __init__(
        self,
        caller: AsyncCaller,
        name: str,
        find_node: Callable[[], NodeHandle | RealNodeHandle],
        find_timeout_hint: Callable[[], str] = lambda: "",
    ) -> None:
        self._caller = caller
        self._find_timeout_hint = find_timeout_hint
        self._name = name
        self._node = Lookup(caller, find_node)

    def __repr__(self) -> str:
        return repr(self._node.target) if self._node.target else f"<node {self._name}>"

    @property
    def name(self) -> str:
        """The name of the Node object."""
        return self._name

    @checked
    def device(self, name: str, driver: str = "") -> AsyncDevice:
        """Returns a handle to fail, remove or recover one device of the node. See `Node.device`."""
        return AsyncDevice(self._caller, name, driver, lambda: self._node.get().device(name, driver))

    @in_cluster_loop
    async def fail(self) -> None:
        """Stops the node's kubelet, which sends no requests and no responses until `recover`. See `Node.fail`."""
        if isawaitable(killing := self._node.get().fail()):  # a real node waits for its processes
            await killing

    @in_cluster_loop
    async def pressure(self, resource: str = "memory") -> None:
        """Makes the node report a lack of a resource, and reject new pods, until `recover`. See `Node.pressure`."""
        self._node.get().pressure(resource)

    @in_cluster_loop
    async def recover(self) -> None:
        """Undoes `fail` and `pressure`: the kubelet reports its status, and catches up on the changes to its pods."""
        self._node.get().recover()

    @in_cluster_loop
    async def reboot(self, *, wait: bool = True, timeout_s: float = WAIT_S) -> None:
        """Kills the node's containers, and brings the node back with a new boot ID. See `Node.reboot`."""
        await self._node.get().reboot(wait=wait, timeout_s=timeout_s)

    @in_cluster_loop
    async def drain(self, *, force: bool = False, timeout_s: float = WAIT_S) -> None:
        """Cordons the node, evicts its pods, and returns when they are gone. See `Node.drain`."""
        await self._node.get().drain(force=force, timeout_s=timeout_s, timeout_hint=self._find_timeout_hint())

    @in_cluster_loop
    async def cordon(self) -> None:
        """Marks the node as unschedulable, as `kubectl cordon` does."""
        await self._node.get().cordon()

    @in_cluster_loop
    async def uncordon(self) -> None:
        """Marks the node as schedulable again, as `kubectl uncordon` does."""
        await self._node.get().uncordon()

    @in_cluster_loop
    async def remove(self) -> None:
        """Deletes the Node object. The pod garbage collector then deletes the node's pods."""
        await self._node.get().remove()

    @in_cluster_loop
    async def set_devices(self, devices: Devices) -> None:
        """Replaces the devices of the node. See `Node.set_devices`."""
        await self._node.get().set_devices(devices)


class Node(ExplainsGuesses):
    """A node, as returned by `kube.node` and `kube.add_node`.

    Use it to test node failure and maintenance. On a real node, `pressure`, `reboot` and the methods for devices raise
    RuntimeError.

    Example:

        node = kube.node("node-0")
        node.fail()
        kube.advance(minutes=1)  # the node lifecycle controller marks it NotReady
        node.recover()
    """

    _guesses = NODE_GUESSES

    def __init__(self, caller: BlockingCaller, node: AsyncNode) -> None:
        self._caller = caller
        self._node = node

    def __repr__(self) -> str:
        return repr(self._node)

    @property
    def name(self) -> str:
        """The name of the Node object."""
        return self._node.name

    @checked
    def device(self, name: str, driver: str = "") -> Device:
        """Returns a handle to fail, remove or recover one device of the node.

        Args:
            name: The device's name in its ResourceSlice, such as "gpu-3".
            driver: The driver's name. Required only if several drivers have a device of this name.

        Raises:
            ValueError: The name is unknown or ambiguous.
        """
        return Device(self._caller, self._caller.read(self._node.device, name, driver))

    @checked
    def fail(self) -> None:
        """Stops the node's kubelet, which sends no requests and no responses until `recover`.

        Use it to test failover. After 50 s of cluster time, the node becomes Unknown and is tainted. By default, its
        pods are evicted 300 s later. Its open logs and execs go silent, and their connections break when it recovers.

        A real node loses its processes at once, as with `apiserver kill`. The cloud provider then deletes its Node.
        """
        self._caller.call(self._node.fail)

    @checked
    def pressure(self, resource: str = "memory") -> None:
        """Makes the node report a lack of a resource, and reject new pods, until `recover`.

        The node gets the condition MemoryPressure, DiskPressure or PIDPressure, and then a taint that keeps the scheduler
        away. A new pod that is bound to the node anyway becomes Failed with the reason Evicted, without container statuses.
        System-critical pods are admitted. If the node lacks only memory, so are pods with requests or limits, and pods
        that tolerate the taint. The pods on the node keep running; `Pods.evict` evicts them.

        Args:
            resource: What the node lacks: "memory", "ephemeral-storage", "inodes" or "pids". Several calls add up.

        Raises:
            ValueError: The resource is unknown, or the node has failed or was removed.
        """
        self._caller.call(self._node.pressure, resource)

    @checked
    def recover(self) -> None:
        """Undoes `fail` and `pressure`: the kubelet reports its status, and catches up on the changes to its pods."""
        self._caller.call(self._node.recover)

    @checked
    def reboot(self, *, wait: bool = True, timeout_s: float = WAIT_S) -> None:
        """Kills the node's containers, and brings the node back with a new boot ID.

        Running containers exit with 255 and the reason Unknown, without hooks or a grace period. Each pod mounts its
        volumes again, gets a new address, runs its init containers again, and restarts its containers as its restartPolicy
        says. So a pod with `restartPolicy: Never` fails. The Events are Rebooted and SandboxChanged.

        The reboot takes no time, and ends `fail` and `pressure`. For a longer outage, call `fail` and `advance` first.

        Args:
            wait: Waits until the Node has the new boot ID, and the pods have reported their dead containers.
            timeout_s: The timeout, in seconds of real time.

        Raises:
            ValueError: The node was removed.
            TimeoutError: The node has rebooted, but could not report it, as during an outage of the API server.
        """
        self._caller.call(self._node.reboot, wait=wait, timeout_s=timeout_s)

    @checked
    def drain(self, *, force: bool = False, timeout_s: float = WAIT_S) -> None:
        """Cordons the node, evicts its pods, and returns when they are gone.

        Like `kubectl drain --ignore-daemonsets --delete-emptydir-data`, it leaves DaemonSet pods alone and respects
        PodDisruptionBudgets.

        Args:
            force: Also evicts pods that have no controller.
            timeout_s: The timeout, in seconds of real time.

        Raises:
            ValueError: A pod has no controller and `force` is false. Nothing is evicted.
            TimeoutError: Pods remain. The message lists them with the reasons.
        """
        self._caller.call(self._node.drain, force=force, timeout_s=timeout_s)

    @checked
    def cordon(self) -> None:
        """Marks the node as unschedulable, as `kubectl cordon` does."""
        self._caller.call(self._node.cordon)

    @checked
    def uncordon(self) -> None:
        """Marks the node as schedulable again, as `kubectl uncordon` does."""
        self._caller.call(self._node.uncordon)

    @checked
    def remove(self) -> None:
        """Deletes the Node object. The pod garbage collector then deletes the node's pods."""
        self._caller.call(self._node.remove)

    @checked
    def set_devices(self, devices: Devices) -> None:
        """Replaces the devices of the node.

        Args:
            devices: A preset name such as "h100", a file, a YAML string, objects, or a sequence of these.

        Raises:
            ManifestError: The preset is unknown, or the manifests are invalid.
            ValueError: All objects are for other nodes.
            StatusError: The API server rejects an object.
        """
        self._caller.call(self._node.set_devices, devices)
