"""Leader election: only the candidate that holds and renews a Lease is active.

    FOLLOWING ── lease free, or not renewed for LEASE_DURATION_S ──► write the lease ── ok ──► LEADING
        ▲                                                                                         │
        └────── not renewed for RENEW_DEADLINE_S: stop before another process may take over ──────┘

Clocks of different hosts are never compared: "not renewed" means that this process has not seen the Lease change for
LEASE_DURATION_S by its own clock. A write succeeds only if the Lease's resourceVersion is unchanged.
Upstream: client-go tools/leaderelection.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from apiserver.client.client import Client, Object
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.objects.meta import format_micro_time
from kvcluster.support.predicates import check_callback
from kvcluster.support.process.tasks import Nursery, race
from kvcluster.support.timing.timers import LoopClock, TimerClock

log = logging.getLogger(__name__)

LEASES, NAMESPACE = "coordination.k8s.io/v1/leases", "kube-system"
LEASE_DURATION_S = 15
"""These three values are the defaults of kube-controller-manager's --leader-elect-* flags."""
RENEW_DEADLINE_S = 10.0
"""The 5 s below the lease's duration are the time that a leader has to stop."""
RETRY_PERIOD_S = 2.0
REQUEST_TIMEOUT_S = RENEW_DEADLINE_S / 2
"""As in client-go's resourcelock.NewFromKubeconfig. After a request on a silent connection, a leader has time for another."""


class LeaderElector:
    """A candidate in a leader election. Use it to keep only one replica of a controller active.

    Args:
        client: Reads and writes the Lease.
        name: The name of the Lease in the namespace kube-system.
        identity: This candidate's identity, unique among the candidates.
        clock: Times renewals and expiry. Defaults to the system clock.

    Example:

        async def lead() -> None:
            print("leading")  # run the controller here

        await LeaderElector(client, "backup-controller", "replica-1").run(lead)
    """

    def __init__(self, client: Client, name: str, identity: str, *, clock: TimerClock | None = None) -> None:
        self._client = client
        self._name = name
        self._identity = identity
        self._clock: TimerClock = clock if clock is not None else LoopClock()
        self._observed_record: tuple[str, str] | None = None
        self._observed_at_s = 0.0
        self.is_leader = False

    async def run(self, lead: Callable[[], Awaitable[None]]) -> None:
        """Waits for leadership, then runs `lead` while renewing the lease, until the lease is lost or `lead` exits.

        Args:
            lead: The leader's work. It is cancelled before another candidate can take over. If it exits by itself, the
                lease is released immediately.

        Raises:
            TypeError: `lead` needs arguments.
        """
        check_callback("lead", lead, [], is_awaited=True)
        while not await self._try_acquire():
            await self._clock.sleep(RETRY_PERIOD_S)
        self.is_leader = True
        log.info("%s is the leader of %s", self._identity, self._name)
        is_lost = False

        async def run_leader() -> None:
            await lead()

        try:
            async with Nursery(expected=(Exception,)) as nursery:  # `lead` is the user's code
                leading = nursery.start(run_leader(), f"leader of {self._name}", is_daemon=True)
                renewing = nursery.start(self._renew(), f"leadership of {self._name}", is_daemon=True)
                try:
                    await asyncio.wait([leading, renewing], return_when=asyncio.FIRST_COMPLETED)
                finally:
                    self.is_leader = False
                    is_lost = renewing.done() and not renewing.cancelled()
        finally:
            if not is_lost:
                await self._release()

    async def _renew(self) -> None:
        """Renews the lease. Returns when that has not succeeded for RENEW_DEADLINE_S, even if a request hangs."""
        expired = asyncio.Event()
        deadline = [self._clock.call_later(RENEW_DEADLINE_S, expired.set)]

        async def renew_periodically() -> None:
            while True:
                await self._clock.sleep(RETRY_PERIOD_S)
                if await self._try_acquire():
                    deadline[0].cancel()
                    deadline[0] = self._clock.call_later(RENEW_DEADLINE_S, expired.set)

        try:
            await race(expired.wait(), renew_periodically())
            log.warning("%s is no longer the leader of %s: the lease was not renewed", self._identity, self._name)
        finally:
            deadline[0].cancel()

    async def _try_acquire(self) -> bool:
        """Tries once to acquire or renew the lease. Returns False on any failure."""
        try:
            return await self._acquire()
        except (StatusError, ServerUnreachableError) as error:
            log.debug("lease %s: %s", self._name, error)
            return False

    async def _acquire(self) -> bool:
        """Acquires or renews the lease. Returns False if another candidate holds it.

        Raises StatusError or ServerUnreachableError.
        """
        now = format_micro_time(self._clock.now_s())
        try:
            lease = await self._with_timeout(self._client.get(LEASES, self._name, NAMESPACE))
        except StatusError as error:
            if error.reason != "NotFound":
                raise
            await self._with_timeout(self._client.create(LEASES, self._new_lease(now)))
            return True
        spec = lease.setdefault("spec", {})
        holder = spec.get("holderIdentity") or ""
        record = (holder, str(spec.get("renewTime")))
        if record != self._observed_record:
            self._observed_record = record
            self._observed_at_s = self._clock.monotonic_s()
        duration_s = spec.get("leaseDurationSeconds") or LEASE_DURATION_S
        if holder and holder != self._identity and self._clock.monotonic_s() - self._observed_at_s < duration_s:
            return False
        if holder != self._identity:
            spec["acquireTime"] = now
            spec["leaseTransitions"] = (spec.get("leaseTransitions") or 0) + 1
        spec.update(holderIdentity=self._identity, renewTime=now, leaseDurationSeconds=LEASE_DURATION_S)
        await self._with_timeout(self._client.update(LEASES, lease))
        return True

    async def _release(self) -> None:
        try:
            lease = await self._with_timeout(self._client.get(LEASES, self._name, NAMESPACE))
            if lease.get("spec", {}).get("holderIdentity") == self._identity:
                lease["spec"].update(holderIdentity="", leaseDurationSeconds=1)
                await self._with_timeout(self._client.update(LEASES, lease))
        except (StatusError, ServerUnreachableError) as error:
            log.debug("lease %s was not released: %s", self._name, error)

    async def _with_timeout(self, request: Awaitable[Object]) -> Object:
        """Awaits a request. Raises ServerUnreachableError after REQUEST_TIMEOUT_S."""
        try:
            async with asyncio.timeout(None) as limit:
                timer = self._clock.call_later(REQUEST_TIMEOUT_S, limit.reschedule, 0.0)
                try:
                    return await request
                finally:
                    timer.cancel()
        except TimeoutError:
            message = f"the API server did not respond within {REQUEST_TIMEOUT_S:g} s"
            log.warning("lease %s: %s", self._name, message)
            raise ServerUnreachableError(message) from None

    def _new_lease(self, now: str) -> Object:
        return {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": self._name, "namespace": NAMESPACE},
            "spec": {
                "holderIdentity": self._identity,
                "leaseDurationSeconds": LEASE_DURATION_S,
                "acquireTime": now,
                "renewTime": now,
                "leaseTransitions": 0,
            },
        }
