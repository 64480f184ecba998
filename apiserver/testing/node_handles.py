"""The handles of simulated nodes, devices, pod selections and rules: blocking ones, and those of `AsyncLocalCluster`.

This module imports the whole simulation of nodes, so it is loaded only when a command of node_commands.py returns a handle.
"""

from __future__ import annotations

import sys

from apiserver.nodes.simulated import DeviceHandle, NodeHandle, PodRule, PodSelection
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.process.loop_thread import BlockHandle, DirectHandle, Handle, blocking


class Rule(BlockHandle):
    """A behavior rule for simulated pods, as returned by the methods of `Pods`.

    Use it to make a failure temporary. The rule lasts until its `with` block exits, or until `end` is called.
    A rule that ends without having affected a pod raises `UnusedFaultError`, unless it is optional.

    Example:

        rule = kube.pods("app=web").image_pull_error(optional=True)
        ...  # check that the code under test reports the failure
        rule.end()
    """

    _inner: PodRule

    @property
    def is_over(self) -> bool:
        """Whether the rule is no longer active."""
        return self._inner.is_over

    def end(self) -> None:
        """Ends the rule, so that the pods behave normally again. It is idempotent.

        Raises:
            UnusedFaultError: The rule has affected no pod, and is not optional. While another exception is being
                handled, as in a `finally` clause, this is left for the end of the test.
        """
        self.__exit__(*sys.exc_info())


class Pods(Handle):
    """A selection of existing and future simulated pods, as returned by `kube.pods`.

    Use it to script how the pods behave: they can start slowly, crash, run out of memory, and so on. Each method
    returns a `Rule`. If several rules apply to a pod, the newest one wins. Durations are in seconds of the cluster's
    clock, and exit codes range from 0 to 255.

    Example:

        with kube.pods("app=web").crash_loop(exit_code=3, optional=True):
            kube.advance(minutes=2)
    """

    hold = blocking(PodSelection.hold, handle=Rule)
    slow_start = blocking(PodSelection.slow_start, handle=Rule)
    image_pull_error = blocking(PodSelection.image_pull_error, handle=Rule)
    keep_running = blocking(PodSelection.keep_running, handle=Rule)
    not_ready = blocking(PodSelection.not_ready, handle=Rule)
    crash_loop = blocking(PodSelection.crash_loop, handle=Rule)
    out_of_memory = blocking(PodSelection.out_of_memory, handle=Rule)
    fail = blocking(PodSelection.fail, handle=Rule)
    finish = blocking(PodSelection.finish, handle=Rule)
    handle_term = blocking(PodSelection.handle_term, handle=Rule)
    use = blocking(PodSelection.use, handle=Rule)
    on_logs = blocking(PodSelection.on_logs, handle=Rule)
    on_exec = blocking(PodSelection.on_exec, handle=Rule)


class Device(Handle):
    """A DRA device of a simulated node, as returned by `kube.node(…).device`.

    Use it to test how workloads react when a device, such as a GPU, fails or disappears.

    Example:

        gpu = kube.node("node-0").device("gpu-3")
        gpu.fail()
        gpu.recover()
    """

    _inner: DeviceHandle

    @property
    def name(self) -> str:
        """The device's name in the driver's ResourceSlices, such as "gpu-3"."""
        return self._inner.name

    @property
    def driver(self) -> str:
        """The name of the DRA driver that publishes the device."""
        return self._inner.driver

    fail = blocking(DeviceHandle.fail)
    busy = blocking(DeviceHandle.busy)
    remove = blocking(DeviceHandle.remove)
    recover = blocking(DeviceHandle.recover)


class Node(Handle):
    """A simulated node, as returned by `kube.node` and `kube.add_node`.

    Use it to test node failure and maintenance.

    Example:

        node = kube.node("node-0")
        node.fail()
        kube.advance(minutes=1)  # the node lifecycle controller marks it NotReady
        node.recover()
    """

    _inner: NodeHandle

    @property
    def name(self) -> str:
        """The name of the Node object."""
        return self._inner.name

    fail = blocking(NodeHandle.fail)
    recover = blocking(NodeHandle.recover)
    drain = blocking(NodeHandle.drain)
    cordon = blocking(NodeHandle.cordon)
    uncordon = blocking(NodeHandle.uncordon)
    remove = blocking(NodeHandle.remove)
    device = blocking(NodeHandle.device, handle=Device)
    devices = blocking(NodeHandle.devices)


class AsyncPods(DirectHandle, Pods):
    """A selection of the pods of an `AsyncLocalCluster`. It has the methods of `Pods` as coroutines.

    Example:

        async with AsyncLocalCluster() as cluster:
            rule = await cluster.pods("app=web").crash_loop(optional=True)
            rule.end()
    """


class AsyncDevice(DirectHandle, Device):
    """A device of an `AsyncLocalCluster`. It has the methods of `Device` as coroutines.

    Example:

        async with AsyncLocalCluster(devices="h100") as cluster:
            await cluster.node("node-0").device("gpu-3").fail()
    """


class AsyncNode(DirectHandle, Node):
    """A node of an `AsyncLocalCluster`. It has the methods of `Node` as coroutines, except that `device` needs no `await`.

    Example:

        async with AsyncLocalCluster() as cluster:
            await cluster.node("node-0").fail()
    """

    @checked
    def device(self, name: str, driver: str = "") -> AsyncDevice:  # type: ignore[override]
        """Returns a handle for one of the node's devices. `Node.device` has the details."""
        return AsyncDevice(self._inner.device(name, driver))
