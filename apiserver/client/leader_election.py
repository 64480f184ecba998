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
from functools import partial

from apiserver.client.client import Client, Object
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.objects.meta import format_micro_time
from kvcluster.support.concurrency.lifecycle import finish
from kvcluster.support.concurrency.tasks import Tasks, cancel_tasks, race
from kvcluster.support.predicates import check_callback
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
STOP_TIMEOUT_S = 30.0
"""How long a cancelled leader keeps its Lease for work that is still stopping. It is controller-runtime's default."""


class LeaderElector:
    """A candidate in a leader election. Use it to keep only one replica of a controller active.

    Args:
        client: Reads and writes the Lease.
        name: The name of the Lease.
        identity: This candidate's identity, unique among the candidates.
        namespace: The namespace of the Lease, in which the client may `get`, `create` and `update` Leases. While it may not,
            the elector logs a warning and goes on trying.
        clock: Times renewals and expiry. Defaults to the system clock.

    Raises:
        ValueError: `name`, `identity` or `namespace` is empty.

    Example:

        async def lead() -> None:
            print("leading")  # run the controller here

        elector = LeaderElector(client, "backup-controller", "replica-1", namespace="default")
        if not await elector.run(lead):
            raise RuntimeError("the Lease was lost")
    """

    def __init__(
        self, client: Client, name: str, identity: str, *, namespace: str = NAMESPACE, clock: TimerClock | None = None
    ) -> None:
        if not (name and identity and namespace):
            raise ValueError("a LeaderElector needs a name, an identity and a namespace that are not empty")
        self._client = client
        self._name = name
        self._namespace = namespace
        self._reported_error = self._reported_holder = ""
        self._identity = identity
        self._clock: TimerClock = clock if clock is not None else LoopClock()
        self._observed_record: tuple[str, str] | None = None
        self._observed_at_s = 0.0
        self.is_leader = False

    async def run(self, lead: Callable[[], Awaitable[None]]) -> bool:
        """Waits for leadership, then runs `lead` while renewing the Lease, until the Lease is lost or `lead` exits.

        A cancellation is passed on to `lead` once. The Lease is renewed until `lead` has ended, for at most 30 s, and is
        released only if it has. A thread does not end with its task, so `lead` must wait for the threads that it has started.

        Args:
            lead: The leader's work. It is cancelled before another candidate can take over. If it exits by itself, the
                Lease is released immediately.

        Returns:
            True if `lead` has finished, and False if it was cancelled because the Lease was lost.

        Raises:
            TypeError: `lead` needs arguments.
            Exception: The error of `lead`.
        """
        check_callback("lead", lead, [], is_awaited=True)
        while not await self._try_acquire():
            await self._clock.sleep(RETRY_PERIOD_S)
        self.is_leader = True
        log.info("%s is the leader of %s", self._identity, self._name)

        async def run_leader() -> None:
            await lead()

        errors: list[Exception] = []
        on_error: Callable[[Exception], None] = errors.append
        work = Tasks(lambda error: on_error(error), expected=(Exception,))  # `lead` is the user's code
        renewals = Tasks(errors.append)
        leading = work.start(run_leader(), f"leader of {self._name}")
        renewing = renewals.start(self._renew(), f"leadership of {self._name}")
        try:
            try:
                await asyncio.wait([leading, renewing], return_when=asyncio.FIRST_COMPLETED)
                has_finished = leading.done()
            finally:
                leading.cancel()  # only here, because a second cancellation would interrupt its cleanup
            await work.wait()  # the caller may run the work again, and the two must not overlap
        except asyncio.CancelledError:
            on_error = partial(log.warning, "the leader of %s failed after its cancellation: %r", self._name)
            raise
        finally:
            await finish(self._step_down(leading, renewing))
        if errors:
            raise errors[0]
        return has_finished

    async def _step_down(self, leading: asyncio.Task[None], renewing: asyncio.Task[None]) -> None:
        """Waits for the work, stops the renewals, and releases the Lease unless it was lost or the work goes on."""
        try:
            if not leading.done():
                await race(asyncio.wait([leading]), self._clock.sleep(STOP_TIMEOUT_S))
        finally:
            is_lost = renewing.done() and not renewing.cancelled()
            await cancel_tasks([renewing])
            self.is_leader = False
        if not leading.done():
            message = "the leader of %s is still working %g s after its cancellation; its Lease will expire"
            log.warning(message, self._name, STOP_TIMEOUT_S)
        elif not is_lost:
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
            self.is_leader = False
            deadline[0].cancel()

    async def _try_acquire(self) -> bool:
        """Tries once to acquire or renew the lease. Returns False on any failure."""
        try:
            is_acquired = await self._acquire()
        except (StatusError, ServerUnreachableError) as error:
            # A conflict only means that another candidate was faster. A 403 would otherwise look like an endless wait.
            is_rejected = isinstance(error, StatusError) and error.code < 500 and error.code not in (409, 429)
            is_new = is_rejected and str(error) != self._reported_error
            log.log(logging.WARNING if is_new else logging.DEBUG, "lease %s/%s: %s", self._namespace, self._name, error)
            if is_new:
                self._reported_error = str(error)
            return False
        self._reported_error = ""
        return is_acquired

    async def _acquire(self) -> bool:
        """Acquires or renews the lease. Returns False if another candidate holds it.

        Raises StatusError or ServerUnreachableError.
        """
        now = format_micro_time(self._clock.now_s())
        try:
            lease = await self._with_timeout(self._client.get(LEASES, self._name, self._namespace))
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
            if holder != self._reported_holder:
                self._reported_holder = holder
                log.warning("waiting for the Lease %s/%s, which %s holds", self._namespace, self._name, holder)
            return False
        if holder != self._identity:
            spec["acquireTime"] = now
            spec["leaseTransitions"] = (spec.get("leaseTransitions") or 0) + 1
        spec.update(holderIdentity=self._identity, renewTime=now, leaseDurationSeconds=LEASE_DURATION_S)
        await self._with_timeout(self._client.update(LEASES, lease))
        return True

    async def _release(self) -> None:
        try:
            lease = await self._with_timeout(self._client.get(LEASES, self._name, self._namespace))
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
            "metadata": {"name": self._name, "namespace": self._namespace},
            "spec": {
                "holderIdentity": self._identity,
                "leaseDurationSeconds": LEASE_DURATION_S,
                "acquireTime": now,
                "renewTime": now,
                "leaseTransitions": 0,
            },
        }
