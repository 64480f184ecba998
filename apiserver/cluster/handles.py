"""What the methods of a LocalCluster return: nodes, devices, pods, faults and requests. Their methods block, as its own do."""

from __future__ import annotations

from collections.abc import Iterator

from apiserver.nodes.simulated import DeviceHandle, NodeHandle, PodRule, PodSelection
from apiserver.server.fault_injection import FaultRule, Journal, LoggedRequest
from kvcluster.process.loop_thread import Handle, blocking


class Fault(Handle):
    """A fault of the API server, from `kube.fail` and others. It lasts until its `with` block ends, or until `end`."""

    _inner: FaultRule

    @property
    def hits(self) -> int:
        """The number of requests that it has affected; for watches whose events are delayed, the number of events."""
        return self._inner.hits

    @property
    def is_over(self) -> bool:
        """Whether it has ended."""
        return self._inner.is_over

    wait = blocking(FaultRule.wait)
    end = blocking(FaultRule.end)


class Rule(Handle):
    """What happens to some pods, from a method of `kube.pods(…)`. It lasts until its `with` block ends, or until `end`."""

    _inner: PodRule

    @property
    def is_over(self) -> bool:
        """Whether it has ended."""
        return self._inner.is_over

    end = blocking(PodRule.end)


class Pods(Handle):
    """Existing and future pods that `kube.pods` has selected. If several rules apply to a pod, the newest counts.

    Arguments of several methods:

    exit_code  of the containers, 0 to 255
    seconds    in the cluster's time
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
    """A device of a simulated node, from `kube.node(…).device`."""

    _inner: DeviceHandle

    @property
    def name(self) -> str:
        """Its name in the driver's ResourceSlices, such as "gpu-3"."""
        return self._inner.name

    @property
    def driver(self) -> str:
        """The name of the driver that publishes it."""
        return self._inner.driver

    fail = blocking(DeviceHandle.fail)
    busy = blocking(DeviceHandle.busy)
    remove = blocking(DeviceHandle.remove)
    recover = blocking(DeviceHandle.recover)


class Node(Handle):
    """A simulated node, from `kube.node`."""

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


class Requests(Handle):
    """The requests to the API server, the oldest first: `kube.requests`. `print` shows the last ones as a table."""

    count = blocking(Journal.count)
    filter = blocking(Journal.filter)
    wait = blocking(Journal.wait)
    tail = blocking(Journal.tail)
    clear = blocking(Journal.clear)

    def __iter__(self) -> Iterator[LoggedRequest]:
        return iter(self._call(list, self._inner))

    def __len__(self) -> int:
        return int(self._call(len, self._inner))
