"""A Pipeline has the same outcomes as ordinary calls, however the server responds and the bytes are split."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from kvcluster.wire import ClientConnection, Outcome, Pipeline, ServerConnection, WireLimits, codes, frames
from kvcluster.wire.method import BIDI, UNARY, RpcMethod
from tests.helpers.call_counter import CountedCalls


class Pair:
    """A client and a server that echoes, or rejects a request that begins with "!"."""

    def __init__(self, *, is_pipelined: bool, max_streams: int = 100) -> None:
        self.outcomes: dict[int, Any] = {}
        self.messages: list[bytes] = []
        methods = {b"/s/Echo": RpcMethod(UNARY, self._echo), b"/s/Stream": RpcMethod(BIDI, self._stream)}
        self.server = ServerConnection(methods, limits=WireLimits(max_concurrent_streams=max_streams))
        small = WireLimits(stream_window_bytes=70_000, connection_window_bytes=100_000)
        self.client = ClientConnection(limits=small)
        self.exchange(Random(0))
        self.call = self._call_unary
        if is_pipelined:
            pipeline = Pipeline(self.client, "/s/Echo", self._on_responses, self._on_outcome)
            self.call = lambda token, payload: pipeline.call([token], [payload])

    def _on_responses(self, tokens: list[int], responses: list[bytes]) -> None:
        self.outcomes.update(zip(tokens, responses, strict=True))

    def _echo(self, call: Any, payload: bytes) -> None:
        if payload.startswith(b"!"):
            call.fail(codes.NOT_FOUND, "rejected")
        else:
            call.respond(payload)

    def _stream(self, call: Any) -> Any:
        return SimpleNamespace(on_message=call.send, on_half_close=list, on_cancel=list, on_drain=list)

    def _call_unary(self, token: int, payload: bytes) -> None:
        self.client.call_unary("/s/Echo", payload, lambda outcome: self._on_outcome(token, outcome))

    def _on_outcome(self, token: int, outcome: Outcome) -> None:
        assert token not in self.outcomes
        self.outcomes[token] = outcome.payload if outcome.ok else (outcome.code, outcome.was_sent)

    def send(self) -> bytes:
        """Passes the client's output to the server, and returns the server's output."""
        self.server.receive(b"".join(self.client.take_output()))
        return b"".join(self.server.take_output())

    def exchange(self, random: Random) -> None:
        for _ in range(30):
            data = self.send()
            while data:
                size = random.choice((1, 7, 200, 30_000, 30_000))
                self.client.receive(data[:size])
                data = data[size:]


def play(seed: int, *, is_pipelined: bool) -> tuple[dict[int, Any], list[bytes]]:
    random = Random(seed)
    pair = Pair(is_pipelined=is_pipelined, max_streams=random.choice((4, 100)))
    stream = pair.client.open_stream("/s/Stream", pair.messages.append, list)
    for token in range(60):
        pair.call(token, random.choice((b"", b"!", b"a", b"b" * 9000, b"b" * 9000, b"c" * 40_000)))
        stream.send(bytes([token]) * random.choice((0, 5000, 5000, 20_000)))
        if token % 10 == 9:
            pair.exchange(Random(token))
    pair.call(60, b"before the end")
    if seed % 2:
        pair.server.http2.go_away()
        pair.client.receive(b"".join(pair.server.take_output()))
    else:
        pair.client.connection_lost()
    pair.call(61, b"after the end")
    return pair.outcomes, pair.messages


@pytest.mark.parametrize("seed", range(6))
def test_outcomes_and_messages_are_those_of_an_ordinary_connection(seed: int):
    outcomes, messages = play(seed, is_pipelined=True)
    assert (len(outcomes), len(messages)) == (62, 60)
    assert (outcomes, messages) == play(seed, is_pipelined=False)


def test_a_usual_response_calls_no_function_of_the_connection():
    pair = Pair(is_pipelined=True)
    pair.call(0, b"teaches the header blocks")
    pair.exchange(Random(0))
    for token in range(1, 51):
        pair.call(token, b"a")
    assert pair.client.call_count == 50
    responses = pair.send()
    with CountedCalls("kvcluster") as calls:
        pair.client.receive(responses)
    assert len(pair.outcomes) == 51 and len(calls.names) < 10


def test_streams_that_receive_frames_in_turns_get_their_own_messages():
    """Equal frames share one object. The third message differs from the others only in its last byte."""
    client = ClientConnection()
    Pipeline(client)
    received: list[bytes] = []
    streams = [client.open_stream("/s/Stream", received.append, list) for _ in range(3)]
    client.receive(frames.settings_frame({}))
    messages = [bytes(2995), bytes(2995), bytes(2994) + b"!"]
    for start in range(0, 3000, 1000):
        for stream, message in zip(streams, messages, strict=True):
            piece = (len(message).to_bytes(5) + message)[start : start + 1000]
            client.receive(frames.frame(frames.DATA, 0, stream.id, piece))
    assert received == messages
