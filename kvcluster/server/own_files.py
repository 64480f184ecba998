"""Tells our files in a data directory from those of the user, and a complete directory from an unfinished restore.

A name alone proves nothing: the directory may be a project with a file 20270105.log. So a member rejects a directory that has
one of its names before its first start. From then on, the file `synced` or member.json proves that the directory is a member's.
"""

from __future__ import annotations

import os
from pathlib import Path

from kvcluster.config import MEMBER_FILE
from kvcluster.errors import ConfigError
from kvcluster.support.files.own_dir import open_without_link, read_own_file
from kvcluster.wal import (
    DISK_ALARM,
    LOCK_FILE,
    RESERVE,
    SYNCED,
    UNFINISHED_SUFFIX,
    is_segment_name,
    is_snapshot,
    is_snapshot_name,
    parse_synced,
)

CLUSTER_FILE = "members.json"
"""The file of a cluster's data directory that lists its members."""
RESTORE_MARK = "restore.kvcluster-unfinished"
"""It is the first file that a restore creates, and the last one that it removes. No user would choose this name."""
CHUNK_BYTES = 1 << 20
_WRITTEN_WHOLE = (MEMBER_FILE, SYNCED, RESERVE, DISK_ALARM)


def is_draft_name(name: str) -> bool:
    """Returns whether a member gives this name to a file while it writes that file."""
    final = name.removesuffix(UNFINISHED_SUFFIX)
    return final != name and (final in _WRITTEN_WHOLE or is_snapshot_name(final))


def is_member_file_name(name: str) -> bool:
    fixed = (*_WRITTEN_WHOLE, LOCK_FILE)
    return name in fixed or is_segment_name(name) or is_snapshot_name(name) or is_draft_name(name)


def check_first_use(directory: Path) -> None:
    """Raises ConfigError if no member has used the directory, and a member would read, replace or delete a file in it."""
    names = sorted(os.listdir(directory)) if directory.is_dir() else []
    if MEMBER_FILE in names or (SYNCED in names and _is_first_file(directory / SYNCED)):
        return
    if any(_is_snapshot_file(directory / name) for name in filter(is_snapshot_name, names)):
        return  # a member has lost its other files, and recovery says how to restore this one
    for name in filter(is_member_file_name, names):
        path = directory / name
        # A crash at the first start leaves at most these files. A symlink is rejected when it is opened.
        if name in (LOCK_FILE, SYNCED + UNFINISHED_SUFFIX) and (
            path.is_symlink() or _is_first_file(path, may_be_empty=True)
        ):
            continue
        raise ConfigError(
            f"--data-dir: {path} has the name of a member's file, but {MEMBER_FILE} is missing; "
            "move the file, or choose another directory"
        )


def _is_snapshot_file(path: Path) -> bool:
    with open(path, "rb", opener=open_without_link) as file:
        return is_snapshot(iter(lambda: file.read(CHUNK_BYTES), b""))


def _is_first_file(path: Path, *, may_be_empty: bool = False) -> bool:
    """Returns whether a file has the content of `synced`."""
    if not path.is_file() or path.stat().st_size > 100:
        return False
    content = read_own_file(path)
    return parse_synced(content) is not None or (may_be_empty and not content)


def list_old_drafts(directory: Path) -> list[Path]:
    """Returns the subdirectories that a killed restore has left, if its release did not write RESTORE_MARK yet."""
    if (directory / MEMBER_FILE).exists() or (directory / CLUSTER_FILE).exists():
        return []
    drafts = [directory / ".restoring", *directory.glob("m[0-9].unfinished")]
    return [draft for draft in drafts if not draft.is_symlink() and os.path.exists(draft / LOCK_FILE)]


def is_restore_unfinished(directory: Path) -> bool:
    return os.path.lexists(directory / RESTORE_MARK) or bool(list_old_drafts(directory))


def check_restore_finished(directory: Path) -> None:
    """Raises ConfigError if a restore into the directory, or into the cluster's directory above it, has not finished."""
    parent = directory.absolute().parent
    for path, is_unfinished in (
        (directory, is_restore_unfinished(directory)),
        (parent, os.path.lexists(parent / RESTORE_MARK)),
    ):
        if is_unfinished:
            raise ConfigError(
                f"a restore into {path} was interrupted or is still running, so its data is incomplete; "
                "run the same restore again to complete it"
            )
