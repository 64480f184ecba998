"""Closes the ways to the user's own clusters that no variable redirects, for the block of `KubeCluster.env`.

    a new connection       `getaddrinfo` rejects a server's host name, and `connect` its IP address, as in pytest-socket
    an open connection     it is shut down when the block begins, so its client needs a new one
    a `proxy-url`          `send` rejects a request that asks a proxy for such a server. An open connection to that proxy
                           may be a tunnel to the server, so it is shut down too
    a child process        child_guard.py, and fork_server.py for the workers of `multiprocessing`

own_clusters.py says which clusters those are. docs/connecting-clients.md lists what the guard does not cover.
"""

from __future__ import annotations

import _socket
import os
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from types import ModuleType
from typing import Any

from apiserver.testing.client_env.child_guard import guard_exec, guard_popen, guard_system
from apiserver.testing.client_env.fork_server import update_later_workers
from apiserver.testing.client_env.own_clusters import Isolation, active, build_address, is_forbidden, resolve
from apiserver.testing.client_env.proxy_requests import MAX_HEAD_BYTES, find_proxied_server

_patches = ExitStack()
"""All blocks share one set of patches."""
_lock = threading.Lock()
_SENDERS = ((socket.socket, "send"), (socket.socket, "sendall"), (ssl.SSLSocket, "send"), (ssl.SSLObject, "write"))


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
            # The function of `socket` calls that of `_socket`. If it stays, a reference from an import can still be pickled.
            is_replaced = getattr(socket.getaddrinfo, "__module__", "") != "socket"
            _patch(socket if is_replaced else _socket, "getaddrinfo", _guard_getaddrinfo)
            _patch(socket.socket, "connect", _guard_connect)
            _patch(socket.socket, "connect_ex", _guard_connect)
            if isinstance(subprocess.Popen, type):  # the test may have mocked it
                _patch(subprocess.Popen, "__init__", guard_popen)
            for name in ("posix_spawn", "posix_spawnp", "execve"):
                _patch(os, name, guard_exec)
            _patch(os, "system", guard_system)
        if block.proxies and not any(other.proxies for other in active):  # few users have one, and each send pays
            for owner, name in _SENDERS:
                _patch(owner, name, _guard_send)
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
    return is_forbidden(build_address(host, port), counts_proxies=True)


def _patch(owner: ModuleType | type, name: str, guard: Callable[[Any], Any]) -> None:
    """Wraps a function until `_patches` is closed. pytest-socket may have replaced or removed it."""
    original = getattr(owner, name, None)
    if original is None:
        return
    is_inherited = name not in vars(owner)
    guarded = guard(original)
    # pickle finds a function by these names.
    if isinstance(owner, ModuleType):
        guarded.__module__, guarded.__qualname__ = owner.__name__, name
    else:
        guarded.__module__, guarded.__qualname__ = owner.__module__, f"{owner.__qualname__}.{name}"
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


def _guard_send(original: Callable[..., object]) -> Callable[..., object]:
    def send(self: object, data: Any, *arguments: Any, **options: Any) -> object:
        is_bytes = isinstance(data, bytes | bytearray | memoryview)
        if is_bytes and (server := find_proxied_server(bytes(data[:MAX_HEAD_BYTES]))) is not None:
            _check(*server)
        return original(self, data, *arguments, **options)

    return send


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
