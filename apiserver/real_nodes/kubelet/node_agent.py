"""Registers the Node and keeps its status up to date. Upstream: pkg/kubelet/kubelet_node_status.go."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

from apiserver.client import Client, EventRecorder, ServerUnreachableError, TimerClock
from apiserver.errors import StatusError, ignoring
from apiserver.nodes.registration import RENEW_INTERVAL_S, NodeRegistration
from apiserver.nodes.reports.extended_resources import AllocatableChanges, find_allocatable_changes
from apiserver.nodes.reports.node_conditions import build_node_conditions, kubelet_version
from apiserver.nodes.runtime import Runtime, RuntimeFailure
from apiserver.objects import api
from apiserver.objects.semantics.node_features import declared_features_status
from apiserver.real_nodes.kubelet.host_facts import read_node_info
from kvcluster.support.process.architecture import architecture

log = logging.getLogger(__name__)

MIN_INTERVAL_S = 1.0
"""The minimum interval between two reports.

It rate-limits the updates that a flapping driver causes. A change reaches the Node up to this much later.
"""


class NodeIdentity(NamedTuple):
    """The configured properties of a Node."""

    name: str
    address: str
    # The address for API servers that cannot use the kubelet's unix socket. "" and 0 disable it.
    host: str = ""
    port: int = 0
    # These are added to the default labels and annotations.
    labels: Mapping[str, str] = frozendict()
    annotations: Mapping[str, str] = frozendict()
    # Taints are set only when the Node is created.
    taints: tuple[api.Taint, ...] = ()


class NodeAgent:
    """Reports one node. `register` creates the Node, and then `run` keeps it up to date.

    Args:
        client: A client of the API server.
        runtime: The container runtime. Its problems make the node NotReady.
        clock: Supplies delays and timestamps.
        recorder: Records an event when the kubelet starts.
        identity: The properties of the Node.
        capacity: The quantities by resource name.
        devices: Returns the capacity and the allocatable quantities of extended resources.
    """

    def __init__(
        self,
        client: Client,
        runtime: Runtime,
        clock: TimerClock,
        recorder: EventRecorder,
        identity: NodeIdentity,
        capacity: Mapping[str, str],
        devices: Callable[[], tuple[Mapping[str, str], Mapping[str, str]]],
    ) -> None:
        self._client = client
        self._runtime = runtime
        self._clock = clock
        self._recorder = recorder
        self._identity = identity
        self._capacity = capacity
        self._devices = devices
        self._reported_devices = devices()
        self._is_due = asyncio.Event()
        self._registration = NodeRegistration(client, clock, identity.name)
        self._problems: list[str] = []
        self._version = ""
        self._accepted: api.NodeStatus = {}  # the status in the response to the last write
        self._seen: api.NodeStatus = {}  # the status that the last heartbeat has read
        self._allocatable_changes: AllocatableChanges = {}

    async def register(self) -> None:
        """Creates or updates the Node. Raises as NodeRegistration.register does."""
        node = await self._registration.register(self._build)
        self._accepted = node["status"]
        self._recorder.event(node, "Normal", "Starting", "Starting kubelet.")

    async def run(self) -> None:
        """Renews the Lease every 10 s, and writes the status if it has changed, was overwritten, or is 5 min old."""
        while True:
            timer = self._clock.routine.call_later(RENEW_INTERVAL_S, self._is_due.set)
            await self._clock.routine.sleep(MIN_INTERVAL_S)
            await self._is_due.wait()
            timer.cancel()
            self._is_due.clear()
            try:
                await self._heartbeat()
            except (StatusError, ServerUnreachableError) as error:
                log.info("the heartbeat of node %s failed: %s", self._identity.name, error)

    def report_soon(self) -> None:
        """Triggers a status update if the device capacity has changed."""
        if self._devices() != self._reported_devices:
            self._is_due.set()

    async def _heartbeat(self) -> None:
        problems = await self._find_problems()
        node = None
        with ignoring("NotFound"):
            node = await self._client.get(api.NODES, self._identity.name)
        if node is None:
            return  # a deleted Node is not registered again until the kubelet restarts
        await self._registration.renew(node)
        await self._follow_capacity(node)
        devices = self._devices()
        has_changed = problems != self._problems or devices != self._reported_devices
        if self._registration.is_report_due or has_changed or node.get("status") != self._accepted:
            self._problems, self._accepted = problems, {}  # if the write fails, the next heartbeat retries it
            node = await self._registration.report(node, await self._build_status())
            self._reported_devices, self._accepted = devices, node["status"]

    async def _follow_capacity(self, node: api.Node) -> None:
        """Makes the extended resources allocatable that a client has added. `_build_status` reports the node's own."""
        status = node.get("status") or {}
        changes = find_allocatable_changes(self._seen, status, self._allocatable_changes)
        own = {*self._capacity, *self._devices()[0]}
        self._seen = status
        self._allocatable_changes = {name: quantity for name, quantity in changes.items() if name not in own}
        if not self._allocatable_changes:
            return
        written = await self._registration.update_allocatable(node, self._allocatable_changes)
        if written is not None:  # The next heartbeat must not take this write for that of a client.
            self._seen, self._allocatable_changes = written["status"], {}

    async def _build_status(self) -> api.NodeStatus:
        with suppress(RuntimeFailure):  # an unresponsive runtime is reported among the problems
            self._version = "://".join(await self._runtime.version())
        identity, devices = self._identity, self._devices()
        status: api.NodeStatus = {
            "capacity": {**self._capacity, **devices[0]},
            "allocatable": {**self._capacity, **devices[1]},
            "conditions": build_node_conditions(self._clock.now_s(), self._problems),
            "addresses": [
                *(
                    [{"type": "InternalIP", "address": identity.host}] if identity.host else ()
                ),  # API servers use the first InternalIP
                {"type": "InternalIP", "address": identity.address},
                {"type": "Hostname", "address": identity.host or identity.name},
            ],
            "nodeInfo": {**read_node_info(identity.name, self._version), "kubeletVersion": kubelet_version()},
            "images": await self._images(),
            **declared_features_status(),
        }
        if identity.port:
            status["daemonEndpoints"] = {"kubeletEndpoint": {"Port": identity.port}}
        return status

    async def _find_problems(self) -> list[str]:
        try:
            async with asyncio.timeout(RENEW_INTERVAL_S):
                return await self._runtime.problems()
        except (RuntimeFailure, TimeoutError) as error:
            return [f"container runtime is down: {error}"]

    async def _images(self) -> list[api.ContainerImage]:
        try:
            return [
                {"names": list(image.names), "sizeBytes": image.size_bytes}
                for image in await self._runtime.list_images()
            ]
        except RuntimeFailure:
            return []

    async def _build(self) -> api.Node:
        """Builds the Node with its status."""
        self._problems = await self._find_problems()
        identity, arch = self._identity, architecture()
        labels = {
            "beta.kubernetes.io/arch": arch,
            "beta.kubernetes.io/os": "linux",
            "kubernetes.io/arch": arch,
            "kubernetes.io/hostname": identity.name,
            "kubernetes.io/os": "linux",
        }
        return {
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {
                "name": identity.name,
                "labels": labels | dict(identity.labels),
                "annotations": dict(identity.annotations),
            },
            "spec": {"taints": list(identity.taints)} if identity.taints else {},
            "status": await self._build_status(),
        }
