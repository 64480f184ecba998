"""The short forms of a lock and of an election, which all clients have.

    async with client.lock(b"jobs") as lock:
        ...

Each use opens a Session of its own, and the revocation of its lease is the release. So nothing is shared that could be
misused, and the key has etcdctl's format.
"""

from __future__ import annotations

import asyncio
from types import TracebackType

from kvcluster.client.claims import choose_exiting
from kvcluster.client.concurrency import Election, Lock, Origin, Session
from kvcluster.client.interface import Client, check_ttl
from kvcluster.client.interruption import current_task, time_limit

MIN_FIRST_TRY_S = 1.0
"""The first try gets this much time even with a shorter `timeout_s`, so that a short limit does not miss a free lock.

A try is three requests. It takes milliseconds on a healthy store, and longer than this during an election.
"""


class Holding[Held: (Lock, Election)]:
    """The async context manager of `lock` and `lead`. It can be entered many times, also by several tasks at once.

    Args:
        client: The client or the namespace whose method was called.
        origin: Where that client's locks come from.
        held_class: Lock or Election.
        name: The name of the lock or the election.
        value: The value of the contender's key.
        ttl_s: The TTL of each lease in seconds.
        timeout_s: How many seconds entering may wait, or None for no limit.

    Raises:
        ValueError: `ttl_s` is not above 0, or `timeout_s` is below 0.
    """

    def __init__(
        self,
        client: Client,
        origin: Origin,
        held_class: type[Held],
        name: bytes,
        value: bytes = b"",
        *,
        ttl_s: int,
        timeout_s: float | None,
    ) -> None:
        check_ttl(ttl_s)
        if timeout_s is not None and not timeout_s >= 0:  # NaN fails every comparison
            raise ValueError(f"timeout_s {timeout_s!r}: it must be a number of seconds from 0 on, or None for no limit")
        self._client = client
        self._origin = origin
        self._held_class: type[Held] = held_class
        self._name = name
        self._value = value
        self._ttl_s = ttl_s
        self._timeout_s = timeout_s
        self._entered: list[tuple[object, Session]] = []
        """The open blocks, each with its task."""

    async def __aenter__(self) -> Held:
        session, held = await self.begin()
        self._entered.append((current_task(), session))
        return held

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        use = choose_exiting(self._entered, current_task())
        self._entered.remove(use)
        await use[1].__aexit__(exc_type, exc, traceback)

    async def begin(self, holder: object = None) -> tuple[Session, Held]:
        """Opens a session and waits for the lock. The caller must exit that session. `holder` is as in `Origin`."""
        session = Session(self._client, ttl_s=self._ttl_s)
        session._origin = self._origin._replace(holder=holder)
        session._is_untouched = True
        held = self._held_class(session, self._name)
        try:
            if self._timeout_s is None:
                await session.__aenter__()
                await held._acquire(self._value)
            else:
                await self._acquire_in_time(session, held, self._timeout_s)
        except BaseException as error:
            if session._is_open:
                await session.__aexit__(type(error), error, error.__traceback__)
            raise
        return session, held

    async def _acquire_in_time(self, session: Session, held: Held, timeout_s: float) -> None:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        failure = f"{self._name!r} was not acquired within {timeout_s:g} s"

        # With a limit of 0, only the timeouts of the client's calls end the one try.
        first_try_s = max(timeout_s, MIN_FIRST_TRY_S) if timeout_s else None
        async with time_limit(first_try_s, f"{failure}: the store did not respond in time"):
            await session.__aenter__()
            if await held._acquire(self._value, waits=False) is not None:
                return

        failure += ": another contender holds it"
        if loop.time() >= deadline_s:
            raise TimeoutError(failure)
        async with time_limit(deadline_s - loop.time(), failure):
            await held._acquire(self._value)
