"""Peer transports, over TCP or in memory. They may drop messages, and never block.

Upstream: server/etcdserver/api/rafthttp.
"""

from collections.abc import Sequence
from typing import Protocol

from kvcluster.member import PeerMessage
from kvcluster.peer.memory import MemoryNetwork


class PeerTransport(Protocol):
    """Sends messages of one member to its peers."""

    def send(self, messages: Sequence[PeerMessage]) -> None:
        """Sends or drops the messages. Never raises or waits."""
