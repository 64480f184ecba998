"""Node registration, Lease renewal and status updates, shared by real and simulated nodes.

Source of the intervals: the kubelet's defaults (nodeStatusReportFrequency, nodeLeaseDurationSeconds).

Upstream: pkg/kubelet/kubelet_node_status.go and k8s.io/component-helpers/apimachinery/lease.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Literal

from apiserver.client import AnyObject, Client, Object, ServerUnreachableError, TimerClock, is_ready, resource_name
from apiserver.errors import StatusError, ignoring
from apiserver.nodes.reports.pod_conditions import preserve_transition_times
from apiserver.objects import api
from apiserver.objects.meta import format_micro_time
from kvcluster.support.timing.clock import backoff_s
from kvcluster.support.timing.timers import for_step

log = logging.getLogger(__name__)

LEASE_NAMESPACE = "kube-node-lease"
LEASE_DURATION_S = 40
"""The kubelet's default nodeLeaseDurationSeconds."""
RENEW_INTERVAL_S = 10.0
"""A quarter of the lease duration, as in the kubelet."""
REPORT_INTERVAL_S = 300.0
"""The kubelet's default nodeStatusReportFrequency: an unchanged status is written this often."""
INITIAL_BACKOFF_S = 0.2
MAX_BACKOFF_S = 7.0
"""The backoff of the kubelet's registration and of its lease controller."""


class NodeRegistration:
    """The Node object and the Lease of one kubelet.

    Args:
        client: A client of the API server.
        clock: Supplies delays and timestamps.
        name: The name of the node.
    """

    __slots__ = ("_client", "_clock", "_has_renewed", "_lease", "_name", "reported_s")

    def __init__(self, client: Client, clock: TimerClock, name: str) -> None:
        self._client = client
        self._clock = clock
        self._name = name
        self._lease: api.Lease | None = None
        self._has_renewed = False
        self.reported_s = 0.0

    async def register(self, build: Callable[[], Awaitable[api.Node]], *, preserve_existing: bool = False) -> api.Node:
        """Creates or updates the Node and its Lease, and returns the Node. Retries while the API server is starting.

        Args:
            build: Returns the Node with its status. It is called for each attempt.
            preserve_existing: Keeps the labels of an existing Node, and its status if it is ready.

        Raises:
            StatusError: The server rejects the node permanently (Forbidden or Invalid).
        """
        failures = 0
        while True:
            try:
                return await self._register(await build(), preserve_existing=preserve_existing)
            except (ServerUnreachableError, StatusError) as error:
                # 404: the namespace of the leases does not exist yet. 409: a concurrent write.
                if isinstance(error, StatusError) and error.code not in (404, 409, 429) and error.code < 500:
                    raise
                log.info("cannot register node %s yet: %s", self._name, error)
            failures += 1
            delay_s = backoff_s(failures, INITIAL_BACKOFF_S, MAX_BACKOFF_S)
            await for_step(self._clock, delay_s).sleep(delay_s)

    async def renew(self, node: api.Node) -> None:
        """Renews or creates the Lease, which is owned by the Node. After an error, the next call reads the Lease again."""
        lease, self._lease = self._lease, None
        lease = await self._write_lease(lease, node)
        # managedFields are half of the Lease's size, and the server keeps them if an update omits them.
        lease["metadata"].pop("managedFields", None)
        self._lease = lease
        self._has_renewed = True

    async def renew_late(self, at_s: float, client: Client) -> None:
        """Writes a renewal of the past with another client. Unlike `renew`, it does not create a deleted Lease before its time.

        If another client has changed the cached Lease, the next `renew` still gets its conflict.
        """
        patch: AnyObject = {"spec": {"renewTime": format_micro_time(at_s)}}
        if self._lease is not None:
            metadata = {"resourceVersion": self._lease["metadata"]["resourceVersion"]}
            with ignoring("Conflict"):
                self._lease = await client.patch(
                    api.LEASES, self._name, {**patch, "metadata": metadata}, LEASE_NAMESPACE
                )
                self._lease["metadata"].pop("managedFields", None)
                return
        await client.patch(api.LEASES, self._name, patch, LEASE_NAMESPACE)

    def invalidate_lease(self) -> None:
        """Drops the cached Lease. It must be called when the Lease was renewed in another way."""
        self._lease = None
        self._has_renewed = True

    @property
    def is_report_due(self) -> bool:
        """Whether a periodic status report is due, even if nothing has changed."""
        return self._clock.monotonic_s() - self.reported_s >= REPORT_INTERVAL_S

    async def report(self, node: api.Node, status: api.NodeStatus, client: Client | None = None) -> api.Node:
        """Writes fields of the Node's status, and returns the Node. Conditions keep their timestamps from `node`.

        `client` sends this request instead of the registration's own client.
        """
        preserve_transition_times(status, node.get("status") or {})
        patch: AnyObject = status
        if "addresses" in status:  # A strategic merge would merge addresses of the same type.
            patch = {**status, "addresses": [{"$patch": "replace"}, *status["addresses"]]}
        node = await (client or self._client).patch_status(api.NODES, self._name, {"status": patch})
        self.reported_s = self._clock.monotonic_s()
        return node

    async def update_allocatable(self, node: api.Node, changes: Mapping[str, str | None]) -> api.Node | None:
        """Writes allocatable resources, and returns the Node.

        Writes nothing and returns None if the Node has changed since `node`, because a client may have set them meanwhile.
        """
        metadata = {"resourceVersion": node["metadata"]["resourceVersion"]}
        with ignoring("Conflict"):
            return await self._client.patch_status(
                api.NODES, self._name, {"metadata": metadata, "status": {"allocatable": dict(changes)}}
            )
        return None

    async def _write_lease(self, lease: api.Lease | None, node: api.Node) -> api.Lease:
        now = format_micro_time(self._clock.now_s())
        if lease is None and self._has_renewed:  # a create that fails would use up one of the seeded UIDs
            with ignoring("NotFound"):
                lease = await self._client.get(api.LEASES, self._name, LEASE_NAMESPACE)
        if lease is None:
            with ignoring("AlreadyExists"):
                return await self._client.create(api.LEASES, build_lease(node, now))
            lease = await self._client.get(api.LEASES, self._name, LEASE_NAMESPACE)
        return await self._client.update(api.LEASES, {**lease, "spec": {**lease["spec"], "renewTime": now}})

    async def _register(self, built: api.Node, *, preserve_existing: bool) -> api.Node:
        try:
            node = await self._client.create(api.NODES, built)
        except StatusError as error:
            if error.reason != "AlreadyExists":
                raise
            node = await self._client.get(api.NODES, self._name)
            fields: tuple[Literal["annotations", "labels"], ...]
            fields = ("annotations",) if preserve_existing else ("annotations", "labels")
            wanted = {field: built["metadata"].get(field) or {} for field in fields}
            if any(entries.items() - (node["metadata"].get(field) or {}).items() for field, entries in wanted.items()):
                node = await self._client.patch(api.NODES, self._name, {"metadata": wanted})
            if not preserve_existing or not is_ready(node) or "capacity" not in node["status"]:
                node = await self.report(node, built["status"])
        self.reported_s = self._clock.monotonic_s()
        await self.renew(node)
        return node


def build_lease(node: api.Node, now: str) -> api.Lease:
    """Builds the Lease of a stored Node. `now` is a MicroTime."""
    metadata = node["metadata"]
    owner: api.OwnerReference = {"apiVersion": "v1", "kind": "Node", "name": metadata["name"], "uid": metadata["uid"]}
    return {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": metadata["name"], "namespace": LEASE_NAMESPACE, "ownerReferences": [owner]},
        "spec": {"holderIdentity": metadata["name"], "leaseDurationSeconds": LEASE_DURATION_S, "renewTime": now},
    }
