"""The host environment of real nodes: one shared pod network, and a container runtime for each node."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

from apiserver.client import LoopClock
from apiserver.errors import UnusableHostError
from apiserver.nodes.reports.log_query import LogQuery
from apiserver.nodes.runtime import ContainerConfig, PortMapping, Runtime, RuntimeFailure, SandboxConfig
from apiserver.real_nodes.host_check import explain_rejected_namespaces, explain_runtime_failure
from apiserver.real_nodes.kubelet import read_log
from apiserver.real_nodes.runtimes.cri import Containerd, CriRuntime, ImageArchives, lock_dir, own_cgroup
from apiserver.real_nodes.runtimes.node_network import (
    BareNode,
    NamespacesRejectedError,
    NodeNamespace,
    open_namespace,
    open_node,
)
from apiserver.real_nodes.runtimes.process import ProcessRuntime
from kvcluster.support.concurrency.tasks import Nursery, finish_all
from kvcluster.support.files.private_dir import PrivateDir, choose_socket_dir
from kvcluster.support.timing.clock import Clock, SystemClock

log = logging.getLogger(__name__)

NAME = "container"
"""The name of the container, pod and node in `run_container`."""
TRIAL = "Trial"
"""The name of the pod and node in `_try_sandbox`. No node of a cluster has a capital letter in its name."""

OpenRuntime = Callable[[str, str], AbstractAsyncContextManager[Runtime]]
"""Opens the runtime of a node, given the node's name and address."""


class NodeHost(NamedTuple):
    """The network and the runtimes of real nodes. Closing a node's runtime terminates all its pods.

    Attributes:
        containerd_dir: The state directory of the containerd that was started for the nodes, if there is one.
    """

    network: NodeNamespace | BareNode
    open_runtime: OpenRuntime
    containerd_dir: Path | None = None


@asynccontextmanager
async def open_node_host(
    runtime: str, clock: Clock = SystemClock(), *, allow_host_namespaces: bool = False
) -> AsyncIterator[NodeHost]:
    """Starts the pod network and the container runtimes.

    `runtime` is an internal runtime name (see `RUNTIMES` in cluster/runtimes.py). `clock` is the clock of the kubelets.
    `allow_host_namespaces` is for CriRuntime; the runtime `process` never shares them with a pod.
    Raises UnusableHostError if the containerd of the runtime `cri` cannot start a sandbox.
    """
    kind, _, socket = runtime.partition(":")
    if kind == "process":
        network = await open_node()
        try:
            yield NodeHost(network, partial(_open_process, network, clock))
        finally:
            await network.close()
    elif socket:
        bare_node = BareNode()
        bare_node.limitations = (
            "Pods have the network of their container runtime: there are no Services and no cluster DNS."
        )
        await bare_node.start()
        new_runtime = partial(CriRuntime, socket, allow_host_namespaces=allow_host_namespaces)
        try:
            yield NodeHost(bare_node, lambda name, address: opened(new_runtime(name, address=address)))
        finally:
            await bare_node.close()
    else:
        with lock_dir() as directory, PrivateDir(choose_socket_dir()) as sockets, own_cgroup(Path(sockets)):
            try:
                node = await open_namespace(runs_images=True)
            except NamespacesRejectedError as error:
                raise UnusableHostError(explain_rejected_namespaces(str(error))) from error
            containerd = Containerd(node, directory, Path(sockets), ImageArchives(), is_rootless=os.getuid() != 0)
            try:
                try:
                    await containerd.start()
                    await _try_sandbox(containerd.runtime(TRIAL, node.address), sockets)
                except RuntimeFailure as error:
                    raise UnusableHostError(explain_runtime_failure(error.message, directory)) from error
                runtime_of = partial(containerd.runtime, allow_host_namespaces=allow_host_namespaces)
                yield NodeHost(node, lambda name, address: opened(runtime_of(name, address)), directory)
            finally:
                await node.close()
                await containerd.close()


async def _try_sandbox(runtime: CriRuntime, log_dir: str) -> None:
    """Starts and removes a sandbox. containerd reports that it is ready even if runc or the CNI plugins cannot work."""
    try:
        await runtime.run_sandbox(SandboxConfig(TRIAL, "default", uuid4().hex, TRIAL, log_dir))
        for sandbox in await runtime.list_sandboxes():  # also those that failed trials have left
            with suppress(RuntimeFailure):  # a leftover does not keep pods from running
                await runtime.remove_sandbox(sandbox.id)
    finally:
        await runtime.close()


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
    """Opens a runtime. On exit, removes its pods and closes it."""
    await runtime.open()
    try:
        yield runtime
    finally:
        try:
            removals = [runtime.remove_sandbox(sandbox.id) for sandbox in await runtime.list_sandboxes()]
            await finish_all(*removals, expected=(RuntimeFailure,))
        except RuntimeFailure as error:  # the other nodes keep running
            log.warning("pods of a stopped node cannot be removed: %s", error)
        finally:
            await runtime.close()


async def run_container(
    image: str, write: Callable[[bytes], object], *, command: Sequence[str] = (), ports: Mapping[int, int] = {}
) -> int:
    """Runs one container without a cluster, and returns its exit code. Cancellation kills the container.

    Args:
        write: Receives the container's output.
        command: Replaces the image's command.
        ports: Maps host ports on 127.0.0.1 to container ports.

    Raises:
        RuntimeFailure: The container runtime has failed.
        UnusableHostError: The host cannot run containers.
    """
    with PrivateDir() as logs:
        async with (
            open_node_host("cri") as host,
            host.network.node_address() as address,
            host.open_runtime(NAME, address) as runtime,
            Nursery(expected=(RuntimeFailure,)) as nursery,
        ):
            mappings = [
                PortMapping(container_port, host_port, host_ip="127.0.0.1")
                for host_port, container_port in ports.items()
            ]
            pulled_image = await runtime.pull_image(image)
            sandbox = await runtime.run_sandbox(SandboxConfig(NAME, "default", uuid4().hex, NAME, logs, ports=mappings))
            if sandbox.port_problems:  # Without a cluster, nothing else leads to the container.
                raise RuntimeFailure("CreatePodSandboxError", "; ".join(sandbox.port_problems))
            config = ContainerConfig(NAME, pulled_image, "log", args=command)
            container = await runtime.create_container(sandbox.id, config)
            exited = nursery.start(_wait_exited(runtime, container), "exit of the container")
            await runtime.start_container(container)
            async for output in read_log(
                Path(logs) / "log", LogQuery(follow=True), LoopClock(), lambda: not exited.done()
            ):
                write(output)
            return await exited


async def _wait_exited(runtime: Runtime, container_id: str) -> int:
    """Waits until a container exits, and returns its exit code."""
    changed = asyncio.Event()
    runtime.on_change = lambda _: changed.set()
    while True:
        changed.clear()
        for container in await runtime.list_containers():
            if container.id == container_id and container.state == "exited":
                return container.exit_code
        await changed.wait()
