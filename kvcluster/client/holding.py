"""The short forms of a lock and of an election, which all clients have.

    async with client.lock(b"jobs") as lock:
        ...

Each use opens a Session of its own, and the revocation of its lease is the release. So nothing is shared that could be
misused, and the key has etcdctl's format.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Generic, TypeVar

from kvcluster.client.claims import choose_exiting
from kvcluster.client.concurrency import Election, Lock, Origin, Session, check_ttl
from kvcluster.client.interface import Client
from kvcluster.client.interruption import current_task

Held = TypeVar("Held", Lock, Election)


class Holding(Generic[Held]):
    """The async context manager of `lock` and `lead`. It can be entered many times, also by several tasks at once."""

    def __init__(
        self, client: Client, origin: Origin, ttl_s: int, acquire: Callable[[Session], Awaitable[Held]]
    ) -> None:
        check_ttl(ttl_s)
        self._client = client
        self._origin = origin
        self._ttl_s = ttl_s
        self._acquire: Callable[[Session], Awaitable[Held]] = acquire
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
        await session.__aenter__()
        try:
            return session, await self._acquire(session)
        except BaseException as error:
            await session.__aexit__(type(error), error, error.__traceback__)
            raise


def hold_lock(client: Client, origin: Origin, name: bytes, ttl_s: int) -> Holding[Lock]:
    """Implements `Client.lock`."""

    async def acquire(session: Session) -> Lock:
        lock = Lock(session, name)
        await lock.acquire()
        return lock

    return Holding(client, origin, ttl_s, acquire)


def hold_leadership(client: Client, origin: Origin, name: bytes, value: bytes, ttl_s: int) -> Holding[Election]:
    """Implements `Client.lead`."""

    async def campaign(session: Session) -> Election:
        election = Election(session, name)
        await election.campaign(value)
        return election

    return Holding(client, origin, ttl_s, campaign)
