"""Peer transports, over TCP or in memory. They may drop messages, and never block.

Upstream: server/etcdserver/api/rafthttp.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from kvcluster.member import PeerMessage
from kvcluster.peer.memory import MemoryNetwork
from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from kvcluster.peer.handshake import fetch_membership
    from kvcluster.peer.secret import PeerSecret, read_secret
    from kvcluster.peer.tcp import PeerLimits, PeerRejectedError, TcpPeerTransport
else:  # embedded members need no TCP
    __getattr__ = lazy_getattr(
        __name__,
        {
            "kvcluster.peer.handshake": ["fetch_membership"],
            "kvcluster.peer.secret": ["PeerSecret", "read_secret"],
            "kvcluster.peer.tcp": ["PeerLimits", "PeerRejectedError", "TcpPeerTransport"],
        },
    )


class PeerTransport(Protocol):
    """Sends messages of one member to its peers."""

    def send(self, messages: Sequence[PeerMessage]) -> None:
        """Sends or drops the messages. Never raises or waits."""
