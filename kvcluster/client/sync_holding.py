"""The blocking forms of `lock`, `lead` and `session`. The client's thread renews the lease, whatever the holder's thread does."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from contextvars import ContextVar
from types import TracebackType
from typing import Any

from kvcluster.client.claims import choose_exiting
from kvcluster.client.concurrency import Election, Lock, Session
from kvcluster.client.errors import ClientClosedError
from kvcluster.client.holding import Holding
from kvcluster.client.interface import Compare, KeyValue
from kvcluster.client.interruption import current_task
from kvcluster.errors import LeaseLost
from kvcluster.support.concurrency.loop_thread import LoopThread
from kvcluster.support.concurrency.tasks import cancel_tasks
from kvcluster.support.configuration.argument_types import checked


class _Holder:
    """Stands for one thread in one context.

    The thread alone is not enough. A web framework may enter a block in a thread of its pool, and give that thread to the
    next request before the block ends. Each request has a context of its own.
    """

    def __init__(self) -> None:
        self.thread = threading.current_thread()


_holder: ContextVar[_Holder] = ContextVar("kvcluster_lock_holder")


def _find_holder() -> _Holder:
    holder = _holder.get(None)
    if holder is None or holder.thread is not threading.current_thread():
        holder = _Holder()
        _holder.set(holder)
    return holder


class _SyncHeld:
    def __init__(self, thread: LoopThread, held: Lock | Election) -> None:
        self._thread = thread
        self._held = held

    @property
    def key(self) -> bytes:
        """The key that holds the lock or the leadership; b"" after the block."""
        return self._held.key

    @property
    def revision(self) -> int:
        """The create revision of `key`, which is a fencing token for writes to other systems; 0 after the block."""
        return self._held.revision

    @property
    def is_lost(self) -> bool:
        """Whether the lease is known to be gone, its TTL has passed without a renewal, or the client was closed.

        It makes no request, so a loop can check it often.
        """
        return self._held.is_lost or (bool(self.key) and not self._thread.is_running)


class SyncLock(_SyncHeld):
    """A lock that a thread holds.

    Example:

        with connect("http://127.0.0.1:2379") as client, client.lock(b"jobs") as lock:
            assert not lock.is_lost
    """

    _held: Lock

    def compare_owner(self) -> Compare:
        """Returns a condition for `txn` that holds only while the lock is still held, like `Lock.compare_owner`."""
        return self._held.compare_owner()


class SyncElection(_SyncHeld):
    """An election that a thread has won.

    Example:

        with connect("http://127.0.0.1:2379") as client, client.lead(b"scheduler", b"starting") as election:
            election.proclaim(b"ready")
    """

    _held: Election

    def compare_leader(self) -> Compare:
        """Returns a condition for `txn` that holds only while this is the leader, like `Election.compare_leader`."""
        return self._held.compare_leader()

    @checked
    def proclaim(self, value: bytes) -> None:
        """Replaces the leader's value with `value`. Raises ElectionNotLeader if the leadership has ended."""
        self._thread.run(self._held.proclaim, value)

    def leader(self) -> KeyValue:
        """Returns the current leader's key and value. Raises ElectionNoLeader if there is none."""
        leader: KeyValue = self._thread.run(self._held.leader)
        return leader


class SyncSession:
    """A lease that the client's thread keeps alive.

    Example:

        with connect("http://127.0.0.1:2379") as client, client.session(ttl_s=10) as session:
            client.put(b"workers/a", b"up", lease=session.lease)
    """

    def __init__(self, thread: LoopThread, session: Session) -> None:
        self._thread = thread
        self._session = session

    @property
    def lease(self) -> int:
        """The ID of the lease."""
        return self._session.lease

    @property
    def is_lost(self) -> bool:
        """Whether the lease is known to be gone, its TTL has passed without a renewal, or the client was closed.

        It makes no request, so a loop can check it often.
        """
        return self._session.is_lost or not self._thread.is_running


Opened = AbstractAsyncContextManager[Any]
"""A session or a registration that has been entered."""
Begin = Callable[[object], Awaitable[tuple[Opened, Any]]]
"""Opens a session or a registration for a holder, and returns it with what the block holds."""


def begin_of(holding: AbstractAsyncContextManager[Any]) -> Begin:
    """Returns how the result of the asynchronous `lock` or `lead` begins."""
    assert isinstance(holding, Holding)
    return holding.begin


class SyncHolding[SyncHeld]:
    """The context manager of the blocking `lock`, `lead`, `session` and `register`.

    It can be entered many times, also by several threads at once.
    """

    def __init__(self, thread: LoopThread, begin: Begin, wrap: Callable[[LoopThread, Any], SyncHeld]) -> None:
        self._thread = thread
        self._begin = begin
        self._wrap = wrap
        self._entered: list[tuple[object, Opened]] = []
        """The open blocks, each with its holder. Only the client's thread uses it."""

    def __enter__(self) -> SyncHeld:
        holder = _find_holder()
        begun: list[tuple[object, Opened]] = []

        async def begin() -> Any:
            opened, held = await self._begin(holder)
            begun.append((holder, opened))
            self._entered.append(begun[0])
            return held

        async def undo(error: BaseException) -> None:
            if begun:
                await self._end(begun[0], error)

        try:
            return self._wrap(self._thread, self._run(begin))
        except BaseException as error:
            with suppress(ClientClosedError):  # Ctrl-C may have discarded the result of a call that succeeded
                self._thread.run(undo, error)
            raise

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        ending: list[tuple[object, Opened]] = []
        try:
            self._exit(exc, ending)
        except BaseException as error:
            # If Ctrl-C came before the client's thread got the call, that thread would renew the lease forever.
            if not ending:
                self._exit(error, ending)
            raise

    def _exit(self, exc: BaseException | None, ending: list[tuple[object, Opened]]) -> None:
        """Ends the caller's block, and appends it to `ending`. It does nothing if that list already has a block."""
        holder = _holder.get(None)

        async def end() -> None:
            if not ending:
                ending.append(choose_exiting(self._entered, holder))
                await self._end(ending[0], exc)

        if self._thread.is_current:  # the garbage collector is closing a generator that was dropped inside the block
            self._thread.submit(lambda: self._end(self._entered[0], exc))
            return
        try:
            self._run(end)
        except ClientClosedError as cause:
            if exc is None:
                raise LeaseLost(f"the lease was not kept alive until the end of the block: {cause}") from cause

    def _run(self, function: Callable[[], Awaitable[Any]]) -> Any:
        """Calls a function in the client's thread. After Ctrl-C, it waits for its cleanup, because the client may close next."""
        started: list[asyncio.Task[object]] = []

        async def call() -> Any:
            started.append(current_task())
            return await function()

        try:
            return self._thread.run(call)
        except BaseException:
            with suppress(ClientClosedError):
                self._thread.run(cancel_tasks, started)
            raise

    async def _end(self, use: tuple[object, Opened], error: BaseException | None) -> None:
        self._entered.remove(use)
        await use[1].__aexit__(None if error is None else type(error), error, None)
