"""Detects whether a local server is paused, as after Ctrl-Z or SIGSTOP.

The kernel accepts connections for a paused process, so to a client it looks overloaded. On Linux, /proc has its state.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from kvcluster.cluster import is_paused
from kvcluster.support.process.listening import is_loopback

PROC = Path("/proc")
LISTEN = "0A"
"""The state of a listening socket in /proc/net/tcp."""


def find_paused_server(url: str) -> int | None:
    """Returns the PID of the paused process that listens at a loopback URL; None if there is none, or no /proc."""
    address = urlsplit(url)
    if address.port is None or not is_loopback(address.hostname or ""):
        return None
    for process in PROC.glob("[0-9]*"):
        with suppress(OSError):  # it has exited, or belongs to another user
            if is_paused(int(process.name)) and _is_listening(process, address.port):
                return int(process.name)
    return None


def _is_listening(process: Path, port: int) -> bool:
    if os.readlink(process / "ns/net") != os.readlink(PROC / "self/ns/net"):
        return False  # a pod has its own ports
    open_files = {os.readlink(descriptor) for descriptor in (process / "fd").iterdir()}
    for table in (process / "net/tcp", process / "net/tcp6"):
        for line in table.read_text().splitlines()[1:]:
            _, local, _, state, _, _, _, _, _, inode, *_ = line.split()
            if state == LISTEN and local.endswith(f":{port:04X}") and f"socket:[{inode}]" in open_files:
                return True
    return False
