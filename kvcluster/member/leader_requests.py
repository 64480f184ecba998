"""Requests that only the leader can serve: lease keep-alive, lease TTL, and whether a learner has caught up.

Other members forward them to the leader. A request waits while no leader is known. It is idempotent, and is retried
periodically and when the leader changes, because messages may be lost. Eventually it times out. If no leader is known
at that time, its error is "no leader" (etcd: waitLeader).

Followers may apply an entry before their leader does, and a leader may have been replaced without knowing it. So that
no response is older than what the requesting member or its client has seen, the leader waits before it responds:

- For an unknown lease, it waits for a read barrier, because the lease may just have been granted.
- During a large write, which may take longer than a TTL, it waits only if a committed entry revokes the lease.
- For a renewal by one of its own clients, it does not wait (etcd: FastLeaseKeepAlive).
- Otherwise it waits until it has applied all entries that were committed when the request arrived.

The renewal of a lease that has expired but is not revoked yet gets no response: it is retried until the revocation has
been applied. So a client never learns that a lease has expired before its keys are deleted.

Upstream: LeaseRenew and LeaseTimeToLive in server/etcdserver/v3_server.go, and server/lease/leasehttp.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from kvcluster.errors import EtcdError, NoLeaderError, RequestTimeoutError, TooManyRequestsError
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


class LeaderRequests:
    """The pending leader requests of one member. `outbox` holds the messages for the next Ready.

    Each request calls its `done` callback once: with the response, or with an error, which is TooManyRequestsError if
    `max_pending_requests` are pending.
    """

    __slots__ = ("outbox", "_config", "_member", "_lessor", "_in_sync", "_respond", "_when_applied", "_read_barrier", "_number",
                 "_pending", "_unsent", "_leader", "_timeout_tick", "_stopped", "pending_revocations")  # fmt: skip

    def __init__(
        self,
        config: MemberConfig,
        lessor: Lessor,
        in_sync: Callable[[int], bool],
        respond: Callable[[ResponseCallback, LeaseResponse | EtcdError], object],
        when_applied: Callable[[Done], object],
        read_barrier: Callable[[Done], object],
    ) -> None:
        """Creates an empty table of requests.

        Args:
            in_sync: Returns whether a learner has nearly the whole log. Called on the leader only.
            respond: Calls a `done` callback and handles its exceptions.
            when_applied: The member's method of that name.
            read_barrier: The member's method of that name.
        """
        self.outbox: list[LeaseRequest | LeaseResponse] = []
        self.pending_revocations: PendingRevocations | None = None
        """Set by the member while a large write is paused."""
        self._config = config
        self._member = config.id
        self._lessor = lessor
        self._in_sync = in_sync
        self._respond = respond
        self._when_applied = when_applied
        self._read_barrier = read_barrier
        self._leader = NO_MEMBER
        self._timeout_tick = 0
        self._stopped: EtcdError | None = None
        # Each incarnation of a member has its own range of request numbers, so that late responses to an earlier
        # incarnation match no request.
        self._number = (config.incarnation & 0xFFFF_FFFF) << 32
        self._pending: dict[int, tuple[int, int, ResponseCallback, int]] = {}  # number → kind, lease, done, deadline
        self._unsent: dict[int, None] = {}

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
            self._pending[self._number] = (kind, lease, done, self._timeout_tick + self._config.request_timeout_ticks)
            self._unsent[self._number] = None
            self.flush(self._leader)

    # ---- called by the member ----

    def flush(self, leader: int) -> None:
        """Serves or sends the requests that are not in flight. `leader` is NO_MEMBER if there is none."""
        self._leader = leader
        is_own = leader == self._member
        if not self._unsent or leader == NO_MEMBER or (is_own and not self._lessor.is_primary):
            return
        unsent, self._unsent = self._unsent, {}
        for number in unsent:
            kind, lease, _, _ = self._pending[number]
            request = LeaseRequest(kind, leader, self._member, number, lease)
            if is_own:
                self.on_request(request)
            else:
                self.outbox.append(request)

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
        elif request.sender == self._member and request.type == RENEW:
            respond(None)
        else:
            self._when_applied(respond)

    def _send_response(self, request: LeaseRequest, error: EtcdError | None) -> None:
        response = self._build_response(request) if error is None else None
        if response is None:
            return
        if request.sender == self._member:
            self.on_response(response)
        else:
            self.outbox.append(response)

    def on_response(self, response: LeaseResponse) -> None:
        """Handles a response of the leader. If that member is no longer the leader, the request is sent again."""
        if response.number not in self._pending:
            return
        if response.ttl_s == NOT_LEADER:
            self._unsent[response.number] = None
            return
        self._unsent.pop(response.number, None)
        _, _, done, _ = self._pending.pop(response.number)
        self._respond(done, response)

    def resend_all(self) -> None:
        """Marks all pending requests for resending."""
        self._unsent = dict.fromkeys(self._pending)

    def tick(self, now_tick: int, timeout_tick: int) -> None:
        """Fails the requests that have timed out by the member's clock for timeouts, and periodically retries the others."""
        self._timeout_tick = timeout_tick
        for number in [number for number, (_, _, _, deadline) in self._pending.items() if deadline <= timeout_tick]:
            _, _, done, _ = self._pending.pop(number)
            self._unsent.pop(number, None)
            self._respond(done, NoLeaderError() if self._leader == NO_MEMBER else RequestTimeoutError())
        if now_tick % self._config.read_retry_ticks == 0:
            self.resend_all()

    def stop(self, error: EtcdError) -> None:
        """Fails all pending and future requests with `error`."""
        self._stopped = error
        pending, self._pending = self._pending, {}
        self._unsent.clear()
        for _, _, done, _ in pending.values():
            self._respond(done, error)

    def _build_response(self, request: LeaseRequest) -> LeaseResponse | None:
        """Builds the response, or returns None if the request must be retried.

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
            if stored_lease is not None and lessor.is_expired(lease):
                return None
            ttl_s = lessor.renew(lease) if stored_lease is not None else 0
            return build(ttl_s, ttl_s)
        if stored_lease is None:
            return build(-1, 0)
        return build(lessor.remaining_s(lease), stored_lease.ttl_s)
