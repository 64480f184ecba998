"""The entries and the snapshot that are not persisted yet. Upstream: log_unstable.go.

    storage:   … 5 6 7 8            (8 may be about to be replaced: the unstable entry takes precedence)
    unstable:          8'9'10'      offset = 8

The caller gets these entries in a Ready, and reports them persisted with `advance`. In between, more may have been added, or a
new leader may have replaced them; therefore `stable_to` compares the term.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvcluster.raft.types import Entry, Snapshot


class Unstable:
    """The unpersisted tail of the log. Entry i is entries[i - offset]; a pending snapshot is before `offset`."""

    __slots__ = ("entries", "offset", "snapshot")

    def __init__(self, offset: int) -> None:
        self.entries: list[Entry] = []
        self.offset = offset
        self.snapshot: Snapshot | None = None

    def append(self, entries: Sequence[Entry]) -> None:
        """Adds `entries`, and replaces everything from the index of the first new entry on. There must be no gap."""
        position = entries[0][1] - self.offset
        count = len(self.entries)
        if position == count:
            self.entries.extend(entries)
        elif position <= 0:
            self.offset += position
            self.entries = list(entries)
        else:
            del self.entries[position:]
            self.entries.extend(entries)

    def stable_to(self, index: int, term: int) -> None:
        """Marks the entries up to `index` as persisted, if the entry at `index` still has that term."""
        position = index - self.offset
        entries = self.entries
        if not 0 <= position < len(entries) or entries[position][0] != term:
            return
        if position + 1 == len(entries):
            self.entries = []
        else:
            del entries[: position + 1]
        self.offset = index + 1

    def stable_snapshot_to(self, index: int) -> None:
        if self.snapshot is not None and self.snapshot.index == index:
            self.snapshot = None

    def restore(self, snapshot: Snapshot) -> None:
        """Replaces the whole log with a received snapshot."""
        self.offset = snapshot.index + 1
        self.entries = []
        self.snapshot = snapshot
