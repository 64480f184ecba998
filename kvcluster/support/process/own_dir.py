"""The owner check of directories for scripts, state and data, and the way to open the files in them.

Whoever can change such a directory can make this user run a script, signal a process, trust a certificate or overwrite a
file. So the directory must belong to this user or to root, and no other user may write to it. Its files are never opened
through a symlink, which may come with a cloned repository, or be left from a time when the directory was open to others.

Windows has no such owners and modes, so nothing is checked there. OpenSSH's StrictModes has similar rules.
"""

from __future__ import annotations

import errno
import os
import stat

NOFOLLOW = getattr(os, "O_NOFOLLOW", 0)
"""The flag of `os.open` that rejects a symlink."""
ROOT = 0


class UnsafePathError(PermissionError):
    """Another user could change a directory, or a file in it is a symlink. The message names the path."""

    def __init__(self, message: str) -> None:
        super().__init__(errno.EACCES, message)

    def __str__(self) -> str:
        return str(self.strerror)


def make_own_dir(path: str | os.PathLike[str], *, checks_parents: bool = False) -> None:
    """Creates a directory with mode 0700 if it is missing, and checks it as `check_own_dir` does.

    Raises:
        UnsafePathError: The check has failed. Nothing was created then.
        OSError: The directory cannot be created.
    """
    check_own_dir(path, checks_parents=checks_parents)
    _make_dirs(os.path.abspath(path))
    check_own_dir(path, checks_parents=checks_parents)  # another user may have been faster


def _make_dirs(path: str) -> None:
    """Unlike `os.makedirs`, it gives the parents mode 0700 too, so that no umask makes them fail the check."""
    if not os.path.lexists(os.path.dirname(path)):
        _make_dirs(os.path.dirname(path))
    os.makedirs(path, mode=0o700, exist_ok=True)


def check_own_dir(path: str | os.PathLike[str], *, checks_parents: bool = False, is_private: bool = False) -> None:
    """Raises UnsafePathError if another user could change the contents of a directory. A missing directory passes.

    Args:
        path: The directory. It may be a symlink that this user or root has made.
        checks_parents: Also check that no other user can rename the directory, and put another one in its place. This is
            for directories from which scripts are run or PIDs are read. It would be too strict for a directory in a
            project, because a checkout that is mounted into a container has another owner there.
        is_private: Other users must not even open the directory, and it must not be a symlink.
    """
    if not hasattr(os, "geteuid"):
        return
    user, path = os.geteuid(), os.path.abspath(path)
    if checks_parents:
        _check_parents(path)
    try:
        link, status = os.lstat(path), os.stat(path)
    except (FileNotFoundError, NotADirectoryError):
        return
    owners = (user,) if is_private else (user, ROOT)  # root can change any directory anyway
    if status.st_uid not in owners or link.st_uid not in owners:
        raise UnsafePathError(f"{path} belongs to another user")
    if is_private and (link.st_mode & 0o077 or not stat.S_ISDIR(link.st_mode)):
        raise UnsafePathError(f"other users can open {path}")
    if stat.S_ISDIR(status.st_mode) and _is_writable_by_others(status):
        raise UnsafePathError(f"other users can write to {path} (`chmod go-w` prevents that)")


def _check_parents(path: str) -> None:
    # The owners of / and of the home directory control this user anyway. They are not always root and this user: a user
    # namespace shows root as nobody, and a CI job may run as root in a container, with the runner's home directory.
    trusted = {os.geteuid(), ROOT, os.stat("/").st_uid}
    home = os.path.expanduser("~")
    if os.path.isdir(home):
        trusted.add(os.stat(home).st_uid)

    # Both the path as it was given, whose symlinks are followed at each use, and the path that they lead to must be safe.
    for parent in dict.fromkeys([*_list_parents(path), *_list_parents(os.path.realpath(path))]):
        try:
            status = os.lstat(parent)
        except (FileNotFoundError, NotADirectoryError):
            continue
        if status.st_uid not in trusted:
            raise UnsafePathError(f"{parent} belongs to another user, who could replace {path}")
        # In a directory with the sticky bit, such as /tmp, only the owner of an entry can rename it.
        if stat.S_ISDIR(status.st_mode) and _is_writable_by_others(status) and not status.st_mode & stat.S_ISVTX:
            raise UnsafePathError(
                f"other users can write to {parent}, and could replace {path} (`chmod go-w` or `chmod +t` prevents that)"
            )


def _list_parents(path: str) -> list[str]:
    """Returns "/", "/home" and "/home/ada" for "/home/ada/state"."""
    parent = os.path.dirname(path)
    return [] if parent == path else [*_list_parents(parent), parent]


def _is_writable_by_others(status: os.stat_result) -> bool:
    if status.st_mode & stat.S_IWOTH:
        return True
    return bool(status.st_mode & stat.S_IWGRP) and not _is_private_group(status.st_gid, status.st_uid)


def _is_private_group(group_id: int, user_id: int) -> bool:
    """Whether the group has only this user. Debian and Fedora give each user such a group, and the umask 002."""
    import grp  # noqa: PLC0415 - Unix only
    import pwd  # noqa: PLC0415 - Unix only

    try:
        group, user = grp.getgrgid(group_id), pwd.getpwuid(user_id)
    except KeyError:  # containers often run as a user that has no name
        return group_id == user_id
    return group.gr_name == user.pw_name and set(group.gr_mem) <= {user.pw_name}


def open_without_link(path: str | os.PathLike[str], flags: int) -> int:
    """Opens a file like `os.open`, unless it is a symlink. A new file has mode 0600. It can be the `opener` of `open`.

    Raises:
        UnsafePathError: The file is a symlink.
        OSError: The file cannot be opened.
    """
    try:
        return os.open(path, flags | NOFOLLOW, 0o600)
    except OSError:
        check_not_link(path)
        raise


def check_not_link(path: str | os.PathLike[str]) -> None:
    """Raises UnsafePathError if the path is a symlink."""
    if os.path.islink(path):
        raise UnsafePathError(f"{path} is a symlink, which is not followed; remove it")


def read_own_file(path: str | os.PathLike[str]) -> bytes:
    """Returns the content of a file that this project has written. Raises as `open_without_link` does."""
    with open(path, "rb", opener=open_without_link) as file:
        return file.read()
