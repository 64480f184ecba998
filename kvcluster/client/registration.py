"""Keeps a key in the store while a block runs, and puts it back when it is missing.

    open a session ──▶ put the key ──▶ wait until the key is missing ──▶ put it, unless it exists
          ▲                                          ▲                               │
          │                                          └───────────────────────────────┤
          └───────────────── the lease is lost, or a write has failed ───────────────┘

Only the first put is unconditional. So a put that is applied late, or that of a replica which is shutting down, never replaces
the value of a successor. The revocation of the lease deletes the key, and spares a key that another client has overwritten.

A lease that the client has given up in an outage may still hold the key afterward, because a new leader renews all leases.
So a new session takes the key over from the earlier ones. Otherwise the key would outlast the block.

A restore may bring back the value of a predecessor. Its revision is below that of this registration's last put, whereas that of a
successor is above it. So the registration takes such a key over too.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import NoReturn

from kvcluster.client.concurrency import Origin, Session
from kvcluster.client.errors import ClientClosedError
from kvcluster.client.interface import Client, check_ttl
from kvcluster.client.interruption import Block
from kvcluster.client.keepalive import build_loss, wait_stopped
from kvcluster.client.mirror import Mirror
from kvcluster.errors import LeaseLost, LeaseNotFoundError, StoppedError, TransientError
from kvcluster.support.concurrency.lifecycle import finish
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.timing import unpatched
from kvcluster.support.timing.clock import backoff_s

log = logging.getLogger(__name__)

MIN_BACKOFF_S = 0.05
MAX_BACKOFF_S = 1.0
"""The backoff before a new session doubles up to this, so a key is back within about a second after an outage."""


class Registration:
    """The async context manager of `Client.register`. It can be entered again after its block has ended."""

    def __init__(self, client: Client, key: bytes, value: bytes, ttl_s: int) -> None:
        check_ttl(ttl_s)
        self._client = client
        self._key = key
        self._value = value
        self._ttl_s = ttl_s
        self._tasks = Tasks(on_failure=self._fail)
        self._first_put: asyncio.Future[Exception | None] | None = None
        self._block: Block | None = None
        self._failures = 0
        """The number of sessions that have ended since the key was last known to exist."""
        self._leases: set[int] = set()
        """The leases of this registration that may hold the key."""
        self._revision = 0
        """The revision of the last put that is known to have succeeded."""

    async def __aenter__(self) -> None:
        if self._first_put is not None:
            raise RuntimeError("this registration is already open")
        self._first_put = asyncio.get_running_loop().create_future()
        self._block = Block({})
        self._tasks.start(self._keep(self._first_put), f"registration of {self._key!r}")
        self._tasks.start(self._fail_at_stop(), "server of a registration")
        try:
            if (error := await asyncio.shield(self._first_put)) is not None:
                raise error
        except BaseException as error:
            await self.__aexit__(type(error), error, None)
            raise

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        assert self._block is not None
        try:
            await self._block.end(exc, lambda: finish(self._tasks.stop()))
        finally:
            self._first_put = None

    async def _keep(self, first_put: asyncio.Future[Exception | None]) -> None:
        while True:
            try:
                await self._keep_with_new_lease(first_put)
            except STORE_ERRORS as error:
                may_recover = isinstance(error, LeaseLost | LeaseNotFoundError | TransientError)
                if not first_put.done() or not may_recover or isinstance(error, ClientClosedError):
                    self._fail(error)
                    return
                if not self._failures:
                    log.warning("registering %r again: %s", self._key, error)
            self._failures += 1
            await unpatched.sleep(backoff_s(self._failures, MIN_BACKOFF_S, MAX_BACKOFF_S))

    async def _keep_with_new_lease(self, first_put: asyncio.Future[Exception | None]) -> NoReturn:
        session = Session(self._client, ttl_s=self._ttl_s)
        session._origin = Origin(self._client)  # as for a lock, `close` then ends the session and revokes its lease
        async with session, Mirror(self._client, self._key) as mirror:
            self._leases.add(session.lease)
            if not first_put.done():
                self._revision = (await self._client.put(self._key, self._value, lease=session.lease)).revision
                if not first_put.done():  # unless the server has stopped meanwhile
                    first_put.set_result(None)
            else:
                await self._take_over(session)
            self._leases = {session.lease}

            while True:
                with suppress(TransientError):  # the key exists, so the session must not end
                    await mirror.sync()
                await mirror.wait(partial(self._is_missing_or_changed, mirror.get(self._key)))
                if mirror:
                    with suppress(TransientError):
                        await self._take_over(session)
                else:
                    await self._put_if(0, session)

    def _is_missing_or_changed(self, value: bytes | None, mirror: Mirror) -> bool:
        return not mirror or mirror[self._key] != value

    async def _take_over(self, session: Session) -> None:
        """Replaces the key if it belongs to an earlier session, or if a restore has brought it back."""
        kv = (await self._client.get(self._key)).kv
        if kv is None or kv.lease == session.lease:
            return
        if kv.lease in self._leases or kv.mod_revision < self._revision:
            await self._put_if(kv.mod_revision, session)

    async def _put_if(self, mod_revision: int, session: Session) -> None:
        if result := await self._client.put_if(self._key, self._value, mod_revision=mod_revision, lease=session.lease):
            self._revision = result.revision
        self._failures = 0

    async def _fail_at_stop(self) -> None:
        await wait_stopped(self._client)
        self._fail(StoppedError())

    def _fail(self, error: Exception) -> None:
        """Raises the error from `__aenter__`, or else cancels the block."""
        assert self._first_put is not None and self._block is not None
        if not self._first_put.done():
            self._first_put.set_result(error)
        else:
            self._block.interrupt(build_loss(f"{self._key!r} is no longer registered: {error}", error))
