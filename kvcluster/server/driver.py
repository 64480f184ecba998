"""The Ready loop: persists entries, sends peer messages and flushes connections.

    inputs (requests, messages, ticks) ──wake──▶ turn: ready → storage → peers → advance, until nothing is left
                                                       → flush: every connection with output writes once
                                                       → background work, within a budget

    running ──stop──▶ stopped        all pending requests fail with "server stopped"
       └────a turn raises, or fail()──▶ stopped, and `failed` has the error

Everything runs in one event loop without blocking. Call `wake` after giving the member input: it schedules one turn, however
often it is called. Connections with output call `mark_dirty`.

With a log on disk, a Ready that must be durable waits for the disk. Inputs that arrive meanwhile are collected in the next Ready,
so all requests that arrive during one fsync share the next fsync (group commit). If the disk is fast, the event loop
itself syncs small Readies.

    ready → storage → a leader's entries to the peers ──fsync on another thread──▶ the other messages → advance

If a turn raises, that is a bug or a log that cannot be applied. The member's state may be inconsistent, so it is stopped. If only
the response to a client raises, that request fails, and the exception is logged.

Upstream: server/etcdserver/raft.go.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from kvcluster.errors import EtcdError, KvClusterError, LostDataError, StoppedError
from kvcluster.member import Member, PeerMessage
from kvcluster.peer import PeerTransport
from kvcluster.raft import LogStorage, MemoryStorage, Message, MessageType, Ready, payload_size
from kvcluster.server.event_log import EventLog
from kvcluster.server.lease_clock import LeaseClock
from kvcluster.server.start_gate import StartGate
from kvcluster.support.concurrency.failed_checks import report_bug
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.concurrency.turn_budget import TurnBudget
from kvcluster.support.process.free_memory import MemoryTrimmer
from kvcluster.support.timing.unpatched import monotonic

if TYPE_CHECKING:
    from kvcluster.rpc import RpcServices
    from kvcluster.server.disk_space import DiskSpace
    from kvcluster.server.disk_writer import DiskWriter

log = logging.getLogger(__name__)

MAX_READIES = 64
"""Limit on Readies per turn; the rest waits for the next turn, so that sockets are served in between.

A request needs only a few, so the limit matters only for long chains, such as revocations.
"""
TURN_FRAMES = 2000
"""Limit on the frames and messages that all connections together handle in a turn: some tens of milliseconds of work."""
TURN_WATCH_REQUESTS = 1000
"""Limit on the requests of all watch streams in a turn. They wait apart, so that no other request waits behind them."""
STALLED_TICKS = 3
"""A leader that has not ticked for this long must confirm that it still leads before it renews a lease (etcd: isActive).

It must also do so for two election timeouts afterward. The renewals that arrived during a freeze may be read after the
first tick, and before the first message of a successor.
"""
SMALL_BYTES = 64 << 10
"""Maximum size of new log entries that are synced in the event loop if the disk is fast.

Larger writes take longer than the syncs by which the disk was judged, so they go to a thread.
"""
LEADER_TRANSFER_S = 0.5
"""How long a stopping leader waits for the leadership transfer. After Ctrl-C, the process has two seconds to exit."""


def log_bug(error: Exception) -> None:
    """Reports an unexpected error that ended only one request."""
    report_bug("request to the store", error)


class Flushable(Protocol):
    """A connection: `flush` writes its output, `abort` closes it at once."""

    def flush(self) -> None: ...

    def abort(self) -> None: ...


class Driver:
    """Runs one member, with a tick every `tick_s` seconds. The `on_tick` callbacks run after each tick."""

    def __init__(
        self, member: Member, storage: LogStorage, peers: PeerTransport | None = None, *, tick_s: float = 0.1
    ) -> None:
        self.member = member
        member.on_bug = log_bug
        self.tasks = Tasks(on_failure=self.fail, expected=(StoppedError,))
        """The tasks without which the member must not go on. Whoever stops the driver stops them."""
        member.leader_requests.is_stalled = self._is_stalled
        self.on_tick: list[Callable[[], object]] = []
        self.on_auth_disabled: list[Callable[[], object]] = []
        """Callbacks that run when authentication has been disabled, before any response is written."""
        self._has_auth = member.auth.is_enabled
        self.gate = StartGate()
        """Holds the clients of the ports. Embedded clients pass: they have deadlines, and may read without a quorum."""
        self.storage = storage
        self.peers = peers
        self.unauthenticated_services: RpcServices | None = None
        """The services that clients in this process share. The first client creates them."""
        self.build_unauthenticated_services: Callable[[], RpcServices] | None = None
        """Creates those services with the server's settings. With None, they have the default settings."""
        self.events = EventLog(member, storage.last_index())
        self.slow_apply_s = math.inf
        """A batch of entries that takes longer than this to apply is logged."""
        self.leader_changes = 0
        self.health_successes = self.health_failures = 0
        """The number of successful and failed /health checks."""
        self.tick_s = tick_s
        self.loop = asyncio.get_running_loop()
        self.input_budget = TurnBudget(TURN_FRAMES, self.loop.call_soon)
        self.watch_budget = TurnBudget(TURN_WATCH_REQUESTS, self.loop.call_soon)
        self.lease_clock = LeaseClock(self.loop.time, member.config.tick_ms)
        """The time of leases. A test cluster replaces it before `start`."""
        member.lessor.since_tick_us = lambda: self.lease_clock.since_tick_us()  # noqa: PLW0108 - it may be replaced
        self.failed: asyncio.Future[None] = self.loop.create_future()
        """Future with the error that stopped the member. A `stop` without an error cancels it."""
        self.disk: DiskWriter | None = None
        self._disk_space: DiskSpace | None = None
        if not isinstance(storage, MemoryStorage):
            self._open_disk()
        self._is_syncing = False
        """Whether a Ready is being written to the disk. The member returns no other Ready before `advance`."""
        self._durable: Ready | None = None
        """The Ready that has become durable, until the next turn finishes it."""
        self._replay_index = member.commit_index
        """The entries up to this index were committed before the start."""
        self._known_leader = self._known_term = 0
        self._is_scheduled = False
        self.is_paused = False
        """Whether the member is paused. Only `pause` and `resume` change it."""
        self._trimmer = MemoryTrimmer()
        self._held: list[PeerMessage] = []
        """Messages that have arrived since the member was paused."""
        self._is_running = False
        self._is_stopped = False
        self._next_tick = 0.0
        self._stalled_until_tick = 0
        self._timer: asyncio.TimerHandle | None = None
        self._dirty: list[Flushable] = []
        self._changed: list[asyncio.Future[None]] = []

    def _open_disk(self) -> None:
        from kvcluster.server.disk_space import DiskSpace  # noqa: PLC0415 - a member in memory needs no WAL
        from kvcluster.server.disk_writer import DiskWriter  # noqa: PLC0415 - likewise
        from kvcluster.wal import DiskStorage  # noqa: PLC0415 - likewise

        if isinstance(self.storage, DiskStorage):
            self.disk = DiskWriter(self.storage, self.member, self.fail)
            self._disk_space = DiskSpace(self.storage, self.member, self.disk, self.until, self.wake, self.fail)
            self.member.disk.defragment = self._disk_space.defragment

    async def close_disk(self) -> None:
        """Returns when the member's files are no longer used. Call it after `stop`."""
        if self._disk_space is not None:
            await self._disk_space.stop()
        if self.disk is not None:
            await self.disk.stop()

    @property
    def is_running(self) -> bool:
        return self._is_running

    def start(self) -> None:
        """Starts the ticks."""
        self._is_running = True
        self._next_tick = self.loop.time() + self.tick_s
        self._timer = self.loop.call_at(self._next_tick, self._tick)
        self.wake()

    async def transfer_leadership(self, is_up: Callable[[int], bool]) -> None:
        """Hands the leadership over before a stop, so that no election timeout is needed. Takes at most LEADER_TRANSFER_S.

        `is_up` says whether the member with an ID is connected. Does nothing on a follower.
        """
        member = self.member
        with suppress(TimeoutError, StoppedError):
            async with asyncio.timeout(LEADER_TRANSFER_S):
                while successor := member.leadership.find_successor(is_up):
                    member.leadership.move(successor, lambda error: None)
                    self.wake()
                    await self.until(lambda id=successor: not (member.is_leader and is_up(id)))  # type: ignore[misc]

    def stop(self, error: EtcdError | None = None) -> None:
        """Fails all pending requests with `error` (default: server stopped) and stops. Idempotent."""
        self._is_running = False
        self._is_stopped = True
        if self._timer is not None:
            self._timer.cancel()
        self.member.stop(error)
        # The errors of the pending requests are written now, because the caller may close the connections next.
        self._flush()
        changed, self._changed = self._changed, []
        for future in changed:
            if not future.done():
                future.set_exception(error or StoppedError())
        self.failed.cancel()

    def fail(self, error: Exception) -> None:
        """Stops the member because of an error, which `failed` then raises."""
        # Before `stop`, which would cancel the future.
        if not self.failed.done():
            self.failed.set_exception(error)
        self.stop()

    def fail_soon(self, error: Exception) -> None:
        """Calls `fail` after the current turn, because the member may be in the middle of applying an entry."""
        self.loop.call_soon(self.fail, error)

    def pause(self) -> None:
        """Freezes the member until `resume`: it handles no ticks and no messages, and sends no responses."""
        self._is_scheduled = True  # so that `wake` schedules no turn
        self.is_paused = True
        if self._timer is not None:
            self._timer.cancel()

    def resume(self) -> None:
        """Continues, with the messages that have arrived since `pause`. Does nothing if the member is not paused."""
        if not self.is_paused:
            return
        held, self._held = self._held, []
        self.is_paused = self._is_scheduled = False
        self._record_stall()
        self.start()
        for message in held:
            self.deliver(message)

    async def wait_resumed(self) -> None:
        """Waits while the member is paused and not stopped. Output that no turn flushes, as of HTTP/1.1, waits here."""
        if self.is_paused:
            with suppress(StoppedError):
                await self.until(lambda: not self.is_paused)

    async def wait_for_storage(self) -> None:
        """Waits while the member's storage is stalled by a fault. Raises StoppedError."""
        await self.until(lambda: not self.member.is_storage_stalled)

    def wake(self) -> None:
        """Schedules a turn, because the member has input."""
        if not self._is_scheduled:
            self._is_scheduled = True
            self.loop.call_soon(self._turn)

    def offload(self, work: Callable[[], Any], then: Callable[[Callable[[], Any]], object]) -> None:
        """Implements rpc's Offload: calls work() on a thread, then calls then(result) in the event loop.

        result() returns the value of work(), or raises its exception. A turn is scheduled afterward.
        """

        def done(future: asyncio.Future[Any]) -> None:
            if self._is_running:
                then(future.result)
                self.wake()

        self.loop.run_in_executor(None, work).add_done_callback(done)

    def mark_dirty(self, connection: Flushable) -> None:
        """Schedules a flush of the connection's output at the end of the turn."""
        self._dirty.append(connection)
        if not self._is_scheduled:
            self._is_scheduled = True
            self.loop.call_soon(self._turn)

    def deliver(self, message: PeerMessage) -> None:
        """Passes a message from a peer to this member."""
        if self.is_paused:
            self._held.append(message)
        elif self._is_running:
            try:
                self.member.receive(message)
            except LostDataError as error:
                self.fail(error)
            self.wake()

    def unreachable(self, member_id: int) -> None:
        if self._is_running:
            self.member.report_unreachable(member_id)

    def reachable(self, member_id: int) -> None:
        if self._is_running:
            self.member.report_reachable(member_id)
            self.wake()

    async def until(self, condition: Callable[[], bool]) -> None:
        """Returns when `condition()` is true after a turn. Raises StoppedError. Limit the time with asyncio.timeout."""
        while not condition():
            if self._is_stopped:
                raise StoppedError
            changed: asyncio.Future[None] = self.loop.create_future()
            self._changed.append(changed)
            await changed

    def _is_stalled(self) -> bool:
        return self.is_paused or self.member.now_tick < self._stalled_until_tick or self._has_missed_ticks()

    def _has_missed_ticks(self) -> bool:
        last_tick_s = self._next_tick - self.tick_s
        return self.loop.time() > last_tick_s + STALLED_TICKS * self.tick_s

    def _record_stall(self) -> None:
        """Remembers missed ticks. Call it before the next tick is scheduled, which would hide them."""
        if self._has_missed_ticks():
            # By then, a leader without a quorum has stepped down.
            self._stalled_until_tick = self.member.now_tick + 2 * self.member.config.election_ticks

    def _tick(self) -> None:
        self._record_stall()
        now = self.loop.time()
        self._next_tick = max(self._next_tick + self.tick_s, now)  # ticks that the event loop has missed are skipped
        self._timer = self.loop.call_at(self._next_tick, self._tick)
        self.member.tick(self.lease_clock.take_ticks())
        self.events.on_tick()
        for on_tick in self.on_tick:
            on_tick()
        # A tick comes at a random moment. A turn that it scheduled would also serve the requests that arrive before that turn,
        # earlier than their own turn would. Tasks would then run in another order in each run.
        if not self._is_scheduled:
            self._turn()

    def _turn(self) -> None:
        # A turn may have been scheduled before the pause. `resume` schedules another.
        if self.is_paused:
            return
        if not self._is_running:
            self._is_scheduled = False
            self._flush()
            return
        self._is_scheduled = True  # `mark_dirty` needs no other turn, because the flush below writes the output
        try:
            self._drive()
            if self._has_auth != self.member.auth.is_enabled:
                self._observe_auth()
            # Cleared before the flush: a connection that drains resumes its watchers, and they need another turn.
            self._is_scheduled = False
            self._flush()
            self._do_background()
        except Exception as error:
            self._is_scheduled = False
            log.error("member %x is stopping after a fatal error: %s", self.member.id, error)
            if not isinstance(error, OSError | KvClusterError):
                report_bug(f"member {self.member.name}", error)
            self.fail(error)
            return
        if self._changed:
            changed, self._changed = self._changed, []
            for future in changed:
                if not future.done():
                    future.set_result(None)

    def _observe_auth(self) -> None:
        self._has_auth = self.member.auth.is_enabled
        if not self._has_auth:
            for callback in self.on_auth_disabled:
                callback()

    def _drive(self) -> None:
        """Handles the member's Readies, in the order that member.py requires."""
        member = self.member
        storage = self.storage
        disk = self.disk
        # The Ready that waited for the disk comes first, because the member returns no other before its `advance`.
        if self._durable is not None:
            ready, self._durable = self._durable, None
            self._is_syncing = False
            self._finish(ready)
        rounds = 0
        while not self._is_syncing and rounds < MAX_READIES and member.has_ready():
            ready = member.ready()
            # The replay after a restart is not interrupted, because clients would see revisions of the past.
            is_replay = bool(ready.committed) and member.applied_index < self._replay_index
            if not is_replay:
                rounds += 1
            # The entries follow the snapshot, and the commit index in the hard state may refer to both.
            if ready.snapshot is not None:
                self.events.on_snapshot_received(ready.snapshot)
                storage.apply_snapshot(ready.snapshot)
            if ready.entries:
                storage.append(ready.entries)
            if ready.hard_state is not None:
                storage.set_hard_state(ready.hard_state)
            if disk is not None and ready.must_sync:
                # Before the sync, so that the followers write to their disks at the same time.
                self._send_early(ready)
                is_small = ready.snapshot is None and payload_size(ready.entries) <= SMALL_BYTES
                if not is_small or not disk.try_sync():
                    self._is_syncing = True
                    disk.sync(partial(self._on_synced, ready))
                    break
            self._finish(ready)

    def _do_background(self) -> None:
        """Runs background work after the turn's responses are written."""
        member = self.member
        if self._disk_space is not None:
            self._disk_space.observe()
        # A Ready may be left after MAX_READIES. During a sync it has to wait, and `_on_synced` starts the next turn.
        if member.background() or (not self._is_syncing and member.has_ready()):
            self.wake()
        self._trimmer.observe(member.store.size_bytes)
        if member.leader != self._known_leader or member.term != self._known_term:
            if member.leader not in (0, self._known_leader):
                self.leader_changes += 1
            self._known_leader, self._known_term = member.leader, member.term
            self.events.observe_election()
        if self.disk is not None:
            self.disk.save_snapshot()

    def _finish(self, ready: Ready) -> None:
        # Sent before applying, so that the peers do not wait for this member's state machine.
        if ready.messages and self.peers is not None:
            self.peers.send(ready.messages)
        if not ready.committed:
            self.member.advance(ready)
            return
        started_s = monotonic()
        self.member.advance(ready)
        if self.member.applied_index < self._replay_index:  # nor does a large write interrupt the replay
            self.member.finish_applying()
        if (duration_s := monotonic() - started_s) > self.slow_apply_s:
            self.events.on_slow_apply(len(ready.committed), duration_s)

    def _send_early(self, ready: Ready) -> None:
        """Sends the leader's entries before they are durable here (Raft thesis 10.2.1).

        Lease renewals, which are never written, are sent too. Messages that would also commit the entries have to wait:
        a single voter commits its entries itself, and a learner would apply what may still be lost.
        """
        if self.peers is None or not ready.entries:
            return
        early: list[PeerMessage] = []
        late: list[Message] = []
        for message in ready.messages:
            if not isinstance(message, Message) or (
                message.type is MessageType.APP and message.commit < ready.entries[0].index
            ):
                early.append(message)
            else:
                late.append(message)
        if early:
            self.peers.send(early)
            ready.messages = late

    def _on_synced(self, ready: Ready) -> None:
        self._durable = ready
        # Not `wake`, which would delay the responses by an iteration of the event loop. But a turn besides a scheduled
        # one would schedule its own successor. During long background work, each sync would then add a step to every iteration.
        if not self._is_scheduled:
            self._turn()

    def _flush(self) -> None:
        # A flush may mark its connection again. That output belongs to the next turn.
        dirty, self._dirty = self._dirty, []
        for connection in dirty:
            try:
                connection.flush()
            except Exception as error:
                log_bug(error)
                connection.abort()
