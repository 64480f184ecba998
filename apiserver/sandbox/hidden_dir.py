"""Runs a command for which one directory is empty. Start it with an isolated `python_command`.

The command replaces this process. It keeps the network, the UID, the terminal and all other files. An unprivileged process
needs a user namespace for that, in which setuid programs such as `sudo` fail.
"""

from __future__ import annotations

import os
import signal
import sys

from apiserver.sandbox import kernel
from kvcluster.support.process.foreground_guard import report_start_failure
from kvcluster.support.process.guard import CANNOT_START


def main() -> int:
    """The arguments are the directory and the command. Without a command, it only checks that the directory can be hidden."""
    directory, *command = sys.argv[1:]
    try:
        _unshare_mounts()
        kernel.mount("hidden", directory, "tmpfs", kernel.MS_RDONLY, "mode=755")
    except OSError as error:
        print(f"{directory} cannot be hidden: {error.strerror}", file=sys.stderr)
        return CANNOT_START
    if not command:
        return 0

    # Python ignores these two signals, and the command would inherit that.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execvp(command[0], command)
    except OSError as error:
        return report_start_failure(command[0], error)


def _unshare_mounts() -> None:
    try:
        # In a user namespace, a privileged process would lose its rights over the host's network and devices.
        os.unshare(os.CLONE_NEWNS)
    except PermissionError:
        kernel.unshare_keeping_ids()
        os.unshare(os.CLONE_NEWNS)
    # The host's new mounts still arrive here, but ours must not hide the directory from the host.
    kernel.mount("", "/", flags=kernel.MS_REC | kernel.MS_SLAVE)
