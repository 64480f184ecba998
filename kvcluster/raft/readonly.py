"""The heartbeat rounds that confirm the leader for ReadIndex (Raft thesis 6.4). Upstream: read_only.go.

A batch of reads joins the newest round, with the commit index of that moment. Heartbeats carry the round's number. A member that
acknowledges round n still followed this leader after every round <= n had begun, so acknowledgments are cumulative, and
quorum.committed_index computes the confirmed round like the commit index of the log. Read contexts are not sent, so members may
use the same context.

Rounds end with the leader's term: step.py drops responses from an older term.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from kvcluster.raft.quorum import committed_index


class PendingRead(NamedTuple):
    """A batch of reads that waits for its heartbeat round. `index` is the read index for `context` of `requester`."""

    round: int
    index: int  # type: ignore[assignment]  # the log index; shadows tuple.index
    requester: int
    context: bytes


class ReadOnly:
    """The open rounds. Invariant: their numbers increase strictly, and none is confirmed."""

    __slots__ = ("_queue", "_acknowledged", "_round")

    def __init__(self) -> None:
        self._queue: deque[PendingRead] = deque()
        self._acknowledged: dict[int, int] = {}
        self._round = 0

    def __len__(self) -> int:
        return len(self._queue)

    def begin_round(self, index: int, requester: int, context: bytes) -> None:
        """Begins a round for one batch. The leader must send heartbeats with `round_context` next."""
        self._round += 1
        self._queue.append(PendingRead(self._round, index, requester, context))

    def round_context(self) -> bytes:
        """Returns the context for heartbeats: the newest open round, or b"" if there is none."""
        return self._round.to_bytes(8, "big") if self._queue else b""

    def acknowledge(self, id: int, context: bytes, self_id: int, voters: Sequence[int]) -> list[PendingRead]:
        """Counts a heartbeat response. Removes and returns the batches that a quorum has confirmed, oldest first."""
        if len(context) != 8:
            return []
        acknowledged = self._acknowledged
        acknowledged[id] = max(acknowledged.get(id, 0), int.from_bytes(context, "big"))
        acknowledged[self_id] = self._round
        confirmed = committed_index(voters, acknowledged)
        released = []
        queue = self._queue
        while queue and queue[0].round <= confirmed:
            released.append(queue.popleft())
        return released
