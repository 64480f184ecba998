"""How operating systems differ in their TCP ports and in the paths of their Unix sockets."""

from __future__ import annotations

import errno
import os
import socket
import sys

MAX_SOCKET_PATH_BYTES = 107 if sys.platform == "linux" else 103
"""The maximum length of a Unix socket's path: the size of `sun_path` on Linux and on macOS, less the null byte."""
CAN_REFUSE = sys.platform == "linux"
"""Whether a port that is bound, but does not listen, refuses connections. On macOS, they time out."""
PROBE_S = 0.1
"""The timeout of a probe, which blocks its caller. The local kernel responds by itself, however busy the server is."""


def fits_socket(path: str | os.PathLike[str]) -> bool:
    """Returns whether a path is short enough for a Unix socket."""
    return len(os.fsencode(path)) <= MAX_SOCKET_PATH_BYTES


def new_tcp_socket(host: str) -> socket.socket:
    """Returns an unbound TCP socket for the address family of `host`."""
    return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)


def check_no_shadowing(host: str, port: int) -> None:
    """Raises OSError with EADDRINUSE if a bind with SO_REUSEADDR would succeed, and take the clients of another server.

    On macOS and the BSDs, that option lets a socket bind 127.0.0.1 while another one listens on 0.0.0.0.
    """
    if not port or _can_bind(host, port, reuses_address=False):
        return
    if not _can_bind(host, port, reuses_address=True):
        return  # the caller's own bind will report why

    # The port has either a server, or only connections that an earlier server left in TIME_WAIT.
    with new_tcp_socket(host) as probe:
        probe.settimeout(PROBE_S)
        is_connected = probe.connect_ex((host, port)) == 0
        if is_connected and probe.getsockname()[1] != port:  # TCP lets a socket connect to itself
            raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))


def _can_bind(host: str, port: int, *, reuses_address: bool) -> bool:
    with new_tcp_socket(host) as probe:
        if reuses_address:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError:
            return False
    return True
