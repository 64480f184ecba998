"""Clients that hold leases, and the check that no lease expires early.

A lease with a TTL of t seconds must live for t seconds after the leader received the last acknowledged renewal. The
leader received it after the client sent it, so a key that is deleted less than t seconds after the request was sent was
deleted early. A lease may expire late: a new leader gives every lease its full TTL again.

Upstream: the lease stressers and checkers of etcd's functional tests.
"""

from __future__ import annotations

import asyncio
import time
from random import Random

from kvcluster.client import RemoteClient, connect
from kvcluster.client.interface import LeaseInfo
from kvcluster.errors import LeaseNotFoundError
from tests.simulation import Violation
from tests.torture.load import FAILURES, RETRY_S, TIMEOUT_S


class ExpiryTracker:
    """Records when the deletion of each leased key was first observed, in seconds of time.monotonic()."""

    def __init__(self) -> None:
        self._deleted_s: dict[bytes, float] = {}
        self._waiting: dict[bytes, asyncio.Event] = {}

    def observe_delete(self, key: bytes) -> None:
        if key in self._waiting and key not in self._deleted_s:
            self._deleted_s[key] = time.monotonic()
            self._waiting[key].set()

    def expect(self, key: bytes) -> None:
        """Registers a key whose deletion is expected. Call it before writing the key."""
        self._waiting[key] = asyncio.Event()

    async def wait_for_deletion(self, key: bytes) -> float:
        """Waits until the key is deleted; returns when that was first seen."""
        await self._waiting[key].wait()
        del self._waiting[key]
        return self._deleted_s.pop(key)


class LeaseHolder:
    """A client that repeatedly grants a lease, attaches a key, renews the lease a few times, and lets it expire."""

    def __init__(self, number: int, url: str, random: Random, expiries: ExpiryTracker) -> None:
        self._number = number
        self._url = url
        self._random = random
        self._expiries = expiries
        self._leases = 0
        self.expired = 0
        """Number of leases that expired and were checked."""

    async def run(self) -> None:
        """Runs until cancelled. Raises Violation for a lease that expired early."""
        while True:
            try:
                async with await connect(self._url, timeout_s=TIMEOUT_S) as client:
                    while True:
                        await self._hold(client)
            except FAILURES:
                await asyncio.sleep(RETRY_S)

    async def _hold(self, client: RemoteClient) -> None:
        self._leases += 1
        key = b"lease/%d.%d" % (self._number, self._leases)
        renewed_s = time.monotonic()
        lease = await client.grant(self._random.randint(1, 3))
        await self._renew(client, key, lease, renewed_s)
        self._expiries.expect(key)
        await client.put(key, key, lease=lease.id)
        for _ in range(self._random.randint(0, 3)):
            await asyncio.sleep(lease.ttl_s * self._random.uniform(0.1, 0.6))
            sent_s = time.monotonic()
            try:
                await self._renew(client, key, lease, renewed_s)
            except FAILURES:
                break  # the outcome is unknown, so the last acknowledged renewal counts
            renewed_s = sent_s
        check_lease(key, lease.ttl_s, renewed_s, await self._expiries.wait_for_deletion(key))
        self.expired += 1

    async def _renew(self, client: RemoteClient, key: bytes, lease: LeaseInfo, renewed_s: float) -> None:
        try:
            await client.keep_alive_once(lease.id)
        except LeaseNotFoundError:
            check_lease(key, lease.ttl_s, renewed_s, time.monotonic())
            raise


def check_lease(key: bytes, ttl_s: int, renewed_s: float, deleted_s: float) -> None:
    """Raises Violation if a lease expired less than its TTL after the last acknowledged renewal was sent.

    `deleted_s` is when the key was deleted, or a member reported the lease as expired.
    """
    early_s = renewed_s + ttl_s - deleted_s
    if early_s > 0:
        raise Violation(f"the lease of {key!r} with a TTL of {ttl_s} s expired {early_s * 1000:.1f} ms early")
