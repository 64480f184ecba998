"""The blocking form of a mirror. The client's thread updates it, whatever the reader's thread does."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import TracebackType
from typing import Self

from kvcluster.client.errors import ClientClosedError
from kvcluster.client.mirror import Changes, Mirror
from kvcluster.client.mirrored_keys import Change, MirrorView
from kvcluster.support.concurrency.loop_thread import LoopThread
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.predicates import check_callback
from kvcluster.support.timing import unpatched


class SyncMirror(MirrorView):
    """The blocking form of `Mirror`, which any thread may use.

    Each read sees one revision, but the mirror may change between two reads. So take a `copy()` to read keys that belong
    together; `dict(mirror)` reads each key on its own.

    Example:

        with connect("http://127.0.0.1:2379") as client, client.mirror(b"config/") as config:
            client.put(b"config/color", b"blue")
            config.sync()
            assert config[b"config/color"] == b"blue"
    """

    def __init__(self, thread: LoopThread, mirror: Mirror) -> None:
        self._thread = thread
        self._mirror = mirror
        self._keys = mirror._keys

    def __enter__(self) -> Self:
        try:
            self._thread.run(self._mirror.__aenter__)
        except KeyboardInterrupt as interrupt:  # it may have discarded the result of a call that succeeded
            self.__exit__(KeyboardInterrupt, interrupt, None)
            raise
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._thread.is_current:  # the garbage collector is closing a generator that was dropped inside the block
            self._thread.submit(self._mirror.__aexit__, exc_type, exc, None)
            return
        with suppress(ClientClosedError):
            self._thread.run(self._mirror.__aexit__, exc_type, exc, None)

    @property
    def age_s(self) -> float:
        """An upper bound on the staleness in seconds, like `Mirror.age_s`."""
        return self._mirror.age_s

    def sync(self) -> None:
        """Waits until the mirror has all writes that were acknowledged before the call, like `Mirror.sync`."""
        self._thread.run(self._mirror.sync)

    @checked
    def wait(self, until: Callable[[SyncMirror], object], *, timeout_s: float | None = None) -> None:
        """Waits until a condition holds for the mirror, like `Mirror.wait`.

        Args:
            until: Gets the mirror, now and after each update, in the caller's thread. The wait ends when its result is true.
            timeout_s: How many seconds to wait. With None, the wait has no limit.

        Raises:
            TimeoutError: `timeout_s` has passed.
            ClientClosedError: The client was closed, or the mirror's block has ended.
        """
        check_callback("until", until, ["mirror"])
        self._keys.check_loaded()
        started_s = unpatched.monotonic()
        while True:
            updated = self._mirror._updated
            if until(self):
                return
            remaining_s = None if timeout_s is None else timeout_s - (unpatched.monotonic() - started_s)
            if remaining_s is not None and remaining_s <= 0:
                raise TimeoutError
            self._thread.run(self._wait_for_update, updated, remaining_s)

    async def _wait_for_update(self, updated: asyncio.Event, timeout_s: float | None) -> None:
        if not updated.is_set():
            async with asyncio.timeout(timeout_s):
                await self._mirror._wait_for_update()

    def changes(self) -> Iterator[list[Change]]:
        """Returns an iterator of the differences since its previous step, like `Mirror.changes`.

        The iteration ends with the mirror's block, or when the client is closed.
        """
        changes = Changes(self._mirror)

        async def wait() -> bool:
            with suppress(StopAsyncIteration):
                await changes.wait()
                return True
            return False

        def iterate() -> Iterator[list[Change]]:
            with suppress(ClientClosedError):
                while self._thread.run(wait):
                    if differences := changes.take():  # a later change may have undone them
                        yield differences

        return iterate()
