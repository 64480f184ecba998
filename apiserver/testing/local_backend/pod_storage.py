"""PodStorage: the files that the processes of pods keep in their volumes. A snapshot has a copy of them."""

from __future__ import annotations

import os
import shutil
import stat
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from kvcluster.support.files.private_dir import PrivateDir


class Closable(Protocol):
    def close(self) -> None: ...


class PodStorage:
    """The claims, the hostPaths and the emptyDirs of one cluster. It has no directory until a process needs one.

    Attributes:
        homes: The `PodHome` of each pod with a process, by its UID. They do not survive a restore.
    """

    def __init__(self) -> None:
        self.homes: dict[str, Closable] = {}
        self._directory: PrivateDir | None = None

    def make_dir(self, kind: str, name: str) -> Path:
        """Returns the directory of a claim, a node or a pod. A new one may be written by all, like a provisioned volume."""
        self._directory = self._directory or PrivateDir()
        path = Path(self._directory.name, kind, name)
        if not path.exists():
            path.mkdir(parents=True)
            path.chmod(0o777)
        return path

    def save(self) -> PrivateDir | None:
        """Returns a copy of the files, which lasts as long as the result."""
        return _copy(self._directory)

    def restore(self, saved: PrivateDir | None) -> None:
        """Replaces the files by those from `save`. No process may be running."""
        self.close()
        self._directory = _copy(saved)

    def close(self) -> None:
        """Removes the files. This method is idempotent."""
        while self.homes:
            self.homes.popitem()[1].close()
        if self._directory is not None:
            self._directory.cleanup()
            self._directory = None


def _copy(source: PrivateDir | None) -> PrivateDir | None:
    if source is None:
        return None
    copy = PrivateDir()
    _copy_entries(source.name, copy.name)
    return copy


def _copy_entries(source: str, target: str) -> None:
    """Copies files, directories and symlinks with their modes and times, and as root with their owners. It leaves sockets out."""
    for entry in os.scandir(source):
        path = os.path.join(target, entry.name)
        with suppress(FileNotFoundError):  # a running process has deleted it
            found = entry.stat(follow_symlinks=False)
            if stat.S_ISLNK(found.st_mode):
                os.symlink(os.readlink(entry.path), path)
                continue
            is_dir = stat.S_ISDIR(found.st_mode)
            if not is_dir and not stat.S_ISREG(found.st_mode):
                continue
            needed = stat.S_IRUSR | (stat.S_IXUSR if is_dir else 0)
            is_locked = found.st_mode & needed != needed  # a container's root ignores that, but an ordinary user cannot
            if is_locked:
                os.chmod(entry.path, found.st_mode | needed)
            if is_dir:
                os.mkdir(path)
                _copy_entries(entry.path, path)
            else:
                shutil.copyfile(entry.path, path, follow_symlinks=False)
            if is_locked:
                os.chmod(entry.path, found.st_mode)
            if os.geteuid() == 0:
                os.chown(path, found.st_uid, found.st_gid, follow_symlinks=False)
            shutil.copystat(entry.path, path, follow_symlinks=False)
