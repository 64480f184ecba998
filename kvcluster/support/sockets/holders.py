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

from kvcluster.support.sockets.socket_probe import SHORTAGES, Address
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
        connections: The TCP state of each connected socket.
        ports: The local ports of all its sockets, also of those that listen.
    """

    begun_s: float
    connections: dict[Connection, str]
    ports: frozenset[int]


class _Search(NamedTuple):
    """The listings of the admitted processes that a search has read.

    Attributes:
        is_complete: False if the system hides the sockets of one of those processes.
    """

    begun_s: float
    listings: dict[psutil.Process, _Listing]
    is_complete: bool

    def has(self, wanted: Connection) -> bool:
        return any(wanted in listing.connections for listing in self.listings.values())


_holders: dict[psutil.Process, _Listing] = {}
"""The processes of recent clients, the most recent last."""
_lock = threading.Lock()
_shared_searches: deque[_Search] = deque(maxlen=SEARCHES)
"""The latest searches for clients that have closed their side. Each counts for all such clients that connected before it began.

Most of those clients have gone, so their searches read all processes. If each had its own, then on a busy host one client's
timeout would delay its retry until that timed out too.
"""
_shared_lock = threading.Lock()


def find_holder(client: Address, server: Address, accepted_s: float, is_admitted: Callable[[int], bool]) -> Holder:
    """Searches for the process that holds the client's end of a connection.

    Args:
        accepted_s: The monotonic time at which the connection existed. A listing from before it proves nothing, because
            another user may have got the port since. A later one serves all clients that have connected at once.
        is_admitted: Whether a UID may use the port.

    Raises:
        OSError: This process is out of files or memory.
    """
    client, server, is_admitted = _normalize(client), _normalize(server), cache(is_admitted)
    wanted = (client, server)
    is_complete, shows_sockets = True, False
    for number in range(SEARCHES):
        try:
            this = psutil.Process()
            with _lock:
                likely = dict.fromkeys([*reversed(_holders), this])
            with suppress(psutil.Error):  # a program that starts a server usually connects to it
                likely[psutil.Process(os.getppid())] = None
            search = _search(likely, wanted, accepted_s, is_admitted)
            if search.has(wanted):
                return Holder.ADMITTED
            own = search.listings.get(this) or _list_sockets(this, accepted_s)
            shows_sockets |= server[1] in own.ports  # the client could remove the connection itself, with a reset

            # A client whose connection is open is probably a new process, and must not wait behind those that have gone.
            if own.connections.get((server, client)) == psutil.CONN_ESTABLISHED:
                search = _search_all(wanted, is_admitted)
            else:
                search = _share_search(wanted, accepted_s, is_admitted, number)
            if search.has(wanted):
                return Holder.ADMITTED
            is_complete = search.is_complete
        except (psutil.Error, OSError) as error:
            _raise_shortage(error)
            is_complete = False

    # Linux hides the sockets of some of the user's processes, such as those of sshd and those in other PID namespaces.
    if (uids := _read_socket_table()) and ((server, client) in uids or shows_sockets):
        uid = uids.get(wanted)
        return Holder.ADMITTED if uid is not None and is_admitted(uid) else Holder.OTHER
    return Holder.OTHER if is_complete and shows_sockets else Holder.UNKNOWN


def _share_search(wanted: Connection, accepted_s: float, is_admitted: Callable[[int], bool], number: int) -> _Search:
    """Returns a search of all processes that began after `accepted_s`, and after `number` other such searches."""
    with _shared_lock:
        later = [search for search in _shared_searches if search.begun_s > accepted_s]
        if number < len(later):
            return later[number]
        search = _search_all(wanted, is_admitted)
        if not search.has(wanted):  # otherwise it has ended early
            _shared_searches.append(search)
        return search


def _search_all(wanted: Connection, is_admitted: Callable[[int], bool]) -> _Search:
    """Searches all processes, the newest first."""
    begun_s = unpatched.monotonic()
    return _search(list(psutil.process_iter())[::-1], wanted, begun_s, is_admitted)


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
            listing = listings[process] = _list_sockets(process, since_s)
        except psutil.NoSuchProcess:
            continue
        except psutil.AccessDenied:
            if uid != 0:  # root's processes are always hidden, so root cannot be told from other users
                is_complete = False
            continue
        # The client may have timed out and connected again. The search for that connection then begins at its process.
        if any(remote == wanted[1] for _, remote in listing.connections):
            _remember_holder(process, listing)
        if wanted in listing.connections:
            break
    return _Search(since_s, listings, is_complete)


def _remember_holder(process: psutil.Process, listing: _Listing) -> None:
    with _lock:
        _holders.pop(process, None)
        _holders[process] = listing
        if len(_holders) > MAX_HOLDERS:
            del _holders[next(iter(_holders))]


def _list_sockets(process: psutil.Process, since_s: float) -> _Listing:
    """Returns a listing that began after `since_s`. Raises psutil.Error."""
    with _lock:  # the threads of other clients wait for this listing, instead of making their own
        listing = _holders.get(process)
        if listing is None or listing.begun_s <= since_s:
            begun_s = unpatched.monotonic()
            bound = [found for found in process.net_connections("tcp") if found.laddr]
            connections = {(_normalize(one.laddr), _normalize(one.raddr)): one.status for one in bound if one.raddr}
            listing = _Listing(begun_s, connections, frozenset(_normalize(one.laddr)[1] for one in bound))
            if process in _holders:
                _holders[process] = listing
        return listing


def _read_socket_table() -> dict[Connection, int]:
    """Returns the UID of each open TCP socket; none if the system has no such table. Source: proc_net(5)."""
    uids = {}
    for name in ("tcp", "tcp6") if sys.platform == "linux" else ():
        try:
            with open(f"/proc/net/{name}") as table:
                for line in table.readlines()[1:]:
                    _, local, remote, _, _, _, _, uid, _, inode, *_ = line.split()
                    if inode != "0":  # the table may show UID 0 for a closed socket
                        uids[_decode(local), _decode(remote)] = int(uid)
        except (OSError, ValueError) as error:
            _raise_shortage(error)
    return uids


def _raise_shortage(error: Exception) -> None:
    """Raises an error that a client can cause. It must not pass for a system that shows no sockets, which admits everybody."""
    if isinstance(error, OSError) and error.errno in SHORTAGES:
        raise error


def _decode(address: str) -> Address:
    """Decodes an address such as 0100007F:094B. The IP address consists of 32-bit words in the host's byte order."""
    host, port = address.split(":")
    words = [int(host[start : start + 8], 16).to_bytes(4, sys.byteorder) for start in range(0, len(host), 8)]
    return _normalize((str(ipaddress.ip_address(b"".join(words))), int(port, 16)))


def _normalize(address: Address | tuple[()]) -> Address:
    """Gives an IPv4 address the same spelling in sockets of both families, as Java's clients need."""
    assert address
    return address[0].removeprefix("::ffff:"), address[1]
