"""The storage and the queries of a request log. Each server defines its entries and the matchers that select them.

A full log drops its oldest request, but counts it under its *kind*: what a matcher reads of a request, except for the name
of the object or the keys. So a test can still ask for deletions after a client has polled for an hour.
"""

from __future__ import annotations

import asyncio
import re
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Sequence
from itertools import groupby, islice
from typing import Any, NamedTuple, Protocol

from kvcluster.harness.gaps import Gap, build_gap_error
from kvcluster.support.terminal import align
from kvcluster.virtual_time.wait_limits import WaitLimit

MAX_REQUESTS = 10_000
"""The default for the number of requests to keep before the oldest is dropped.

A cluster's own components have a separate log of this size. It is meant to hold all requests of one test, while a query,
which reads the whole log, stays fast.
"""
MAX_CONTENT_BYTES = 32 * 1024 * 1024
"""The total size of the bodies that are kept.

Beyond it the oldest bodies are dropped. It allows 3 KiB for each of MAX_REQUESTS, and grows with a larger log.
"""
MAX_KINDS = 10_000
"""The kinds of dropped requests that are told apart. They take less memory than a full log.

Requests of further kinds are only counted, and then any query could have selected them.
"""
BODY_DROPPED = "the request log dropped this body to save memory; a larger max_logged_requests keeps more bodies"


class LogEntry(Protocol):
    """One request. `number` counts in order of arrival, and `faults` has the titles of the rules that applied to it.

    Users get the entries, so the members that only the log needs begin with an underscore.
    """

    number: int
    time_s: float
    faults: list[str]

    @property
    def _kind(self) -> Hashable:
        """What the log remembers of the request after dropping it."""

    @property
    def _cells(self) -> tuple[str, ...]:
        """The request's row in a table."""

    @property
    def _summary(self) -> str:
        """The request in a few words, which are equal for its retries."""

    @property
    def _kept_bytes(self) -> int: ...

    def _drop_bodies(self) -> None: ...


class Matcher[Matched](Protocol):
    """A selection of requests. `description` repeats the arguments that made it."""

    description: str
    problem: str
    """Why the selection is invalid so far, such as a resource whose CRD is missing; "" if it is valid."""

    def covers_entry(self, entry: Matched, /) -> bool: ...

    def find_differences(self, entry: Matched, /) -> list[str]:
        """Returns a sentence for each reason why the request is not selected."""


class Query[Entry: LogEntry](NamedTuple):
    """A question to a request log.

    Attributes:
        matcher: Selects the entries.
        covers_kind: Returns whether the matcher could select a request of this `LogEntry._kind`.
        since: The earliest time of arrival; None for all requests.
    """

    matcher: Matcher[Entry]
    covers_kind: Callable[[Any], bool]
    since: float | None = None

    def select(self, entries: Iterable[Entry]) -> list[Entry]:
        """Returns the matching entries, oldest first."""
        if self.since is not None:
            entries = [entry for entry in entries if entry.time_s >= self.since]
        return in_order(filter(self.matcher.covers_entry, entries))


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


class RequestBuffer[Entry: LogEntry]:
    """The latest requests to one cluster, and the numbers of the requests that were dropped.

    Args:
        columns: The titles of the entries' `_cells`.
        size: The number of requests that are kept.
        setting: Tells a user how to set `size`, in errors.
        find_in_flight: Returns entries for the requests that have arrived, but are not added yet.

    Attributes:
        next_number: The number of the next request. The server increments it.
        of_clients: The entries without those of the cluster's own components, in the order in which they were added.
    """

    def __init__(
        self, columns: Sequence[str], size: int, setting: str, find_in_flight: Callable[[], Iterable[Entry]] = tuple
    ) -> None:
        assert size >= 1
        self.size = size
        self.next_number = 0
        self.of_clients: deque[Entry] = deque()
        self._own: deque[Entry] = deque()
        self._columns = tuple(columns)
        self._setting = setting
        self._find_in_flight = find_in_flight
        self._with_bodies: deque[Entry] = deque()
        self._kept_bytes = 0
        self._max_bodies = 2 * max(size, MAX_REQUESTS)
        self._max_bytes = MAX_CONTENT_BYTES * max(size, MAX_REQUESTS) // MAX_REQUESTS
        self._dropped_of_clients: dict[Hashable, Gap] = {}  # by kind, or None beyond MAX_KINDS
        self._dropped_own: dict[Hashable, Gap] = {}
        self._waiters: list[asyncio.Future[None]] = []

    def add(self, entry: Entry, is_own: bool = False) -> None:
        """Adds an entry. Those of the cluster's own components (`is_own`) do not evict those of other clients."""
        entries = self._own if is_own else self.of_clients
        if len(entries) == self.size:
            self.count_dropped(entries[0]._kind, entries[0].time_s, is_own)
            entries.popleft()
        entries.append(entry)
        size = entry._kept_bytes
        if size:
            self._with_bodies.append(entry)
            self._kept_bytes += size
            while self._kept_bytes > self._max_bytes or len(self._with_bodies) > self._max_bodies:
                oldest = self._with_bodies.popleft()
                self._kept_bytes -= oldest._kept_bytes
                oldest._drop_bodies()
        while self._waiters:
            if not (waiter := self._waiters.pop()).done():
                waiter.set_result(None)

    # ---- gaps ----

    def count_dropped(self, kind: Hashable, time_s: float, is_own: bool = False) -> None:
        """Records that the log does not keep a request."""
        dropped = self._dropped_own if is_own else self._dropped_of_clients
        if len(dropped) >= MAX_KINDS and kind not in dropped:
            kind = None
        size, until_s = dropped.get(kind) or Gap()
        dropped[kind] = Gap(size + 1, max(until_s, time_s))

    @property
    def gap(self) -> Gap:
        """The dropped requests, without those of the cluster's own components. Any thread may read it."""
        gap = Gap()
        for dropped in self._dropped_of_clients.copy().values():
            gap = gap.merge(dropped)
        return gap

    def _find_gap(self, query: Query[Entry]) -> Gap:
        """Returns the dropped requests of the kinds that a query could have selected."""
        gap = Gap()
        # These are copies, because another thread may be printing the log.
        for kind, dropped in (*self._dropped_of_clients.copy().items(), *self._dropped_own.copy().items()):
            if dropped.affects(query.since) and (kind is None or query.covers_kind(kind)):
                gap = gap.merge(dropped)
        return gap

    def _check(self, gap: Gap, description: str) -> None:
        """Raises IncompleteRecordError unless the gap is empty."""
        if gap.size:
            loss = f"the request log keeps {self.size} requests, and dropped {gap.size} that could match {description}"
            remedy = f"select fewer kinds of requests, or call requests.clear() earlier, or raise {self._setting}"
            raise build_gap_error(loss, gap.until_s, remedy) from None

    def describe_gap(self) -> str:
        """Returns a line about the dropped requests of clients; "" if there are none."""
        return _describe_gap(self.gap)

    # ---- queries ----

    def list_of_clients(self) -> list[Entry]:
        """Returns all requests except those of the cluster's own components, oldest first. Raises IncompleteRecordError."""
        entries = in_order(self.of_clients)
        self._check(self.gap, "any request")
        return entries

    def list_without_gap(self, covers_own_kind: Callable[[Any], bool]) -> list[Entry] | None:
        """Returns the requests of clients and some of the cluster's own, oldest first; None if any of them was dropped."""
        if self._dropped_of_clients or any(kind is None or covers_own_kind(kind) for kind in self._dropped_own):
            return None
        return in_order([*self.of_clients, *(entry for entry in self._own if covers_own_kind(entry._kind))])

    def list_kept(self) -> list[Entry]:
        """Returns all entries that the log still has, in no order, even if it has a gap."""
        return [*self.of_clients, *self._own]

    def find(self, query: Query[Entry]) -> list[Entry]:
        """Returns the matching entries, oldest first. Raises IncompleteRecordError."""
        matching = query.select((*self.of_clients, *self._own))
        self._check(self._find_gap(query), query.matcher.description)
        return matching

    def tail(self, count: int, query: Query[Entry]) -> str:
        """Formats the latest requests as a table, including those in flight. A line above it shows the gap."""
        matching = query.select((*self.of_clients, *self._own, *self._find_in_flight()))
        return self._format_table([entry._cells for entry in matching[max(len(matching) - count, 0) :]], query)

    def summarize(self, count: int, query: Query[Entry], omit: Callable[[Entry], bool]) -> str:
        """Works like `tail`, but omits some requests, and has one row for a run of requests that differ only in their time."""
        matching = query.select((*self.of_clients, *self._own, *self._find_in_flight()))
        rows: list[tuple[str, ...]] = []
        latest_first = (entry._cells for entry in reversed(matching) if not omit(entry))
        for _, equal_rows in islice(groupby(latest_first, key=lambda cells: cells[1:]), count):
            latest, *earlier = equal_rows
            repeats = f" ({len(earlier) + 1} times)" if earlier else ""
            rows.insert(0, (*latest[:-1], f"{latest[-1]}{repeats}".strip()))
        return self._format_table(rows, query)

    def _format_table(self, rows: Sequence[tuple[str, ...]], query: Query[Entry]) -> str:
        table = "\n".join(align([self._columns, *rows]))
        if gap := _describe_gap(self._find_gap(query)):
            return f"{gap}\n{table}"
        return table

    async def wait(
        self, count: int, timeout_s: float, query: Query[Entry], describe_latest: Callable[[], str]
    ) -> list[Entry]:
        """Waits until `count` entries match, and returns all that do.

        Raises TimeoutError, or IncompleteRecordError instead if the missing requests could have been dropped.
        """
        limit = WaitLimit(timeout_s)
        try:
            async with limit.enforce():
                while len(matching := query.select((*self.of_clients, *self._own))) < count:
                    self._waiters.append(asyncio.get_running_loop().create_future())
                    await self._waiters[-1]
        except TimeoutError:
            gap, description = self._find_gap(query), query.matcher.description
            if len(matching) + gap.size >= count:
                self._check(gap, description)
            raise TimeoutError(
                f"{len(matching)} of {count} requests arrived within {limit.describe()} ({description}). "
                f"The latest requests of all clients:\n{describe_latest()}{limit.describe_activity()}"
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
        self._dropped_of_clients.clear()
        self._dropped_own.clear()


def _describe_gap(gap: Gap) -> str:
    return f"… the request log dropped {gap.size} of the earlier requests" if gap.size else ""


def summarize_log(count: int, dropped: int) -> str:
    """Returns the text for the `repr` of a request log. It names no request, because a key or a path may be secret."""
    if dropped:
        return f"{count + dropped} requests, {dropped} of them dropped; print() shows the last ones"
    if count == 0:
        return "no requests"
    if count == 1:
        return "1 request; print() shows it"
    return f"{count} requests; print() shows the last ones"


def in_order[Entry: LogEntry](entries: Iterable[Entry]) -> list[Entry]:
    """Sorts requests by arrival. A server may add them in another order, such as that of their responses."""
    return sorted(entries, key=lambda entry: entry.number)
