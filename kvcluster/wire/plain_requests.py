"""HTTP/2 without gRPC: passes the events of each stream on to an object of the caller.

The API server and its load tester use it. They cannot subclass Http2Handler and Http2Stream, because they are interpreted even
where this package is compiled (docs/reference/compiled-build.md), and an interpreted class cannot inherit from a compiled one.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from kvcluster.wire.http2 import Http2Handler
from kvcluster.wire.stream import Http2Stream

RESET_DELAY_S: Final = 0.1
"""The time between an early response, such as 403 to a request that is still uploading, and the reset that stops the upload.

curl 7.88 discards a response that it reads together with the reset. kube-apiserver sends them in separate writes, and curl
nearly always shows its response. The delay gives a client on a busy host a turn of the CPU between the two.
"""


class RequestStream(Http2Stream):
    """The stream of one request.

    Attributes:
        receiver: On a server, it has the methods `on_data(data)`, `on_trailers(end_stream)`, `on_reset()` and `on_drain()`.
            It becomes None when the caller needs no more events, which breaks the reference cycle.
    """

    __slots__ = ("receiver",)

    def __init__(self, id: int, send_window: int, receive_window: int) -> None:
        Http2Stream.__init__(self, id, send_window, receive_window)
        self.receiver: Any = None


class RequestHandler(Http2Handler):
    """The handler of a server's connection whose streams are RequestStreams.

    Args:
        parse_headers: As the method of Http2Handler.
        on_open: As the method of Http2Handler.
        reset_later: Gets a stream whose response is complete before its request. The caller must reset it.
        on_ping_ack: As the method of Http2Handler.
    """

    def __init__(
        self,
        parse_headers: Callable[[list[tuple[bytes, bytes]]], Any],
        on_open: Callable[[int, Any, bool], object],
        reset_later: Callable[[RequestStream], object],
        on_ping_ack: Callable[[], object],
    ) -> None:
        self._parse_headers = parse_headers
        self._on_open = on_open
        self._reset_later = reset_later
        self._on_ping_ack = on_ping_ack

    def parse_headers(self, header_list: list[tuple[bytes, bytes]]) -> Any:
        return self._parse_headers(header_list)

    def on_open(self, stream_id: int, headers: Any, end_stream: bool) -> None:
        self._on_open(stream_id, headers, end_stream)

    def on_headers(self, stream: RequestStream, headers: Any, end_stream: bool) -> None:
        if stream.receiver is not None:
            stream.receiver.on_trailers(end_stream)

    def on_data(self, stream: RequestStream, data: bytes, end_stream: bool) -> None:
        if stream.receiver is not None:
            stream.receiver.on_data(data)

    def on_reset(self, stream: RequestStream, code: int) -> None:
        if stream.receiver is not None:
            stream.receiver.on_reset()

    def defer_reset(self, stream: RequestStream) -> bool:
        self._reset_later(stream)
        return True

    def on_drain(self, stream: RequestStream) -> None:
        if stream.receiver is not None:
            stream.receiver.on_drain()

    def on_ping_ack(self) -> None:
        self._on_ping_ack()


class ResponseHandler(Http2Handler):
    """The handler of a client's connection whose streams are RequestStreams.

    The receiver of an open stream has `on_headers(headers, end_stream)`, `on_data(data, end_stream)` and `on_reset(code)`.

    Args:
        on_goaway: Gets the id of the last stream that the server may have processed.
    """

    def __init__(self, on_goaway: Callable[[int], object]) -> None:
        self._on_goaway = on_goaway

    def parse_headers(self, header_list: list[tuple[bytes, bytes]]) -> Any:
        return dict(header_list)

    def on_headers(self, stream: RequestStream, headers: Any, end_stream: bool) -> None:
        stream.receiver.on_headers(headers, end_stream)

    def on_data(self, stream: RequestStream, data: bytes, end_stream: bool) -> None:
        stream.receiver.on_data(data, end_stream)

    def on_reset(self, stream: RequestStream, code: int) -> None:
        stream.receiver.on_reset(code)

    def on_goaway(self, last_stream_id: int, code: int, details: str) -> None:
        self._on_goaway(last_stream_id)
