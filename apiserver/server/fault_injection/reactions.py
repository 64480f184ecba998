"""Tells a virtual clock what outside clients are sent and what they request, so that it waits for their reactions.

An outside client has a connection, and is none of the cluster's components or commands. A client in the cluster's event loop
needs no wait, because the clock jumps only when that loop is idle. The rule is in kvcluster/virtual_time/reactions.py.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from apiserver.objects.meta import Object
from apiserver.server.fault_injection.activity import LEASE_GROUP
from apiserver.server.fault_injection.streams import OpenStream
from apiserver.server.http import Request, Response, StreamSink, WatchBodyStream, is_builtin_component, resumed_revision
from apiserver.server.storage import EncodedLines, Stored, WatchCache
from kvcluster.virtual_time.reactions import Reactions
from kvcluster.virtual_time.virtual_clock import VirtualClock


class ReactionReporter:
    """Makes a clock wait for the clients of one API server, until they have been quiet for `quiet_s` of real time."""

    def __init__(self, clock: VirtualClock, quiet_s: float, *, take_time: bool = False) -> None:
        self._clock = clock
        self._reactions = clock.reactions = Reactions(quiet_s, take_time=take_time)

    def on_response(self, request: Request, response: Response) -> None:
        """Records a request that arrived on a connection, and follows the response if it is a watch."""
        info = request.info
        if is_builtin_component(request.headers.get("user-agent", "")):
            return
        if info.group != LEASE_GROUP:
            self._reactions.on_request((info.verb, request.path), self._clock.loop.time())
        watch = response.stream
        if not isinstance(watch, OpenStream) or not watch.is_watch:
            return

        resource = (info.group, info.resource)
        report = partial(self._report_change, resource)
        heartbeat_filter = None
        if isinstance(watch.source, WatchBodyStream):
            has_initial_events = watch.source.page is not None and bool(watch.source.page.items)
            if summarize := _SUMMARIES.get(resource):
                heartbeat_filter = _HeartbeatFilter(watch.source.cache, watch.source.subscriber.after, summarize)
        else:  # a conversion webhook or another server produces the events
            has_initial_events = resumed_revision(request.query) == 0
        if has_initial_events:
            report()
        watch.wrap_sink = partial(_ChangeSink, report=report, heartbeat_filter=heartbeat_filter)

    def _report_change(self, resource: tuple[str, str]) -> None:
        self._reactions.on_change(resource, self._clock.loop.time())


class _HeartbeatFilter:
    """Recognizes the heartbeats in a watch that starts after `revision`: they leave the result of `summarize` as it is."""

    def __init__(self, cache: WatchCache, revision: int, summarize: Callable[[Stored], object]) -> None:
        self._summarize = summarize
        self._cache = cache
        self._revision = revision

    def are_heartbeats(self, revision: int) -> bool:
        """Returns whether the changes since the last call, up to this revision, are all heartbeats."""
        after, self._revision = self._revision, max(revision, self._revision)
        changes = self._cache.changes_after(after)
        if changes is None:
            return False
        for change in changes:
            if change.revision > revision:
                continue
            if change.before is None or change.now is None:
                return False
            if self._summarize(change.before) != self._summarize(change.now):
                return False
        return True


def _without_heartbeat(stored: Stored) -> Object:
    """Returns a Node without the fields that each status report changes."""
    node = stored.decode()
    node["metadata"].pop("resourceVersion", None)
    node["metadata"].pop("managedFields", None)
    for condition in node.get("status", {}).get("conditions") or ():
        condition.pop("lastHeartbeatTime", None)
    return node


def _read_holder(stored: Stored) -> object:
    """Returns the holder of a Lease. Clients differ in which other fields a renewal changes."""
    return (stored.decode().get("spec") or {}).get("holderIdentity")


_SUMMARIES: dict[tuple[str, str], Callable[[Stored], object]] = {
    ("", "nodes"): _without_heartbeat,
    (LEASE_GROUP, "leases"): _read_holder,
}


class _ChangeSink:
    """A StreamSink that passes everything on, and calls `report` for whatever a client reacts to.

    That includes the end of the watch: a client that had no time to resume it would miss all of the next `advance`.
    """

    def __init__(self, sink: StreamSink, report: Callable[[], None], heartbeat_filter: _HeartbeatFilter | None) -> None:
        self._sink = sink
        self._report = report
        self._heartbeat_filter = heartbeat_filter

    def deliver(self, lines: EncodedLines) -> bool:
        is_change = lines.count > 0  # a bookmark counts as no event
        if is_change and self._heartbeat_filter is not None:
            is_change = not self._heartbeat_filter.are_heartbeats(lines.revision)
        if is_change:
            self._report()
        return self._sink.deliver(lines)

    async def drain(self) -> None:
        await self._sink.drain()

    def finish(self) -> None:
        self._report()
        self._sink.finish()

    def abort(self) -> None:
        self._report()
        self._sink.abort()
