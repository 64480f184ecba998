"""What a request to a member does while that member's storage stalls, as during a defragmentation of etcd.

The member itself only stops applying entries (`Member.stall_storage`), so a write is committed, and times out. But our reads
need no lock, whereas etcd takes the lock of its database even for the revision in a response's header. This module says
which requests wait for that lock. tests/kvcluster/failover/stall.jsonl has the results of etcd.
"""

from __future__ import annotations

from typing import NamedTuple

from kvcluster import pb
from kvcluster.cluster.in_process.request_matching import Logged, is_read_only_txn
from kvcluster.errors import RequestTimeoutError
from kvcluster.member import Member

READS = frozenset(
    {
        "Range",
        "RangeStream",
        "Watch",
        "LeaseKeepAlive",
        "LeaseTimeToLive",
        "LeaseLeases",
        "Leader",
        "Observe",
        "Status",
        "Hash",
        "HashKV",
        "Snapshot",
        "Defragment",
        "Authenticate",
    }
)
"""The methods that wait without a timeout."""
PROPOSED_READS = frozenset({"AuthStatus", "UserGet", "UserList", "RoleGet", "RoleList"})
"""The reads that etcd passes through its log, as it does the list of alarms. They time out like writes."""

APPLY_TIMEOUT_S = 1.0
"""How long etcd's leader waits for its own applied index before it looks up a lease (applyTimeout)."""
APPLY_TIMEOUT_MESSAGE = "etcdserver: request timed out, waiting for the applied index took too long"


class Wait(NamedTuple):
    """A request waits for the end of the stall. After `timeout_s`, if there is one, it fails with Unavailable and `message`."""

    timeout_s: float | None = None
    message: str = ""


def find_wait(request: Logged, member: Member) -> Wait | None:
    """Returns how a request to a stalled member waits, or None if it is served at once."""
    method = request.method
    is_behind = member.applied_index < member.commit_index
    if method == "LeaseTimeToLive" and member.is_leader and is_behind:
        return Wait(APPLY_TIMEOUT_S, APPLY_TIMEOUT_MESSAGE)
    if method in PROPOSED_READS or (method == "Alarm" and request.message.action == pb.AlarmRequest.GET):
        config = member.config
        return Wait(config.request_timeout_ticks * config.tick_ms / 1000, RequestTimeoutError.message)
    if method == "MemberList":  # the members are in memory, and this response has no revision
        return Wait() if request.message.linearizable and is_behind else None
    if method in READS or is_read_only_txn(request):
        return Wait()
    return None
