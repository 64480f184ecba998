"""Reads the packets that leave each pod, and passes them on. Only the first packet of a flow needs a decision."""

from __future__ import annotations

from apiserver.client import TimerClock
from apiserver.nodes.network_view import NetworkView
from apiserver.testing.pod_network import packets
from apiserver.testing.pod_network.attempts import Attempts
from apiserver.testing.pod_network.decisions import Decider, Failure, Reaction, explain_failed_node
from apiserver.testing.pod_network.flows import MAX_FLOWS, Flow, FlowTable, Leg
from apiserver.testing.pod_network.links import Link
from apiserver.testing.pod_network.packets import (
    ACK,
    ACKNOWLEDGED,
    CHECKSUM,
    ENDS,
    ENDS_END,
    FIN,
    FLAGS,
    ICMP,
    IP,
    PROTOCOL,
    RST,
    SEQUENCE,
    SYN,
    TCP,
    UDP,
    Ends,
)

MAX_BATCH = 256
"""The packets of one pod in one turn of the event loop, so that a large transfer does not stop the cluster."""
MAX_LAST_BATCHES = 64
"""The batches of a link that is closed. They hold more of the smallest packets than its queue does."""
UDP_IDLE_S = 120.0
"""After this much of the cluster's time without a datagram, the next one begins a new flow (nf_conntrack_udp_timeout_stream)."""


class Router:
    """Call `read` when a link has packets, and `forget` before it is closed."""

    def __init__(self, decider: Decider, view: NetworkView, attempts: Attempts, clock: TimerClock) -> None:
        self.flows = FlowTable()
        self._decider = decider
        self._view = view
        self._attempts = attempts
        self._clock = clock
        self._buffer = memoryview(bytearray(packets.MAX_FRAME_BYTES))

    def read(self, link: Link) -> bool:
        """Passes a batch of packets on. Returns whether the link may have more."""
        receive, buffer = link.opened.wire.recv_into, self._buffer
        for _ in range(MAX_BATCH):
            try:
                frame = buffer[: receive(buffer)]
            except OSError:
                return False
            if link.is_down or len(frame) < SEQUENCE + 4 or frame[IP] != packets.PLAIN_IPV4:
                continue
            protocol = frame[PROTOCOL]
            if protocol == TCP and len(frame) > FLAGS:
                self._on_segment(link, frame)
            elif protocol == UDP:
                self._on_datagram(link, frame)
            elif protocol == ICMP:
                self._on_error(frame)
        return True

    def forget(self, link: Link) -> None:
        """Passes the last packets of a link on, such as the FINs of a killed process, and forgets its flows."""
        for _ in range(MAX_LAST_BATCHES):
            if not self.read(link):
                break
        self.flows.remove_link(link)

    def record(self, client: Link, destination: str, cause: str = "") -> None:
        """Records the outcome of an attempt. It has failed if it has a `cause`."""
        client.is_waiting = bool(cause)
        if cause:
            self._attempts.record_failure(client.name, destination, cause)
        else:
            self._attempts.record_success(client.name, destination)

    def _on_segment(self, sender: Link, frame: memoryview) -> None:
        ends, flags = bytes(frame[ENDS:ENDS_END]), frame[FLAGS]
        leg = self.flows.legs[TCP].get(ends)
        if flags & (SYN | ACK) == SYN:
            sequence = bytes(frame[SEQUENCE : SEQUENCE + 4])
            if leg is None or leg.flow.sequence != sequence:
                if leg is not None:
                    self.flows.remove(leg.flow)
                if (leg := self._open(sender, frame, ends)) is None:
                    return
                leg.flow.sequence = sequence
        elif leg is None:  # the other end is gone
            if not flags & RST:
                sender.send(packets.build_reset(frame))
            return

        flow = leg.flow
        if not self._forward(leg, frame):
            return
        if flags & RST:
            if leg.is_response and not flow.is_accepted:
                self.record(flow.client, flow.delivery.destination, flow.delivery.refusal)
            self.flows.remove(flow)
        elif flags & FIN or flow.final_acks:
            if flags & FIN:
                flow.final_acks[leg.is_response] = packets.find_final_ack(frame)
            self.flows.record_ack(leg, bytes(frame[ACKNOWLEDGED : ACKNOWLEDGED + 4]))
        elif flags & SYN and leg.is_response and not flow.is_accepted:
            self.flows.mark_accepted(flow)
            self.record(flow.client, flow.delivery.destination)

    def _on_datagram(self, sender: Link, frame: memoryview) -> None:
        ends = bytes(frame[ENDS:ENDS_END])
        leg = self.flows.legs[UDP].get(ends)
        now_s = self._clock.monotonic_s()
        if leg is None or not leg.is_response:
            if leg is not None and self._is_stale(leg.flow, now_s):
                self.flows.remove(leg.flow)
                leg = None
            if leg is None:
                if (leg := self._open(sender, frame, ends)) is None:
                    return
                self.record(sender, leg.flow.delivery.destination)  # only a closed port would respond for certain
            leg.flow.changes = self._view.changes
        self.flows.mark_used(leg.flow, now_s)
        self._forward(leg, frame)

    def _is_stale(self, flow: Flow, now_s: float) -> bool:
        if now_s - flow.used_s > UDP_IDLE_S:
            return True
        if flow.changes == self._view.changes:
            return False
        _, dialed = packets.unpack_ends(flow.sent)
        return not self._decider.keeps_flow(flow.client, *dialed, (flow.delivery.link.address, flow.delivery.port))

    def _on_error(self, frame: memoryview) -> None:
        """Translates "port unreachable", which quotes the datagram as it has arrived."""
        arrived = packets.read_closed_port(frame)
        leg = None if arrived is None else self.flows.legs[UDP].get(packets.reverse(arrived))
        if leg is None:
            return
        leg.receiver.send(packets.build_unreachable(UDP, packets.reverse(leg.ends), packets.NO_PORT))
        if leg.is_response:
            self.record(leg.flow.client, leg.flow.delivery.destination, leg.flow.delivery.refusal)
        self.flows.remove(leg.flow)

    def _open(self, client: Link, frame: memoryview, ends: Ends) -> Leg | None:
        """Decides about the first packet of a flow. Returns None if the packet goes no further."""
        (source, _), (address, port) = packets.unpack_ends(ends)
        if client.pod is None or source != client.address:
            return None
        protocol = frame[PROTOCOL]
        name = "TCP" if protocol == TCP else "UDP"
        decision = self._decider.decide(client, address, port, name, self._clock.monotonic_s())
        if not isinstance(decision, Failure):
            if decision.warning:
                client.on_warning(decision.warning)
            if (leg := self.flows.add(protocol, client, ends, decision)) is not None:
                return leg
            cause = f"the network has reached its limit of {MAX_FLOWS:,} open connections"
            decision = Failure(decision.destination, cause, Reaction.HANG)

        self.record(client, decision.destination, decision.cause)
        if decision.reaction is Reaction.REFUSE and protocol == TCP:
            client.send(packets.build_reset(frame))
        elif decision.reaction is not Reaction.HANG:
            code = packets.NO_PORT if decision.reaction is Reaction.REFUSE else packets.NO_NETWORK
            client.send(packets.build_unreachable(protocol, ends, code, bytes(frame[SEQUENCE : SEQUENCE + 4])))
        return None

    def _forward(self, leg: Leg, frame: memoryview) -> bool:
        """Translates a frame in place, and sends it. Returns False if the receiver's node has failed."""
        flow, is_response, receiver, ends, checksum_change = leg
        if receiver.is_down:
            # The kernel repeats and closes a connection long after its client has opened a better one. That is no new attempt.
            is_attempt = flow.protocol == UDP or not (flow.is_stuck or frame[FLAGS] & (FIN | RST))
            if is_attempt and not is_response:
                flow.is_stuck = True
                self.record(flow.client, flow.delivery.destination, explain_failed_node(receiver.name, receiver.node))
            return False
        frame[ENDS:ENDS_END] = ends
        checksum = ((frame[CHECKSUM] << 8) + frame[CHECKSUM + 1] + checksum_change) % 0xFFFF
        frame[CHECKSUM : CHECKSUM + 2] = checksum.to_bytes(2)
        frame[0] = packets.NEEDS_CHECKSUM
        frame[6:10] = packets.CHECKSUM_PLACES[flow.protocol]
        receiver.send(frame)
        return True
