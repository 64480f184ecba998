"""Response body streams that a fault truncates, drops, delays or terminates."""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import AsyncIterator, Callable
from http import HTTPStatus
from typing import NamedTuple, TypeGuard

from apiserver.errors import StatusError
from apiserver.server.http import PROTOBUF, BodyStream, Request, Response, ResponseFormat, StreamSink, encode_error
from apiserver.server.storage import EncodedLines
from kvcluster.support.timing.timers import TimerClock, TimerHandle
from kvcluster.virtual_time.periods import SkipMeter

MAX_HELD_BYTES = 64 * 1024 * 1024
"""The limit on events held back for one watch.

Beyond it the watch is terminated, as for a slow client. It is 16 times WATCH_BUFFER_BYTES, because a test holds events
on purpose.
"""
PAUSE_BYTES = 1024 * 1024
"""With this much held back, the source of a log or an exec has to wait, as it would for a full TCP window.

Such a stream cannot be resumed, so what is released at once must stay well below WATCH_BUFFER_BYTES.
"""
BATCH_BYTES = 64 * 1024
"""Events that are released together are joined up to this size, so that HTTP/1 cuts them into chunks like any backlog.

It is far below WATCH_BUFFER_BYTES, which is checked only between batches.
"""


class CutBody:
    """A BodyStream that sends the start of a response, and then aborts the connection.

    The start is half of a body, the first events of a watch, or the first chunk from another server.
    """

    def __init__(self, response: Response) -> None:
        self._response = response

    async def initial(self) -> AsyncIterator[EncodedLines]:
        stream = self._response.stream
        if stream is None:
            body = self._response.whole_body
            yield EncodedLines(0, body[: len(body) // 2], 1)
            return
        async for lines in stream.initial():
            yield lines
            if lines.is_fragment:  # a container that keeps writing would never let `initial` end
                return

    def attach(self, sink: StreamSink) -> None:
        sink.abort()

    def close(self) -> None:
        if self._response.stream is not None:
            self._response.stream.close()


def cut_response(request: Request, response: Response) -> Response:
    """Returns a response whose connection breaks before it is complete."""
    if request.method == "HEAD" or response.status in (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED):
        return lost_response(response)  # the headers alone would be the complete response
    return response._replace(body=b"", rest=b"", stream=CutBody(response))


class LostBody:
    """The BodyStream of a response that is never sent. The connection breaks at once, or when `until` is set."""

    def __init__(self, until: asyncio.Event | None) -> None:
        self._until = until

    async def initial(self) -> AsyncIterator[EncodedLines]:
        if self._until is not None:
            await self._until.wait()
        yield EncodedLines(0, b"", 0)

    def attach(self, sink: StreamSink) -> None:
        sink.abort()

    def close(self) -> None:
        """Does nothing: the stream holds no resources."""


def lost_response(response: Response, until: asyncio.Event | None = None) -> Response:
    """Returns a response that the request log records, but the client never receives. See LostBody for `until`."""
    response.close()
    return response._replace(stream=LostBody(until), tunnel=None, is_upgradable=False, is_lost=True)


class ReportingSink:
    """A StreamSink that passes everything on, and reports the revision of each delivery; 0 for a bookmark."""

    def __init__(self, sink: StreamSink, report: Callable[[int], None]) -> None:
        self._sink = sink
        self._report = report

    def deliver(self, lines: EncodedLines) -> bool:
        self._report(lines.revision if lines.count else 0)
        return self._sink.deliver(lines)

    async def drain(self) -> None:
        await self._sink.drain()

    def finish(self) -> None:
        self._sink.finish()

    def abort(self) -> None:
        self._sink.abort()


class _Delay(NamedTuple):
    """The delay of one entry of a DelayingSink, which has `event_count` events."""

    due_s: float
    timer: TimerHandle
    meter: SkipMeter
    event_count: int


class DelayingSink:
    """A StreamSink that delays events, then passes them on to another StreamSink, in order.

    If `delay_s` is None, events are held until `release`. `count` is called with the number of delayed events,
    and `on_skip` with the number of those whose delay the clock has skipped.
    """

    def __init__(
        self,
        sink: StreamSink,
        clock: TimerClock,
        delay_s: float | None,
        count: Callable[[int], None],
        on_skip: Callable[[int], None] | None = None,
    ) -> None:
        self._sink = sink
        self._clock = clock
        self._delay_s = delay_s
        self._count = count
        self._on_skip = on_skip
        self._held: deque[EncodedLines | None] = deque()  # None stands for the end of the stream
        self._bytes = 0
        self._delays: deque[_Delay] = deque()  # of the newest entries in `_held`; the others are due
        self._has_room = asyncio.Event()
        self._has_room.set()

    @property
    def has_events(self) -> bool:
        return bool(self._held)

    def redirect(self, sink: StreamSink) -> None:
        """Passes events on to another sink from now on, including those that are already delayed."""
        self._sink = sink

    def deliver(self, lines: EncodedLines) -> bool:
        if self._bytes + len(lines.data) > MAX_HELD_BYTES:
            return False
        self._bytes += len(lines.data)
        if lines.is_fragment and self._bytes >= PAUSE_BYTES:
            self._has_room.clear()
        self._count(lines.count)
        self._enqueue(lines)
        return True

    async def drain(self) -> None:
        await self._has_room.wait()
        await self._sink.drain()

    def finish(self) -> None:
        self._enqueue(None)

    def _enqueue(self, lines: EncodedLines | None) -> None:
        self._held.append(lines)
        if self._delay_s is not None:
            # Bookmarks never stop coming, so a virtual clock must not skip ahead to them.
            is_bookmark = lines is not None and not lines.count
            clock = self._clock.routine if is_bookmark else self._clock
            due_s = self._clock.monotonic_s() + self._delay_s
            timer = clock.call_later(self._delay_s, self._release_due, due_s)
            event_count = 0 if lines is None else lines.count
            self._delays.append(_Delay(due_s, timer, SkipMeter(self._clock, self._delay_s), event_count))

    def _release_due(self, due_s: float) -> None:
        now_s = max(due_s, self._clock.monotonic_s())  # a timer may run slightly early
        while self._delays and self._delays[0].due_s <= now_s:
            delay = self._delays.popleft()
            delay.timer.cancel()
            if self._on_skip is not None and delay.event_count and delay.meter.is_skipped:
                self._on_skip(delay.event_count)
        while self._has_due():
            self._pass_on(self._take_batch())

    def _has_due(self) -> bool:
        return len(self._held) > len(self._delays)

    def _take_batch(self) -> EncodedLines | None:
        """Removes the oldest entry, and joins it with the watch events that follow it and are due."""
        batch = self._held.popleft()
        while self._has_due():
            lines = self._held[0]
            if not (_is_joinable(batch) and _is_joinable(lines)) or len(batch.data) + len(lines.data) > BATCH_BYTES:
                break
            self._held.popleft()
            batch = EncodedLines(lines.revision, batch.data + lines.data, batch.count + lines.count)
        return batch

    def _pass_on(self, lines: EncodedLines | None) -> None:
        if lines is None:
            self._sink.finish()
            return
        self._bytes -= len(lines.data)
        if self._bytes < PAUSE_BYTES:
            self._has_room.set()
        if self._sink.deliver(lines):
            return
        if lines.is_fragment:  # the client may have received only a part of an event
            self.abort()
        else:  # the client resumes after the last event that it has received
            self.drop()
            self._sink.finish()

    def abort(self) -> None:
        self.drop()
        self._sink.abort()

    def release(self) -> None:
        """Flushes all delayed events."""
        self._release_due(math.inf)

    def drop(self) -> None:
        """Drops the delayed events."""
        for delay in self._delays:
            delay.timer.cancel()
        self._delays.clear()
        self._held.clear()
        self._bytes = 0
        self._has_room.set()


def _is_joinable(lines: EncodedLines | None) -> TypeGuard[EncodedLines]:
    """Returns whether these are encoded changes, as opposed to a bookmark, an error or the bytes of another stream."""
    return lines is not None and lines.revision > 0 and lines.count > 0 and not (lines.shared or lines.is_fragment)


class LaggingSink(DelayingSink):
    """A DelayingSink for events that the watch cache has not received yet. The watch still times out, without them."""

    def finish(self) -> None:
        self.drop()
        self._sink.finish()


class OpenStream:
    """The BodyStream of a watch, a followed log or an upgraded connection, which faults can terminate or delay.

        source ──▶ DelayingSink of `hold` ──▶ DelayingSink of `silence` ──▶ client

    Without a fault, events go directly to the client. For a stream that is no watch, each chunk counts as an event.
    `on_close` is called when the stream closes. `on_delivery`, if set before `attach`, gets the revision of events that are sent.
    `wrap_sink`, if set before `attach`, wraps the sink of the client, behind all faults.
    """

    def __init__(
        self,
        request: Request,
        response: Response,
        stream: BodyStream,
        clock: TimerClock,
        on_close: Callable[[OpenStream], None],
    ) -> None:
        self.request = request
        self.is_watch = request.info.verb == "watch"
        self.on_delivery: Callable[[int], None] | None = None
        self.log_source = response.log_source
        self.wrap_sink: Callable[[StreamSink], StreamSink] | None = None
        self._tunnel = response.tunnel
        media = PROTOBUF if response.headers.get("Content-Type", "").startswith(PROTOBUF) else "application/json"
        self._format = ResponseFormat(media=media)
        self._stream = stream
        self._clock = clock
        self._on_close = on_close
        self._sink: StreamSink | None = None
        self._hold: Callable[[StreamSink], DelayingSink] | None = None
        self._held: DelayingSink | None = None
        self._silences = 0
        self._silenced: DelayingSink | None = None
        self._terminate: Callable[[StreamSink], None] | None = None

    @property
    def source(self) -> BodyStream:
        """The stream without faults."""
        return self._stream

    @property
    def has_held_events(self) -> bool:
        """Whether a fault is holding back events of this stream."""
        return any(sink is not None and sink.has_events for sink in (self._held, self._silenced))

    def initial(self) -> AsyncIterator[EncodedLines]:
        # A log has no initial state that faults would have to spare, so they reach all of it.
        return self._stream.initial() if self.is_watch else _nothing()

    def attach(self, sink: StreamSink) -> None:
        if self.wrap_sink is not None:
            sink = self.wrap_sink(sink)
        self._sink = sink if self.on_delivery is None else ReportingSink(sink, self.on_delivery)
        if self._terminate is None:
            self._connect()
        else:
            self._terminate(sink)

    def _connect(self) -> None:
        """Sends the events through the DelayingSinks of the current faults, or directly to the client."""
        sink = self._sink
        if sink is None or self._terminate is not None:
            return
        if self._silences:
            sink = self._silenced = self._silenced or DelayingSink(sink, self._clock, None, lambda _count: None)
        if self._hold is not None:
            self._held = self._held or self._hold(sink)
            self._held.redirect(sink)
        self._stream.attach(self._held or sink)

    def hold(self, hold: Callable[[StreamSink], DelayingSink] | None) -> None:
        """Delays events from now on. `hold` builds the DelayingSink; None means no delay. Held events are sent first."""
        self._hold = hold
        if self._held is not None:
            self._held.release()
            self._held = None
        self._connect()

    def silence(self) -> Callable[[], None]:
        """Silences an HTTP/1 connection, which carries only this stream. Returns the function that ends the silence."""
        self._silences += 1
        self._connect()
        transport = self.request.transport
        if transport is not None and not transport.is_closing():
            transport.pause_reading()  # so that the server responds to no ping either
        return self._end_silence

    def _end_silence(self) -> None:
        self._silences -= 1
        if self._silences:
            return
        if self._silenced is not None:
            self._silenced.release()
            self._silenced = None
        self._connect()
        transport = self.request.transport
        if transport is not None and not transport.is_closing():
            transport.resume_reading()

    def cut(self) -> None:
        """Closes the connection."""
        self._finish(lambda sink: sink.abort())

    def end(self) -> None:
        """Terminates the stream without an error."""
        if self._tunnel is None:
            self._finish_with(b"")
        elif self._tunnel.close_frame:
            self._finish_with(self._tunnel.close_frame)
        else:
            self._finish(self._disconnect)

    def _disconnect(self, sink: StreamSink) -> None:
        """Ends an upgraded connection whose client learns of the end only from the connection itself, as with SPDY."""
        sink.finish()
        # TLS cannot be half closed. So the relay would wait for the client to disconnect, and the client for more output.
        transport = self.request.transport
        if transport is not None and not transport.can_write_eof():
            transport.close()

    def fail(self, error: StatusError) -> None:
        """Terminates the watch with an ERROR event."""
        self._finish_with(encode_error(error, self._format))

    def _finish_with(self, last_bytes: bytes) -> None:
        def terminate(sink: StreamSink) -> None:
            if last_bytes:
                sink.deliver(EncodedLines(0, last_bytes, 1))
            sink.finish()

        self._finish(terminate)

    def _finish(self, terminate: Callable[[StreamSink], None]) -> None:
        """Terminates the stream, after any initial events that are being sent."""
        self._terminate = terminate
        self.close()
        if self._sink is not None:
            terminate(self._sink)

    def close(self) -> None:
        self._stream.close()
        for sink in (self._held, self._silenced):
            if sink is not None:
                sink.drop()
        self._on_close(self)


async def _nothing() -> AsyncIterator[EncodedLines]:
    yield EncodedLines(0, b"", 0)
