"""Detects whether a local server is paused, as after Ctrl-Z or SIGSTOP.

The kernel accepts connections for a paused process, so to a client it looks overloaded.
"""

from __future__ import annotations

from urllib.parse import urlsplit

from kvcluster.support.process.inspection import is_listening, is_paused, list_pids
from kvcluster.support.sockets.listening import is_loopback


def find_paused_server(url: str) -> int | None:
    """Returns the PID of the paused process that listens at a loopback URL; None if there is none."""
    address = urlsplit(url)
    if address.port is None or not is_loopback(address.hostname or ""):
        return None
    for pid in list_pids():
        if is_paused(pid) and is_listening(pid, address.port):
            return pid
    return None
