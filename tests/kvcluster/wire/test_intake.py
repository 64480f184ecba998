"""The limits on unfinished requests make healthy clients wait, and fail only requests that have stalled."""

from __future__ import annotations

import gzip
import random

import pytest

from kvcluster.wire import (
    PREFACE,
    SMALL_BYTES,
    ClientConnection,
    Outcome,
    ServerConnection,
    ServerIntake,
    WireLimits,
    codes,
    frames,
)
from kvcluster.wire.http2 import HEADER_BLOCK_CHECKS
from kvcluster.wire.intake import SILENT_CHECKS, SLOW_CHECKS
from kvcluster.wire.unfinished import CALL_BYTES, CONNECTION_HEADER_FACTOR
from tests.helpers.call_counter import CountedCalls
from tests.helpers.repetitions import integration_after

from .conftest import NewClient, Toy, headers_frame, message, parse_frames

REQUEST_BYTES = 150_000
WINDOW_BYTES = 70_000
CONNECTION_BYTES = 2 * REQUEST_BYTES + 100
SERVER_BYTES = 3 * CONNECTION_BYTES
LIMITS = WireLimits(connection_window_bytes=WINDOW_BYTES, max_unfinished_bytes=CONNECTION_BYTES)


class Link:
    """Our client, which sends its requests interleaved, and its connection of a server."""

    def __init__(self, toy: Toy, intake: ServerIntake) -> None:
        self.client = ClientConnection()
        self.server = ServerConnection(toy.methods, limits=LIMITS, server_intake=intake)
        self.outcomes: list[Outcome] = []
        self.sent = bytearray()

    def call(self, size_bytes: int) -> None:
        self.client.call_unary("/toy/Echo", bytes(size_bytes), self.outcomes.append)

    def chat(self, *sizes: int) -> None:
        stream = self.client.open_stream("/toy/Chat", lambda payload: None, self.outcomes.append)
        for size_bytes in sizes:
            stream.send(bytes(size_bytes))
        stream.half_close()

    def stall(self) -> None:
        """Starts a request, and sends all but its last byte."""
        stream = self.client.open_stream("/toy/Echo", lambda payload: None, self.outcomes.append)
        data = REQUEST_BYTES.to_bytes(5, "big") + bytes(REQUEST_BYTES - 1)
        self.client.http2.outbox.enqueue(stream, [data], len(data))
        self.client.http2.outbox.pump_stream(stream)

    def step(self, max_bytes: int = 2**30) -> bool:
        """Delivers up to `max_bytes` to the server, and all of its output to the client. Returns whether there was any."""
        self.sent += b"".join(self.client.take_output())
        data = bytes(self.sent[:max_bytes])
        del self.sent[:max_bytes]
        self.server.receive(data)
        output = b"".join(self.server.take_output())
        self.client.receive(output)
        assert not self.server.is_closed and not self.client.http2.is_closed
        return bool(data or output)

    @property
    def codes(self) -> list[int]:
        return [outcome.code for outcome in self.outcomes]


def exchange(links: list[Link]) -> None:
    while sum(link.step() for link in links):
        pass


def pass_time(intake: ServerIntake, links: list[Link], checks: int) -> None:
    for _ in range(checks):
        intake.check()
        for link in links:
            link.server.check_unfinished()
        exchange(links)


def assert_empty(intake: ServerIntake) -> None:
    assert (intake.size_bytes, intake.header_bytes, intake.granted_bytes) == (0, 0, 0)


@pytest.fixture
def intake() -> ServerIntake:
    return ServerIntake(SERVER_BYTES)


def test_interleaved_requests_of_a_connection_stay_within_its_limit(toy: Toy):
    intake = ServerIntake()
    link = Link(toy, intake)
    for _ in range(40):
        link.call(REQUEST_BYTES)
    while link.step():
        assert intake.size_bytes <= 2 * (CONNECTION_BYTES + WINDOW_BYTES)
    assert link.codes == [codes.OK] * 40
    assert link.server.http2.is_throttled
    pass_time(intake, [link], 1)
    assert not link.server.http2.is_throttled
    assert_empty(intake)


@pytest.mark.parametrize("seed", integration_after(1, range(8)))
def test_healthy_clients_only_wait(toy: Toy, intake: ServerIntake, seed: int):
    dice = random.Random(seed)
    sizes = (0, 100, 1019, 1020, 5000, SMALL_BYTES, REQUEST_BYTES, 2 * SERVER_BYTES if seed == 0 else REQUEST_BYTES)
    links = [Link(toy, intake) for _ in range(6)]
    started = 0
    for _ in range(600):
        link = dice.choice(links)
        action = dice.random()
        if action < 0.15:
            link.call(dice.choice(sizes))
            started += 1
        elif action < 0.2:
            link.chat(*dice.choices(sizes, k=3))
            started += 1
        elif action < 0.3:
            link.server.check_unfinished()
        else:
            link.step(dice.choice((7, 1000, 20_000, 100_000)))
        if seed:
            assert intake.size_bytes <= 2 * SERVER_BYTES + len(links) * (WINDOW_BYTES + 2 * SMALL_BYTES)
    exchange(links)
    assert [code for link in links for code in link.codes] == [codes.OK] * started
    assert_empty(intake)


def test_stalled_requests_of_a_few_connections_delay_no_other_client(toy: Toy, intake: ServerIntake):
    *stalling, healthy = links = [Link(toy, intake) for _ in range(4)]
    for link in stalling:
        for _ in range(20):
            link.stall()
    exchange(links)
    assert intake.is_full
    for _ in range(10):
        healthy.call(REQUEST_BYTES)
    exchange(links)
    assert healthy.codes == [codes.OK] * 10


def test_stalled_requests_of_many_connections_are_dropped_for_a_large_request(toy: Toy, intake: ServerIntake):
    links = []
    for _ in range(40):
        links.append(Link(toy, intake))
        for _ in range(3):
            links[-1].stall()
        exchange(links[-1:])
    assert intake.size_bytes <= 2 * SERVER_BYTES + len(links) * 2 * SMALL_BYTES
    healthy = Link(toy, intake)
    links.append(healthy)
    healthy.call(REQUEST_BYTES)
    healthy.call(10)
    healthy.call(SMALL_BYTES - 5)
    exchange(links)
    assert healthy.codes == [codes.OK] * 2
    pass_time(intake, links, SLOW_CHECKS + 1)
    assert healthy.codes == [codes.OK] * 3
    assert {code for link in links[:-1] for code in link.codes} == {codes.RESOURCE_EXHAUSTED}
    for link in links:
        link.server.connection_lost()
    assert_empty(intake)


def test_stalled_requests_do_not_block_their_own_connection_for_ever(toy: Toy, intake: ServerIntake):
    link = Link(toy, intake)
    for _ in range(3):
        link.stall()
    exchange([link])
    link.call(REQUEST_BYTES)
    link.call(10)
    pass_time(intake, [link], SILENT_CHECKS)
    assert link.codes == [codes.OK]
    pass_time(intake, [link], 1)
    assert link.codes == [codes.OK, codes.RESOURCE_EXHAUSTED, codes.RESOURCE_EXHAUSTED, codes.OK]


def test_client_that_ignores_the_small_windows_gets_no_more_room(new_client: NewClient):
    client = new_client(connection_window_bytes=100_000, max_unfinished_bytes=20_000).start()
    start = REQUEST_BYTES.to_bytes(5, "big") + bytes(10_000)
    for stream_id in range(1, 40, 2):
        client.send(headers_frame(stream_id), frames.frame(frames.DATA, 0, stream_id, start))
    assert client.error_code == frames.FLOW_CONTROL_ERROR


def test_compressed_request_counts_with_the_size_that_was_sent(toy: Toy, intake: ServerIntake):
    server = ServerConnection(toy.methods, server_intake=intake)
    compressed = gzip.compress(bytes(REQUEST_BYTES))
    data = b"\x01" + len(compressed).to_bytes(4, "big") + compressed
    server.receive(PREFACE + frames.settings_frame({}) + headers_frame(1, "/toy/Echo", (b"grpc-encoding", b"gzip")))
    server.receive(frames.frame(frames.DATA, 0, 1, data))
    assert intake.size_bytes == len(data)
    server.receive(frames.frame(frames.DATA, frames.END_STREAM, 1))
    assert toy.seen == [("echo", REQUEST_BYTES)]
    assert_empty(intake)


def test_calls_that_send_only_their_headers_are_limited(toy: Toy, intake: ServerIntake):
    limits = WireLimits(max_unfinished_bytes=50_000)
    server = ServerConnection(toy.methods, limits=limits, server_intake=intake)
    server.receive(PREFACE + frames.settings_frame({}))
    server.receive(b"".join(headers_frame(stream_id) for stream_id in range(1, 2000, 2)))
    assert server.call_count == CONNECTION_HEADER_FACTOR * 50_000 // CALL_BYTES
    assert any(frame.kind == frames.RST_STREAM for frame in parse_frames(b"".join(server.take_output())))
    server.receive(headers_frame(2001) + message(2001, b"whole"))
    assert toy.seen == [("echo", 5)]
    server.connection_lost()
    assert_empty(intake)


def test_whole_requests_and_messages_are_not_counted(new_client: NewClient):
    client = new_client().start()
    client.send(headers_frame(1, "/toy/Chat"))
    with CountedCalls("kvcluster.wire.unfinished") as calls:
        client.send(message(1, b"chat", flags=0), headers_frame(3), message(3, b"unary"))
        client.send(headers_frame(5), headers_frame(7), message(5), message(7))
    assert calls.names == []


def test_header_block_that_stays_incomplete_closes_its_connection(new_client: NewClient):
    client = new_client().start()
    client.send(frames.frame(frames.HEADERS, 0, 1, b"\x83"))
    for _ in range(HEADER_BLOCK_CHECKS):
        client.server.check_unfinished()
    assert client.error_code is None
    client.server.check_unfinished()
    assert client.error_code == frames.ENHANCE_YOUR_CALM
