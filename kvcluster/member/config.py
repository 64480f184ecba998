"""Configuration of a member, and the records of the members of its cluster.

Upstream: server/config (ServerConfig) and server/etcdserver/api/membership.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from kvcluster.steps import STEP_RECORDS, TURN_COST


class MemberRecord(NamedTuple):
    """A member as its peers see it. Each member publishes its own `client_urls` and `name` once it runs."""

    id: int
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...] = ()
    is_learner: bool = False


def member_id(peer_urls: Sequence[str], cluster_token: str, added_ns: int | None = None) -> int:
    """Returns the first 8 bytes of the SHA-1 of the sorted peer URLs, the cluster token and the time of joining.

    The initial members of a cluster have no such time. Upstream: NewMember.
    """
    identity = "".join(sorted(peer_urls)) + cluster_token + ("" if added_ns is None else str(added_ns))
    return int.from_bytes(hashlib.sha1(identity.encode()).digest()[:8], "big") or 1


def cluster_id(member_ids: Sequence[int]) -> int:
    """Returns the first 8 bytes of the SHA-1 of the sorted member ids (etcd: RaftCluster.genID)."""
    digest = hashlib.sha1(b"".join(id.to_bytes(8, "big") for id in sorted(member_ids)))
    return int.from_bytes(digest.digest()[:8], "big") or 1


@dataclass(frozen=True, kw_only=True)
class MemberConfig:
    """The settings of a member. Times are in ticks of `tick_ms` milliseconds. Raises ValueError for invalid values.

    `incarnation` must differ at every start of the member, even on the same storage, so that late responses to requests
    of an earlier run are not mistaken for responses to current ones.
    """

    id: int
    members: tuple[MemberRecord, ...]
    # The id of the existing cluster that this member joins, or 0 if the members start a new cluster. A joining member
    # waits for the log, and `members` is the membership at the time of joining.
    joins_cluster_id: int = 0
    # The random number that this member writes into the log with the founders, if it becomes the cluster's first leader.
    # With 0 it writes no such entry, which suits members whose owner connects them itself, as a test cluster does.
    founding_id: int = 0
    incarnation: int = 0
    seed: int = 0
    # etcd's --heartbeat-interval (100 ms) and --election-timeout (1 s).
    tick_ms: int = 100
    election_ticks: int = 10
    heartbeat_ticks: int = 1
    # The election timeout from which the TTLs of leases follow, if a test cluster elects faster than the etcd that it
    # stands for. 0: the actual one.
    nominal_election_ms: int = 0
    # etcd's request timeout: 5 s + 2 election timeouts. Requests that are not applied by then fail with a timeout
    # error.
    request_timeout_ticks: int = 70
    # A ReadIndex or lease request to the leader is retried after this time without a response (etcd: 500 ms).
    read_retry_ticks: int = 5
    # etcd's --max-request-bytes; larger requests are rejected.
    max_request_bytes: int = 1536 * 1024
    # The data in one append to a follower (etcd's maxSizePerMsg). Further entries go into the next append.
    max_append_bytes: int = 1 << 20
    # Limit on pending requests; further ones are rejected with "too many requests". It only bounds the memory, so it is
    # far above the number of callers in ordinary use.
    max_pending_requests: int = 100_000
    # With a WAL, a snapshot is taken after this many entries if they are twice as large as the last snapshot, so that the
    # cost stays in proportion. The number is etcd's --snapshot-count.
    snapshot_entries: int = 10_000
    # Number and size of entries that are kept for members that lag a little (etcd: --snapshot-catchup-entries).
    catch_up_entries: int = 5_000
    # The size is reached first if entries average more than 6.7 kB. A member that lags more needs a snapshot.
    max_catch_up_bytes: int = 32 << 20
    # Limit on the log's size in memory, unless the last snapshot is larger. At this size an unfinished snapshot is
    # aborted, and no entries are kept for a follower that catches up. So it bounds what clients can write while a
    # snapshot is sent; it must be well above `max_catch_up_bytes`.
    max_log_bytes: int = 256 << 20
    # A follower that catches up from a snapshot counts as gone after this time without a response. It is silent
    # while it writes the snapshot. In two minutes, a disk with 20 MB/s writes a store of the default quota (2 GiB).
    max_silent_ticks: int = 1200
    # Number of records written to a snapshot in one step: about a millisecond of work.
    snapshot_step_records: int = 1000
    # How long a snapshot is kept in memory if no member seems to need it. Two election timeouts, in which a lagging
    # member can show up. After them the snapshot must be encoded again.
    snapshot_hold_ticks: int = 20
    # The records in one step of a large request, and the budget of a turn of the event loop (kvcluster/steps.py).
    step_records: int = STEP_RECORDS
    turn_cost: int = TURN_COST
    # Expired leases: the check interval, the batch size, and the limit of revocations in flight (etcd: 500 ms, 500,
    # 16). The rest wait for the next check.
    lease_check_ticks: int = 5
    max_expired_leases: int = 500
    max_lease_revokes: int = 16

    def __post_init__(self) -> None:
        ids = [record.id for record in self.members]
        if self.id not in ids:
            raise ValueError(f"member {self.id:x} is not a member of the cluster")
        if len(dict.fromkeys(ids)) != len(ids):
            raise ValueError("two members of the cluster have the same id")
        if not 1 <= self.tick_ms <= 1000:
            raise ValueError(f"tick_ms must be from 1 to 1000, not {self.tick_ms}")
        for name in (
            "request_timeout_ticks",
            "max_request_bytes",
            "max_pending_requests",
            "snapshot_entries",
            "max_catch_up_bytes",
            "max_log_bytes",
            "snapshot_step_records",
            "snapshot_hold_ticks",
            "read_retry_ticks",
            "lease_check_ticks",
            "max_expired_leases",
            "max_lease_revokes",
            "max_silent_ticks",
            "max_append_bytes",
            "step_records",
            "turn_cost",
        ):
            if getattr(self, name) < 1:
                raise ValueError(f"{name} must be at least 1")
        if self.max_log_bytes < 2 * self.max_catch_up_bytes:
            raise ValueError("max_log_bytes must be at least twice max_catch_up_bytes")

    @property
    def cluster_id(self) -> int:
        return self.joins_cluster_id or cluster_id([record.id for record in self.members])

    @cached_property
    def record(self) -> MemberRecord:
        """The record of this member."""
        return next(record for record in self.members if record.id == self.id)

    @property
    def healthy_s(self) -> float:
        """How long the members must have been connected before the membership can change.

        This is 5 s as in etcd, but at most 5 election timeouts, so that clusters with short timeouts change quickly.
        """
        return min(5.0, 5 * self.election_ticks * self.tick_ms / 1000)

    @property
    def lease_extension_ticks(self) -> int:
        """What a new leader adds to each lease: the nominal election timeout."""
        return self.nominal_election_ms // self.tick_ms or self.election_ticks

    @property
    def min_lease_ttl_s(self) -> int:
        """The minimum lease TTL: 1.5 nominal election timeouts, rounded up. At the defaults it is 2 s, as in etcd."""
        return max(-(-3 * self.lease_extension_ticks * self.tick_ms // 2000), 1)
