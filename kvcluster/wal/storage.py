"""The Raft log on disk: WAL segments and snapshots. Upstream: server/storage/wal and server/etcdserver/api/snap.

    00000007.log  00000008.log  …                  the changes in order; see frames.py and records.py
    0000000000001c20-0000000000000003.snapshot     the state at index 0x1c20, whose entry has term 3
    synced                                         how far the log was written: name and size of the newest segment
    disk-alarm                                     empty; exists while the member's NOSPACE alarm is due to a full disk

Recent entries are also in memory, where raft reads them. Changes are collected until `sync`, which appends them as one
frame to the newest segment: one write and one fsync for a whole batch of requests. A new segment begins when the newest
has `segment_bytes`, when entries are replaced, and when a snapshot from the leader replaces the whole log. A segment's
header names the preceding entry, and recovery truncates the log after that entry. If that entry is missing, it is
the last entry of a snapshot, and the log restarts there.

    changes ──sync──▶ newest segment                        ──▶ segments and snapshots that are not needed any more are removed
    create_snapshot ──save_snapshot──▶ snapshot file  ──next sync──┘

The file `synced` shows whether the end of the log is missing. It is written after every fsync of the log, but is not
fsynced itself: after a power failure it may name an earlier position, but never a later one. recovery.py reads the
files after a restart.
"""

from __future__ import annotations

import errno
import zlib
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

from kvcluster.raft import ConfState, Entry, HardState, MemoryStorage, Snapshot, SnapshotData, encode_snapshot
from kvcluster.wal.files import Files
from kvcluster.wal.frames import encode_frame
from kvcluster.wal.records import LogPosition, encode_changes, encode_segment_header
from kvcluster.wal.recovery import CHECKSUM_BYTES, SYNCED, Recovery, encode_synced, segment_name, snapshot_name

SEGMENT_BYTES = 16 << 20
"""The size at which a new segment begins; etcd's is 64 MB.

A start writes the newest segment again, and disk space is freed by whole segments, so smaller ones help both. Each costs
a new file and a sync of the directory.
"""
MAX_LOG_BYTES = 256 << 20
"""Size of the segments since the last snapshot at which a new snapshot is due, however large the last one was.

It bounds the replay after a restart. A lower value makes a large store write all of its data more often.
"""
RESERVE_BYTES = 1 << 20
"""Size of a reserve file, which is deleted when the disk is full, so that the member can still delete and compact.

These requests are small, and it is four times the preallocation (files.py).
"""
_NO_SPACE = (errno.ENOSPC, errno.EDQUOT)
_RESERVE = "reserve"
_DISK_ALARM = "disk-alarm"


class DiskStorage:
    """The durable LogStorage.

    Entries that were dropped from memory stay on the disk until a snapshot contains them. `wants_snapshot` is also True
    if too many entries have been written since the last snapshot.

    One thread calls the methods of LogStorage, even while another thread is in `sync` or `save_snapshot`.
    """

    def __init__(
        self,
        # The directory of the log, which may contain other files.
        files: Files,
        # The members before the first entry of the log.
        voters: Iterable[int] = (),
        learners: Iterable[int] = (),
        *,
        # A snapshot is taken after this many entries, if they also take twice as much space as the last snapshot.
        snapshot_entries: int = 10_000,
        # Size at which a new segment begins.
        segment_bytes: int = SEGMENT_BYTES,
        # Whether a log was created here before.
        must_exist: bool = False,
    ) -> None:
        """Recovers the log from `files`. Raises CorruptLogError or OSError."""
        names = files.names()
        recovery = Recovery(files, names, must_exist=must_exist)
        self._files = files
        self._snapshot_entries = snapshot_entries
        self._segment_bytes = segment_bytes
        self._unsynced: list[
            HardState | Sequence[Entry] | LogPosition | Snapshot
        ] = []  # a LogPosition marks a truncation
        self._segments = recovery.segments  # number, and the index before its first entry
        self._size_bytes = recovery.size_bytes  # the size of the newest segment
        self._bytes_since_snapshot = recovery.total_bytes  # written since the last snapshot was created
        self._end = recovery.end  # the last synced entry
        self._synced_state = recovery.hard_state
        self._created = (
            recovery.snapshot.index if recovery.snapshot else 0
        )  # the last snapshot that was created or received
        self._snapshot_bytes = recovery.snapshot_bytes
        self._unsaved: Snapshot | None = None
        self._saved = recovery.saved  # the positions that have a snapshot file
        self._newest_saved = recovery.newest_saved  # the newest of them that the log contains
        self._failure: OSError | None = None
        if self._segments:
            self._record_synced()
        self.is_full = _RESERVE not in names and not self.try_reserve()
        """Whether the disk was full, and `try_reserve` has not succeeded since."""
        self.has_disk_alarm = _DISK_ALARM in names
        """Whether the NOSPACE alarm is due to a full disk. `set_disk_alarm` sets it, and it survives a restart."""
        self.snapshot_cost_bytes: Callable[[], int] = lambda: MAX_LOG_BYTES
        """Set by the driver. Estimates the cost of a new snapshot in bytes. A cost below its size makes it due earlier."""

        recent = self._recent = MemoryStorage(voters, learners)
        recent.load(recovery.hard_state, *recovery.previous, recovery.entries, recovery.snapshot)
        # The methods of LogStorage that concern only the memory. Raft calls them often.
        self.initial_state = recent.initial_state
        self.entries = recent.entries
        self.term = recent.term
        self.first_index = recent.first_index
        self.last_index = recent.last_index
        self.snapshot = recent.snapshot
        self.set_conf_state = recent.set_conf_state
        self.release_snapshot = recent.release_snapshot
        self.compact = recent.compact

    # ---- called by the member and its driver ----

    @property
    def wants_snapshot(self) -> bool:
        if self._recent.wants_snapshot:
            return True
        if self._end.index - self._created < self._snapshot_entries:
            return False
        cost_bytes = min(self._snapshot_bytes, self.snapshot_cost_bytes())
        return self._bytes_since_snapshot >= min(2 * cost_bytes, MAX_LOG_BYTES)

    def append(self, entries: Sequence[Entry]) -> None:
        if not entries:
            return
        previous = entries[0][1] - 1
        is_truncated = previous < self.last_index()
        self._recent.append(entries)
        if is_truncated:
            self._unsynced.append(LogPosition(previous, self.term(previous)))
        self._unsynced.append(entries)

    def set_hard_state(self, hard_state: HardState) -> None:
        self._recent.set_hard_state(hard_state)
        self._unsynced.append(hard_state)

    def apply_snapshot(self, snapshot: Snapshot) -> None:
        self._recent.apply_snapshot(snapshot)
        self._unsynced.append(snapshot)
        self._created, self._snapshot_bytes = snapshot.index, snapshot.size_bytes

    def create_snapshot(self, index: int, data: SnapshotData, conf_state: ConfState | None = None) -> Snapshot:
        snapshot = self._unsaved = self._recent.create_snapshot(index, data, conf_state)
        self._created = index
        self._snapshot_bytes = snapshot.size_bytes
        self._bytes_since_snapshot = 0
        return snapshot

    @property
    def has_failed(self) -> bool:
        """Whether `sync` will always fail from now on."""
        return self._failure is not None

    @property
    def has_unsaved_snapshot(self) -> bool:
        """Whether a snapshot is waiting for `save_snapshot`."""
        return self._unsaved is not None

    def set_disk_alarm(self, is_active: bool) -> None:
        """Records whether the member's NOSPACE alarm is due to a full disk, and not to the quota or an administrator."""
        self.has_disk_alarm = is_active
        with suppress(OSError):  # if this fails, the flag is lost at the next restart
            if is_active:
                self._files.write(_DISK_ALARM, [])
            else:
                self._files.remove(_DISK_ALARM)

    # ---- may run on other threads ----

    def sync(self) -> None:
        """Makes all changes so far durable.

        Raises OSError. If the disk is full, nothing has changed, and `sync` can be called again. `is_full` is set
        before that happens, when the reserve file is deleted.

        After a failed fsync it always fails: the system may have dropped the data, so the state on disk is unknown.
        """
        if self._failure is not None:
            raise self._failure
        count = len(self._unsynced)
        if count:
            self._write(self._unsynced[:count])
            del self._unsynced[:count]
        self._remove_old()

    def try_reserve(self) -> bool:
        """Reserves RESERVE_BYTES for when the disk is full. Returns False if there is too little space."""
        try:
            self._files.write(_RESERVE, [bytes(RESERVE_BYTES)])
        except OSError:
            return False
        self.is_full = False
        return True

    def save_snapshot(self) -> None:
        """Writes the last created snapshot to its file.

        This is slow if the store is large, and `sync` need not wait for it. Raises OSError; then it can be called
        again.
        """
        snapshot = self._unsaved
        if snapshot is not None:
            self._save(snapshot)
            if self._unsaved is snapshot:
                self._unsaved = None

    # ---- writing ----

    def _write(self, changes: Sequence[HardState | Sequence[Entry] | LogPosition | Snapshot]) -> None:
        hard_state, previous = self._synced_state, self._end
        entries: list[Entry] = []  # the entries after `previous`
        for change in changes:
            if isinstance(change, HardState):
                hard_state = change
            elif isinstance(change, Snapshot):
                self._save(change)
                previous, entries = LogPosition(change.index, change.term), []
            elif not isinstance(change, LogPosition):
                entries += change
            elif change.index > previous.index:
                del entries[change.index - previous.index :]
            else:
                previous, entries = change, []
        number, offset = self._segments[-1][0] if self._segments else 0, self._size_bytes
        payload = encode_changes(hard_state, entries)
        if previous != self._end or not number or offset >= self._segment_bytes:
            if number:
                self._call_or_fail(self._files.truncate, segment_name(number), offset)
            number = number + 1
            offset = 0
            payload = encode_segment_header(previous) + payload
        frame = encode_frame(payload, number, offset)
        self._append(segment_name(number), offset, frame)
        if not offset:
            self._segments.append((number, previous.index))
        self._size_bytes = offset + len(frame)
        self._record_synced()
        self._bytes_since_snapshot += len(frame)
        self._synced_state = hard_state
        self._end = LogPosition(entries[-1].index, entries[-1].term) if entries else previous

    def _append(self, name: str, offset: int, frame: bytes) -> None:
        """Appends a frame at the end of a segment, which is at `offset`, and makes it durable."""
        files = self._files
        try:
            files.append(name, frame)
        except OSError as error:
            if name in files.names():
                self._call_or_fail(files.truncate, name, offset)
            if self.is_full or error.errno not in _NO_SPACE:
                raise
            files.remove(_RESERVE)
            self.is_full = True
            self._append(name, offset, frame)
        else:
            self._call_or_fail(files.sync, name)

    def _record_synced(self) -> None:
        """Records that the whole log so far is durable."""
        content = encode_synced(self._segments[-1][0], self._size_bytes)
        with suppress(OSError):  # an earlier position is valid too
            self._files.overwrite(SYNCED, content)

    def _call_or_fail(self, operation: Callable[..., object], *arguments: object) -> None:
        """Calls an operation. If it fails, `sync` will always fail from now on."""
        try:
            operation(*arguments)
        except OSError as error:
            self._failure = error
            raise

    def _save(self, snapshot: Snapshot) -> None:
        chunks = encode_snapshot(snapshot)
        checksum = 0
        for chunk in chunks:
            checksum = zlib.crc32(chunk, checksum)
        position = LogPosition(snapshot.index, snapshot.term)
        self._files.write(snapshot_name(position), [checksum.to_bytes(CHECKSUM_BYTES, "little"), *chunks])
        if position not in self._saved:
            self._saved.append(position)
        self._newest_saved = max(self._newest_saved, position)

    def _remove_old(self) -> None:
        """Removes older snapshot files, and the segments that the newest snapshot covers."""
        newest = self._newest_saved
        for old in [saved for saved in self._saved if saved < newest]:
            self._files.remove(snapshot_name(old))
            self._saved.remove(old)
        while len(self._segments) > 1 and self._segments[1][1] <= newest.index:
            self._files.remove(segment_name(self._segments[0][0]))
            del self._segments[0]
