"""Opens paths that containers may change at any time, without symlink (TOCTOU) races.

Such a path must not be checked first and used later, because a container may replace a directory with a symlink in
between. So `resolve_beneath` resolves symlinks once. Then `open_beneath` opens each path component relative to the
previous one, without following symlinks, and the caller uses the descriptor.

Upstream: pkg/volume/util/subpath.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Literal

ESCAPES_VOLUME = "escapes its volume"
MAX_LINKS = 40
"""The maximum number of symlinks to follow, as in the kernel."""
_O_PATH = getattr(os, "O_PATH", os.O_RDONLY | getattr(os, "O_NONBLOCK", 0))  # only Linux has it


def resolve_beneath(directory: str, path: str) -> str:
    """Resolves the symlinks in a path under a directory, without reading anything outside that directory.

    Path components may be missing. Raises PermissionError if the path escapes the directory, and OSError for a symlink
    loop.
    """
    root = os.path.realpath(directory)
    resolved = list[str]()
    links = 0
    names = path.split("/")[::-1] if not os.path.isabs(path) else [".."]
    while names:
        name = names.pop()
        if name == ".." and not resolved:
            raise PermissionError(errno.EPERM, ESCAPES_VOLUME, path)
        if name == "..":
            resolved.pop()
        elif name not in ("", "."):
            resolved.append(name)
            try:
                target = os.readlink("/".join([root, *resolved]))
            except OSError:  # It is not a symlink, or is missing.
                continue
            links += 1
            if links > MAX_LINKS:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
            resolved.pop()
            if os.path.isabs(target):
                resolved, target = [], os.path.relpath(target, root)
            names += target.split("/")[::-1]
    return "/".join(resolved)


@contextmanager
def open_beneath(
    directory: str, path: str = "", *, make: Literal["", "directory", "file"] = "", mode: int | None = None
) -> Iterator[int]:
    """Opens a path under a directory without following symlinks, and yields an O_PATH descriptor.

    `make` specifies what to create, with its parents, if the path is missing. `mode` is the mode of new entries; by default,
    the umask applies. Raises OSError, for example if a path component is a symlink.
    """
    names = [name for name in path.split("/") if name not in ("", ".")]
    if ".." in names:
        raise PermissionError(errno.EPERM, ESCAPES_VOLUME, path)
    opened = os.open(directory, _O_PATH)
    try:
        for position, name in enumerate(names):
            if make:
                _create_if_missing(name, opened, is_file=make == "file" and position == len(names) - 1, mode=mode)
            parent, opened = opened, os.open(name, _O_PATH | os.O_NOFOLLOW, dir_fd=opened)
            os.close(parent)
            if stat.S_ISLNK(os.fstat(opened).st_mode):
                raise OSError(errno.ELOOP, "is a symlink, which is not followed here", path)
        yield opened
    finally:
        os.close(opened)


def make_dir(volume: str, path: str) -> str:
    """Resolves a path under a volume. If it is missing, creates a directory there with the volume's mode.

    Raises OSError, or PermissionError if the path escapes the volume.
    """
    resolved = resolve_beneath(volume, path)
    with open_beneath(volume, resolved, make="directory", mode=stat.S_IMODE(os.stat(volume).st_mode)):
        return resolved


def set_group(volume: str, group: int, path: str = "") -> bool:
    """Gives a directory of a volume a group and the setgid bit, so that new files in it inherit the group.

    It follows no symlinks in `path`, and changes nothing inside the directory. Raises OSError.

    Returns:
        False if this process is not root in its user namespace, or if that namespace lacks the group.
    """
    if os.geteuid() != 0:
        return False
    with open_beneath(volume, path) as descriptor:
        mode = os.fstat(descriptor).st_mode
        if not stat.S_ISDIR(mode):
            raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), path)
        try:
            os.chown(path_of(descriptor), -1, group)
        except OSError as error:
            if error.errno == errno.EINVAL:
                return False
            raise
        os.chmod(path_of(descriptor), stat.S_IMODE(mode) | stat.S_ISGID)
    return True


def _create_if_missing(name: str, parent: int, *, is_file: bool, mode: int | None) -> None:
    """Creates a file or directory, unless it already exists."""
    try:
        os.stat(name, dir_fd=parent, follow_symlinks=False)
        return
    except FileNotFoundError:
        pass
    try:
        if is_file:
            descriptor = os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_NOFOLLOW, 0o644, dir_fd=parent)
        else:
            os.mkdir(name, dir_fd=parent)
            descriptor = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
    except FileExistsError:  # another workload created it first
        return
    if mode is not None:
        os.fchmod(descriptor, mode)
    os.close(descriptor)


def path_of(descriptor: int) -> str:
    """Returns a path that refers to an open file, even if it was moved."""
    return f"/proc/self/fd/{descriptor}"


def read_beneath(directory: str, path: str, limit_bytes: int) -> bytes:
    """Reads a file under a directory, following only symlinks that stay inside it.

    Raises OSError, or ValueError if it is too large or not a regular file.
    """
    with open_beneath(directory, resolve_beneath(directory, path)) as descriptor:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):  # A pipe or a device might never reach EOF.
            raise ValueError(f'"{path}" is not a file')
        with open(path_of(descriptor), "rb") as file:
            content = file.read(limit_bytes + 1)
    if len(content) > limit_bytes:
        raise ValueError(f'"{path}" is longer than {limit_bytes} bytes')
    return content
