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

    changes ──sync──▶ newest segment
    create_snapshot ──save_snapshot──▶ snapshot file ──▶ segments and snapshots that are not needed any more are removed

The file `synced` shows whether the end of the log is missing. It is written after every fsync of the log, but is not
fsynced itself: after a power failure it may name an earlier position, but never a later one. recovery.py reads the
files after a restart.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from threading import Lock

from kvcluster.raft import ConfState, Entry, HardState, LogCompacted, MemoryStorage, Snapshot, SnapshotData, limit_size
from kvcluster.wal.files import Files
from kvcluster.wal.frames import encode_frame
from kvcluster.wal.records import LogPosition, encode_changes, encode_segment_header
from kvcluster.wal.recovery import SYNCED, Recovery, encode_synced, segment_name, snapshot_name
from kvcluster.wal.snapshot_file import write_snapshot

SEGMENT_BYTES = 16 << 20
"""The size at which a new segment begins; etcd's is 64 MB.

A start writes the newest segment again, and disk space is freed by whole segments, so smaller ones help both. Each costs
a new file and a sync of the directory.
"""
EXTENTS_PER_SEGMENT = 64
"""A restart replays a segment in this many batches (backlog.py): 256 KiB, or at most about 10,000 of the smallest puts."""
MEASUREMENTS_PER_RESERVE = 16
"""The free space is measured each time that the log has grown by this fraction of the reserve: 64 KiB."""
MAX_LOG_BYTES = 256 << 20
"""Size of the segments since the last snapshot at which a new snapshot is due, however large the last one was.

It bounds the replay after a restart. A lower value makes a large store write all of its data more often.
"""
RESERVE_BYTES = 1 << 20
"""Size of a reserve file, which is deleted when the disk is full, so that the member can still delete and compact.

These requests are small, and it is four times the preallocation (files.py).
"""
_NO_SPACE = (errno.ENOSPC, errno.EDQUOT)
RESERVE = "reserve"
DISK_ALARM = "disk-alarm"


class DiskStorage:
    """The durable LogStorage.

    Entries that were dropped from memory stay on the disk until a snapshot contains them. `wants_snapshot` is also True
    if too many entries have been written since the last snapshot.

    One thread calls the methods of LogStorage, even while another thread is in `sync` and a third one in
    `save_snapshot`, `start_segment` or `try_reserve`.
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
        # Size of the reserve file.
        reserve_bytes: int = RESERVE_BYTES,
        # Whether a log was created here before.
        must_exist: bool = False,
    ) -> None:
        """Recovers the log from `files`. Raises CorruptLogError or OSError."""
        names = files.names()
        recovery = Recovery(files, names, must_exist=must_exist, extent_bytes=segment_bytes // EXTENTS_PER_SEGMENT)
        self._files = files
        self._snapshot_entries = snapshot_entries
        self.segment_bytes = segment_bytes
        self.reserve_bytes = reserve_bytes
        self._unsynced: list[
            HardState | Sequence[Entry] | LogPosition | Snapshot
        ] = []  # a LogPosition marks a truncation
        self._segments = recovery.segments  # number, and the index before its first entry
        self._size_bytes = recovery.size_bytes  # the size of the newest segment
        self._segment_sizes = recovery.segment_sizes
        self._is_segment_closed = False  # whether the next frame must begin a new segment
        self._log_lock = Lock()  # held while the newest segment is written
        self._requested = 0  # a snapshot of at least this index is wanted; 0: none
        self._unmeasured_bytes = 0
        self._bytes_since_snapshot = sum(recovery.segment_sizes.values())  # written since the last snapshot was created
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
        self.free_bytes = files.available_bytes()
        """The free space of the disk, as of the last `measure_space`."""
        self.is_full = RESERVE not in names and not self.try_reserve()
        """Whether the disk was full, and `try_reserve` has not succeeded since."""
        self.saved_bytes = recovery.snapshot_bytes
        """The size of the newest snapshot on the disk."""
        self.saves_only_on_request = False
        """Set by the driver while space is short. Only a snapshot for `request_snapshot` is then written."""
        self.has_disk_alarm = DISK_ALARM in names
        """Whether the NOSPACE alarm is due to a full disk. `set_disk_alarm` sets it, and it survives a restart."""
        self.estimate_snapshot_bytes: Callable[[], int] = lambda: MAX_LOG_BYTES
        """Set by the driver. Estimates the size of a new snapshot, which is due earlier if the store has shrunk."""

        recent = self._recent = MemoryStorage(voters, learners)
        recent.load(recovery.hard_state, *recovery.previous, recovery.entries, recovery.snapshot)
        self._backlog = recovery.backlog  # the entries before those of `_recent`
        # The snapshot that was recovered or created last. `_recent` would reject one that only the backlog continues.
        self._held = recovery.snapshot
        if self._held is None and self._backlog.extents:
            self._held = Snapshot(conf_state=recent.initial_state()[1])
        # The methods of LogStorage that concern only the memory. Raft calls them often.
        self.initial_state = recent.initial_state
        self.last_index = recent.last_index
        self.set_conf_state = recent.set_conf_state

    # ---- called by the member and its driver ----

    def first_index(self) -> int:
        if self._backlog.extents:
            return self._backlog.previous_index + 1
        return self._recent.first_index()

    def term(self, index: int) -> int:
        if self._is_in_backlog(index):
            return self._backlog.term(index)
        return self._recent.term(index)

    def entries(self, lo: int, hi: int, max_bytes: int) -> list[Entry]:
        if self._is_in_backlog(lo):
            return limit_size(self._backlog.read(lo)[: hi - lo], max_bytes)
        return self._recent.entries(lo, hi, max_bytes)

    def _is_in_backlog(self, index: int) -> bool:
        return index <= self._backlog.last_index and bool(self._backlog.extents)

    def snapshot(self) -> Snapshot:
        return self._held or self._recent.snapshot()

    def release_snapshot(self) -> None:
        self._held = None
        self._recent.release_snapshot()

    def compact(self, index: int) -> None:
        if index < self.first_index():
            raise LogCompacted(f"entry {index} is already compacted, the first is {self.first_index()}")
        if not self._is_in_backlog(index):
            self._recent.compact(index)
        self.drop_backlog(index)

    def drop_backlog(self, index: int) -> None:
        """Drops the recovered entries up to `index`, so that they do not keep their segments on the disk."""
        self._backlog.compact(index)
        if self._held is not None and self._held.index < index:
            self._held = None

    def request_snapshot(self, index: int) -> None:
        """Makes `wants_snapshot` True until a snapshot contains the entry at `index`, which must be applied."""
        self._requested = index
        # The member creates no second snapshot at the index of one that it still holds for a follower.
        held = self._held
        if held is not None and held.index >= index:
            self._queue_for_saving(held)

    @property
    def wants_snapshot(self) -> bool:
        if self._recent.wants_snapshot or self._requested:
            return True
        if self.saves_only_on_request or self._end.index - self._created < self._snapshot_entries:
            return False
        snapshot_bytes = min(self._snapshot_bytes, self.estimate_snapshot_bytes())
        return self._bytes_since_snapshot >= min(2 * snapshot_bytes, MAX_LOG_BYTES)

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
        self.drop_backlog(max(snapshot.index, self._backlog.last_index))
        self._requested = 0
        self._unsynced.append(snapshot)
        self._created, self._snapshot_bytes = snapshot.index, snapshot.size_bytes

    def create_snapshot(self, index: int, data: SnapshotData, conf_state: ConfState | None = None) -> Snapshot:
        if self._is_in_backlog(index):
            self._recent.release_snapshot()
            snapshot = Snapshot(index, self.term(index), conf_state or self.initial_state()[1], data)
        else:
            snapshot = self._recent.create_snapshot(index, data, conf_state)
        self._held = snapshot
        if 0 < self._requested <= index or not self.saves_only_on_request:
            self._queue_for_saving(snapshot)
        self._created = index
        self._snapshot_bytes = snapshot.size_bytes
        self._bytes_since_snapshot = 0
        return snapshot

    def _queue_for_saving(self, snapshot: Snapshot) -> None:
        self._unsaved = snapshot
        if snapshot.index >= self._requested:
            self._requested = 0

    @property
    def log_bytes(self) -> int:
        """The size of all segments."""
        return sum(self._segment_sizes.copy().values())  # a copy, because other threads add and remove segments

    @property
    def saved_index(self) -> int:
        """The index of the newest snapshot on the disk, or 0."""
        return self._newest_saved.index

    @property
    def has_old_files(self) -> bool:
        """Whether `save_snapshot` would remove files."""
        return self._is_oldest_segment_covered() or (len(self._saved) > 1 and min(self._saved) < self._newest_saved)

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
                self._files.write(DISK_ALARM, [])
            else:
                self._files.remove(DISK_ALARM)

    # ---- may run on other threads ----

    def sync(self) -> None:
        """Makes all changes so far durable.

        Raises OSError. If the disk is full, nothing has changed, and `sync` can be called again. `is_full` is set
        before that happens, when the reserve file is deleted.

        After a failed fsync it always fails: the system may have dropped the data, so the state on disk is unknown.
        """
        with self._log_lock:
            if self._failure is not None:
                raise self._failure
            count = len(self._unsynced)
            if count:
                self._write(self._unsynced[:count])
                del self._unsynced[:count]
        if self._unmeasured_bytes >= self.reserve_bytes // MEASUREMENTS_PER_RESERVE:
            self.measure_space()

    def start_segment(self) -> int:
        """Begins a new segment, and returns the index at which a snapshot replaces all others. Raises OSError, like `sync`."""
        with self._log_lock:
            if self._failure is not None:
                raise self._failure
            self._is_segment_closed = True
            self._write([])
            return self._end.index

    def measure_space(self) -> None:
        """Updates `free_bytes`."""
        self._unmeasured_bytes = 0
        with suppress(OSError):  # the next write reports what is wrong with the disk
            self.free_bytes = self._files.available_bytes()

    def try_reserve(self) -> bool:
        """Reserves `reserve_bytes` for when the disk is full. Returns False if there is too little space."""
        try:
            self._files.write(RESERVE, [bytes(self.reserve_bytes)])
        except OSError:
            return False
        self.measure_space()
        self.is_full = False
        return True

    def save_snapshot(self) -> None:
        """Writes the last created snapshot to its file if it is unsaved, and removes the files that are no longer needed.

        Both are slow if the store is large, and `sync` need not wait for them. Raises OSError. The snapshot is then dropped,
        because it would keep deleted records in memory for as long as the disk is full.
        """
        snapshot = self._unsaved
        try:
            if snapshot is not None:
                self._save(snapshot)
                with self._log_lock:
                    self._record_saved(snapshot)
            self._remove_old()
        finally:
            if self._unsaved is snapshot:
                self._unsaved = None
            self.measure_space()

    # ---- writing ----

    def _write(self, changes: Sequence[HardState | Sequence[Entry] | LogPosition | Snapshot]) -> None:
        hard_state, previous = self._synced_state, self._end
        entries: list[Entry] = []  # the entries after `previous`
        received: Snapshot | None = None
        for change in changes:
            if isinstance(change, HardState):
                hard_state = change
            elif isinstance(change, Snapshot):
                previous, entries = LogPosition(change.index, change.term), []
                if previous not in self._saved:  # a retry may have no room for a second copy
                    self._save(change)
                received = change
            elif not isinstance(change, LogPosition):
                entries += change
            elif change.index > previous.index:
                del entries[change.index - previous.index :]
            else:
                previous, entries = change, []
        number, offset = self._segments[-1][0] if self._segments else 0, self._size_bytes
        payload = encode_changes(hard_state, entries)
        if previous != self._end or not number or offset >= self.segment_bytes or self._is_segment_closed:
            # Stays set after an error, which may leave an empty file: only the newest segment may have a torn end.
            self._is_segment_closed = True
            if number:
                self._call_or_fail(self._files.truncate, segment_name(number), offset)
            number = number + 1
            offset = 0
            payload = encode_segment_header(previous) + payload
        frame = encode_frame(payload, number, offset)
        self._append(segment_name(number), offset, frame)
        if not offset:
            self._segments.append((number, previous.index))
        self._is_segment_closed = False
        self._size_bytes = self._segment_sizes[number] = offset + len(frame)
        self._unmeasured_bytes += len(frame)
        self._record_synced()
        self._bytes_since_snapshot += len(frame)
        self._synced_state = hard_state
        self._end = LogPosition(entries[-1].index, entries[-1].term) if entries else previous
        # Only now, because a restart needs the older files until the log refers to the received snapshot.
        if received is not None:
            self._record_saved(received)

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
            self._release_reserve()
            self._append(name, offset, frame)
        else:
            self._call_or_fail(files.sync, name)

    def _release_reserve(self) -> None:
        with suppress(FileNotFoundError):  # the log and a snapshot may run out of space at the same time
            self._files.remove(RESERVE)
        self.is_full = True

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
        # Checked first, because an attempt that fails would take the last space from the log meanwhile.
        missing_bytes = snapshot.size_bytes - self._files.available_bytes()
        if missing_bytes > 0:
            if self.is_full or missing_bytes > self.reserve_bytes:
                raise OSError(errno.ENOSPC, f"no space left for a snapshot: {missing_bytes:,} more bytes are needed")
            self._release_reserve()
        position = LogPosition(snapshot.index, snapshot.term)
        write_snapshot(self._files, snapshot_name(position), snapshot)
        if position not in self._saved:
            self._saved.append(position)

    def _record_saved(self, snapshot: Snapshot) -> None:
        if snapshot.index >= self._newest_saved.index:
            self._newest_saved = LogPosition(snapshot.index, snapshot.term)
            self.saved_bytes = snapshot.size_bytes

    def _is_oldest_segment_covered(self) -> bool:
        """Returns whether the newest snapshot contains all entries of the oldest segment, and the backlog needs none."""
        later = self._segments[1:]  # a copy, because another thread may remove one
        if not later:
            return False
        # Any later segment may have replaced the end of the oldest one, if that end was never committed.
        last_index = min([previous_index for _, previous_index in later])
        if self._backlog.extents and last_index > self._backlog.previous_index:
            return False
        return last_index <= self._newest_saved.index

    def _remove_old(self) -> None:
        """Removes older snapshot files, and the segments that the newest snapshot covers."""
        newest = self._newest_saved
        for old in [saved for saved in self._saved if saved < newest]:
            self._files.remove(snapshot_name(old))
            self._saved.remove(old)
        while self._is_oldest_segment_covered():
            number = self._segments[0][0]
            self._files.remove(segment_name(number))
            del self._segments[0]
            del self._segment_sizes[number]
