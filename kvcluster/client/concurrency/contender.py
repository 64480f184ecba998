"""What locks and elections share: the tasks of a session take turns at its key, and clean up after a failure."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable
from contextlib import suppress
from functools import partial
from weakref import WeakValueDictionary

from kvcluster.client.claims import Claim, SharedClaims, State, Turns
from kvcluster.client.concurrency.keys import (
    enter_queue,
    has_key,
    leave_queue,
    own_key,
    wait_deleted,
    wait_first_in_queue,
)
from kvcluster.client.concurrency.session import Origin, Session, SessionExpired, forget_held, held_claims
from kvcluster.client.errors import ClientClosedError
from kvcluster.client.interface import (
    Compare,
)
from kvcluster.client.interruption import Block
from kvcluster.client.ownership import (
    CLEANUP_RETRY_S,
)
from kvcluster.errors import (
    LeaseLost,
    LeaseNotFoundError,
    StoppedError,
)
from kvcluster.support.concurrency.lifecycle import finish, wait_until
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing import unpatched

log = logging.getLogger(__name__)


# ---- the steps of a claim ----


async def _reject_deadlock(session: Session, prefix: bytes, holder: object) -> None:
    """Raises RuntimeError if `holder` has a key in the queue for which it is about to wait."""
    origin = session._origin or Origin(session)
    for claim, other_session in list(held_claims.get(holder, {}).items()):
        other = other_session._origin or Origin(other_session)
        if other.family is not origin.family or not other.resolve(claim.key).startswith(origin.resolve(prefix)):
            continue
        # A release that is already scheduled begins now. The closing of a dropped async generator needs two turns of the loop.
        await unpatched.sleep(0)
        await unpatched.sleep(0)
        if await has_key(other_session, claim) and claim.state is State.HELD and not other_session._is_lease_ending:
            who = "task" if origin.holder is None else "thread"
            name = claim.key.rpartition(b"/")[0]
            raise RuntimeError(f"this {who} would wait for itself, because it holds {name!r}; locks are not reentrant")


async def _take_turn(session: Session, claim: Claim, prefix: bytes, *, waits: bool) -> bool:
    """Waits until no other claim of the session needs the key. Without `waits`, it returns False instead."""
    turns = session._turns.setdefault(claim.key, Turns())
    if turns.waiting and not waits:
        return False
    failed_release: Claim | None = None
    turns.waiting += 1
    try:
        async with turns.next_up:
            while (current := turns.current) is not None:
                if current.state is State.WAITING:
                    if not waits:
                        return False
                    await current.has_stopped_waiting.wait()
                elif current.state is State.HELD:
                    # The store is asked, because anyone may delete the key, and its holder then blocks nobody.
                    if waits:
                        await wait_deleted(session.client, prefix, current.revision)
                    elif await has_key(session, current):
                        return False
                    if current.state is State.HELD:
                        current.move_to(State.DISPLACED)
                        forget_held(current)
                        turns.current = None
                elif current.cleanup is not None and not current.cleanup.done():
                    if not waits:
                        return False
                    await asyncio.wait([current.cleanup])  # it would delete the new key
                else:
                    if current.retry is not None:
                        current.retry.cancel()
                    session._end_claim(current)
                    failed_release = current
            turns.current = claim
    finally:
        turns.waiting -= 1

    # A holder may resume its own key. Any other one needs a new revision, which fences off the former holder.
    if failed_release is not None and failed_release.holder() is not claim.holder():
        await leave_queue(session, claim.key)
    return True


async def _win(session: Session, claim: Claim, prefix: bytes, value: bytes, *, waits: bool) -> int:
    """Returns the create revision of the claim's key once it is the first in the queue. Without `waits`, it may return 0."""
    if waits:
        await _reject_deadlock(session, prefix, claim.holder())
    if not await _take_turn(session, claim, prefix, waits=waits):
        return 0
    try:
        revision, is_first = await enter_queue(session, prefix, claim.key, value)
    except LeaseNotFoundError:
        raise session._record_gone() from None
    if is_first:
        return revision
    return await wait_first_in_queue(session.client, prefix, claim.key, revision) if waits else 0


def _start_cleanup(session: Session, claim: Claim) -> asyncio.Task[Exception | None] | None:
    """Starts to delete a claim's key in a task of the session, which no cancellation of the caller reaches.

    If that fails, it is retried until the session ends or the next claim takes over. Returns None if there is nothing to do.
    """
    if claim.cleanup is not None and not claim.cleanup.done():
        return claim.cleanup
    if claim.state is State.ENDED:
        return None
    if session._is_lease_ending or not (claim.revision or session._has_turn(claim)):
        session._end_claim(claim)
        return None

    async def leave() -> None:
        had_key = session._has_turn(claim) and await leave_queue(session, claim.key)
        if claim.revision and not had_key:
            with suppress(*STORE_ERRORS):  # an outage is no evidence of a loss
                claim.loss = await session._check_lease()
        session._end_claim(claim)

    async def retry() -> None:
        while True:
            await unpatched.sleep(CLEANUP_RETRY_S)
            with suppress(*STORE_ERRORS):
                await leave()
                return

    async def clean_up() -> Exception | None:
        try:
            await leave()
        except STORE_ERRORS as error:
            log.warning("the key %r may remain until its session ends: %r", claim.key, error)
            if session._is_open:
                claim.retry = session._tasks.start(retry(), "retry of a lock's cleanup")
                session._mark_overdue(claim.retry)
            return error
        return None

    if claim.retry is not None:
        claim.retry.cancel()
    claim.move_to(State.LEAVING)
    forget_held(claim)
    claim.cleanup = session._tasks.start(clean_up(), "cleanup of a lock")
    return claim.cleanup


async def abandon_claim(session: Session, claim: Claim) -> LeaseLost | None:
    """Leaves the queue at the end of a block, or while an exception propagates. It raises no error of the store.

    It waits for the session's cleanup timeout at most, also if it is cancelled. Returns the loss of the lease, if it finds one.
    """
    cleanup = _start_cleanup(session, claim)
    if cleanup is None:
        return claim.loss
    deadline_s = asyncio.get_running_loop().time() + session._cleanup_timeout_s
    cancellation = await wait_until(cleanup, deadline_s)
    if not cleanup.done():
        session._mark_overdue(cleanup)
    if cancellation is not None:
        raise cancellation
    if cleanup.cancelled() and session._ending is not None:
        # The session has ended meanwhile. Only its revocation can still tell whether the lease was there.
        return await finish(session._ending)
    return claim.loss


async def release_claim(session: Session, claim: Claim) -> None:
    """Leaves the queue, and raises the error of the store if that fails."""
    if claim.block is not None:
        claim.block.close()
    if (cleanup := _start_cleanup(session, claim)) is None:
        return
    try:
        await asyncio.wait([cleanup])  # each request has the client's timeout
    except asyncio.CancelledError:
        if not cleanup.done():
            await abandon_claim(session, claim)  # the caller may close the client next
        raise
    if not cleanup.cancelled() and (error := cleanup.result()) is not None:
        raise error


class Contender:
    """What locks and elections have in common."""

    def __init__(self, session: Session, name: bytes) -> None:
        self._session = session
        self._prefix = name + b"/"
        self._claims = SharedClaims()

    @property
    def key(self) -> bytes:
        """The key that holds the lock or the leadership; b"" while it is not held."""
        claim = self._claims.find_won()
        return b"" if claim is None else claim.key

    @property
    def revision(self) -> int:
        """The create revision of `key` (etcd's Election.Rev); 0 without a key.

        Each new holder has a higher revision, so it is a fencing token for writes to other systems.
        """
        claim = self._claims.find_won()
        return 0 if claim is None else claim.revision

    @property
    def is_lost(self) -> bool:
        """Whether the session's lease is lost, as in `Session.is_lost`. Work that never awaits can check it."""
        return self._session.is_lost

    def _compare_holder(self) -> Compare:
        """Returns a condition that holds as long as the holder's key exists. Without a key, it never holds."""
        claim = self._claims.find_won()
        if claim is None:
            return Compare(self._prefix, "create", "<", 0)  # not `== 0`, which holds for a key that does not exist
        return Compare(claim.key, "create", "==", claim.revision)

    async def _acquire(self, value: bytes, *, waits: bool = True, is_block: bool = False) -> Claim | None:
        """Returns a claim that has won, or None. With `is_block`, the loss of the lease goes on interrupting this task."""
        try:
            return await self._claim(value, waits, is_block)
        except LeaseLost as loss:
            if isinstance(loss, SessionExpired | StoppedError | ClientClosedError):
                raise
            raise SessionExpired(f"{SessionExpired.message}: {loss}") from loss

    async def _claim(self, value: bytes, waits: bool, is_block: bool) -> Claim | None:
        session = self._session
        session._check_usable()
        block = Block(session._keep_alive._blocks)
        holder = (session._origin and session._origin.holder) or block.task
        claim = Claim(own_key(session, self._prefix), holder, block)
        self._claims.add(claim)
        try:
            revision = await _win(session, claim, self._prefix, value, waits=waits)
            session._keep_alive._check_ttl()
            if block.reason is not None:
                raise type(block.reason)(str(block.reason))
        except BaseException as error:
            await self._give_up(claim, block, error)
            raise
        if not revision:
            await self._give_up(claim, block, None)
            return None

        claim.revision = revision
        claim.move_to(State.HELD)
        self._claims.record_result(claim)
        held_claims.setdefault(holder, WeakValueDictionary())[claim] = session
        if not is_block:
            block.close()
            claim.block = None
        return claim

    def _give_up(self, claim: Claim, block: Block, error: BaseException | None) -> Awaitable[None]:
        claim.block = None
        self._claims.record_result(claim)
        return block.end(error, partial(abandon_claim, self._session, claim))

    async def _release_won(self) -> bool:
        """Releases what the calling task means by "the lock". Returns False if that is not held."""
        claim = self._claims.find_won()
        if claim is None:
            return False
        self._claims.record_release(claim)
        await release_claim(self._session, claim)
        return True
