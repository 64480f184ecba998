"""Gives a process a terminal whose other end belongs to its parent (nodes/stdio.py)."""

import os
import socket


def send_terminal(through: int) -> int:
    """Opens a pseudo-terminal. Sends the master through a unix socket, and returns the slave."""
    master, slave = os.openpty()
    with socket.socket(fileno=os.dup(through)) as receiver:
        socket.send_fds(receiver, [b"terminal"], [master])
    os.close(master)
    return slave
