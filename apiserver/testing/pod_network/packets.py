"""The frames of a pod's packet socket. Pure functions.

    header of virtio-net (10 bytes) | Ethernet (14) | IPv4 without options (20) | TCP, UDP or ICMP

The first header tells the kernel that the checksum of TCP or UDP is left to the hardware, so the receiver does not verify it.
Formats: RFC 791, 792, 768 and 9293, and linux/virtio_net.h.
"""

from __future__ import annotations

import socket
import struct

from apiserver.sandbox.pod_link_init import MTU

ICMP, TCP, UDP = 1, 6, 17
ETHERNET, IP, TRANSPORT = 10, 24, 44
"""The offsets of the headers."""
PROTOCOL, CHECKSUM, ENDS, ENDS_END = IP + 9, IP + 10, IP + 12, TRANSPORT + 4
SEQUENCE, ACKNOWLEDGED, HEADER_LENGTH, FLAGS = TRANSPORT + 4, TRANSPORT + 8, TRANSPORT + 12, TRANSPORT + 13
FIN, SYN, RST, ACK = 0x01, 0x02, 0x04, 0x10
PLAIN_IPV4 = 0x45
MAX_FRAME_BYTES = IP + MTU
NO_NETWORK, NO_PORT = 0, 3
"""The codes of ICMP's "destination unreachable"."""
_UNREACHABLE = 3
_QUOTE = TRANSPORT + 8
NEEDS_CHECKSUM = 1
CHECKSUM_PLACES = {
    TCP: struct.pack("=HH", TRANSPORT - ETHERNET, 16),
    UDP: struct.pack("=HH", TRANSPORT - ETHERNET, 6),
}
"""The last four bytes of the first header."""

Ends = bytes
"""The source address, the destination address, the source port and the destination port, as a packet has them."""
Frame = bytes | bytearray | memoryview


def pack_ends(source: tuple[str, int], destination: tuple[str, int]) -> Ends:
    addresses = socket.inet_aton(source[0]) + socket.inet_aton(destination[0])
    return addresses + struct.pack("!HH", source[1], destination[1])


def unpack_ends(ends: Ends) -> tuple[tuple[str, int], tuple[str, int]]:
    source, destination, source_port, port = struct.unpack("!4s4sHH", ends)
    return (socket.inet_ntoa(source), source_port), (socket.inet_ntoa(destination), port)


def reverse(ends: Ends) -> Ends:
    return ends[4:8] + ends[:4] + ends[10:] + ends[8:10]


def find_checksum_change(old: Ends, new: Ends) -> int:
    """Returns what to add to the checksum of an IP header, modulo 0xFFFF, if its addresses change (RFC 1624)."""
    return (_add_up(old[:8]) - _add_up(new[:8])) % 0xFFFF


def read_closed_port(frame: Frame) -> Ends | None:
    """Returns the ends of the datagram that an ICMP message quotes, if the message says that its port is closed."""
    if bytes(frame[TRANSPORT : TRANSPORT + 2]) != bytes([_UNREACHABLE, NO_PORT]) or len(frame) < _QUOTE + 24:
        return None
    return bytes(frame[_QUOTE + 12 : _QUOTE + 24]) if frame[_QUOTE + 9] == UDP else None


def find_final_ack(frame: Frame) -> bytes:
    """Returns the number that acknowledges a segment with a FIN, as a segment has it."""
    payload_bytes = len(frame) - TRANSPORT - 4 * (frame[HEADER_LENGTH] >> 4)
    return ((int.from_bytes(frame[SEQUENCE:ACKNOWLEDGED]) + payload_bytes + 1) % 2**32).to_bytes(4)


def build_reset(frame: Frame) -> bytearray:
    """Builds the RST with which a closed port answers a segment."""
    sequence, acknowledged = struct.unpack_from("!II", frame, SEQUENCE)
    if frame[FLAGS] & ACK:
        rest = struct.pack("!IIBBHHH", acknowledged, 0, 0x50, RST, 0, 0, 0)
    else:
        rest = struct.pack("!IIBBHHH", 0, (sequence + 1) % 2**32, 0x50, RST | ACK, 0, 0, 0)
    ends = reverse(bytes(frame[ENDS:ENDS_END]))
    offload = bytes([NEEDS_CHECKSUM]) + bytes(5) + CHECKSUM_PLACES[TCP]
    return _build_frame(offload, _build_packet(TCP, ends[:8], ends[8:] + rest))


def build_unreachable(protocol: int, ends: Ends, code: int, sequence: bytes = bytes(4)) -> bytearray:
    """Builds ICMP's "destination unreachable" for a packet with these ends. TCP also checks the `sequence` of its segment."""
    quote = _build_packet(protocol, ends[:8], ends[8:] + sequence)
    checksum = 0xFFFF - _add_up(bytes([_UNREACHABLE, code]) + quote)
    message = struct.pack("!BBHI", _UNREACHABLE, code, checksum, 0) + quote
    return _build_frame(bytes(ETHERNET), _build_packet(ICMP, reverse(ends)[:8], message))


def _build_packet(protocol: int, addresses: bytes, payload: bytes) -> bytes:
    start = struct.pack("!BBHIBB", PLAIN_IPV4, 0, 20 + len(payload), 0, 64, protocol)
    return start + (0xFFFF - _add_up(start + addresses)).to_bytes(2) + addresses + payload


def _build_frame(offload: bytes, packet: bytes) -> bytearray:
    """The link that sends the frame fills in the receiver's hardware address."""
    return bytearray(offload + bytes(6) + b"\x02\0\0\0\0\0\x08\x00" + packet)


def _add_up(data: bytes) -> int:
    """Returns the ones' complement sum of 16-bit words."""
    return int.from_bytes(data) % 0xFFFF
