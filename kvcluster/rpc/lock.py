"""The Lock service: the mutex of clientv3/concurrency, run server-side (upstream: server/etcdserver/api/v3lock).

A client that wants the lock puts its own key, name/lease in hexadecimal, and holds the lock when no older key with that name
exists. So clients queue in the order of create revisions, and each waits for its predecessor.
"""

from __future__ import annotations

from typing import Final

from kvcluster import pb
from kvcluster.member import Member, ops
from kvcluster.rpc.recipe import RecipeError, RecipeSession

SESSION_EXPIRED: Final = "mutex: session is expired"


def queue_range(name: bytes) -> tuple[bytes, bytes]:
    """Returns (key, range_end) of all keys in the queue of a name."""
    return name + b"/", name + b"0"


def own_key(name: bytes, lease: int) -> bytes:
    return name + b"/%x" % lease


def first_key_request(prefix: bytes, end: bytes) -> pb.RangeRequest:
    """Builds the request that reads the first key in the queue."""
    return pb.RangeRequest(
        key=prefix, range_end=end, limit=1, sort_target=pb.RangeRequest.CREATE, sort_order=pb.RangeRequest.ASCEND
    )


def create_if_missing(key: bytes, value: bytes, lease: int) -> pb.TxnRequest:
    """Builds a transaction that puts the key if it does not exist, and otherwise reads it."""
    return pb.TxnRequest(
        compare=[pb.Compare(key=key, target=pb.Compare.CREATE, result=pb.Compare.EQUAL, create_revision=0)],
        success=[pb.RequestOp(request_put=pb.PutRequest(key=key, value=value, lease=lease))],
        failure=[pb.RequestOp(request_range=pb.RangeRequest(key=key))],
    )


class LockService:
    """The Lock RPCs, as coroutines that recipe.py runs."""

    __slots__ = ("_member",)

    def __init__(self, member: Member) -> None:
        self._member = member

    async def lock(self, session: RecipeSession, request: pb.LockRequest) -> None:
        """Replies when the client holds the lock. The returned key proves ownership, and exists as long as its lease."""
        lease = await session.ensure_lease(request.lease)
        key = own_key(request.name, lease)
        prefix, end = queue_range(request.name)
        attempt = create_if_missing(key, b"", lease)
        for branch in (attempt.success, attempt.failure):
            branch.append(pb.RequestOp(request_range=first_key_request(prefix, end)))
        response = await session.txn(attempt)
        if response.succeeded:
            own_revision = response.header.revision
        else:
            own_revision = response.responses[0].response_range.kvs[0].create_revision
        revision = response.header.revision
        owners = response.responses[1].response_range.kvs
        if owners and owners[0].create_revision != own_revision:
            revision = await self._wait(session, key, prefix, end, own_revision)
        session.call.respond(self._member.header(revision), pb.LockResponse(key=key).SerializeToString())

    async def _wait(self, session: RecipeSession, key: bytes, prefix: bytes, end: bytes, own_revision: int) -> int:
        """Waits for the lock and returns the revision at which it is held. If it fails, it leaves the queue.

        As in etcd, a waiter whose lease has ended learns that only when its turn has come.
        """
        try:
            await session.wait_deleted(prefix, end, own_revision - 1)
            response = await session.range(pb.RangeRequest(key=key))
        except BaseException:
            session.leave_queue(ops.DELETE_RANGE, pb.DeleteRangeRequest(key=key))
            raise
        if not response.kvs:
            raise RecipeError(SESSION_EXPIRED)
        return int(response.header.revision)

    async def unlock(self, session: RecipeSession, request: pb.UnlockRequest) -> None:
        """Deletes the key. Succeeds even if it does not exist."""
        response = await session.delete(request.key)
        session.call.respond(self._member.header(response.header.revision))
