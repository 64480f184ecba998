"""Reads the TCP packets that the nftables statement `log group` reports, and builds a SYN that can be sent again.

Numbers and layouts: RFC 791, RFC 9293, netlink(7), linux/filter.h, and linux/netfilter/nfnetlink_log.h.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from typing import NamedTuple

from apiserver.sandbox.netlink import attribute, read_attributes

NETLINK_NETFILTER = 12
MAX_HEADER_BYTES = 120
"""An IPv4 header and a TCP header, each with the longest options."""
INSTRUCTION = struct.Struct("HBBI")
"""An instruction of a socket filter: the operation, how many instructions to skip if true and if false, and the operand."""

_PACKET, _CONFIGURE = 0x400, 0x401  # NFNL_SUBSYS_ULOG << 8 | NFULNL_MSG_PACKET or NFULNL_MSG_CONFIG
_REQUEST_AND_ACKNOWLEDGE = 5  # NLM_F_REQUEST | NLM_F_ACK
_BIND = attribute(1, b"\1")  # NFULA_CFG_CMD with NFULNL_CFG_CMD_BIND
_PAYLOAD = 9  # NFULA_PAYLOAD
_MESSAGE_HEADER_BYTES = 20  # struct nlmsghdr and struct nfgenmsg
_MIN_TCP_HEADER_BYTES = 20
_SYN, _RST = 2, 4


class Segment(NamedTuple):
    """A TCP packet without its data. `header` is the TCP header, with its options."""

    source: str
    destination: str
    header: bytes

    @property
    def port(self) -> int:
        """The destination port."""
        return int.from_bytes(self.header[2:4], "big")

    @property
    def sequence_number(self) -> int:
        return int.from_bytes(self.header[4:8], "big")

    @property
    def is_reset(self) -> bool:
        return bool(self.header[13] & _RST)


def parse_segment(packet: bytes) -> Segment | None:
    """Reads an IPv4 packet of TCP. Returns None if its TCP header is incomplete."""
    tcp = packet[(packet[0] & 0xF) * 4 :]
    if len(tcp) < _MIN_TCP_HEADER_BYTES:
        return None
    header_bytes = (tcp[12] >> 4) * 4
    if not _MIN_TCP_HEADER_BYTES <= header_bytes <= len(tcp):
        return None
    return Segment(socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20]), tcp[:header_bytes])


def build_packet(segment: Segment) -> bytes:
    """Returns the IPv4 packet for a raw socket, which fills in the length and the checksum of the IP header.

    The TCP checksum is computed anew, because a packet that has passed only virtual interfaces does not have one yet.
    """
    addresses = socket.inet_aton(segment.source) + socket.inet_aton(segment.destination)
    before, after = segment.header[:16], segment.header[18:]
    summed = addresses + struct.pack("!HH", socket.IPPROTO_TCP, len(segment.header)) + before + after
    checksum = -int.from_bytes(summed, "big") % 0xFFFF  # the remainder is the ones' complement sum of the 16-bit words
    ip_header = struct.pack("!B7xBB2x", 0x45, 64, socket.IPPROTO_TCP) + addresses  # version and length; time to live
    return ip_header + before + checksum.to_bytes(2, "big") + after


def build_syn_filter(mark: int) -> bytes:
    """Returns a filter for a TCP socket that drops each SYN without this packet mark."""
    instructions = [
        (0x30, 0, 0, 13),  # load the byte with the TCP flags
        (0x45, 0, 2, _SYN),  # accept if this bit is not set
        (0x20, 0, 0, 0xFFFFF014),  # load the mark: SKF_AD_OFF + SKF_AD_MARK
        (0x15, 0, 1, mark),  # drop if it differs
        (0x06, 0, 0, 0xFFFFFFFF),  # accept
        (0x06, 0, 0, 0),  # drop
    ]
    return b"".join(INSTRUCTION.pack(*instruction) for instruction in instructions)


def build_subscription(group: int) -> bytes:
    """Returns the netlink request for the packets of a log group."""
    body = struct.pack("!BBH", socket.AF_INET, 0, group) + _BIND
    return struct.pack("=IHHII", 16 + len(body), _CONFIGURE, _REQUEST_AND_ACKNOWLEDGE, 1, 0) + body


def read_error_number(acknowledgment: bytes) -> int:
    """Returns the errno in the kernel's response to a request, or 0 for a success."""
    return -int(struct.unpack_from("=i", acknowledgment, 16)[0])


def read_logged_segments(datagram: bytes) -> Iterator[Segment]:
    """Yields the packets in a netlink datagram of a log group."""
    offset = 0
    while offset < len(datagram):
        length, kind = struct.unpack_from("=IH", datagram, offset)
        if kind == _PACKET:
            attributes = read_attributes(datagram[offset + _MESSAGE_HEADER_BYTES : offset + length])
            if segment := parse_segment(attributes[_PAYLOAD]):
                yield segment
        offset += length + -length % 4
