"""The host's side of the network of one pod (pod_link_init.py)."""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from typing import NamedTuple

from apiserver.sandbox.descriptors import receive_descriptors
from apiserver.sandbox.pod_link_init import GATEWAY
from kvcluster.support.process.child import Child
from kvcluster.support.process.interpreter import python_command

_COMMAND = python_command("apiserver.sandbox.pod_link_init", is_isolated=True)


class NoLinkError(Exception):
    """This host cannot create the network of a pod. The message is a clause that says why."""


class PodLink(NamedTuple):
    """The network of a pod. It lasts until `close`, and as long as a process is in it.

    Attributes:
        wire: A non-blocking packet socket. It receives what the pod sends, and the pod receives what it sends.
        namespaces: Descriptors of the user namespace and of the network namespace, for `HostPodSpec`.
        sockets: The non-blocking sockets that were requested.
    """

    wire: socket.socket
    namespaces: tuple[int, int]
    sockets: Sequence[socket.socket]

    def close(self) -> None:
        for opened in (self.wire, *self.sockets):
            opened.close()
        for namespace in self.namespaces:
            os.close(namespace)


async def open_link(address: str, ports: Sequence[tuple[socket.SocketKind, int]] = ()) -> PodLink:
    """Creates a network with this IPv4 address, and a bound socket for each of the `ports`. Raises NoLinkError or OSError."""
    with _creating(address, ports) as (child, channel):
        return _receive(channel, await child.wait(), len(ports))


@cache
def find_link_obstacle() -> str:
    """Returns why this host cannot create such a network, or "". The first call creates one, and blocks meanwhile."""
    try:
        with _creating(GATEWAY, ()) as (child, channel):
            _receive(channel, child.join(), 0).close()
    except NoLinkError as error:
        return str(error)
    return ""


@contextmanager
def _creating(address: str, ports: Sequence[tuple[int, int]]) -> Iterator[tuple[Child, socket.socket]]:
    own, inner = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with own:
        with inner:
            child = Child([*_COMMAND, str(inner.fileno()), address, json.dumps(ports)], pass_fds=[inner.fileno()])
        try:
            yield child, own
        finally:
            child.kill()
            child.join()


def _receive(channel: socket.socket, exit_code: int, port_count: int) -> PodLink:
    message, descriptors = receive_descriptors(channel, 1024, 3 + port_count)
    if not descriptors:
        reason = message.decode() or f"a trial exited with code {exit_code}"  # a seccomp filter may kill it
        raise NoLinkError(
            f"this host cannot create a veth pair with a packet socket ({reason}); it needs the kernel modules veth and af_packet"
        )
    wire, *sockets = (socket.socket(fileno=descriptor) for descriptor in (descriptors[0], *descriptors[3:]))
    for opened in (wire, *sockets):
        opened.setblocking(False)
    return PodLink(wire, (descriptors[1], descriptors[2]), sockets)
