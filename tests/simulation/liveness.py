"""The liveness check: once faults end, and while the load continues, the cluster must become healthy and stay so.

- Every member catches up, and every watch becomes synced (`CatchUp`).
- No leader sends a member a second snapshot (`SnapshotCount`).

The simulator and the chaos test share it. They measure time in steps and in seconds, and each sets its own deadline.
"""

from __future__ import annotations

from collections.abc import Mapping

from tests.simulation.history import Violation

PROMPT_LAPS = 3
"""The number of laps in a row that must be prompt. A member that lives on snapshots can be current for one moment."""


class CatchUp:
    """Decides whether members and watches keep up with a revision that keeps growing.

    Under load none of them need ever be at the newest revision. So the time is divided into laps. A lap ends when all
    have passed the revision that was the newest at its start, and is prompt if that took at most `max_lag`.
    """

    def __init__(self, max_lag: float, now: float, newest: int) -> None:
        self._max_lag = max_lag
        self._lap_start, self._goal = now, newest
        self._prompt_laps = 0
        self.problem = "nothing was observed"
        """Why the check has not passed yet."""

    def observe(self, now: float, newest: int, revisions: Mapping[str, int]) -> bool:
        """Returns whether all keep up. `revisions` has each member and watch by name, with 0 for an unsynced watch."""
        behind = [name for name, revision in revisions.items() if revision <= self._goal]
        if now - self._lap_start > self._max_lag:
            self._prompt_laps = 0
            if behind:
                self.problem = f"no catch-up of {', '.join(behind)}" if newest > self._goal else "no write succeeds"
        if not behind:
            self._prompt_laps += now - self._lap_start <= self._max_lag
            self._lap_start, self._goal = now, newest
        return self._prompt_laps >= PROMPT_LAPS


class SnapshotCount:
    """Counts the snapshots that are sent while there are no faults. A new leader may send its own."""

    def __init__(self) -> None:
        self._sent: dict[tuple[int, int], int] = {}

    def __len__(self) -> int:
        return len(self._sent)

    def observe(self, term: int, to: int, index: int) -> None:
        """Records a snapshot at `index`. Raises Violation if that member was sent one in this term before."""
        if (term, to) in self._sent:
            raise Violation(
                f"member {to:x} is sent a second snapshot in term {term}: at index {self._sent[term, to]}, then at {index}"
            )
        self._sent[term, to] = index
