"""Finds the owner of a client's socket where the kernel has no `sock_diag`, as on macOS, on Windows and in some sandboxes.

Every system lets a user list the sockets of the user's own processes. So a client is admitted if one of them holds its socket.
A search can read all those processes, which takes many milliseconds: an event loop must run it in a thread.
"""

from __future__ import annotations

import ipaddress
import os
import sys
import threading
from collections import deque
from collections.abc import Callable, Iterable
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
    """The sockets of a process, and the monotonic time at which their listing began.

    Attributes:
        ports: The local ports of all its sockets, also of those that listen.
    """

    begun_s: float
    connections: frozenset[Connection]
    ports: frozenset[int]


class _Search(NamedTuple):
    """The listings of the admitted processes that a search has read.

    Attributes:
        is_complete: False if the system hides the sockets of one of those processes.
    """

    begun_s: float
    listings: dict[psutil.Process, _Listing]
    is_complete: bool


_holders: dict[psutil.Process, _Listing] = {}
"""The processes of recent clients, the most recent last."""
_lock = threading.Lock()
_full_searches: deque[_Search] = deque(maxlen=SEARCHES)
"""The latest searches of all processes. Each of them counts for every client that had connected before it began.

A client that has closed its socket is in no process. If each such client had its own searches, then on a busy host one client's
timeout would delay its retry until that timed out too, without an end.
"""
_full_search_lock = threading.Lock()


def find_holder(client: Address, server: Address, accepted_s: float, is_admitted: Callable[[int], bool]) -> Holder:
    """Searches for the process that holds the client's end of a connection.

    Args:
        accepted_s: The monotonic time at which the connection existed. A listing from before it proves nothing, because
            another user may have got the port since. A later one serves all clients that have connected at once.
        is_admitted: Whether a UID may use the port.
    """
    client, server, is_admitted = _normalize(client), _normalize(server), cache(is_admitted)
    wanted = (client, server)
    is_complete, shows_sockets = True, False
    for number in range(SEARCHES):
        try:
            this = psutil.Process()
            with _lock:
                likely = dict.fromkeys([*reversed(_holders), this])
            if _remember_holder(_search(likely, wanted, accepted_s, is_admitted), wanted, accepted_s):
                return Holder.ADMITTED
            with _full_search_lock:
                if any(_remember_holder(search, wanted, accepted_s) for search in _full_searches):
                    return Holder.ADMITTED
                if sum(search.begun_s > accepted_s for search in _full_searches) <= number:
                    begun_s = unpatched.monotonic()
                    newest_first = list(psutil.process_iter())[::-1]  # clients tend to be new processes
                    search = _search(newest_first, wanted, begun_s, is_admitted)
                    if _remember_holder(search, wanted, accepted_s):
                        return Holder.ADMITTED
                    _full_searches.append(search)
                is_complete = _full_searches[-1].is_complete
            # The connection itself is no evidence, because the client can remove it with a reset.
            shows_sockets |= server[1] in _list_sockets(this, accepted_s).ports
        except psutil.Error, OSError:
            is_complete = False

    # Linux hides the sockets of some of the user's processes, such as those of sshd and those in other PID namespaces.
    if (uids := _read_socket_table()) and ((server, client) in uids or shows_sockets):
        uid = uids.get(wanted)
        return Holder.ADMITTED if uid is not None and is_admitted(uid) else Holder.OTHER
    return Holder.OTHER if is_complete and shows_sockets else Holder.UNKNOWN


def _search(
    processes: Iterable[psutil.Process], wanted: Connection, since_s: float, is_admitted: Callable[[int], bool]
) -> _Search:
    """Lists the sockets of the admitted processes, until one of them has the wanted socket."""
    listings, is_complete = {}, True
    for process in processes:
        try:
            uid = process.uids().effective if hasattr(os, "geteuid") else None
            if not (process.username() == psutil.Process().username() if uid is None else is_admitted(uid)):
                continue
        except psutil.Error:  # it has exited, or belongs to a user whom this one may not ask about
            continue
        try:
            listings[process] = _list_sockets(process, since_s)
        except psutil.NoSuchProcess:
            continue
        except psutil.AccessDenied:
            if uid != 0:  # root's processes are always hidden, so root cannot be told from other users
                is_complete = False
            continue
        if wanted in listings[process].connections:
            break
    return _Search(since_s, listings, is_complete)


def _remember_holder(search: _Search, wanted: Connection, accepted_s: float) -> bool:
    """Returns whether a search has seen the socket after `accepted_s`. If so, its process is searched first from now on."""
    for process, listing in search.listings.items():
        if listing.begun_s >= accepted_s and wanted in listing.connections:
            with _lock:
                _holders.pop(process, None)
                _holders[process] = listing
                if len(_holders) > MAX_HOLDERS:
                    del _holders[next(iter(_holders))]
            return True
    return False


def _list_sockets(process: psutil.Process, since_s: float) -> _Listing:
    """Returns a listing that began after `since_s`. Raises psutil.Error."""
    with _lock:  # the threads of other clients wait for this listing, instead of making their own
        listing = _holders.get(process)
        if listing is None or listing.begun_s <= since_s:
            begun_s = unpatched.monotonic()
            bound = [found for found in process.net_connections("tcp") if found.laddr]
            connections = frozenset((_normalize(one.laddr), _normalize(one.raddr)) for one in bound if one.raddr)
            listing = _Listing(begun_s, connections, frozenset(_normalize(one.laddr)[1] for one in bound))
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
