"""Writes the files of a volume atomically, as Kubernetes does: a reader sees either all old files or all new ones.

    ..2026_01_02_03_04_05.123456/config.yaml     the files
    ..data         ─► ..2026_01_02_03_04_05.123456     replaced by a rename
    config.yaml    ─► ..data/config.yaml

Upstream: pkg/volume/util/atomic_writer.go.
"""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from tempfile import mkdtemp

from apiserver.nodes.pods.volume_files import File

DATA = "..data"


def write_files(directory: Path, files: Mapping[str, File]) -> bool:
    """Replaces the files of the directory. Names may contain "/". Returns whether anything has changed. Raises OSError.

    If the directory has the setgid bit, the files get its group.
    """
    directory.mkdir(parents=True, exist_ok=True)
    data = directory / DATA
    with suppress(PermissionError):  # A file may have a mode that keeps even its owner from reading it.
        if data.is_dir() and _read(data) == files:
            return False
    timestamped = Path(mkdtemp(prefix=time.strftime("..%Y_%m_%d_%H_%M_%S.", time.gmtime()), dir=directory))
    try:
        _write(timestamped, files)
        replacement = directory / "..data_tmp"
        replacement.unlink(missing_ok=True)
        replacement.symlink_to(timestamped.name)
        replacement.rename(data)
        _sync_symlinks(directory, {name.partition("/")[0] for name in files})
    finally:  # Removes unused timestamped directories: the previous one, or the new one after an error.
        for old in directory.glob("..[0-9]*"):
            if not data.is_symlink() or old.name != str(data.readlink()):
                shutil.rmtree(old, ignore_errors=True)
    return True


def _write(timestamped: Path, files: Mapping[str, File]) -> None:
    for name, file in files.items():
        path = timestamped / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(file.content)
        path.chmod(file.mode)
    timestamped.chmod(0o755)  # This comes last, because it clears the inherited setgid bit.


def _read(data: Path) -> dict[str, File]:
    """Returns the current files by path."""
    files = {}
    for root, _, names in os.walk(data):
        for name in names:
            path = Path(root, name)
            files[str(path.relative_to(data))] = File(path.read_bytes(), path.stat().st_mode & 0o777)
    return files


def _sync_symlinks(directory: Path, names: set[str]) -> None:
    """Creates and removes the symlinks at the top of the directory that lead into `..data`."""
    for entry in directory.iterdir():
        if entry.is_symlink() and not entry.name.startswith("..") and entry.name not in names:
            entry.unlink()
    for name in sorted(names):
        if not os.path.lexists(directory / name):  # it may also be the mount point of another volume
            (directory / name).symlink_to(f"{DATA}/{name}")
