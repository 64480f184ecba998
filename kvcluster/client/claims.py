"""Which task holds or awaits which lock. It is the bookkeeping of concurrency/contender.py, and makes no request.

    WAITING ──▶ HELD ──▶ LEAVING ──▶ ENDED        a WAITING claim that gives up is LEAVING too
                  └──▶ DISPLACED ──▶ LEAVING      its key was deleted, and another claim has taken the turn

A session has one key for each name, as in etcd. So its claims to one name take turns: only one at a time writes that key.
See docs/decisions/0064-turns-at-one-key.md.
"""

from __future__ import annotations

import asyncio
import enum
import itertools
import math
import weakref
from collections.abc import Sequence
from contextlib import suppress

from kvcluster.client.interruption import Block
from kvcluster.errors import LeaseLost

_events = itertools.count(1)
"""Numbers the beginnings and the ends of claims, to tell which came first."""


class State(enum.Enum):
    WAITING = enum.auto()
    HELD = enum.auto()
    DISPLACED = enum.auto()
    LEAVING = enum.auto()
    ENDED = enum.auto()


class Claim:
    """One attempt to get a lock or a leadership, from its first request until its key is gone.

    Args:
        key: The contender's key.
        holder: Who would deadlock by waiting for this claim: the task, or what stands for the thread of a blocking client.
        block: The wait, and then the body of an `async with`.
    """

    def __init__(self, key: bytes, holder: object, block: Block) -> None:
        self.key = key
        self.holder = weakref.ref(holder)
        self.task = weakref.ref(block.task)
        self.block: Block | None = block
        self.state = State.WAITING
        self.began_at = next(_events)
        self.ended_at = math.inf
        self.revision = 0
        """The create revision of the key, once the claim has won."""
        self.has_stopped_waiting = asyncio.Event()
        self.cleanup: asyncio.Task[Exception | None] | None = None
        """The newest attempt to delete the key. Its result is the error of the store."""
        self.retry: asyncio.Task[None] | None = None
        """The further attempts, after `cleanup` has failed."""
        self.loss: LeaseLost | None = None
        """Set if the cleanup found that the lease was gone before the key was deleted."""

    @property
    def has_living_task(self) -> bool:
        task = self.task()
        return task is not None and not task.done()

    def move_to(self, state: State) -> None:
        self.state = state
        self.has_stopped_waiting.set()
        if state is State.ENDED:
            self.ended_at = next(_events)


class Turns:
    """The claims of one session to one name.

    Attributes:
        current: The claim that may write the key.
        next_up: Held by the claim that waits for `current`. The other claims queue for it, in their order.
        waiting: How many claims hold or await `next_up`.
    """

    def __init__(self) -> None:
        self.current: Claim | None = None
        self.next_up = asyncio.Lock()
        self.waiting = 0


class SharedClaims:
    """The claims that were made through one Lock or Election. Tasks may share that object, as they share an asyncio.Lock.

    A call such as `release` concerns the calling task's own claim. A task without one acts for another task, for example
    inside `asyncio.wait_for`.
    """

    def __init__(self) -> None:
        self._waiting: dict[Claim, None] = {}
        self._won: list[Claim] = []
        """The oldest is first. There are several only if a holder has not noticed that its key is gone."""
        self._newest: weakref.WeakKeyDictionary[asyncio.Task[object], Claim] = weakref.WeakKeyDictionary()
        """The newest claim of each task, even after its end. So a second `release` does not free the next holder."""

    def add(self, claim: Claim) -> None:
        self._waiting[claim] = None

    def record_result(self, claim: Claim) -> None:
        """Notes that the current task's claim has won or given up."""
        del self._waiting[claim]
        task = claim.task()
        assert task is not None
        if claim.state is State.HELD:
            self._won = [other for other in self._won if _may_still_be_used(other) and other.task() is not task]
            self._won.append(claim)
        elif (earlier := self._newest.get(task)) in self._won and earlier.state is not State.ENDED:
            return  # such as a `try_acquire` of the holder
        self._newest[task] = claim

    def find_won(self) -> Claim | None:
        """Returns the claim that the calling task means by "the lock", or None if that is not held."""
        claims = [claim for claim in self._won if claim.state is not State.ENDED]
        own = self._find_own()
        if own in claims:
            return own
        if own is not None:
            claims = [claim for claim in claims if not claim.has_living_task]
        # Of several, the oldest is the safe choice: its fencing condition is false, and its release frees nobody.
        return claims[0] if claims else None

    def find_acquired_after(self, claim: Claim) -> Claim | None:
        """Returns what the calling task has won with `acquire` since it made `claim`, if it has not released that."""
        own = self._find_own()
        if own in self._won and own.began_at > claim.began_at and own.block is None and own.state is not State.ENDED:
            return own
        return None

    def _find_own(self) -> Claim | None:
        """Returns the calling task's newest claim that has won or given up."""
        with suppress(RuntimeError):  # no event loop runs in this thread
            if (task := asyncio.current_task()) is not None:
                return self._newest.get(task)
        return None

    def list_waiting(self) -> list[Claim]:
        """Returns the claims that the calling task may withdraw. Those that queued behind its own claim are not its."""
        own = self._find_own()
        return [claim for claim in self._waiting if own is None or claim.began_at > own.ended_at]

    def record_release(self, claim: Claim) -> None:
        """Notes that the current task releases a claim. If that is another task's claim, the tasks hand the lock around."""
        task = claim.task()
        is_handed_over = task is not asyncio.current_task() and claim.block is None
        if task is not None and is_handed_over and self._newest.get(task) is claim:
            del self._newest[task]

    def forget(self, claim: Claim) -> None:
        """Stops offering a claim whose block has ended, even if its key is still to be deleted."""
        if claim in self._won:
            self._won.remove(claim)


def _may_still_be_used(claim: Claim) -> bool:
    return claim.state is not State.ENDED and claim.has_living_task


def choose_exiting[T](entered: Sequence[tuple[object, T]], caller: object) -> tuple[object, T]:
    """Returns which use of a shared context manager an exit belongs to. Each use is paired with who has entered it.

    It is the caller's innermost use. The teardown of a fixture runs in another task or thread, and gets the oldest use.
    """
    for use in reversed(entered):
        if use[0] is caller:
            return use
    return entered[0]
