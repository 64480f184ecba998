"""The liveness check: once faults end, and while the load continues, the cluster must become healthy and stay so.

- Every member catches up, and every watch becomes synced (`CatchUp`).
- No leader sends a member a second snapshot, unless the member had no room for the first one, or for the log after it
  (`SnapshotCount`).

The simulator and the chaos test share it. They measure time in steps and in seconds, and each sets its own deadline.
"""

from __future__ import annotations

from collections.abc import Mapping

from tests.simulation.history import Violation

PROMPT_LAPS = 3
"""The number of laps in a row that must be prompt. A member that lives on snapshots can be current for one moment."""

MAX_REJECTED_SNAPSHOTS = 1
"""How many snapshots a leader may send to a member without room for them. After the first one, the leader knows the room."""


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
        self._rejected: dict[tuple[int, int], int] = {}
        self._outgrown: dict[tuple[int, int], None] = {}

    def __len__(self) -> int:
        return len(self._sent)

    def observe(self, term: int, to: int, index: int) -> None:
        """Records a snapshot at `index`. Raises Violation if that member was sent one in this term before."""
        if (term, to) in self._sent:
            raise Violation(
                f"member {to:x} is sent a second snapshot in term {term}: at index {self._sent[term, to]}, then at {index}"
            )
        self._sent[term, to] = index

    def observe_full_log(self, term: int, to: int, applied_index: int) -> None:
        """Records that a member has no room for more entries, so that only a snapshot can help it (decision 0049).

        If it has applied the snapshot of this term already, it may be sent one more.
        """
        index = self._sent.get((term, to))
        if index is not None and index <= applied_index and (term, to) not in self._outgrown:
            self._outgrown[term, to] = None
            del self._sent[term, to]

    def forget(self, to: int) -> None:
        """Forgets the snapshots for a member that has restarted, which is a fault."""
        self._sent = {key: index for key, index in self._sent.items() if key[1] != to}
        self._rejected = {key: count for key, count in self._rejected.items() if key[1] != to}

    def observe_rejection(self, term: int, to: int, index: int) -> None:
        """Records that a member had no room for a snapshot, which then does not count. Raises Violation if that recurs."""
        if self._sent.get((term, to)) != index:  # it was sent before the faults ended
            return
        del self._sent[term, to]
        count = self._rejected[term, to] = self._rejected.get((term, to), 0) + 1
        if count > MAX_REJECTED_SNAPSHOTS:
            raise Violation(f"member {to:x} is sent {count} snapshots in term {term} for which it has no room")
