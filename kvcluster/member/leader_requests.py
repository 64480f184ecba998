"""Requests that only the leader can serve: lease keep-alive, lease TTL, and whether a learner has caught up.

Other members forward them to the leader. During a failover they fare as in etcd, which makes an HTTP request for each:

    due ──a leader is known──▶ sent to that member ──its response──▶ done
     │ ▲                            │ it is no longer the leader, or its connection is lost
     │ └────────────────────────────┘
     └──no leader is known──▶ due again after an election timeout (etcd: waitLeader)

A request stays with the member that it was sent to, even after another leader is elected. So if the leader is frozen or
partitioned, a renewal fails only with the request timeout, and a shorter lease expires meanwhile. If a request times out
while it waits for a leader, its error is "no leader".

Followers may apply an entry before their leader does, and a leader may have been replaced without knowing it. So that
no response is older than what the requesting member or its client has seen, the leader waits before it responds:

- For an unknown lease, it waits for a read barrier, because the lease may just have been granted.
- During a large write, which may take longer than a TTL, it waits only if a committed entry revokes the lease.
- After a freeze, it waits for a read barrier, because a successor may have revoked the lease (etcd: ensureLeadership).
- For a renewal by one of its own clients, it does not wait (etcd: FastLeaseKeepAlive).
- Otherwise it waits until it has applied all entries that were committed when the request arrived.

The renewal of a lease that has expired but is not revoked yet waits on the leader until the revocation has
been applied. So a client never learns that a lease has expired before its keys are deleted.

Upstream: LeaseRenew and LeaseTimeToLive in server/etcdserver/v3_server.go, and server/lease/leasehttp.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from functools import partial

from kvcluster.errors import EtcdError, LeaseNotFoundError, NoLeaderError, RequestTimeoutError, TooManyRequestsError
from kvcluster.lease import Lessor
from kvcluster.member.apply_loop import PendingRevocations
from kvcluster.member.config import MemberConfig
from kvcluster.member.peer_messages import (
    IN_SYNC,
    NOT_LEADER,
    RENEW,
    TIME_TO_LIVE,
    LeaseRequest,
    LeaseResponse,
)
from kvcluster.member.reads import Done
from kvcluster.raft import NO_MEMBER

ResponseCallback = Callable[[LeaseResponse | EtcdError], object]


class _Pending:
    """A request without a response.

    Attributes:
        due_tick: When it is sent, or sent again: a message may be lost, and the request is idempotent.
        target: The member that it was sent to, or NO_MEMBER if the next attempt must look for the leader.
        awaits_leader: Whether the last attempt has found no leader.
    """

    __slots__ = ("number", "kind", "lease", "done", "deadline_tick", "due_tick", "target", "awaits_leader")

    def __init__(self, number: int, kind: int, lease: int, done: ResponseCallback, deadline_tick: int) -> None:
        self.number = number
        self.kind = kind
        self.lease = lease
        self.done = done
        self.deadline_tick = deadline_tick
        self.due_tick = 0
        self.target = NO_MEMBER
        self.awaits_leader = False

    def on_attempt_failed(self) -> None:
        """Makes the request due at the next tick. (etcd waits 50 ms.)"""
        self.target = NO_MEMBER
        self.due_tick = 0


class LeaderRequests:
    """The pending leader requests of one member. `outbox` holds the messages for the next Ready.

    Each request calls its `done` callback once: with the response, or with an error, which is TooManyRequestsError if
    `max_pending_requests` are pending.
    """

    __slots__ = (
        "outbox",
        "_config",
        "_member",
        "_lessor",
        "_in_sync",
        "_respond",
        "_when_applied",
        "_read_barrier",
        "_number",
        "_pending",
        "_now_tick",
        "_leader",
        "_timeout_tick",
        "_stopped",
        "_unreachable",
        "pending_revocations",
        "is_stalled",
        "_late_renewals",
    )

    def __init__(
        self,
        config: MemberConfig,
        lessor: Lessor,
        unreachable: Container[int],
        in_sync: Callable[[int], bool],
        respond: Callable[[ResponseCallback, LeaseResponse | EtcdError], object],
        when_applied: Callable[[Done], object],
        read_barrier: Callable[[Done], object],
    ) -> None:
        """Creates an empty table of requests.

        Args:
            unreachable: The IDs of the peers without a connection. The member keeps it up to date.
            in_sync: Returns whether a learner has nearly the whole log. Called on the leader only.
            respond: Calls a `done` callback and handles its exceptions.
            when_applied: The member's method of that name.
            read_barrier: The member's method of that name.
        """
        self.outbox: list[LeaseRequest | LeaseResponse] = []
        self.pending_revocations: PendingRevocations | None = None
        """Set by the member while a large write is paused."""
        self.is_stalled: Callable[[], bool] = lambda: False
        """Set by the driver. Returns whether the member has just missed several ticks, as after a freeze."""
        self._config = config
        self._member = config.id
        self._lessor = lessor
        self._unreachable = unreachable
        self._in_sync = in_sync
        self._respond = respond
        self._when_applied = when_applied
        self._read_barrier = read_barrier
        self._leader = NO_MEMBER
        self._now_tick = 0
        self._timeout_tick = 0
        self._stopped: EtcdError | None = None
        # Each incarnation of a member has its own range of request numbers, so that late responses to an earlier
        # incarnation match no request.
        self._number = (config.incarnation & 0xFFFF_FFFF) << 32
        self._pending: dict[int, _Pending] = {}
        self._late_renewals: dict[tuple[int, int], LeaseRequest] = {}
        """On the leader: the renewals that wait for the revocation of their lease, by their sender and number."""

    def __len__(self) -> int:
        """Returns the number of requests without a response."""
        return len(self._pending)

    def renew(self, lease: int, done: ResponseCallback) -> None:
        """Renews a lease. In the response, ttl_s is 0 if there is no such lease."""
        self._add(RENEW, lease, done)

    def time_to_live(self, lease: int, done: ResponseCallback) -> None:
        """Queries a lease's remaining TTL. In the response, ttl_s is -1 if there is no such lease."""
        self._add(TIME_TO_LIVE, lease, done)

    def is_in_sync(self, learner: int, done: ResponseCallback) -> None:
        """Queries whether a learner can be promoted. In the response, ttl_s is 1 if it can."""
        self._add(IN_SYNC, learner - (learner >> 63 << 64), done)

    def _add(self, kind: int, lease: int, done: ResponseCallback) -> None:
        if self._stopped is not None:
            done(self._stopped)
        elif len(self._pending) >= self._config.max_pending_requests:
            done(TooManyRequestsError())
        else:
            self._number += 1
            deadline_tick = self._timeout_tick + self._config.request_timeout_ticks
            pending = self._pending[self._number] = _Pending(self._number, kind, lease, done, deadline_tick)
            self._attempt(pending)

    def _attempt(self, pending: _Pending) -> None:
        """Serves or sends a request, or lets it wait for a leader."""
        if pending.target == NO_MEMBER:
            pending.target = self._leader
        pending.awaits_leader = pending.target == NO_MEMBER
        if pending.awaits_leader:
            pending.due_tick = self._now_tick + self._config.election_ticks
            return
        if pending.target in self._unreachable:
            pending.on_attempt_failed()
            return
        pending.due_tick = self._now_tick + self._config.read_retry_ticks
        request = LeaseRequest(pending.kind, pending.target, self._member, pending.number, pending.lease)
        if pending.target == self._member:
            self.on_request(request)
        else:
            self.outbox.append(request)

    # ---- called by the member ----

    def set_leader(self, leader: int) -> None:
        """Records a change of the leader. `leader` is NO_MEMBER if there is none."""
        self._leader = leader
        if leader != NO_MEMBER:
            return
        # etcd retries all requests but renewals without a backoff. So they notice even the shortest election, and then
        # wait for an election timeout.
        for pending in self._pending.values():
            if pending.kind != RENEW and pending.target == NO_MEMBER and not pending.awaits_leader:
                self._attempt(pending)

    def on_unreachable(self, id: int) -> None:
        """Lets the requests that were sent to a member look for the leader again, because its connection is lost."""
        for pending in self._pending.values():
            if pending.target == id:
                pending.on_attempt_failed()

    def on_request(self, request: LeaseRequest) -> None:
        """Handles a request of any member, on the leader. If there is no response yet, the requesting member retries."""
        respond = partial(self._send_response, request)
        if not self._lessor.is_primary:
            respond(None)
        elif self._lessor.find(request.lease) is None:
            self._read_barrier(respond)
        elif self.pending_revocations is not None:
            if self.pending_revocations.includes(request.lease):
                self._when_applied(respond)
            else:
                respond(None)
        elif self.is_stalled():
            self._read_barrier(respond)
        elif request.sender == self._member and request.type == RENEW:
            respond(None)
        else:
            self._when_applied(respond)

    def _send_response(self, request: LeaseRequest, error: EtcdError | None) -> None:
        if error is not None and self._lessor.is_primary:
            return
        response = self._build_response(request)
        if response is None:
            self._late_renewals[request.sender, request.number] = request
            return
        if request.sender == self._member:
            self.on_response(response)
        else:
            self.outbox.append(response)

    def on_response(self, response: LeaseResponse) -> None:
        """Handles a response of the leader. If that member is no longer the leader, the request is sent again."""
        pending = self._pending.get(response.number)
        if pending is None:
            return
        if response.ttl_s != NOT_LEADER:
            del self._pending[response.number]
            self._respond(pending.done, response)
        elif response.sender == pending.target:
            pending.on_attempt_failed()

    def tick(self, now_tick: int, timeout_tick: int) -> None:
        """Fails the requests that have timed out by the member's clock for timeouts, and sends those that are due."""
        self._now_tick = now_tick
        self._timeout_tick = timeout_tick
        late_renewals, self._late_renewals = self._late_renewals, {}
        for request in late_renewals.values():
            self.on_request(request)
        for pending in list(self._pending.values()):
            if pending.deadline_tick <= timeout_tick:
                del self._pending[pending.number]
                self._respond(pending.done, NoLeaderError() if pending.awaits_leader else RequestTimeoutError())
            elif pending.due_tick <= now_tick:
                self._attempt(pending)

    def stop(self, error: EtcdError) -> None:
        """Fails all pending and future requests with `error`."""
        self._stopped = error
        requests, self._pending = self._pending, {}
        for pending in requests.values():
            self._respond(pending.done, error)

    def _build_response(self, request: LeaseRequest) -> LeaseResponse | None:
        """Builds the response, or returns None for the renewal of a lease that has expired and is not revoked yet.

        A lease is reported as missing only after its keys have been deleted (etcd: Lessor.Renew).
        """
        kind = request.type
        lease = request.lease
        lessor = self._lessor
        build = partial(LeaseResponse, request.sender, self._member, request.number)
        if not lessor.is_primary:
            return build(NOT_LEADER, 0)
        if kind == IN_SYNC:
            return build(int(self._in_sync(lease % (1 << 64))), 0)
        stored_lease = lessor.find(lease)
        if kind == RENEW:
            if stored_lease is None:
                return build(0, 0)
            try:
                ttl_s = lessor.renew(lease)
            except LeaseNotFoundError:
                return None
            return build(ttl_s, ttl_s)
        if stored_lease is None:
            return build(-1, 0)
        return build(lessor.remaining_s(lease), stored_lease.ttl_s)
