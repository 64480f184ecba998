"""The Election service: server-side leader election (upstream: server/etcdserver/api/v3election).

Candidates queue like waiters for a lock. The owner of the oldest key leads, and the key's value is what the leader proclaims.
"""

from __future__ import annotations

from typing import Any, Final

from kvcluster import pb
from kvcluster.member import Member, ops
from kvcluster.rpc.decoding import decode
from kvcluster.rpc.lock import create_if_missing, first_key_request, own_key, queue_range
from kvcluster.rpc.recipe import CallCancelled, RecipeError, Recipes, RecipeSession
from kvcluster.wire import ServiceCall

NO_LEADER: Final = "election: no leader"
NOT_LEADER: Final = "election: not leader"
NO_LEADER_KEY: Final = '"leader" field must be provided'


def _if_still_candidate(leader: pb.LeaderKey, op: pb.RequestOp) -> pb.TxnRequest:
    """Builds a transaction that runs `op` only if the leader's key is still that of its campaign."""
    return pb.TxnRequest(
        compare=[
            pb.Compare(key=leader.key, target=pb.Compare.CREATE, result=pb.Compare.EQUAL, create_revision=leader.rev)
        ],
        success=[op],
    )


class ElectionService:
    """The Election RPCs, as coroutines that recipe.py runs. `observe` serves a stream; the others serve unary calls."""

    __slots__ = ("_member",)

    def __init__(self, member: Member) -> None:
        self._member = member

    # ---- candidates ----

    async def campaign(self, session: RecipeSession, request: pb.CampaignRequest) -> None:
        """Enqueues the candidate, and replies when no older candidate is left.

        As in etcd, the call succeeds even if the candidate's lease has ended meanwhile, so that it does not lead.
        And only a cancellation removes its key: after an error, the candidate stays in the queue.
        """
        lease = await session.ensure_lease(request.lease)
        key = own_key(request.name, lease)
        response = await session.txn(create_if_missing(key, request.value, lease))
        revision = response.header.revision
        leader = pb.LeaderKey(name=request.name, key=key, rev=revision, lease=lease)
        if not response.succeeded:
            (existing,) = response.responses[0].response_range.kvs
            leader.rev = existing.create_revision
            if existing.value != request.value:
                await self._put(session, leader, request.value)
        try:
            await session.wait_deleted(*queue_range(request.name), leader.rev - 1)
        except CallCancelled:
            delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))
            session.leave_queue(ops.TXN, _if_still_candidate(leader, delete))
            raise
        session.call.respond(self._member.header(revision), pb.CampaignResponse(leader=leader).SerializeToString())

    async def _put(self, session: RecipeSession, leader: pb.LeaderKey, value: bytes) -> int:
        put = pb.RequestOp(request_put=pb.PutRequest(key=leader.key, value=value, lease=leader.lease))
        response = await session.txn(_if_still_candidate(leader, put))
        if not response.succeeded:
            raise RecipeError(NOT_LEADER)
        return int(response.header.revision)

    async def proclaim(self, session: RecipeSession, request: pb.ProclaimRequest) -> None:
        """Replaces the leader's value."""
        _check_leader_key(request)
        request.leader.lease = await session.ensure_lease(request.leader.lease)
        revision = await self._put(session, request.leader, request.value)
        session.call.respond(self._member.header(revision))

    async def resign(self, session: RecipeSession, request: pb.ResignRequest) -> None:
        """Gives up the leadership or the candidacy. Succeeds even if the candidate has lost it already."""
        _check_leader_key(request)
        await session.ensure_lease(request.leader.lease)  # etcd grants a lease here too, although nothing uses it
        delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=request.leader.key))
        response = await session.txn(_if_still_candidate(request.leader, delete))
        session.call.respond(self._member.header(response.header.revision))

    # ---- observers ----

    async def leader(self, session: RecipeSession, request: pb.LeaderRequest) -> None:
        oldest = await session.range(first_key_request(*queue_range(request.name)))
        if not oldest.kvs:
            raise RecipeError(NO_LEADER)
        response = pb.LeaderResponse(kv=oldest.kvs[0])
        session.call.respond(self._member.header(oldest.header.revision), response.SerializeToString())

    async def observe(self, session: RecipeSession, request: pb.LeaderRequest) -> None:
        """Streams each leader and each value that it proclaims, from now on."""
        prefix, end = queue_range(request.name)
        while True:
            oldest = await session.range(first_key_request(prefix, end))
            if oldest.kvs:
                kv, revision = oldest.kvs[0], oldest.header.revision
            else:
                kv = await self._first_put(session, prefix, end, oldest.header.revision)
                revision = kv.mod_revision
            await self._send_leader(session, kv, revision)
            queue = session.events(kv.key, b"", revision + 1)
            try:
                leads = True
                while leads:
                    events = await queue.next()
                    for event in events:
                        leads = event.type != pb.Event.DELETE
                        if not leads:
                            break
                        await self._send_leader(session, event.kv, event.kv.mod_revision)
            finally:
                queue.close()

    async def _first_put(self, session: RecipeSession, prefix: bytes, end: bytes, revision: int) -> Any:
        queue = session.events(prefix, end, revision + 1)
        try:
            while True:
                events = await queue.next()
                for event in events:
                    if event.type == pb.Event.PUT:
                        return event.kv
        finally:
            queue.close()

    async def _send_leader(self, session: RecipeSession, kv: Any, revision: int) -> None:
        await session.wait_writable()
        response = pb.LeaderResponse(kv=kv)
        session.call.send(self._member.header(revision), response.SerializeToString())


def _check_leader_key(request: Any) -> None:
    if not request.HasField("leader"):
        raise RecipeError(NO_LEADER_KEY)


class ObserveStream:
    """The stream of one observer (wire's StreamHandler)."""

    def __init__(self, call: ServiceCall, service: ElectionService, recipes: Recipes) -> None:
        self._call = call
        self._service = service
        self._recipes = recipes

    def on_message(self, payload: bytes) -> None:
        request = decode(pb.LeaderRequest, payload, self._call)
        if request is not None:
            self._recipes.start(self._call, lambda session: self._service.observe(session, request), is_stream=True)

    def on_half_close(self) -> None:
        """Does nothing: the single request has been received."""

    def on_cancel(self) -> None:
        self._recipes.cancel(self._call)

    def on_drain(self) -> None: ...
