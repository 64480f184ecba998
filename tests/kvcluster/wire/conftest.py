"""A service for the tests of kvcluster.wire, and a client that sends and receives single HTTP/2 frames."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

import pytest

from kvcluster.wire import (
    BIDI,
    PREFACE,
    SERVER_STREAM,
    UNARY,
    RpcMethod,
    ServerConnection,
    ServiceCall,
    WireLimits,
    frames,
)
from kvcluster.wire.blocks import encode_block


class Toy:
    """The service `toy`, which records what its handlers are called with in `seen`, and calls `on_seen` after each record.

        Echo     returns the request                            Chat     a bidirectional stream that returns each message
        Fail     fails with the code and text of the request    Count    a stream of responses, one for each byte of the request
        Bug      raises an exception                            Never    does not respond

    `calls` has the calls of Never, Chat and Count, so that tests can respond to them.
    """

    def __init__(self) -> None:
        self.seen: list[Any] = []
        self.on_seen: Callable[[], object] = lambda: None
        self.calls: list[ServiceCall] = []
        self.methods = {
            b"/toy/Echo": RpcMethod(UNARY, self.echo),
            b"/toy/Fail": RpcMethod(UNARY, self.fail),
            b"/toy/Never": RpcMethod(UNARY, self.never),
            b"/toy/Bug": RpcMethod(UNARY, self.bug),
            b"/toy/Chat": RpcMethod(BIDI, lambda call: _Chat(self, call)),
            b"/toy/Count": RpcMethod(SERVER_STREAM, lambda call: _Count(self, call)),
        }

    def record(self, event: Any) -> None:
        self.seen.append(event)
        self.on_seen()

    def echo(self, call: ServiceCall, payload: bytes) -> None:
        self.record(("echo", len(payload)))
        call.respond(payload[: len(payload) // 2], payload[len(payload) // 2 :])

    def fail(self, call: ServiceCall, payload: bytes) -> None:
        call.fail(payload[0], payload[1:].decode())

    def never(self, call: ServiceCall, payload: bytes) -> None:
        self.calls.append(call)
        self.record(("never", dict(call.metadata)))

    def bug(self, call: ServiceCall, payload: bytes) -> None:
        raise ZeroDivisionError("a bug of the service")


class _Chat:
    def __init__(self, toy: Toy, call: ServiceCall) -> None:
        self.toy, self.call = toy, call
        toy.calls.append(call)
        toy.record("opened")

    def on_message(self, payload: bytes) -> None:
        self.toy.record(("message", len(payload)))
        if payload == b"bug":
            raise ZeroDivisionError("a bug of the service")
        self.call.send(payload)

    def on_half_close(self) -> None:
        self.toy.record("half-closed")
        self.call.finish()

    def on_cancel(self) -> None:
        self.toy.record("cancelled")

    def on_drain(self) -> None:
        self.toy.record("drained")


class _Count(_Chat):
    def on_message(self, payload: bytes) -> None:
        for value in payload:
            self.call.send(bytes([value]))


@pytest.fixture
def toy() -> Toy:
    return Toy()


class Frame(NamedTuple):
    kind: int
    flags: int
    stream_id: int
    payload: bytes


def parse_frames(data: bytes) -> list[Frame]:
    """Decodes whole frames."""
    decoded, at = [], 0
    while at < len(data):
        length = int.from_bytes(data[at : at + 3], "big")
        stream_id = int.from_bytes(data[at + 5 : at + 9], "big")
        decoded.append(Frame(data[at + 3], data[at + 4], stream_id, data[at + 9 : at + 9 + length]))
        at += 9 + length
    assert at == len(data), "the last frame is incomplete"
    return decoded


def request_block(path: str = "/toy/Echo", extra: Iterable[tuple[bytes, bytes]] = ()) -> bytes:
    """The header block of a request. extra: more header fields."""
    return encode_block(
        [
            (b":method", b"POST"),
            (b":scheme", b"http"),
            (b":path", path.encode()),
            (b":authority", b"toy"),
            (b"te", b"trailers"),
            (b"content-type", b"application/grpc"),
            *extra,
        ]
    )


def headers_frame(stream_id: int, path: str = "/toy/Echo", *extra: tuple[bytes, bytes], flags: int = 0) -> bytes:
    """The HEADERS frame that begins a call."""
    return frames.frame(frames.HEADERS, frames.END_HEADERS | flags, stream_id, request_block(path, extra))


def message(stream_id: int, payload: bytes = b"", flags: int = frames.END_STREAM) -> bytes:
    """A DATA frame with one gRPC message, by default the last of the stream."""
    return frames.frame(frames.DATA, flags, stream_id, b"\x00" + len(payload).to_bytes(4, "big") + payload)


class RawClient:
    """Sends frames to a ServerConnection in memory. bugs: exceptions of the service."""

    def __init__(self, methods: Any, **limits: int) -> None:
        self.bugs: list[Exception] = []
        self.server = ServerConnection(methods, limits=WireLimits(**limits), on_bug=self.bugs.append)
        self.server.take_output()

    def start(self, settings: dict[int, int] | None = None) -> RawClient:
        """Exchanges SETTINGS. Tests of a faulty beginning do not call it."""
        response = self.send(
            PREFACE, frames.settings_frame(settings or {}), frames.frame(frames.SETTINGS, frames.ACK, 0)
        )
        assert [(frame.kind, frame.flags) for frame in response] == [(frames.SETTINGS, frames.ACK)]
        return self

    def send(self, *data: bytes) -> list[Frame]:
        """Returns the server's response."""
        self.server.receive(b"".join(data))
        return self.take()

    def take(self) -> list[Frame]:
        """Returns the frames that the server has sent since the last call."""
        return parse_frames(b"".join(self.server.take_output()))

    @property
    def error_code(self) -> int | None:
        """The error code that ended the connection."""
        return self.server.http2.error.code if self.server.http2.error is not None else None


NewClient = Callable[..., RawClient]


@pytest.fixture
def new_client(toy: Toy) -> NewClient:
    """`new_client(**limits).start()` is connected to a server of `toy` with these WireLimits."""
    return lambda **limits: RawClient(toy.methods, **limits)
