"""Interrupts the code that depends on a lease, in whichever task it runs.

As in `asyncio.timeout`, the task is cancelled, and the end of the block turns that cancellation into an error. Any other
cancellation propagates. If several nested blocks of one task are interrupted, the outermost one raises.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from weakref import WeakKeyDictionary

from kvcluster.errors import KvClusterError
from kvcluster.support.timing import unpatched

log = logging.getLogger(__name__)

_postponed: WeakKeyDictionary[asyncio.Task[object], list[Block]] = WeakKeyDictionary()
"""The tasks that are cleaning up after a block, each with the outer blocks that were interrupted meanwhile."""


def current_task() -> asyncio.Task[object]:
    """Returns the task that calls it."""
    task = asyncio.current_task()
    assert task is not None
    return task


class Block:
    """The stretch of the current task's work that needs a lease, such as the body of an `async with`.

    The end may run in another task, as the teardown of an async fixture does.

    Args:
        open_blocks: The blocks that the loss of the lease interrupts. This block is among them until it is closed.

    Attributes:
        reason: The error that the end of the block raises; None unless the block was interrupted.
    """

    def __init__(self, open_blocks: dict[Block, None]) -> None:
        self.task = current_task()
        self.reason: KvClusterError | None = None
        self._earlier_cancellations = self.task.cancelling()
        self._has_cancelled = False
        self._open_blocks = open_blocks
        open_blocks[self] = None

    def interrupt(self, reason: KvClusterError) -> None:
        """Cancels the block's task, unless the block is closed or was interrupted before."""
        if self.reason is not None or self not in self._open_blocks:
            return
        self.reason = reason
        if self.task is asyncio.current_task():
            # The task may leave the block before its next `await`, and a cancellation cannot be taken back.
            self.task.get_loop().call_soon(self._cancel_task)
        else:
            self._cancel_task()

    def close(self) -> None:
        """Prevents later interruptions, because the task no longer needs the lease."""
        self._open_blocks.pop(self, None)

    async def end(self, error: BaseException | None, clean_up: Callable[[], Awaitable[KvClusterError | None]]) -> None:
        """Closes the block and cleans up. Returns if the block's own outcome stands.

        Args:
            error: The exception with which the block ended.
            clean_up: Returns the loss of the lease, if it learns of one.

        Raises:
            KvClusterError: The reason of the interruption or the loss. It never replaces another exception of the block.
            asyncio.CancelledError: The task was cancelled for another reason during the cleanup.
        """
        self.close()
        is_own_cancellation = False
        if self._has_cancelled and self.task is current_task():
            is_only_request = self.task.uncancel() <= self._earlier_cancellations
            is_own_cancellation = is_only_request and isinstance(error, asyncio.CancelledError)

        with _postponing_interruptions() as outer_blocks:
            try:
                loss = await clean_up()
            except asyncio.CancelledError:
                # Whoever has cancelled the task would discard a bug of the block without a trace.
                if isinstance(error, Exception) and not isinstance(error, KvClusterError):
                    log.warning("a block failed, and its task was cancelled during the cleanup", exc_info=error)
                raise

        reason = self.reason or loss
        if reason is not None and (error is None or is_own_cancellation):
            # Each task gets its own copy, because an exception collects the traceback of whoever raises it.
            raise type(reason)(str(reason)) from reason.__cause__ or error
        if error is None and outer_blocks:
            await unpatched.sleep(0)  # the interruption arrives here, before the outer block does any more work

    def _cancel_task(self) -> None:
        if self not in self._open_blocks:
            return
        if self.task in _postponed:
            _postponed[self.task].append(self)
        else:
            self._has_cancelled = self.task.cancel()


@contextmanager
def _postponing_interruptions() -> Iterator[list[Block]]:
    """Keeps interruptions from the current task, where they would replace an exception that is on its way out."""
    task = current_task()
    blocks = _postponed[task] = []
    try:
        yield blocks
    finally:
        del _postponed[task]
        for block in blocks:
            task.get_loop().call_soon(block._cancel_task)
