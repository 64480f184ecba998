"""Joins an existing cluster (--initial-cluster-state existing): asks its members for the membership, and checks the flags.

    etcdctl member add m3 --peer-urls=…  ─▶  the cluster has a new member without a name
    kvcluster serve --name m3 --initial-cluster-state existing --initial-cluster m0=…,…,m3=…
        asks the other members ─▶ finds its own entry by its peer URLs ─▶ starts with an empty log, and receives the data

A member without --data-dir cannot be restarted: remove it, and add a new one.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from typing import Any

from kvcluster.configuration.config import ServerConfig, parse_url
from kvcluster.errors import ConfigError
from kvcluster.member import Member, MemberConfig, MemberRecord
from kvcluster.peer import PeerSecret, ask_membership


def common_fields(config: ServerConfig, incarnation: int) -> dict[str, Any]:
    """The fields of a MemberConfig that do not depend on the members of the cluster."""
    return {
        "incarnation": incarnation,
        "seed": incarnation & 0xFFFFFFFF,
        "tick_ms": config.heartbeat_interval,
        "election_ticks": max(config.election_timeout // config.heartbeat_interval, 2),
        "request_timeout_ticks": max((5000 + 2 * config.election_timeout) // config.heartbeat_interval, 1),
        "max_request_bytes": config.max_request_bytes,
        "snapshot_entries": config.snapshot_count,
    }


def describe_membership(member: Member) -> bytes:
    """The membership as JSON, for a joining member."""
    seats = [[record.id, record.name, list(record.peer_urls), record.is_learner] for record in member.members()]
    return json.dumps({"cluster_id": member.cluster_id, "members": seats}).encode()


async def build_joining_config(
    config: ServerConfig,
    client_urls: tuple[str, ...],
    incarnation: int,
    client_context: Any = None,
    secret: PeerSecret | None = None,
) -> MemberConfig:
    """The configuration of a joining member. Raises ConfigError.

    A member that is behind does not know of the new one yet, so the first answer that fits is taken.
    """
    misfit: ConfigError | None = None
    async for told in _ask(config, client_context, secret):
        try:
            return _fit(config, client_urls, incarnation, told)
        except ConfigError as error:
            misfit = misfit or error
    raise misfit or ConfigError("--initial-cluster: names no other member")


def _fit(config: ServerConfig, client_urls: tuple[str, ...], incarnation: int, told: dict[str, Any]) -> MemberConfig:
    """Raises ConfigError if the flags and the membership that another member has told differ."""
    records = [
        MemberRecord(id, name, tuple(urls), (), bool(is_learner)) for id, name, urls, is_learner in told["members"]
    ]
    wanted = sorted(config.initial_advertise_peer_urls)
    own = next((record for record in records if sorted(record.peer_urls) == wanted), None)
    if own is None:
        raise ConfigError(
            f"--initial-cluster-state: the cluster has no member with the peer URLs {', '.join(wanted)}; add it first "
            "(etcdctl member add)"
        )
    named = sorted(sorted(urls) for urls in config.members().values())
    seated = sorted(sorted(record.peer_urls) for record in records)
    if named != seated:
        raise ConfigError(
            f"--initial-cluster: names {len(named)} members, but the cluster has {len(seated)}: "
            + ", ".join(url for urls in seated for url in urls)
        )
    members = tuple(record._replace(name=config.name, client_urls=client_urls) if record is own else record
                    for record in records)  # fmt: skip
    return MemberConfig(
        id=own.id, members=members, joins_cluster_id=told["cluster_id"], **common_fields(config, incarnation)
    )


async def _ask(config: ServerConfig, client_context: Any, secret: PeerSecret | None) -> AsyncIterator[dict[str, Any]]:
    """Yields the membership as the others know it. Raises ConfigError if none of them answers."""
    failures = []
    has_answer = False
    for url in [url for name, urls in config.members().items() if name != config.name for url in urls]:
        try:
            told = json.loads(await ask_membership(parse_url("initial-cluster", url), client_context, secret))
        except (OSError, ValueError, TimeoutError) as error:
            failures.append(f"{url}: {str(error) or type(error).__name__}")
        else:
            has_answer = True
            yield told
    if failures and not has_answer:
        raise ConfigError(f"--initial-cluster: no member of the cluster answers ({'; '.join(failures)})")
