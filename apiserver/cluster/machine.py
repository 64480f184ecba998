"""The environment of pods on real nodes: a network for all of them, and a container runtime for each node."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

from apiserver.client import LoopClock
from apiserver.nodes.kubelet import read_log
from apiserver.nodes.reports import LogQuery
from apiserver.nodes.runtimes import ContainerConfig, PortMapping, Runtime, RuntimeFailure, SandboxConfig
from apiserver.nodes.runtimes.cri import Containerd, CriRuntime, ImageArchives, lock_dir
from apiserver.nodes.runtimes.node_network import BareNode, NodeNamespace, open_namespace, open_node
from apiserver.nodes.runtimes.process import ProcessRuntime
from kvcluster.process.private_dir import PrivateDir
from kvcluster.timing.clock import Clock, SystemClock

log = logging.getLogger(__name__)

NAME = "container"
"""Of the container, its pod and its node, if there is only one."""

OpenRuntime = Callable[[str, str], AbstractAsyncContextManager[Runtime]]
"""(name, address) of a node → its runtime."""


class Machine(NamedTuple):
    """The network and the runtimes of real nodes. Closing the runtime of a node ends all its pods."""

    network: NodeNamespace | BareNode
    open_runtime: OpenRuntime


@asynccontextmanager
async def open_machine(runtime: str, clock: Clock = SystemClock()) -> AsyncIterator[Machine]:
    """Starts the network and the runtimes. runtime: see `RUNTIMES`. clock: the kubelets'.

    Raises NamespacesRejectedError and RuntimeFailure.
    """
    kind, _, socket = runtime.partition(":")
    if kind == "process":
        network = await open_node()
        try:
            yield Machine(network, partial(_open_process, network, clock))
        finally:
            await network.close()
    elif socket:
        outside = BareNode()
        outside.limits = (
            "Pods have the network of their container runtime: there are no Services and no names of the cluster."
        )
        await outside.start()
        try:
            yield Machine(outside, lambda name, address: opened(CriRuntime(socket, name, address=address)))
        finally:
            await outside.close()
    else:
        with lock_dir() as directory, PrivateDir() as sockets:
            node = await open_namespace(runs_images=True)
            try:
                containerd = Containerd(node, directory, Path(sockets), ImageArchives(), is_rootless=os.getuid() != 0)
                await containerd.start()
                yield Machine(node, lambda name, address: opened(containerd.runtime(name, address)))
            finally:
                await node.close()


@asynccontextmanager
async def _open_process(
    network: NodeNamespace | BareNode, clock: Clock, name: str, address: str
) -> AsyncIterator[Runtime]:
    runtime = ProcessRuntime(network, address, clock=clock)
    try:
        yield runtime
    finally:
        await runtime.close()


@asynccontextmanager
async def opened(runtime: CriRuntime) -> AsyncIterator[Runtime]:
    """Opens a runtime, and at the end removes its pods and closes it."""
    await runtime.open()
    try:
        yield runtime
    finally:
        try:
            removals = [runtime.remove_sandbox(sandbox.id) for sandbox in await runtime.list_sandboxes()]
            for failure in filter(None, await asyncio.gather(*removals, return_exceptions=True)):
                raise failure
        except RuntimeFailure as error:  # other nodes continue
            log.warning("pods of a node that has ended cannot be removed: %s", error)
        finally:
            await runtime.close()


async def run_container(
    image: str, write: Callable[[bytes], object], *, command: Sequence[str] = (), ports: Mapping[int, int] = {}
) -> int:
    """Runs one container without a cluster, and returns its exit code. If this is cancelled, the container is killed.

    write: gets the output. command: replaces that of the image. ports: of this machine, at 127.0.0.1, and the ports of the
    container that they lead to. Raises RuntimeFailure, and NamespacesRejectedError if this machine rejects namespaces.
    """
    with PrivateDir() as logs:
        async with (
            open_machine("cri") as machine,
            machine.network.node_address() as address,
            machine.open_runtime(NAME, address) as runtime,
        ):
            mappings = [PortMapping(inner, outer, host_ip="127.0.0.1") for outer, inner in ports.items()]
            found = await runtime.pull_image(image)
            sandbox = await runtime.run_sandbox(SandboxConfig(NAME, "default", uuid4().hex, NAME, logs, ports=mappings))
            config = ContainerConfig(NAME, found, "log", args=command)
            container = await runtime.create_container(sandbox.id, config)
            ended = asyncio.create_task(_wait_ended(runtime, container))
            await runtime.start_container(container)
            async for text in read_log(
                Path(logs) / "log", LogQuery(follow=True), LoopClock(), lambda: not ended.done()
            ):
                write(text)
            return await ended


async def _wait_ended(runtime: Runtime, container_id: str) -> int:
    """Returns the exit code of a container."""
    changed = asyncio.Event()
    runtime.on_change = lambda _: changed.set()
    while True:
        changed.clear()
        for each in await runtime.list_containers():
            if each.id == container_id and each.state == "exited":
                return each.exit_code
        await changed.wait()
