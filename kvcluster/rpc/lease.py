"""The Lease service: grant, revoke, keep-alive, time to live, and the list of leases.

Upstream: server/etcdserver/api/v3rpc/lease.go.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from functools import partial
from itertools import batched
from typing import Any

from kvcluster import pb
from kvcluster.errors import EtcdError, NoLeaderError, TooManyRequestsError
from kvcluster.lease import Lease
from kvcluster.member import LeaseResponse, Member, check_keys, check_lease_keys, ops
from kvcluster.rpc.authorizer import RpcAuthorizer
from kvcluster.rpc.decoding import decode, decode_unary, is_required_leader_missing, requires_leader
from kvcluster.rpc.fair import FairQueue
from kvcluster.rpc.quota import LEASE_COST_BYTES, Quota
from kvcluster.rpc.status import status_of
from kvcluster.steps import RECORD_COST, Steps
from kvcluster.wire import ServiceCall


class LeaseService:
    __slots__ = ("_member", "_authorizer", "_quota", "_fair_queue", "_require_leader_streams")

    def __init__(self, member: Member, authorizer: RpcAuthorizer, quota: Quota, fair_queue: FairQueue) -> None:
        self._member = member
        self._authorizer = authorizer
        self._quota = quota
        self._fair_queue = fair_queue
        self._require_leader_streams: dict[KeepAliveStream, None] = {}

    def grant(self, call: ServiceCall, payload: bytes) -> None:
        """Grants a lease. For ID 0 it chooses an id before proposing, so that all members apply the same id."""
        request = decode_unary(pb.LeaseGrantRequest.FromString, payload, call, self._member)
        if request is None:
            return
        if self._quota.is_exceeded_by(LEASE_COST_BYTES):
            self._quota.reject(call, ops.LEASE_GRANT, request)
            return
        if not request.ID:
            request.ID = self._member.new_lease_id()
            payload = request.SerializeToString()
        self._authorizer.propose_and_respond(call, ops.LEASE_GRANT, payload, request)

    def revoke(self, call: ServiceCall, payload: bytes) -> None:
        """Revokes a lease, for a user who may write its keys. (etcd lets anyone revoke a lease without keys.)"""
        request = decode_unary(pb.LeaseRevokeRequest.FromString, payload, call, self._member)
        if request is not None:
            authorizer = self._authorizer
            authorizer.check(
                call,
                authorizer.auth.check_authenticated,
                lambda: authorizer.propose_and_respond(call, ops.LEASE_REVOKE, payload, request),
            )

    def keep_alive(self, call: ServiceCall) -> KeepAliveStream:
        stream = KeepAliveStream(call, self._member, self._authorizer, self._require_leader_streams)
        if is_required_leader_missing(call, self._member):
            call.finish(*status_of(NoLeaderError()))
        elif requires_leader(call):
            self._require_leader_streams[stream] = None
        return stream

    def close_without_leader(self) -> None:
        """Closes the streams whose clients require a leader. Called when the leader is lost."""
        for stream in list(self._require_leader_streams):
            stream.close(NoLeaderError())

    def time_to_live(self, call: ServiceCall, request: pb.LeaseTimeToLiveRequest) -> None:
        def on_result(result: LeaseResponse | EtcdError) -> None:
            if isinstance(result, EtcdError):
                call.fail(*status_of(result))
                return
            if result.ttl_s < 0 and self._member.outcomes is not None:
                self._member.outcomes.add_missing_lease("LeaseTimeToLive", request.ID)
            response = pb.LeaseTimeToLiveResponse(ID=request.ID, TTL=result.ttl_s, grantedTTL=result.granted_ttl_s)
            if request.keys and result.ttl_s >= 0:
                # Only the leader knows the TTL. The keys are replicated, and too many for a message between members.
                self._member.read_barrier(partial(self._enqueue_keys, call, response))
            else:
                call.respond(self._member.header(self._member.store.revision), response.SerializeToString())

        authorizer = self._authorizer
        authorizer.check(
            call,
            authorizer.auth.check_authenticated,
            lambda: self._member.leader_requests.time_to_live(request.ID, on_result),
        )

    def _enqueue_keys(self, call: ServiceCall, response: pb.LeaseTimeToLiveResponse, error: EtcdError | None) -> None:
        if error is not None:
            call.fail(*status_of(error))
            return
        lease = self._member.lessor.find(response.ID)
        key_count = 0 if lease is None else len(lease.keys)
        self._fair_queue.run(call, self._respond_with_keys(call, response), lambda: key_count)

    def _respond_with_keys(self, call: ServiceCall, response: pb.LeaseTimeToLiveResponse) -> Steps[None]:
        member = self._member
        if member.is_write_paused:  # that write may have detached some of its keys already
            member.read_barrier(partial(self._enqueue_keys, call, response))
            return
        header = member.header(member.store.revision)
        lease = member.lessor.find(response.ID)
        if lease is None:  # revoked since the leader's response
            call.respond(header, pb.LeaseTimeToLiveResponse(ID=response.ID, TTL=-1).SerializeToString())
            return
        self._check_readable(call, [lease])
        pieces = [header, response.SerializeToString()]
        # The keys of a lease have no history, so the list is copied. That copies only references.
        for keys in batched(list(lease.keys), member.config.step_records, strict=False):
            pieces.append(pb.LeaseTimeToLiveResponse(keys=keys).SerializeToString())
            yield RECORD_COST * len(keys) + len(pieces[-1])
        call.respond(*pieces)

    def _check_readable(self, call: ServiceCall, leases: Sequence[Lease]) -> None:
        """Raises an error unless the user of the call may read all keys of these leases."""
        auth = self._authorizer.auth
        if auth.is_enabled:
            auth_info = auth.exempt_admin(self._authorizer.get_auth_info(call))
            for lease in leases:
                check_keys(auth.check_range, auth_info, lease.keys)

    def leases(self, call: ServiceCall, request: pb.LeaseLeasesRequest) -> None:
        """Lists the leases in this member's state, in order of expiry."""
        self._authorizer.check(
            call,
            self._authorizer.auth.check_authenticated,
            lambda: self._fair_queue.run(call, self._list(call), lambda: len(self._member.lessor)),
        )

    def _list(self, call: ServiceCall) -> Steps[None]:
        member = self._member
        pieces = [member.header(member.store.revision)]
        ordered = yield from member.lessor.sort_leases(member.config.step_records)
        for leases in batched(ordered, member.config.step_records, strict=False):
            self._check_readable(call, leases)
            statuses: list[Any] = [{"ID": lease.id} for lease in leases]  # messages would take twice as long
            pieces.append(pb.LeaseLeasesResponse(leases=statuses).SerializeToString())
            yield RECORD_COST * len(leases)
        call.respond(*pieces)


class KeepAliveStream:
    """A LeaseKeepAlive stream, which replies to its requests in order.

    Renewals go to the leader in batches: a client renews all its leases on one stream, and a response from the leader may
    take as long as a write. The next batch waits for this one. So a renewal that is stuck at a frozen leader blocks the
    later ones, as in etcd, which handles them one by one.

    The header is taken before the renewal, so a successful response never has a revision at or after the lease's
    expiry. The stream is closed if more than the member's `max_pending_requests` are pending.
    """

    __slots__ = ("_call", "_member", "_authorizer", "_group", "_renewals", "_waiting", "_is_half_closed")

    def __init__(
        self, call: ServiceCall, member: Member, authorizer: RpcAuthorizer, group: dict[KeepAliveStream, None]
    ) -> None:
        """Creates the stream. `group` holds the streams that require a leader; a stream leaves it when it closes."""
        self._call = call
        self._member = member
        self._authorizer = authorizer
        self._group = group
        self._renewals: deque[_Renewal] = deque()
        """The renewals of the present batch without a response yet, in request order."""
        self._waiting: list[int] = []
        """The lease IDs of the next batch."""
        self._is_half_closed = False

    def on_message(self, payload: bytes) -> None:
        if not self._call.is_active:
            return
        request = decode(pb.LeaseKeepAliveRequest, payload, self._call)
        if request is None:
            self.on_cancel()
            return
        if len(self._renewals) + len(self._waiting) >= self._member.config.max_pending_requests:
            self.close(TooManyRequestsError())
            return
        self._waiting.append(request.ID)
        if not self._renewals:
            self._begin_batch()

    def _begin_batch(self) -> None:
        header = self._member.header(self._member.store.revision)
        batch = [_Renewal(lease, header) for lease in self._waiting]
        self._waiting.clear()
        self._renewals.extend(batch)
        for renewal in batch:
            if self._call.is_active:
                self._renew(renewal)

    def _renew(self, renewal: _Renewal) -> None:
        if self._authorizer.auth.is_enabled:
            try:
                auth_info = self._authorizer.auth.exempt_admin(self._authorizer.get_auth_info(self._call))
                self._authorizer.auth.check_authenticated(auth_info)
                check_lease_keys(self._member.applier.state, auth_info, renewal.lease)
            except EtcdError as error:
                self._on_result(renewal, error)
                return
        self._member.leader_requests.renew(renewal.lease, partial(self._on_result, renewal))

    def _on_result(self, renewal: _Renewal, result: LeaseResponse | EtcdError) -> None:
        renewal.result = result
        renewals = self._renewals
        while renewals and (first := renewals[0].result) is not None:
            if isinstance(first, EtcdError):
                self.close(first)
                return
            renewal = renewals.popleft()
            if first.ttl_s <= 0 and self._member.outcomes is not None:
                self._member.outcomes.add_missing_lease("LeaseKeepAlive", renewal.lease)
            response = pb.LeaseKeepAliveResponse(ID=renewal.lease, TTL=first.ttl_s)
            self._call.send(renewal.header, response.SerializeToString())
        if self._waiting and not renewals:
            self._begin_batch()
        else:
            self._finish_if_done()

    def _finish_if_done(self) -> None:
        if self._is_half_closed and not self._renewals:
            self._group.pop(self, None)
            self._call.finish()

    def close(self, error: EtcdError) -> None:
        self.on_cancel()
        self._call.finish(*status_of(error))

    def on_half_close(self) -> None:
        self._is_half_closed = True
        self._finish_if_done()

    def on_cancel(self) -> None:
        self._group.pop(self, None)
        self._renewals.clear()
        self._waiting.clear()

    def on_drain(self) -> None:
        """Does nothing: responses are small."""


class _Renewal:
    """One renewal request on a stream, with the header for its response."""

    __slots__ = ("lease", "header", "result")

    def __init__(self, lease: int, header: bytes) -> None:
        self.lease = lease
        self.header = header
        self.result: LeaseResponse | EtcdError | None = None
