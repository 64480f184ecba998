"""A distributed lock. Upstream: client/v3/concurrency/mutex.go."""

from __future__ import annotations

from functools import partial
from types import TracebackType

from kvcluster.client.claims import Claim, choose_exiting
from kvcluster.client.concurrency.contender import Contender, abandon_claim
from kvcluster.client.concurrency.session import Session
from kvcluster.client.interface import (
    Compare,
)
from kvcluster.client.interruption import Block, current_task
from kvcluster.support.configuration.argument_types import checked


class Lock(Contender):
    """A distributed mutex, compatible with `etcdctl lock`. `client.lock` is the short form, with a session of its own.

    Use it with `async with`: the loss of the lease then interrupts the block, which raises LeaseLost. Between `acquire` and
    `release`, nothing is interrupted except the block of the session.

    Tasks exclude each other, also if they share a session or this object. Locks are not reentrant. If you call `acquire` in a
    helper task, as `asyncio.gather` does, do not share this object: it cannot tell whom that task acted for.

    Args:
        session: The session whose lease holds the lock.
        name: The name of the lock. Any key that begins with the name and a slash counts as a contender.

    Example:

        async with Session(client) as session, Lock(session, b"migrations") as lock:
            result = await client.txn([lock.compare_owner()], [PutOp(b"schema", b"2")])
            assert result.succeeded
    """

    @checked
    def __init__(self, session: Session, name: bytes) -> None:
        super().__init__(session, name)
        self._entered: list[tuple[object, Claim]] = []
        """The open blocks, each with its task."""

    def compare_owner(self) -> Compare:
        """Returns a condition for `txn` that holds only while the lock is still held (etcd's Mutex.IsOwner).

        The condition belongs to the current acquisition: it stays false after a release, even if the session acquires
        the lock again. If the lock is not held, it never holds. With `Namespaced`, use it in the session's namespace.
        """
        return self._compare_holder()

    async def acquire(self) -> None:
        """Waits until the calling task holds the lock.

        Raises:
            SessionExpired: The session's lease is lost.
            RuntimeError: The task still holds this lock through the same session, or the session has no lease.
        """
        await self._acquire(b"")

    async def try_acquire(self) -> bool:
        """Takes the lock if it is free, without waiting.

        Returns:
            False if the lock is held or awaited, also by the calling task, or if the session's lease has just expired.

        Raises:
            SessionExpired: The session's lease is lost.
            RuntimeError: The session has no lease.
        """
        return await self._acquire(b"", waits=False) is not None

    async def release(self) -> None:
        """Releases the lock. Does nothing if it is not held. A cancellation does not stop it.

        A task may release what another task has acquired, unless it has used this object for a turn of its own. So a second
        call never frees the next holder.

        If it raises an error, the lock may still be held. The session goes on trying, and you can call it again.
        """
        await self._release_won()

    async def __aenter__(self) -> Lock:
        claim = await self._acquire(b"", is_block=True)
        assert claim is not None
        self._entered.append((current_task(), claim))
        return self

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        """Releases the lock. If the store is unavailable, it returns after 5 s, and the session goes on trying."""
        if self._entered:
            use = choose_exiting(self._entered, current_task())
            self._entered.remove(use)
            claim: Claim | None = use[1]
        else:  # as after `acquire` and `AsyncExitStack.push_async_exit`
            claim = self._claims.find_won()
        if claim is None:
            return
        self._session._keep_alive._check_ttl()
        block, claim.block = claim.block or Block({}), None
        self._claims.forget(claim)
        if (again := self._claims.find_acquired_after(claim)) is not None:  # the block called `release` and `acquire`
            self._claims.forget(again)
            claim = again
        await block.end(exc, partial(abandon_claim, self._session, claim))
