"""The replicated state machine: everything that log entries can read or change.

Members that have applied the same entries have the same State, except for lease expiry (on the leader only) and
watchers.
"""

from __future__ import annotations

from typing import Final

from kvcluster.apply.membership import Membership
from kvcluster.apply.outcomes import Outcomes
from kvcluster.auth import AuthStore
from kvcluster.lease import Lessor
from kvcluster.mvcc import Store
from kvcluster.watch import WatchHub

MEMBER_ID_BYTES: Final = 8
"""The size that a member's ID adds to `State.size_bytes`, besides its URLs."""


class State:
    """The replicated state of one member.

    Attributes:
        attributes: Member ID → (name, client URLs), as published by the members.
        alarms: The active alarms as (type, member ID), in order of activation.
        downgrade_target: The target version of a downgrade, or empty.
        outcomes: The record of a test cluster, which is not replicated; None in a server.
    """

    __slots__ = (
        "store",
        "lessor",
        "hub",
        "attributes",
        "alarms",
        "auth",
        "downgrade_target",
        "membership",
        "outcomes",
        "range_count",
        "put_count",
        "delete_count",
        "txn_count",
    )

    def __init__(self, store: Store, lessor: Lessor, hub: WatchHub) -> None:
        self.store = store
        self.lessor = lessor
        self.hub = hub
        self.attributes: dict[int, tuple[str, tuple[str, ...]]] = {}
        self.alarms: dict[tuple[int, int], None] = {}
        self.auth = AuthStore()
        self.downgrade_target = ""
        self.membership = Membership()
        self.outcomes: Outcomes | None = None
        self.reset_counts()

    def reset_counts(self) -> None:
        """Resets the operation counters: operations from before the start of this process do not count."""
        self.range_count = self.put_count = self.delete_count = self.txn_count = 0

    def count(self, *, ranges: int = 0, puts: int = 0, deletes: int = 0) -> None:
        """Counts operations since the start of this process, for metrics.

        As in etcd, any request with more than one operation counts as a txn, including a put with prev_kv.
        """
        self.range_count += ranges
        self.put_count += puts
        self.delete_count += deletes
        if ranges + puts + deletes > 1:
            self.txn_count += 1

    @property
    def size_bytes(self) -> int:
        """Size of all stored versions and members. Never 0, because etcdctl divides by it."""
        members_bytes = sum(
            MEMBER_ID_BYTES + sum(map(len, member.peer_urls)) for member in self.membership.members.values()
        )
        return self.store.size_bytes + max(members_bytes, MEMBER_ID_BYTES)

    @property
    def allocated_bytes(self) -> int:
        """etcd's `dbSize`: `size_bytes`, and the space that a defragmentation of this member would release."""
        fragmented_bytes = self.store.allocated_bytes - self.store.size_bytes
        return self.size_bytes + fragmented_bytes
