"""Finds the owner of a client's socket where the kernel has no `sock_diag`, as on macOS, on Windows and in some sandboxes.

Every system lets a user list the sockets of the user's own processes. So a client is admitted if one of them holds its socket.
A search can read all those processes, which takes many milliseconds: an event loop must run it in a thread.
"""

from __future__ import annotations

import ipaddress
import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from functools import cache
from typing import NamedTuple

import psutil

from kvcluster.support.sockets.socket_probe import Address
from kvcluster.support.timing import unpatched

MAX_HOLDERS = 32
"""The number of recent clients that are searched first. At the limit, the least recent one is forgotten."""
SEARCHES = 2
"""A search without a result is repeated, because listings are not atomic, and a socket may move to a child process."""

Connection = tuple[Address, Address]
"""The local and the remote address of a socket."""


class Holder(Enum):
    """Who holds a client's socket."""

    ADMITTED = auto()
    OTHER = auto()
    UNKNOWN = auto()


class _Listing(NamedTuple):
    """The sockets of a process, and the monotonic time at which their listing began."""

    begun_s: float
    connections: frozenset[Connection]


_holders: dict[psutil.Process, _Listing] = {}
"""The processes of recent clients, the most recent last."""
_lock = threading.Lock()


def find_holder(client: Address, server: Address, accepted_s: float, is_admitted: Callable[[int], bool]) -> Holder:
    """Searches for the process that holds the client's end of a connection.

    Args:
        accepted_s: The monotonic time at which the connection existed. A listing from before it proves nothing, because
            another user may have got the port since. A later one serves all clients that have connected at once.
        is_admitted: Whether a UID may use the port.
    """
    client, server, is_admitted = _normalize(client), _normalize(server), cache(is_admitted)
    is_complete, shows_sockets = True, False
    for _ in range(SEARCHES):
        try:
            this = psutil.Process()
            with _lock:
                likely = dict.fromkeys([*reversed(_holders), this])
            if _search(list(likely), (client, server), accepted_s, is_admitted) is Holder.ADMITTED:
                return Holder.ADMITTED
            others = [process for process in psutil.process_iter() if process not in likely]
            found = _search(others[::-1], (client, server), accepted_s, is_admitted)  # clients tend to be new processes
            if found is Holder.ADMITTED:
                return found
            is_complete = found is not Holder.UNKNOWN
            shows_sockets |= (server, client) in _list_sockets(this, accepted_s).connections
        except psutil.Error, OSError:
            is_complete = False
        accepted_s = unpatched.monotonic()

    # Linux hides the sockets of some of the user's processes, such as those of sshd and those in other PID namespaces.
    if (uids := _read_socket_table()) and ((server, client) in uids or shows_sockets):
        uid = uids.get((client, server))
        return Holder.ADMITTED if uid is not None and is_admitted(uid) else Holder.OTHER
    return Holder.OTHER if is_complete and shows_sockets else Holder.UNKNOWN


def _search(
    processes: list[psutil.Process], wanted: Connection, accepted_s: float, is_admitted: Callable[[int], bool]
) -> Holder:
    """Returns UNKNOWN if no admitted process has the socket, but the system hides the sockets of one of them."""
    result = Holder.OTHER
    for process in processes:
        try:
            uid = process.uids().effective if hasattr(os, "geteuid") else None
            if not (process.username() == psutil.Process().username() if uid is None else is_admitted(uid)):
                continue
        except psutil.Error:  # it has exited, or belongs to a user whom this one may not ask about
            continue
        try:
            listing = _list_sockets(process, accepted_s)
        except psutil.NoSuchProcess:
            continue
        except psutil.AccessDenied:
            if uid != 0:  # root's processes are always hidden, so root cannot be told from other users
                result = Holder.UNKNOWN
            continue
        if wanted in listing.connections:
            with _lock:
                _holders.pop(process, None)
                _holders[process] = listing
                if len(_holders) > MAX_HOLDERS:
                    del _holders[next(iter(_holders))]
            return Holder.ADMITTED
    return result


def _list_sockets(process: psutil.Process, since_s: float) -> _Listing:
    """Returns a listing that began after `since_s`. Raises psutil.Error."""
    with _lock:  # the threads of other clients wait for this listing, instead of making their own
        listing = _holders.get(process)
        if listing is None or listing.begun_s <= since_s:
            begun_s = unpatched.monotonic()
            connected = [found for found in process.net_connections("tcp") if found.laddr and found.raddr]
            listing = _Listing(begun_s, frozenset((_normalize(one.laddr), _normalize(one.raddr)) for one in connected))
            if process in _holders:
                _holders[process] = listing
        return listing


def _read_socket_table() -> dict[Connection, int]:
    """Returns the UID of each open TCP socket; none if the system has no such table. Source: proc_net(5)."""
    uids = {}
    for name in ("tcp", "tcp6") if sys.platform == "linux" else ():
        with suppress(OSError, ValueError), open(f"/proc/net/{name}") as table:
            for line in table.readlines()[1:]:
                _, local, remote, _, _, _, _, uid, _, inode, *_ = line.split()
                if inode != "0":  # the table may show UID 0 for a closed socket
                    uids[_decode(local), _decode(remote)] = int(uid)
    return uids


def _decode(address: str) -> Address:
    """Decodes an address such as 0100007F:094B. The IP address consists of 32-bit words in the host's byte order."""
    host, port = address.split(":")
    words = [int(host[start : start + 8], 16).to_bytes(4, sys.byteorder) for start in range(0, len(host), 8)]
    return _normalize((str(ipaddress.ip_address(b"".join(words))), int(port, 16)))


def _normalize(address: Address | tuple[()]) -> Address:
    """Gives an IPv4 address the same spelling in sockets of both families, as Java's clients need."""
    assert address
    return address[0].removeprefix("::ffff:"), address[1]
