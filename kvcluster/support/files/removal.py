"""Removes directories that pods have written to, and what killed processes have left."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from kvcluster.support.files.file_locks import try_lock
from kvcluster.support.timing import unpatched

MIN_AGE_S = 5.0
"""Younger files and directories are not removed, because their creator may not have locked them yet.

The lock follows at once, so this only has to outlast a stall on a busy host.
"""

AS_ALL_OWN_USERS = ("unshare", "--map-root-user", "--map-auto")
"""Runs a command as root of a user namespace with this user's subordinate IDs, which are those of rootless containers."""
_OCTAL_ESCAPE = re.compile(rb"\\([0-7]{3})")


def remove_dir(path: str | Path) -> bool:
    """Removes a directory that may contain files of other processes, such as pods. Returns whether all of it is gone.

    Mounts inside it are unmounted first, so that their contents are not deleted. If that fails, nothing is removed.
    Pods may have made directories read-only, and put symlinks to the user's files in them. The permissions of those
    files are left unchanged.
    The files of rootless containers belong to this user's subordinate IDs, so they are removed in a user namespace.
    """
    mounts = _find_mounts(os.path.realpath(path))
    if mounts and subprocess.run(["umount", "--lazy", *mounts[::-1]], capture_output=True).returncode:
        return False
    with suppress(RecursionError):  # `rm` has no limit on the depth
        _remove_own_files(path)
    if sys.platform == "linux":
        for prefix in ((), AS_ALL_OWN_USERS):
            if os.path.isdir(path) and not os.path.islink(path):
                with suppress(OSError):  # a binary is missing
                    command = [*prefix, "rm", "-rf", "--one-file-system", "--", os.fspath(path)]
                    subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True)
    return not os.path.lexists(path)


def _remove_own_files(path: str | Path) -> None:
    shutil.rmtree(path, ignore_errors=True)
    if os.path.isdir(path) and not os.path.islink(path):
        for directory, names, _ in os.walk(path):
            for name in names:
                if not os.path.islink(inner := os.path.join(directory, name)):
                    with suppress(OSError):
                        os.chmod(inner, 0o700)
        shutil.rmtree(path, ignore_errors=True)


def _find_mounts(directory: str) -> list[bytes]:
    """Returns the mount points below a directory, the outer ones first. The format is in proc_pid_mountinfo(5)."""
    with suppress(FileNotFoundError), open("/proc/self/mountinfo", "rb") as lines:
        escaped = [line.split()[4] for line in lines]
        paths = [_OCTAL_ESCAPE.sub(lambda code: bytes([int(code[1], 8)]), path) for path in escaped]
        prefix = os.fsencode(directory) + b"/"
        return [path for path in paths if path.startswith(prefix)]
    return []


def remove_abandoned(path: Path) -> None:
    """Removes a file or directory if the process that created it was killed."""
    try:
        if unpatched.time() - path.stat().st_mtime > MIN_AGE_S and (lock := try_lock(path)) is not None:
            try:
                remove_dir(path) if path.is_dir() else path.unlink()
            finally:
                os.close(lock)
    except OSError:
        pass  # another process has removed it, or it belongs to another user
