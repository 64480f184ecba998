"""The writers and the readers of one worker. They choose what to send; phases.py chooses when, and the driver sends it."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Sequence
from itertools import count, cycle, islice
from typing import cast

from kvcluster.bench.driver import Driver, Failure, Listed, PuttingDriver, Read, make_tasks
from kvcluster.bench.engine.events import CREATE, DELETE, PUT, UPDATE
from kvcluster.bench.engine.expiries import Lease
from kvcluster.bench.engine.history import AMBIGUOUS, REJECTED, WriteLog
from kvcluster.bench.engine.lists import ListLog
from kvcluster.bench.engine.phases import PhaseRunner
from kvcluster.bench.engine.roles import assign_roles
from kvcluster.bench.interruptions import Cause
from kvcluster.bench.model import Readers, Span, Writers
from kvcluster.bench.plan import WATCH_WORKLOADS, Plan
from kvcluster.bench.recorder import Recorder
from kvcluster.bench.workload import WorkerContext

MAX_CONFLICTS = 5
"""A write is retried after this many conflicts, and then fails. One conflict is usual for a key that an earlier run has left."""
MAX_WRITES = 10_000_000
"""The most writes of one worker, after which the run ends. The check needs about 600 bytes for each write and group."""

MARK_INTERVAL_NS = 1_000_000
"""The resolution of `Writer.marks`. A list that is stale by less than this may go unnoticed."""


def explain_excess_writes(plan: Plan) -> str | None:
    """Returns why a worker would exceed MAX_WRITES, or None.

    Only a rate and a duration count. A huge `put_total` is permitted, because it is a way to say "until I stop the run".
    """
    if plan.workload not in WATCH_WORKLOADS:
        return None
    model = plan.build_model()
    limit = f"a worker of the load tester can check at most {MAX_WRITES:,}"
    if (preloaded := model.preload_writes) > MAX_WRITES:
        return f"the data set needs {preloaded:,} writes, but {limit}; use fewer keys or a shorter history"
    for role in assign_roles(plan, model):
        if role.writers is None:
            continue
        writes = round(role.writers.rate * (plan.warm_up_s + plan.duration_s))
        if writes > MAX_WRITES:
            return (
                f"one worker would make {writes:,} writes, but {limit}; use a shorter run, a lower rate or more workers"
            )
    return None


class Writer(ABC):
    """Writes its keys, one after the other, and logs each write.

    Args:
        keys: The keys to write.
        turn: (i, n) for the i-th of the run's n writers. Its stamps are i modulo n, so no two writers have the same.

    Attributes:
        log: All writes so far. A write's ticket is its index.
        highest_revision: The highest revision that was acknowledged.
        marks: (time in ns, `highest_revision` at that time), by which a stale list is recognized.
        leases: (stamp, *Lease) for each put with a lease.
        is_preload: Whether the writer only prepares the test.
        checks_revisions: Whether each write is compared with its floor (durability.py). An API server may keep its kinds
            in several stores, whose revisions cannot be compared.
        on_success: If set, it is called with the highest ticket of writes that have succeeded.
    """

    def __init__(
        self,
        context: WorkerContext,
        recorder: Recorder,
        settings: Writers,
        keys: range,
        turn: tuple[int, int] = (0, 1),
        offset_s: float = 0.0,
    ) -> None:
        self.log = WriteLog([], [], [], [])
        self.highest_revision = 0
        self.marks: list[tuple[int, int]] = []
        self.leases: list[tuple[int, int, int]] = []
        self._tasks = make_tasks(context.interrupt)
        self.is_preload = False
        self.checks_revisions = False
        self._floors: list[int] = []
        """The floor of each write, by its ticket."""
        self.on_success: Callable[[int], object] | None = None
        self.runner = PhaseRunner(
            context, recorder, self._send, rate=settings.rate, clients=settings.clients, offset_s=offset_s
        )
        self._context = context
        self._settings = settings
        self._keys = keys
        self._remainder, self._modulus = turn
        self._last_stamp = 0

    async def connect(self, driver: Driver, preload: WriteLog) -> None:
        """Opens the connections. `preload` has the writes that have happened before the test."""
        self._last_stamp = max(preload.stamps, default=0)

    async def close(self) -> None:
        await self._tasks.stop()

    @abstractmethod
    def _send(self, due_times_ns: range) -> None: ...

    def _append_to_log(self, verb: int, keys: Sequence[int], due_times_ns: range) -> tuple[range, range]:
        """Logs new writes, and returns their tickets and their stamps. A stamp is within nanoseconds of the due time."""
        first = max(due_times_ns.start, self._last_stamp + 1)
        first += (self._remainder - first) % self._modulus
        step = max(due_times_ns.step - due_times_ns.step % self._modulus, self._modulus)
        stamps = range(first, first + len(keys) * step, step)
        self._last_stamp = stamps[-1]
        log = self.log
        tickets = range(len(log.keys), len(log.keys) + len(keys))
        log.revisions.extend([AMBIGUOUS] * len(keys))
        log.keys.extend(keys)
        log.verbs.extend([verb] * len(keys))
        log.stamps.extend(stamps)
        self._floors.extend([self._context.durability.floor] * len(keys))
        if tickets.stop > MAX_WRITES:
            self._context.interrupt(
                f"a worker of the load tester made {MAX_WRITES:,} writes, the most that it can check", Cause.WRITE_LIMIT
            )
        return tickets, stamps

    def _on_success(self, tickets: Sequence[int], revisions: Sequence[int]) -> None:
        logged, stamps, floors = self.log.revisions, self.log.stamps, self._floors
        for ticket, revision in zip(tickets, revisions, strict=True):
            logged[ticket] = revision
            # A loss needs no failed member: a proxy keeps our connections while the store behind it restarts.
            is_suspect = revision < floors[ticket] and self.checks_revisions
            if is_suspect and (loss := self._context.durability.check(revision, floors[ticket])):
                self._context.interrupt(loss)
        self.highest_revision = max(self.highest_revision, *revisions)
        self._context.durability.acknowledge(self.highest_revision)
        now_ns = self._context.now_ns()
        if not self.marks or now_ns - self.marks[-1][0] >= MARK_INTERVAL_NS:
            self.marks.append((now_ns, self.highest_revision))
        if self.on_success is not None:
            self.on_success(max(tickets))
        self.runner.succeed([stamps[ticket] for ticket in tickets])

    def _on_failure(self, ticket: int, failure: Failure) -> None:
        if not failure.may_be_applied:
            self.log.revisions[ticket] = REJECTED
        self.runner.fail(failure.message, self.log.stamps[ticket], has_response=not failure.is_timeout)


class PutWriter(Writer):
    """Puts its keys. Several puts of one key may be in flight."""

    async def connect(self, driver: Driver, preload: WriteLog) -> None:
        await super().connect(driver, preload)
        self._next_keys = cycle(self._keys)
        # The model permits puts only for etcd.
        self._put = await cast(PuttingDriver, driver).open_putter(self._settings, self._on_success, self._on_failure)

    def _send(self, due_times_ns: range) -> None:
        keys = list(islice(self._next_keys, len(due_times_ns)))
        tickets, stamps = self._append_to_log(PUT, keys, due_times_ns)
        self._put(tickets, keys, stamps)


class LeaseWriter(Writer):
    """Puts its keys with leases, and lets these expire. The latency of a put includes its wait for the grant."""

    async def connect(self, driver: Driver, preload: WriteLog) -> None:
        await super().connect(driver, preload)
        self._next_keys = cycle(self._keys)
        self._client = await cast(PuttingDriver, driver).open_lease_client(self._settings)
        self._granting: asyncio.Task[Lease | Failure]
        self._puts_left = 0
        self._usable_until_ns = 0

    def _send(self, due_times_ns: range) -> None:
        keys = list(islice(self._next_keys, len(due_times_ns)))
        tickets, _ = self._append_to_log(PUT, keys, due_times_ns)
        now_ns = self._context.now_ns()
        for ticket in tickets:
            if not self._puts_left or now_ns > self._usable_until_ns:
                self._granting = self._tasks.start(self._grant(), "lease grant")
                self._puts_left = self._settings.keys_per_lease
                # The other half of the TTL is for the last put to reach the server.
                self._usable_until_ns = now_ns + self._settings.lease_ttl_s * 10**9 // 2
            self._puts_left -= 1
            self._tasks.start(self._put(ticket, self._granting), "put with a lease")

    async def _grant(self) -> Lease | Failure:
        sent_ns = self._context.now_ns()
        grant = await self._client.grant(self._settings.lease_ttl_s)
        if isinstance(grant, Failure):
            self._puts_left = 0
            return grant
        return Lease(grant.lease_id, sent_ns + grant.ttl_s * 10**9)

    async def _put(self, ticket: int, granting: asyncio.Task[Lease | Failure]) -> None:
        lease = await granting
        if self.runner.is_abandoned:  # the watchers already have the log, so no write may follow
            return
        if isinstance(lease, Failure):
            self._on_failure(ticket, Failure(lease.message, may_be_applied=False))
            return
        stamp = self.log.stamps[ticket]
        self.leases.append((stamp, *lease))
        result = await self._client.put(self.log.keys[ticket], stamp, lease.id)
        if isinstance(result, Failure):
            self._on_failure(ticket, result)
        else:
            self._on_success([ticket], [result])


class ConditionalWriter(Writer):
    """Creates, updates and deletes its keys, with at most one write of each key in flight.

    It knows the state of each key from its own writes. If that state is wrong, for example after a write that failed but
    was applied, the server reports a conflict with the true state, and the write is retried. An API server does the same.
    """

    async def connect(self, driver: Driver, preload: WriteLog) -> None:
        self._idle = deque(self._keys)
        self._waiting: deque[int] = deque()
        """The due times of the writes that wait for an idle key. They count as in flight, which bounds their number."""
        self._revisions = dict(zip(preload.keys, preload.revisions, strict=True))
        """The revision of each key that exists."""
        # Preloaded keys begin at different ages, so that their deletions do not come in waves.
        lifetime = (self._settings.delete_after or 0) + 1
        self._updates = {key: key % lifetime for key in self._revisions}
        self._conflicts: dict[int, int] = {}
        await super().connect(driver, preload)
        self._write = await driver.open_writer(self._settings, self._on_done, is_preload=self.is_preload)

    def _send(self, due_times_ns: range) -> None:
        for due_ns in due_times_ns:
            self._send_one(due_ns)

    def _send_one(self, due_ns: int) -> None:
        if not self._idle:
            self._waiting.append(due_ns)
            return
        key = self._idle.popleft()
        verb = self._choose_verb(key)
        (ticket,), (stamp,) = self._append_to_log(verb, [key], range(due_ns, due_ns + 1))
        self._write(ticket, verb, key, stamp, self._revisions.get(key, 0))

    def _choose_verb(self, key: int) -> int:
        if not self._revisions.get(key):
            return CREATE
        delete_after = self._settings.delete_after
        if delete_after is not None and self._updates.get(key, 0) >= delete_after:
            return DELETE
        return UPDATE

    def _on_done(self, ticket: int, revision: int, failure: Failure | None) -> None:
        if self.runner.is_abandoned:  # the watchers already have the log, so no write may follow
            return
        key, verb = self.log.keys[ticket], self.log.verbs[ticket]
        conflicts = self._conflicts.pop(ticket, 0)
        if failure is None:
            self._revisions[key] = 0 if verb == DELETE else revision
            self._updates[key] = self._updates.get(key, 0) + 1 if verb == UPDATE else 0
        elif failure.current_revision is not None:
            self._revisions[key] = failure.current_revision
            if conflicts < MAX_CONFLICTS:
                self._conflicts[ticket] = conflicts + 1
                verb = self.log.verbs[ticket] = self._choose_verb(key)
                self._write(ticket, verb, key, self.log.stamps[ticket], failure.current_revision)
                return
        self._idle.append(key)
        if self._waiting and failure is None:
            self._send_one(self._waiting.popleft())
        elif self._waiting:  # not directly: writes that fail at once would recurse
            asyncio.get_running_loop().call_soon(self._send_one, self._waiting.popleft())
        if failure is None:
            self._on_success([ticket], [revision])
        else:
            self._on_failure(ticket, failure)


class Reader:
    """Reads its keys one after the other, or lists their kinds or prefixes. A read of one key is timed, but not checked.

    Attributes:
        lists: What it has listed.
    """

    def __init__(
        self,
        context: WorkerContext,
        recorder: Recorder,
        settings: Readers,
        span: Span,
        offset_s: float = 0.0,
    ) -> None:
        self.runner = PhaseRunner(
            context, recorder, self._send, rate=settings.rate, clients=settings.clients, offset_s=offset_s
        )
        self._settings = settings
        self._keys = cycle(span.place(range(span.data.preloaded or span.data.keys)))
        self._tickets = count()
        self.lists = ListLog()
        self._context = context
        self._span = span
        self._in_flight: dict[int, tuple[int, int, int]] = {}
        """The key of each read, when it was due, and when it was sent."""
        self._read: Read

    async def connect(self, driver: Driver) -> None:
        self._read = await driver.open_reader(self._settings, self._on_done)

    def _send(self, due_times_ns: range) -> None:
        sent_ns = self._context.now_ns()
        for due_ns in due_times_ns:
            ticket = next(self._tickets)
            key = next(self._keys)
            self._in_flight[ticket] = (key, due_ns, sent_ns)
            self._read(ticket, key)

    def _on_done(self, ticket: int, failure: Failure | None, listed: Listed | None) -> None:
        key, due_ns, sent_ns = self._in_flight.pop(ticket)
        if failure is None:
            self.runner.succeed([due_ns])
        else:
            self.runner.fail(failure.message, due_ns, has_response=not failure.is_timeout)
        if listed is not None:
            keys = self._span.select(key - self._span.first)
            self.lists.record("reader", keys, sent_ns if self._settings.consistent else 0, listed)
