"""One simulated host: runs a member with its disk and clock.

    UP ──stop, crash──▶ DOWN ──start──▶ UP        only the disk survives, and unsynced data may be lost
    UP ──pause──▶ PAUSED ──time over──▶ UP        the process does not run; messages to it are queued

It drives the member like kvcluster/server: it takes a Ready, appends it to the WAL, syncs, sends the messages and advances.
A crash happens between two of these steps. While a slow disk syncs, the member still processes messages and ticks.
After a restart the state machine is rebuilt from the snapshot on the disk and by replaying the log.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from enum import Enum, IntEnum, auto

from kvcluster.errors import EtcdError
from kvcluster.member import (
    LeaseResponse,
    Member,
    MemberConfig,
    MemberRecord,
    MembershipChange,
    PeerMessage,
    membership,
)
from kvcluster.raft import Entry, EntryType, Message, MessageType, Ready, Role
from kvcluster.server.disk_policy import DiskPolicy
from kvcluster.wal import DiskStorage
from kvcluster.watch import Subscription
from tests.simulation.disk import Disk
from tests.simulation.history import ChangeHistory, EventSequence, Violation, decode_changes

ALL_KEYS = b"\0"
"""The key and range_end that select all keys."""

SEGMENT_BYTES = 128 << 10
"""Small, so that a run removes segments, and a restart replays most of its log from the disk."""
RESERVE_BYTES = 64 << 10
"""A 16th of the real reserve, so that a disk of 1 MiB behaves like a real one of 16 MiB."""
POLL_STEPS = 20
"""The interval at which a member looks after its disk: one second, as in kvcluster/server."""
MAX_TURNS = 10_000
"""The maximum number of Readies and background steps per member and simulation step. More indicate a livelock."""


class CrashPoint(IntEnum):
    """The point in the Ready cycle at which a member crashes. Only data that was synced before is sure to survive."""

    BEFORE_PERSIST = 0
    BEFORE_SYNC = 1
    BEFORE_SEND = 2
    BEFORE_APPLY = 3


class Wait(Enum):
    """A state in which a member has begun something, and waits for its end. Most are short, so a random fault rarely hits one."""

    ELECTION = auto()
    FIRST_COMMIT = auto()
    MEMBERSHIP_CHANGE = auto()
    SNAPSHOT = auto()
    REPLAY = auto()
    LARGE_WRITE = auto()


class _Crash(Exception):
    """Raised when the member reaches its crash point."""


class SimulatedHost:
    """A simulated host. The simulation calls `step` once per step, and `receive` for each arriving message."""

    def __init__(
        self,
        config: MemberConfig,
        disk: Disk,
        history: ChangeHistory,
        send: Callable[[Sequence[PeerMessage]], None],
        observe_committed: Callable[[int, list[Entry]], None],
    ) -> None:
        self.config = config
        self.id = config.id
        self.disk = disk
        self.member: Member | None = None
        self.steps_per_tick = 2
        self.due_ticks = 0
        """The ticks by which the clock has jumped. All of them are delivered in the next step."""
        self.paused_until = 0
        self.decode_steps = 0
        """The steps for which a received snapshot occupies the member's background work."""
        self._decoded_at = 0
        self.on_snapshot_rejected: Callable[[int, int, int], object] = lambda term, id, index: None
        """Called with the term, this host's ID and the index of each snapshot for which the disk has no room."""
        self.crash_point: CrashPoint | None = None
        self.sequence: EventSequence | None = None
        self._history = history
        self._send = send
        self._observe_committed = observe_committed
        self._inbox: list[PeerMessage] = []
        self._subscription: Subscription | None = None
        self._resubscribe_from: int | None = None
        self._unsynced: Ready | None = None
        self._synced_at = 0
        self._policy: DiskPolicy | None = None
        self._reclaim_index = 0
        """The index that the snapshot of the current reclaim must reach, or 0 if there is no reclaim."""
        self.storage = self._open_log(must_exist=False)

    def _open_log(self, *, must_exist: bool = True) -> DiskStorage:
        voters = () if self.config.joins_cluster_id else [record.id for record in self.config.members]
        return DiskStorage(
            self.disk,
            voters,
            snapshot_entries=self.config.snapshot_entries,
            segment_bytes=SEGMENT_BYTES,
            reserve_bytes=RESERVE_BYTES,
            must_exist=must_exist,
        )

    def start(self) -> None:
        """Creates a new member from the data on disk, with a watcher of all keys. It stays down while the disk is full."""
        with suppress(OSError):
            self.storage = self._open_log()
            self.config = replace(self.config, incarnation=self.config.incarnation + 1)
            self.member = Member(self.config, self.storage)
            if self.disk.size_bytes is not None:
                self._policy = DiskPolicy(self.storage, self.member)
                self._policy.observe(is_saving=False)
            self.sequence = EventSequence(self._history, f"member {self.id}")
            self._subscribe(2)

    def stop(self) -> None:
        """Cuts the power, perhaps during a write. Pending calls get no response."""
        if self.member is not None:
            self.disk.is_broken = True
            with suppress(OSError):
                self.storage.sync()
            self.disk.is_broken = False
            self.disk.lose_power()
        self.member = None
        self.sequence = None
        self._subscription = self._resubscribe_from = None
        self._unsynced = None
        self._decoded_at = self._reclaim_index = 0
        self._inbox.clear()
        self.crash_point = None

    @property
    def is_up(self) -> bool:
        """Whether the host is on; its process may be paused."""
        return self.member is not None

    def is_running(self, now: int) -> bool:
        return self.member is not None and now >= self.paused_until

    def find_waits(self, now: int) -> list[Wait]:
        """Returns what the member waits for at present."""
        member, storage = self.member, self.storage
        if member is None:
            return []
        uncommitted: list[Entry] = []
        if storage.first_index() <= member.commit_index + 1 <= storage.last_index():
            uncommitted = storage.entries(member.commit_index + 1, storage.last_index() + 1, 1 << 20)
        conditions = {
            Wait.ELECTION: member.role in (Role.PRE_CANDIDATE, Role.CANDIDATE),
            Wait.FIRST_COMMIT: member.is_leader and any(not entry.data for entry in uncommitted),
            Wait.MEMBERSHIP_CHANGE: any(entry.type == EntryType.CONF_CHANGE for entry in uncommitted),
            Wait.SNAPSHOT: self._decoded_at > 0 and now <= self._decoded_at + 1,
            Wait.REPLAY: member.is_replaying,
            Wait.LARGE_WRITE: member.is_write_paused,
        }
        return [wait for wait, is_waiting in conditions.items() if is_waiting]

    def receive(self, message: PeerMessage) -> None:
        """Queues a message for the next step. It is lost if the host is down."""
        if self.member is not None:
            self._inbox.append(message)

    def step(self, now: int) -> None:
        """Runs one step: delivers ticks and messages, then handles the member's Readies."""
        if not self.is_running(now) or self.member is None:
            return
        self.due_ticks += now % self.steps_per_tick == 0
        while self.due_ticks:
            self.due_ticks -= 1
            self.member.tick()
        inbox, self._inbox = self._inbox, []
        for message in inbox:
            if isinstance(message, Message) and message.snapshot is not None:
                self._decoded_at = now + self.decode_steps
            self.member.receive(message)
            if (
                isinstance(message, Message)
                and message.snapshot is not None
                and "snapshot" in self.member.disk_room.problem
            ):
                self.on_snapshot_rejected(message.term, self.id, message.snapshot.index)
        try:
            self._process_readies(self.member, now)
        except _Crash:
            self.stop()

    def _process_readies(self, member: Member, now: int) -> None:
        for _ in range(MAX_TURNS):
            if self._unsynced is None:
                if not member.has_ready():
                    break
                self._persist(member.ready(), now)
            if now < self._synced_at or not self._sync():
                break
            self._finish(member)
        else:
            raise Violation(f"member {self.id} is in a livelock")
        if self._resubscribe_from is not None:
            self._subscribe(self._resubscribe_from)
        if member.is_write_paused:
            if now % 2:  # so that ticks, messages and crashes fall into the pause
                member.background()
        elif now >= self._decoded_at and all(member.background() for _ in range(MAX_TURNS)):
            raise Violation(f"member {self.id} does not finish its background work")
        if now % 3 == 0:  # the log grows while a snapshot is being written
            with suppress(OSError):
                self.storage.save_snapshot()
        if self._policy is not None:
            self._manage_space(self._policy, member, now)

    def _manage_space(self, policy: DiskPolicy, member: Member, now: int) -> None:
        """Polls and reclaims the disk, like kvcluster/server/disk_space.py."""
        storage = self.storage
        is_saving = storage.has_unsaved_snapshot or storage.has_old_files
        policy.observe(is_saving=is_saving)
        if self._reclaim_index and member.applied_index >= self._reclaim_index and not is_saving:
            if storage.saved_index < self._reclaim_index:
                storage.request_snapshot(self._reclaim_index)
            self._reclaim_index = 0
        if not self._reclaim_index and not storage.wants_snapshot and policy.is_reclaim_due(is_saving=is_saving):
            with suppress(OSError):
                self._reclaim_index = storage.start_segment()
            if storage.has_failed:
                raise _Crash
        if now % POLL_STEPS == 0 or policy.wants_poll:
            storage.measure_space()
            if policy.can_restore_reserve:
                storage.try_reserve()
            policy.on_polled(is_saving=is_saving)

    def _persist(self, ready: Ready, now: int) -> None:
        """Persists a Ready, and sends a leader's new entries to its followers in parallel (Raft thesis, 10.2.1)."""
        self._crash_if_at(CrashPoint.BEFORE_PERSIST)
        if ready.snapshot is not None:
            self.storage.apply_snapshot(ready.snapshot)
        self.storage.append(ready.entries)
        if ready.hard_state is not None:
            self.storage.set_hard_state(ready.hard_state)
        self._unsynced = ready
        if ready.must_sync:
            self._synced_at = now + self.disk.sync_steps + (0 if ready.snapshot is None else self.disk.snapshot_steps)
            early = [message for message in ready.messages if _may_precede_sync(message, ready)]
            ready.messages = [message for message in ready.messages if not _may_precede_sync(message, ready)]
            self._send(early)
        self._crash_if_at(CrashPoint.BEFORE_SYNC)

    def _sync(self) -> bool:
        """Makes the Ready durable if it must be. Returns False while the disk is full."""
        assert self._unsynced is not None
        if self._unsynced.must_sync:
            try:
                self.storage.sync()
            except OSError as error:
                if error.errno == errno.ENOSPC:
                    return False
                raise _Crash from error
        return True

    def _finish(self, member: Member) -> None:
        ready, self._unsynced = self._unsynced, None
        assert ready is not None
        self._crash_if_at(CrashPoint.BEFORE_SEND)
        self._send(ready.messages)
        self._crash_if_at(CrashPoint.BEFORE_APPLY)
        self._observe_committed(self.id, ready.committed)
        member.advance(ready)

    def _crash_if_at(self, point: CrashPoint) -> None:
        if self.crash_point is point:
            raise _Crash

    # ---- the hub's EventReceiver, which is never full ----

    def _subscribe(self, start_revision: int) -> None:
        assert self.member is not None and self.sequence is not None
        self._resubscribe_from = None
        self.sequence.begin(start_revision - 1)
        self._subscription = self.member.hub.subscribe(ALL_KEYS, ALL_KEYS, start_revision, receiver=self)

    def has_room(self, subscription: Subscription) -> bool:
        return True

    def deliver(self, subscription: Subscription, revision: int, events: bytes | tuple[bytes, ...], count: int) -> bool:
        """Decodes the events as a client would, and checks them. Raises Violation."""
        changes = decode_changes(events)
        assert sum(map(len, changes.values())) == count and max(changes) <= revision
        assert self.sequence is not None
        self.sequence.add(changes)
        return True

    def compacted(self, subscription: Subscription, compact_revision: int) -> None:
        """Handles a compacted start revision: the next step watches again from the oldest available revision."""
        self._resubscribe_from = compact_revision


def _may_precede_sync(message: PeerMessage, ready: Ready) -> bool:
    """Whether a message may be sent before the sync: a lease message, or an append that commits no unsynced entry."""
    return not isinstance(message, Message) or (
        message.type is MessageType.APP and bool(ready.entries) and message.commit < ready.entries[0].index
    )


def build_record(id: int) -> MemberRecord:
    return MemberRecord(id, f"member {id}", (f"http://member{id}:2380",), (f"http://member{id}:2379",))


def change_members(leader: Member, id: int, *, size: int, is_learner: bool, is_up: Callable[[int], bool]) -> None:
    """Promotes member `id` if it is a learner, removes it if there are more than `size` members, or adds a member.

    A new member starts as a learner if `is_learner` is set. Nothing happens where etcd rejects the change.
    """
    known = leader.membership
    names = {record.id: record.name for record in leader.members() if record.name}

    def promote(response: LeaseResponse | EtcdError) -> None:
        is_in_sync = isinstance(response, LeaseResponse) and response.ttl_s == 1
        with suppress(EtcdError):
            _propose(leader, membership.promote(known, names, id, is_in_sync))

    if id in known.learners:
        leader.leader_requests.is_in_sync(id, promote)
        return
    with suppress(EtcdError):
        if len(known.members) <= size:
            new = build_record(max([*known.members, *known.removed]) + 1)
            _propose(leader, membership.add(known, names, new.id, new.peer_urls, is_learner, is_up))
        elif id != leader.id or len(known.voters) != 2:
            # If a leader removes itself from two voters, it may stop before its peer learns that it is the only voter.
            _propose(leader, membership.remove(known, names, id, leader.id, is_up, is_healthy=is_up))


def _propose(leader: Member, change: MembershipChange) -> None:
    leader.change_members(change, lambda applied: None)
