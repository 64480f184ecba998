"""etcd leases for objects with a TTL, such as events: the store removes the objects when their lease expires.

Upstream: apiserver/pkg/storage/etcd3/lease_manager.go.
"""

from __future__ import annotations

import asyncio

from apiserver.server.storage import read_with_retries
from kvcluster.client import Client
from kvcluster.support.timing.clock import Clock

LEASE_REUSE_S = 60
"""The default of kube-apiserver's --lease-reuse-duration-seconds. An object may outlive its TTL by this long."""


class Leases:
    """Grants leases. `lifetime_s` overrides the TTL of all objects that have one; 0 keeps the TTL of each kind."""

    def __init__(self, kv: Client, clock: Clock, lifetime_s: int) -> None:
        self._kv = kv
        self._clock = clock
        self._lifetime_s = lifetime_s
        self._newest: dict[int, tuple[int, float]] = {}  # by lifetime: the newest lease, and when it was granted
        self._granting = asyncio.Lock()

    async def get(self, lifetime_s: int) -> int:
        """Returns the lease for an object that is written now. `lifetime_s` is the TTL of its kind."""
        lifetime_s = self._lifetime_s or lifetime_s
        id = self._find(lifetime_s)
        if not id:
            async with self._granting:  # concurrent writes share a new lease
                id = self._find(lifetime_s)
                if not id:
                    now_s = self._clock.monotonic_s()
                    # A retry may grant a second lease. The unused lease just expires.
                    id = (await read_with_retries(lambda: self._kv.grant(lifetime_s + LEASE_REUSE_S))).id
                    self._newest[lifetime_s] = (id, now_s)
        return id

    def _find(self, lifetime_s: int) -> int:
        """Returns the newest lease, 0 if there is none or it is too old."""
        id, granted_s = self._newest.get(lifetime_s, (0, 0.0))
        return id if self._clock.monotonic_s() - granted_s <= LEASE_REUSE_S else 0
