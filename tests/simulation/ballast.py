"""The load for clusters with disks of different sizes: large values that come and go.

The ballast grows until it exceeds the smallest disk, is deleted and compacted, and grows again. So a member that was down for
a while finds a log or a snapshot that does not fit, or a state that fits behind a log that does not.
"""

from __future__ import annotations

from functools import partial
from random import Random

from kvcluster import pb
from kvcluster.member import Applied, Member, ops

PREFIX, PREFIX_END = b"x", b"y"
VALUES_PER_DISK = 40
"""This many values are as large as the smallest disk."""


class Ballast:
    """Writes and deletes the ballast through the leader, with one batch of requests at a time.

    Args:
        random: The source of the sizes of batches, and of the decisions to delete.
        disk_bytes: The size of the smallest disk.
    """

    def __init__(self, random: Random, disk_bytes: int) -> None:
        self._random = random
        self._value_bytes = disk_bytes // VALUES_PER_DISK
        self._max_bytes = 3 * disk_bytes // 2
        self.kept_values = random.choice([0, VALUES_PER_DISK // 4])
        """How many values a delete leaves. A quarter of a disk is a state that fits."""
        self._member: Member | None = None  # the member that has the pending requests
        self._pending = 0
        self._is_deleting = False
        self.is_deleted = False
        """Whether a delete and its compaction were acknowledged after the last put was proposed."""

    def step(self, leader: Member) -> None:
        """Adds values, or sometimes deletes them."""
        if self._is_busy(leader):
            return
        if self._is_deleting or self._random.random() < 0.005:
            self.delete(leader)
        elif leader.disk.has_space and leader.store.size_bytes < self._max_bytes:
            self.is_deleted = False
            first = len(leader.store.range(PREFIX, PREFIX_END).kvs)
            for number in range(first, first + self._random.choice([1, 1, 2, 8])):
                value = self._random.randbytes(self._value_bytes)  # the checkers need unique values
                request = pb.PutRequest(key=PREFIX + b"%03d" % number, value=value)
                self._pending += 1
                leader.propose(ops.PUT, request.SerializeToString(), partial(self._on_response, leader))

    def delete(self, leader: Member) -> None:
        """Deletes all values, or all but a few, and compacts. Call it until `is_deleted` is True."""
        if self._is_busy(leader):
            return
        self._is_deleting = True
        self._pending += 1
        request = pb.DeleteRangeRequest(key=PREFIX + b"%03d" % self.kept_values, range_end=PREFIX_END)
        leader.propose(ops.DELETE_RANGE, request.SerializeToString(), partial(self._compact, leader))

    def _is_busy(self, leader: Member) -> bool:
        if leader is not self._member:  # a member that has crashed never responds
            self._member = leader
            self._pending = 0
        return self._pending > 0

    def _compact(self, member: Member, applied: Applied) -> None:
        if applied.error is not None:
            self._on_response(member, applied)
            return
        request = pb.CompactionRequest(revision=applied.revision)
        member.propose(ops.COMPACT, request.SerializeToString(), partial(self._on_compacted, member, applied.revision))

    def _on_compacted(self, member: Member, revision: int, applied: Applied) -> None:
        if member is self._member and member.store.compacted_revision >= revision:
            self._is_deleting = False
            self.is_deleted = True
        self._on_response(member, applied)

    def _on_response(self, member: Member, applied: Applied) -> None:
        if member is self._member:
            self._pending -= 1
