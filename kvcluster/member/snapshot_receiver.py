"""Receives a snapshot from the leader: decodes it step by step, before the message is passed to raft.

    SNAP message ──on_message──▶ decoding, beside the current state ──step──▶ passed to raft
                                                   Ready.snapshot ──load──▶ replaces the state

Over TCP, the chunks arrive after the message (incoming_snapshot.py), and each is freed when it is decoded. Raft then gets an
image of the decoded state in place of these chunks, and the storage writes that image.

Meanwhile the member keeps working: it acknowledges heartbeats and serves reads from its old state. If raft then finds the
snapshot outdated, the next one replaces it. For raft, a snapshot that is handled late or dropped is like a message that the
network delayed or lost.

Upstream: applySnapshot in server/etcdserver/server.go.
"""

from __future__ import annotations

from typing import Final

from kvcluster.apply import State
from kvcluster.errors import CorruptSnapshotError
from kvcluster.member.incoming_snapshot import IncomingSnapshot
from kvcluster.member.snapshot import StateDecoder, StateEncoder, load_state
from kvcluster.mvcc import Store
from kvcluster.raft import Message, MessageType, Snapshot, chunks_of

STEP_RECORDS: Final = 300
"""Number of records decoded in one step: about a millisecond of work.

With 500, the longest step took 9 ms.
"""

MAX_STALLED_TICKS: Final = 100
"""A snapshot is given up after this time without a chunk, because its sender may have vanished without closing the connection.

Until then, the member drops the appends of a new leader (`is_early`). It is Raft's `snapshot_timeout_ticks`: 10 s by default.
"""


class SnapshotReceiver:
    """Decodes at most one snapshot at a time, and keeps the last decoded one until it is loaded."""

    __slots__ = (
        "_store",
        "_message",
        "_index",
        "_incoming",
        "_missing_bytes",
        "_stalled_ticks",
        "_decoder",
        "_encoder",
        "_decoded",
    )

    def __init__(self, store: Store) -> None:
        self._store = store
        self._message: Message | None = None
        self._index = 0
        self._incoming: IncomingSnapshot | None = None
        self._missing_bytes = 0  # of the incoming snapshot, at the last tick
        self._stalled_ticks = 0
        self._decoder: StateDecoder | None = None
        self._encoder: StateEncoder | None = None
        self._decoded: tuple[int, StateDecoder] | None = None

    def on_message(self, message: Message, commit_index: int) -> bool:
        """Starts decoding, unless a snapshot that is at least as new has arrived completely.

        If the same snapshot arrives again, perhaps from a new leader, the new message replaces the old one.

        Returns:
            False if the snapshot is not after `commit_index`. It is never loaded, so Raft can get the message at once.
        """
        snapshot = message.snapshot
        assert snapshot is not None
        incoming = snapshot.data if isinstance(snapshot.data, IncomingSnapshot) else None
        is_needed = snapshot.index > commit_index
        has_arrived = self._message is not None and (self._incoming is None or not self._incoming.missing_bytes)
        if is_needed and (not has_arrived or snapshot.index > self._index):
            self._give_up()
            self._message = message
            self._index = snapshot.index
            self._incoming = incoming
            self._stalled_ticks = 0
            chunks = chunks_of(snapshot.data) if incoming is None else incoming.take_chunks()
            self._decoder = StateDecoder(chunks)
            return True
        if incoming is not None:
            incoming.discard()
        if self._message is not None and snapshot.index == self._index:
            self._message = message._replace(snapshot=self._message.snapshot)
        return is_needed

    def tick(self, applied_index: int) -> None:
        """Gives up a snapshot that has stalled, and frees a decoded one that Raft has not needed."""
        if self._decoded is not None and self._decoded[0] <= applied_index:
            self._decoded[1].discard(self._store)
            self._decoded = None
        if self._incoming is None or not self._incoming.missing_bytes:
            return
        if self._incoming.missing_bytes != self._missing_bytes:
            self._missing_bytes = self._incoming.missing_bytes
            self._stalled_ticks = 0
        self._stalled_ticks += 1
        if self._stalled_ticks > MAX_STALLED_TICKS:
            self._give_up()

    @property
    def is_receiving(self) -> bool:
        """Whether a snapshot is being decoded."""
        return self._decoder is not None

    @property
    def has_work(self) -> bool:
        """Whether another step can make progress before the next chunk arrives."""
        return self._decoder is not None and not self._decoder.is_waiting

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
        if message is None or decoder is None:
            return None
        if self._incoming is not None and self._incoming.is_discarded:  # its connection was lost
            self._give_up()
            return None
        try:
            if self._encoder is None and decoder.step(STEP_RECORDS):
                return None
        except CorruptSnapshotError:
            self._give_up()
            raise
        if self._incoming is not None:
            # The chunks are gone, but the storage needs the data.
            if self._encoder is None:
                self._encoder = decoder.begin_image()
            if self._encoder.step(STEP_RECORDS):
                return None
            assert message.snapshot is not None
            message = message._replace(snapshot=message.snapshot._replace(data=self._encoder.image()))
            self._encoder.close()
        self._decoded = (self._index, decoder)
        self._message = self._incoming = self._decoder = self._encoder = None
        return message

    def _give_up(self) -> None:
        """Drops the snapshot that is being decoded, if there is one."""
        if self._incoming is not None:
            self._incoming.discard()
        if self._encoder is not None:
            self._encoder.close()
        if self._decoder is not None:
            self._decoder.discard(self._store)
        self._message = self._incoming = self._decoder = self._encoder = None

    def load(self, state: State, snapshot: Snapshot) -> None:
        """Replaces `state` with the snapshot, which is decoded now unless that has already been done."""
        decoded, self._decoded = self._decoded, None
        if decoded is not None and decoded[0] == snapshot.index:
            decoded[1].adopt_into(state)
        else:
            load_state(state, chunks_of(snapshot.data))
