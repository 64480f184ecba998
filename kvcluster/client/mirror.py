"""A live copy of a range of keys.

    open a watch ──▶ list the keys in pages ──▶ apply the watch's later events
         ▲                                                  │ the watch was interrupted, is compacted, or has stalled
         └──────────────────────────────────────────────────┘

A watch can resume after a lost connection, but it cannot tell whether the store was restored from a snapshot meanwhile. Its
events would then continue another history. Every restore breaks the connections, so the mirror lists again after each
interruption. The watch comes first, so that it also reveals an interruption between two pages.

A watch without events says nothing about how current the copy is. So every CHECK_S, the mirror reads the store's revision,
and asks the watch for a progress notification if that revision is ahead.

Upstream: client/v3/mirror, and the reflector of client-go.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from types import TracebackType
from typing import Self

from kvcluster.client.errors import ClientClosedError
from kvcluster.client.interface import Client, Watcher
from kvcluster.client.keepalive import wait_stopped
from kvcluster.client.mirrored_keys import Change, MirroredKeys, MirrorView
from kvcluster.errors import (
    CallTimeoutError,
    CompactedError,
    FutureRevisionError,
    StoppedError,
    TransientError,
    WatchCanceledError,
)
from kvcluster.support.concurrency.lifecycle import finish
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.configuration.argument_types import checked
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.predicates import check_callback
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.clock import backoff_s

log = logging.getLogger(__name__)

CHECK_S = 2.0
"""The time between two checks. A check is at most two requests, so an idle mirror sends at most one per second."""
PROGRESS_AGAIN_S = 0.1
"""How soon `sync` asks again for a progress notification. The member that serves the watch may be behind."""
STALL_S = 5.0
"""If the watch has not moved for this long although the store is ahead, the mirror lists again. It outlasts an election."""
MIN_BACKOFF_S = 0.05
MAX_BACKOFF_S = 1.0
"""The backoff after a failed list doubles up to this."""
MAX_FAILED_LISTS = 5
"""Entering and `sync` give up after this many failed lists. A store may answer reads, and yet serve no watch."""

MIN_PAGE_KEYS = 64
MAX_PAGE_KEYS = 16_384
"""The pages of a list double from MIN_PAGE_KEYS up to this, because etcd counts all remaining keys for each page."""
PAGE_BYTES = 2**20
"""Pages stop growing once their values have this size."""

_CURED_BY_A_NEW_LIST = (TransientError, CompactedError, FutureRevisionError, WatchCanceledError)


class Mirror(MirrorView):
    """A live copy of the keys with a prefix: a read-only mapping from whole keys to values. Get it from `Client.mirror`.

    Reading it makes no request. Between two `await`s, it equals the store at `revision`. It outlasts failovers, compactions
    and outages; meanwhile it keeps its last state, and `age_s` grows.

    An error that no retry can cure, such as a denied permission, stops the updates. `sync`, `wait` and `changes` then raise
    that error. If none of them has, the end of the block raises it.

    Example:

        async with client.mirror(b"config/") as config:
            await client.put(b"config/color", b"blue")
            await config.sync()
            assert config[b"config/color"] == b"blue"
    """

    def __init__(self, client: Client, key: bytes, range_end: bytes = b"") -> None:
        self._client = client
        self._key = key
        self._range_end = range_end
        self._keys = MirroredKeys()
        self._tasks = Tasks(on_failure=self._fail)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._watcher: Watcher | None = None
        """The watch that continues the current list. It is None while the mirror lists."""
        self._lists_begun = 0
        self._current_list = 0
        """The number of the list on which the keys are based."""
        self._failed_lists = 0
        """How often the mirror has tried in vain to open a watch and list the keys."""
        self._list_error: Exception | None = None
        """The error of the latest of those attempts, unless its watch was merely interrupted."""
        self._confirmed_s = 0.0
        self._updated = asyncio.Event()
        """It is set and replaced at each update."""
        self._error: Exception | None = None
        self._is_error_reported = False
        self._has_ended = False

    async def __aenter__(self) -> Self:
        if self._loop is not None:
            raise RuntimeError("a mirror can be entered only once; call `mirror` again for a new one")
        self._loop = asyncio.get_running_loop()
        self._tasks.start(self._follow_lists(), "mirror")
        self._tasks.start(self._check_regularly(), "checks of a mirror")
        self._tasks.start(self._fail_at_stop(), "server of a mirror")
        try:
            while not self._current_list:
                self._check_lists(failed_before=0)
                await self._wait_for_update()
        except BaseException:
            await self._end()
            raise
        return self

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._end()
        is_expected = isinstance(self._error, ClientClosedError | StoppedError)
        if exc is None and self._error is not None and not self._is_error_reported and not is_expected:
            raise self._error

    @property
    def age_s(self) -> float:
        """An upper bound on the staleness: the mirror has all writes that were acknowledged this many seconds ago.

        With a healthy store, it stays below about 2 s. It grows during an outage.
        """
        self._keys.check_loaded()
        assert self._loop is not None
        return self._loop.time() - self._confirmed_s

    async def sync(self) -> None:
        """Waits until the mirror has all writes that were acknowledged before the call, such as your own.

        Raises:
            TransientError: The store is unavailable. The mirror keeps trying in the background.
            ClientClosedError: The client was closed, or the mirror's block has ended.
        """
        self._keys.check_loaded()
        self._check_running()
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        lists_begun, failed_lists = self._lists_begun, self._failed_lists
        watcher, known_revision = self._watcher, self.revision
        target = await self._read_revision()
        if target < known_revision and watcher is self._watcher:  # a proxy has hidden the interruption by a restore
            await self._list_again()

        moved_s = loop.time()
        ask_s = moved_s
        while self._current_list <= lists_begun:  # a list that began later has all those writes
            self._check_running()
            self._check_lists(failed_before=failed_lists)
            watcher, known_revision = self._watcher, self.revision
            if watcher is not None and watcher.was_interrupted:
                await self._list_again()
            elif watcher is not None and known_revision >= target:
                break
            elif loop.time() - moved_s >= STALL_S:
                await self._list_again()
                await self._read_revision()  # ends the wait if an outage has begun
                moved_s = loop.time()
            else:
                # The latest writes may be outside the prefix, and then no event arrives.
                if watcher is not None and loop.time() >= ask_s:
                    ask_s = loop.time() + PROGRESS_AGAIN_S
                    await watcher.request_progress()
                with suppress(TimeoutError):
                    async with asyncio.timeout(PROGRESS_AGAIN_S):
                        await self._updated.wait()
                if self.revision != known_revision:
                    moved_s = loop.time()
        self._confirmed_s = max(self._confirmed_s, started_s)

    @checked
    async def wait(self, until: Callable[[Mirror], object], *, timeout_s: float | None = None) -> None:
        """Waits until a condition holds for the mirror. A state that lasts only briefly may be skipped.

        Args:
            until: Gets the mirror, now and after each update. The wait ends when its result is true.
            timeout_s: How many seconds to wait. With None, the wait has no limit.

        Raises:
            TimeoutError: `timeout_s` has passed.
            ClientClosedError: The client was closed, or the mirror's block has ended.
        """
        check_callback("until", until, ["mirror"])
        self._keys.check_loaded()
        async with asyncio.timeout(timeout_s):
            while not until(self):
                await self._wait_for_update()

    def changes(self) -> AsyncIterator[list[Change]]:
        """Returns an iterator of the differences since its previous step. The first step has all keys, as new ones.

        A step waits until there is a difference. If the reader is slow, the changes of a key are merged into one, so no
        backlog grows. The iteration ends with the mirror's block. A step that is cancelled loses nothing.
        """
        return Changes(self)

    # -- waiting ------------------------------------------------------------------------------------------------------

    def _check_running(self) -> None:
        if self._error is not None:
            self._is_error_reported = True
            raise self._error
        if self._has_ended:
            raise ClientClosedError("the block of this mirror has ended")

    def _check_lists(self, *, failed_before: int) -> None:
        """Ends a wait during which too many lists have failed."""
        if self._failed_lists - failed_before >= MAX_FAILED_LISTS:
            reason = self._list_error or "its watch was interrupted"
            message = f"the mirror of {self._key!r} cannot watch and list its keys: {reason}"
            raise CallTimeoutError(message, may_be_applied=False) from self._list_error

    async def _wait_for_update(self) -> None:
        """Waits for the next update, the failure or the end. Raises if no more updates will come."""
        self._check_running()
        await self._updated.wait()

    def _announce_update(self) -> None:
        updated, self._updated = self._updated, asyncio.Event()
        updated.set()

    def _fail(self, error: Exception) -> None:
        if self._error is None and not self._has_ended:
            self._error = error
            if self._current_list and not isinstance(error, ClientClosedError | StoppedError):
                log.warning("the mirror of %r is no longer updated: %s", self._key, error)
        self._tasks.cancel()
        self._announce_update()

    async def _end(self) -> None:
        self._has_ended = True
        self._announce_update()
        await finish(self._tasks.stop())

    # -- the background tasks -----------------------------------------------------------------------------------------

    async def _follow_lists(self) -> None:
        failures = 0
        while True:
            previous_list, list_error = self._current_list, None
            try:
                await self._list_and_follow()
            except STORE_ERRORS as error:
                is_entering = not self._current_list
                if not isinstance(error, _CURED_BY_A_NEW_LIST) or (is_entering and isinstance(error, TransientError)):
                    self._fail(error)
                    return
                log.info("the mirror of %r lists again: %s", self._key, error)
                list_error = error
            if self._current_list != previous_list:
                failures = 1
            else:
                failures += 1
                self._failed_lists += 1
                self._list_error = list_error
                self._announce_update()
            await unpatched.sleep(backoff_s(failures, MIN_BACKOFF_S, MAX_BACKOFF_S))

    async def _list_and_follow(self) -> None:
        """Replaces the keys, and applies events until the watch is interrupted or closed."""
        async with self._client.watch(self._key, self._range_end) as watcher:
            self._lists_begun += 1
            started_s = asyncio.get_running_loop().time()
            values, revision = await self._list()
            if watcher.was_interrupted:
                return
            self._keys.replace(values, revision)
            self._current_list = self._lists_begun
            self._confirmed_s = started_s
            self._watcher = watcher
            self._announce_update()
            try:
                async for batch in watcher:
                    if watcher.was_interrupted:
                        return
                    self._keys.apply(batch)
                    self._announce_update()
            finally:
                self._watcher = None

    async def _list(self) -> tuple[dict[bytes, bytes], int]:
        """Returns the values of the range at one revision, and that revision."""
        values: dict[bytes, bytes] = {}
        start, revision, limit = self._key, 0, MIN_PAGE_KEYS
        while True:
            page = await self._client.range(start, self._range_end, limit=limit, revision=revision)
            revision = revision or page.revision  # later pages report the store's newest revision
            size_bytes = 0
            for kv in page.kvs:
                values[kv.key] = kv.value
                size_bytes += len(kv.value)
            if not page.more:
                return values, revision
            start = page.kvs[-1].key + b"\0"
            if size_bytes < PAGE_BYTES:
                limit = min(2 * limit, MAX_PAGE_KEYS)
            else:
                limit = max(limit * PAGE_BYTES // size_bytes, MIN_PAGE_KEYS)

    async def _list_again(self) -> None:
        """Gives up the current watch, unless the mirror is listing already."""
        watcher, self._watcher = self._watcher, None
        if watcher is not None:
            await watcher.close()

    async def _read_revision(self) -> int:
        """Returns the store's revision. The key that it reads is in the range, so the user has the permission."""
        return (await self._client.range(self._key, count_only=True)).revision

    async def _check_regularly(self) -> None:
        while not self._current_list:
            await self._updated.wait()
        while True:
            await unpatched.sleep(CHECK_S)
            try:
                await self.sync()
            except TransientError:
                pass  # `age_s` grows
            except STORE_ERRORS as error:
                self._fail(error)
                return

    async def _fail_at_stop(self) -> None:
        await wait_stopped(self._client)
        self._fail(StoppedError())


class Changes(AsyncIterator[list[Change]]):
    """The result of `Mirror.changes`. It is no generator, because a cancelled step would end a generator."""

    def __init__(self, mirror: Mirror) -> None:
        self._mirror = mirror
        self._unread = mirror._keys.add_reader()

    async def __anext__(self) -> list[Change]:
        await self.wait()
        return self.take()

    async def wait(self) -> None:
        """Waits until there are differences. Raises StopAsyncIteration if the mirror's block ends first."""
        while not self._unread.seen:
            if self._mirror._has_ended:
                raise StopAsyncIteration
            await self._mirror._wait_for_update()

    def take(self) -> list[Change]:
        return self._mirror._keys.take_changes(self._unread)
