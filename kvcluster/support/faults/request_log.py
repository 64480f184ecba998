"""The storage and the queries of a request log. Each server defines its entries and the matchers that select them."""

from __future__ import annotations

import asyncio
import re
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Generic, Protocol, TypeVar

from kvcluster.support.terminal import align

MAX_REQUESTS = 10_000
"""The number of requests to keep before the oldest is dropped.

A cluster's own components have a separate log of this size. It is meant to hold all requests of one test, while a query,
which reads the whole log, stays fast.
"""
MAX_CONTENT_BYTES = 32 * 1024 * 1024
"""The total size of the bodies that are kept.

Beyond it the oldest bodies are dropped. It allows 3 KiB for each of MAX_REQUESTS.
"""
BODY_DROPPED = f"the request log has dropped this body: it keeps {MAX_CONTENT_BYTES >> 20} MiB of bodies"


class LogEntry(Protocol):
    """One request. `number` counts in order of arrival, and `faults` has the titles of the rules that applied to it."""

    number: int
    faults: list[str]

    @property
    def cells(self) -> tuple[str, ...]:
        """The request's row in a table."""

    @property
    def summary(self) -> str:
        """The request in a few words, which are equal for its retries."""

    @property
    def kept_bytes(self) -> int: ...

    def drop_bodies(self) -> None: ...


Entry = TypeVar("Entry", bound=LogEntry)
Matched = TypeVar("Matched", contravariant=True)


class Matcher(Protocol[Matched]):
    """A selection of requests. `description` repeats the arguments that made it."""

    description: str

    def covers_entry(self, entry: Matched, /) -> bool: ...

    def find_differences(self, entry: Matched, /) -> list[str]:
        """Returns a sentence for each reason why the request is not selected."""


def describe_difference(asked: str, sent: str) -> str:
    return f"you asked for {asked}; the client sent {sent}"


def compile_pattern(pattern: str) -> Callable[[str], bool] | None:
    """Compiles a pattern in which `*` is a wildcard. Returns None for the empty pattern, which matches everything."""
    if not pattern:
        return None
    if "*" not in pattern:
        return pattern.__eq__
    expression = re.compile(".*".join(re.escape(literal) for literal in pattern.split("*")), re.DOTALL)
    return lambda value: expression.fullmatch(value) is not None


class RequestBuffer(Generic[Entry]):
    """The latest requests to one cluster.

    Args:
        columns: The titles of the entries' `cells`.
        size: The number of requests that are kept.
        find_in_flight: Returns entries for the requests that have arrived, but are not added yet.

    Attributes:
        next_number: The number of the next request. The server increments it.
        of_clients: The entries without those of the cluster's own components, in the order in which they were added.
    """

    def __init__(
        self, columns: Sequence[str], size: int = MAX_REQUESTS, find_in_flight: Callable[[], Iterable[Entry]] = tuple
    ) -> None:
        self.next_number = 0
        self.of_clients: deque[Entry] = deque(maxlen=size)
        self._own: deque[Entry] = deque(maxlen=size)
        self._columns = tuple(columns)
        self._find_in_flight = find_in_flight
        self._with_bodies: deque[Entry] = deque()
        self._kept_bytes = 0
        self._waiters: list[asyncio.Future[None]] = []

    def add(self, entry: Entry, is_own: bool = False) -> None:
        """Adds an entry. Those of the cluster's own components (`is_own`) do not evict those of other clients."""
        (self._own if is_own else self.of_clients).append(entry)
        size = entry.kept_bytes
        if size:
            self._with_bodies.append(entry)
            self._kept_bytes += size
            while self._kept_bytes > MAX_CONTENT_BYTES or len(self._with_bodies) > 2 * MAX_REQUESTS:
                oldest = self._with_bodies.popleft()
                self._kept_bytes -= oldest.kept_bytes
                oldest.drop_bodies()
        while self._waiters:
            if not (waiter := self._waiters.pop()).done():
                waiter.set_result(None)

    def find(self, matcher: Matcher[Entry]) -> list[Entry]:
        """Returns the matching entries, oldest first."""
        return in_order(entry for entry in (*self.of_clients, *self._own) if matcher.covers_entry(entry))

    def tail(self, count: int, matcher: Matcher[Entry]) -> str:
        """Formats the latest requests as a table, including those in flight."""
        entries = (*self.of_clients, *self._own, *self._find_in_flight())
        matching = in_order(entry for entry in entries if matcher.covers_entry(entry))
        rows = [self._columns, *(entry.cells for entry in matching[max(len(matching) - count, 0) :])]
        return "\n".join(align(rows))

    async def wait(
        self, count: int, timeout_s: float, matcher: Matcher[Entry], describe_latest: Callable[[], str]
    ) -> list[Entry]:
        """Waits until `count` entries match, and returns all that do. Raises TimeoutError."""
        try:
            async with asyncio.timeout(timeout_s):
                while len(matching := self.find(matcher)) < count:
                    self._waiters.append(asyncio.get_running_loop().create_future())
                    await self._waiters[-1]
        except TimeoutError:
            raise TimeoutError(
                f"{len(matching)} of {count} requests arrived within {timeout_s:g} s ({matcher.description}). "
                f"The latest requests of all clients:\n{describe_latest()}"
            ) from None
        return matching

    def rank(self, matcher: Matcher[Entry]) -> list[tuple[Entry, list[str]]]:
        """Returns the requests with their differences from a selection: the nearest first, and among equals the latest.

        A request of the cluster's own components is left out if it has several differences, since there are hundreds.
        """
        clients = [(entry, matcher.find_differences(entry)) for entry in (*self.of_clients, *self._find_in_flight())]
        own = [(entry, differences) for entry in self._own if len(differences := matcher.find_differences(entry)) < 2]
        clients.sort(key=lambda pair: -pair[0].number)
        return sorted([*clients, *reversed(own)], key=lambda pair: len(pair[1]))

    def clear(self) -> None:
        self.of_clients.clear()
        self._own.clear()
        self._with_bodies.clear()
        self._kept_bytes = 0


def summarize_log(count: int) -> str:
    """Returns the text for the `repr` of a request log. It names no request, because a key or a path may be secret."""
    if count == 0:
        return "no requests"
    if count == 1:
        return "1 request; print() shows it"
    return f"{count} requests; print() shows the last ones"


def in_order(entries: Iterable[Entry]) -> list[Entry]:
    """Sorts requests by arrival. A server may add them in another order, such as that of their responses."""
    return sorted(entries, key=lambda entry: entry.number)
