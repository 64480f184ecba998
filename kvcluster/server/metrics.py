"""Exports a member's metrics in Prometheus' format, with etcd's names where they mean the same.

Values are read when requested; normal work only counts bytes and leader changes, and times the calls.

Upstream: server/etcdserver/metrics.go, and the metrics.go of its sibling packages.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable

from prometheus_client import CollectorRegistry
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest

from kvcluster.peer.tcp import TcpPeerTransport
from kvcluster.rpc import CLUSTER_VERSION, SERVER_VERSION, RpcServices
from kvcluster.server.connections import ClientPort
from kvcluster.server.driver import Driver
from kvcluster.support.process.process_metrics import PROCESS_METRICS
from kvcluster.support.timing.histogram import DISK_BUCKETS_S, REQUEST_BUCKETS_S, Histogram
from kvcluster.watch import WatcherState
from kvcluster.wire import BIDI, UNARY, codes

_KINDS = {UNARY: "unary", BIDI: "bidi_stream"}
_PROCESS_ALIASES = {"process_open_fds": "os_fd_used", "process_max_fds": "os_fd_limit"}
"""Metrics that etcd also exports under a second name."""
_COUNTERS_WITHOUT_SUFFIX = re.compile(
    rb"(?m)^(# TYPE (?:etcd_server_health_success|etcd_server_health_failures|etcd_network_snapshot_receive_success)) gauge$"
)
"""They are collected as gauges, because prometheus_client adds _total to the name of every counter."""
_PEER_LABELS = ["Local", "Remote"]
_REQUEST_TYPES = {
    "Compact": "Compaction",
    **{name: name for name in ("Range", "Put", "DeleteRange", "Txn", "LeaseGrant", "LeaseRevoke", "Alarm")},
    **{name: name for name in ("Authenticate", "AuthEnable", "AuthDisable", "AuthStatus")},
    **{
        f"User{verb}": f"AuthUser{verb}"
        for verb in ("Add", "Delete", "Get", "List", "ChangePassword", "GrantRole", "RevokeRole")
    },
    **{
        f"Role{verb}": f"AuthRole{verb}"
        for verb in ("Add", "Delete", "Get", "List", "GrantPermission", "RevokePermission")
    },
}
"""The RPCs in etcd_server_request_duration_seconds, with their label `type` (etcd: getRequestType)."""


class MemberMetrics:
    """The Prometheus collector of one member, with its own registry."""

    def __init__(self, driver: Driver, port: ClientPort, services: RpcServices) -> None:
        self._driver = driver
        self._port = port
        self._services = services
        self._registry = CollectorRegistry()
        self._registry.register(self)

    def expose(self) -> tuple[bytes, str]:
        """Returns the exposition and its content type. As in etcd, whole numbers have no ".0"."""
        text = _COUNTERS_WITHOUT_SUFFIX.sub(rb"\1 counter", generate_latest(self._registry))
        return text.replace(b".0\n", b"\n"), CONTENT_TYPE_LATEST

    def collect(self) -> Iterable[Metric]:
        yield from self._collect_member()
        yield from self._collect_calls()
        yield self._collect_request_durations()
        yield from self._collect_peers()
        for family in PROCESS_METRICS.collect():
            yield family
            if family.name in _PROCESS_ALIASES:
                yield GaugeMetricFamily(_PROCESS_ALIASES[family.name], family.documentation, family.samples[0].value)
        disk = self._driver.disk
        for name, description, times in (
            ("etcd_disk_wal_fsync_duration_seconds", "Latency of WAL fsyncs.", disk and disk.sync_times),
            ("etcd_disk_backend_commit_duration_seconds", "Latency of snapshot writes.", disk and disk.snapshot_times),
        ):
            times = times or Histogram(DISK_BUCKETS_S)
            yield HistogramMetricFamily(name, description, buckets=times.buckets(), sum_value=times.sum_s)
        ranges = HistogramMetricFamily("etcd_server_range_duration_seconds", "Latency of reads.", labels=["success"])
        times = self._services.range_times
        ranges.add_metric(["true"], times.buckets(self._driver.member.applier.state.range_count), times.sum_s)
        yield ranges

    def _collect_calls(self) -> Iterable[Metric]:
        """Yields the gRPC call counters by method, including unused methods, and by client API version."""
        labels = ["grpc_type", "grpc_service", "grpc_method"]
        started = CounterMetricFamily("grpc_server_started", "RPCs started.", labels=labels)
        handled = CounterMetricFamily("grpc_server_handled", "RPCs completed.", labels=[*labels, "grpc_code"])
        requests: Counter[tuple[str, str]] = Counter()
        for path, method in sorted(self._port.methods.items()):
            counts = [(version, count) for (known, version), count in self._port.calls.items() if known == path]
            method_labels = [_KINDS.get(method.kind, "server_stream"), *path.decode().removeprefix("/").split("/")]
            started.add_metric(method_labels, sum(count.started for _, count in counts))
            results = Counter({codes.OK: 0})
            for version, count in counts:
                results.update(count.handled)
                requests[version, "unary" if method.kind == UNARY else "stream"] += count.started
            for code, number in results.items():
                handled.add_metric([*method_labels, codes.NAMES[code]], number)
        yield from (started, handled)
        by_version = CounterMetricFamily(
            "etcd_server_client_requests", "Calls by client version.", labels=["client_api_version", "type"]
        )
        for labels_of_sum, number in requests.items():
            by_version.add_metric(labels_of_sum, number)
        yield by_version

    def _collect_request_durations(self) -> Metric:
        """Returns the time from the arrival of a request until its response is ready, by type and success."""
        merged: defaultdict[tuple[str, bool], Histogram] = defaultdict(lambda: Histogram(REQUEST_BUCKETS_S))
        for (path, _), count in self._port.calls.items():
            request_type = _REQUEST_TYPES.get(path.decode().rpartition("/")[2])
            if request_type is None:
                continue
            for code, times in count.durations.items():
                merged[request_type, code == codes.OK].merge(times)
            for code, times in count.read_only_durations.items():
                merged["ReadonlyTxn", code == codes.OK].merge(times)
        family = HistogramMetricFamily(
            "etcd_server_request_duration_seconds", "Latency of requests.", labels=["type", "success"]
        )
        for (request_type, is_success), times in sorted(merged.items()):
            family.add_metric([request_type, str(is_success).lower()], times.buckets(), times.sum_s)
        return family

    def _collect_member(self) -> Iterable[Metric]:
        member, store = self._driver.member, self._driver.member.store
        gauges = (
            ("etcd_server_has_leader", "Whether this member has a leader.", int(member.leader != 0)),
            ("etcd_server_is_leader", "Whether this member is the leader.", int(member.is_leader)),
            ("etcd_server_is_learner", "Whether this member is a learner.", int(member.is_learner)),
            ("etcd_server_proposals_pending", "Requests that have no response yet.", member.pending_count),
            (
                "etcd_mvcc_db_total_size_in_bytes",
                "Bytes of the replicated state, and of the space that a defragmentation would release.",
                member.applier.state.allocated_bytes,
            ),
            (
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Bytes of the replicated state.",
                member.applier.state.size_bytes,
            ),
            (
                "etcd_server_quota_backend_bytes",
                "Limit of the store's size; -1: none.",
                self._services.quota_bytes or -1,
            ),
            ("etcd_debugging_mvcc_current_revision", "The store's revision.", store.revision),
            ("etcd_debugging_mvcc_compact_revision", "The revision compacted last.", store.compacted_revision),
            ("etcd_debugging_mvcc_keys_total", "Keys.", store.key_count),
            ("etcd_debugging_mvcc_watcher_total", "Watchers.", len(member.hub)),
            ("etcd_debugging_mvcc_watch_stream_total", "Watch streams.", self._services.watch.stream_count),
            (
                "etcd_debugging_mvcc_slow_watcher_total",
                "Unsynced watchers.",
                member.hub.count(WatcherState.UNSYNCED),
            ),
            ("etcd_debugging_lease_total", "Leases.", len(member.lessor)),
            ("etcd_server_proposals_committed_total", "Committed entries.", member.commit_index),
            ("etcd_server_proposals_applied_total", "Applied entries.", member.applied_index),
            ("etcd_server_health_success", "Successful health checks.", self._driver.health_successes),
            ("etcd_server_health_failures", "Failed health checks.", self._driver.health_failures),
        )
        for name, description, value in gauges:
            yield GaugeMetricFamily(name, description, value=value)
        port, state = self._port, member.applier.state
        counters = (
            ("etcd_debugging_mvcc_events", "Events sent to watchers.", member.hub.event_count),
            ("etcd_server_proposals_failed", "Proposals that timed out.", member.expired_count),
            ("etcd_server_leader_changes_seen", "Leaders seen.", self._driver.leader_changes),
            ("etcd_mvcc_range", "Reads, including those in transactions.", state.range_count),
            ("etcd_mvcc_put", "Puts, including those in transactions.", state.put_count),
            ("etcd_mvcc_delete", "Deletes, including those in transactions.", state.delete_count),
            ("etcd_mvcc_txn", "Requests with more than one read, put or delete.", state.txn_count),
            ("etcd_network_client_grpc_received_bytes", "Bytes received from gRPC clients.", port.received_bytes),
            ("etcd_network_client_grpc_sent_bytes", "Bytes sent to gRPC clients.", port.sent_bytes),
        )
        for name, description, value in counters:
            yield CounterMetricFamily(name, description, value=value)
        for name, description, label, label_value in (
            ("etcd_server_version", "Which version is running.", "server_version", SERVER_VERSION),
            ("etcd_cluster_version", "The cluster's version.", "cluster_version", CLUSTER_VERSION.rpartition(".")[0]),
            ("etcd_server_id", "This member's id in hexadecimal.", "server_id", f"{member.id:x}"),
        ):
            family = GaugeMetricFamily(name, description, labels=[label])
            family.add_metric([label_value], 1)
            yield family

    def _collect_peers(self) -> Iterable[Metric]:
        """Yields the metrics of the peers, labeled with their ids in hexadecimal."""
        member, peers = self._driver.member, self._driver.peers
        known = GaugeMetricFamily("etcd_network_known_peers", "All members.", labels=_PEER_LABELS)
        for id in member.membership.members:
            known.add_metric([f"{member.id:x}", f"{id:x}"], 1)
        yield known
        if not isinstance(peers, TcpPeerTransport):
            return
        active = GaugeMetricFamily("etcd_network_active_peers", "Whether a member is connected.", labels=_PEER_LABELS)
        lost = CounterMetricFamily(
            "etcd_network_disconnected_peers", "Connections that were lost.", labels=_PEER_LABELS
        )
        for id in member.membership.members:
            if id != member.id:
                active.add_metric([f"{member.id:x}", f"{id:x}"], peers.is_up(id))
                lost.add_metric([f"{member.id:x}", f"{id:x}"], peers.lost_links[id])
        yield from (active, lost)
        for name, description, label, counts in (
            ("etcd_network_peer_received_bytes", "Bytes received from peers.", "From", peers.received_bytes),
            ("etcd_network_peer_sent_bytes", "Bytes sent to peers.", "To", peers.sent_bytes),
            ("etcd_network_peer_sent_failures", "Sends that were dropped.", "To", peers.dropped_sends),
        ):
            counter = CounterMetricFamily(name, description, labels=[label])
            for id, count in counts.items():
                counter.add_metric([f"{id:x}"], count)
            yield counter
        snapshots = GaugeMetricFamily("etcd_network_snapshot_receive_success", "Snapshots received.", labels=["From"])
        for id, count in peers.received_snapshots.items():
            snapshots.add_metric([f"{id:x}"], count)
        yield snapshots
        trips = HistogramMetricFamily(
            "etcd_network_peer_round_trip_time_seconds", "Round-trip time to peers.", labels=["To"]
        )
        for id, times in peers.round_trips.items():
            trips.add_metric([f"{id:x}"], times.buckets(), times.sum_s)
        yield trips
