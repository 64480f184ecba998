"""Free TCP ports for servers that must know their ports before they listen.

A port is free for a while before its server listens, and again while that server restarts. So a process reserves port N
by locking byte N of a file that all test processes of the user share. That works for any number of workers and of test runs,
and the operating system releases the locks when the process exits.
"""

from __future__ import annotations

import fcntl
import itertools
import os
import socket
import tempfile

from kvcluster.cluster.processes.member_specs import CHOSEN_PORTS

_PORTS = range(7_000, CHOSEN_PORTS.start)
"""Higher ports are chosen by clusters of processes and by the kernel, which know nothing of these locks."""

_lock_path = os.path.join(tempfile.gettempdir(), f"kvcluster-test-ports-{os.getuid()}")
_lock_file = os.open(_lock_path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
_first = os.getpid() % len(_PORTS)  # other users have their own file, so their runs should begin elsewhere
_candidates = itertools.cycle([*_PORTS[_first:], *_PORTS[:_first]])


def reserve(port: int) -> bool:
    """Reserves a port until this process exits. Returns False if another process has reserved it, or if it is in use."""
    try:
        fcntl.lockf(_lock_file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, port)
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True


def free_ports(count: int) -> list[int]:
    """Returns free ports of 127.0.0.1 that no other process gets. This one gets them again only after all others."""
    one_round = itertools.islice(_candidates, len(_PORTS))
    ports = list(itertools.islice(filter(reserve, one_round), count))
    assert len(ports) == count, f"all ports from {_PORTS[0]} to {_PORTS[-1]} are reserved or in use"
    return ports
