"""Sends a snapshot to a follower whose disk has no room for the log, as soon as the leader's state fits on that disk.

Such a follower reports the largest snapshot that it accepts (disk_room.py), and Raft sends it no more committed entries. The
leader compares that size with an estimate, so it creates no snapshot that the follower would drop.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from kvcluster.apply import State
from kvcluster.member.config import MemberConfig
from kvcluster.member.log_compactor import LogCompactor
from kvcluster.member.snapshot import estimate_snapshot_bytes
from kvcluster.raft import ProgressState, RawNode

FIRST_BACKOFF_TICKS: Final = 100
"""The time between the first two snapshots for a follower, if the first one has not helped. It is Raft's timeout: 10 s."""

MAX_BACKOFF_TICKS: Final = 600
"""The backoff doubles up to this time. So a follower waits at most a minute after the cause of the failures has ended."""


@dataclass(slots=True)
class _Offer:
    """The attempts to send one follower a snapshot."""

    index: int = 0
    """The index that the snapshot of the current attempt must reach, or 0 between attempts."""
    next_tick: int = 0
    backoff_ticks: int = FIRST_BACKOFF_TICKS


class SnapshotOffers:
    """Decides when the leader creates and sends snapshots for followers that lack disk space."""

    __slots__ = ("_config", "_node", "_log", "_state", "_offers")

    def __init__(self, config: MemberConfig, node: RawNode, log: LogCompactor, state: State) -> None:
        self._config = config
        self._node = node
        self._log = log
        self._state = state
        self._offers: dict[int, _Offer] = {}

    def tick(self, now_tick: int) -> None:
        """Requests or sends the snapshots that are due. Does nothing except on the leader."""
        followers = self._node.status().progress
        for id in list(self._offers):
            progress = followers.get(id)
            if progress is None or (progress.room_bytes is None and progress.state is ProgressState.REPLICATE):
                del self._offers[id]  # the follower has recovered, or this member no longer leads it

        for id, progress in followers.items():
            if progress.room_bytes is None or progress.state is ProgressState.SNAPSHOT:
                continue
            offer = self._offers.setdefault(id, _Offer())
            is_behind = progress.match < self._log.applied_index
            is_responsive = progress.silent_ticks <= self._config.election_ticks
            does_fit = estimate_snapshot_bytes(self._state) <= progress.room_bytes
            if not (is_behind and is_responsive and does_fit) or now_tick < offer.next_tick:
                offer.index = 0
                continue
            if not offer.index:
                offer.index = self._log.applied_index  # an older snapshot may be larger
            if self._log.snapshot_index < offer.index:
                self._log.request_snapshot()
                continue
            self._node.send_snapshot(id)
            offer.index = 0
            offer.next_tick = now_tick + offer.backoff_ticks
            offer.backoff_ticks = min(2 * offer.backoff_ticks, MAX_BACKOFF_TICKS)
