"""Revokes expired leases on the leader, through the log, a limited number at a time.

    expired ──tick, every check_ticks──▶ due ──pop_due──▶ in flight ──on_revoked──▶ gone

As in etcd, every 500 ms up to 500 expired leases are found, and at most 16 revocations are in flight. When some complete, the
next ones follow at once, so all are usually revoked before the next search.

Upstream: revokeExpiredLeases in server/etcdserver/server.go.
"""

from __future__ import annotations

from collections import deque

from kvcluster.apply import Applied
from kvcluster.lease import Lessor


class LeaseRevoker:
    """The queue of revocations for one term of leadership. `max_found` limits the leases found by one search."""

    __slots__ = ("_check_ticks", "_max_in_flight", "_max_found", "_in_flight", "_due")

    def __init__(self, check_ticks: int, max_in_flight: int, max_found: int) -> None:
        self._check_ticks = check_ticks
        self._max_in_flight = max_in_flight
        self._max_found = max_found
        self._in_flight = 0
        self._due: deque[int] = deque()

    def tick(self, lessor: Lessor, now_tick: int) -> None:
        """Searches for expired leases every `check_ticks`. Call it at every tick."""
        if now_tick % self._check_ticks == 0:
            self.find_expired(lessor)

    def find_expired(self, lessor: Lessor) -> None:
        """Searches for expired leases now. Leases that are already queued for revocation count toward `max_found`."""
        self._due.extend(lessor.expired(self._max_found - len(self._due)))

    def pop_due(self, lessor: Lessor) -> list[int]:
        """Removes and returns the leases to revoke now. Call `on_revoked` as each revocation completes."""
        taken: list[int] = []
        while self._due and self._in_flight < self._max_in_flight:
            id = self._due.popleft()
            # Since the search, the lease may have been revoked, and a client may have granted a new one with its ID.
            if lessor.find(id) is not None and lessor.is_expired(id):
                self._in_flight += 1
                taken.append(id)
        return taken

    def on_revoked(self, applied: Applied) -> None:
        """Records that a revocation has completed. If it failed, a later search finds the lease again."""
        self._in_flight -= 1
