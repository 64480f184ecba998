"""Closes the three ways to the user's own clusters that no variable redirects, for the block of `KubeCluster.env`.

    a new connection       `getaddrinfo` rejects a server's host name, and `connect` its IP address, as in pytest-socket
    an open connection     it is shut down when the block begins, so its client needs a new one
    a child process        child_guard.py, and fork_server.py for the workers of `multiprocessing`

own_clusters.py says which clusters those are. docs/connecting-clients.md lists what the guard does not cover.
"""

from __future__ import annotations

import os
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from apiserver.testing.client_env.child_guard import guard_exec, guard_popen, guard_system
from apiserver.testing.client_env.fork_server import update_later_workers
from apiserver.testing.client_env.own_clusters import Isolation, active, build_address, is_forbidden, resolve

_patches = ExitStack()
"""All blocks share one set of patches."""
_lock = threading.Lock()


@contextmanager
def isolating(block: Isolation) -> Iterator[None]:
    """Inside the block, a connection to a forbidden server raises RuntimeError, and child processes are redirected.

    The error is no OSError, because clients would retry that, or report it as a server that is down.
    """
    with _guarding(block):
        _shut_down_connections()
        yield


def keep_isolation(until: ExitStack) -> None:
    """Keeps forbidding what is forbidden now, even if those blocks end."""
    for block in list(active):
        until.enter_context(_guarding(block))


@contextmanager
def _guarding(block: Isolation) -> Iterator[None]:
    with _lock:
        if not active:
            _patch(socket, "getaddrinfo", _guard_getaddrinfo)
            _patch(socket.socket, "connect", _guard_connect)
            _patch(socket.socket, "connect_ex", _guard_connect)
            if isinstance(subprocess.Popen, type):  # the test may have mocked it
                _patch(subprocess.Popen, "__init__", guard_popen)
            for name in ("posix_spawn", "posix_spawnp", "execve"):
                _patch(os, name, guard_exec)
            _patch(os, "system", guard_system)
        active.append(block)
        update_later_workers(block.variables)
    try:
        yield
    finally:
        with _lock:
            active.remove(block)
            update_later_workers(block.variables)
            if not active:
                _patches.close()


def _shut_down_connections() -> None:
    """Ends this process's connections to forbidden servers. To its client, it looks as if the server had closed an idle one."""
    try:
        descriptors = os.listdir("/dev/fd")
    except OSError:  # Windows
        return
    # With this flag, `setdefaulttimeout` does not change the mode of a descriptor. A copy would release a file's locks.
    kind = socket.SOCK_STREAM | getattr(socket, "SOCK_NONBLOCK", 0)
    for descriptor in descriptors:
        with suppress(OSError):  # it is no socket, or is not connected
            borrowed = socket.SocketType(-1, kind, 0, int(descriptor))
            try:
                if _is_forbidden_connection(borrowed):
                    borrowed.shutdown(socket.SHUT_RDWR)
            finally:
                borrowed.detach()


def _is_forbidden_connection(connection: socket.SocketType) -> bool:
    if connection.family not in (socket.AF_INET, socket.AF_INET6):
        return False
    if connection.getsockopt(socket.SOL_SOCKET, socket.SO_TYPE) != socket.SOCK_STREAM:
        return False
    host, port = connection.getpeername()[:2]
    resolve(port)
    return is_forbidden(build_address(host, port))


def _patch(owner: object, name: str, guard: Callable[[Any], object]) -> None:
    """Wraps a function until `_patches` is closed. pytest-socket may have replaced or removed it."""
    original = getattr(owner, name, None)
    if original is None:
        return
    is_inherited = name not in vars(owner)
    guarded = guard(original)
    setattr(owner, name, guarded)

    def restore() -> None:
        if vars(owner).get(name) is not guarded:  # a later patch may still call ours, which then allows everything
            return
        if is_inherited:
            delattr(owner, name)
        else:
            setattr(owner, name, original)

    _patches.callback(restore)


def _guard_getaddrinfo(original: Callable[..., object]) -> Callable[..., object]:
    def getaddrinfo(host: Any, port: Any, *arguments: Any, **options: Any) -> object:
        _check(host, port)
        return original(host, port, *arguments, **options)

    return getaddrinfo


def _guard_connect(original: Callable[..., object]) -> Callable[..., object]:
    def connect(self: socket.socket, address: Any) -> object:
        if isinstance(address, tuple) and self.family in (socket.AF_INET, socket.AF_INET6):
            try:
                _check(*address[:2])
            except RuntimeError:
                self.close()  # callers close their socket only after an OSError
                raise
        return original(self, address)

    return connect


def _check(host: object, port: object) -> None:
    if isinstance(host, bytes):
        host = host.decode(errors="replace")
    if not isinstance(host, str) or not str(port).isdecimal():
        return
    address = build_address(host, int(str(port)))
    for block in reversed(list(active)):
        if address in block.under_test:
            if block.before_connection is not None:
                block.before_connection()
            return
    if is_forbidden(address):
        raise RuntimeError(
            f"kube.env() blocked a connection to {host}:{port}, which is another cluster than the one under test. "
            "The client was probably created before the block, for example at an import; create it inside the block. "
            "The fixtures kube and kube_session begin such a block, unless the test has the marker own_clusters. "
            "A fixture that creates a client needs the argument kube"
        )
