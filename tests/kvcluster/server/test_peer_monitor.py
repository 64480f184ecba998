"""When a member logs that it lost or regained a peer."""

from __future__ import annotations

from collections import Counter
from unittest.mock import Mock

from kvcluster.server.peer_monitor import PeerMonitor

ELECTION_TICKS = 3


def test_a_peer_that_sends_but_does_not_receive_is_lost_only_once():
    leader = Mock(id=1, leader=1, membership=Mock(members=[1, 2]), config=Mock(election_ticks=ELECTION_TICKS))
    transport = Mock(received_bytes=Counter(), received_probe_bytes=Counter(), responses=Counter({2: 1}))
    events = Mock()
    monitor = PeerMonitor(leader, transport, events)

    for _ in range(4):
        transport.received_bytes[2] += 50  # a request for a vote
        for _ in range(2 * ELECTION_TICKS):
            monitor.tick()
    assert [name for name, _, _ in events.method_calls] == ["on_peer_active", "on_peer_lost"]

    transport.received_bytes[2] += 50
    transport.responses[2] += 1
    monitor.tick()
    events.on_peer_active.assert_called_with(2, was_lost=True)
