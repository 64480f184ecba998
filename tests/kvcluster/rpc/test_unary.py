"""Unary calls of KV, Lease, Cluster and Maintenance: responses, errors, alarms, and members without a leader."""

from __future__ import annotations

from typing import Any

import pytest

from kvcluster import pb
from kvcluster.errors import StoppedError
from kvcluster.member import ops
from kvcluster.wire import UNARY, codes

from .conftest import Bench, FakeCall

INVALID, NOT_FOUND, EXHAUSTED, PRECONDITION, OUT_OF_RANGE = 3, 5, 8, 9, 11
UNIMPLEMENTED, INTERNAL, UNAVAILABLE, DATA_LOSS = 12, 13, 14, 15
NEEDS_LEADER = {"hasleader": "true"}


def op(**fields: Any) -> pb.RequestOp:
    return pb.RequestOp(**fields)


def test_response_header_identifies_cluster_member_revision_and_term(bench: Bench) -> None:
    header = bench.put(b"a").header
    assert (header.cluster_id, header.member_id) == (bench.member.cluster_id, 1)
    assert (header.revision, header.raft_term) == (2, bench.member.term)


def test_put_range_and_delete(bench: Bench) -> None:
    bench.put(b"a", b"1")
    assert bench.put(b"a", b"2", prev_kv=True).prev_kv.value == b"1"
    found = bench.call("KV/Range", pb.RangeRequest(key=b"a"))
    assert (found.count, found.kvs[0].value, found.header.revision) == (1, b"2", 3)
    assert bench.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"a")).deleted == 1
    assert bench.call("KV/Range", pb.RangeRequest(key=b"a", serializable=True)).count == 0


INVALID_REQUESTS = [
    ("KV/Range", pb.RangeRequest(sort_order=9), INVALID, "key is not provided"),
    ("KV/Range", pb.RangeRequest(key=b"a", sort_order=9), INVALID, "invalid sort option"),
    ("KV/Range", pb.RangeRequest(key=b"a", sort_target=5), INVALID, "invalid sort option"),
    ("KV/Range", pb.RangeRequest(key=b"a", sort_target=-1), INVALID, "invalid sort option"),
    ("KV/Range", pb.RangeRequest(key=b"a", revision=9), OUT_OF_RANGE, "mvcc: required revision is a future revision"),
    ("KV/Put", pb.PutRequest(value=b"v", ignore_value=True), INVALID, "key is not provided"),
    ("KV/Put", pb.PutRequest(key=b"a", value=b"v", ignore_value=True, ignore_lease=True, lease=1), INVALID,
     "value is provided"),
    ("KV/Put", pb.PutRequest(key=b"a", ignore_lease=True, lease=1), INVALID, "lease is provided"),
    ("KV/Put", pb.PutRequest(key=b"a", ignore_lease=True), INVALID, "key not found"),
    ("KV/Put", pb.PutRequest(key=b"a", lease=1), NOT_FOUND, "requested lease not found"),
    ("KV/DeleteRange", pb.DeleteRangeRequest(), INVALID, "key is not provided"),
    ("KV/Compact", pb.CompactionRequest(revision=9), OUT_OF_RANGE, "mvcc: required revision is a future revision"),
    ("KV/Compact", pb.CompactionRequest(revision=-1), OUT_OF_RANGE, "mvcc: required revision has been compacted"),
    ("KV/Txn", pb.TxnRequest(compare=[pb.Compare()] * 129), INVALID, "too many operations in txn request"),
    ("KV/Txn", pb.TxnRequest(compare=[pb.Compare()], success=[op()]), INVALID, "key is not provided"),
    ("KV/Txn", pb.TxnRequest(success=[op()]), INVALID, "key not found"),
    ("KV/Txn", pb.TxnRequest(failure=[op(request_range=pb.RangeRequest(key=b"a", sort_order=9))]), INVALID,
     "invalid sort option"),
    ("KV/Txn", pb.TxnRequest(success=[op(request_put=pb.PutRequest(key=b"a"))] * 2), INVALID,
     "duplicate key given in txn request"),
    ("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=9_000_000_001), OUT_OF_RANGE, "too large lease TTL"),
    ("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=5), NOT_FOUND, "requested lease not found"),
    ("Maintenance/HashKV", pb.HashKVRequest(revision=9), OUT_OF_RANGE, "mvcc: required revision is a future revision"),
]  # fmt: skip


@pytest.mark.parametrize("name, request_, code, message", INVALID_REQUESTS)
def test_invalid_request_has_etcds_error_and_no_effect(
    bench: Bench, name: str, request_: Any, code: int, message: str
) -> None:
    revision = bench.member.store.revision
    assert bench.call(name, request_) == (code, f"etcdserver: {message}")
    assert bench.member.store.revision == revision and bench.member.pending_count == 0


def test_invalid_requests_do_not_enter_the_log(bench: Bench) -> None:
    """Except those whose validity depends on the state of the store."""
    before = bench.storage.last_index()
    for name, request, code, _ in INVALID_REQUESTS:
        if code == INVALID and "ignore" not in str(request):
            bench.call(name, request)
    assert bench.storage.last_index() == before


def test_reads_before_the_compacted_revision_fail(bench: Bench) -> None:
    for _ in range(3):
        bench.put(b"a")
    assert bench.call("KV/Compact", pb.CompactionRequest(revision=3, physical=True)).header.revision == 4
    assert bench.call("KV/Range", pb.RangeRequest(key=b"a", revision=2)) == (
        OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted")  # fmt: skip
    assert bench.call("KV/Range", pb.RangeRequest(key=b"a", revision=3)).kvs[0].mod_revision == 3


def test_read_only_transaction_does_not_enter_the_log(bench: Bench) -> None:
    before = bench.storage.last_index()
    request = pb.TxnRequest(success=[op(request_range=pb.RangeRequest(key=b"a"))])
    assert bench.call("KV/Txn", request).succeeded and bench.call("KV/Txn", pb.TxnRequest()).succeeded
    assert bench.storage.last_index() == before


def test_leases_are_granted_described_listed_and_revoked(bench: Bench) -> None:
    granted = bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=1))
    assert granted.ID > 0 and granted.TTL == 2
    assert bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=granted.ID, TTL=9)) == (
        PRECONDITION, "etcdserver: lease already exists")  # fmt: skip
    bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=-7, TTL=100))
    bench.put(b"k", lease=-7)
    left = bench.call("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=-7, keys=True))
    assert (left.ID, left.TTL, left.grantedTTL, list(left.keys)) == (-7, 99, 100, [b"k"])
    assert not bench.call("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=-7)).keys
    unknown = bench.call("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=4))
    assert (unknown.ID, unknown.TTL, unknown.grantedTTL) == (4, -1, 0)
    listed = bench.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())
    assert [status.ID for status in listed.leases] == [granted.ID, -7]
    assert bench.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=-7)).header.revision == 3


def test_member_list_status_and_hashes(bench: Bench) -> None:
    for linearizable in (False, True):
        listed = bench.call("Cluster/MemberList", pb.MemberListRequest(linearizable=linearizable))
        member = pb.Member(ID=1, name="m1", peerURLs=["http://p1"], clientURLs=["http://c1"])
        assert list(listed.members) == [member] and listed.header.revision == 0
    bench.put(b"a")
    status = bench.call("Maintenance/Status", pb.StatusRequest())
    assert (status.leader, status.raftTerm, status.header.revision) == (1, bench.member.term, 2)
    assert status.raftIndex == status.raftAppliedIndex == bench.storage.last_index() and not status.errors
    assert not bench.call("Maintenance/Alarm", pb.AlarmRequest()).alarms
    assert not bench.call("Maintenance/Defragment", pb.DefragmentRequest()).HasField("header")
    assert bench.call("Maintenance/Hash", pb.HashRequest()).hash == bench.member.store.hash()
    hashed = bench.call("Maintenance/HashKV", pb.HashKVRequest())
    assert (hashed.hash, hashed.hash_revision, hashed.compact_revision) == (bench.member.store.hash_at(2), 2, -1)


def test_hash_of_a_revision_is_unchanged_by_compaction(bench: Bench) -> None:
    for number in range(9):
        bench.put(b"k%d" % (number % 3), b"%d" % number)
    bench.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"k0"))
    for revision in (5, 11):
        before = bench.call("Maintenance/HashKV", pb.HashKVRequest(revision=revision))
        bench.call("KV/Compact", pb.CompactionRequest(revision=revision, physical=True))
        after = bench.call("Maintenance/HashKV", pb.HashKVRequest(revision=revision))
        assert (after.hash, after.compact_revision) == (before.hash, before.compact_revision)


ACTIVATE, DEACTIVATE = pb.AlarmRequest.ACTIVATE, pb.AlarmRequest.DEACTIVATE
NOSPACE, CORRUPT = pb.AlarmType.NOSPACE, pb.AlarmType.CORRUPT


def test_alarms_are_listed_after_a_read_barrier(bench: Bench) -> None:
    """This member may not have applied yet what another one has acknowledged."""
    listing = FakeCall()
    bench.services.methods[b"/etcdserverpb.Maintenance/Alarm"].handler(listing, b"")
    assert listing.is_active
    bench.turn()
    assert listing.status == (0, "")


def test_alarm_of_an_unknown_type_is_rejected(bench: Bench) -> None:
    """Status, /health and clients would have no name for it."""
    error = bench.call("Maintenance/Alarm", pb.AlarmRequest(action=ACTIVATE, alarm=7, memberID=1))
    assert error == (INVALID, "etcdserver: unknown alarm type 7")
    bench.member.propose(ops.ALARM, pb.AlarmRequest(action=ACTIVATE, alarm=7).SerializeToString(), lambda applied: None)
    bench.turn()
    assert not bench.call("Maintenance/Status", pb.StatusRequest()).errors, "an unknown alarm in the log is raised"


def test_alarms_stay_until_they_are_disarmed(bench: Bench) -> None:
    def alarms(action: int, kind: int = 0, member: int = 0) -> list[tuple[int, int]]:
        """Returns (type, member id) of the alarms in the response."""
        response = bench.call("Maintenance/Alarm", pb.AlarmRequest(action=action, alarm=kind, memberID=member))
        return [(alarm.alarm, alarm.memberID) for alarm in response.alarms]

    assert alarms(ACTIVATE, NOSPACE, 7) == alarms(ACTIVATE, NOSPACE, 7) == [(NOSPACE, 7)]
    assert alarms(ACTIVATE, 0, 7) == [], "an alarm without a type was raised"
    assert alarms(ACTIVATE, CORRUPT, 9) == [(CORRUPT, 9)]
    assert alarms(0) == [(NOSPACE, 7), (CORRUPT, 9)] and alarms(0, CORRUPT) == [(CORRUPT, 9)]
    assert list(bench.call("Maintenance/Status", pb.StatusRequest()).errors) == [
        "memberID:7 alarm:NOSPACE ", "memberID:9 alarm:CORRUPT "]  # fmt: skip
    assert alarms(DEACTIVATE, NOSPACE, 8) == [], "the alarm of another member was disarmed"
    assert alarms(DEACTIVATE, NOSPACE, 7) == [(NOSPACE, 7)] and alarms(DEACTIVATE, CORRUPT, 9) == [(CORRUPT, 9)]
    assert alarms(0) == []


def test_nospace_alarm_blocks_writes_except_deletes_and_compaction(bench: Bench) -> None:
    bench.put(b"a")
    bench.call("Maintenance/Alarm", pb.AlarmRequest(action=ACTIVATE, alarm=NOSPACE, memberID=1))
    full = (EXHAUSTED, "etcdserver: mvcc: database space exceeded")
    put = pb.PutRequest(key=b"b")
    nested = op(request_txn=pb.TxnRequest(failure=[op(request_put=put)]))
    assert bench.call("KV/Put", put) == full
    assert bench.call("KV/Txn", pb.TxnRequest(success=[nested])) == full
    assert bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=9)) == full
    delete = pb.DeleteRangeRequest(key=b"a")
    assert bench.call("KV/Txn", pb.TxnRequest(success=[op(request_delete_range=delete)])).succeeded
    assert bench.call("KV/Range", pb.RangeRequest(key=b"a")).count == 0
    assert bench.call("KV/Compact", pb.CompactionRequest(revision=3)).header.revision == 3
    bench.call("Maintenance/Alarm", pb.AlarmRequest(action=DEACTIVATE, alarm=NOSPACE, memberID=1))
    assert bench.call("KV/Put", put).header.revision == 4


def test_request_over_the_quota_raises_the_nospace_alarm() -> None:
    """Sizes are estimated as in etcd: key, value and 256 bytes for a put, 64 for a lease, the larger branch of a transaction."""
    bench = Bench(quota_bytes=2000)
    full = (EXHAUSTED, "etcdserver: mvcc: database space exceeded")
    assert bench.call("KV/Put", pb.PutRequest(key=b"a", value=b"x" * 1000)).header.revision == 2
    large = [op(request_put=pb.PutRequest(key=b"%d" % number, value=b"x" * 300)) for number in range(2)]
    assert bench.call("KV/Txn", pb.TxnRequest(failure=large)) == full
    (alarm,) = bench.call("Maintenance/Alarm", pb.AlarmRequest()).alarms
    assert (alarm.alarm, alarm.memberID) == (NOSPACE, 1)
    assert bench.call("KV/Put", pb.PutRequest(key=b"a")) == full, "a small put is accepted in spite of the alarm"
    bench.call("Maintenance/Alarm", pb.AlarmRequest(action=DEACTIVATE, alarm=NOSPACE, memberID=1))
    assert bench.call("KV/Put", pb.PutRequest(key=b"b", value=b"x" * 200)).header.revision == 3
    assert bench.call("KV/Put", pb.PutRequest(key=b"b", value=b"x" * 600)) == full


def test_writes_through_other_members_count_toward_the_quota() -> None:
    bench = Bench(quota_bytes=2000)
    large = pb.PutRequest(key=b"a", value=b"x" * 2000).SerializeToString()
    bench.member.propose(ops.PUT, large, lambda applied: None)  # as an entry of a member without a quota
    bench.tick(2)
    alarms = pb.AlarmRequest()
    assert [alarm.alarm for alarm in bench.call("Maintenance/Alarm", alarms).alarms] == [NOSPACE]
    bench.call("Maintenance/Alarm", pb.AlarmRequest(action=DEACTIVATE, alarm=NOSPACE, memberID=1))
    bench.tick()
    assert not bench.call("Maintenance/Alarm", alarms).alarms, "the alarm is back although nothing was added"


def test_corrupt_alarm_blocks_all_writes(bench: Bench) -> None:
    bench.call("Maintenance/Alarm", pb.AlarmRequest(action=ACTIVATE, alarm=CORRUPT, memberID=1))
    corrupt = (DATA_LOSS, "etcdserver: corrupt cluster")
    assert bench.call("KV/Put", pb.PutRequest(key=b"a")) == corrupt
    assert bench.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"a")) == corrupt
    assert bench.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=9)) == corrupt


def test_leadership_cannot_move_to_an_unknown_member(bench: Bench) -> None:
    assert bench.call("Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=5)) == (
        PRECONDITION, "etcdserver: bad leader transferee")  # fmt: skip
    assert not bench.call("Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=1)).HasField("header")


def test_request_that_is_not_protobuf_is_an_internal_error(bench: Bench) -> None:
    for path, method in bench.services.methods.items():
        if method.kind == UNARY and path.startswith(b"/etcdserverpb."):
            call = bench.start(path.decode().removeprefix("/etcdserverpb."), b"\x0a\xff")
            assert call.status is not None and call.status[0] in (INTERNAL, UNIMPLEMENTED), path
            if call.status[0] == INTERNAL:
                assert call.status[1].startswith("grpc: error unmarshalling request"), path
    assert bench.put(b"a").header.revision == 2


def test_every_rpc_of_the_proto_files_is_served(bench: Bench) -> None:
    services = [service for file in pb.FILES for service in file.services_by_name.values()]
    names = {f"/{service.full_name}/{method.name}".encode() for service in services for method in service.methods}
    assert len(names) > 50
    assert names <= set(bench.services.methods)


def test_calls_without_a_leader_fail_or_time_out() -> None:
    """With the metadata `hasleader`, which clientv3.WithRequireLeader sets, they fail at once."""
    lost = Bench(members=3, election_ticks=1000, request_timeout_ticks=20)
    no_leader = (UNAVAILABLE, "etcdserver: no leader")
    requests = [
        ("KV/Put", pb.PutRequest(key=b"a")), ("KV/Range", pb.RangeRequest(key=b"a", serializable=True)),
        ("KV/Compact", pb.CompactionRequest()), ("Lease/LeaseGrant", pb.LeaseGrantRequest()),
        ("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest()), ("KV/Txn", pb.TxnRequest()),
        ("Cluster/MemberList", pb.MemberListRequest()),
    ]  # fmt: skip
    for name, request in requests:
        assert lost.call(name, request, NEEDS_LEADER) == no_leader
    assert lost.call("KV/Range", pb.RangeRequest(key=b"a", serializable=True)).count == 0
    assert list(lost.call("Maintenance/Status", pb.StatusRequest()).errors) == ["etcdserver: no leader"]
    waiting = [lost.start(name, request.SerializeToString())
               for name, request in (requests[0], ("KV/Range", pb.RangeRequest(key=b"a")), requests[4])]  # fmt: skip
    assert [call.status for call in waiting] == [None] * 3
    lost.tick(20)
    assert waiting[0].status == (codes.DEADLINE_EXCEEDED, "context deadline exceeded")
    assert waiting[1].status == (UNAVAILABLE, "etcdserver: request timed out")
    assert waiting[2].status == (UNAVAILABLE, "etcdserver: no leader")


def test_stopped_member_fails_pending_calls() -> None:
    lost = Bench(members=3)
    call = lost.start("KV/Put", pb.PutRequest(key=b"a").SerializeToString())
    lost.member.stop()
    assert call.status == (UNAVAILABLE, str(StoppedError()))


def test_requests_over_the_size_or_the_number_limit_fail() -> None:
    small = Bench(max_request_bytes=100)
    assert small.put(b"a", b"x" * 100) == (INVALID, "etcdserver: request is too large")
    full = Bench(members=3, max_pending_requests=1)
    full.start("KV/Put", pb.PutRequest(key=b"a").SerializeToString())
    assert full.put(b"b") == (2, "etcdserver: too many requests")
