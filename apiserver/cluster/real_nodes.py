"""Nodes whose pods are running programs, all on this machine.

    run ─► a network for all pods (runtimes/node_network) ─► for each node: a container runtime and a kubelet
       ├─► Services and DNS in that network (proxy)
       └─► the cloud of this machine (clouds/local), and controllers for it and for volumes

When `run` ends, or this process is killed, no pod is left running.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path

from apiserver.client import Client, LoopClock, TimerClock
from apiserver.cluster.machine import Machine, open_machine
from apiserver.controllers import ControllerManager, LocalVolumeController
from apiserver.controllers.clouds import UNINITIALIZED, LocalCloud, LocalInstanceController, cloud_controllers
from apiserver.nodes.kubelet import ClusterDns, Kubelet, NodeIdentity
from apiserver.nodes.proxy import ServiceNetwork, ServiceProxy
from apiserver.nodes.runtimes.node_network import NodeNamespace
from kvcluster.process.private_dir import PrivateDir

log = logging.getLogger(__name__)

CHECK_S = 1.0
RESTART_S = 10.0
"""How long after an error a kubelet is started again: RestartSec of kubeadm's systemd unit."""
SERVICES = ServiceNetwork()
CLOUD_AGENT, PROXY_AGENT = "cloud-controller-manager/kvcluster", "kube-proxy/kvcluster"


class RealNodes:
    """Runs several nodes on this machine: node-FIRST, node-FIRST+1, …

    client        of the API server
    count         number of nodes
    clock         for delays, and the times in the objects
    runtime       see `RUNTIMES`
    first         number of the first node
    host          address of this machine where API servers that cannot use unix sockets reach the kubelets; "": nowhere
    open_machine  opens the network and the runtimes of the nodes; a test can give others
    """

    def __init__(
        self,
        client: Client,
        count: int,
        clock: TimerClock | None = None,
        *,
        runtime: str,
        first: int = 0,
        host: str = "",
        open_machine: Callable[[str, TimerClock], AbstractAsyncContextManager[Machine]] = open_machine,
    ) -> None:
        self._open_machine = open_machine
        self._runtime = runtime
        self._client = client
        self._host = host
        self._indexes = range(first, first + count)
        self._clock: TimerClock = clock or LoopClock()
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._lost: set[str] = set()
        self._killed: set[str] = set()
        self._paused: dict[str, asyncio.Event] = {}  # set when the kubelet may start again
        self._kubelet_tasks: dict[str, asyncio.Task[None]] = {}
        self._start: Callable[[str], None] | None = None
        self.kubelets: dict[str, Kubelet] = {}  # those that run, by the name of their node

    async def run(self) -> None:
        """Registers the nodes and runs their pods until cancelled."""
        with PrivateDir() as private:
            async with self._open_machine(self._runtime, self._clock) as machine:
                if machine.network.limits:
                    log.warning("%s", machine.network.limits)
                try:
                    await self._run(machine, Path(private))
                finally:
                    await machine.network.remove_dir(private)

    async def _run(self, machine: Machine, directory: Path) -> None:
        network = machine.network

        def start(name: str) -> None:
            self._tasks[name] = group.create_task(self._run_node(name, machine, directory / name))

        self._start = start
        datagrams = network.connect_datagrams if isinstance(network, NodeNamespace) else None
        cloud = LocalCloud(self._lost, network.connect, datagrams)
        others = cloud_controllers(cloud) | {
            "local-volume-controller": partial(
                LocalVolumeController, directory=directory / "volumes", remove_dir=network.remove_dir
            ),
            "local-instance-controller": partial(
                LocalInstanceController, instances=self._tasks, start=start, end=self._remove
            ),
        }
        manager = ControllerManager(self._client.acting_as(CLOUD_AGENT), self._clock, (), others=others)
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(manager.run())
                if isinstance(network, NodeNamespace):
                    group.create_task(
                        ServiceProxy(self._client.acting_as(PROXY_AGENT), network, self._clock, SERVICES).run()
                    )
                for index in self._indexes:
                    start(f"node-{index}")
                while network.is_running:
                    await self._clock.routine.sleep(CHECK_S)
                raise RuntimeError("the network of the pods has ended, and the pods with it")
        finally:
            cloud.close()

    async def _run_node(self, name: str, machine: Machine, directory: Path) -> None:
        """Runs a node until cancelled. If its kubelet fails, the pods continue to run, and a new kubelet finds them."""
        taint = {"key": UNINITIALIZED, "value": "true", "effect": "NoSchedule"}
        has_services = isinstance(machine.network, NodeNamespace)
        dns = ClusterDns(SERVICES.dns_address if has_services else "", SERVICES.domain)
        task = asyncio.current_task()
        assert task is not None
        async with machine.network.node_address() as address, machine.open_runtime(name, address) as runtime:
            identity = NodeIdentity(name, address, self._host, taints=(taint,))
            while True:
                self.kubelets[name] = kubelet = Kubelet(
                    self._client, runtime, identity, directory, self._clock, dns=dns
                )
                self._kubelet_tasks[name] = running = asyncio.create_task(kubelet.run())
                try:
                    await running
                except asyncio.CancelledError:
                    if task.cancelling():
                        raise
                except Exception:
                    log.exception("the kubelet of %s has failed", name)
                finally:
                    del self.kubelets[name]
                if task.cancelling():  # the kubelet was cancelled, and failed while it ended
                    return
                if name in self._paused:
                    await self._paused[name].wait()
                else:
                    await self._clock.sleep(RESTART_S)

    async def kill(self, name: str) -> None:
        """Ends a node's kubelet and its programs at once, as a power failure does. Raises ValueError if it does not run."""
        if name not in self._tasks:
            raise ValueError(f"{name} is not running")
        self._lost.add(name)
        self._killed.add(name)
        await self._end(name)

    async def pause(self, name: str) -> None:
        """Ends only the kubelet; the programs continue to run. Raises ValueError if it does not run."""
        if name not in self.kubelets:
            raise ValueError(f"{name} is not running")
        self._paused[name] = asyncio.Event()
        running = self._kubelet_tasks[name]
        running.cancel()
        await asyncio.wait([running])

    def start(self, name: str) -> None:
        """Starts a node again after `kill`, or its kubelet after `pause`. Raises ValueError if neither has ended it."""
        if name in self._paused:
            self._paused.pop(name).set()
            return
        if name not in self._killed or name in self._tasks:
            raise ValueError(f"{name} is running" if name in self._tasks else f"there is no node {name}")
        self._killed.remove(name)
        self._lost.discard(name)
        assert self._start is not None
        self._start(name)

    async def _remove(self, name: str) -> None:
        """Ends a node whose Node object was deleted. A later node may have the same name."""
        if name in self._tasks:
            await self._end(name)
        self._lost.discard(name)

    async def _end(self, name: str) -> None:
        task = self._tasks.pop(name)
        self._paused.pop(name, None)
        task.cancel()
        await asyncio.wait([task])
