"""The size of etcd's database file, which a compaction does not lower. Only a defragmentation does.

etcd reuses the pages that a compaction frees, so its file is about as large as the store has been at its largest. With
values of 10 kB, that peak was within 9 % of the `dbSize` of etcd 3.6.6.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

NEARLY_FULL_SHARE: Final = 0.75
"""A store with this share of its quota counts as full once a write does not fit. Below it, the write was just too large.

It is a choice, not a rule of etcd: it covers a test that fills the store with values of up to a quarter of the quota.
"""


@dataclass(slots=True)
class Fragmentation:
    """What a member remembers about its file. It is not replicated, and its owner keeps it across restarts.

    Attributes:
        peak_bytes: The largest size from which the store has shrunk since the last defragmentation, or the quota that it
            has filled.
        defragmented_revision: The last defragmentation has released the space of all compactions up to this revision.
    """

    peak_bytes: int = 0
    defragmented_revision: int = -1

    def observe(self, size_bytes: int, freed_revision: int) -> None:
        """Records the size of a store that is about to shrink, and has freed its history up to `freed_revision`."""
        # A store that lags, or whose compaction waits for a reader, still has records that the defragmentation has released.
        if freed_revision >= self.defragmented_revision:
            self.peak_bytes = max(self.peak_bytes, size_bytes)

    def observe_rejection(self, allocated_bytes: int, quota_bytes: int) -> None:
        """Records that a write did not fit. If the store is nearly full, no other write fits until a defragmentation.

        etcd learns the size of its file only at a commit, so writes have usually overshot the quota by the first rejection.
        With a quota of 1 MB and values of 1 to 100 kB, etcd 3.6.6 then rejected even a tiny write in five of six runs.
        """
        if allocated_bytes >= NEARLY_FULL_SHARE * quota_bytes:
            self.peak_bytes = max(self.peak_bytes, quota_bytes)

    def clear(self, compacted_revision: int) -> None:
        """Forgets the peak, and releases the space of the compactions up to this revision, even of unfinished ones."""
        self.peak_bytes = 0
        self.defragmented_revision = max(self.defragmented_revision, compacted_revision)
