"""The Maintenance service: Status, Alarm, Hash, HashKV, MoveLeader, Defragment.

Snapshot and Downgrade have their own modules.

Upstream: server/etcdserver/api/v3rpc/maintenance.go.
"""

from __future__ import annotations

from kvcluster import pb
from kvcluster.errors import EtcdError, NoLeaderError
from kvcluster.member import Member, alarms_body, ops
from kvcluster.mvcc import hash_all, hash_at
from kvcluster.rpc.authorizer import RpcAuthorizer
from kvcluster.rpc.fair import FairQueue
from kvcluster.rpc.status import status_of
from kvcluster.rpc.version import CLUSTER_VERSION, SERVER_VERSION
from kvcluster.status_marker import STATUS_MARKER
from kvcluster.steps import RECORD_COST, Steps
from kvcluster.wire import ServiceCall, codes


class MaintenanceService:
    __slots__ = ("_member", "_authorizer", "_quota_bytes", "_fair_queue")

    def __init__(self, member: Member, authorizer: RpcAuthorizer, quota_bytes: int, fair_queue: FairQueue) -> None:
        self._fair_queue = fair_queue
        self._member = member
        self._authorizer = authorizer
        self._quota_bytes = quota_bytes

    def _respond(self, call: ServiceCall, body: bytes) -> None:
        call.respond(self._member.header(self._member.store.revision), body)

    def status(self, call: ServiceCall, request: pb.StatusRequest) -> None:
        member = self._member
        response = pb.StatusResponse(
            version=SERVER_VERSION,
            dbSize=member.applier.state.allocated_bytes,
            dbSizeInUse=member.applier.state.size_bytes,
            leader=member.leader,
            raftIndex=member.commit_index,
            raftTerm=member.term,
            raftAppliedIndex=member.applied_index,
            isLearner=member.is_learner,
            storageVersion=CLUSTER_VERSION,
            dbSizeQuota=self._quota_bytes,
            downgradeInfo=pb.DowngradeInfo(),
        )
        target = member.applier.state.downgrade_target
        if target:
            response.downgradeInfo.enabled, response.downgradeInfo.targetVersion = True, target
        if not member.leader:
            response.errors.append(str(NoLeaderError()))
        if member.disk_problem or not member.disk.has_space:
            response.errors.append(f"disk: {member.disk_problem or 'no space left'}")
        for kind, id in member.applier.state.alarms:
            response.errors.append(f"memberID:{id} alarm:{pb.AlarmType(kind).name} ")
        self._respond(call, response.SerializeToString() + STATUS_MARKER)

    def alarm(self, call: ServiceCall, request: pb.AlarmRequest) -> None:
        """Lists alarms after a read barrier, or activates or disarms one through the log."""
        if request.alarm not in tuple(pb.AlarmType):
            call.fail(codes.INVALID_ARGUMENT, f"etcdserver: unknown alarm type {request.alarm}")
            return
        member = self._member

        def list_alarms(error: EtcdError | None) -> None:
            if error is None:
                alarms = member.applier.state.alarms
                self._respond(call, alarms_body([alarm for alarm in alarms if request.alarm in (0, alarm[0])]))
            else:
                call.fail(*status_of(error))

        if request.action == pb.AlarmRequest.GET:
            self._authorizer.check(
                call, self._authorizer.auth.check_authenticated, lambda: member.read_barrier(list_alarms)
            )
        else:
            payload = request.SerializeToString()
            self._authorizer.check(
                call,
                self._authorizer.auth.check_admin,
                lambda: member.propose(
                    ops.ALARM, payload, lambda applied: self._authorizer.respond(call, applied), request
                ),
            )

    def move_leader(self, call: ServiceCall, request: pb.MoveLeaderRequest) -> None:
        """Transfers the leadership. The response has no header, as in etcd."""

        def done(error: EtcdError | None) -> None:
            if error is None:
                call.respond(b"")
            else:
                call.fail(*status_of(error))

        self._member.leadership.move(request.targetID, done)

    def defragment(self, call: ServiceCall, request: pb.DefragmentRequest) -> None:
        """Frees the disk space of compacted data on this member. The response has no header, as in etcd."""

        def done(error: EtcdError | OSError | None) -> None:
            if error is None:
                call.respond(b"")
            elif isinstance(error, EtcdError):
                call.fail(*status_of(error))
            else:
                call.fail(codes.UNKNOWN, f"failed to defragment: {error}")

        self._member.disk.defragment(done)

    def hash(self, call: ServiceCall, request: pb.HashRequest) -> None:
        self._fair_queue.run(call, self._hash(call), self._estimate_records)

    def hash_kv(self, call: ServiceCall, request: pb.HashKVRequest) -> None:
        """Hashes the store at a revision. As in etcd, compacting at that revision does not change the response."""
        self._fair_queue.run(call, self._hash_kv(call, request.revision), self._estimate_records)

    def _estimate_records(self) -> int:
        """Returns the number of small records that take as long to hash as the store."""
        return self._member.store.size_bytes // RECORD_COST

    def _hash(self, call: ServiceCall) -> Steps[None]:
        with self._member.store.view() as view:
            value = yield from hash_all(view)
        call.respond(self._member.header(view.revision), pb.HashResponse(hash=value).SerializeToString())

    def _hash_kv(self, call: ServiceCall, revision: int) -> Steps[None]:
        store = self._member.store
        is_compacted = revision > 0 and revision == store.compacted_revision
        compacted_revision = store.previous_compacted_revision if is_compacted else store.compacted_revision
        with store.view() as view:
            value = yield from hash_at(view, revision)
        response = pb.HashKVResponse(
            hash=value, compact_revision=compacted_revision, hash_revision=view.resolve(revision)
        )
        call.respond(self._member.header(view.revision), response.SerializeToString())
