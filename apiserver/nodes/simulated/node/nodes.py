"""Registration, lease renewal and status heartbeats of simulated nodes.

Every node renews its lease every RENEW_INTERVAL_S. Renewals are spread over the interval in groups, with one group
every GROUP_INTERVAL_S. A group needs one timer and, if the API server is in the same process, one call. The work queue
holds the numbers of the groups that are due, and the names of nodes that need individual requests: a status report, or
a renewal that the batch left out.

During an `advance`, the renewals and the periodic status reports that nobody observes are skipped (decision 0061). The node
then stays in the rhythm of its group. It remembers what it has left out of its last heartbeat, and writes that afterward if
the next heartbeat may not replace it: because the skip has ended early, the node has failed, or admission may now deny it.

A node whose Node object is deleted is no longer simulated: its lease is not renewed, and its pods are left to the pod
garbage collector. The simulation resumes if a Node of that name is created, or if the node is restarted. A node restores
its conditions and addresses if another client changes them. It keeps changes to its capacity, so that tests can simulate
different hardware, and makes the extended resources among them allocatable. A failed node (node_handle.py) sends nothing.

Upstream: pkg/kubelet/kubelet_node_status.go.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from copy import copy
from dataclasses import replace
from functools import partial
from math import inf
from random import Random
from typing import NamedTuple

from apiserver.client import (
    Client,
    InformerFactory,
    ServerUnreachableError,
    TimerClock,
    TimerHandle,
    WorkQueue,
    is_ready,
    path_of,
)
from apiserver.errors import ORDINARY_ERRORS, StatusError, ignoring
from apiserver.features import FeatureSet, using_features
from apiserver.nodes.registration import (
    LEASE_NAMESPACE,
    RENEW_INTERVAL_S,
    REPORT_INTERVAL_S,
    NodeRegistration,
)
from apiserver.nodes.reports.extended_resources import AllocatableChanges, find_allocatable_changes
from apiserver.nodes.reports.node_conditions import build_node_conditions, has_conditions
from apiserver.nodes.simulated.devices.device_driver import DeviceDriver, dry_run_devices
from apiserver.nodes.simulated.devices.device_status import DeviceStatus
from apiserver.nodes.simulated.devices.devices import DeviceSource, Key
from apiserver.nodes.simulated.node.addresses import PodAddresses, node_address, pod_network
from apiserver.nodes.simulated.node.node_objects import build_addresses, build_boot_id
from apiserver.nodes.simulated.node.node_specs import (
    GROUP_INTERVAL_S,
    NodeSpec,
    build_registered_node,
    draw_renewal_delay_s,
)
from apiserver.objects import api
from apiserver.protocols.kubelet_socket import socket_annotations
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.concurrency.tasks import FirstFailure, run_all
from kvcluster.support.wording import join_first
from kvcluster.virtual_time.skipping import PeriodicWork, Skipper

log = logging.getLogger(__name__)

REGISTRATIONS = 16
"""The maximum number of concurrent registrations.

Further ones wait, so that thousands of nodes do not exhaust the server's limit on writes in flight.
"""
INITIAL_BACKOFF_S = 0.2
MAX_BACKOFF_S = 7.0
"""The backoff after a failed heartbeat, as in the kubelet's lease controller."""
MAX_NAMED = 20
"""The maximum number of nodes that an error message lists.

It is enough to show how they are named. Further ones are counted.
"""
GROUPS = round(RENEW_INTERVAL_S / GROUP_INTERVAL_S)
"""The number of groups between two renewals of a node."""

RenewLeases = Callable[[str, Iterable[str]], Awaitable[set[str]]]
"""A callback that renews a batch of leases, given their namespace and names, and returns the renewed names."""


async def renew_none(namespace: str, names: Iterable[str]) -> set[str]:
    """A no-op batch renewal, so that each node sends its own request."""
    return set()


class SkippedHeartbeat(NamedTuple):
    """A key of the queue: the last skipped heartbeat of a node, which is written afterward."""

    name: str


class Unwritten(NamedTuple):
    """What a node has left out of its last heartbeat, whose monotonic time is `at_s`."""

    at_s: float
    has_renewal: bool
    has_report: bool


class SimulatedNode:
    """The state of one simulated node.

    Attributes:
        name: The name of the Node object.
        index: Determines the addresses of the node and its pods.
        registration: Writes the Node and its Lease.
        labels: Labels of this node, in addition to those of all nodes.
        capacity: Resources of this node, in addition to those of all nodes.
        taints: The taints with which it registers. As on a kubelet, a client can remove them from the Node.
        devices: The devices that its drivers publish.
        published: The UID of the Node object for which the devices are published.
        address: The IP address of the node.
        pods: The IP addresses of its pods.
        present: Whether its Node object exists.
        uid: The UID of that object.
        failed: Whether its kubelet is down.
        pressure: The types of its pressure conditions that are true, such as "MemoryPressure".
        reboots: How often it has rebooted.
        lost_sandboxes: The UIDs of the pods that have lost their sandbox in a reboot, and have no new one yet.
        group: The group with which it renews its lease next; None if it has none.
        unwritten: The skipped parts of its last heartbeat, or None.
        detection_timer: A timer that fires when the control plane has noticed the failure.
    """

    __slots__ = (
        "address",
        "capacity",
        "detection_timer",
        "devices",
        "failed",
        "group",
        "index",
        "labels",
        "lost_sandboxes",
        "name",
        "pods",
        "present",
        "pressure",
        "published",
        "reboots",
        "registration",
        "taints",
        "uid",
        "unwritten",
    )

    def __init__(self, spec: NodeSpec, registration: NodeRegistration, variant: int) -> None:
        self.name = spec.name
        self.index = spec.index
        self.devices = spec.devices
        self.labels, self.capacity = spec.labels, spec.capacity
        self.taints = spec.taints
        self.registration = registration
        self.published = ""
        self.address = node_address(self.index)
        self.pods = PodAddresses(pod_network(self.index), variant)
        self.present = False
        self.failed = False
        self.pressure = spec.pressure
        self.reboots, self.lost_sandboxes = spec.reboots, spec.lost_sandboxes
        self.group: int | None = None
        self.unwritten: Unwritten | None = None
        self.detection_timer: TimerHandle | None = None
        self.uid = ""

    @property
    def boot_id(self) -> str:
        return build_boot_id(self.index, self.reboots)

    def describe(self) -> NodeSpec:
        """Returns the spec of the node as it is now. The spec shares the node's devices."""
        return NodeSpec(
            self.name,
            self.index,
            self.labels,
            self.capacity,
            self.devices,
            self.pressure,
            self.reboots,
            self.lost_sandboxes,
            self.taints,
        )


class _GroupTimes(NamedTuple):
    """The monotonic times at which the groups renew their leases.

    They count from the start of the nodes, because the monotonic time includes the tests before a restore.
    """

    started_s: float

    def find_group(self, time_s: float) -> int:
        """Returns the number of the group whose time is nearest."""
        return round((time_s - self.started_s) / GROUP_INTERVAL_S)

    def find_time_s(self, group: int) -> float:
        return self.started_s + group * GROUP_INTERVAL_S

    def find_last_renewal_s(self, written_s: float, now_s: float) -> float:
        """Returns the time of a node's last renewal up to now, if the ones after `written_s` were skipped."""
        first = self.find_group(written_s + RENEW_INTERVAL_S)
        group = first + GROUPS * ((self.find_group(now_s) - first) // GROUPS)
        if self.find_time_s(group) > now_s:  # rounded as the timer of a group is
            group -= GROUPS
        return self.find_time_s(group) if group >= first else written_s


class SimulatedNodes:
    """All nodes of a fleet. The fleet calls `heartbeat` for each key in `queue`.

    Set `socket` to the path of the kubelet API's socket before the nodes are registered.

    Args:
        client: A client of the API server.
        clock: Supplies delays and timestamps.
        informers: Watches Nodes and ResourceClaims.
        indexes: The indexes of the initial nodes, such as 7 for node-7.
        capacity: Overrides the default resources of all nodes.
        seed: The seed for random delays.
        devices: The devices of every node.
        renew: Renews the leases of many nodes at once.
        features: The version and the features that the nodes report.
        variant: Selects the address at which each node starts to allocate pod IPs.
        skipper: Skips heartbeats, by the names of the nodes.
        late_client: Writes skipped heartbeats afterward, without admission.
        are_reactions_delayed: Whether the controllers see each write a moment later.
    """

    def __init__(
        self,
        client: Client,
        clock: TimerClock,
        informers: InformerFactory,
        indexes: Iterable[int],
        capacity: Mapping[str, str],
        seed: int,
        devices: DeviceSource,
        renew: RenewLeases,
        features: FeatureSet,
        variant: int,
        skipper: Skipper,
        *,
        late_client: Client,
        are_reactions_delayed: bool,
    ) -> None:
        self._skipper = skipper
        self._late_client = late_client
        self._are_reactions_delayed = are_reactions_delayed
        self._client = client
        self._variant = variant
        self._clock = clock
        self._informer = informers.informer(api.NODES)
        self._capacity = capacity
        self._devices = devices
        self._renew = renew
        self.features = features
        self._overwritten: set[str] = set()  # The nodes that must restore their status.
        self._allocatable_changes: dict[
            str, AllocatableChanges
        ] = {}  # Only nodes with unwritten changes have an entry.
        self._rebooting: dict[str, asyncio.Event] = {}  # The nodes that have yet to report their new boot ID.
        self._driver = DeviceDriver(client, informers, self._pool_changed)
        self.failure = FirstFailure()
        """The error of a background task, which ends the run of the fleet."""
        self.device_status = DeviceStatus(client, informers, clock, self._is_healthy, self.failure.set)
        self._random = Random(seed)
        self._nodes: dict[str, SimulatedNode] = {}
        self._deleted: dict[str, None] = {}  # The nodes whose Node was deleted, oldest first.
        self._largest_size = 0
        for index in indexes:
            self._add(self._build_spec(f"node-{index}", index))
        self.socket = ""
        self._may_be_registered = False
        self._group_times = _GroupTimes(clock.monotonic_s())
        self._groups: dict[int, tuple[list[SimulatedNode], TimerHandle]] = {}
        self.queue: WorkQueue[str | int | SkippedHeartbeat] = WorkQueue(
            clock, base_delay_s=INITIAL_BACKOFF_S, max_delay_s=MAX_BACKOFF_S
        )
        self._informer.add_handler(
            on_add=lambda node: self._node_changed({}, node),
            on_update=lambda old, node: self._node_changed(old.get("status") or {}, node),
            on_delete=self._node_deleted,
        )

    def _build_spec(
        self, name: str, index: int, labels: Mapping[str, str] = {}, capacity: Mapping[str, str] = {}
    ) -> NodeSpec:
        return NodeSpec(name, index, labels, capacity, self._devices.for_node(name, index))

    def _add(self, spec: NodeSpec) -> SimulatedNode:
        node = SimulatedNode(spec, NodeRegistration(self._client, self._clock, spec.name), self._variant)
        self._nodes[node.name] = node
        self._deleted.pop(node.name, None)
        return node

    def node_specs(self) -> list[NodeSpec]:
        """Returns the specs of the nodes with their current devices, for `replace` in another fleet."""
        return [replace(node.describe(), devices=copy(node.devices)) for node in self._nodes.values()]

    def replace(self, node_specs: Iterable[NodeSpec]) -> None:
        """Replaces the initial nodes with these, which an earlier fleet may have registered. Call it before `register`."""
        self._may_be_registered = True
        self._nodes.clear()
        for spec in node_specs:
            self._add(replace(spec, devices=copy(spec.devices)))

    def find_down(self) -> tuple[str, ...]:
        """Returns the names of the nodes that have failed or whose Node does not exist."""
        return tuple(name for name in self._nodes if self.find(name) is None)

    def list_present(self) -> list[SimulatedNode]:
        """Returns the nodes that were not removed, even those that have failed."""
        return [node for node in self._nodes.values() if node.present]

    def list_working(self) -> list[str]:
        """Returns the names of the nodes that `find_down` leaves out."""
        return [name for name in self._nodes if self.find(name) is not None]

    def keep_down(self, names: Iterable[str]) -> None:
        """Lets these nodes start as failed, so that they do not register."""
        for name in names:
            self._nodes[name].failed = True

    def find_present(self, name: str) -> SimulatedNode | None:
        """Returns the node if it belongs to the fleet and its Node object exists, or else None."""
        node = self._nodes.get(name)
        return node if node is not None and node.present else None

    def find(self, name: str) -> SimulatedNode | None:
        """Returns the node as `find_present` does, but None if it has failed."""
        node = self.find_present(name)
        return None if node is None or node.failed else node

    def get(self, name: str) -> SimulatedNode:
        """Returns the node, even if it has failed. Raises ValueError if the fleet has no such node."""
        node = self.find_present(name)
        if node is None:
            names = [known.name for known in self.list_present()]
            raise ValueError(f"{name!r} is not a simulated node; available nodes: {join_first(names, MAX_NAMED)}")
        return node

    def allocatable_of(self, name: str) -> dict[str, str]:
        """Returns the node's allocatable resources, as quantities by name."""
        stored = self._informer.get(name) or {}
        return (stored.get("status") or {}).get("allocatable") or {}

    def close(self) -> None:
        """Closes the work queue and cancels all timers."""
        self.queue.close()
        for node in self._nodes.values():
            self.end_skip(node)
        for _, timer in self._groups.values():
            timer.cancel()
        for node in self._nodes.values():
            if node.detection_timer is not None:
                node.detection_timer.cancel()

    async def add(
        self, name: str, labels: Mapping[str, str], capacity: Mapping[str, str], taints: Iterable[api.Taint]
    ) -> None:
        """Registers another node. Raises ValueError if the name is taken or the fleet is full."""
        if self.find_present(name) is not None:
            raise ValueError(f"node {name!r} already exists")
        known = self._nodes.get(name)
        index = known.index if known is not None else 1 + max((node.index for node in self._nodes.values()), default=-1)
        spec = self._build_spec(name, index, labels, capacity)
        node = self._add(replace(spec, taints=tuple(taint.copy() for taint in taints)))
        try:
            await self._register(node)
        except StatusError:
            if not node.present:  # otherwise every restore would try to register the rejected node
                del self._nodes[name]
                if known is not None:
                    self._nodes[name] = known
                    self._deleted[name] = None
            raise

    async def register_if_deleted(self, name: str) -> None:
        """Registers a node again, with its labels, taints, capacity and devices, if its Node object was deleted."""
        known = self._nodes.get(name)
        if known is not None and not known.present:
            await self._register(self._add(replace(known.describe(), pressure=())))

    async def register(self) -> None:
        """Registers every node that has not failed, a few at a time. Waits and raises as NodeRegistration does."""
        limiter = asyncio.Semaphore(REGISTRATIONS)

        async def register(node: SimulatedNode) -> None:
            async with limiter:
                stored = None
                if node.failed or self._may_be_registered:
                    with ignoring("NotFound"):
                        stored = await self._client.get(api.NODES, node.name)
                if node.failed:
                    if stored is not None:
                        node.uid, node.present = stored["metadata"]["uid"], True
                    else:
                        self._deleted[node.name] = None
                    return
                if stored is not None and is_ready(stored):
                    with suppress(StatusError, ServerUnreachableError):  # the registration then retries, or raises
                        await self._take_over(node, stored)
                        return
                if self._may_be_registered:
                    await self._ensure_lease_namespace()
                await self._register(node)

        await run_all(*map(register, self._nodes.values()), expected=ORDINARY_ERRORS)

    async def _ensure_lease_namespace(self) -> None:
        """A registration would wait for the server to create it again, which never happens while the clock stands still."""
        with suppress(StatusError, ServerUnreachableError):  # the registration retries, or reports the problem
            with ignoring("NotFound"):
                await self._client.get(api.NAMESPACES, LEASE_NAMESPACE)
                return
            await self._client.create(api.NAMESPACES, {"metadata": {"name": LEASE_NAMESPACE}})

    async def _take_over(self, node: SimulatedNode, stored: api.Node) -> None:
        """Continues a node of an earlier fleet. A new registration would undo what users have changed in its objects."""
        node.uid, node.present = stored["metadata"]["uid"], True
        annotations = socket_annotations(self.socket)
        if annotations.items() - (stored["metadata"].get("annotations") or {}).items():
            stored = await self._client.patch(api.NODES, node.name, {"metadata": {"annotations": annotations}})
        node.registration.reported_s = self._clock.monotonic_s()
        with ignoring("NotFound"):  # a user has deleted the namespace of the Leases; the next heartbeat tries again
            await node.registration.renew(stored)
        await self.publish_devices(node, preserve_existing=True)
        self._renew_after(node, draw_renewal_delay_s(self._random))

    def resume(self, uids: Mapping[str, str], since_s: float) -> None:
        """Takes over nodes without devices in place of `register`. They registered at the monotonic time `since_s`."""
        self._group_times = _GroupTimes(since_s)
        for name, node in self._nodes.items():
            node.uid = node.published = uids[name]
            node.present = True
            node.registration.reported_s = since_s
            self._renew_after(node, since_s + draw_renewal_delay_s(self._random) - self._clock.monotonic_s())

    async def heartbeat(self, key: str | int | SkippedHeartbeat) -> None:
        """Renews the lease of a node or of a group, and reports the node's status if necessary. Raises if that fails."""
        if isinstance(key, int):
            await self._renew_group(key)
            return
        if isinstance(key, SkippedHeartbeat):
            await self._write_skipped(key.name)
            return
        node, stored = self.find(key), self._informer.get(key)
        if node is None:
            return
        self._skipper.end_beat_skip(node.name)
        if self._may_be_denied(node):
            await self._write_skipped(node.name)
        node.unwritten = None  # this heartbeat replaces it
        has_omitted_renewal = False
        if stored is not None and "capacity" not in (stored.get("status") or {}):
            await node.registration.register(
                lambda: self._build(node), preserve_existing=True
            )  # a user has created this Node
        elif stored is not None:
            if node.name in self._allocatable_changes:
                await node.registration.update_allocatable(stored, self._allocatable_changes[node.name])
            is_report_due = self._is_report_due(node)
            # A report is a heartbeat too. So while only the reports are observed, they need no renewals.
            if is_report_due and self._can_omit(self._describe_renewal(node)):
                await self._report_or_renew(node, stored)
                has_omitted_renewal = True
            else:
                await node.registration.renew(stored)
                if node.name in self._overwritten or is_report_due:
                    await self._report(node, stored, self._clock.now_s())
            if node.published != node.uid:
                await self.publish_devices(node)
        self._schedule_next(node, has_omitted_renewal=has_omitted_renewal)

    async def _report_or_renew(self, node: SimulatedNode, stored: api.Node) -> None:
        """Reports the status in place of a renewal. If that fails, it renews the Lease to stay Ready, and raises."""
        try:
            await self._report(node, stored, self._clock.now_s())
        except StatusError, ServerUnreachableError:
            await node.registration.renew(stored)
            raise

    async def _report(self, node: SimulatedNode, stored: api.Node, at_s: float, client: Client | None = None) -> None:
        conditions = build_node_conditions(at_s, pressure=node.pressure)
        status: api.NodeStatus = {"conditions": conditions, "addresses": build_addresses(node.name, node.address)}
        if node.reboots:
            status["nodeInfo"] = {"bootID": node.boot_id}
        await node.registration.report(stored, status, client)

    def reboot(self, node: SimulatedNode) -> asyncio.Event:
        """Gives a node a new boot ID for its next heartbeat. Returns an event that is set when its Node has that ID."""
        node.reboots += 1
        self._overwritten.add(node.name)
        return self._rebooting.setdefault(node.name, asyncio.Event())

    def set_pressure(self, node: SimulatedNode, pressure: tuple[str, ...]) -> None:
        """Replaces the pressure conditions of a node, which reports them with a heartbeat at once."""
        node.pressure = pressure
        self._overwritten.add(node.name)
        self.queue.add(node.name)

    # -- skipping -------------------------------------------------------------------------------------------------------

    def _describe_renewal(self, node: SimulatedNode) -> PeriodicWork:
        collection, lease = path_of(api.LEASES, LEASE_NAMESPACE), path_of(api.LEASES, LEASE_NAMESPACE, node.name)
        requests = ("PUT", lease), ("GET", lease), ("POST", collection), ("PATCH", lease)
        return PeriodicWork(RENEW_INTERVAL_S, self._client.user_agent, requests)

    def _describe_report(self, node: SimulatedNode) -> PeriodicWork:
        requests = (("PATCH", path_of(api.NODES, None, node.name, "status")),)
        return PeriodicWork(REPORT_INTERVAL_S, self._client.user_agent, requests)

    def _can_omit(self, work: PeriodicWork) -> bool:
        return self._skipper.can_omit(work, next_chance_s=RENEW_INTERVAL_S + GROUP_INTERVAL_S)

    def _is_report_due(self, node: SimulatedNode) -> bool:
        return node.registration.is_report_due and not self._can_omit(self._describe_report(node))

    def _schedule_next(self, node: SimulatedNode, *, has_omitted_renewal: bool = False) -> None:
        """Schedules the heartbeat after a successful one, or begins to skip the heartbeats."""
        node.unwritten = None
        if self._skipper.is_active and self._is_in_order(node):
            now_s = self._clock.monotonic_s()
            skips_reports = not self._skipper.is_observed(self._describe_report(node))
            has_omitted_report = skips_reports and node.registration.is_report_due
            if has_omitted_renewal or has_omitted_report:
                node.unwritten = Unwritten(now_s, has_omitted_renewal, has_omitted_report)
            until_s = inf if skips_reports else node.registration.reported_s + REPORT_INTERVAL_S
            work, resume = self._describe_renewal(node), partial(self._resume, node, now_s, skips_reports)
            find_last_s = partial(self._group_times.find_last_renewal_s, now_s)
            if self._skipper.skip_beats(node.name, work, resume, until_s=until_s, find_last_run_s=find_last_s):
                node.group = None  # a pending group of this node leaves it out
                return
        self._renew_after(node, RENEW_INTERVAL_S)

    def _resume(
        self, node: SimulatedNode, written_s: float, skips_reports: bool, last_s: float, is_early: bool
    ) -> None:
        self._join_group(node, self._group_times.find_group(last_s + RENEW_INTERVAL_S))
        if last_s > written_s:
            was_report_due = last_s - node.registration.reported_s >= REPORT_INTERVAL_S
            node.unwritten = Unwritten(last_s, has_renewal=True, has_report=skips_reports and was_report_due)
        if is_early:  # the clock may stand still before the next heartbeat
            self._enqueue_skipped(node)

    def end_skip(self, node: SimulatedNode) -> None:
        """Ends the skipping of a node's heartbeats. Call it when the node stops sending them."""
        self._skipper.end_beat_skip(node.name)
        self._enqueue_skipped(node)

    def _enqueue_skipped(self, node: SimulatedNode) -> None:
        # After a cancelled `advance`, a delayed reaction to the write would move the clock.
        if node.unwritten is not None and (self._skipper.is_active or not self._are_reactions_delayed):
            self.queue.add(SkippedHeartbeat(node.name))

    def _may_be_denied(self, node: SimulatedNode) -> bool:
        """Returns whether a skipped part of the last heartbeat has got an observer since, such as a policy."""
        unwritten, is_observed = node.unwritten, self._skipper.is_observed
        if unwritten is None:
            return False
        if unwritten.has_renewal and is_observed(self._describe_renewal(node)):
            return True
        return unwritten.has_report and is_observed(self._describe_report(node))

    async def _write_skipped(self, name: str) -> None:
        """Writes a skipped heartbeat with its own time, even if the node has failed since. An observer must not see that.

        The write bypasses admission. The heartbeat was skipped only because it would have passed at its own time, and the
        webhooks and policies may have changed since.
        """
        node, stored = self.find_present(name), self._informer.get(name)
        if node is None or stored is None or node.unwritten is None:
            return
        unwritten, node.unwritten = node.unwritten, None
        at_s = self._clock.now_s() - (self._clock.monotonic_s() - unwritten.at_s)
        self._skipper.on_beats_skipped(name, unwritten.at_s)  # or the write would count as a new heartbeat
        renewal = self._describe_renewal(node)._replace(is_late=True)
        report = self._describe_report(node)._replace(is_late=True)
        with suppress(StatusError, ServerUnreachableError):  # a retry would come after the next heartbeat
            if unwritten.has_renewal and not self._skipper.is_observed(renewal):
                if not self._skipper.is_observed(self._describe_renewal(node)):
                    node.registration.invalidate_lease()  # as the batch of its group would have done
                await node.registration.renew_late(at_s, self._late_client)
            # A report that changes more than its time must pass admission, so it is left to the next heartbeat.
            if unwritten.has_report and name not in self._overwritten and not self._skipper.is_observed(report):
                await self._report(node, stored, at_s, self._late_client)

    # -- changes of nodes, and groups -------------------------------------------------------------------------------------

    def _node_changed(self, old_status: api.NodeStatus, stored: api.Node) -> None:
        node = self._nodes.get(stored["metadata"]["name"])
        if node is None:
            return
        is_new = node.uid != stored["metadata"]["uid"]
        if is_new:
            self._deleted.pop(node.name, None)
            node.uid, node.present = stored["metadata"]["uid"], True
        status = stored.get("status") or {}
        has_addresses = status.get("addresses") == build_addresses(node.name, node.address)
        has_boot_id = not node.reboots or (status.get("nodeInfo") or {}).get("bootID") == node.boot_id
        if has_boot_id and node.name in self._rebooting:
            self._rebooting.pop(node.name).set()
        if has_addresses and has_boot_id and has_conditions(status, node.pressure):
            self._overwritten.discard(node.name)
        else:
            self._overwritten.add(node.name)
        changes = find_allocatable_changes(old_status, status, self._allocatable_changes.pop(node.name, {}))
        if changes:
            self._allocatable_changes[node.name] = changes
        if is_new or changes or node.name in self._overwritten:
            self.queue.add(node.name)

    def _node_deleted(self, stored: api.Node) -> None:
        node = self._nodes.get(stored["metadata"]["name"])
        if node is not None and node.uid == stored["metadata"]["uid"]:
            node.present = False
            node.uid = ""
            self.end_skip(node)
            log.info("node %s was deleted; it is no longer simulated", node.name)
            self._remember_deleted(node.name)

    def _remember_deleted(self, name: str) -> None:
        """Keeps a deleted node, because it may come back. Drops the oldest ones beyond the fleet's largest size.

        So a test can replace all its nodes at once, and an autoscaler can use new names forever.
        """
        self._overwritten.discard(name)
        self._allocatable_changes.pop(name, None)
        self._rebooting.pop(name, None)
        self._largest_size = max(self._largest_size, len(self._nodes) - len(self._deleted))
        self._deleted[name] = None
        while len(self._deleted) > self._largest_size:
            oldest = next(iter(self._deleted))
            del self._deleted[oldest], self._nodes[oldest]

    async def _register(self, node: SimulatedNode) -> None:
        stored = await node.registration.register(lambda: self._build(node), preserve_existing=True)
        node.uid, node.present = stored["metadata"]["uid"], True
        try:
            await self.publish_devices(node)
        except (StatusError, ServerUnreachableError) as error:
            if isinstance(error, StatusError) and error.reason == "Invalid":
                raise
            log.info("the devices of %s cannot be published: %s", node.name, error)
            self.queue.add(node.name)  # `heartbeat` tries again
            return
        self._renew_after(node, draw_renewal_delay_s(self._random))

    def _renew_after(self, node: SimulatedNode, delay_s: float) -> None:
        """Schedules the node's next lease renewal in the group whose time is nearest to `delay_s` seconds from now."""
        self._join_group(node, self._group_times.find_group(self._clock.monotonic_s() + delay_s))

    def _join_group(self, node: SimulatedNode, number: int) -> None:
        node.group = number
        if number not in self._groups:
            delay_s = self._group_times.find_time_s(number) - self._clock.monotonic_s()
            timer = self._clock.routine.call_later(delay_s, self.queue.add, number)
            self._groups[number] = [], timer
        self._groups[number][0].append(node)

    async def _renew_group(self, number: int) -> None:
        due = [
            node for node in self._groups.pop(number)[0] if node.group == number
        ]  # Nodes that have moved to another group have renewed meanwhile.
        try:
            renewed = await self._renew(LEASE_NAMESPACE, [node.name for node in due if self._needs_only_renewal(node)])
        except Exception as error:  # each node retries on its own
            if not isinstance(error, ORDINARY_ERRORS):
                report_bug("renewal of node leases", error)
            log.info("the leases of %d nodes were not renewed together: %s", len(due), error)
            renewed = set()
        for node in due:
            if node.name in renewed:
                node.registration.invalidate_lease()
                self._schedule_next(node)
            else:
                self.queue.add(node.name)

    def _needs_only_renewal(self, node: SimulatedNode) -> bool:
        """Returns whether the node has nothing to do except renew its lease."""
        return self._is_in_order(node) and not self._is_report_due(node)

    def _is_in_order(self, node: SimulatedNode) -> bool:
        """Returns whether the node is running, and has only periodic work."""
        is_running = node.present and not node.failed
        return is_running and node.published == node.uid and node.name not in self._overwritten

    def _is_healthy(self, device: api.DeviceRequestAllocationResult) -> bool:
        """Returns whether a device in the allocation result of a ResourceClaim is healthy."""
        key = Key(device["driver"], device["pool"], device["device"])
        return all(node.devices.is_healthy(key) for node in self._nodes_of(key.pool))

    def _nodes_of(self, pool: str) -> Iterable[SimulatedNode]:
        """Returns the nodes whose drivers publish the pool."""
        return [self._nodes[pool]] if pool in self._nodes else self._nodes.values()

    def _pool_changed(self, pool: str) -> None:
        """Republishes a pool after another client has deleted one of its slices."""
        for node in self._nodes_of(pool):
            node.published = ""
            self.queue.add(node.name)

    async def publish_devices(self, node: SimulatedNode, *, preserve_existing: bool = False) -> None:
        """Publishes the current devices of a node, as `DeviceDriver.publish` does. Raises StatusError."""
        if node.devices.needs_preparation:
            self.device_status.prepare_claims()
        node.published = node.uid  # Set first, because a slice that is deleted during the requests resets it.
        try:
            await self._driver.publish(node.devices, node.name, node.uid, preserve_existing=preserve_existing)
        except BaseException:
            node.published = ""
            raise

    async def replace_devices(self, node: SimulatedNode, source: DeviceSource) -> None:
        """Replaces the devices of a node, with their labels and resources. Raises StatusError and ValueError."""
        replacement = source.for_node(node.name, node.index)
        if source and not (replacement.drivers or replacement.classes or replacement.labels or replacement.capacity):
            raise ValueError(f"devices: none of these objects applies to {node.name}; they name other nodes")
        await dry_run_devices(self._client, replacement)
        await self._driver.remove(node.devices)
        before, node.devices = await self._build(node), replacement
        built = await self._build(node)
        labels = {**dict.fromkeys(before["metadata"]["labels"]), **built["metadata"]["labels"]}
        capacity = {**dict.fromkeys(before["status"]["capacity"]), **built["status"]["capacity"]}
        await self._client.patch(api.NODES, node.name, {"metadata": {"labels": labels}})
        await self._client.patch_status(
            api.NODES, node.name, {"status": {"capacity": capacity, "allocatable": capacity}}
        )
        await self.publish_devices(node)

    async def _build(self, node: SimulatedNode) -> api.Node:
        """Builds the Node with its status."""
        with using_features(self.features):  # a handle calls this in the task of a test
            return build_registered_node(node.describe(), self._capacity, self.socket, self._clock.now_s())
