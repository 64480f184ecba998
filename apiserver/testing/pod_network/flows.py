"""The table of the connections that the router has admitted, like the kernel's conntrack. No I/O."""

from __future__ import annotations

from collections import OrderedDict
from typing import NamedTuple

from apiserver.sandbox.pod_link_init import GATEWAY
from apiserver.testing.pod_network.decisions import Delivery
from apiserver.testing.pod_network.links import Link
from apiserver.testing.pod_network.packets import TCP, UDP, Ends, find_checksum_change, pack_ends, reverse, unpack_ends

MAX_FLOWS = 16_384
"""With one more, the least recently used flow that is no open TCP connection is forgotten.

If all are open, a new connection hangs.
"""
_FIRST_PORT, _PORTS = 1024, 65536 - 1024


class Flow:
    """A TCP connection, or the datagrams between two UDP sockets.

    Attributes:
        sent: The ends as the client sends them.
        arrived: The ends as the server receives them.
        sequence: For TCP, the sequence number of the SYN, which tells a retransmission from a new connection.
        is_accepted: For TCP, whether the server has accepted the connection.
        is_stuck: For TCP, whether a segment of the client has been lost at a failed node.
        final_acks: For TCP, the number that acknowledges the FIN of a side, by the `is_response` of that side's leg.
        finished: For TCP, the sides whose FIN is acknowledged, so that all their data has arrived.
        used_s: For UDP, when the last datagram passed, in either direction.
        changes: For UDP, the count of the changes of Services when the endpoint was last checked.
    """

    __slots__ = (
        "arrived",
        "changes",
        "client",
        "delivery",
        "final_acks",
        "finished",
        "is_accepted",
        "is_stuck",
        "protocol",
        "sent",
        "sequence",
        "used_s",
    )

    def __init__(self, protocol: int, client: Link, delivery: Delivery, sent: Ends, arrived: Ends) -> None:
        self.protocol, self.client, self.delivery, self.sent, self.arrived = protocol, client, delivery, sent, arrived
        self.sequence = b""
        self.is_accepted = self.is_stuck = False
        self.final_acks: dict[bool, bytes] = {}
        self.finished: set[bool] = set()
        self.changes = 0
        self.used_s = 0.0


class Leg(NamedTuple):
    """One direction of a flow: its packets get these `ends`, and go to this `receiver`."""

    flow: Flow
    is_response: bool
    receiver: Link
    ends: Ends
    checksum_change: int


class FlowTable:
    """`legs` has, for each protocol, both directions of each flow by the ends of their packets."""

    def __init__(self) -> None:
        self.legs: dict[int, dict[Ends, Leg]] = {TCP: {}, UDP: {}}
        self._open: dict[Flow, None] = {}
        self._expendable: OrderedDict[Flow, None] = OrderedDict()  # the least recently used is first

    def add(self, protocol: int, client: Link, sent: Ends, delivery: Delivery) -> Leg | None:
        """Adds a flow, and returns the direction from its client. Returns None if the table is full."""
        if len(self._open) + len(self._expendable) >= MAX_FLOWS:
            if not self._expendable:
                return None
            self.remove(next(iter(self._expendable)))

        # A pod that reaches itself through a Service would otherwise answer itself, and not the Service.
        (address, port), _ = unpack_ends(sent)
        if delivery.link is client:
            address = GATEWAY
        # A client may use one port for two Services that lead to the same endpoint. The server must see two ports.
        legs, server = self.legs[protocol], (delivery.link.address, delivery.port)
        while reverse(arrived := pack_ends((address, port), server)) in legs:
            port = _FIRST_PORT + (port + 7919) % _PORTS

        flow = Flow(protocol, client, delivery, sent, arrived)
        self._expendable[flow] = None
        legs[reverse(arrived)] = Leg(flow, True, client, reverse(sent), find_checksum_change(arrived, sent))
        legs[sent] = Leg(flow, False, delivery.link, arrived, find_checksum_change(sent, arrived))
        return legs[sent]

    def mark_accepted(self, flow: Flow) -> None:
        flow.is_accepted = True
        del self._expendable[flow]
        self._open[flow] = None

    def mark_used(self, flow: Flow, now_s: float) -> None:
        """Records a datagram."""
        flow.used_s = now_s
        self._expendable.move_to_end(flow)

    def record_ack(self, leg: Leg, number: bytes) -> None:
        """Records an acknowledgment after a FIN, and forgets the connection once both FINs have one."""
        flow, other_side = leg.flow, not leg.is_response
        if flow.final_acks.get(other_side) == number:
            flow.finished.add(other_side)
            if len(flow.finished) == 2:
                self.remove(flow)

    def is_sending(self, link: Link) -> bool:
        """Returns whether a link has a connection on which its data, or the end of it, has not arrived yet."""
        return any(
            sender is link and is_response not in flow.finished
            for flow in self._open
            for sender, is_response in ((flow.client, False), (flow.delivery.link, True))
        )

    def remove(self, flow: Flow) -> None:
        self._open.pop(flow, None)
        self._expendable.pop(flow, None)
        del self.legs[flow.protocol][flow.sent], self.legs[flow.protocol][reverse(flow.arrived)]

    def remove_link(self, link: Link) -> None:
        for flow in [*self._open, *self._expendable]:
            if link in (flow.client, flow.delivery.link):
                self.remove(flow)
