"""Asks Linux about the other end of a local TCP connection, such as how many bytes its process has read.

A sender cannot tell that by itself. A write succeeds as soon as the kernel has taken the bytes, and the buffers of a
connection can hold tens of megabytes. The kernel tells any user the state of any socket in the same network namespace, as
it tells `ss`. Sources: sock_diag(7), and `struct tcp_info` in linux/tcp.h.
"""

from __future__ import annotations

import errno
import socket
import struct
import sys
from typing import NamedTuple

Address = tuple[str, int]
"""An IP address and a port."""

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
NLM_F_REQUEST = 1
INET_DIAG_INFO = 2
ALL_STATES = 0xFFFFFFFF
NO_COOKIE = b"\xff" * 8
RESPONSE_BYTES = 4096
"""A response about one socket has about 400 bytes."""
SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS)
"""The errors that a client can cause, for example with many connections. They must not turn the check of owners off."""

_HEADER = struct.Struct("=IHHII")
"""`struct nlmsghdr`: length, type, flags, sequence number and port."""
_REQUEST = struct.Struct("=BBBxI")
"""The start of `struct inet_diag_req_v2`: family, protocol, the wanted attributes, and the wanted states."""
_SOCKET_ID = struct.Struct("!HH16s16s4s8s")
"""`struct inet_diag_sockid`: the ports, the addresses, the interface in the host's byte order, and the cookie."""
_MESSAGE = struct.Struct("=56xI12x")
"""`struct inet_diag_msg`, of which only the length of the receive queue is needed."""
_ATTRIBUTE = struct.Struct("=HH")
"""`struct rtattr`: length and type."""
_BYTES_RECEIVED = struct.Struct("=128xQ")
"""The field `tcpi_bytes_received` of `struct tcp_info`."""


class ByteCounts(NamedTuple):
    """The bytes that a socket has received since it was connected, and those that its process has read."""

    received: int
    read: int


def open_diagnostics() -> socket.socket | None:
    """Returns a socket for `SocketProbe` in the caller's network namespace, or None if the system has none."""
    if sys.platform != "linux":
        return None
    try:
        return socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, NETLINK_SOCK_DIAG)
    except OSError:
        return None


def build_query(local: Address, remote: Address, *, attributes: int = 0, interface: int = 0) -> bytes:
    """Returns the request for the TCP socket with these addresses. `attributes` has a bit for each wanted attribute."""
    family = socket.AF_INET6 if ":" in local[0] else socket.AF_INET
    hosts = socket.inet_pton(family, local[0]), socket.inet_pton(family, remote[0])
    body = _REQUEST.pack(family, socket.IPPROTO_TCP, attributes, ALL_STATES)
    body += _SOCKET_ID.pack(local[1], remote[1], *hosts, interface.to_bytes(4, sys.byteorder), NO_COOKIE)
    return _HEADER.pack(_HEADER.size + len(body), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 0, 0) + body


def send_query(diagnostics: socket.SocketType, query: bytes) -> bytes | None:
    """Returns the `struct inet_diag_msg` with its attributes, or None if the kernel finds no socket. Raises OSError."""
    diagnostics.send(query)
    response = diagnostics.recv(RESPONSE_BYTES)  # the kernel has responded during `send`
    if _HEADER.unpack_from(response)[1] != SOCK_DIAG_BY_FAMILY:
        return None
    return response[_HEADER.size :]


class SocketProbe:
    """Reads the counters of one TCP socket of another process.

    Args:
        diagnostics: The result of `open_diagnostics` in the network namespace of that process.
        local: The address of the socket.
        remote: The address to which the socket is connected.
    """

    def __init__(self, diagnostics: socket.socket, local: Address, remote: Address) -> None:
        self._diagnostics = diagnostics
        self._query = build_query(local, remote, attributes=1 << (INET_DIAG_INFO - 1))

    def read(self) -> ByteCounts | None:
        """Returns the counters, or None if the socket is gone or the kernel does not report them."""
        try:
            response = send_query(self._diagnostics, self._query)
        except OSError:
            return None
        if response is None:
            return None
        (unread,) = _MESSAGE.unpack_from(response)
        offset = _MESSAGE.size
        while offset < len(response):
            length, kind = _ATTRIBUTE.unpack_from(response, offset)
            if kind == INET_DIAG_INFO and length >= _ATTRIBUTE.size + _BYTES_RECEIVED.size:
                (received,) = _BYTES_RECEIVED.unpack_from(response, offset + _ATTRIBUTE.size)
                return ByteCounts(received, received - unread)
            offset += (length + 3) // 4 * 4  # attributes are aligned to four bytes
        return None
