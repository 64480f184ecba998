"""Restores an etcd or kvcluster snapshot into a new member's data directory.

Upstream: etcdutl/snapshot (etcdutl snapshot restore).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryFile

from kvcluster.config import ServerConfig
from kvcluster.errors import ConfigError, CorruptSnapshotError
from kvcluster.member.restore import convert_backup, export_snapshot
from kvcluster.peer.identity import build_identity
from kvcluster.peer.protocol import HistoryId
from kvcluster.raft import ConfState, HardState, Snapshot
from kvcluster.server.assembly import build_member_config, draw_id
from kvcluster.server.data_dir import DataDir
from kvcluster.server.snapshot_file import HASH_BYTES, WRONG_HASH, SnapshotFile, has_hash
from kvcluster.support.files.hidden_paths import hide_from_pods
from kvcluster.support.files.own_dir import check_not_link, make_data_dir
from kvcluster.support.files.private_files import DISK_IS_FULL
from kvcluster.support.files.user_files import open_file
from kvcluster.wal import find_snapshot, is_snapshot

UNFINISHED_DIR = ".restoring"
"""The subdirectory of an existing data directory in which the files are written."""


def extract_database(file: bytes, *, skip: bool = False) -> bytes:
    """Returns the database in a `snapshot save` file, or in a data directory's snapshot. Raises CorruptSnapshotError.

    With `skip` the hash is not verified, and may be missing, as in a copy of etcd's file `db`.
    """
    if snapshot := find_snapshot(file):
        return export_snapshot(snapshot)
    database = file[:-HASH_BYTES] if has_hash(len(file)) else file
    if not skip and hashlib.sha256(database).digest() != file[len(database) :]:
        raise _build_hash_error(len(file))
    return database


@contextmanager
def open_database(path: str | Path, *, skip: bool = False) -> Iterator[bytes | SnapshotFile]:
    """Works like `extract_database` for a path. Also raises OSError.

    Only a pipe and a data directory's snapshot are loaded into memory.
    """
    with open_file(path) as file:
        if file.seekable() and file.tell() == 0:
            database = SnapshotFile(file)
            is_intact = database.check_hash()
            if is_intact or not is_snapshot(database.read_chunks(database.file_bytes)):
                if not is_intact and not skip:
                    raise _build_hash_error(database.file_bytes)
                yield database
                return
            file.seek(0)
        yield extract_database(file.read(), skip=skip)


def _build_hash_error(file_bytes: int) -> CorruptSnapshotError:
    if has_hash(file_bytes):
        return CorruptSnapshotError(WRONG_HASH)
    return CorruptSnapshotError(
        "the file has no hash: it is truncated, is not a snapshot, or is a copy of etcd's database, which "
        "`kvcluster snapshot restore --skip-hash-check` accepts"
    )


def restore_snapshot(config: ServerConfig, database: bytes | SnapshotFile, *, bump_revision: int = 0) -> None:
    """Creates `config.data_dir` with the data of the member `config.name`. Call it for each member, with the same database.

    `bump_revision` is added to the store's revision, as in `convert_backup`.
    Raises ConfigError, CorruptSnapshotError or OSError, and then creates no directory. Meanwhile the disk holds the
    data twice.
    """
    config.validate()
    target = Path(config.data_dir)
    new_parents = [path for path in target.absolute().parents if not path.exists()]
    try:
        _write_data_dir(config, database, bump_revision)
    except BaseException as error:
        for parent in new_parents:
            with suppress(OSError):  # It was not created, or another member has been restored into it meanwhile.
                parent.rmdir()
        if isinstance(error, OSError) and error.errno in DISK_IS_FULL:
            raise OSError(error.errno, error.strerror, str(target)) from error  # not the name of a temporary file
        raise


def _write_data_dir(config: ServerConfig, database: bytes | SnapshotFile, bump_revision: int) -> None:
    target = Path(config.data_dir)
    is_new = not target.exists()
    if is_new:
        unfinished = target.with_name(f"{target.name}.unfinished")
    else:
        # An existing directory keeps its owner and mode. It may be a mount point, which cannot be replaced at all.
        make_data_dir(target)
        unfinished = target / UNFINISHED_DIR
    if not is_new and any(path != unfinished for path in target.iterdir()):
        raise ConfigError(f"--data-dir: {target} is not empty")
    member = build_member_config(config, (), draw_id())
    identity = build_identity(member, draw_id(), HistoryId(snapshot=_hash_snapshot(database, bump_revision)))
    # The scratch file is on the disk of the data directory, because the directory for temporary files may be in memory.
    existing = next(path for path in (target, *target.absolute().parents) if path.exists())
    with TemporaryFile(dir=existing, buffering=0) as scratch:
        state = convert_backup(database, member.members, bump_revision, scratch)
        _remove(unfinished)
        with ExitStack() as stack:
            stack.callback(_remove, unfinished)  # first, because a full disk may have no room for the lock file
            directory = DataDir(replace(config, data_dir=str(unfinished)))
            stack.callback(directory.close)
            log = directory.open_log(member, identity)
            log.apply_snapshot(Snapshot(1, 1, ConfState(tuple(sorted(record.id for record in member.members))), state))
            log.set_hard_state(HardState(term=1, commit=1))
            log.sync()
            if is_new:
                directory.rename(target)
            else:
                hide_from_pods(target)
                directory.move_to_parent()


def _hash_snapshot(database: bytes | SnapshotFile, bump_revision: int) -> int:
    """Returns a nonzero 64-bit number that is equal for two members only if they begin with the same data."""
    digest = database.digest.copy() if isinstance(database, SnapshotFile) else hashlib.sha256(database)
    digest.update(str(bump_revision).encode())
    return int.from_bytes(digest.digest()[:8], "big") or 1


def _remove(directory: Path) -> None:
    """Removes the data of a member, if it exists."""
    check_not_link(directory)  # other users may be able to write to its parent
    if directory.exists():
        for file in directory.iterdir():
            file.unlink()
        directory.rmdir()
