"""Keeps a lease alive in the background, and interrupts the work that depends on it when the lease is lost.

    async with keep_alive(client, lease) as kept:     # a LeaseInfo, or an id and ttl_s
        ...                                           # work that needs the lease

    RENEWING --the server reports it as not found, or no renewal succeeded for a whole TTL--> LOST

When the lease is lost, the block is cancelled and the `async with` raises `LeaseLost`, because work under a lock must stop then.
With interrupt=False the block continues; check `kept.is_lost` or await `kept.lost()`. Leaving the block stops the renewals; the
lease itself expires, or its owner revokes it.

A client in the member's own process knows when that member has stopped for good. The lease is then lost at once, and the
LeaseLost is also a StoppedError.

A renewal starts every third of the TTL (as in clientv3), even if the previous one is still in flight: its member may be stuck, or
only slow. After a failure, renewals start a tenth of the TTL apart. The TTL counts from the START of the last successful renewal,
because the server may have counted from there. The grant of a session's lease counts as its first renewal.

Upstream: client/v3/lease.go.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from types import TracebackType
from typing import Protocol, TypeIs

from kvcluster.client.errors import ClientClosedError
from kvcluster.client.interface import Client, LeaseInfo
from kvcluster.client.interruption import Block
from kvcluster.errors import LeaseLost, LeaseNotFoundError, StoppedError
from kvcluster.support.concurrency.lifecycle import finish
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.errors import STORE_ERRORS


class _LeaseLostAtStop(LeaseLost, StoppedError):
    """The client's own server has stopped, so the lease cannot be renewed any more."""


class _LeaseLostAtClose(LeaseLost, ClientClosedError):
    """The client was closed, so the lease cannot be renewed any more."""


def build_closed_error(lease: int) -> LeaseLost:
    """Returns the error for a lease whose client was closed."""
    return _LeaseLostAtClose(f"lease {lease:x} cannot be kept alive: {ClientClosedError.message}")


def build_loss(message: str, cause: Exception) -> LeaseLost:
    """Returns a LeaseLost. It is also a ClientClosedError or a StoppedError if its cause is."""
    if isinstance(cause, ClientClosedError):
        loss: LeaseLost = _LeaseLostAtClose(message)
    elif isinstance(cause, StoppedError):
        loss = _LeaseLostAtStop(message)
    else:
        loss = LeaseLost(message)
    loss.__cause__ = cause
    return loss


def build_gone_error(lease: int) -> LeaseLost:
    """Returns the error for a lease that the store no longer has."""
    return LeaseLost(f"lease {lease:x} is gone: it expired or was revoked")


class _KnowsStop(Protocol):
    async def wait_stopped(self) -> None: ...


async def wait_stopped(client: object) -> None:
    """Returns once the client's server has stopped for good. A remote server may always return, so then it waits forever."""
    if knows_stop(client):
        await client.wait_stopped()
    else:
        await asyncio.Event().wait()


def knows_stop(client: object) -> TypeIs[_KnowsStop]:
    """Returns whether `wait_stopped` can ever return for this client. Otherwise a task that waits for it is wasted."""
    return hasattr(type(client), "wait_stopped")


def keep_alive(
    client: Client, lease: LeaseInfo | int, *, ttl_s: int | None = None, interrupt: bool = True
) -> KeepAlive:
    """Keeps a lease alive while an `async with` block runs.

    Leaving the block stops the renewals, but does not revoke the lease.

    Args:
        client: An etcd client.
        lease: The result of `grant`, or a lease ID.
        ttl_s: The TTL of the lease in seconds. Required if `lease` is an ID.
        interrupt: Cancel the block and raise LeaseLost if the lease is lost. If False, check `is_lost`.

    Returns:
        An async context manager.

    Raises:
        ValueError: The TTL is not known.
    """
    id, granted_s = (lease.id, lease.granted_ttl_s or lease.ttl_s) if isinstance(lease, LeaseInfo) else (lease, 0)
    ttl_s = ttl_s or granted_s
    if ttl_s <= 0:
        raise ValueError("keep_alive needs the TTL of the lease: pass the result of grant, or ttl_s")
    return KeepAlive(client, id, ttl_s, interrupt)


class KeepAlive:
    """The async context manager that `keep_alive` returns. It can be entered once.

    Example:

        async with keep_alive(client, lease, interrupt=False) as kept:
            assert not kept.is_lost
    """

    def __init__(self, client: Client, id: int, ttl_s: int, interrupt: bool) -> None:
        self.id = id
        self._client = client
        self._ttl_s = float(ttl_s)
        self._interrupt = interrupt
        self._body: Block | None = None
        self._blocks: dict[Block, None] = {}
        """What the loss interrupts: the body, and for a Session the tasks that hold or await its locks."""
        self._tasks = Tasks(on_failure=self._give_up)
        self._loop: asyncio.AbstractEventLoop | None = None
        """Set while the lease is renewed."""
        self._first_renewal: asyncio.TimerHandle | None = None
        self._loss: LeaseLost | None = None
        self._has_ended = asyncio.Event()
        """Set at the loss, and at the end of the block."""
        self._renewed_s = 0.0
        """When the newest successful renewal started."""
        self._failure = ""
        """Why a renewal has failed since then."""
        self._has_result = asyncio.Event()

    @property
    def is_lost(self) -> bool:
        """Whether the lease was lost while the block ran. That includes a TTL that passed while the event loop was blocked."""
        return self._loss is not None or self._is_overdue()

    async def lost(self) -> LeaseLost:
        """Waits until the lease is lost and returns the reason. Use it with interrupt=False."""
        assert self._body is not None, "outside of the async with block"
        await self._has_ended.wait()
        if self._loss is None:
            raise asyncio.CancelledError
        return self._loss

    async def __aenter__(self) -> KeepAlive:
        self._start(asyncio.get_running_loop().time(), is_confirmed=False)
        return self

    async def __aexit__(
        self, exc_type: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        assert self._body is not None
        self._stop_renewing()
        await self._body.end(error, lambda: finish(self._tasks.wait()))

    def _start(self, renewed_s: float, *, is_confirmed: bool) -> None:
        """Begins the block. The TTL counts from `renewed_s`, a time of the event loop.

        With `is_confirmed`, that time comes from a response of the store, so the first renewal is due only a third of the TTL
        after it. A block that ends earlier, as most blocks of locks do, needs no renewal.
        """
        self._loop = asyncio.get_running_loop()
        self._renewed_s = renewed_s
        self._body = Block(self._blocks if self._interrupt else {})
        due_s = renewed_s + self._ttl_s / 3 if is_confirmed else renewed_s
        self._first_renewal = self._loop.call_at(due_s, self._start_renewing)
        if knows_stop(self._client):
            self._tasks.start(self._lose_at_stop(), f"server of lease {self.id:x}")

    def _start_renewing(self) -> None:
        if self._is_overdue():  # the event loop was blocked
            self._set_overdue()
        else:
            self._tasks.start(self._run(), f"keep lease {self.id:x}")

    def _stop_renewing(self) -> None:
        self._check_ttl()
        self._loop = None
        self._cancel_renewals()
        self._has_ended.set()

    def _cancel_renewals(self) -> None:
        if self._first_renewal is not None:
            self._first_renewal.cancel()
        self._tasks.cancel()

    @property
    def _expiry_s(self) -> float:
        """The time of the event loop from which the lease may have expired."""
        return self._renewed_s + self._ttl_s

    def _is_overdue(self) -> bool:
        loop = self._loop  # the thread of a blocking client's caller reads it too
        return loop is not None and loop.time() >= self._expiry_s

    def _check_ttl(self) -> None:
        """Notices a TTL that has passed while the event loop was blocked, so that `_run` has had no turn."""
        if self._is_overdue():
            self._set_overdue()

    def _set_overdue(self) -> None:
        reason = self._failure or "no response"
        self._set_lost(LeaseLost(f"lease {self.id:x} could not be renewed for {self._ttl_s:g} s: {reason}"))

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            started_s = loop.time()
            self._tasks.start(self._renew(started_s), f"renewal of lease {self.id:x}")
            if not await self._wait_until_due(started_s):
                self._set_overdue()
                return

    async def _wait_until_due(self, started_s: float) -> bool:
        """Waits for the turn of the renewal after the one of `started_s`. Returns False once the lease may have expired."""
        while True:
            interval_s = self._ttl_s / 10 if self._failure else self._ttl_s / 3
            due_s = started_s + interval_s
            expiry_s = self._expiry_s
            self._has_result.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout_at(min(due_s, expiry_s)):
                    await self._has_result.wait()
            if not self._has_result.is_set():
                return max(due_s, asyncio.get_running_loop().time()) < expiry_s

    async def _renew(self, started_s: float) -> None:
        try:
            async with asyncio.timeout(self._ttl_s):  # a later response would prove nothing
                info = await self._client.keep_alive_once(self.id)
        except LeaseNotFoundError:
            self._set_lost(build_gone_error(self.id))
        except ClientClosedError:
            self._set_lost(build_closed_error(self.id))
        except STORE_ERRORS as cause:
            if started_s >= self._renewed_s:
                self._failure = str(cause) or "no response"
        else:
            if started_s >= self._renewed_s:
                self._renewed_s = started_s
                self._ttl_s = float(info.ttl_s)
                self._failure = ""
        self._has_result.set()

    async def _lose_at_stop(self) -> None:
        await wait_stopped(self._client)
        self._set_lost(_LeaseLostAtStop(f"lease {self.id:x} cannot be kept alive: {StoppedError.message}"))

    def _give_up(self, error: Exception) -> None:
        """Lets the lease expire after an unexpected error. The block must not go on as if it still held the lease."""
        reason = LeaseLost(f"lease {self.id:x} is no longer renewed, because of an unexpected error: {error!r}")
        reason.__cause__ = error
        self._set_lost(reason)

    def _set_lost(self, reason: LeaseLost) -> None:
        self._cancel_renewals()
        self._announce_loss(reason)

    def _announce_loss(self, reason: LeaseLost) -> None:
        """Interrupts all that depends on the lease. It does not stop the renewals."""
        if self._loss is not None:
            return
        self._loss = reason
        self._has_ended.set()
        for block in list(self._blocks):
            block.interrupt(reason)
