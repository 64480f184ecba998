"""The chaos test's clients: load clients that write and read, and observers that record the history by watching.

Each client is pinned to one member, even while that member is down: with failover it would never see a stale response. Every
written value is unique, so that a write that was applied twice is detected.

Upstream: etcd's tests/robustness/traffic.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from random import Random

from kvcluster.client import Event, PutOp, RemoteClient, connect
from kvcluster.errors import CompactedError, KvClusterError
from tests.simulation import ChangeHistory, EventSequence, KeyChange, Kind, Linearizability, Operation, Violation

REGISTERS = [b"r%d" % number for number in range(5)]
PAIR = (b"p0", b"p1")
"""Keys that are always written together, in one transaction."""
NEW_KEY_SHARE = 0.5
"""The share of puts that create a key."""
OLD_KEY_SHARE = 0.2
"""The share of the other calls that use such a key, and not a register. Fewer are changed than created."""
TIMEOUT_S = 2.0
"""The timeout of a call. The outcome of a timed-out call is unknown: it may still take effect, at most once."""
MAX_THINK_TIME_S = 0.02
RETRY_S = 0.05
MAX_REPLAY = 500
"""The maximum number of revisions that an observer replays."""
MAX_COMPACTION_INTERVAL_S = 3.0
"""About as long as a round, so that most faults meet a compaction, and observers still have history to replay."""
ALL_KEYS = (b"\0", b"\0")

FAILURES = (KvClusterError, OSError, TimeoutError)


class LoadProgress:
    """Counts the acknowledged calls of each member. `wait_for_calls` waits for additional calls."""

    def __init__(self, members: Iterable[str]) -> None:
        self.acknowledged = dict.fromkeys(members, 0)
        self.unknown = 0
        self._changed = asyncio.Event()

    def record(self, member: str) -> None:
        self.acknowledged[member] += 1
        self._changed.set()

    async def wait_for_calls(self, members: Iterable[str], calls: int = 20) -> None:
        """Waits until each of these members has acknowledged `calls` more calls."""
        goals = {member: self.acknowledged[member] + calls for member in members}
        while any(self.acknowledged[member] < goal for member, goal in goals.items()):
            self._changed.clear()
            await self._changed.wait()


class LoadClient:
    """Calls one member, one call at a time, and passes every response to the checker."""

    def __init__(
        self, number: int, member: str, url: str, random: Random, checker: Linearizability, progress: LoadProgress
    ):
        self._number = number
        self._member = member
        self._url = url
        self._random = random
        self._checker = checker
        self._progress = progress
        self._calls = 0
        self._created: list[bytes] = []
        self._seen: dict[bytes, int] = {}
        """The mod_revision of each register when this client last read it, which its swaps expect."""

    async def run(self) -> None:
        """Runs until cancelled. Raises Violation for an impossible response."""
        while True:
            try:
                async with await connect(self._url, timeout_s=TIMEOUT_S) as client:
                    while True:
                        await self._call(client)
                        await asyncio.sleep(self._random.uniform(0, MAX_THINK_TIME_S))
            except FAILURES:
                self._progress.unknown += 1
                await asyncio.sleep(RETRY_S)

    async def _call(self, client: RemoteClient) -> None:
        (kind,) = self._random.choices(list(_CALLS), [weight for weight, _ in _CALLS.values()])
        for operation in await _CALLS[kind][1](self, client):
            self._checker.observe_response(operation)
        self._progress.record(self._member)

    def _begin(self, kind: Kind, key: bytes = b"") -> Operation:
        self._calls += 1
        operation = Operation(kind, self._number, 0, self._calls, self._checker.newest_acknowledged)
        operation.key = key or self._choose_key(kind)
        operation.value = b"%d.%d" % (self._number, self._calls)
        return operation

    def _choose_key(self, kind: Kind) -> bytes:
        if kind is Kind.PUT and self._random.random() < NEW_KEY_SHARE:
            self._created.append(b"c%d.%d" % (self._number, self._calls))
            return self._created[-1]
        is_old = self._created and self._random.random() < OLD_KEY_SHARE
        return self._random.choice(self._created if is_old else REGISTERS)

    async def _put(self, client: RemoteClient) -> list[Operation]:
        operation = self._begin(Kind.PUT)
        operation.revision = (await client.put(operation.key, operation.value)).revision
        return [operation]

    async def _put_pair(self, client: RemoteClient) -> list[Operation]:
        operations = [self._begin(Kind.PUT, key) for key in PAIR]
        result = await client.txn(success=[PutOp(operation.key, operation.value) for operation in operations])
        for operation in operations:
            operation.revision = result.revision
        return operations

    async def _delete(self, client: RemoteClient) -> list[Operation]:
        operation = self._begin(Kind.DELETE)
        result = await client.delete(operation.key)
        operation.revision, operation.succeeded = result.revision, result.deleted > 0
        return [operation]

    async def _swap(self, client: RemoteClient) -> list[Operation]:
        operation = self._begin(Kind.SWAP)
        operation.expected = self._seen.get(operation.key, 0)
        result = await client.put_if(operation.key, operation.value, mod_revision=operation.expected)
        operation.revision, operation.succeeded = result.revision, result.succeeded
        return [operation]

    async def _read(self, client: RemoteClient) -> list[Operation]:
        return [await self._get(client, self._begin(Kind.READ))]

    async def _read_stale(self, client: RemoteClient) -> list[Operation]:
        return [await self._get(client, self._begin(Kind.STALE_READ))]

    async def _get(self, client: RemoteClient, operation: Operation) -> Operation:
        result = await client.get(operation.key, serializable=operation.kind is Kind.STALE_READ)
        operation.revision = result.revision
        if result.kv is not None:
            operation.mod_revision, operation.found = result.kv.mod_revision, result.kv.value
        self._seen[operation.key] = operation.mod_revision
        return operation


_CALLS: dict[str, tuple[int, Callable[[LoadClient, RemoteClient], Awaitable[list[Operation]]]]] = {
    "put": (30, LoadClient._put),
    "put pair": (10, LoadClient._put_pair),
    "delete": (5, LoadClient._delete),
    "swap": (20, LoadClient._swap),
    "read": (30, LoadClient._read),
    "stale read": (5, LoadClient._read_stale),
}
"""Call → (weight, function)."""


class Compactor:
    """Compacts the store at random times.

    Attributes:
        revision: The highest revision that it has asked for. That call may have failed.
        compactions: The acknowledged compactions.
    """

    def __init__(self) -> None:
        self.revision = 0
        self.compactions = 0

    async def run(self, urls: list[str], observers: list[Observer], random: Random) -> None:
        """Runs until cancelled. It keeps what `observers` have not received, because each must check every revision."""
        while True:
            await asyncio.sleep(random.uniform(0, MAX_COMPACTION_INTERVAL_S))
            revision = min(observer.last_revision for observer in observers)
            revision -= random.choice((0, random.randrange(MAX_REPLAY)))
            if revision > self.revision:
                self.revision = revision
                with suppress(*FAILURES):
                    async with await connect(random.choice(urls), timeout_s=TIMEOUT_S) as client:
                        await client.compact(revision)
                        self.compactions += 1

    def check_compacted(self, name: str, needed_revision: int) -> None:
        """Checks a CompactedError. Raises Violation if no compaction can have removed the revision."""
        if needed_revision >= self.revision:
            raise Violation(
                f"{name} found revision {needed_revision} compacted, but only {self.revision} was requested"
            )


class Observer:
    """Watches all keys on one member and records the events in the history.

    After `replay_after` revisions it restarts from an earlier revision, to test catching up. With 0, it never does.
    """

    def __init__(
        self, name: str, url: str, history: ChangeHistory, compactor: Compactor, random: Random, replay_after: int = 0
    ) -> None:
        self._name = name
        self._url = url
        self._history = history
        self._compactor = compactor
        self._random = random
        self._replay_after = replay_after
        self.is_replaying = replay_after > 0
        self.last_revision = 1
        self.events = 0
        self.on_delete: Callable[[bytes], None] = lambda key: None
        self._changed = asyncio.Event()

    async def wait_for_revision(self, revision: int) -> None:
        """Waits until this observer has received that revision."""
        while self.last_revision < revision:
            self._changed.clear()
            await self._changed.wait()

    async def run(self) -> None:
        """Runs until cancelled. Raises Violation if the events differ from the history."""
        while True:
            try:
                async with await connect(self._url, timeout_s=TIMEOUT_S) as client:
                    while True:
                        await self._watch(client)
                        self._rewind()
            except CompactedError:
                self._compactor.check_compacted(self._name, self.last_revision + 1)
                self._rewind()
            except FAILURES:  # a new member rejects watches until it is a voter
                await asyncio.sleep(RETRY_S)

    def _rewind(self) -> None:
        newest = self._history.last_revision
        oldest = max(1, newest - MAX_REPLAY, self._compactor.revision - 1)
        self.last_revision = self._random.randint(oldest, newest)

    async def _watch(self, client: RemoteClient) -> None:
        sequence = EventSequence(self._history, self._name)
        sequence.begin(self.last_revision)
        first = self.last_revision
        watcher = await client.watch(*ALL_KEYS, start_revision=first + 1)
        try:
            async for batch in watcher:
                sequence.add(group_by_revision(batch.events))
                self.events += len(batch.events)
                self.last_revision = sequence.last_revision or first
                self._changed.set()
                for event in batch.events:
                    if event.is_delete:
                        self.on_delete(event.kv.key)
                if self._replay_after and self.last_revision - first >= self._replay_after:
                    return
        finally:
            await watcher.close()


def group_by_revision(events: list[Event]) -> dict[int, tuple[KeyChange, ...]]:
    """Groups events by revision, in the order in which they arrived."""
    changes: dict[int, tuple[KeyChange, ...]] = {}
    for event in events:
        kv = event.kv
        value = None if event.is_delete else kv.value
        change = KeyChange(kv.key, value, kv.create_revision, kv.version, kv.lease)
        changes[kv.mod_revision] = (*changes.get(kv.mod_revision, ()), change)
    return changes
