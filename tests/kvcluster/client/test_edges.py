"""Endpoint parsing, error mapping by code and message, retryable errors, and backpressure on snapshots."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from kvcluster import errors, pb
from kvcluster.client import Channel, Endpoint, parse_endpoints, prefix_end
from kvcluster.client.errors import (
    ClientClosedError,
    RpcError,
    UnavailableError,
    error_from_cancel_reason,
    error_of,
    is_retryable,
)
from kvcluster.client.remote import receive_snapshot
from kvcluster.wire import SERVER_STREAM, ClientConnection, RpcMethod, ServerConnection, ServiceCall


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("http://127.0.0.1:2379", [Endpoint("127.0.0.1", 2379)]),
        ("localhost:22379", [Endpoint("localhost", 22379)]),
        ("store", [Endpoint("store", 2379)]),
        ("http://[::1]:2379/", [Endpoint("::1", 2379)]),
        ("http://a:1, b:2,,a:1", [Endpoint("a", 1), Endpoint("b", 2)]),
        ("unix:///run/etcd.sock", [Endpoint("", 0, path="/run/etcd.sock")]),
        (["http://a:1", "b:2,c:3"], [Endpoint("a", 1), Endpoint("b", 2), Endpoint("c", 3)]),
    ],
)
def test_parse_endpoints(text: str | list[str], expected: list[Endpoint]):
    assert parse_endpoints(text) == expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("ftp://a:1", "expected http://host:port, https://host:port or unix:///path"),
        ("unix://", "expected http://host:port, https://host:port or unix:///path"),
        ("http://a:port", "endpoint http://a:port: "),
        ("http://a:0", "expected http://host:port"),
        ("http://a:70000", "endpoint http://a:70000: "),
        ("http://a:1/v3", "expected http://host:port"),
        ("http://user@a:1", "expected http://host:port"),
        (" , ", "no endpoint given"),
        ([], "no endpoint given"),
    ],
)
def test_invalid_endpoints_are_rejected(text: str | list[str], message: str):
    with pytest.raises(errors.ConfigError, match=message):
        parse_endpoints(text)


def test_endpoint_as_string():
    assert str(Endpoint("::1", 2379)) == "http://[::1]:2379"
    assert Endpoint("a", 1).authority == "a:1"
    assert str(Endpoint("", 0, path="/run/etcd.sock")) == "unix:///run/etcd.sock"


def test_error_class_is_found_by_the_message():
    error = error_of(11, "etcdserver: mvcc: required revision has been compacted")
    assert type(error) is errors.CompactedError
    timeout = error_of(14, "etcdserver: request timed out, possibly due to previous leader failure")
    assert type(timeout) is errors.RequestTimeoutError and "previous leader" in str(timeout)


def test_error_with_an_unknown_message_is_classified_by_its_code():
    assert type(error_of(12, "unknown service x")) is errors.UnimplementedError
    assert type(error_of(4, "Deadline Exceeded")) is errors.CallTimeoutError
    assert type(error_of(14, "the server is shutting down")) is UnavailableError
    rejected = error_of(9, "etcdserver: not capable")
    assert type(rejected) is RpcError and rejected.code == 9 and str(rejected) == "etcdserver: not capable"
    assert type(error_of(8, "grpc: received message larger than max (9 vs. 2)")) is errors.RequestTooLargeError


def test_every_error_class_with_a_message_is_found_by_it():
    for cls in vars(errors).values():
        if isinstance(cls, type) and issubclass(cls, errors.EtcdError) and cls.message:
            assert type(error_of(2, cls.message)) is cls


def test_error_of_a_cancelled_watch():
    compacted = error_from_cancel_reason("", 7)
    assert isinstance(compacted, errors.CompactedError) and compacted.compact_revision == 7
    assert (
        type(error_from_cancel_reason("etcdserver: mvcc: required revision has been compacted", 0))
        is errors.CompactedError
    )
    assert type(error_from_cancel_reason("mvcc: watcher range is empty", 0)) is errors.WatchRangeEmptyError
    unknown = error_from_cancel_reason("because", 0)
    assert type(unknown) is errors.WatchCanceledError and str(unknown) == "because"


@pytest.mark.parametrize(
    ("error", "read", "write"),
    [
        (errors.ConnectionLostError(maybe_sent=False), True, True),
        (errors.ConnectionLostError(maybe_sent=True), True, False),
        (errors.LeaderChangedError(), True, False),
        (errors.RequestTimeoutError(), True, False),
        (UnavailableError("x", code=14), True, False),
        (errors.NoLeaderError(), True, True),
        (errors.ProposalDroppedError(), True, True),
        (errors.TooManyRequestsError(), False, False),
        (errors.CallTimeoutError(may_be_applied=False), False, False),
        (errors.CompactedError(), False, False),
        (RpcError("x", code=13), False, False),
        (ClientClosedError(), False, False),
    ],
)
def test_is_retryable(error: Exception, read: bool, write: bool):
    assert (is_retryable(error, is_read=True), is_retryable(error, is_read=False)) == (read, write)


def test_prefix_end():
    assert prefix_end(b"a") == b"b"
    assert prefix_end(b"a\xff") == b"b"
    assert prefix_end(b"\xff\xff") == b"\x00"
    assert prefix_end(b"") == b"\x00"


async def test_snapshot_is_received_only_as_fast_as_it_is_read():
    """Backpressure bounds the client's memory, however large the store is."""
    piece = pb.SnapshotResponse(blob=bytes(32 * 1024)).SerializeToString()
    received_bytes = 0

    def serve(call: ServiceCall) -> Any:
        def send(payload: bytes) -> None:
            for _ in range(500):
                call.send(piece)
            call.finish()

        return SimpleNamespace(on_message=send, on_half_close=lambda: None, on_drain=lambda: None)

    def pass_on() -> None:
        nonlocal received_bytes
        while (up := b"".join(client.take_output())) + (down := b"".join(server.take_output())):
            server.receive(up)
            client.receive(down)
            received_bytes += len(down)

    server = ServerConnection({b"/etcdserverpb.Maintenance/Snapshot": RpcMethod(SERVER_STREAM, serve)})
    client = ClientConnection(on_output=lambda: asyncio.get_running_loop().call_soon(pass_on))
    pass_on()
    channel = Channel(Endpoint("a", 1))
    channel.connection = client
    pieces = receive_snapshot(channel)
    await anext(pieces)
    assert received_bytes < 5 * 1024 * 1024
    assert len([piece async for piece in pieces]) == 499


async def test_only_the_first_request_on_an_idle_connection_is_written_immediately():
    transport = mock.Mock(is_closing=lambda: False)
    channel = Channel(Endpoint("store", 2379))
    channel.connection_made(transport)
    transport.write.reset_mock()
    calls = [asyncio.create_task(channel.call("/s/Echo", b"%d" % number), eager_start=True) for number in range(5)]
    assert transport.write.call_count == 1
    await asyncio.sleep(0)
    assert transport.write.call_count == 2
    channel.connection_lost(None)
    await asyncio.gather(channel.handshake_done, *calls, return_exceptions=True)
