"""Builds the parts of a member from a ServerConfig, for `MemberServer` and for the members of an in-process cluster."""

# ruff: noqa: PLC0415 - the services and HTTP/2 are slow to load, and most in-process members have no port

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

from kvcluster.config import ServerConfig, request_timeout_ms
from kvcluster.member import MemberConfig, MemberRecord, member_id
from kvcluster.server.driver import Driver

if TYPE_CHECKING:
    from kvcluster.rpc import RpcServices
    from kvcluster.server.listener import ClientListener
    from kvcluster.support.security.tls import ReloadingTls
    from kvcluster.wire import Methods


def draw_id() -> int:
    """Returns a random number from 1 to 2**63 - 1."""
    return int.from_bytes(os.urandom(8), "big") >> 1 or 1  # importing `secrets` would load random and OpenSSL


def build_member_config(config: ServerConfig, client_urls: tuple[str, ...], incarnation: int) -> MemberConfig:
    """Builds the member's configuration from that of the server."""
    token = config.initial_cluster_token
    records = []
    for name, peer_urls in config.members().items():
        known_urls = client_urls if name == config.name else ()
        records.append(MemberRecord(member_id(peer_urls, token), name, peer_urls, known_urls))
    own = next(record for record in records if record.name == config.name)
    return MemberConfig(id=own.id, members=tuple(records), **common_fields(config, incarnation))


def common_fields(config: ServerConfig, incarnation: int) -> dict[str, Any]:
    """Returns the fields of a MemberConfig that do not depend on the members of the cluster."""
    return {
        "incarnation": incarnation,
        "seed": incarnation & 0xFFFFFFFF,
        "tick_ms": config.heartbeat_interval,
        "election_ticks": max(config.election_timeout // config.heartbeat_interval, 2),
        "request_timeout_ticks": max(request_timeout_ms(config) // config.heartbeat_interval, 1),
        "max_request_bytes": config.max_request_bytes,
        "snapshot_entries": config.snapshot_count,
        # As in etcd, 0 means the default.
        "catch_up_entries": config.snapshot_catchup_entries or ServerConfig.snapshot_catchup_entries,
    }


def build_services(config: ServerConfig, driver: Driver, **options: Any) -> RpcServices:
    """Builds services that tick with the driver. `options` are further arguments of RpcServices. Raises ConfigError."""
    from kvcluster.rpc import AuthOptions, RpcServices

    services = RpcServices(
        driver.member,
        max_txn_ops=config.max_txn_ops,
        progress_interval_s=config.watch_progress_notify_interval_s,
        quota_bytes=config.quota_bytes,
        auth=AuthOptions(
            config.auth_token, config.auth_token_ttl_s, config.bcrypt_cost, config.client_tls.client_cert_auth
        ),
        strict_reconfig_check=config.strict_reconfig_check,
        max_learners=config.max_learners,
        **options,
    )
    driver.on_tick.append(services.tick)
    return services


def build_listener(
    config: ServerConfig,
    driver: Driver,
    services: RpcServices,
    tls: ReloadingTls | None,
    methods: Methods | None = None,
) -> ClientListener:
    """Builds a listener for clients, which has no socket yet. It serves `methods`, by default those of the services."""
    from kvcluster.server.http.origin_check import OriginPolicy, host_names
    from kvcluster.server.keepalive import build_keepalive_policy
    from kvcluster.server.listener import ClientListener

    return ClientListener(
        driver,
        services,
        tls,
        methods=methods,
        origin_policy=OriginPolicy(config.cors, config.host_whitelist, host_names(config.advertise_client_urls)),
        serves_gateway=config.enable_grpc_gateway,
        client_cert_auth=config.client_tls.client_cert_auth,
        only_owner=config.only_owner,
        max_concurrent_streams=config.max_concurrent_streams,
        keepalive=build_keepalive_policy(config),
    )
