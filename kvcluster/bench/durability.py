"""Decides whether the store has lost acknowledged writes, for every workload and protocol. This module is pure.

A write or a linearizable read has at least the highest revision that was acknowledged before it was sent: its *floor*.
A response is compared only with its own floor, so responses may arrive in any order. A serializable read has no floor,
because a follower may lag.

Revisions alone do not show every loss: a restore with `--bump-revision` raises the revision, and so do the writes of other
clients. So after a reconnection, the newest acknowledged write is also read back (channels/read_back.py). A store loses
the end of its history, so if that write has survived, the earlier ones have too.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

LOST_WRITES = "the store lost writes"
"""The beginning of `Result.interrupted` after a loss."""


class Write(NamedTuple):
    """An acknowledged request that has put a key. It stays serialized, because few writes are ever read back."""

    revision: int
    path: str
    request: bytes


class Fate(Enum):
    """What a read shows about an acknowledged write."""

    KEPT = auto()
    LOST = auto()
    UNKNOWN = auto()


def judge_history(write_revision: int, mod_revision: int) -> Fate:
    """Judges a write by its key at the revision of the write, where no later update, deletion or expiry is visible.

    `mod_revision` is 0 if the key did not exist.
    """
    return Fate.KEPT if mod_revision == write_revision else Fate.LOST


def judge_current_key(write_revision: int, mod_revision: int) -> Fate:
    """Judges a write whose revision is compacted by its key as it is now. `mod_revision` is 0 if the key does not exist."""
    if mod_revision == write_revision:
        return Fate.KEPT
    if 0 < mod_revision < write_revision:
        return Fate.LOST
    # The key may have expired, or another client may have deleted or overwritten it. A restore looks the same.
    return Fate.UNKNOWN


@dataclass(slots=True)
class Durability:
    """What the store has acknowledged to one worker.

    Attributes:
        floor: The highest revision so far, or 0. Read it before a request is sent.
        newest_write: The write with the highest revision so far, or None.
        gap: Why it is not known whether the writes have survived a reconnection, or "". It makes the run inconclusive.
    """

    floor: int = 0
    newest_write: Write | None = None
    gap: str = ""

    def record_write(self, revision: int, path: str, request: bytes) -> None:
        """Records that a request has put a key at this revision. A response without a revision is ignored."""
        newest_revision = 0 if self.newest_write is None else self.newest_write.revision
        if revision > newest_revision:
            self.newest_write = Write(revision, path, request)

    def record_gap(self, reason: str) -> None:
        """Records that a write could not be judged. A later write that survives says nothing about it, so the gap stays."""
        if not self.gap:
            self.gap = f"it is not known whether the acknowledged writes survived a reconnection: {reason}"

    def acknowledge(self, revision: int) -> None:
        """Records that the store has committed a revision."""
        self.floor = max(self.floor, revision)

    def check(self, revision: int, floor: int) -> str | None:
        """Acknowledges the revision of a response, and describes the loss if it is below the floor of its request.

        The revision 0 proves nothing: it is that of a response without a header.
        """
        if revision > self.floor:
            self.floor = revision
        elif 0 < revision < floor:
            return f"{LOST_WRITES}: it acknowledged revision {floor}, and came back with revision {revision}"
        return None
