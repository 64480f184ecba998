"""Notifies systemd that a service of `Type=notify` is ready. The protocol is that of sd_notify(3): one datagram."""

from __future__ import annotations

import logging
import os
import socket

from kvcluster.support.sockets.listening import HAS_UNIX_SOCKETS

log = logging.getLogger(__name__)

SEND_TIMEOUT_S = 1.0
"""How long the call may block if the queue of the socket is full. It blocks the caller's thread, so it is short."""


def notify_ready() -> None:
    """Sends READY=1 to $NOTIFY_SOCKET, if that is set. A failure is logged, because the service works without it."""
    name = os.environ.get("NOTIFY_SOCKET")
    if not name or not HAS_UNIX_SOCKETS:
        return
    address = "\0" + name[1:] if name.startswith("@") else name  # @ denotes Linux's abstract namespace
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(SEND_TIMEOUT_S)
            sender.sendto(b"READY=1", address)
    except OSError as error:
        log.error("failed to notify systemd for readiness: NOTIFY_SOCKET=%s: %s", name, error.strerror or error)
