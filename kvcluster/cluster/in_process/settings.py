"""Which fields of a ServerConfig an in-process cluster honors, and which of its timeouts the cluster shortens."""

from __future__ import annotations

import math
from dataclasses import fields
from typing import Any

from kvcluster.config import ServerConfig, request_timeout_ms
from kvcluster.errors import ConfigError
from kvcluster.member import MemberConfig
from kvcluster.server.assembly import common_fields
from kvcluster.support.configuration.argument_types import check_fields

DEFAULTS = ServerConfig()
FAST_HEARTBEAT_MS = 20
"""A fifth of etcd's. It elects a leader within half a second, even on a slow host, because all members slow down together."""
FAST_DRAIN_S = 0.8
"""How long a stopping member waits for its open calls if elections are fast. The whole stop then stays below a second."""

HONORED = (
    "auth_token", "auth_token_ttl_s", "auto_compaction_mode", "auto_compaction_retention", "bcrypt_cost", "client_tls",
    "cors", "election_timeout", "enable_grpc_gateway", "grpc_keepalive_interval_s", "grpc_keepalive_min_time_s",
    "grpc_keepalive_timeout_s", "heartbeat_interval", "host_whitelist", "max_concurrent_streams", "max_learners",
    "max_request_bytes", "max_txn_ops", "quota_backend_bytes", "snapshot_catchup_entries", "snapshot_count",
    "strict_reconfig_check", "watch_progress_notify_interval_s",
)  # fmt: skip
"""All other fields must have their defaults, so that a new field is never ignored silently."""


def check_server(server: ServerConfig) -> None:
    """Raises ConfigError for a setting that is invalid, or that would have no effect, and TypeError for a wrong type."""
    check_fields(server)
    for field in fields(server):
        if field.name not in HONORED and getattr(server, field.name) != field.default:
            raise ConfigError(
                f"server.{field.name} is not supported by an in-process cluster, which chooses its members' names and "
                "addresses, and keeps their data and messages in memory; use `Server` or `ProcessCluster`"
            )
    server.validate()
    if server.client_tls != DEFAULTS.client_tls and not server.client_tls.is_on:
        raise ConfigError("server.client_tls needs cert_file and key_file, or is_auto")


def build_member_fields(server: ServerConfig, fast_elections: bool, request_timeout_s: float | None) -> dict[str, Any]:
    """Returns the fields of MemberConfig that all members share. See `AsyncCluster` for the arguments. Raises ConfigError."""
    shared = common_fields(server, incarnation=0)
    timeouts = server.heartbeat_interval, server.election_timeout
    if fast_elections and timeouts == (DEFAULTS.heartbeat_interval, DEFAULTS.election_timeout):
        shared["tick_ms"] = FAST_HEARTBEAT_MS
        shared["nominal_election_ms"] = server.election_timeout

    # Fast elections do not shorten the request timeout. It decides whether a client's own deadline comes first, and
    # whether a lease outlives a stalled renewal.
    if request_timeout_s is None:
        request_timeout_s = request_timeout_ms(server) / 1000
    if not 0 < request_timeout_s < math.inf:
        raise ConfigError(f"request_timeout_s must be positive and finite, not {request_timeout_s}")
    shared["request_timeout_ticks"] = math.ceil(request_timeout_s * 1000 / shared["tick_ms"])
    return shared


def find_drain_s(member: MemberConfig, fast_elections: bool) -> float:
    """Returns how long a member that is stopped waits for its open calls. etcd waits for its request timeout."""
    request_timeout_s = member.request_timeout_ticks * member.tick_ms / 1000
    if fast_elections:
        return min(request_timeout_s, FAST_DRAIN_S)
    return request_timeout_s
