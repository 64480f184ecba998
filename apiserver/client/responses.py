"""Decodes the responses of an API server: watch events, errors and Retry-After."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, Literal, NamedTuple, Self

import orjson

from apiserver.client.transport import LineStream, TransportResponse
from apiserver.errors import StatusError
from apiserver.objects.meta import Object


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

    A later loop continues where an earlier one stopped. `async with await client.watch(…) as stream` closes the watch
    when the block exits. `close` may be called at any time.

    Example:

        async with await client.watch("nodes") as stream:
            async for event_type, node in stream:
                print(event_type, node["metadata"]["name"])
                break
    """

    def __init__(self, stream: LineStream, *, marks_end: bool = True) -> None:
        self._stream = stream
        self._marks_end = marks_end
        self._events = self._read()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __aiter__(self) -> AsyncIterator[WatchEvent]:
        return self._events

    async def _read(self) -> AsyncIterator[WatchEvent]:
        async for line in self._stream:
            if isinstance(line, tuple):
                yield WatchEvent(*line)
                continue
            if not line or line.isspace():
                continue
            try:
                event = orjson.loads(line)
                event_type, obj = event["type"], event["object"]
            except (orjson.JSONDecodeError, KeyError, TypeError) as error:
                raise StatusError(
                    500, "InternalError", f"unable to decode an event from the watch stream: {error}"
                ) from error
            if event_type == "ERROR":
                raise build_status_error(int(obj.get("code") or 500), obj, b"")
            # A server also marks the end of the initial events for a client that has not asked for a streaming list.
            if event_type != "BOOKMARK" or self._marks_end or b"k8s.io/initial-events-end" not in line:
                yield WatchEvent(event_type, obj)

    async def close(self) -> None:
        """Closes the watch."""
        await self._stream.close()


def decode_body(body: bytes) -> Any:
    try:
        return orjson.loads(body) if body else None
    except orjson.JSONDecodeError:
        return None


def read_retry_after_s(response: TransportResponse) -> float | None:
    headers = {name.lower(): value for name, value in response.headers.items()}
    try:
        return max(float(headers["retry-after"]), 0.0)
    except (KeyError, ValueError):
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
