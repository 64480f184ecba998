"""What a get, a list or a watch of pods or workloads has delivered to its client.

No body is decoded, so all media types are treated alike. A get or a list has its objects in `Request.served`. A watch has
delivered the versions that its selectors accept, up to the revision of its last event.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from http import HTTPStatus

import orjson

from apiserver.client import Object, key_of
from apiserver.cluster.observed.states import Timeline
from apiserver.objects.kinds.resource import Resource
from apiserver.server.fault_injection.streams import CutBody
from apiserver.server.http import (
    BodyStream,
    Request,
    Response,
    StreamSink,
    parse_bool,
    parse_selection,
    requested_revision,
)
from apiserver.server.http.encoding.media import OBJECT, RESOURCE_FORMS, TABLE, negotiate
from apiserver.server.storage import EncodedLines, Stored


def is_delivered(response: Response) -> bool:
    """Returns whether a read has succeeded, and no fault has cut or lost its response."""
    return response.status == HTTPStatus.OK and not response.is_lost and not isinstance(response.stream, CutBody)


class Read:
    """A get, list or watch that the server has accepted.

    Attributes:
        kind: The kind in lower case, such as "pod".
        key: It is equal for the requests that a poller repeats.
        has_status: Whether the response shows more than metadata. A Table does, in columns such as STATUS.
    """

    def __init__(self, request: Request, resource: Resource) -> None:
        info = request.info
        form = negotiate(request.headers.get("accept", ""), RESOURCE_FORMS, is_watch=info.verb == "watch").form
        selectors = {} if info.verb == "get" else request.query
        self._resource = resource
        self._selection = parse_selection(resource, info.namespace, info.name, selectors)
        self.kind = resource.singular
        self.key = request.path, self._selection.key
        self.has_status = form in (OBJECT, TABLE)

    def shows(self, timeline: Timeline) -> bool:
        """Returns whether the request asks for the status of the newest version of an object."""
        return self.kind == timeline.kind and self.has_status and self._selects(timeline.obj)

    def asks_for_pods_of(self, timeline: Timeline) -> bool:
        """Returns whether the timeline is that of a Job, whose new pod would be in the response."""
        if self.kind != "pod" or timeline.kind != "job":
            return False
        job = timeline.obj["metadata"]
        template = timeline.obj["spec"]["template"]
        metadata = {**template.get("metadata", {}), "namespace": job["namespace"], "name": f"{job['name']}-"}
        return self._selects({"metadata": metadata, "spec": template["spec"], "status": {"phase": "Pending"}})

    def _selects(self, obj: Object) -> bool:
        if self._selection.accepts is None:
            return True
        key = f"{self._resource.storage_prefix}/{key_of(obj)}"
        return self._selection.accepts(Stored(key.encode(), orjson.dumps(obj), 0))


@dataclass(eq=False)
class Watch:
    """An open watch, which has delivered the versions after the revision `start`, up to the revision `delivered`."""

    read: Read
    start: int
    delivered: int = 0

    def has_shown(self, timeline: Timeline) -> bool:
        """Returns whether the client has the current state of an object, and waits for the next one with this watch."""
        assert timeline.current is not None
        if self.read.asks_for_pods_of(timeline):
            return True
        if timeline.revision <= self.start:  # an informer has got the state from its list
            return timeline.current.is_seen and self.read.shows(timeline)
        return timeline.revision <= self.delivered and self.read.shows(timeline)


def find_watch_start(request: Request, newest: int) -> int:
    """Returns the revision after which a watch sends versions, given the `newest` one; 0 if it has initial events."""
    revision = requested_revision(request.query)
    if "sendInitialEvents" not in request.query:
        return revision
    if parse_bool(request.query, "sendInitialEvents"):
        return 0
    return revision or newest


@dataclass(eq=False)
class ReportingBody:
    """A BodyStream that reports its progress. It wraps those of faults, so an event that a fault holds is not reported.

    Attributes:
        on_sent: Called with the last revision, after the whole initial part and after each further delivery.
        on_close: Called when the stream closes, possibly more than once.
    """

    body: BodyStream
    on_sent: Callable[[int], None]
    on_close: Callable[[], object] = lambda: None

    async def initial(self) -> AsyncIterator[EncodedLines]:
        revision = 0
        async for lines in self.body.initial():
            revision = lines.revision
            yield lines
        self.on_sent(revision)

    def attach(self, sink: StreamSink) -> None:
        self.body.attach(_RevisionSink(sink, self.on_sent))

    def close(self) -> None:
        self.body.close()
        self.on_close()


@dataclass(eq=False)
class _RevisionSink:
    """A StreamSink that reports the revision of the lines which another one has accepted."""

    sink: StreamSink
    on_sent: Callable[[int], None]

    def deliver(self, lines: EncodedLines) -> bool:
        is_accepted = self.sink.deliver(lines)
        if is_accepted:
            self.on_sent(lines.revision)
        return is_accepted

    async def drain(self) -> None:
        await self.sink.drain()

    def finish(self) -> None:
        self.sink.finish()

    def abort(self) -> None:
        self.sink.abort()
