"""The state of one member of a Raft group, and its role changes. Upstream: raft.go.

The step functions work on this data; follower.py, candidate.py and leader.py contain what each role does with a message, and
step.py selects the role. The modules import each other only in this order:

    raft ◀─ replication ◀─ reads ◀─ leader ◀─┬─ candidate ◀─ step ◀─ rawnode
         ◀───────────────────────── follower ◀┘

    FOLLOWER ── election timeout ──▶ PRE_CANDIDATE ─── a quorum would vote ───▶ CANDIDATE ─── a quorum votes ───▶ LEADER
        ▲                                 │                                        │                              │
        └──── sees a leader or a higher term, loses a vote, or hears from no quorum (CheckQuorum) ─────────────────┘

Output is collected in `outbox` and `read_states` until the caller takes a Ready. The caller persists a Ready before sending it,
so a member may count its own vote and its own entries at once.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvcluster.raft.confstate import build_conf_state
from kvcluster.raft.log import RaftLog
from kvcluster.raft.prng import Prng
from kvcluster.raft.readonly import ReadOnly
from kvcluster.raft.storage import LogStorage
from kvcluster.raft.tracker import Tracker
from kvcluster.raft.types import NO_MEMBER, Entry, HardState, Message, MessageType, ReadState, Role, Snapshot, new_tuple


@dataclass(frozen=True, kw_only=True)
class Config:
    """The configuration of a `RawNode`. Times are in ticks, whose length the caller determines.

    Args:
        id: The member's ID, from 1 to 2**64-1.
        storage: The persisted log and state.
        election_ticks: The election timeout is drawn from [election_ticks, 2 * election_ticks).
        heartbeat_ticks: The interval between the leader's heartbeats.
        seed: Together with `id`, the only source of randomness.
        applied: The index up to which the state machine has applied entries, after a restart. None means the index of
            the storage's snapshot.
        pre_vote: Whether a member checks that it could win an election before it raises its term.
        check_quorum: Whether a leader steps down if it does not hear from a quorum.
        max_message_size_bytes: The limit of the data in one append message.
        max_inflight_messages: The limit of unacknowledged appends to one member in the state REPLICATE. Together with
            `max_message_size_bytes` it limits the data in flight.
        max_committed_size_bytes: The limit of committed data in one Ready. At least one entry is returned.
        max_uncommitted_size_bytes: The limit of a leader's uncommitted data, beyond which proposals are dropped. A
            single proposal is always accepted.
        max_pending_reads: The limit of read batches that wait for a new leader's first commit or for a heartbeat round.
            Further ones are dropped.
        snapshot_timeout_ticks: How long the leader waits for a snapshot to be acknowledged before it probes again.

    Raises:
        ValueError: A number is out of range.

    Example:

        from kvcluster.raft import Config, MemoryStorage

        config = Config(id=1, storage=MemoryStorage(), election_ticks=10, heartbeat_ticks=1)
    """

    id: int
    storage: LogStorage
    # The ratio of 10 to 1 is the one that etcd's raft suggests. With less, a few late heartbeats start an election.
    election_ticks: int = 10
    heartbeat_ticks: int = 1
    seed: int = 0
    applied: int | None = None
    pre_vote: bool = True
    check_quorum: bool = True
    # etcd's maxSizePerMsg. Further entries go into the next message.
    max_message_size_bytes: int = 1 << 20
    # As in the example of etcd's raft; etcd uses 512. A full window pauses replication to that member.
    max_inflight_messages: int = 256
    # It bounds the memory and the duration of one Ready, for example during the replay after a restart.
    max_committed_size_bytes: int = 64 << 20
    # One full window to a follower: 256 messages of 1 MiB. More could only wait in the leader's memory.
    max_uncommitted_size_bytes: int = 256 << 20
    # It bounds the memory of a leader without a quorum. Callers batch their reads, so few are pending otherwise.
    max_pending_reads: int = 4096
    # Ten election timeouts. The snapshot is sent again only if the member rejects the probe that follows.
    snapshot_timeout_ticks: int = 100

    def __post_init__(self) -> None:
        if not NO_MEMBER < self.id < 1 << 64:
            raise ValueError(f"id must be from 1 to 2**64-1, not {self.id}")
        if self.heartbeat_ticks < 1:
            raise ValueError(f"heartbeat_ticks must be at least 1, not {self.heartbeat_ticks}")
        if self.election_ticks <= self.heartbeat_ticks:
            raise ValueError(f"election_ticks ({self.election_ticks}) must exceed heartbeat_ticks")
        for name in (
            "max_message_size_bytes",
            "max_inflight_messages",
            "max_committed_size_bytes",
            "max_uncommitted_size_bytes",
            "max_pending_reads",
            "snapshot_timeout_ticks",
        ):
            if getattr(self, name) < 1:
                raise ValueError(f"{name} must be at least 1, not {getattr(self, name)}")


class Raft:
    """One member's consensus state. Created by RawNode; only the step functions and ticks of this package change it."""

    __slots__ = (
        "config",
        "id",
        "term",
        "vote",
        "leader",
        "role",
        "log",
        "tracker",
        "outbox",
        "read_states",
        "read_only",
        "pending_reads",
        "transferee",
        "uncommitted_bytes",
        "append_due",
        "heartbeat_due",
        "pending_conf_index",
        "election_elapsed",
        "heartbeat_elapsed",
        "election_timeout_ticks",
        "prng",
        "room_bytes",
    )

    def __init__(self, config: Config) -> None:
        """Starts as a follower with the state of the storage. Raises ValueError if that is inconsistent."""
        hard_state, conf_state = config.storage.initial_state()
        if conf_state.voters:
            build_conf_state(conf_state.voters, conf_state.learners)
        self.config = config
        self.id = config.id
        self.term = hard_state.term
        self.vote = hard_state.vote
        self.log = _open_log(config, hard_state)
        self.tracker = Tracker(conf_state, config.max_inflight_messages)
        self.outbox: list[Message] = []
        self.read_states: list[ReadState] = []
        self.room_bytes: int | None = None  # see RawNode.report_room
        self.prng = Prng(config.seed * 0x10001 + config.id)
        self.become_follower(self.term, NO_MEMBER)

    # Role changes. become_leader is in leader.py, because a new leader sends messages at once.

    def become_follower(self, term: int, leader: int) -> None:
        self.reset(term)
        self.role = Role.FOLLOWER
        self.leader = leader

    def become_pre_candidate(self) -> None:
        """Starts the pre-vote phase, without raising the term. The hard state does not change."""
        self.role = Role.PRE_CANDIDATE
        self.tracker.votes.clear()
        self.leader = NO_MEMBER
        self.election_elapsed = 0
        self.randomize_election_timeout()

    def become_candidate(self) -> None:
        self.reset(self.term + 1)
        self.role = Role.CANDIDATE
        self.vote = self.id

    def reset(self, term: int) -> None:
        """Resets everything for a new role. The vote is kept within a term, because it must be given only once."""
        if term != self.term:
            self.term = term
            self.vote = NO_MEMBER
        self.leader = NO_MEMBER
        self.transferee = NO_MEMBER
        self.election_elapsed = 0
        self.heartbeat_elapsed = 0
        self.randomize_election_timeout()
        self.tracker.reset(self.id, self.log.last_index())
        self.read_only = ReadOnly()
        self.pending_reads: list[tuple[int, bytes]] = []
        self.uncommitted_bytes = 0
        self.pending_conf_index = 0
        self.append_due = False
        self.heartbeat_due = False

    def randomize_election_timeout(self) -> None:
        ticks = self.config.election_ticks
        self.election_timeout_ticks = ticks + self.prng.below(ticks)

    # Output.

    def send(
        self,
        type: MessageType,
        to: int,
        *,
        term: int | None = None,
        log_term: int = 0,
        index: int = 0,
        entries: list[Entry] | tuple[()] = (),
        commit: int = 0,
        reject: bool = False,
        reject_hint: int = 0,
        context: bytes = b"",
        snapshot: Snapshot | None = None,
    ) -> None:
        """Adds a message to the outbox; `term` is the member's own by default."""
        term = self.term if term is None else term
        fields = (type, to, self.id, term, log_term, index, entries, commit, reject, reject_hint, context, snapshot)
        self.outbox.append(new_tuple(Message, fields))

    # State.

    @property
    def is_voter(self) -> bool:
        """Whether this member is a voter in its current configuration, and so may campaign."""
        return self.id in self.tracker.voters

    def hard_state(self) -> HardState:
        return HardState(self.term, self.vote, self.log.committed)

    def committed_in_term(self) -> bool:
        """Returns whether an entry of the current term is committed.

        Only then is a leader's commit index up to date (Raft thesis 6.4).
        """
        return self.log.match_term(self.log.committed, self.term)

    def check_invariants(self) -> None:
        self.log.check_invariants()
        self.tracker.check_invariants()
        assert self.role is not Role.LEADER or self.leader == self.id
        assert self.role is not Role.CANDIDATE or self.vote == self.id


def _open_log(config: Config, hard_state: HardState) -> RaftLog:
    """Opens the log at start, with the commit and applied index of the last run."""
    storage = config.storage
    log = RaftLog(storage)
    snapshot_index = storage.snapshot().index
    if hard_state.commit > log.last_index():
        raise ValueError(f"the log ends at {log.last_index()}, but {hard_state.commit} was committed: entries are lost")
    log.committed = max(log.committed, hard_state.commit, snapshot_index)
    applied = snapshot_index if config.applied is None else config.applied
    if not log.applied <= applied <= log.committed:
        raise ValueError(f"applied {applied} is not in [{log.applied}, {log.committed}]")
    log.applied = applied
    return log
