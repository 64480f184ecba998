"""Receives file descriptors from another process."""

from __future__ import annotations

import errno
import os
import socket


def receive_descriptors(channel: socket.socket, max_bytes: int, max_count: int) -> tuple[bytes, list[int]]:
    """Returns a message and its descriptors, which no child inherits.

    Raises OSError with EMFILE if this process may not open that many files. The kernel then only leaves descriptors out.
    """
    message, descriptors, flags, _ = socket.recv_fds(channel, max_bytes, max_count)
    if flags & socket.MSG_CTRUNC:
        for descriptor in descriptors:
            os.close(descriptor)
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    return message, descriptors
