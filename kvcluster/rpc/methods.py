"""Builds the table of all gRPC methods (path → handler) that the transports serve.

`RpcServices.methods` is the table. Call `tick` with every tick of the member.

Upstream: server/etcdserver/api/v3rpc/grpc.go.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from kvcluster import pb
from kvcluster.auth import AuthInfo
from kvcluster.member import MAX_TXN_OPS, Member
from kvcluster.rpc.auth import AuthService
from kvcluster.rpc.authorizer import RpcAuthorizer, require_admin, require_user
from kvcluster.rpc.cluster import ClusterService
from kvcluster.rpc.decoding import UnaryHandler, build_unary_handler
from kvcluster.rpc.downgrade import DowngradeHandler
from kvcluster.rpc.election import ElectionService, ObserveStream
from kvcluster.rpc.fair import FairQueue
from kvcluster.rpc.health import HEALTH_METHODS
from kvcluster.rpc.kv import KvService
from kvcluster.rpc.learner import restrict_to_learner
from kvcluster.rpc.lease import LeaseService
from kvcluster.rpc.lock import LockService
from kvcluster.rpc.maintenance import MaintenanceService
from kvcluster.rpc.passwords import DEFAULT_COST, Offload, run_inline
from kvcluster.rpc.quota import Quota
from kvcluster.rpc.range_stream import RangeStreams
from kvcluster.rpc.recipe import Recipes
from kvcluster.rpc.reflection import REFLECTION_METHODS
from kvcluster.rpc.snapshot import SnapshotService
from kvcluster.rpc.tokens import DEFAULT_TTL_S, build_tokens
from kvcluster.rpc.watch import WatchService
from kvcluster.support.timing.clock import Clock, SystemClock
from kvcluster.wire import BIDI, SERVER_STREAM, UNARY, Methods, RpcMethod

PROGRESS_INTERVAL_S: Final = 600.0
"""etcd's --watch-progress-notify-interval."""
MAX_LEADERLESS_CHECKS: Final = 3
"""etcd's maxNoLeaderCnt."""
GRPC_OVERHEAD_BYTES: Final = 512 * 1024
"""As in etcd, a gRPC message may exceed the largest request by this much."""


class AuthOptions(NamedTuple):
    """Client authentication settings."""

    # etcd's --auth-token, --auth-token-ttl and --bcrypt-cost.
    token: str = "simple"
    token_ttl_s: int = DEFAULT_TTL_S
    bcrypt_cost: int = DEFAULT_COST
    # Whether the name in a client certificate is the user (--client-cert-auth).
    use_common_name: bool = False


_GUARDS: Final[dict[bytes, Callable[[RpcAuthorizer, AuthInfo], None]]] = {
    b"/etcdserverpb.Cluster/MemberAdd": require_admin,
    b"/etcdserverpb.Cluster/MemberRemove": require_admin,
    b"/etcdserverpb.Cluster/MemberUpdate": require_admin,
    b"/etcdserverpb.Cluster/MemberPromote": require_admin,
    b"/etcdserverpb.Cluster/MemberList": require_user,
    b"/etcdserverpb.Maintenance/Status": require_user,
    b"/etcdserverpb.Maintenance/Defragment": require_admin,
    b"/etcdserverpb.Maintenance/Hash": require_admin,
    b"/etcdserverpb.Maintenance/HashKV": require_admin,
    b"/etcdserverpb.Maintenance/MoveLeader": require_admin,
    b"/etcdserverpb.Maintenance/Downgrade": require_admin,
}
"""The permission that each RPC requires if authentication is enabled. RPCs that are not listed check it themselves."""


class RpcServices:
    """The services of one member."""

    def __init__(
        self,
        member: Member,
        *,
        # Limit on operations in a transaction (etcd's --max-txn-ops).
        max_txn_ops: int = MAX_TXN_OPS,
        # Interval between watch progress notifications.
        progress_interval_s: float = PROGRESS_INTERVAL_S,
        # Limit on the store's size. 0: none.
        quota_bytes: int = 0,
        auth: AuthOptions = AuthOptions(),  # noqa: B008 - an immutable value
        # Runs slow functions, such as a password check.
        offload: Offload = run_inline,
        # Whether calls without a token count as calls from the server itself.
        trusts_callers: bool = False,
        # Returns for how many seconds this member has been connected to another one; 0: not connected.
        up_s: Callable[[int], float] = lambda member: math.inf,
        # Whether membership changes that endanger the quorum are rejected (etcd's --strict-reconfig-check).
        strict_reconfig_check: bool = True,
        max_learners: int = 1,
        # The clock by which JWTs expire. None: the system's.
        clock: Clock | None = None,
        # Returns the method to serve instead of the one at a path, for fault injection.
        intercept: Callable[[bytes, RpcMethod], RpcMethod] | None = None,
    ) -> None:
        """Creates the services. Raises ConfigError for invalid token keys."""
        self.quota_bytes = quota_bytes
        self._tokens = build_tokens(member, auth.token, auth.token_ttl_s, clock or SystemClock())
        self._trusts_callers = trusts_callers
        authorizer = RpcAuthorizer(
            member, self._tokens, use_common_name=auth.use_common_name, trusts_callers=trusts_callers
        )
        self.peek_user = authorizer.peek_user
        self._quota = Quota(member, authorizer, quota_bytes)
        fair_queue = FairQueue(member)
        kv = KvService(member, authorizer, max_txn_ops, self._quota, fair_queue)
        self.range_times = kv.range_times
        lease = self._lease = LeaseService(member, authorizer, self._quota, fair_queue)
        users = AuthService(member, authorizer, self._tokens, bcrypt_cost=auth.bcrypt_cost, offload=offload)
        cluster = ClusterService(member, up_s, strict_reconfig_check, max_learners)
        maintenance = MaintenanceService(member, authorizer, quota_bytes, fair_queue)
        self._range_streams = RangeStreams(member, authorizer, fair_queue)
        self.recipes = Recipes(member, authorizer, fair_queue)
        lock = LockService(member)
        election = ElectionService(member)
        self._snapshots = SnapshotService(member, authorizer, fair_queue)
        self.watch = WatchService(
            member,
            authorizer,
            progress_ticks=max(round(progress_interval_s * 1000 / member.config.tick_ms), 1),
            max_response_bytes=member.config.max_request_bytes + GRPC_OVERHEAD_BYTES,
        )
        decoded, recipe = partial(build_unary_handler, member), self.recipes.handler
        handlers: dict[bytes, UnaryHandler] = {
            **users.handlers(),
            b"/etcdserverpb.KV/Range": kv.range,
            b"/etcdserverpb.KV/Put": kv.put,
            b"/etcdserverpb.KV/DeleteRange": kv.delete_range,
            b"/etcdserverpb.KV/Txn": kv.txn,
            b"/etcdserverpb.KV/Compact": kv.compact,
            b"/etcdserverpb.Lease/LeaseGrant": lease.grant,
            b"/etcdserverpb.Lease/LeaseRevoke": lease.revoke,
            b"/etcdserverpb.Lease/LeaseTimeToLive": decoded(pb.LeaseTimeToLiveRequest, lease.time_to_live),
            b"/etcdserverpb.Lease/LeaseLeases": decoded(pb.LeaseLeasesRequest, lease.leases),
            b"/etcdserverpb.Cluster/MemberAdd": decoded(pb.MemberAddRequest, cluster.member_add),
            b"/etcdserverpb.Cluster/MemberRemove": decoded(pb.MemberRemoveRequest, cluster.member_remove),
            b"/etcdserverpb.Cluster/MemberUpdate": decoded(pb.MemberUpdateRequest, cluster.member_update),
            b"/etcdserverpb.Cluster/MemberPromote": decoded(pb.MemberPromoteRequest, cluster.member_promote),
            b"/etcdserverpb.Cluster/MemberList": decoded(pb.MemberListRequest, cluster.member_list),
            b"/etcdserverpb.Maintenance/Status": decoded(pb.StatusRequest, maintenance.status),
            b"/etcdserverpb.Maintenance/Alarm": decoded(pb.AlarmRequest, maintenance.alarm),
            b"/etcdserverpb.Maintenance/MoveLeader": decoded(pb.MoveLeaderRequest, maintenance.move_leader),
            b"/etcdserverpb.Maintenance/Defragment": decoded(pb.DefragmentRequest, maintenance.defragment),
            b"/etcdserverpb.Maintenance/Hash": decoded(pb.HashRequest, maintenance.hash),
            b"/etcdserverpb.Maintenance/HashKV": decoded(pb.HashKVRequest, maintenance.hash_kv),
            b"/etcdserverpb.Maintenance/Downgrade": decoded(pb.DowngradeRequest, DowngradeHandler(member)),
            b"/v3lockpb.Lock/Lock": recipe(pb.LockRequest, lock.lock),
            b"/v3lockpb.Lock/Unlock": recipe(pb.UnlockRequest, lock.unlock),
            b"/v3electionpb.Election/Campaign": recipe(pb.CampaignRequest, election.campaign),
            b"/v3electionpb.Election/Proclaim": recipe(pb.ProclaimRequest, election.proclaim),
            b"/v3electionpb.Election/Resign": recipe(pb.ResignRequest, election.resign),
            b"/v3electionpb.Election/Leader": recipe(pb.LeaderRequest, election.leader),
        }
        for path, check in _GUARDS.items():
            handlers[path] = authorizer.guard(check, handlers[path])
        bulk_streams = {
            b"/etcdserverpb.KV/RangeStream": self._range_streams.open,
            b"/etcdserverpb.Maintenance/Snapshot": self._snapshots.open,
        }
        self.methods: dict[bytes, RpcMethod] = {
            **HEALTH_METHODS,
            **REFLECTION_METHODS,
            **{path: RpcMethod(UNARY, handler) for path, handler in handlers.items()},
            **{path: RpcMethod(SERVER_STREAM, handler, is_bulk=True) for path, handler in bulk_streams.items()},
            b"/v3electionpb.Election/Observe": RpcMethod(
                SERVER_STREAM, lambda call: ObserveStream(call, election, self.recipes)
            ),
            b"/etcdserverpb.Watch/Watch": RpcMethod(BIDI, self.watch.watch, can_wait=True),
            b"/etcdserverpb.Lease/LeaseKeepAlive": RpcMethod(BIDI, lease.keep_alive),
        }
        """The methods by path."""
        self._member = member
        self._leaderless_checks = 0
        self._unrestricted = dict(self.methods)
        self._intercept = intercept
        self._is_restricted: bool | None = None
        member.on_membership.append(self._observe_membership)
        self._observe_membership()

    def _observe_membership(self) -> None:
        """Serves the restricted table while the member is a learner."""
        if self._member.is_learner != self._is_restricted:
            self._is_restricted = self._member.is_learner
            self._update_methods()

    def _update_methods(self) -> None:
        """Changes the table in place, because transports keep it."""
        methods: Methods = restrict_to_learner(self._unrestricted) if self._is_restricted else self._unrestricted
        if self._intercept is not None:
            methods = {path: self._intercept(path, method) for path, method in methods.items()}
        self.methods.update(methods)

    def _check_leader(self) -> None:
        """Closes the streams that require a leader, if the last checks have all found none (etcd: monitorLeader).

        There is one check per election timeout. So a stream ends two to three election timeouts after its member has lost
        the leader.
        """
        if self._member.leader:
            self._leaderless_checks = 0
            return
        self._leaderless_checks += 1
        if self._leaderless_checks >= MAX_LEADERLESS_CHECKS:
            self._lease.close_without_leader()
            self.recipes.close_without_leader()
            self.watch.close_without_leader()

    def tick(self) -> None:
        """Ticks the services."""
        if self._member.now_tick % self._member.config.election_ticks == 0:
            self._check_leader()
        self._quota.tick()
        self._snapshots.tick()
        self.recipes.tick()
        self._range_streams.tick()
        self.watch.tick()
        self.follow_lease_clock()

    def follow_lease_clock(self) -> None:
        """Expires tokens and sends progress notifications. Call it also when the lease clock jumps between two ticks."""
        # The services of embedded clients do not see the calls that keep a token alive.
        if not self._trusts_callers:
            self._tokens.tick()
        self.watch.notify_progress()
