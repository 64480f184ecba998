"""Finds the processes of a cluster whose state directory was deleted. Linux only.

Such members keep running, because a cleaner of /tmp must not erase a store in memory. Their record and their lock files are
gone, so the evidence comes from the processes themselves. A process belongs to the directory only if all of this is true:

- It runs as this user, and sees the same file systems. In a container, the same path is another directory.
- It has the command line that `up` gives to a member or to the proxy, with the peer secret of that directory. A member that
  the user has started with `kvcluster serve --peer-secret-file` has another command line.
- It holds a lock file that was deleted. If the directory was only moved, the cluster belongs to the new path.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from kvcluster.support.process.child import child_command
from kvcluster.support.process.daemon import LOCK_SUFFIX
from kvcluster.support.process.inspection import (
    find_identity,
    is_own_process,
    list_deleted_files,
    list_pids,
    read_command_line,
)

PROXY = "proxy"
"""The name of the peer proxy's process."""
PROXY_MODULE = "kvcluster.peer.proxy"
SECRET_NAME = "peer-secret"
"""The name of the peer secret's file in a state directory."""


class Launch(NamedTuple):
    """What the command line of a member or of the proxy says.

    Attributes:
        state_dir: The state directory, as the command that started the process spelled it.
        flags: A member's flags of `kvcluster serve`, by name. The proxy has none.
    """

    name: str
    state_dir: Path
    flags: Mapping[str, str]


class Orphan(NamedTuple):
    """A process whose state directory was deleted. `started` is the result of `find_identity`."""

    pid: int
    started: str
    launch: Launch


def parse_launch(command: Sequence[str]) -> Launch | None:
    """Parses a command line that `up` has built. Returns None for any other. The interpreter may be any."""
    arguments = list(command[1:])
    if arguments[:-1] == child_command(PROXY_MODULE)[1:]:
        return Launch(PROXY, Path(arguments[-1]), {})
    prefix = child_command("kvcluster", "serve")[1:]
    if arguments[: len(prefix)] != prefix:
        return None
    flags = {}
    for argument in arguments[len(prefix) :]:
        name, _, value = argument.removeprefix("--").partition("=")
        flags[name] = value
    secret_file = Path(flags.get("peer-secret-file", ""))
    if secret_file.name != SECRET_NAME or "name" not in flags:
        return None
    return Launch(flags["name"], secret_file.parent, flags)


def is_orphan_of(state_dir: Path, real_state_dir: Path, launch: Launch, deleted_files: Sequence[Path]) -> bool:
    """Returns whether a process was started in a state directory, and has lost its lock file there.

    Args:
        state_dir: The absolute path of the directory.
        real_state_dir: That path without symlinks.
        deleted_files: The deleted files that the process has open, by their last path without symlinks.
    """
    lock_dirs = [file.parent for file in deleted_files if file.name == launch.name + LOCK_SUFFIX]
    if real_state_dir in lock_dirs:
        return True
    # A symlink in the path may have been deleted too. Then only the spelling is left.
    return bool(lock_dirs) and launch.state_dir == state_dir == real_state_dir


def find_orphans(state_dir: Path) -> list[Orphan]:
    """Returns the running processes that were started in a state directory before it was deleted, sorted by name."""
    if sys.platform != "linux":
        return []
    orphans = []
    for pid in list_pids():
        if parse_launch(read_command_line(pid)) is None:
            continue
        # The identity is read before and after the evidence, so that all of the evidence is about one process.
        started = find_identity(pid)
        launch = parse_launch(read_command_line(pid))
        if not started or launch is None or not is_own_process(pid):
            continue
        is_orphan = is_orphan_of(state_dir, Path(os.path.realpath(state_dir)), launch, list_deleted_files(pid))
        if is_orphan and find_identity(pid) == started:
            orphans.append(Orphan(pid, started, launch))
    return sorted(orphans, key=lambda orphan: orphan.launch.name)
