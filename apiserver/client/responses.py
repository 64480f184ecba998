"""Decodes the responses of an API server: watch events, errors and Retry-After."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any, Literal, NamedTuple, Self

import orjson

from apiserver.client.transport import LineStream, TransportResponse
from apiserver.errors import StatusError
from apiserver.objects.meta import Object
from kvcluster.support.concurrency.tasks import Tasks
from kvcluster.support.timing import unpatched
from kvcluster.virtual_time.callees import copy_context_without_call, waiting_for_clock


class WatchEvent(NamedTuple):
    """A watch event. An ERROR event is raised as `StatusError` instead.

    Attributes:
        type: ADDED, MODIFIED, DELETED or BOOKMARK.
        object: The object that changed. For a bookmark, it has only metadata.
    """

    type: Literal["ADDED", "MODIFIED", "DELETED", "BOOKMARK"]
    object: Object


class WatchStream:
    """An open watch, returned by `Client.watch`. Iterate over it with `async for` until the server closes it.

    A later loop continues where an earlier one stopped, also after a cancellation such as that of `asyncio.timeout`.
    No event is lost. `async with await client.watch(…) as stream` closes the watch when the block exits. `close` may be
    called at any time.

    Example:

        async with await client.watch("nodes") as stream:
            async for event_type, node in stream:
                print(event_type, node["metadata"]["name"])
                break
    """

    def __init__(self, stream: LineStream, *, marks_end: bool = True) -> None:
        self._stream = stream
        self._events = _decode_events(stream, marks_end=marks_end)
        self._tasks = Tasks(on_failure=lambda error: None, expected=(Exception,))  # `__anext__` raises the error
        self._reading: asyncio.Task[WatchEvent | None] | None = None
        self._is_closed = False

    def __del__(self) -> None:
        # Nobody can take the pending event anymore. The garbage collector may run in any thread.
        if self._reading is not None:
            with suppress(RuntimeError):  # the loop is closed
                self._reading.get_loop().call_soon_threadsafe(self._reading.cancel)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __aiter__(self) -> AsyncIterator[WatchEvent]:
        return self

    async def __anext__(self) -> WatchEvent:
        if self._is_closed:
            raise StopAsyncIteration
        # A cancellation would end the generators of the transport. So a task reads, and keeps its event for the next call.
        # The task is eager, so an event that has already arrived needs only one turn of the event loop. Without that turn,
        # the reader of a backlog would keep timeouts, cancellations and other tasks waiting.
        while self._reading is None or not self._reading.done():
            if self._reading is None:
                self._reading = self._tasks.start(
                    _read_next(self._events), "read of a watch", context=copy_context_without_call(), is_eager=True
                )
                if self._reading.done():
                    await unpatched.sleep(0)
            else:
                with waiting_for_clock():
                    await asyncio.wait([self._reading])
        reading, self._reading = self._reading, None
        event = None if reading.cancelled() else reading.result()
        if event is None:
            raise StopAsyncIteration
        return event

    async def close(self) -> None:
        """Closes the watch. A loop over it then ends, without the events that it has not read."""
        self._is_closed = True
        self._tasks.cancel()
        await self._stream.close()
        await self._tasks.wait()


def read_unshielded(stream: WatchStream) -> AsyncIterator[WatchEvent]:
    """Returns the events without the cost of a task for each, for a caller that closes the watch when it is cancelled."""
    return stream._events


async def _read_next(events: AsyncIterator[WatchEvent]) -> WatchEvent | None:
    return await anext(events, None)


async def _decode_events(stream: LineStream, *, marks_end: bool) -> AsyncIterator[WatchEvent]:
    async for line in stream:
        if isinstance(line, tuple):
            yield WatchEvent(*line)
            continue
        if not line or line.isspace():
            continue
        try:
            event = orjson.loads(line)
            event_type, obj = event["type"], event["object"]
        except (orjson.JSONDecodeError, KeyError, TypeError) as error:
            message = f"unable to decode an event from the watch stream: {error}"
            raise StatusError(500, "InternalError", message) from error
        if event_type == "ERROR":
            raise build_status_error(int(obj.get("code") or 500), obj, b"")
        # A server also marks the end of the initial events for a client that has not asked for a streaming list.
        if event_type != "BOOKMARK" or marks_end or b"k8s.io/initial-events-end" not in line:
            yield WatchEvent(event_type, obj)


def decode_body(body: bytes) -> Any:
    try:
        return orjson.loads(body) if body else None
    except orjson.JSONDecodeError:
        return None


def read_retry_after_s(response: TransportResponse) -> float | None:
    headers = {name.lower(): value for name, value in response.headers.items()}
    try:
        return max(float(headers["retry-after"]), 0.0)
    except KeyError, ValueError:
        return None


_REASONS = {
    400: "BadRequest",
    401: "Unauthorized",
    403: "Forbidden",
    404: "NotFound",
    405: "MethodNotAllowed",
    406: "NotAcceptable",
    409: "Conflict",
    410: "Gone",
    413: "RequestEntityTooLarge",
    415: "UnsupportedMediaType",
    422: "Invalid",
    429: "TooManyRequests",
    500: "InternalError",
    503: "ServiceUnavailable",
    504: "Timeout",
}


def _is_status(body: dict[str, Any]) -> bool:
    """Whether a body is a Status. The timeout handler of kube-apiserver omits the kind."""
    return body.get("kind") == "Status" or (body.get("status") == "Failure" and "metadata" in body)


def build_status_error(code: int, status: Any, body: bytes) -> StatusError:
    """Returns the error in a Status body. For any other body, such as a proxy's error page, uses the HTTP status."""
    if isinstance(status, dict) and _is_status(status):
        return StatusError(
            status.get("code") or code,
            status.get("reason") or _REASONS.get(code, "Unknown"),
            status.get("message") or "",
            status.get("details"),
        )
    message = body[:512].decode("utf-8", "replace").strip() or f"the server responded with {code}"
    return StatusError(code, _REASONS.get(code, "Unknown"), message)
