"""RawNode: the single-threaded interface of one Raft member, without I/O or clock. Upstream: rawnode.go.

How to use it: call the inputs (tick, step, propose, …) in any order. After each batch of inputs (a turn):

    while node.has_ready():
        ready = node.ready()
        if ready.snapshot: storage.apply_snapshot(ready.snapshot)      ┐
        storage.append(ready.entries)                                  ├ persisted, together, before anything else
        if ready.hard_state: storage.set_hard_state(ready.hard_state)  ┘
        send(ready.messages)            # may be lost or reordered; all except PROP may be duplicated
        node.advance(ready)
        apply(ready.snapshot, ready.committed); serve(ready.read_states)

Persist before sending and before applying: a message may say "I have this entry" or "I voted", and a Ready may contain the same
entry both to persist and as committed (a single voter commits when it appends; a follower may learn both from one append). Inputs
are allowed between `ready` and `advance` (while waiting for a disk), but another `ready` is not.

If the network duplicates a PROP, the proposal is appended twice: proposals have no identity here.

A read with a context may be served once everything up to the index of its ReadState is applied. If the leader changes, there
may be no ReadState: the caller retries the request.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from kvcluster.raft import leader as leader_role
from kvcluster.raft import replication, step
from kvcluster.raft.confchange import apply_conf_state
from kvcluster.raft.errors import ProposalDropped
from kvcluster.raft.progress import ProgressState
from kvcluster.raft.raft import Config, Raft
from kvcluster.raft.reads import begin_read
from kvcluster.raft.types import (
    NO_MEMBER,
    ConfState,
    Entry,
    EntryType,
    HardState,
    Message,
    MessageType,
    ReadState,
    Role,
    Snapshot,
    build_entries,
    payload_size,
)


class Ready:
    """The output of a turn: what the caller must persist, send and apply, in this order.

    `entries` and `committed` may be the same list. Do not modify them.

    Attributes:
        hard_state: The state to persist, or None if it has not changed.
        entries: The entries to append to the storage.
        snapshot: A snapshot from the leader to persist and apply, or None.
        messages: The messages to send, after everything is persisted.
        committed: The entries to apply to the state machine.
        read_states: The results of `RawNode.read_index`.
        must_sync: Whether the caller must wait for the disk. It is False if only the commit index has changed, because
            losing that does no harm. A committed configuration change is an exception: a member that forgot a removal
            could wait forever for the vote of the removed member.
    """

    __slots__ = ("hard_state", "entries", "snapshot", "messages", "committed", "read_states", "must_sync")

    def __init__(
        self,
        hard_state: HardState | None,
        entries: list[Entry],
        snapshot: Snapshot | None,
        messages: list[Message],
        committed: list[Entry],
        read_states: list[ReadState],
        must_sync: bool,
    ) -> None:
        self.hard_state = hard_state
        self.entries = entries
        self.snapshot = snapshot
        self.messages = messages
        self.committed = committed
        self.read_states = read_states
        self.must_sync = must_sync


class ProgressStatus(NamedTuple):
    """A leader's view of one member.

    Attributes:
        match: The last index that the member has acknowledged.
        next: The index of the next entry to send.
        state: How the leader replicates to it.
        recent_active: Whether it has responded since the last quorum check. It is False for a moment in each election
            timeout, even for a healthy member, so use `silent_ticks` to decide whether the member is gone.
        is_paused: Whether flow control holds back further entries.
        silent_ticks: The ticks since its last response.
        awaits_snapshot: Whether it needs a snapshot that has not been sent yet.
        sent_snapshot: The index of the last snapshot that was sent to it in this term, or 0. Keep the entries after
            this index and `match`, or the member will need another snapshot.
        room_bytes: The size that it has reported with `RawNode.report_room`, or None.
    """

    match: int
    next: int
    state: ProgressState
    recent_active: bool
    is_paused: bool
    silent_ticks: int = 0
    awaits_snapshot: bool = False
    sent_snapshot: int = 0
    room_bytes: int | None = None


class Status(NamedTuple):
    """Status of a member. `progress` is empty except on the leader."""

    id: int
    role: Role
    term: int
    vote: int
    leader: int
    commit: int
    applied: int
    last_index: int
    voters: tuple[int, ...]
    progress: Mapping[int, ProgressStatus]


class RawNode:
    """One member of a Raft group, as a state machine without I/O, threads or clock.

    Use it to replicate your own state machine. Pass it ticks, received messages and proposals. Then handle each
    `Ready`: persist it, send its messages, call `advance`, and apply its committed entries. The node starts as a
    follower with the state of its storage.

    Args:
        config: The member's ID, storage and limits.

    Raises:
        ValueError: The state in the storage is inconsistent.

    Example:

        storage = MemoryStorage(voters=[1])
        node = RawNode(Config(id=1, storage=storage))
        node.campaign()
        node.propose([b"hello"])
        ready = node.ready()
        storage.append(ready.entries)
        storage.set_hard_state(ready.hard_state)
        node.advance(ready)
        assert ready.committed[-1].data == b"hello"
    """

    __slots__ = ("_raft", "_hard_state", "_pending")

    def __init__(self, config: Config) -> None:
        self._raft = Raft(config)
        self._hard_state = config.storage.initial_state()[0]
        self._pending: Ready | None = None

    # Inputs.

    def tick(self) -> None:
        """Advances the time by one tick."""
        step.tick(self._raft)

    def campaign(self) -> None:
        """Starts an election now, as if the election timeout had passed. Does nothing on a leader or learner."""
        step.hup(self._raft)

    def step(self, message: Message) -> None:
        """Handles a message from another member.

        A forwarded proposal that cannot be accepted is dropped silently; its sender times out.

        Raises:
            StepRejected: No correct member would send this message.
        """
        try:
            step.step(self._raft, message)
        except ProposalDropped:
            pass

    def propose(self, datas: Sequence[bytes]) -> None:
        """Proposes entries, all or none. A follower forwards them to its leader.

        They are not committed yet, and may still be lost with the leader.

        Args:
            datas: The data of each entry, in order.

        Raises:
            ProposalDropped: There is no leader, a leadership transfer is in progress, or too much data is uncommitted.
            ValueError: An entry is empty. Empty entries are reserved for new leaders.
        """
        if not all(datas):
            raise ValueError("a proposal must not be empty")
        raft = self._raft
        if not datas:
            return
        if raft.role is Role.LEADER:
            leader_role.propose(raft, datas)
        elif raft.leader != NO_MEMBER:
            # The leader assigns term and index. The message has no term either, because a proposal is valid in any term.
            entries = build_entries(0, 0, datas)
            raft.outbox.append(Message(MessageType.PROP, raft.leader, raft.id, entries=entries))
        else:
            raise ProposalDropped(f"no leader at term {raft.term}")

    def propose_conf_change(self, data: bytes) -> None:
        """Proposes a configuration change, as an entry of type CONF_CHANGE.

        If the proposal is forwarded, the leader may drop it silently.

        Args:
            data: The change in the caller's own encoding. When it is applied, call `apply_conf_change`.

        Raises:
            ProposalDropped: Another change is in progress, or `propose` would raise this error.
        """
        raft = self._raft
        if raft.role is Role.LEADER:
            leader_role.propose_conf_change(raft, data)
        elif raft.leader != NO_MEMBER:
            entries = build_entries(0, 0, [data], EntryType.CONF_CHANGE)
            raft.outbox.append(Message(MessageType.PROP, raft.leader, raft.id, entries=entries))
        else:
            raise ProposalDropped(f"no leader at term {raft.term}")

    def apply_conf_change(self, conf_state: ConfState) -> None:
        """Activates the configuration of an applied CONF_CHANGE entry.

        Every member must call this at the same index of the log.
        """
        apply_conf_state(self._raft, conf_state)

    def read_index(self, context: bytes) -> bool:
        """Requests the index at which a batch of reads is linearizable (ReadIndex).

        Args:
            context: Identifies the batch. `Ready.read_states` will contain it with the index.

        Returns:
            False if no leader is known, and nothing was requested. After True the response may still be lost.
        """
        raft = self._raft
        if raft.role is Role.LEADER:
            begin_read(raft, raft.id, context)
        elif raft.leader != NO_MEMBER:
            raft.outbox.append(Message(MessageType.READ_INDEX, raft.leader, raft.id, raft.term, context=context))
        else:
            return False
        return True

    def transfer_leader(self, id: int) -> None:
        """Requests a leadership transfer, which may fail.

        Args:
            id: The voter that should become the leader.

        Raises:
            ValueError: That member is not a voter.
        """
        raft = self._raft
        if id not in raft.tracker.voters:
            raise ValueError(f"member {id} is not a voter")
        if raft.role is Role.LEADER:
            leader_role.transfer_leader(raft, id)
        elif raft.leader != NO_MEMBER:
            raft.outbox.append(Message(MessageType.TRANSFER_LEADER, raft.leader, raft.id, index=id))

    def report_unreachable(self, id: int) -> None:
        """Reports that the last messages to member `id` could not be delivered."""
        if self._raft.role is Role.LEADER:
            leader_role.report_unreachable(self._raft, id)

    def report_reachable(self, id: int) -> None:
        """Reports that messages to member `id` can be delivered again."""
        if self._raft.role is Role.LEADER:
            leader_role.report_reachable(self._raft, id)

    def report_snapshot(self, id: int, ok: bool) -> None:
        """Reports the result of sending a snapshot.

        Args:
            id: The recipient.
            ok: Whether the snapshot was delivered.
        """
        if self._raft.role is Role.LEADER:
            leader_role.report_snapshot(self._raft, id, ok)

    def report_room(self, room_bytes: int | None) -> None:
        """Reports that this member drops the leader's entries or snapshots for lack of disk space, or no longer does so.

        Responses to heartbeats tell the leader, which then sends no committed entries, and a snapshot only when its caller
        uses `send_snapshot`.

        Args:
            room_bytes: The size of the largest snapshot that this member accepts, or None if it has room again.
        """
        self._raft.room_bytes = room_bytes

    def send_snapshot(self, id: int) -> None:
        """Sends the storage's snapshot to a member that lacks disk space, if the snapshot fits and is newer than its log.

        Args:
            id: A member whose progress has `room_bytes`.

        Raises:
            SnapshotUnavailable: The storage has no snapshot.
        """
        if self._raft.role is Role.LEADER:
            replication.send_snapshot(self._raft, id)

    # Outputs.

    def has_ready(self) -> bool:
        """Returns whether `ready` has any output. It is cheap, and False between `ready` and `advance`."""
        raft = self._raft
        if self._pending is not None:
            return False
        unstable = raft.log.unstable
        return bool(
            raft.outbox
            or unstable.entries
            or raft.append_due
            or raft.heartbeat_due
            or (raft.log.committed > raft.log.applied and not raft.log.is_applying_paused)
            or raft.read_states
            or unstable.snapshot is not None
            or self._hard_state != (raft.term, raft.vote, raft.log.committed)
        )

    def ready(self) -> Ready:
        """Returns the output of the turn. Call `advance` after handling it.

        Raises:
            RuntimeError: The previous Ready was not advanced.
        """
        if self._pending is not None:
            raise RuntimeError("the previous Ready has not been advanced")
        raft = self._raft
        # Inputs only mark appends and heartbeats as due, so that all inputs of a turn share these messages.
        if raft.append_due or raft.heartbeat_due:
            replication.flush(raft)
        log = raft.log
        unstable = log.unstable
        hard_state: HardState | None = None
        before = self._hard_state
        must_sync = bool(unstable.entries) or unstable.snapshot is not None
        if before != (raft.term, raft.vote, log.committed):
            hard_state = raft.hard_state()
            # Term and vote: a member that forgot them could vote twice in one term.
            must_sync = must_sync or hard_state[:2] != before[:2]
        messages, raft.outbox = raft.outbox, []
        read_states, raft.read_states = raft.read_states, []
        committed = log.next_committed(raft.config.max_committed_size_bytes)
        must_sync = must_sync or any(entry[2] for entry in committed)  # type CONF_CHANGE
        # The entries are copied, because inputs before `advance` may append to the list.
        ready = Ready(hard_state, unstable.entries[:], unstable.snapshot, messages, committed, read_states, must_sync)
        self._pending = ready
        return ready

    def advance(self, ready: Ready) -> None:
        """Reports that a Ready is persisted, its messages are sent, and its committed entries are being applied.

        Raises:
            ValueError: It is not the Ready that was returned last.
        """
        if ready is not self._pending:
            raise ValueError("only the most recent Ready can be advanced")
        self._pending = None
        raft = self._raft
        log = raft.log
        if ready.hard_state is not None:
            self._hard_state = ready.hard_state
        if ready.entries:
            last = ready.entries[-1]
            # The term is needed, because a new leader may have replaced these entries while they were being written.
            log.unstable.stable_to(last.index, last.term)
        if ready.snapshot is not None:
            log.unstable.stable_snapshot_to(ready.snapshot.index)
            log.applied = max(log.applied, ready.snapshot.index)
        committed = ready.committed
        if committed:
            log.applied = max(log.applied, committed[-1].index)
            if raft.uncommitted_bytes:
                # Entries of earlier terms were never counted, so the difference can be negative.
                raft.uncommitted_bytes = max(0, raft.uncommitted_bytes - payload_size(committed))

    def report_applied(self, index: int, *, is_paused: bool) -> None:
        """Reports the progress of a state machine that needs several turns for the committed entries of one Ready.

        A caller that applies them right after `advance` does not need this. While applying is paused, Readies have no committed
        entries, and the member does not campaign if a configuration change is among the entries that it has not applied.

        Args:
            index: The last entry that is applied completely.
            is_paused: Whether entries of that Ready are left.
        """
        log = self._raft.log
        assert index <= log.committed
        log.applied = index
        log.is_applying_paused = is_paused

    # State.

    @property
    def conf_state(self) -> ConfState:
        """The members of the group, according to the entries applied here."""
        return self._raft.tracker.conf_state

    @property
    def id(self) -> int:
        """The ID of this member."""
        return self._raft.id

    @property
    def role(self) -> Role:
        """The current role of this member."""
        return self._raft.role

    @property
    def leader(self) -> int:
        """The ID of this term's leader, or 0 if none is known."""
        return self._raft.leader

    @property
    def transferee(self) -> int:
        """The ID of the member to which this leader is transferring its leadership, or 0."""
        return self._raft.transferee

    @property
    def term(self) -> int:
        """The current term."""
        return self._raft.term

    @property
    def commit(self) -> int:
        """The commit index."""
        return self._raft.log.committed

    @property
    def applied(self) -> int:
        """The last committed index that was returned in a Ready that has been advanced."""
        return self._raft.log.applied

    @property
    def last_index(self) -> int:
        """The index of the last entry, which may not be persisted yet."""
        return self._raft.log.last_index()

    def find_new_entries(self, append: Message) -> Sequence[Entry]:
        """Returns the entries that `step` would add to the log for a message of the type APP. Changes nothing."""
        log = self._raft.log
        is_outdated = append.term < self._raft.term or append.index < log.committed
        if is_outdated or not log.match_term(append.index, append.log_term):
            return ()
        return append.entries[log.find_conflict(append.entries) :]

    def committed_after(self, index: int) -> list[Entry]:
        """Returns the committed entries after `index`, which must be at least `applied`. No snapshot may be pending."""
        log = self._raft.log
        return log.slice(index + 1, log.committed + 1, sys.maxsize)

    def status(self) -> Status:
        """Returns the state of this member and, on the leader, the progress of all members."""
        raft = self._raft
        progress: dict[int, ProgressStatus] = {}
        if raft.role is Role.LEADER:
            for id, p in raft.tracker.progress.items():
                # The member may have got past the compacted entries with a snapshot of an earlier leader.
                awaits_snapshot = p.awaits_snapshot and p.next < raft.log.first_index() and p.room_bytes is None
                progress[id] = ProgressStatus(
                    p.match,
                    p.next,
                    p.state,
                    p.recent_active,
                    p.is_paused,
                    p.silent_ticks,
                    awaits_snapshot,
                    p.sent_snapshot,
                    p.room_bytes,
                )
        return Status(
            raft.id,
            raft.role,
            raft.term,
            raft.vote,
            raft.leader,
            raft.log.committed,
            raft.log.applied,
            raft.log.last_index(),
            raft.tracker.voters,
            progress,
        )

    def check_invariants(self) -> None:
        """Raises AssertionError if an invariant is broken. For tests."""
        self._raft.check_invariants()
