"""Applies committed entries in order, and pauses within an entry when the budget of the turn is spent.

Nearly every entry is applied in one piece. A large write, such as the deletion of a million keys, takes many turns of the event
loop. Meanwhile the member sends heartbeats, replicates entries and serves reads of the state before that write. Later entries
wait, and so do the linearizable reads that need them.

Upstream: applyAll in server/etcdserver/server.go, which has a goroutine of its own.
"""

from __future__ import annotations

from typing import Any

from kvcluster.apply import Applied, Applier, find_revoked_lease
from kvcluster.member.proposals import ENTRY_HEADER_BYTES, Done, Proposals
from kvcluster.raft import Entry, RawNode
from kvcluster.steps import Steps


class ApplyLoop:
    """The progress of one member through its committed entries.

    Attributes:
        budget: The cost that writes may still have in this turn (kvcluster/steps.py). The member renews it.
        unapplied: The entry that is paused, and the entries of its batch that follow it. Empty unless paused. Read only.
        forwarded: Requests that other members forwarded, decoded when they were checked; removed when they are applied.
    """

    __slots__ = ("budget", "unapplied", "forwarded", "_applier", "_proposals", "_paused_steps", "_paused_done")

    def __init__(self, applier: Applier, proposals: Proposals, budget: int) -> None:
        self.budget = budget
        self.unapplied: list[Entry] = []
        self.forwarded: dict[bytes, Any] = {}
        self._applier = applier
        self._proposals = proposals
        self._paused_steps: Steps[Applied] | None = None
        self._paused_done: Done | None = None

    def run(self, entries: list[Entry]) -> tuple[int, int, list[Done], list[Applied]]:
        """Applies entries until the end, or until one of them pauses. After a pause, `entries` must be `unapplied`.

        Returns:
            The number of entries that are applied completely, and the size of their data. Then the `done` callbacks and the
            results of those that this member proposed. These are two lists, not one list of pairs, because the garbage
            collector would visit every pair.
        """
        assert self._paused_steps is None or entries is self.unapplied
        dones: list[Done] = []
        responses: list[Applied] = []
        applier, proposals, forwarded = self._applier, self._proposals, self.forwarded
        size_bytes = 0
        outcome: Applied | Steps[Applied]
        for entry in entries:
            data = entry[3]
            # A new leader appends an empty entry, to commit the entries of earlier terms.
            if not data:
                continue

            if self._paused_steps is not None:
                outcome, done = self._paused_steps, self.pop_paused_done()
                self._paused_steps = None
                self.unapplied = []
            elif (waiter := proposals.pop(data)) is not None:
                done, parsed, _ = waiter
                outcome = applier.begin(data[0], b"" if parsed is not None else data[ENTRY_HEADER_BYTES:], parsed, True)
            else:
                # Another member proposed it, or its request has timed out. It is committed, so it is applied in any case.
                done = None
                parsed = forwarded.pop(data, None) if forwarded else None
                outcome = applier.begin(data[0], data[ENTRY_HEADER_BYTES:], parsed, False)

            if not isinstance(outcome, Applied):
                applied = self._run_steps(outcome)
                if applied is None:
                    count = entry.index - entries[0].index
                    self._paused_steps, self._paused_done = outcome, done
                    self.unapplied = entries[count:]
                    return count, size_bytes, dones, responses
                outcome = applied

            size_bytes += len(data)
            if done is not None:
                dones.append(done)
                responses.append(outcome)
        return len(entries), size_bytes, dones, responses

    def _run_steps(self, steps: Steps[Applied]) -> Applied | None:
        """Runs at least one step. Returns the result, or None if the budget is spent first."""
        try:
            while True:
                self.budget -= next(steps)
                if self.budget <= 0:
                    return None
        except StopIteration as stop:
            return stop.value

    def pop_paused_done(self) -> Done | None:
        """Removes and returns the callback of the paused entry, if this member has proposed that entry."""
        done, self._paused_done = self._paused_done, None
        return done


class PendingRevocations:
    """Finds the revocations that are committed, but wait behind a large write. Each entry is looked at once."""

    __slots__ = ("_node", "_scanned_index", "_indexes")

    def __init__(self, node: RawNode) -> None:
        self._node = node
        self._scanned_index = 0
        self._indexes: dict[int, int] = {}  # lease → the index of its last revocation

    def includes(self, lease: int) -> bool:
        """Returns whether a committed entry that is not applied completely revokes the lease."""
        node = self._node
        if self._scanned_index < node.commit:
            self._indexes = {id: index for id, index in self._indexes.items() if index > node.applied}
            for entry in node.committed_after(max(self._scanned_index, node.applied)):
                if entry.data and (revoked := find_revoked_lease(entry.data[0], entry.data[ENTRY_HEADER_BYTES:])):
                    self._indexes[revoked] = entry.index
            self._scanned_index = node.commit
        return self._indexes.get(lease, 0) > node.applied
