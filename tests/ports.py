"""Free TCP ports for servers that must know their ports before they listen."""

from __future__ import annotations

import contextlib
import itertools
import os
import socket

_FIRST, _PER_WORKER, _WORKERS = 20_000, 1_000, 10
"""Operating systems use ports from 32768 on for outgoing connections, so lower ones stay free until a server listens."""

_worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % _WORKERS
_offsets = itertools.count(os.getpid())  # other test runs on this host begin with other ports


def free_ports(count: int) -> list[int]:
    """Returns free ports of 127.0.0.1. Each call returns different ones, even in parallel workers."""
    ports: list[int] = []
    while len(ports) < count:
        port = _FIRST + _worker * _PER_WORKER + next(_offsets) % _PER_WORKER
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            ports.append(port)
    return ports
