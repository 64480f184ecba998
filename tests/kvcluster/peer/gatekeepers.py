"""Builds the gatekeepers of members that have only a transport."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from kvcluster.apply import RaftAttributes
from kvcluster.peer.gatekeeper import Gatekeeper
from kvcluster.peer.identity import Identity, KnownMembership
from kvcluster.peer.protocol import VERSIONS, HistoryId, Versions

CLUSTER = 0xC1
HISTORY = HistoryId(founding=0xF1)


def build_members(addresses: Mapping[int, tuple[str, int]]) -> dict[int, RaftAttributes]:
    return {id: RaftAttributes((f"http://{host}:{port}",)) for id, (host, port) in addresses.items()}


def build_gatekeeper(
    id: int,
    addresses: Mapping[int, tuple[str, int]],
    *,
    stop: Callable[[Exception], object] = lambda error: None,
    save: Callable[[Identity], object] = lambda identity: None,
    log_id: int = 100,
    cluster_id: int = CLUSTER,
    versions: Versions = VERSIONS,
) -> Gatekeeper:
    identity = Identity(cluster_id, id, log_id, HISTORY, {}, KnownMembership(0, build_members(addresses)))
    return Gatekeeper(identity, save=save, stop=stop, last_index=lambda: 1, versions=versions)
