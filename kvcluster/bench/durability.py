"""Decides whether the store has lost acknowledged writes, for every workload and protocol. This module is pure.

A write or a linearizable read has at least the highest revision that was acknowledged before it was sent: its *floor*.
A response is compared only with its own floor, so responses may arrive in any order. A serializable read has no floor,
because a follower may lag.
"""

from __future__ import annotations

from dataclasses import dataclass

LOST_WRITES = "the store lost writes"
"""The beginning of `Result.interrupted` after a loss."""


@dataclass(slots=True)
class Durability:
    """What the store has acknowledged to one worker.

    Attributes:
        floor: The highest revision so far, or 0. Read it before a request is sent.
    """

    floor: int = 0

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
