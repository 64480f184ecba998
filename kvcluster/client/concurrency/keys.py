"""The keys of the contenders for a lock or a leadership. `etcdctl lock` follows the same protocol.

A write with an unknown outcome may be applied much later, for example when a frozen member resumes. So each write of a
contender's key is conditional on the mod revision from a preceding read, and any newer write of the key voids it. That
linearizable read also fails over until it finds a member with a quorum (leader.py).

The put that creates the key needs a second condition, because the key is absent again after the contender has left. It also
requires that the contender's *fence key* was not written since the read. A contender that leaves after such a put has
failed writes the fence key, which expires with the lease. Without a failure, there is no fence key.

A grant that has just succeeded replaces the read: its member has a quorum, and a new lease has neither a key nor a fence key.
"""

from __future__ import annotations

from contextlib import suppress
from typing import cast

from kvcluster.client.claims import Claim
from kvcluster.client.concurrency.session import Session, SessionExpired
from kvcluster.client.interface import (
    Client,
    Compare,
    GetResult,
    Op,
    PutOp,
    RangeOp,
    RangeOptions,
    RangeResult,
    TxnResult,
    prefix_end,
)
from kvcluster.errors import (
    CompactedError,
    LeaseNotFoundError,
    PermissionDeniedError,
)

_OLDEST: RangeOptions = {"sort_target": "CREATE", "sort_order": "ASCEND", "limit": 1}

# ---- the queue in the store ----


async def read_oldest_contender(client: Client, prefix: bytes) -> RangeResult:
    """Reads the oldest contender: the holder of the lock, or the leader."""
    return await client.range(prefix, prefix_end(prefix), **_OLDEST)


async def wait_deleted(client: Client, prefix: bytes, max_create_revision: int) -> None:
    """Waits until no key with the prefix has a create revision up to the given one."""
    while True:
        predecessor = await client.range(
            prefix,
            prefix_end(prefix),
            max_create_revision=max_create_revision,
            sort_target="CREATE",
            sort_order="DESCEND",
            limit=1,
        )
        if not predecessor.kvs:
            return
        with suppress(CompactedError):  # the watch has moved to another member after a compaction: read again
            async with await client.watch(predecessor.kvs[0].key, start_revision=predecessor.revision + 1) as watcher:
                async for batch in watcher:
                    if any(event.is_delete for event in batch.events):
                        break


def own_key(session: Session, prefix: bytes) -> bytes:
    return prefix + b"%x" % session.lease


def _fence_keys(key: bytes) -> list[bytes]:
    """Returns the possible fence keys of a contender's key. The first one for which the user has a permission counts.

    For `locks/jobs/1f`, the first is `.fence-locks-jobs-1f`. It has no slash, so it is in the queue of no lock. The second is
    `locks/.fence-jobs-1f`, which a permission for `locks/` covers.
    """
    name, _, lease = key.rpartition(b"/")
    parent, slash, base_name = name.rpartition(b"/")
    return [b".fence-" + key.replace(b"/", b"-"), parent + slash + b".fence-" + base_name + b"-" + lease]


async def enter_queue(session: Session, prefix: bytes, key: bytes, value: bytes) -> tuple[int, bool]:
    """Puts the session's key. Returns its create revision, which is its place in the queue, and whether it is the first.

    An existing key keeps its place. It is written too, so that a delayed deletion by `leave_queue` no longer matches.
    As in clientv3, the same transaction reads the oldest contender, so a free lock needs no further request.
    """
    ops: list[Op] = [PutOp(key, value, session.lease), RangeOp(prefix, prefix_end(prefix), **_OLDEST)]
    while True:
        if session._is_untouched:
            session._is_untouched = False
            read = GetResult(None, 0)  # the put requires that neither the key nor its fence key exists
        else:
            read = await session.client.get(key)
        if read.kv is None:
            result = await _create_key(session, key, ops, read.revision)
        else:
            result = await session.client.txn([Compare(key, "mod", "==", read.kv.mod_revision)], ops)
        if result.succeeded:
            oldest = cast(RangeResult, result.results[1]).kvs[0]
            return result.revision if read.kv is None else read.kv.create_revision, oldest.key == key


async def _create_key(session: Session, key: bytes, ops: list[Op], read_revision: int) -> TxnResult:
    """Runs the `ops` that create `key`, unless it exists or its fence key was written after `read_revision`."""
    is_absent = Compare(key, "create", "==", 0)
    try:
        for fence_key in _fence_keys(key):
            is_not_fenced = Compare(fence_key, "mod", "<", read_revision + 1)
            with suppress(PermissionDeniedError):
                return await session.client.txn([is_absent, is_not_fenced], ops)
        # etcd's locks need a permission only for the queue's prefix. Such a user has no fence.
        return await session.client.txn([is_absent], ops)
    except BaseException:
        session._unconfirmed_keys.add(key)
        raise


async def _void_unconfirmed_puts(session: Session, key: bytes) -> None:
    """Writes the fence key if a put with an unknown outcome could still create `key`."""
    if key not in session._unconfirmed_keys:
        return
    await session.client.get(key)  # finds a member with a quorum
    # Without the lease, the late put fails too. If the fence itself is late, it only makes `enter_queue` read again.
    for fence_key in _fence_keys(key):
        with suppress(LeaseNotFoundError, PermissionDeniedError):
            await session.client.put(fence_key, b"", lease=session.lease)
            break
    session._unconfirmed_keys.discard(key)


async def wait_first_in_queue(client: Client, prefix: bytes, key: bytes, create_revision: int) -> int:
    """Waits until all older contenders are gone, and returns the create revision of `key`.

    Raises SessionExpired if `key` is gone too.
    """
    while True:
        await wait_deleted(client, prefix, create_revision - 1)
        kv = (await client.get(key)).kv
        if kv is None:
            raise SessionExpired
        if kv.create_revision == create_revision:
            return create_revision
        create_revision = kv.create_revision  # the session has left the queue, and entered it again at its end


async def leave_queue(session: Session, key: bytes) -> bool:
    """Deletes a contender's key, and returns whether it was still there.

    A deletion that a frozen member applies much later cannot remove a newer key.
    """
    await _void_unconfirmed_puts(session, key)
    kv = (await session.client.get(key)).kv
    while kv is not None:
        result = await session.client.delete_if(key, mod_revision=kv.mod_revision)
        if result.succeeded:
            return True
        kv = result.kv
    return False


async def has_key(session: Session, claim: Claim) -> bool:
    """Returns whether the store still has the key with which a claim has won."""
    kv = (await session.client.get(claim.key)).kv
    return kv is not None and kv.create_revision == claim.revision
