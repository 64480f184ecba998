"""Takes the sockets of our servers away from a forked child, such as a worker of `multiprocessing`.

A socket lives until its last copy is closed. With a copy in a child, a killed member would keep its port, and its clients would
never see their connections end. Linux has no flag that closes a descriptor on `fork`, so hooks do it. The first server registers
them. They do nothing while no server runs, and `subprocess` calls them only for a `preexec_fn`.
"""

from __future__ import annotations

import os
import socket
import struct
import threading
import weakref
from contextlib import suppress
from typing import NamedTuple

CHILD_TIMEOUT_S = 10
"""How long a fork waits for its child, which needs milliseconds unless a debugger or another library's hook holds it."""


class _Address(NamedTuple):
    """The local address of a socket. For a Unix socket, `host` is the path."""

    kind: int
    host: str
    port: int = 0


class _Fork(threading.local):
    """The fork that this thread is making."""

    pipe: tuple[int, int] | None = None  # through which the child reports that it has dropped the sockets


_bound_sockets: set[weakref.ref[socket.socket]] = set()  # unlike a WeakSet, it can be copied while a thread adds to it
_fork = _Fork()
_registration = threading.Lock()  # never released, because hooks cannot be unregistered


def keep_from_forks(bound: socket.socket) -> None:
    """Makes forked children drop a non-blocking socket, its duplicates and its accepted connections, while it is open."""
    if hasattr(os, "register_at_fork") and _registration.acquire(blocking=False):
        os.register_at_fork(before=_prepare_fork, after_in_parent=_wait_for_child, after_in_child=_drop_sockets)
    _bound_sockets.add(weakref.ref(bound, _bound_sockets.discard))


def _read_address(sock: socket.socket) -> _Address:
    name = sock.getsockname()
    if isinstance(name, tuple):
        return _Address(sock.type, *name[:2])
    return _Address(sock.type, name)


def _list_bound_addresses() -> set[_Address]:
    addresses = set()
    for reference in _bound_sockets.copy():
        if (bound := reference()) is not None:
            with suppress(OSError):  # it is closed
                addresses.add(_read_address(bound))
    return addresses


def _is_bound_to(descriptor: int, addresses: set[_Address]) -> bool:
    """Raises OSError if the descriptor is no socket."""
    # Ours never block. After `setdefaulttimeout`, wrapping one that does would change its mode, also in the parent.
    if os.get_blocking(descriptor):
        return False
    wrapper = socket.socket(fileno=descriptor)
    try:
        address = _read_address(wrapper)
        wildcard = "::" if wrapper.family == socket.AF_INET6 else "0.0.0.0"
    finally:
        wrapper.detach()
    return address in addresses or address._replace(host=wildcard) in addresses


def _prepare_fork() -> None:
    _fork.pipe = None
    if not _list_bound_addresses():
        return
    # The kernel keeps the deadline. With `select`, gevent would run its loop inside `fork`, and could miss the child's exit.
    reading, writing = socket.socketpair()
    reading.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", CHILD_TIMEOUT_S, 0))
    os.set_blocking(reading.fileno(), True)
    _fork.pipe = reading.detach(), writing.detach()


def _wait_for_child() -> None:
    """Without this wait, the parent could restart a member before the child has run at all."""
    if _fork.pipe is None:
        return
    reading, writing = _fork.pipe
    os.close(writing)
    try:
        os.read(reading, 1)  # it also returns if the fork failed, or the child was killed
    except BlockingIOError:
        pass  # the deadline has passed; the child drops the sockets when it continues
    finally:
        os.close(reading)


def _drop_sockets() -> None:
    if _fork.pipe is None:
        return
    reading, writing = _fork.pipe
    try:
        addresses = _list_bound_addresses()
        _bound_sockets.clear()
        # The descriptors are replaced and not closed: their objects will close them, when the numbers may have other owners.
        with suppress(FileNotFoundError), socket.socket() as unbound:
            for descriptor in map(int, os.listdir("/dev/fd")):
                with suppress(OSError):
                    if _is_bound_to(descriptor, addresses):
                        os.dup2(unbound.fileno(), descriptor, inheritable=False)
    finally:
        os.write(writing, b"\0")
        os.close(writing)
        os.close(reading)
