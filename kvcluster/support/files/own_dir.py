"""The owner check of directories for scripts, state and data, and the way to open the files in them.

Whoever can change a directory with scripts, PIDs, sockets or credentials can make this user run a script, signal a process
or trust a certificate. So the directory must belong to this user or to root, and no other user may write to it. Below a
directory that other users cannot enter, owners and modes do not matter. OpenSSH's StrictModes has similar rules.

A data directory is often a volume, whose owner and mode the user cannot choose. As in etcd, it only gets a warning.

The files of all these directories are never opened through a symlink, which may come with a cloned repository, or from
another user. Windows has no such owners and modes, so nothing is checked there.
"""

from __future__ import annotations

import errno
import os
import stat

from kvcluster.support.shell import format_command

NOFOLLOW = getattr(os, "O_NOFOLLOW", 0)
"""The flag of `os.open` that rejects a symlink."""
ROOT = 0
OTHER_DIRECTORY = "use another directory"
TRUST_VARIABLE = "KVCLUSTER_TRUST_WRITABLE_DIRS"
"""With the value 1, any mode passes, such as the 0777 of an emptyDir in a pod. Owners are still checked."""


class UnsafePathError(PermissionError):
    """Another user could change a directory, or a file in it is a symlink. The message names the path and a way out."""

    def __init__(self, message: str) -> None:
        super().__init__(errno.EACCES, message)

    def __str__(self) -> str:
        return str(self.strerror)


# Directories for scripts, PIDs, sockets and credentials ---------------------------------------------------------------


def temporary_home_name() -> str:
    """Returns the name of the temporary directory that replaces a missing home directory (user_dirs.py)."""
    user = os.geteuid() if hasattr(os, "geteuid") else ""
    return f"kvcluster-home-{user}~"


def make_own_dir(path: str | os.PathLike[str], *, checks_parents: bool = False, way_out: str = OTHER_DIRECTORY) -> None:
    """Creates a directory with mode 0700 if it is missing, and checks it as `check_own_dir` does.

    Raises:
        UnsafePathError: The check has failed. Nothing was created then.
        OSError: The directory cannot be created.
    """
    check_own_dir(path, checks_parents=checks_parents, way_out=way_out)
    _make_dirs(os.path.abspath(path))
    check_own_dir(path, checks_parents=checks_parents, way_out=way_out)  # another user may have been faster


def _make_dirs(path: str) -> None:
    """Unlike `os.makedirs`, it gives the parents mode 0700 too, so that no umask makes them fail the check."""
    if not os.path.lexists(os.path.dirname(path)):
        _make_dirs(os.path.dirname(path))
    os.makedirs(path, mode=0o700, exist_ok=True)


def check_own_dir(
    path: str | os.PathLike[str], *, checks_parents: bool = False, way_out: str = OTHER_DIRECTORY
) -> None:
    """Raises UnsafePathError if another user could change the contents of a directory. A missing directory passes.

    Args:
        path: The directory. It may be a symlink that this user or root has made.
        checks_parents: Also check that no other user can rename the directory, and put another one in its place. This is
            for directories from which scripts are run or PIDs are read. It would be too strict for a directory in a
            project, because a checkout that is mounted into a container has another owner there.
        way_out: How the user chooses another directory, such as "set TMPDIR". The error message ends with it.
    """
    if not hasattr(os, "geteuid"):
        return
    path = os.path.abspath(path)
    if checks_parents:
        # Both the path as it was given, whose symlinks are followed at each use, and the path that they lead to must be safe.
        for parent in dict.fromkeys([*_list_parents(path), *_list_parents(os.path.realpath(path))]):
            problem = _find_parent_problem(parent, path)
            if problem and not _is_out_of_reach(parent):
                raise UnsafePathError(f"{problem}; {_suggest_chmod(parent)}{way_out}{_suggest_trust(parent)}")
    if problem := _find_problem(path):
        raise UnsafePathError(f"{problem}; {_suggest_chmod(path)}{way_out}{_suggest_trust(path)}")


def check_private_dir(path: str | os.PathLike[str], *, way_out: str) -> None:
    """Raises UnsafePathError unless only this user can open a directory. It must not be a symlink, but may be missing."""
    status = _find_status(os.fspath(path))
    if status is None or not hasattr(os, "geteuid"):
        return
    if status.st_uid != os.geteuid():
        raise UnsafePathError(f"{path} belongs to another user; {way_out}")
    if status.st_mode & 0o077 or not stat.S_ISDIR(status.st_mode):
        raise UnsafePathError(f"other users can open {path}; remove it, or {way_out}")


# Data directories -----------------------------------------------------------------------------------------------------


def make_data_dir(path: str | os.PathLike[str]) -> None:
    """Creates a data directory with mode 0700 if it is missing. An existing one may have any owner and mode.

    Raises:
        UnsafePathError: The path is another user's symlink to a directory that is not theirs. That user would choose
            which directory gets the files.
        OSError: The directory cannot be created, or this user cannot write to it.
    """
    path = os.path.abspath(path)
    _make_dirs(path)
    if not hasattr(os, "geteuid"):
        return
    if not os.access(path, os.W_OK | os.X_OK, effective_ids=os.access in os.supports_effective_ids):
        raise PermissionError(
            f"UID {os.geteuid()} cannot write to {path}; name another data directory (--data-dir), or make this one "
            "writable, in a pod for example with fsGroup"
        )
    if not os.path.islink(path) or _is_out_of_reach(path):
        return
    if os.lstat(path).st_uid not in (os.geteuid(), ROOT, os.stat(path).st_uid):
        raise UnsafePathError(f"{path} is a symlink of another user; remove it, or name the directory that it leads to")


def find_data_dir_warning(path: str | os.PathLike[str]) -> str:
    """Returns the warning about a data directory that another user could change; "" for any other."""
    if hasattr(os, "geteuid") and (problem := _find_problem(os.path.abspath(path))):
        return f"the data directory is not private, so its data could be replaced: {problem}"
    return ""


# Owners and modes -----------------------------------------------------------------------------------------------------


def _find_problem(path: str) -> str:
    """Returns how another user could change the contents of a directory; "" if none can, or if it is missing."""
    for entry in dict.fromkeys([path, os.path.realpath(path)]):  # a symlink, and the directory that it leads to
        status = _find_status(entry)
        if status is None:
            continue
        if status.st_uid not in (os.geteuid(), ROOT):  # root can change any directory anyway
            problem = f"{path} belongs to another user"
        elif stat.S_ISDIR(status.st_mode) and _is_writable_by_others(status):
            problem = f"other users can write to {path}"
        else:
            continue
        if not _is_out_of_reach(entry):
            return problem
    return ""


def _find_parent_problem(parent: str, path: str) -> str:
    """Returns how another user who reaches `parent` could replace `path` below it; "" if none can."""
    status = _find_status(parent)
    if status is None:
        return ""

    # The owners of / and of the home directory control this user anyway. They are not always root and this user: a user
    # namespace shows root as nobody, and a CI job may run as root in a container, with the runner's home directory.
    trusted = {os.geteuid(), ROOT, os.stat("/").st_uid}
    home = os.path.expanduser("~")
    if os.path.isdir(home):
        trusted.add(os.stat(home).st_uid)
    if os.path.basename(parent) == temporary_home_name():
        trusted = {os.geteuid()}  # anyone can create it, and a user namespace shows all other users as nobody too
    if status.st_uid not in trusted:
        return f"{parent} belongs to another user, who could replace {path}"

    # In a directory with the sticky bit, such as /tmp, only the owner of an entry can rename it.
    if stat.S_ISDIR(status.st_mode) and _is_writable_by_others(status) and not status.st_mode & stat.S_ISVTX:
        return f"other users can write to {parent}, and could replace {path}"
    return ""


def _is_out_of_reach(path: str) -> bool:
    """Whether a directory or symlink is below a directory that other users can neither enter nor replace.

    An example is ~/.local with mode 0775 in a home directory with mode 0700. Only the real parents count: a symlink in
    that home directory does not protect the directory that it leads to.
    """
    real_parent = os.path.realpath(os.path.dirname(path))
    for parent in [*_list_parents(real_parent), real_parent]:
        if _find_parent_problem(parent, path):
            return False
        if _is_closed_to_others(parent):
            return True
    return False


def _is_closed_to_others(directory: str) -> bool:
    """Whether only this user and root can enter a directory."""
    status = _find_status(directory)
    if status is None or status.st_uid not in (os.geteuid(), ROOT) or status.st_mode & stat.S_IXOTH:
        return False
    if not status.st_mode & stat.S_IXGRP:
        return True
    # Ubuntu gives home directories mode 0750. With an ACL, the group's bits also apply to the users that the ACL names.
    return _is_private_group(status.st_gid, status.st_uid) and not _has_acl(directory)


def _has_acl(path: str) -> bool:
    try:
        return hasattr(os, "listxattr") and "system.posix_acl_access" in os.listxattr(path)
    except OSError:  # the file system has no extended attributes
        return False


def _suggest_chmod(directory: str) -> str:
    """Returns the advice to change the mode of a rejected directory, if it is this user's own; otherwise ""."""
    if not os.path.isdir(directory):
        return ""
    status = os.stat(directory)
    is_own = status.st_uid == os.lstat(directory).st_uid == os.geteuid()
    if not is_own or status.st_mode & stat.S_ISVTX:  # a directory such as /tmp is meant to be shared
        return ""
    return f"run `chmod go-w {format_command(directory)}`, or "


def _suggest_trust(directory: str) -> str:
    """Returns the advice to set TRUST_VARIABLE, if a rejected directory could be a volume; otherwise ""."""
    if not os.path.isdir(directory) or not _is_writable_by_others(os.stat(directory)):
        return ""
    return f". If no other user can reach it, as with a volume of a pod, set {TRUST_VARIABLE}=1"


def _find_status(path: str) -> os.stat_result | None:
    """Returns the status of a path without following a symlink, or None if it is missing."""
    try:
        return os.lstat(path)
    except FileNotFoundError, NotADirectoryError:
        return None


def _list_parents(path: str) -> list[str]:
    """Returns "/", "/home" and "/home/ada" for "/home/ada/state"."""
    parent = os.path.dirname(path)
    return [] if parent == path else [*_list_parents(parent), parent]


def _is_writable_by_others(status: os.stat_result) -> bool:
    if os.environ.get(TRUST_VARIABLE) == "1":
        return False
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


# Files ----------------------------------------------------------------------------------------------------------------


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
