"""Receives a snapshot from the leader: decodes it step by step, before the message is passed to raft.

    SNAP message ──on_message──▶ decoding, beside the current state ──step──▶ passed to raft
                                                   Ready.snapshot ──load──▶ replaces the state

Meanwhile the member keeps working: it acknowledges heartbeats and serves reads from its old state. If raft then finds the
snapshot outdated, the next one replaces it. For raft, a snapshot that is handled late or dropped is like a message that the
network delayed or lost.

Upstream: applySnapshot in server/etcdserver/server.go.
"""

from __future__ import annotations

from typing import Final

from kvcluster.apply import State
from kvcluster.errors import CorruptSnapshotError
from kvcluster.member.snapshot import StateDecoder, load_state
from kvcluster.mvcc import TierLimits
from kvcluster.raft import Message, MessageType, Snapshot, chunks_of

STEP_RECORDS: Final = 300
"""Number of records decoded in one step: about a millisecond of work.

With 500, the longest step took 9 ms (decision 0002).
"""


class SnapshotReceiver:
    """Decodes at most one snapshot at a time, and keeps the last decoded one until it is loaded."""

    __slots__ = ("_limits", "_message", "_index", "_decoder", "_decoded")

    def __init__(self, limits: TierLimits) -> None:
        self._limits = limits
        self._message: Message | None = None
        self._index = 0
        self._decoder: StateDecoder | None = None
        self._decoded: tuple[int, StateDecoder] | None = None

    def on_message(self, message: Message) -> None:
        """Starts decoding, unless a newer snapshot is being decoded.

        If the same snapshot arrives again, perhaps from a new leader, the new message replaces the old one.
        """
        snapshot = message.snapshot
        assert snapshot is not None
        if self._message is None or snapshot.index > self._index:
            self._index = snapshot.index
            self._decoder = StateDecoder(chunks_of(snapshot.data), self._limits)
        if snapshot.index == self._index:
            self._message = message

    @property
    def is_reading(self) -> bool:
        return self._message is not None

    def is_early(self, message: Message) -> bool:
        """Returns whether the message is an append that follows the snapshot being decoded. It must be dropped.

        Raft would reject it, and the leader would conclude that the snapshot was lost, and send another one.
        """
        return self._message is not None and message.type is MessageType.APP and message.index >= self._index

    def step(self) -> Message | None:
        """Decodes some records.

        Returns the message once its snapshot is complete. Raises CorruptSnapshotError for a corrupt snapshot; the leader
        resends it.
        """
        message, decoder = self._message, self._decoder
        try:
            if message is None or decoder is None or decoder.step(STEP_RECORDS):
                return None
        except CorruptSnapshotError:
            self._message = self._decoder = None
            raise
        self._decoded = (self._index, decoder)
        self._message = self._decoder = None
        return message

    def load(self, state: State, snapshot: Snapshot) -> None:
        """Replaces `state` with the snapshot, which is decoded now unless that has already been done."""
        decoded, self._decoded = self._decoded, None
        if decoded is not None and decoded[0] == snapshot.index:
            decoded[1].adopt_into(state)
        else:
            load_state(state, chunks_of(snapshot.data))
