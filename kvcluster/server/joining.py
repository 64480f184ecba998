"""Joins an existing cluster (--initial-cluster-state existing): fetches the membership and validates the flags.

    etcdctl member add m3 --peer-urls=…  ─▶  the cluster has a new member without a name
    kvcluster serve --name m3 --initial-cluster-state existing --initial-cluster m0=…,…,m3=…
        queries the other members ─▶ finds its own entry by its peer URLs ─▶ starts with an empty log, and receives the data

A member without --data-dir cannot be restarted: remove it, and add a new one.

Upstream: server/etcdserver/bootstrap.go and cluster_util.go.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from typing import Any

from kvcluster.config import ServerConfig, parse_url
from kvcluster.errors import ConfigError
from kvcluster.member import Member, MemberConfig, MemberRecord
from kvcluster.peer.handshake import fetch_membership
from kvcluster.peer.secret import PeerSecret
from kvcluster.server.assembly import common_fields


def describe_membership(member: Member) -> bytes:
    """Encodes the membership as JSON, for a joining member."""
    rows = [[record.id, record.name, list(record.peer_urls), record.is_learner] for record in member.members()]
    return json.dumps({"cluster_id": member.cluster_id, "members": rows}).encode()


async def build_joining_config(
    config: ServerConfig,
    client_urls: tuple[str, ...],
    incarnation: int,
    client_context: Any = None,
    secret: PeerSecret | None = None,
) -> MemberConfig:
    """Builds the configuration of a joining member. Raises ConfigError.

    A lagging member may not know the new member yet, so the first response that matches is used.
    """
    mismatch: ConfigError | None = None
    async for membership in _fetch_memberships(config, client_context, secret):
        try:
            return _build_config(config, client_urls, incarnation, membership)
        except ConfigError as error:
            mismatch = mismatch or error
    raise mismatch or ConfigError("--initial-cluster: no other member is listed")


def _build_config(
    config: ServerConfig, client_urls: tuple[str, ...], incarnation: int, membership: dict[str, Any]
) -> MemberConfig:
    """Builds the configuration from a peer's membership. Raises ConfigError if it does not match the flags."""
    records = [
        MemberRecord(id, name, tuple(urls), (), bool(is_learner))
        for id, name, urls, is_learner in membership["members"]
    ]
    wanted = sorted(config.initial_advertise_peer_urls)
    own = next((record for record in records if sorted(record.peer_urls) == wanted), None)
    if own is None:
        raise ConfigError(
            f"--initial-cluster-state: the cluster has no member with the peer URLs {', '.join(wanted)}; add it first "
            "(etcdctl member add)"
        )
    named = sorted(sorted(urls) for urls in config.members().values())
    actual = sorted(sorted(record.peer_urls) for record in records)
    if named != actual:
        raise ConfigError(
            f"--initial-cluster: names {len(named)} members, but the cluster has {len(actual)}: "
            + ", ".join(url for urls in actual for url in urls)
        )
    members = tuple(record._replace(name=config.name, client_urls=client_urls) if record is own else record
                    for record in records)  # fmt: skip
    return MemberConfig(
        id=own.id, members=members, joins_cluster_id=membership["cluster_id"], **common_fields(config, incarnation)
    )


async def _fetch_memberships(
    config: ServerConfig, client_context: Any, secret: PeerSecret | None
) -> AsyncIterator[dict[str, Any]]:
    """Yields the membership that each peer reports. Raises ConfigError if none of them responds."""
    failures = []
    has_response = False
    for url in [url for name, urls in config.members().items() if name != config.name for url in urls]:
        try:
            membership = json.loads(await fetch_membership(parse_url("initial-cluster", url), client_context, secret))
        except (OSError, ValueError, TimeoutError) as error:
            failures.append(f"{url}: {str(error) or type(error).__name__}")
        else:
            has_response = True
            yield membership
    if failures and not has_response:
        raise ConfigError(f"--initial-cluster: no cluster member is reachable ({'; '.join(failures)})")
