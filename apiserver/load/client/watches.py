"""Follows how far the client has read its lists and watches of the copies.

    a change is stored ──▶ sent to the connection ──▶ buffers ──▶ read from the socket ──▶ a queue? ──▶ handled
                                                                  └─ the lag ends here

That the server has sent an event says little: the buffers of a connection can hold thousands of events. So a watch notes
at which byte of its connection each batch of events ends, and asks the kernel how many bytes the client has read
(kvcluster/support/sockets/socket_probe.py). What the client does after it has read an event cannot be seen here.

A watch that has ended keeps its place until the client opens another one. A client that never does so falls behind.
"""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from http import HTTPStatus
from time import perf_counter
from typing import NamedTuple

from apiserver.load.client.copies import Copies, Written
from apiserver.load.client.samples import WatchState
from apiserver.server.interception import (
    BodyStream,
    EncodedLines,
    Request,
    Response,
    SelectionPredicate,
    Serve,
    StreamSink,
    parse_bool,
    parse_number,
    parse_selection,
)
from apiserver.testing.operator.supervisor import Supervisor
from kvcluster.support.sockets.socket_probe import SocketProbe

TLS_RECORD_BYTES = 16 * 1024
TLS_OVERHEAD_BYTES = 21
"""The most data in one TLS record, and the least that a cipher adds to it."""
FRAMING_BYTES = 2
"""The least that HTTP's chunks or a WebSocket add to a batch of events."""


class FollowedWatch:
    """One watch of the client. It is a BodyStream and a StreamSink, between the real stream and the connection.

    Attributes:
        selection: The objects that it selects.
        opened_s: When the client has opened the watch.
        read_revision: The revision up to which the client has read all changes; 0 while it reads the initial events.
        sent_revision: The revision up to which the server has sent all changes.
        sent_bytes: About how many bytes the server has sent on the connection.
        is_closed: Whether the server sends no more events. The client may still be reading earlier ones.
        is_probed: Whether the kernel reports what the client has read. Otherwise an event counts as read once it is sent.
    """

    def __init__(
        self,
        stream: BodyStream,
        selection: SelectionPredicate,
        revision: int,
        probe: SocketProbe | None,
        on_overflow: Callable[[], None],
    ) -> None:
        self.selection = selection
        self.opened_s = perf_counter()
        self.read_revision = self.sent_revision = revision
        self.is_closed = False
        self._stream = stream
        self._on_overflow = on_overflow
        self._sink: StreamSink | None = None
        counts = None if probe is None else probe.read()
        self.is_probed = counts is not None
        self._probe = probe if self.is_probed else None
        # The connection may have carried earlier responses, which the client has read before it sent this request.
        self.sent_bytes = 0 if counts is None else counts.received
        self._unread: deque[tuple[int, int]] = deque()  # the last byte and the last revision of each batch

    def poll(self) -> None:
        """Updates `read_revision`."""
        if not self._unread:
            return
        if self._probe is None:
            self.read_revision = self.sent_revision
            self._unread.clear()
            return
        counts = self._probe.read()
        if counts is None:  # the client has closed the connection, and what it had not read is gone
            self._unread.clear()
            return
        # `sent_bytes` is a little too low, because it has only the least overhead. This keeps the error from adding up.
        self.sent_bytes = max(self.sent_bytes, counts.received)
        while self._unread and self._unread[0][0] <= counts.read:
            self.read_revision = self._unread.popleft()[1]

    def _count(self, lines: EncodedLines) -> None:
        size_bytes = len(lines.data)
        if size_bytes:
            records = size_bytes // TLS_RECORD_BYTES + 1
            self.sent_bytes += size_bytes + FRAMING_BYTES + records * TLS_OVERHEAD_BYTES

    def _mark(self, revision: int) -> None:
        if revision > self.sent_revision:  # an ERROR event has no revision
            self.sent_revision = revision
            self._unread.append((self.sent_bytes, revision))

    # ---- BodyStream ----

    async def initial(self) -> AsyncIterator[EncodedLines]:
        # All initial events have the revision of the whole state, which the client has only after the last of them.
        revision = 0
        async for lines in self._stream.initial():
            self._count(lines)
            revision = lines.revision
            yield lines
        self._mark(revision)

    def attach(self, sink: StreamSink) -> None:
        self._sink = sink
        self._stream.attach(self)

    def close(self) -> None:
        self.is_closed = True
        self._stream.close()

    # ---- StreamSink ----

    def deliver(self, lines: EncodedLines) -> bool:
        assert self._sink is not None
        if not self._sink.deliver(lines):
            if not self.is_closed:
                self._on_overflow()
            return False
        self._count(lines)
        self._mark(lines.revision)
        return True

    async def drain(self) -> None:
        assert self._sink is not None
        await self._sink.drain()

    def finish(self) -> None:
        assert self._sink is not None
        self._sink.finish()

    def abort(self) -> None:
        assert self._sink is not None
        self._sink.abort()


@dataclass
class WatchCounts:
    """The counts that `WatchState` documents."""

    lists: int = 0
    resumes: int = 0
    terminated: int = 0
    skipped: int = 0


class _Unread(NamedTuple):
    """A change that the client has to read. The server does not send it to watches with the selections in `excluded`."""

    revision: int
    written_s: float
    excluded: frozenset[tuple[str, str, str]]


class WatchFollower:
    """Follows all lists and watches of the copies, as the inspector of the API server's fault injector.

    Args:
        on_first_request: Called before the client's first request for the copies is served.

    Attributes:
        counts: The counts since `begin`.
        listed_s: When it was last sent all copies, or None.
        unselected: The URL of a watch of the resource that does not select the copies, or "".
        in_flight: The lists and watches whose response the server is still preparing.
    """

    def __init__(self, supervisor: Supervisor, copies: Copies, on_first_request: Callable[[], None]) -> None:
        self.counts = WatchCounts()
        self.listed_s: float | None = None
        self.unselected = ""
        self.in_flight = 0
        self._on_first_request: Callable[[], None] | None = on_first_request
        self._synced_s: float | None = None
        self._supervisor = supervisor
        self._copies = copies
        self._watches: list[FollowedWatch] = []
        self._expected_watches = 1
        self._listed_objects = 0
        self._unread: deque[_Unread] = deque()

    @property
    def has_watched(self) -> bool:
        return bool(self._watches)

    def describe(self) -> WatchState:
        listed = self._listed_objects if self.counts.lists == 1 else 0  # a client that polls makes no progress
        return WatchState(
            synced_s=self._synced_s,
            listed_s=self.listed_s,
            first_progress=listed + sum(watch.sent_bytes for watch in self._watches),
            in_flight=self.in_flight,
            unread=len(self._unread),
            is_probed=all(watch.is_probed for watch in self._watches),
            **vars(self.counts),
        )

    def begin(self) -> None:
        """Resets the counts. From now on, the client must keep as many watches as it has now."""
        self.counts = WatchCounts()
        self._watches = [watch for watch in self._watches if not watch.is_closed] or self._watches
        self._expected_watches = len(self._watches)

    def note_kill(self) -> None:
        """Ends all watches of a client that we kill. The server learns of that later, and has not terminated them."""
        for watch in self._watches:
            watch.is_closed = True

    def add_change(self, written: Written) -> bool:
        """Records a change, and returns whether one of the client's watches gets it. The revisions must rise."""
        excluded = set()
        is_selected = False
        for watch in self._watches:
            # An object that enters or leaves a selection is an event too.
            accepts = watch.selection.namespace_filter
            if accepts is None or any(map(accepts, written.versions)):
                is_selected = True
            else:
                excluded.add(watch.selection.key)
        if is_selected:
            self._unread.append(_Unread(written.revision, written.change.written_s, frozenset(excluded)))
        return is_selected

    def poll(self) -> list[float]:
        """Returns when each change was written that all watches have read since the last call."""
        # A client may open the next watch before it closes the last one.
        for watch in list(self._watches):
            if watch.is_closed and len(self._watches) > self._expected_watches:
                self._watches.remove(watch)
        for watch in self._watches:
            watch.poll()
        is_synced = self.has_watched and all(watch.read_revision and not watch.is_closed for watch in self._watches)
        if is_synced and self._synced_s is None:
            self._synced_s = perf_counter()

        times_s: list[float] = []
        while self._unread:
            revision, written_s, excluded = self._unread[0]
            for watch in self._watches:
                if watch.read_revision < revision and watch.selection.key not in excluded:
                    return times_s
            self._unread.popleft()
            times_s.append(written_s)
        return times_s

    async def __call__(self, request: Request, serve: Serve, probe: Serve) -> Response:
        info, resource = request.info, self._copies.resource
        is_read = info.verb in ("list", "watch") and (info.group, info.resource) == (resource.group, resource.plural)
        if not is_read or not fnmatchcase(request.process, self._supervisor.processes):
            return await serve(request)
        if not self._copies.is_admitted:  # the client runs only to serve its webhooks
            return await serve(request)
        if not self._copies.are_selected(info.namespace, info.name, request.query):
            if info.verb == "watch":
                self.unselected = request.url
            return await serve(request)

        if self._on_first_request is not None:
            self._on_first_request()
            self._on_first_request = None
        self.in_flight += 1
        try:
            response = await serve(request)
        finally:
            self.in_flight -= 1
        if response.status != HTTPStatus.OK or response.is_lost:
            return response
        if info.verb == "list":
            self._count_page(request)
        elif response.stream is not None:  # without a stream, the response is one ERROR event
            return response._replace(stream=self._follow(request, response.stream))
        return response

    def _count_page(self, request: Request) -> None:
        """Notes when a list is complete. Some clients read a page of one object, only to learn the newest revision."""
        query = request.query
        if not query.get("continue"):
            self.counts.lists += 1
            self._listed_objects = 0
        limit = parse_number(query, "limit")
        is_whole = limit <= 0 or query.get("resourceVersion") == "0"  # the revision 0 ignores the limit
        self._listed_objects += self._copies.count if is_whole else limit
        if self._listed_objects >= min(self._copies.count, len(self._copies.cache)):
            self.listed_s = perf_counter()

    def _follow(self, request: Request, stream: BodyStream) -> FollowedWatch:
        query = request.query
        revision = int(query.get("resourceVersion") or 0)
        has_initial_events = parse_bool(query, "sendInitialEvents") if "sendInitialEvents" in query else not revision
        if has_initial_events:
            revision = 0
            self.counts.lists += 1
            self.listed_s = perf_counter()
        elif not revision:
            revision = self._copies.cache.revision

        # The new watch takes the place of one that has ended.
        ended = next((watch for watch in self._watches if watch.is_closed), None)
        if ended is not None:
            self._watches.remove(ended)
            if self.listed_s is None or self.listed_s < ended.opened_s:
                self.counts.resumes += 1
                self._skip(ended.sent_revision, revision)

        socket_probe = None
        if request.transport is not None:
            addresses = request.transport.get_extra_info("peername"), request.transport.get_extra_info("sockname")
            if all(addresses):  # a connection that is already closed has none
                socket_probe = self._supervisor.pod.probe_connection(*addresses)
        selection = parse_selection(self._copies.resource, request.info.namespace, request.info.name, query)
        watch = FollowedWatch(stream, selection, revision, socket_probe, self._count_termination)
        self._watches.append(watch)
        return watch

    def _skip(self, sent_revision: int, next_revision: int) -> None:
        """Counts the changes between the end of a watch and the start of the next one. They get no lag."""
        if next_revision <= sent_revision:
            return
        kept = deque(change for change in self._unread if not sent_revision < change.revision <= next_revision)
        self.counts.skipped += len(self._unread) - len(kept)
        self._unread = kept

    def _count_termination(self) -> None:
        self.counts.terminated += 1
