"""One member of the cluster, without I/O: Raft, the replicated state, leases and watches. Upstream: EtcdServer.

Given requests, messages and ticks, it returns what to persist and send. It does no I/O and reads no clock: the same inputs in
the same order give the same outputs. Its driver (server/driver.py, embedded.py or the simulator) runs this after each batch
of inputs:

    while member.has_ready():
        ready = member.ready()
        storage: apply_snapshot, append, set_hard_state        # before anything is sent or applied
        send(ready.messages)                                   # may be lost
        member.advance(ready)                                  # applies committed entries and calls their `done`
    while member.background(): pass                            # large requests, unsynced watchers, compaction; in steps

Results are passed to `done` callbacks, each called exactly once: from `advance` or `background` (applied), `tick` (timed out)
or `stop`, or at once (rejected; on the leader also lease requests). So code that retries a request in `done` must use a loop,
not recursion. A `done` callback may propose, read and subscribe.

A `done` that raises has a bug, which must not affect other requests. `on_bug` gets the exception, and the `done` is called once
more, with an InternalError, so that its client gets a response. By default `on_bug` raises the exception again, for tests. If
applying an entry raises, the member must be stopped, because its state may differ from that of its peers.

A request fails after `request_timeout_ticks`, or a read after twice as many at most. A write that has timed out may still be
applied later. The ticks during which the member applies a large write (apply_loop.py) do not count.

A member does not hide a failover from its clients. It loses, delays and rejects the requests that etcd does (decision 0057).
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from kvcluster import pb
from kvcluster.apply import (
    NOSPACE,
    Applied,
    Applier,
    MembershipChange,
    RaftAttributes,
    State,
    encode_change,
    encode_identity,
    ops,
)
from kvcluster.apply.outcomes import Outcomes
from kvcluster.auth import SYSTEM, AuthInfo
from kvcluster.errors import (
    AuthOldRevisionError,
    CorruptSnapshotError,
    DeadlineExceededError,
    EtcdError,
    InternalError,
    LeaderChangedError,
    LostDataError,
    ProposalDroppedError,
    RequestTimeoutError,
    RequestTooLargeError,
    StoppedError,
    TooManyRequestsError,
)
from kvcluster.lease import Lessor
from kvcluster.member.apply_loop import ApplyLoop, PendingRevocations
from kvcluster.member.config import MemberConfig, MemberRecord
from kvcluster.member.disk_queue import DiskQueue, HeldWrite
from kvcluster.member.disk_room import DiskRoom
from kvcluster.member.disk_status import DiskStatus
from kvcluster.member.header import HeaderCache
from kvcluster.member.incoming_snapshot import IncomingSnapshot
from kvcluster.member.leader_requests import LeaderRequests
from kvcluster.member.leadership import Leadership
from kvcluster.member.lease_revoker import LeaseRevoker
from kvcluster.member.log_compactor import LogCompactor
from kvcluster.member.peer_messages import LeaseRequest, LeaseResponse, PeerMessage
from kvcluster.member.proposals import Done, Proposals, check_proposals
from kvcluster.member.reads import Done as ReadDone
from kvcluster.member.reads import Reads
from kvcluster.member.snapshot import load_state
from kvcluster.member.snapshot_offers import SnapshotOffers
from kvcluster.member.snapshot_receiver import SnapshotReceiver
from kvcluster.member.startup import Startup
from kvcluster.member.timeout_causes import TimeoutCauses
from kvcluster.mvcc import Store
from kvcluster.raft import (
    COMMIT_ONLY,
    NO_MEMBER,
    Config,
    ConfState,
    Entry,
    LogLost,
    LogStorage,
    Message,
    MessageType,
    ProposalDropped,
    RawNode,
    Ready,
    Role,
    StepRejected,
    chunks_of,
    payload_size,
)
from kvcluster.watch import MAX_HOLD_S, CatchUpLimits, WatchHub

MAX_FORWARDED: Final = 1_000
"""Limit on cached decoded forwarded requests. Beyond it the cache is cleared; requests are then decoded when applied.

With MAX_KEPT_BYTES (proposals.py), it bounds the cached entries to about 4 MB, even if they are never committed.
"""

MAX_QUEUED_FORWARD_BYTES: Final = 16 << 20
"""Limit on the forwarded proposals that wait for a leader. Further ones are lost, and their requests time out.

etcd keeps 4,096 proposals for each peer. This is room for as many proposals of 4 KiB.
"""

TICK_ADVANCE_WINDOW_MS: Final = 5000
"""For how long after a restart the connections to its peers can make a member campaign early (etcd: ConnReadTimeout)."""

_LARGE_OPS: Final = (ops.PUT, ops.TXN)
"""The operations whose entries contain values."""


def _raise(error: Exception) -> None:
    raise error


class Member:
    """One cluster member, driven by requests, messages and ticks.

    The driver persists entries in `storage`; the member itself only takes snapshots and compacts the log.
    """

    def __init__(self, config: MemberConfig, storage: LogStorage) -> None:
        """Restores the member from the storage.

        Raises:
            CorruptSnapshotError: The stored snapshot cannot be decoded.
            SnapshotUnavailable: Entries are missing at the start of the log.
            ValueError: The configuration or the storage is invalid.
        """
        self.config = config
        self.id = config.id
        self.cluster_id = config.cluster_id
        self.name = config.record.name
        self.store = Store(config.step_records)
        self.lessor = Lessor(ticks_per_second=1000 / config.tick_ms, min_ttl_s=config.min_lease_ttl_s)
        hold_ticks = max(MAX_HOLD_S * 1000 // config.tick_ms, 1)
        watch_limits = CatchUpLimits(
            max_round_events=8 * config.step_records, hold_ticks=hold_ticks, turn_cost=config.turn_cost
        )
        self.hub = WatchHub(self.store, limits=watch_limits)
        self.applier = Applier(State(self.store, self.lessor, self.hub))
        self.auth = self.applier.state.auth
        self.membership = self.applier.state.membership
        # A member that joins gets the membership from the log or a snapshot, like the rest of the state.
        if not config.joins_cluster_id:
            self.membership.members = {record.id: RaftAttributes(record.peer_urls) for record in config.members}
        self.on_membership: list[Callable[[], object]] = []
        """Callbacks that run when members are added, removed or changed."""
        self.deferred_calls: list[Callable[[], object]] = []
        """Callbacks that the next `background` runs once. Each does one step of its work, and may add itself again."""
        self.on_bug: Callable[[Exception], object] = _raise
        """Handler for exceptions of `done` callbacks and deferred calls."""
        self.on_unreadable_snapshot: Callable[[Exception], object] = _raise
        """Handler for a leader's snapshot that is corrupt, or has the format of another version."""
        self.disk = DiskStatus()
        self.now_tick = 0
        self._timeout_tick = 0
        """The clock of request timeouts. It stands still during a large write, which delays requests without failing them."""
        self._storage = storage
        snapshot = storage.snapshot()
        if snapshot.index:
            load_state(self.applier.state, chunks_of(snapshot.data))
        self.applied_index, self.applied_term = snapshot.index, snapshot.term
        self._startup = Startup(storage.last_index())
        self._snapshot_receiver = SnapshotReceiver(self.store)
        self._node = RawNode(
            Config(
                id=config.id,
                storage=storage,
                election_ticks=config.election_ticks,
                heartbeat_ticks=config.heartbeat_ticks,
                max_message_size_bytes=config.max_append_bytes,
                seed=config.seed + config.incarnation,
            )
        )
        self._proposals = Proposals(config.id, config.incarnation)
        self._forwards: list[Message] = []
        """The proposals that peers have forwarded. Like this member's own, they wait for the next Ready with a leader."""
        self._forward_bytes = 0
        self._timeout_causes = TimeoutCauses(config)
        self.disk_queue = DiskQueue(self._proposals)
        self.disk_room = DiskRoom(self.applier.state, config.election_ticks)
        self._apply_loop = ApplyLoop(self.applier, self._proposals, config.turn_cost)
        self.is_write_paused = False
        """Whether a large write is applied in part. `background` continues it. Read only."""
        self.is_storage_stalled = False
        """Whether the member is between `stall_storage` and `resume_storage`. Read only."""
        self._reads = Reads(config.incarnation)
        self._header = HeaderCache(self.cluster_id, self.id)
        self.header = self._header.encode
        """The function header(revision), which encodes field 1 of a response: cluster, member, revision and term."""
        self.leader = NO_MEMBER
        """The leader's id, 0 if none is known. Read only, like `term`."""
        self.term = 0
        self.leadership = Leadership(config, self._node, self.membership, self._respond)
        """Leadership transfer, and the followers' progress while this member leads."""
        self.log = LogCompactor(config, storage, self.applier.state, snapshot, self.leadership)
        self._snapshot_offers = SnapshotOffers(config, self._node, self.log, self.applier.state)
        self.leader_requests = LeaderRequests(
            config,
            self.lessor,
            self._timeout_causes.unreachable,
            self.leadership.is_in_sync,
            self._respond,
            self._when_applied,
            self.read_barrier,
        )
        """Requests that only the leader can serve: lease renewals, and whether a learner can be promoted."""
        self._revoker = self._new_revoker()
        self._known_leader = NO_MEMBER
        self._is_raising_alarm = False
        self._rejected_tick = -1
        self._change_tick = 0
        self._compaction_waiters: list[tuple[int, Done]] = []
        """Requests for a physical compaction, each with the revision that it waits for, in order."""
        self._stopped: EtcdError | None = None
        self.membership.on_change = self._apply_conf_change
        # No other member can be the leader, so waiting for an election timeout would only delay the start.
        if self.is_only_voter:
            self._node.campaign()
        self._mirror_raft()

    # ---- state ----

    @property
    def role(self) -> Role:
        return self._node.role

    @property
    def is_leader(self) -> bool:
        return self.leader == self.id

    @property
    def commit_index(self) -> int:
        return self._node.commit

    @property
    def is_replaying(self) -> bool:
        """Whether committed entries from before this start have yet to be applied."""
        return self.applied_index < self._startup.replay_end and self.applied_index < self.commit_index

    @property
    def is_published(self) -> bool:
        """Whether the cluster has this member's name and client URLs."""
        record = self.config.record
        return self.applier.state.attributes.get(self.id) == (record.name, record.client_urls)

    @property
    def disk_problem(self) -> str:
        """Why this member cannot write its log, or follow its leader, for reasons of its disk; "" if it can."""
        return self.disk.write_problem or self.room_problem

    @property
    def room_problem(self) -> str:
        """Why this member drops what its leader sends; "" if it has room."""
        if self.applied_index < self.commit_index:  # a snapshot or a delete that is not applied yet may make room
            return ""
        return self.disk_room.problem

    @property
    def pending_count(self) -> int:
        """Number of requests without a response."""
        return len(self._proposals.waiting) + len(self.disk_queue.held) + len(self._reads) + len(self.leader_requests)

    @property
    def expired_count(self) -> int:
        """Number of proposals that have timed out."""
        return self._proposals.expired_count

    def members(self) -> list[MemberRecord]:
        """Returns all members, sorted by id, with the names and client URLs that they have published."""
        published = self.applier.state.attributes
        records = []
        for id, member in sorted(self.membership.members.items()):
            name, client_urls = published.get(id, ("", ()))
            records.append(MemberRecord(id, name, member.peer_urls, client_urls, member.is_learner))
        return records

    def find_name(self, id: int) -> str:
        """Returns the name of a member, or "" if neither the cluster nor this member's flags have one for it."""
        if id == self.id:
            return self.name
        records = (*self.members(), *self.config.members)
        return next((record.name for record in records if record.id == id and record.name), "")

    @property
    def is_learner(self) -> bool:
        """Whether this member is a learner, or is not yet in its local copy of the membership. A removed one is not."""
        member = self.membership.members.get(self.id)
        if member is None:
            return not self.is_removed
        return member.is_learner

    @property
    def is_removed(self) -> bool:
        return self.id in self.membership.removed

    @property
    def is_only_voter(self) -> bool:
        """Whether this member is the only voter."""
        return self._node.conf_state.voters == (self.id,)

    # ---- requests ----

    def propose(
        self,
        op: int,
        payload: bytes,
        done: Done,
        parsed: Any = None,
        auth_info: AuthInfo | None = None,
        is_cancelled: Callable[[], bool] | None = None,
    ) -> None:
        """Proposes a change.

        Args:
            op: The operation code.
            payload: The client's request bytes.
            done: Callback for the result, even if the request is rejected at once (stopped, too large, too many).
            parsed: The decoded message, if available.
            auth_info: The user, if authentication is enabled.
            is_cancelled: Returns whether the client has given up. If it does so while the member has no leader, the
                change is never proposed.
        """
        if auth_info is not None and op == ops.LEASE_REVOKE:
            done = partial(self._on_revocation_applied, payload, done, parsed, auth_info)
        rejection: EtcdError | None = None
        if self._stopped is not None:
            rejection = self._stopped
        elif len(payload) > self.config.max_request_bytes and op != ops.MEMBER_ATTRIBUTES:  # a start needs that one
            rejection = RequestTooLargeError()
        elif len(self._proposals.waiting) + len(self.disk_queue.held) >= self.config.max_pending_requests:
            rejection = TooManyRequestsError()
        if rejection is not None:
            done(Applied(self.store.revision, b"", rejection))
        elif (auth_info or self.applier.state.alarms) and self.applier.find_early_error(op, payload, parsed, auth_info):
            # The entry would be rejected when it is applied. But it would let a stranger write to the disks of all members,
            # or use the space that a full member has left for deletes. The read barrier, which writes nothing, shows
            # whether authentication was disabled, the user was changed or the alarm was disarmed a moment ago.
            self.read_barrier(partial(self._reject_or_propose, op, payload, done, parsed, auth_info))
        elif self.disk_queue.room_bytes is not None and op in _LARGE_OPS and self.disk_queue.is_full_for(len(payload)):
            retry = partial(self.propose, op, payload, done, parsed, auth_info)
            deadline_tick = self._timeout_tick + self.config.request_timeout_ticks
            self.disk_queue.held.append(HeldWrite(len(payload), retry, done, deadline_tick))
        else:
            if auth_info is not None:
                # The entry carries the user, because permissions are checked when it is applied (decision 0006).
                op += ops.AUTHORIZED
                payload = encode_identity(auth_info) + payload
                parsed = None if parsed is None else (auth_info, parsed)
            deadline_tick = self._timeout_tick + self.config.request_timeout_ticks
            self._proposals.add(op, payload, done, parsed, deadline_tick, is_cancelled)

    def _on_revocation_applied(
        self, payload: bytes, done: Done, parsed: Any, auth_info: AuthInfo, applied: Applied
    ) -> None:
        """Proposes an administrator's revocation of a lease again, if only changes of other users and roles have outdated it.

        The first entry is not exempt, because a member that is behind may not know that the administrator's password has changed.
        Nor is the exemption decided when an entry is applied: members of all releases must decide alike, also in a replay.
        """
        exempt = self.auth.exempt_admin(auth_info)
        if isinstance(applied.error, AuthOldRevisionError) and exempt != auth_info:
            self.propose(ops.LEASE_REVOKE, payload, done, parsed, exempt)
        else:
            done(applied)

    def _reject_or_propose(
        self, op: int, payload: bytes, done: Done, parsed: Any, auth_info: AuthInfo | None, error: EtcdError | None
    ) -> None:
        """Decides on a write that had an early error, after a read barrier whose result is `error`."""
        error = error or self.applier.find_early_error(op, payload, parsed, auth_info)
        if error is None:
            self.propose(op, payload, done, parsed, auth_info)
        else:
            done(Applied(self.store.revision, b"", error))

    @property
    def has_no_space_alarm(self) -> bool:
        """Whether this member's own NOSPACE alarm is active."""
        return (NOSPACE, self.id) in self.applier.state.alarms

    def raise_no_space(self) -> None:
        """Activates this member's NOSPACE alarm, after which the whole cluster rejects writes until it is disarmed."""
        # One proposal at a time, because every rejected write calls this, and each entry would use disk space.
        if not self.has_no_space_alarm and not self._is_raising_alarm:
            self._is_raising_alarm = True
            self._propose_no_space(pb.AlarmRequest.ACTIVATE, self._on_alarm_raised)

    def _on_alarm_raised(self, applied: Applied) -> None:
        self._is_raising_alarm = False

    def disarm_no_space(self, done: Callable[[Applied], object]) -> None:
        """Disarms this member's NOSPACE alarm. The alarms of other members stay active."""
        self._propose_no_space(pb.AlarmRequest.DEACTIVATE, done)

    def _propose_no_space(self, action: int, done: Callable[[Applied], object]) -> None:
        request = pb.AlarmRequest(action=action, alarm=NOSPACE, memberID=self.id)
        self.propose(ops.ALARM, request.SerializeToString(), done, request)

    def read_barrier(self, done: ReadDone) -> None:
        """Calls done(None) when a read of `store` includes everything that was acknowledged before this call."""
        if self._stopped is not None:
            done(self._stopped)
        elif self._reads.waiting_count >= self.config.max_pending_requests:
            done(TooManyRequestsError())
        else:
            self._reads.add(done)

    def _when_applied(self, done: ReadDone) -> None:
        """Calls done(None) once this member has applied up to its current commit index, which may be at once."""
        if self.applied_index >= self.commit_index:
            done(None)
        else:
            self._reads.hold(self.commit_index, done, self._timeout_tick + self.config.request_timeout_ticks)

    def new_lease_id(self) -> int:
        """Returns an unused lease id, for clients that have not chosen one."""
        while True:
            id = self._proposals.new_id()
            if self.lessor.find(id) is None:
                return id

    def change_members(self, change: MembershipChange, done: Done) -> None:
        """Proposes a membership change (built by member/membership.py). The error may be MembershipConflictError."""
        if self._stopped is not None:
            done(Applied(self.store.revision, b"", self._stopped))
        else:
            deadline_tick = self._timeout_tick + self.config.request_timeout_ticks
            self._proposals.add_change(ops.MEMBERSHIP, encode_change(change), done, change, deadline_tick)

    def _apply_conf_change(self) -> None:
        """Applies a committed membership change to Raft."""
        membership = self.membership
        # Raft accepts the next change now, so it need not wait for the retry interval.
        self._change_tick = 0
        conf_state = ConfState(tuple(membership.voters), tuple(membership.learners))
        self._node.apply_conf_change(conf_state)
        self._storage.set_conf_state(conf_state)
        self._notify_membership()

    def _notify_membership(self) -> None:
        for notify in self.on_membership:
            notify()

    def when_compacted(self, done: Done) -> None:
        """Calls done when everything compacted so far has been freed (a physical compaction)."""
        if self._stopped is not None:
            done(Applied(self.store.revision, b"", self._stopped))
        else:
            self._compaction_waiters.append((self.store.compacted_revision, done))

    # ---- called by the driver ----

    def tick(self, lease_ticks: int = 1) -> None:
        """Advances the time by one tick, and the lease clock, which skips no missed ticks, by `lease_ticks`."""
        # First, because the driver has already taken these ticks out of the lessor's `since_tick_us`.
        self.lessor.tick(lease_ticks)
        # `ready` usually begins the batch. But there is no Ready while the disk hangs, and reads must still time out.
        self._reads.begin_batch(self._timeout_tick + self.config.request_timeout_ticks)
        self.now_tick += 1
        if not self.is_write_paused:
            self._timeout_tick += 1
        # Before Raft's tick, which may begin an election of a few milliseconds. etcd's renewals rarely notice those.
        self.leader_requests.tick(self.now_tick, self._timeout_tick)
        self._node.tick()
        self._mirror_raft()
        self.hub.tick()
        self._expire_requests()
        self._snapshot_receiver.tick(self.applied_index)
        self._snapshot_offers.tick(self.now_tick)
        self.leadership.complete_transfers(self.now_tick)
        if self.lessor.is_primary:
            self._revoker.tick(self.lessor, self.now_tick)
            self._revoke_expired()

    def _expire_requests(self) -> None:
        """Fails the writes and reads whose deadline has passed."""
        now_tick = self._timeout_tick
        start_tick = now_tick - self.config.request_timeout_ticks
        expired = self._proposals.expire(now_tick)
        expired += [(done, False) for done in self.disk_queue.expire(now_tick)]
        for done, was_proposed in expired:
            error = self._timeout_causes.build_error(start_tick, was_proposed, self._node.conf_state.voters)
            self._respond(done, Applied(self.store.revision, b"", error))
        for read_done in self._reads.expire(now_tick):
            self._respond(read_done, RequestTimeoutError())

    def advance_lease_clock(self, lease_ticks: int) -> None:
        """Advances only the lease clock, and revokes the leases that have expired."""
        self.lessor.tick(lease_ticks)
        if self.lessor.is_primary:
            self._revoker.find_expired(self.lessor)
            self._revoke_expired()

    def receive(self, message: PeerMessage) -> None:
        """Handles a message from another member.

        Raises ValueError for a message that no correct member sends, and LostDataError if the member must be stopped.
        """
        # The transport also reports a peer as unreachable if it drops a message for a full buffer, and never takes that back.
        if self._timeout_causes.unreachable:
            self._timeout_causes.on_reachable(message.sender, self._timeout_tick)
        if isinstance(message, LeaseRequest):
            self.leader_requests.on_request(message)
        elif isinstance(message, LeaseResponse):
            self.leader_requests.on_response(message)
        elif message.snapshot is not None:
            # Raft gets the message only when `background` has decoded the snapshot. In one piece, that would stall the
            # member. An outdated snapshot is never loaded, so it goes to Raft at once.
            if self._admit_snapshot(message) and not self._snapshot_receiver.on_message(message, self.commit_index):
                self._step(message)
        elif message.type is MessageType.PROP:
            # Checked before Raft appends them: a committed entry that cannot be applied would stop every member.
            decoded = check_proposals(message.entries)
            forwarded = self._apply_loop.forwarded
            if len(forwarded) > MAX_FORWARDED:
                forwarded.clear()
            forwarded.update(decoded)
            self._queue_forward(message)
        elif not self._snapshot_receiver.is_early(message):
            if self.disk_room.usage is None:
                self._step(message)
            else:
                self._step_within_room(message)

    def _queue_forward(self, message: Message) -> None:
        """Keeps a forwarded proposal for the next Ready with a leader.

        So a former leader that returns from a freeze or a partition passes it on to its successor, as in etcd. The write is
        then applied, although its client may have got a timeout long ago.
        """
        # Checked now, because an error in `ready` would stop the member.
        if message.term or message.to != self.id or message.sender in (self.id, NO_MEMBER):
            raise ValueError(f"a proposal from {message.sender:x} to {message.to:x} has a term or a wrong address")
        if self._forward_bytes < MAX_QUEUED_FORWARD_BYTES:
            self._forwards.append(message)
            self._forward_bytes += payload_size(message.entries)
        else:
            self._step_forwards()
            self._step(message)

    def _step_forwards(self) -> None:
        """Passes the forwarded proposals to Raft, if there is a leader."""
        if self.leader == NO_MEMBER:
            return
        forwards, self._forwards = self._forwards, []
        self._forward_bytes = 0
        for message in forwards:
            self._step(message)

    def _step_within_room(self, message: Message) -> None:
        """Passes a message to Raft, without entries for which the disk has no room (disk_room.py)."""
        room, node = self.disk_room, self._node
        if message.type is MessageType.HEARTBEAT:
            node.report_room(room.max_snapshot_bytes if self.room_problem and message.term == self.term else None)
        elif message.type is MessageType.APP and message.entries:
            # The rest of the message is valid in any case, and needs no response.
            without_entries = message._replace(entries=(), context=COMMIT_ONLY)
            entries = node.find_new_entries(message)
            if entries and message.term > self.term:
                self._step(without_entries)  # the new term comes first, because it resets the room
            if entries and not room.admit_entries(message, entries, node.last_index, self.now_tick):
                message = without_entries
        self._step(message)

    def _admit_snapshot(self, message: Message) -> bool:
        """Returns whether the disk has room for the snapshot of a message. If not, the snapshot is discarded."""
        snapshot = message.snapshot
        assert snapshot is not None
        is_outdated = snapshot.index <= self.commit_index  # then it is never written
        if is_outdated or self.disk_room.admit_snapshot(snapshot.size_bytes):
            return True
        if isinstance(snapshot.data, IncomingSnapshot):
            snapshot.data.discard()
        return False

    def _step(self, message: Message) -> None:
        try:
            self._node.step(message)
        except LogLost as lost:
            raise LostDataError(str(lost)) from None
        except StepRejected as rejected:
            raise ValueError(str(rejected)) from None
        self._mirror_raft()

    def campaign(self) -> None:
        """Starts an election at once, without waiting for the timeout.

        Only for the start of a new cluster; otherwise it disturbs the leader. Does nothing on the leader.
        """
        self._node.campaign()
        self._mirror_raft()

    def report_unreachable(self, id: int) -> None:
        """Records that messages to a member cannot be sent, for example because its process has died."""
        if id not in self._timeout_causes.unreachable:
            self._timeout_causes.on_unreachable(id)
            self.leader_requests.on_unreachable(id)
        self._node.report_unreachable(id)

    def report_reachable(self, id: int) -> None:
        """Records that a member is reachable again."""
        self._timeout_causes.on_reachable(id, self._timeout_tick)
        self._node.report_reachable(id)
        if self._startup.add_peer(id):
            self._advance_election_ticks()

    def _advance_election_ticks(self) -> None:
        """Skips most of the first election timeout after a restart (etcd's --initial-election-tick-advance).

        So when a lost quorum returns, a restarted member often wins, and the former leader's pending writes are lost.
        """
        is_restart = self.term > 0 and self.now_tick * self.config.tick_ms < TICK_ADVANCE_WINDOW_MS
        if is_restart and self.leader == NO_MEMBER:
            for _ in range(self.config.election_ticks - 2):  # two ticks remain for a leader's heartbeat
                self._node.tick()
            self._mirror_raft()

    def has_ready(self) -> bool:
        # These are the conditions of `ready`. A request that it would leave queued must not count, or the driver would
        # spin.
        proposals = self._proposals
        has_leader = self.leader != NO_MEMBER
        if has_leader:
            if self._forwards or (proposals.queued and self._rejected_tick != self.now_tick):
                return True
            if proposals.queued_changes and self.now_tick >= self._change_tick:
                return True
        if self.leader_requests.outbox or self._reads.has_work(self.now_tick, has_leader):
            return True
        return self._node.has_ready()

    def ready(self) -> Ready:
        """Returns what to persist and send. All queued requests are batched: one append, one ReadIndex."""
        self._observe_leader()
        node = self._node
        has_leader = self.leader != NO_MEMBER
        if has_leader:
            # A change of the membership comes first, so that the log begins with the founders.
            if self._proposals.queued_changes and self.now_tick >= self._change_tick:
                self._propose_change()
            if self._forwards:
                self._step_forwards()
            if self._proposals.queued:
                self._propose_queued()
        if self._reads.has_work(self.now_tick, has_leader):
            self._reads.begin_batch(self._timeout_tick + self.config.request_timeout_ticks)
            if node.read_index(self._reads.context):
                self._reads.on_sent(self.now_tick + self.config.read_retry_ticks)
        ready = node.ready()
        if self.leader_requests.outbox:
            ready.messages.extend(self.leader_requests.outbox)  # type: ignore[arg-type]  # drivers send them like raft's
            self.leader_requests.outbox.clear()
        return ready

    def _propose_queued(self) -> None:
        """Passes the queued writes to Raft. A follower forwards them, even if its leader is unreachable."""
        proposals = self._proposals
        while proposals.cancellable:  # a loop, because a callback may propose again
            for done in proposals.pop_cancelled():
                self._respond(done, Applied(self.store.revision, b"", DeadlineExceededError()))
        taken = proposals.pop_queued()
        try:
            self._node.propose(taken)
        except ProposalDropped:
            # The next attempt waits for an input or a tick. An immediate one would be a busy loop.
            self._rejected_tick = self.now_tick
            if self._node.transferee == NO_MEMBER:
                # The uncommitted log is too large. etcd has no such limit, so the writes wait.
                proposals.queued = taken
                return
            for data in taken:
                waiter = proposals.pop(data)
                assert waiter is not None
                self._respond(waiter[0], Applied(self.store.revision, b"", ProposalDroppedError()))

    def _propose_change(self) -> None:
        """Proposes the oldest membership change.

        A leader with another change in progress drops a forwarded one silently, so it is proposed again until it is
        applied. If two are accepted, only the first takes effect, because both are based on the same version.
        """
        change = self._proposals.oldest_change()
        if change is not None:
            try:
                self._node.propose_conf_change(change)
            except ProposalDropped:
                pass
            self._change_tick = self.now_tick + self.config.read_retry_ticks

    def advance(self, ready: Ready) -> None:
        """Applies the committed entries and completes their requests. Call it after persisting and sending `ready`."""
        self._node.advance(ready)
        self._mirror_raft()
        if ready.snapshot is not None:
            assert not self.is_write_paused
            # The snapshot comes first, because the committed entries follow it in the log.
            self._snapshot_receiver.load(self.applier.state, ready.snapshot)
            self.applied_index, self.applied_term = ready.snapshot.index, ready.snapshot.term
            self.log.on_restored(ready.snapshot)
            self.disk_room.on_applied(self.applied_index)
            self._notify_membership()
        for state in ready.read_states:
            self._reads.on_response(state.context, state.index)
        self._apply_and_respond(ready.committed)

    def finish_applying(self) -> None:
        """Applies the rest of a paused write, and of its batch, without a further pause."""
        if self.is_write_paused:
            self._apply_loop.budget = sys.maxsize
            self._apply_and_respond(self._apply_loop.unapplied)
            self._apply_loop.budget = 0

    def stall_storage(self) -> None:
        """Stops applying entries and all background work, for fault injection. Raft goes on, and requests time out."""
        self.finish_applying()  # etcd's defragmentation waits for the open transaction too
        self.is_storage_stalled = True
        self._node.report_applied(self.applied_index, is_paused=True)

    def resume_storage(self) -> None:
        """Ends `stall_storage`. The next Readies have the entries that were committed meanwhile."""
        self.is_storage_stalled = False
        self._node.report_applied(self.applied_index, is_paused=False)

    def _apply_and_respond(self, entries: list[Entry]) -> None:
        """Applies as many of the entries as the budget allows, and completes the requests that have waited for them."""
        dones, responses = self._apply(entries) if entries else ([], [])
        # After applying, because a leader takes over the leases only with an entry of its own term.
        self._observe_leadership()
        # The callbacks run after the whole batch, because they may read and subscribe: the store, the hub and
        # `applied_index` must agree by then.
        for done, applied in zip(dones, responses, strict=True):
            try:  # not `_respond`, which would cost a call for every request
                done(applied)
            except Exception as error:
                self._fail(done, applied, error)
        for read_done in self._reads.release(self.applied_index):
            try:
                read_done(None)
            except Exception as error:
                self._fail(read_done, None, error)
        if self.leadership.waiting:
            self.leadership.complete_transfers(self.now_tick)
        # Completed revocations have made room for the next ones, which need not wait for a tick.
        if self.lessor.is_primary:
            self._revoke_expired()

    def background(self) -> bool:
        """Does a bounded amount of background work, and returns whether there is more.

        The work is: a paused write, unsynced watchers, physical compaction, sending and receiving snapshots,
        dropping log entries, and `deferred_calls`.
        """
        if self.is_storage_stalled:
            return False
        # Every kind of work gets a step in each call, so that none can starve the others.
        # The write comes first, so that the work which waits for its end can begin before the next large write does.
        self._apply_loop.budget = self.config.turn_cost
        if self.is_write_paused:
            self._apply_and_respond(self._apply_loop.unapplied)
        if self.disk_queue.held:
            self._run(self.disk_queue.release)
        more_watchers = self.hub.catch_up()
        more_log = self.log.step(self.now_tick)
        # A snapshot waits for the committed entries, so that it never replaces the state in the middle of a large write.
        may_read = self._snapshot_receiver.is_receiving and self.applied_index == self.commit_index
        try:
            received = self._snapshot_receiver.step() if may_read else None
        except CorruptSnapshotError as error:  # this member stays behind until it gets another snapshot
            self.on_unreadable_snapshot(error)
            received = None
        # The room is checked again, because a snapshot that Raft has accepted cannot be dropped any more.
        if received is not None and self._admit_snapshot(received):
            self._step(received)
        # The last step gives Raft a message, which needs another turn too.
        is_reading = received is not None or (may_read and self._snapshot_receiver.has_work)
        if self.deferred_calls:
            # A call that adds itself again must wait for the next `background`, or the work would be unbounded.
            deferred_calls, self.deferred_calls = self.deferred_calls, []
            for call in deferred_calls:
                self._run(call)
        # Compaction comes last, because a read or a snapshot that has held it back may just have ended.
        more_compaction = self.store.compact_step(self.config.step_records)
        while self._compaction_waiters and self._compaction_waiters[0][0] <= self.store.freed_revision:
            _, done = self._compaction_waiters.pop(0)
            self._respond(done, Applied(self.store.revision))
        more_requests = self.is_write_paused or bool(self.deferred_calls)
        return more_requests or more_watchers or more_compaction or more_log or is_reading

    def stop(self, error: EtcdError | None = None) -> None:
        """Fails all pending and future requests with `error` (default: server stopped)."""
        # Set first, so that a callback which retries its request is rejected instead of queued forever.
        self._stopped = error or StoppedError()
        waiters = [done for _, done in self._compaction_waiters]
        self._compaction_waiters = []
        if (paused_done := self._apply_loop.pop_paused_done()) is not None:
            waiters.append(paused_done)
        for done in self._proposals.pop_all() + self.disk_queue.pop_all() + waiters:
            self._respond(done, Applied(self.store.revision, b"", self._stopped))
        for read_done in self._reads.pop_all():
            self._respond(read_done, self._stopped)
        self.leadership.stop(self._stopped)
        self.leader_requests.stop(self._stopped)

    # ---- internals ----

    def _respond(self, done: Callable[[Any], object], result: Any) -> None:
        try:
            done(result)
        except Exception as error:
            self._fail(done, result, error)

    def _fail(self, done: Callable[[Any], object], result: Any, error: Exception) -> None:
        """Handles an exception that `done(result)` has raised."""
        self.on_bug(error)
        failure = InternalError(error)
        self._run(partial(done, Applied(self.store.revision, b"", failure) if isinstance(result, Applied) else failure))

    def _run(self, function: Callable[[], object]) -> None:
        try:
            function()
        except Exception as error:
            self.on_bug(error)

    def _mirror_raft(self) -> None:
        """Copies leader and term from raft, because every request reads them. Called after everything that may change them."""
        leader = self._node.leader
        if leader != self.leader:
            self.leader = leader
            self.leader_requests.set_leader(leader)
            self._timeout_causes.set_leader(leader, self._timeout_tick)
            self._rejected_tick = -1
        term = self._node.term
        if term != self.term:
            self.term = self._header.term = term
            self.disk_room.on_new_term()
        # Only the loss of leadership cannot wait for `advance`: a former leader must not renew or revoke leases.
        if self.lessor.is_primary:
            self._observe_leadership()

    def _observe_leader(self) -> None:
        """Handles a change of leader; called once per Ready."""
        leader = self.leader
        is_new = leader != self._known_leader
        self._known_leader = leader
        if leader == NO_MEMBER:
            return
        if is_new:
            # etcd begins to serve clients only when it has a leader, so its first leader fails no read.
            if self._startup.has_had_leader:
                for read_done in self._reads.pop_batch():
                    self._respond(read_done, LeaderChangedError())
            self._startup.has_had_leader = True
        if leader == self.id and self.config.founding_id and not self.membership.founding_id:
            self._found()
        self._publish()

    def _observe_leadership(self) -> None:
        """Starts or stops managing the expiry of leases. The leader starts once it has applied an entry of its own term.

        Before that it may not know of a lease that its predecessor granted, and would report it as missing. On losing leadership
        it stops at once, and withdraws revocations that are not proposed yet: they would be forwarded to its
        successor, which may have renewed those leases.
        """
        is_primary = self.leader == self.id and self.applied_term == self.term
        if is_primary == self.lessor.is_primary:
            return
        if is_primary:
            # Clients could not renew during the election, so their leases are extended by its timeout, as in etcd.
            self.lessor.promote(self.config.lease_extension_ticks)
            self._revoker = self._new_revoker()
        else:
            self.lessor.demote()
            self._proposals.withdraw(self._revoker.on_revoked)

    @property
    def outcomes(self) -> Outcomes | None:
        """The record for the report of a failed test; None in a server."""
        return self.applier.state.outcomes

    def record_outcomes(self, outcomes: Outcomes) -> None:
        """Records failed compares, empty ranges and the like from now on."""
        self.applier.state.outcomes = outcomes
        self.hub.on_compacted = outcomes.add_compacted_watch

    def _new_revoker(self) -> LeaseRevoker:
        config = self.config
        return LeaseRevoker(config.lease_check_ticks, config.max_lease_revokes, config.max_expired_leases)

    def _revoke_expired(self) -> None:
        revoker = self._revoker
        auth_info = SYSTEM if self.auth.is_enabled else None
        for id in revoker.pop_due(self.lessor):
            if self.outcomes is not None:
                self.outcomes.note_expiry(id)
            self.propose(
                ops.LEASE_REVOKE,
                pb.LeaseRevokeRequest(ID=id).SerializeToString(),
                revoker.on_revoked,
                auth_info=auth_info,
            )

    def _found(self) -> None:
        """Writes the founders and the founding ID into the log, once. Only the leader calls it."""
        # The founding may be among the entries that this member has yet to apply.
        if self._startup.is_founding or self.is_replaying:
            return
        self._startup.is_founding = True
        self.change_members(self.membership.as_founded(self.config.founding_id), self._on_founded)

    def _on_founded(self, applied: Applied) -> None:
        # After a failure, the next Ready proposes again, unless the entry of an earlier leader has come first.
        self._startup.is_founding = False

    def _publish(self) -> None:
        """Publishes this member's name and client URLs in the cluster, once."""
        if self._startup.is_publishing or self.is_published:
            return
        self._startup.is_publishing = True
        record = self.config.record
        payload = pb.Member(ID=self.id, name=record.name, clientURLs=record.client_urls).SerializeToString()
        self.propose(ops.MEMBER_ATTRIBUTES, payload, self._on_published)

    def _on_published(self, applied: Applied) -> None:
        # The result is not needed: if the proposal failed, `is_published` stays false, and the next Ready proposes again.
        self._startup.is_publishing = False

    def _apply(self, entries: list[Entry]) -> tuple[list[Done], list[Applied]]:
        """Applies entries up to the end or a pause. Returns the callbacks and results of those that this member proposed."""
        count, size_bytes, dones, responses = self._apply_loop.run(entries)
        is_paused = count < len(entries)
        if is_paused or self.is_write_paused:
            self._node.report_applied(entries[0].index + count - 1, is_paused=is_paused)
        if is_paused != self.is_write_paused:
            self.is_write_paused = self.log.is_write_paused = is_paused
            self.leader_requests.pending_revocations = PendingRevocations(self._node) if is_paused else None
        if not count:
            return dones, responses
        # Once for the batch, so that a watcher gets one delivery for all of its entries.
        self.hub.flush()
        self.applied_term, self.applied_index = entries[count - 1][:2]
        if self._startup.replay_end:
            self.applier.state.reset_counts()
            # Data that was compacted long ago must not count against the quota. A leader's snapshot may skip the replay.
            if entries[0].index <= self._startup.replay_end:
                self.store.finish_compaction()
            if self.applied_index >= self._startup.replay_end:
                self._startup.replay_end = 0
                self.auth.tokens.clear()  # tokens created by replayed entries may have expired long ago
        self.log.on_applied(self.applied_index, count, size_bytes)
        if self.disk_room.usage is not None:
            self.disk_room.on_applied(self.applied_index)
        return dones, responses

    def check_invariants(self) -> None:
        """Raises AssertionError if an invariant is broken. For tests: it scans the whole state."""
        assert (self.leader, self.term) == (self._node.leader, self._node.term)
        assert self.applied_index <= self.commit_index
        assert self.hub.revision == self.store.revision
        assert self.is_leader or not self.lessor.is_primary
        assert len(self._proposals.queued) <= len(self._proposals.waiting)
        self.store.check_invariants()
        self.lessor.check_invariants()
        if self.is_write_paused:
            return
        attached = {kv.key: kv.lease for kv in self.store.range(b"\0", b"\0").kvs if kv.lease}
        assert attached == {key: lease.id for lease in self.lessor.leases() for key in lease.keys}
