"""A session: a lease that is kept alive while a block runs. Locks and elections use it, and it also works alone."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import NamedTuple
from weakref import WeakKeyDictionary, WeakValueDictionary

from kvcluster.client.claims import Claim, State, Turns
from kvcluster.client.interface import (
    DEFAULT_TTL_S,
    Client,
    LeaseInfo,
    check_ttl,
)
from kvcluster.client.keepalive import KeepAlive, build_gone_error
from kvcluster.client.leader import confirm_leader
from kvcluster.client.ownership import (
    CLEANUP_TIMEOUT_S,
    SHORT_CLEANUP_TIMEOUT_S,
    OpenLease,
    find_lease_owner,
)
from kvcluster.errors import (
    LeaseLost,
    LeaseNotFoundError,
)
from kvcluster.support.concurrency.lifecycle import finish
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.errors import STORE_ERRORS


class SessionExpired(LeaseLost):
    """A wait for a lock or an election has ended, because the session's lease or the contender's key is gone."""

    message = "mutex: session is expired"


class Origin(NamedTuple):
    """Where a session comes from. It decides which waits are deadlocks.

    Attributes:
        family: Locks of one family are compared. It is the session itself, or the client whose `lock` has opened it.
        resolve: Returns a key as the family knows it, which includes the prefix of a namespace.
        holder: Stands for the thread of a blocking client. With None, each task is a holder.
    """

    family: object
    resolve: Callable[[bytes], bytes] = bytes
    holder: object = None


held_claims: WeakKeyDictionary[object, WeakValueDictionary[Claim, Session]] = WeakKeyDictionary()
"""What each task or thread holds, so that it does not wait for itself. The sessions are weak, because they refer to tasks."""


class Session:
    """A lease that is kept alive during an `async with` block and revoked on exit.

    Locks and elections need a session, so that they are released when their holder crashes. Any number of tasks may share
    one. If the lease is lost, the block is cancelled and raises LeaseLost, and so do the blocks of its locks in other tasks.
    A revocation is noticed at the next renewal, after at most a third of the TTL, or else at the end of the block. If an
    embedded `Server` or cluster stops, the error is raised at once, and is also a StoppedError.

    The end of the block raises no other error of the store. It waits for the store for up to 5 s, even if it is cancelled.
    After that, the client retries the revocation in the background, until the TTL has passed or the client is closed.

    Example:

        async with Session(client, ttl_s=10) as session:
            await client.put(b"workers/a", b"up", lease=session.lease)
    """

    @checked
    def __init__(self, client: Client, *, ttl_s: int = DEFAULT_TTL_S, lease: int = 0) -> None:
        """Creates a session. The lease is granted on entering the block.

        Args:
            client: An etcd client.
            ttl_s: The TTL of a new lease in seconds.
            lease: The ID of an existing lease to use, which keeps its TTL and is not revoked on exit. Acquiring a lock takes
                over that lease's key, so only one session may use it at a time. 0 grants a new lease.

        Raises:
            ValueError: `ttl_s` is not above 0.
        """
        check_ttl(ttl_s)
        self.client = client
        self.lease = lease
        self._ttl_s = ttl_s
        self._owns_lease = not lease
        self._origin: Origin | None = None
        """Set for the session of `client.lock` or `client.lead`."""
        self._is_untouched = False
        """Set by `client.lock` and `client.lead` until their first put, which directly follows the grant of the lease."""
        self._lease_owner = find_lease_owner(client)
        self._open_lease: OpenLease | None = None
        """Set while the block runs, unless the lease was given."""
        self._keep_alive = KeepAlive(client, lease, ttl_s, interrupt=True)
        """It also records the loss of a given lease while the session is not entered."""
        self._turns: dict[bytes, Turns] = {}
        """By key, while a task holds or awaits that lock."""
        self._tasks = Tasks(on_failure=self._on_cleanup_failed)
        self._overdue: set[asyncio.Task[object]] = set()
        """The cleanups that their callers have stopped waiting for, and the retries of those that failed."""
        self._unconfirmed_keys: set[bytes] = set()
        """The keys that a put with an unknown outcome may still create."""
        self._is_open = False
        self._ending: asyncio.Task[LeaseLost | None] | None = None
        """The result of `_end_lease`."""

    @property
    def is_lost(self) -> bool:
        """Whether the lease is known to be gone, or its TTL has passed without a renewal. It makes no request."""
        return self._keep_alive.is_lost

    async def __aenter__(self) -> Session:
        if self._is_open:
            raise RuntimeError("this Session is already open; enter it once, and share it between tasks")
        await self._lease_owner.check_open()
        loop = asyncio.get_running_loop()
        if self._owns_lease:
            await confirm_leader(self.client)
            asked_s = loop.time()
            async with self._lease_owner.granting(self.client, self._ttl_s) as info:
                await self._open(info, asked_s)
        else:
            asked_s = loop.time()
            info = await self.client.time_to_live(self.lease)
            if info.ttl_s < 0:
                raise build_gone_error(self.lease)
            await self._open(info, asked_s - (info.granted_ttl_s - info.ttl_s))
        return self

    async def _open(self, info: LeaseInfo, renewed_s: float) -> None:
        """Begins the block with a lease whose TTL counts from `renewed_s`, a time of the event loop."""
        loop = asyncio.get_running_loop()
        # After an election, for example, too little of the TTL may be left for the first renewal in the background.
        if loop.time() - renewed_s > info.granted_ttl_s / 2:
            renewed_s = loop.time()
            try:
                await self.client.keep_alive_once(info.id)
            except LeaseNotFoundError:
                raise build_gone_error(info.id) from None

        await self._lease_owner.check_open()
        self.lease = info.id
        self._keep_alive = KeepAlive(self.client, self.lease, info.granted_ttl_s, interrupt=True)
        self._keep_alive._start(renewed_s, is_confirmed=True)
        if self._owns_lease:
            self._open_lease = self._lease_owner.add(self._keep_alive, is_lock=self._origin is not None)
        self._is_open = True

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        body = self._keep_alive._body
        assert body is not None
        self._is_open = False
        self._keep_alive._stop_renewing()
        body.close()
        for block in list(self._keep_alive._blocks):
            block.interrupt(LeaseLost(f"lease {self.lease:x} is no longer renewed: its session has ended"))
        open_lease, self._open_lease = self._open_lease, None
        ending = self._ending = Tasks(self._on_cleanup_failed).start(
            self._end_lease(open_lease), "end of a session", is_eager=True
        )
        await body.end(exc, partial(finish, ending))

    async def _end_lease(self, open_lease: OpenLease | None) -> LeaseLost | None:
        """Revokes the session's own lease. Returns the loss if the store no longer had the lease."""
        timeout_s = self._cleanup_timeout_s
        for turns in self._turns.values():
            if turns.current is not None and turns.current.retry is not None:
                turns.current.retry.cancel()

        if open_lease is None:
            await self._keep_alive._tasks.wait()
            with suppress(*STORE_ERRORS):  # an outage is no evidence of a loss
                async with asyncio.timeout(timeout_s):
                    return await self._check_lease()
            return None

        try:
            await self._tasks.stop()  # their keys end with the lease
            await self._keep_alive._tasks.wait()
            was_gone = await self._lease_owner.revoke(self.client, open_lease, timeout_s)
        finally:
            open_lease.ended.set_result(None)
        loss = self._record_gone() if was_gone else None
        for turns in list(self._turns.values()):
            if turns.current is not None and turns.current.state is not State.WAITING:
                self._end_claim(turns.current)
        return loss

    async def _check_lease(self) -> LeaseLost | None:
        """Asks the store for the lease, and returns the loss if it is gone."""
        if (await self.client.time_to_live(self.lease)).ttl_s < 0:
            return self._record_gone()
        return None

    def _record_gone(self) -> LeaseLost:
        """Interrupts all that depends on the lease, because the store has said that it is gone."""
        loss = build_gone_error(self.lease)
        self._keep_alive._set_lost(loss)
        return loss

    def _check_usable(self) -> None:
        """Raises unless the session has a lease that can hold a lock."""
        self._keep_alive._check_ttl()
        if (loss := self._keep_alive._loss) is not None:
            raise type(loss)(str(loss))
        if self._owns_lease and not self._is_open:
            raise RuntimeError("the Session has no lease; use it inside `async with Session(client) as session`")

    def _end_claim(self, claim: Claim) -> None:
        """Gives the claim's turn at its key to the next claim."""
        claim.move_to(State.ENDED)
        forget_held(claim)
        turns = self._turns.get(claim.key)
        if turns is not None and turns.current is claim:
            turns.current = None
        if turns is not None and turns.current is None and not turns.waiting:
            del self._turns[claim.key]

    def _has_turn(self, claim: Claim) -> bool:
        return claim.key in self._turns and self._turns[claim.key].current is claim

    def _mark_overdue(self, task: asyncio.Task[object]) -> None:
        self._overdue.add(task)
        task.add_done_callback(self._overdue.discard)

    def _on_cleanup_failed(self, error: Exception) -> None:
        """Ends the session, because a key that stays in a queue would block all other contenders."""
        self._keep_alive._give_up(error)

    @property
    def _is_lease_ending(self) -> bool:
        """Whether the session's keys need no cleanup, because they end with its lease."""
        return self._owns_lease and not self._is_open

    @property
    def _cleanup_timeout_s(self) -> float:
        return SHORT_CLEANUP_TIMEOUT_S if self._overdue else CLEANUP_TIMEOUT_S


def forget_held(claim: Claim) -> None:
    if (holder := claim.holder()) in held_claims:
        held_claims[holder].pop(claim, None)
