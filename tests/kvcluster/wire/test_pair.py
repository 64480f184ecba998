"""Client and server connected in memory: calls from beginning to end, flow control, limits, and lost connections."""

from __future__ import annotations

import random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcluster.wire import (
    HIGH_WATER_BYTES,
    LOW_WATER_BYTES,
    UNARY,
    ClientConnection,
    Outcome,
    RpcMethod,
    ServerConnection,
    WireLimits,
    codes,
)
from kvcluster.wire.frames import INITIAL_WINDOW_SIZE, settings_frame

from .conftest import Toy


class Pair:
    """A client and a server. `run` passes on what they send, until both are silent.

    cut_bytes: what they send is split into random pieces of at most this size; 0: it is not split. received_bytes: by the client.
    """

    def __init__(self, methods: Any, client: WireLimits = WireLimits(), server: WireLimits = WireLimits()) -> None:
        self.client = ClientConnection(limits=client)
        self.server = ServerConnection(methods, limits=server)
        self.random = random.Random(7)
        self.cut_bytes = 0
        self.received_bytes = 0

    def run(self) -> Pair:
        size = 1
        while size:
            received_bytes = self._pass_on(self.server, self.client)
            self.received_bytes += received_bytes
            size = received_bytes + self._pass_on(self.client, self.server)
        return self

    def _pass_on(self, source: Any, target: Any) -> int:
        """Returns the number of bytes."""
        data = b"".join(source.take_output())
        at = 0
        while at < len(data):
            size = self.random.randint(1, self.cut_bytes) if self.cut_bytes else len(data)
            target.receive(data[at : at + size])
            at += size
        return len(data)


class Caller:
    """Collects the messages and the outcome of a call."""

    def __init__(self) -> None:
        self.messages: list[bytes] = []
        self.outcomes: list[Outcome] = []

    def on_message(self, payload: bytes) -> None:
        self.messages.append(payload)

    def on_end(self, outcome: Outcome) -> None:
        self.outcomes.append(outcome)

    @property
    def outcome(self) -> Outcome:
        (outcome,) = self.outcomes
        return outcome


def windows(stream: int, connection: int) -> WireLimits:
    return WireLimits(stream_window_bytes=stream, connection_window_bytes=connection)


def test_unary_call_gets_its_response(toy: Toy):
    pair, caller = Pair(toy.methods), Caller()
    pair.client.call_unary("/toy/Echo", b"hello", caller.on_end)
    pair.run()
    assert caller.outcome == Outcome(codes.OK, "", b"hello")
    assert caller.outcome.ok
    assert pair.client.call_count == pair.server.call_count == 0


def test_empty_messages_are_sent(toy: Toy):
    pair, caller = Pair(toy.methods), Caller()
    pair.client.call_unary("/toy/Echo", b"", caller.on_end)
    pair.run()
    assert caller.outcome == Outcome(codes.OK, "")


def test_errors_have_code_and_message(toy: Toy):
    pair, caller = Pair(toy.methods), Caller()
    pair.client.call_unary("/toy/Fail", b"\x09" + "nicht möglich 🙁".encode(), caller.on_end)
    pair.run()
    assert (caller.outcome.code, caller.outcome.details) == (codes.FAILED_PRECONDITION, "nicht möglich 🙁")


def test_very_long_error_message_is_truncated(toy: Toy):
    pair, caller = Pair({b"/x/Y": RpcMethod(UNARY, lambda call, payload: call.fail(13, "ü" * 100_000))}), Caller()
    pair.client.call_unary("/x/Y", b"", caller.on_end)
    pair.run()
    assert caller.outcome.details == "ü" * (len(caller.outcome.details))
    assert 1000 < len(caller.outcome.details) < 10_000


def test_metadata_and_timeout_reach_the_service(toy: Toy):
    pair = Pair(toy.methods)
    sent = {"token": "abc", "trace-bin": b"\x00\xff"}
    pair.client.call_unary("/toy/Never", b"", Caller().on_end, sent, timeout_s=1.5)
    pair.client.call_unary("/toy/Never", b"", Caller().on_end, sent)
    pair.run()
    assert [metadata for _, metadata in toy.seen] == [sent, sent]
    assert [call.timeout_s for call in toy.calls] == [1.5, None]
    assert toy.calls[0].peer == ""


def test_invalid_metadata_raises_before_anything_is_sent(toy: Toy):
    pair = Pair(toy.methods).run()
    with pytest.raises(ValueError, match="printable ASCII"):
        pair.client.call_unary("/toy/Echo", b"", Caller().on_end, {"a": "b\nc"})
    assert pair.client.take_output() == []


def echo(call: Any, payload: bytes) -> None:
    call.respond(payload)


@given(
    sizes=st.lists(st.integers(0, 30_000), min_size=1, max_size=6),
    stream=st.integers(200, 3000),
    connection=st.integers(65_535, 80_000),
    cut=st.integers(0, 5000),
)
def test_concurrent_calls_succeed_with_windows_of_any_size(sizes: list[int], stream: int, connection: int, cut: int):
    """The bytes are split at random positions."""
    limits = windows(stream, connection)
    pair = Pair({b"/x/Echo": RpcMethod(UNARY, echo)}, limits, limits)
    pair.cut_bytes = cut
    callers = [Caller() for _ in sizes]
    for number, (size, caller) in enumerate(zip(sizes, callers, strict=True)):
        pair.client.call_unary("/x/Echo", bytes([number]) * size, caller.on_end)
    pair.run()
    for number, (size, caller) in enumerate(zip(sizes, callers, strict=True)):
        assert caller.outcome == Outcome(codes.OK, "", bytes([number]) * size)
    assert pair.server.http2.outbox.queued_bytes == pair.client.http2.outbox.queued_bytes == 0


def test_large_messages_pass_through_small_windows(toy: Toy):
    pair = Pair(toy.methods, windows(1000, 65_535), windows(500, 65_535))
    pair.cut_bytes = 4000
    unary, chat = Caller(), Caller()
    pair.client.call_unary("/toy/Echo", bytes(300_000), unary.on_end)
    stream = pair.client.open_stream("/toy/Chat", chat.on_message, chat.on_end)
    for number in range(20):
        stream.send(bytes([number]), bytes(10_000))
    stream.half_close()
    pair.run()
    assert unary.outcome.payload == bytes(300_000)
    assert [(message[0], len(message)) for message in chat.messages] == [(number, 10_001) for number in range(20)]
    assert chat.outcome == Outcome(codes.OK, "")


def test_server_sends_no_more_than_the_clients_window(toy: Toy):
    """The rest follows when the client enlarges the window."""
    pair, caller = Pair(toy.methods, windows(4096, 65_535)), Caller()
    stream = pair.client.open_stream("/toy/Chat", caller.on_message, caller.on_end)
    pair.run()
    stream.hold()
    before = pair.received_bytes
    stream.send(bytes(100_000))
    pair.run()
    assert 4096 <= pair.received_bytes - before < 4096 + 1000
    assert toy.calls[0].buffered_bytes == 100_005 - 4096
    assert caller.messages == []
    stream.release()
    pair.run()
    assert caller.messages == [bytes(100_000)]
    assert toy.calls[0].buffered_bytes == 0


def test_settings_change_the_windows_of_open_streams(toy: Toy):
    """RFC 9113 §6.9.2: a window can become negative. Then nothing is sent until it is positive again."""
    pair, caller = Pair(toy.methods), Caller()
    pair.client.open_stream("/toy/Chat", caller.on_message, caller.on_end)
    pair.run()
    call = toy.calls[0]
    call.send(bytes(50_000))
    window = call.send_window
    pair.server.receive(settings_frame({INITIAL_WINDOW_SIZE: 100}))
    assert call.send_window == window - (WireLimits().stream_window_bytes - 100) < 0
    call.send(bytes(10))
    pair.run()
    assert call.buffered_bytes == 15
    pair.server.receive(settings_frame({INITIAL_WINDOW_SIZE: 100_000}))
    pair.run()
    assert [len(message) for message in caller.messages] == [50_000, 10]


def test_streams_share_the_window_of_the_connection(toy: Toy):
    """No stream waits until another one has finished."""
    pair, caller = Pair(toy.methods, windows(10_000_000, 65_535)), Caller()
    for _ in range(3):
        pair.client.open_stream("/toy/Chat", caller.on_message, caller.on_end)
    pair.run()
    for call in toy.calls:
        call.send(bytes(1_000_000))
    progress = []
    for _ in range(6):
        pair.client.receive(b"".join(pair.server.take_output()))
        pair.server.receive(b"".join(pair.client.take_output()))
        progress.append([call.buffered_bytes for call in toy.calls])
    sent = [before - now for before, now in zip(progress[0], progress[-1], strict=True)]
    assert min(sent) > 50_000
    assert max(sent) - min(sent) <= 5 * 16_384
    pair.run()
    assert [len(message) for message in caller.messages] == [1_000_000] * 3


def test_service_is_notified_when_a_full_stream_has_drained(toy: Toy):
    pair, caller = Pair(toy.methods, windows(50_000, 65_535)), Caller()
    stream = pair.client.open_stream("/toy/Chat", caller.on_message, caller.on_end)
    pair.run()
    stream.hold()
    call = toy.calls[0]
    while call.buffered_bytes <= HIGH_WATER_BYTES:
        call.send(bytes(20_000))
        pair.run()
    assert "drained" not in toy.seen
    stream.release()
    pair.run()
    assert toy.seen.count("drained") == 1
    assert call.buffered_bytes < LOW_WATER_BYTES


def test_messages_stay_queued_while_the_socket_is_not_writable(toy: Toy):
    pair, caller = Pair(toy.methods), Caller()
    pair.client.open_stream("/toy/Chat", caller.on_message, caller.on_end)
    pair.run()
    pair.server.http2.set_writable(False)
    call = toy.calls[0]
    call.send(b"first")
    call.send(b"second")
    call.finish()
    assert call.buffered_bytes == 21
    assert sum(map(len, pair.server.take_output())) < 100
    pair.server.http2.set_writable(True)
    pair.run()
    assert caller.messages == [b"first", b"second"]
    assert caller.outcome.ok


def test_outcome_is_sent_after_the_queued_messages(toy: Toy):
    pair, caller = Pair(toy.methods, windows(1000, 65_535)), Caller()
    stream = pair.client.open_stream("/toy/Chat", caller.on_message, caller.on_end)
    pair.run()
    stream.hold()
    toy.calls[0].send(bytes(5000))
    toy.calls[0].finish(codes.UNAVAILABLE, "etcdserver: no leader")
    pair.run()
    assert caller.outcomes == []
    stream.release()
    pair.run()
    assert [len(message) for message in caller.messages] == [5000]
    assert (caller.outcome.code, caller.outcome.details) == (codes.UNAVAILABLE, "etcdserver: no leader")
    assert pair.client.call_count == pair.server.call_count == 0


def test_cancelled_stream_frees_its_queued_messages(toy: Toy):
    pair, caller = Pair(toy.methods, windows(1000, 65_535)), Caller()
    stream = pair.client.open_stream("/toy/Chat", caller.on_message, caller.on_end)
    pair.run()
    toy.calls[0].send(bytes(100_000))
    pair.client.take_output()
    stream.cancel()
    stream.cancel()
    pair.run()
    assert toy.seen[-1] == "cancelled"
    assert pair.server.http2.outbox.queued_bytes == 0
    assert caller.outcomes == []
    stream.send(b"x")
    stream.half_close()
    assert pair.client.take_output() == []


def test_calls_over_the_servers_limit_wait_in_the_client(toy: Toy):
    pair = Pair(toy.methods, server=WireLimits(max_concurrent_streams=2)).run()
    callers = [Caller() for _ in range(5)]
    streams = [pair.client.open_stream("/toy/Chat", caller.on_message, caller.on_end) for caller in callers[:3]]
    unary = pair.client.call_unary("/toy/Echo", b"unary", callers[3].on_end)
    never_sent = pair.client.call_unary("/toy/Echo", b"cancelled", callers[4].on_end)
    streams[2].send(b"early")
    streams[2].half_close()
    pair.run()
    assert len(toy.calls) == 2
    assert (pair.client.call_count, callers[2].messages) == (5, [])
    assert unary is not None
    assert never_sent is not None
    never_sent.cancel()
    streams[0].cancel()
    pair.run()
    assert callers[2].messages == [b"early"]
    assert callers[3].outcome.payload == b"unary"
    assert ("echo", len(b"cancelled")) not in toy.seen
    assert pair.client.call_count == 1
    assert pair.client.http2.outbox.queued_bytes == 0


def test_waiting_stream_can_be_half_closed_without_messages(toy: Toy):
    pair = Pair(toy.methods, server=WireLimits(max_concurrent_streams=1)).run()
    first, second = Caller(), Caller()
    held = pair.client.open_stream("/toy/Chat", first.on_message, first.on_end)
    pair.client.open_stream("/toy/Chat", second.on_message, second.on_end).half_close()
    pair.run()
    held.half_close()
    pair.run()
    assert first.outcome.ok
    assert second.outcome.ok


def test_after_goaway_open_calls_finish_and_new_ones_count_as_not_sent(toy: Toy):
    pair, old, new = Pair(toy.methods), Caller(), Caller()
    pair.client.call_unary("/toy/Never", b"", old.on_end)
    pair.run()
    pair.server.start_draining()
    pair.client.call_unary("/toy/Echo", b"", new.on_end)  # crosses the GOAWAY
    pair.run()
    assert (new.outcome.code, new.outcome.was_sent) == (codes.UNAVAILABLE, False)
    assert pair.client.is_draining
    late = Caller()
    assert pair.client.call_unary("/toy/Echo", b"", late.on_end) is None
    assert (late.outcome.code, late.outcome.was_sent) == (codes.UNAVAILABLE, False)
    with pytest.raises(ConnectionError):
        pair.client.open_stream("/toy/Chat", late.on_message, late.on_end)
    toy.calls[0].respond(b"at last")
    pair.run()
    assert old.outcome.payload == b"at last"


def test_lost_connection_ends_every_call_once(toy: Toy):
    pair = Pair(toy.methods, server=WireLimits(max_concurrent_streams=1)).run()
    begun, waiting = Caller(), Caller()
    pair.client.call_unary("/toy/Never", b"", begun.on_end)
    pair.client.call_unary("/toy/Never", b"", waiting.on_end)
    pair.run()
    pair.client.connection_lost()
    pair.client.connection_lost()
    assert (begun.outcome.code, begun.outcome.was_sent) == (codes.UNAVAILABLE, True)
    assert (waiting.outcome.code, waiting.outcome.was_sent) == (codes.UNAVAILABLE, False)


def test_server_stream_and_stream_of_an_unknown_method(toy: Toy):
    pair, count, unknown = Pair(toy.methods), Caller(), Caller()
    stream = pair.client.open_stream("/toy/Count", count.on_message, count.on_end)
    stream.send(b"abc")
    stream.half_close()
    pair.client.open_stream("/toy/Unknown", unknown.on_message, unknown.on_end)
    pair.run()
    assert (count.messages, count.outcome.ok) == ([b"a", b"b", b"c"], True)
    assert (unknown.outcome.code, unknown.outcome.details) == (
        codes.UNIMPLEMENTED,
        "unknown method Unknown for service toy",
    )
    assert pair.client.call_count == pair.server.call_count == 0


def test_connection_with_the_last_stream_id_takes_no_new_calls(toy: Toy):
    pair, caller = Pair(toy.methods).run(), Caller()
    pair.client._next_id = 2**31 - 1
    pair.client.call_unary("/toy/Echo", b"last", caller.on_end)
    pair.run()
    assert caller.outcome.payload == b"last"
    assert pair.client.is_draining
