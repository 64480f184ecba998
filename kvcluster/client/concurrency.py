"""Distributed locks and leader election, compatible with etcd's.

    async with Session(client) as session:
        async with Lock(session, b"jobs"):          # excludes `etcdctl lock jobs`, and the reverse
            ...
        election = Election(session, b"leader")
        await election.campaign(b"me")

Each contender puts a key `name/lease` (the lease ID in hexadecimal) and waits until the key created before its own is
deleted. The lease is kept alive while the session's block runs. When the lease expires or is revoked, its locks and
leaderships are released.

A holder may lose its key without noticing, for example while its process is paused. So it fences its writes: it puts
`compare_owner` or `compare_leader` into their transaction.

A write with an unknown outcome may be applied much later, for example when a frozen member resumes. So each write of a
contender's key is conditional on the mod revision from a preceding read, and any newer write of the key voids it. That
linearizable read also fails over until it finds a member with a quorum (leader.py).

The put that creates the key needs a second condition, because the key is absent again after the contender has left. It also
requires that the contender's *fence key* was not written since the read. A contender that leaves after such a put has
failed writes the fence key, which expires with the lease. Without a failure, there is no fence key.

Upstream: client/v3/concurrency.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import suppress
from types import TracebackType

from kvcluster.client.interface import Client, Compare, KeyValue, PutOp, RangeResult, TxnResult, prefix_end
from kvcluster.client.keepalive import KeepAlive, keep_alive
from kvcluster.client.leader import confirm_leader
from kvcluster.errors import CompactedError, KvClusterError, LeaseNotFoundError, PermissionDeniedError
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.process.tasks import Tasks, cancel_tasks
from kvcluster.support.timing import unpatched

log = logging.getLogger(__name__)

DEFAULT_TTL_S = 60
"""defaultSessionTTL of etcd's clientv3/concurrency. The locks of a crashed client are released after it."""
CLEANUP_RETRY_S = 1.0
"""The backoff after a failure to remove an abandoned key. It is etcd's default election timeout."""
CLEANUP_TIMEOUT_S = 5.0
"""How long the end of an `async with` block waits for the store, to delete a key or to revoke a lease.

It outlasts an election, and leaves half of the 10 s that Docker gives a process after SIGTERM.
"""
SHORT_CLEANUP_TIMEOUT_S = 1.0
"""The same, while an earlier cleanup of the session is still unfinished. So nested blocks do not add up their timeouts."""


class SessionExpired(KvClusterError):
    """The session's key was deleted, because its lease expired or was revoked."""

    message = "mutex: session is expired"


class NotLeader(KvClusterError):
    """This session is not the leader, or not any more."""

    message = "election: not leader"


class NoLeader(KvClusterError):
    """The election has no leader at present."""

    message = "election: no leader"


class Session:
    """A lease that is kept alive during an `async with` block and revoked on exit.

    Locks and elections need a session, so that they are released when their holder crashes. If the lease is lost, the
    block is cancelled and raises LeaseLost. If an embedded `Server` or cluster stops, that happens at once, and the
    error is also a StoppedError.

    Example:

        async with Session(client, ttl_s=10) as session:
            await client.put(b"workers/a", b"up", lease=session.lease)
    """

    @checked
    def __init__(self, client: Client, *, ttl_s: int = DEFAULT_TTL_S, lease: int = 0) -> None:
        """Creates a session. The lease is granted on entering the block.

        Args:
            client: An etcd client.
            ttl_s: The TTL of the lease in seconds.
            lease: The ID of an existing lease to use, which is not revoked on exit. 0 grants a new one.
        """
        self.client = client
        self.lease = lease
        self._ttl_s = ttl_s
        self._owns_lease = not lease
        self._keep_alive: KeepAlive | None = None
        self._tasks = Tasks(on_failure=self._on_cleanup_failed)
        self._cleanups: dict[asyncio.Task[None], bytes] = {}
        """The running tasks of `_abandon_queue`, with the key that each deletes."""
        self._cleanup_retries: dict[asyncio.Task[None], bytes] = {}
        """Likewise the tasks that continue after a cleanup has failed."""
        self._unconfirmed_keys: set[bytes] = set()
        """The keys that a put with an unknown outcome may still create."""
        self._is_open = False

    async def __aenter__(self) -> Session:
        if self._owns_lease:
            await confirm_leader(self.client)
            self.lease = (await self.client.grant(self._ttl_s)).id
        self._keep_alive = keep_alive(self.client, self.lease, ttl_s=self._ttl_s)
        await self._keep_alive.__aenter__()
        self._is_open = True
        return self

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        assert self._keep_alive is not None
        self._is_open = False
        timeout_s = self._cleanup_timeout_s
        for task in self._cleanup_retries:
            task.cancel()
        try:
            await self._keep_alive.__aexit__(exc_type, exc, traceback)
        finally:
            if self._owns_lease:
                for task in self._cleanups:  # their keys end with the lease
                    task.cancel()
                with suppress(*STORE_ERRORS):  # it then expires by itself
                    async with asyncio.timeout(timeout_s):
                        await confirm_leader(self.client)
                        await self.client.revoke(self.lease)

    def _on_cleanup_failed(self, error: Exception) -> None:
        """Ends the session, because a key that stays in a queue would block all other contenders."""
        if self._keep_alive is not None:
            self._keep_alive._give_up(error)

    @property
    def _cleanup_timeout_s(self) -> float:
        return SHORT_CLEANUP_TIMEOUT_S if self._cleanups or self._cleanup_retries else CLEANUP_TIMEOUT_S


async def _read_oldest_contender(client: Client, prefix: bytes) -> RangeResult:
    """Reads the oldest contender: the holder of the lock, or the leader."""
    return await client.range(prefix, prefix_end(prefix), sort_target="CREATE", sort_order="ASCEND", limit=1)


async def _wait_deleted(client: Client, prefix: bytes, max_create_revision: int) -> None:
    """Waits until no key with the prefix has a create revision up to the given one."""
    while True:
        predecessor = await client.range(
            prefix, prefix_end(prefix), max_create_revision=max_create_revision,
            sort_target="CREATE", sort_order="DESCEND", limit=1,
        )  # fmt: skip
        if not predecessor.kvs:
            return
        with suppress(CompactedError):  # the watch has moved to another member after a compaction: read again
            async with await client.watch(predecessor.kvs[0].key, start_revision=predecessor.revision + 1) as watcher:
                async for batch in watcher:
                    if any(event.is_delete for event in batch.events):
                        break


def _own_key(session: Session, prefix: bytes) -> bytes:
    return prefix + b"%x" % session.lease


def _fence_keys(key: bytes) -> list[bytes]:
    """Returns the possible fence keys of a contender's key. The first one for which the user has a permission counts.

    For `locks/jobs/1f`, the first is `.fence-locks-jobs-1f`. It has no slash, so it is in the queue of no lock. The second is
    `locks/.fence-jobs-1f`, which a permission for `locks/` covers.
    """
    name, _, lease = key.rpartition(b"/")
    parent, slash, base_name = name.rpartition(b"/")
    return [b".fence-" + key.replace(b"/", b"-"), parent + slash + b".fence-" + base_name + b"-" + lease]


async def _enter_queue(session: Session, key: bytes, value: bytes) -> int:
    """Puts the session's key, and returns its create revision, which is its place in the queue.

    An existing key keeps its place. It is written too, so that a delayed deletion by `_leave_queue` no longer matches.
    """
    if cleanups := [task for task, abandoned in session._cleanups.items() if abandoned == key]:
        await asyncio.wait(cleanups)  # they would delete the new key
    await cancel_tasks([task for task, abandoned in session._cleanup_retries.items() if abandoned == key])

    put = PutOp(key, value, session.lease)
    while True:
        read = await session.client.get(key)
        if read.kv is None:
            result = await _create_key(session, put, read.revision)
            if result.succeeded:
                return result.revision
        else:
            result = await session.client.txn([Compare(key, "mod", "==", read.kv.mod_revision)], [put])
            if result.succeeded:
                return read.kv.create_revision


async def _create_key(session: Session, put: PutOp, read_revision: int) -> TxnResult:
    """Creates a contender's key that was absent at `read_revision`, unless it exists or its fence key was written since."""
    is_absent = Compare(put.key, "create", "==", 0)
    try:
        for fence_key in _fence_keys(put.key):
            is_not_fenced = Compare(fence_key, "mod", "<", read_revision + 1)
            with suppress(PermissionDeniedError):
                return await session.client.txn([is_absent, is_not_fenced], [put])
        # etcd's locks need a permission only for the queue's prefix. Such a user has no fence.
        return await session.client.txn([is_absent], [put])
    except BaseException:
        session._unconfirmed_keys.add(put.key)
        raise


async def _void_unconfirmed_puts(session: Session, key: bytes) -> None:
    """Writes the fence key if a put with an unknown outcome could still create `key`."""
    if key not in session._unconfirmed_keys:
        return
    await session.client.get(key)  # finds a member with a quorum
    # Without the lease, the late put fails too. If the fence itself is late, it only makes `_enter_queue` read again.
    for fence_key in _fence_keys(key):
        with suppress(LeaseNotFoundError, PermissionDeniedError):
            await session.client.put(fence_key, b"", lease=session.lease)
            break
    session._unconfirmed_keys.discard(key)


async def _wait_first_in_queue(client: Client, prefix: bytes, key: bytes, create_revision: int) -> int:
    """Waits until all older contenders are gone, and returns the create revision of `key`.

    Raises SessionExpired if `key` is gone too.
    """
    while True:
        await _wait_deleted(client, prefix, create_revision - 1)
        kv = (await client.get(key)).kv
        if kv is None:
            raise SessionExpired
        if kv.create_revision == create_revision:
            return create_revision
        create_revision = kv.create_revision  # the session has left the queue, and entered it again at its end


async def _leave_queue(session: Session, key: bytes) -> None:
    """Deletes a contender's key. A deletion that a frozen member applies much later cannot remove a newer key."""
    await _void_unconfirmed_puts(session, key)
    kv = (await session.client.get(key)).kv
    while kv is not None:
        result = await session.client.delete_if(key, mod_revision=kv.mod_revision)
        kv = None if result.succeeded else result.kv


async def _abandon_queue(session: Session, key: bytes) -> None:
    """Leaves the queue at the end of a block, or while an exception propagates. It raises no error of the store.

    The deletion continues if it takes longer than the session's cleanup timeout, or if the caller is cancelled. If it
    fails, the caller has no lock to release. So it is retried until the session ends or enters the queue again.
    """

    async def retry() -> None:
        while True:
            await unpatched.sleep(CLEANUP_RETRY_S)
            with suppress(*STORE_ERRORS):
                await _leave_queue(session, key)
                return

    async def clean_up() -> None:
        try:
            await _leave_queue(session, key)
        except STORE_ERRORS as error:  # only logged, so that it does not replace that exception
            log.warning("the key %r may remain until its session ends: %r", key, error)
            if session._is_open:
                retrying = session._tasks.start(retry(), "retry of a lock's cleanup")
                session._cleanup_retries[retrying] = key
                retrying.add_done_callback(session._cleanup_retries.pop)

    timeout_s = session._cleanup_timeout_s
    task = session._tasks.start(clean_up(), "cleanup of a lock")
    session._cleanups[task] = key
    task.add_done_callback(session._cleanups.pop)
    await asyncio.wait([task], timeout=timeout_s)  # it never cancels the task


def _compare_holder(prefix: bytes, key: bytes, create_revision: int) -> Compare:
    """Returns a condition that holds as long as the holder's key exists. Without a key, it never holds."""
    if not key:
        return Compare(prefix, "create", "<", 0)  # not `== 0`, which holds for a key that does not exist
    return Compare(key, "create", "==", create_revision)


class Lock:
    """A distributed mutex, compatible with `etcdctl lock`.

    Use it with `async with`, or call `acquire` and `release`. The session holds the lock, so two tasks that share a
    session do not exclude each other.

    Args:
        session: The session whose lease holds the lock.
        name: The name of the lock, which is the prefix of its keys.

    Example:

        async with Session(client) as session, Lock(session, b"migrations") as lock:
            result = await client.txn([lock.compare_owner()], [PutOp(b"schema", b"2")])
            assert result.succeeded
    """

    @checked
    def __init__(self, session: Session, name: bytes) -> None:
        self._session = session
        self._prefix = name + b"/"
        self.key = b""
        """The key that holds the lock; b"" while it is not held."""
        self.revision = 0
        """The create revision of `key`; 0 while the lock is not held.

        Each new holder has a higher revision, so it is a fencing token for writes to other systems.
        """

    def compare_owner(self) -> Compare:
        """Returns a condition for `txn` that holds only while this session still holds the lock (etcd's Mutex.IsOwner).

        The condition belongs to the current acquisition: it stays false after a release, even if the session acquires
        the lock again. If the lock is not held, it never holds. With `Namespaced`, use it in the session's namespace.
        """
        return _compare_holder(self._prefix, self.key, self.revision)

    async def acquire(self) -> None:
        """Waits until this session holds the lock.

        Raises:
            SessionExpired: The session's lease expired while waiting.
        """
        client = self._session.client
        key = _own_key(self._session, self._prefix)
        try:
            revision = await _enter_queue(self._session, key, b"")
            revision = await _wait_first_in_queue(client, self._prefix, key, revision)
        except BaseException:
            await _abandon_queue(self._session, key)
            raise
        self.key, self.revision = key, revision

    async def try_acquire(self) -> bool:
        """Takes the lock if it is free, without waiting.

        Returns:
            False if another session holds the lock, or if this session's lease has just expired.
        """
        client = self._session.client
        key = _own_key(self._session, self._prefix)
        try:
            await _enter_queue(self._session, key, b"")
            first = await _read_oldest_contender(client, self._prefix)
        except BaseException:
            await _abandon_queue(self._session, key)
            raise
        if not first.kvs or first.kvs[0].key != key:
            await _abandon_queue(self._session, key)
            return False
        self.key, self.revision = key, first.kvs[0].create_revision
        return True

    async def release(self) -> None:
        """Releases the lock. Does nothing if it is not held.

        If it raises an error, the lock may still be held. Call it again, or end the session.
        """
        if self.key:
            await _leave_queue(self._session, self.key)
            self.key, self.revision = b"", 0

    async def __aenter__(self) -> Lock:
        await self.acquire()
        return self

    async def __aexit__(self, *_: object) -> None:
        """Releases the lock. If the store is unavailable, it returns after 5 s, and the session goes on trying."""
        if self.key:
            key = self.key
            self.key, self.revision = b"", 0
            await _abandon_queue(self._session, key)


class Election:
    """Leader election among sessions, compatible with `etcdctl elect`.

    Use it to keep one of several replicas active. A session can run one campaign at a time.

    Args:
        session: The session whose lease holds the candidacy.
        name: The name of the election, which is the prefix of its keys.

    Example:

        async with Session(client) as session:
            election = Election(session, b"scheduler")
            await election.campaign(b"replica-1")
            await election.resign()
    """

    @checked
    def __init__(self, session: Session, name: bytes) -> None:
        self._session = session
        self._prefix = name + b"/"
        self._key = b""
        """The candidate's key, which exists also while the campaign waits."""
        self._revision = 0
        self.key = b""
        """The key that holds the leadership; b"" before a campaign is won, and after `resign`."""
        self.revision = 0
        """The create revision of `key` (etcd's Election.Rev); 0 without a key.

        Each new leader has a higher revision, so it is a fencing token for writes to other systems.
        """

    def compare_leader(self) -> Compare:
        """Returns a condition for `txn` that holds only while this session is still the leader.

        The condition belongs to the campaign that was won last: it stays false after `resign`, even if the session wins
        again. Before a campaign is won, it never holds. With `Namespaced`, use it in the session's namespace.
        """
        return _compare_holder(self._prefix, self.key, self.revision)

    async def campaign(self, value: bytes) -> None:
        """Waits until this session is the leader.

        Args:
            value: The value that observers see while this session leads.

        Raises:
            SessionExpired: The candidacy ended while waiting: the session's lease expired, or `resign` was called.
        """
        client = self._session.client
        key = _own_key(self._session, self._prefix)
        try:
            self._revision = await _enter_queue(self._session, key, value)
            self._key = key
            revision = await _wait_first_in_queue(client, self._prefix, key, self._revision)
        except BaseException:
            self._key = b""
            self.key, self.revision = b"", 0
            await _abandon_queue(self._session, key)
            raise
        self.key, self.revision = key, revision

    async def proclaim(self, value: bytes) -> None:
        """Replaces the leader's value without a new election.

        If it raises an error, the value may still be applied, but never after that of a later call which has succeeded.

        Args:
            value: The new value.

        Raises:
            NotLeader: This session is not the leader.
        """
        if not self._key:
            raise NotLeader
        client, key, create_revision = self._session.client, self._key, self._revision
        while True:
            kv = (await client.get(key)).kv
            if kv is None or kv.create_revision != create_revision:
                raise NotLeader
            is_unchanged = Compare(key, "mod", "==", kv.mod_revision)
            if (await client.txn([is_unchanged], [PutOp(key, value, self._session.lease)])).succeeded:
                return

    async def resign(self) -> None:
        """Gives up leadership, or withdraws from a campaign that is still waiting.

        If it raises an error, this session may still be the leader. Call it again, or end the session.
        """
        if self._key:
            await _leave_queue(self._session, self._key)
            self._key = b""
            self.key, self.revision = b"", 0

    async def leader(self) -> KeyValue:
        """Returns the current leader's key and value.

        Raises:
            NoLeader: The election has no leader.
        """
        oldest = await _read_oldest_contender(self._session.client, self._prefix)
        if not oldest.kvs:
            raise NoLeader
        return oldest.kvs[0]

    async def observe(self) -> AsyncIterator[KeyValue]:
        """Yields each leader and each value that it proclaims, from now on."""
        client = self._session.client
        last: KeyValue | None = None
        while True:
            oldest = await _read_oldest_contender(client, self._prefix)
            if oldest.kvs:
                if oldest.kvs[0] != last:
                    yield (last := oldest.kvs[0])
                key, end = oldest.kvs[0].key, b""
            else:
                key, end = self._prefix, prefix_end(self._prefix)
            watcher = await client.watch(key, end, start_revision=oldest.revision + 1)
            try:
                async for batch in watcher:
                    is_stale = False
                    for event in batch.events:
                        is_stale = is_stale or event.is_delete or bool(end)
                        if not is_stale:
                            yield (last := event.kv)
                    if is_stale:
                        break
            except CompactedError:
                pass  # the watch has moved to another member after a compaction: read again
            finally:
                await watcher.close()
