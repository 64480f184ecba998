"""The progress of a member's start: the replay of its log, its first peers and leader, and its first proposals."""

from __future__ import annotations

from typing import Final

PEERS_FOR_TICK_ADVANCE: Final = 2
"""How many peers must have connected before a restarted member campaigns early, as in etcd."""


class Startup:
    """What a member has seen and proposed since its start. None of it is persisted or replicated."""

    def __init__(self, last_index: int) -> None:
        """Begins a start. `last_index` is the end of the log that the member found in its storage."""
        self.replay_end = last_index
        """The index of the last entry that was written before this start; 0 once that entry is applied."""
        self.has_had_leader = False
        """Whether the member has known any leader since its start."""
        self.is_founding = False
        """Whether the proposal of the founders and the founding ID is in flight."""
        self.is_publishing = False
        """Whether the proposal of this member's name and client URLs is in flight."""
        self._first_peers: dict[int, None] = {}

    def add_peer(self, id: int) -> bool:
        """Records that a peer has connected. Returns True only once: for the peer that completes PEERS_FOR_TICK_ADVANCE."""
        if len(self._first_peers) == PEERS_FOR_TICK_ADVANCE:
            return False
        self._first_peers[id] = None
        return len(self._first_peers) == PEERS_FOR_TICK_ADVANCE
