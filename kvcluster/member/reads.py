"""Linearizable reads: concurrent reads share one ReadIndex request to the leader (Raft thesis 6.4).

    add ──▶ waiting ──begin_batch──▶ in the batch ──index──▶ held until applied ≥ index ──▶ released
                                          ├── no response in time: the request is sent again
                                          ├── a new leader: "leader changed", which clients retry
                                          └── the request timeout: "request timed out"

There is one batch at a time. New reads wait for the next batch, whose index will include everything written before them.

As in etcd, a batch also begins while there is no leader, and the timeout belongs to the batch. So during an outage, a read
that arrives just after another one fails only after two request timeouts.

Upstream: server/etcdserver/read.
"""

from __future__ import annotations

from collections.abc import Callable

from kvcluster.errors import EtcdError

Done = Callable[[EtcdError | None], object]


class Reads:
    """The pending reads of one member.

    Every request context contains `incarnation`: a response to a request from before a restart may still arrive, and its
    index does not include what was written since.

    Attributes:
        context: Identifies the ReadIndex request of the batch. Read only.
    """

    __slots__ = ("context", "_waiting", "_batch", "_deadline_tick", "_send_tick", "_held", "_number", "_incarnation")

    def __init__(self, incarnation: int = 0) -> None:
        self.context = b""
        self._incarnation = incarnation
        self._waiting: list[Done] = []
        self._batch: list[Done] = []
        self._deadline_tick = 0
        self._send_tick = 0
        """When the request of the batch is to be sent, or sent again."""
        self._held: list[tuple[int, int, list[Done]]] = []
        """The index that is awaited, the deadline, and the reads."""
        self._number = 0

    def __len__(self) -> int:
        held = sum(len(reads) for _, _, reads in self._held)
        return len(self._waiting) + held + len(self._batch)

    @property
    def waiting_count(self) -> int:
        """Number of reads that are not part of a batch yet."""
        return len(self._waiting)

    def add(self, done: Done) -> None:
        self._waiting.append(done)

    def has_work(self, now_tick: int, has_leader: bool) -> bool:
        """Returns whether a batch can begin, or the request of the batch is due."""
        if self._batch:
            return has_leader and self._send_tick <= now_tick
        return bool(self._waiting)

    def begin_batch(self, deadline_tick: int) -> None:
        """Makes the waiting reads the batch, unless there is a batch."""
        if self._batch or not self._waiting:
            return
        self._batch, self._waiting = self._waiting, []
        self._deadline_tick = deadline_tick
        self._send_tick = 0
        self._number += 1
        self.context = b"%d %d" % (self._incarnation, self._number)

    def on_sent(self, retry_tick: int) -> None:
        """Records that the request of the batch was sent."""
        self._send_tick = retry_tick

    def on_response(self, context: bytes, index: int) -> None:
        """Handles the leader's response: reads are safe once `index` is applied. Stale responses are ignored."""
        if self._batch and context == self.context:
            self._held.append((index, self._deadline_tick, self._batch))
            self._batch = []

    def hold(self, index: int, done: Done, deadline_tick: int) -> None:
        """Adds a read that needs no request: it is safe once `index` is applied."""
        self._held.append((index, deadline_tick, [done]))

    def release(self, applied_index: int) -> list[Done]:
        """Removes and returns the reads that can be served now, in order."""
        if not self._held:
            return []
        ready = [done for index, _, reads in self._held if index <= applied_index for done in reads]
        self._held = [(index, deadline, reads) for index, deadline, reads in self._held if index > applied_index]
        return ready

    def pop_batch(self) -> list[Done]:
        """Removes and returns the reads of the batch."""
        batch, self._batch = self._batch, []
        return batch

    def expire(self, now_tick: int) -> list[Done]:
        """Removes and returns the reads whose deadline has passed."""
        if not (self._batch or self._held):
            return []
        expired = [done for _, deadline, reads in self._held if deadline <= now_tick for done in reads]
        self._held = [(index, deadline, reads) for index, deadline, reads in self._held if deadline > now_tick]
        if self._deadline_tick <= now_tick:
            expired += self.pop_batch()
        return expired

    def pop_all(self) -> list[Done]:
        dones = self._waiting + self.pop_batch()
        dones += [done for _, _, reads in self._held for done in reads]
        self._waiting, self._held = [], []
        return dones
