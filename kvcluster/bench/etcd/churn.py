"""Watch churn: each request opens a stream with one watcher, and cancels the stream when the server has confirmed it."""

from __future__ import annotations

from typing import Any

from google.protobuf.message import DecodeError

from kvcluster import pb
from kvcluster.bench.channels.connections import BenchChannel, UnaryConnection
from kvcluster.bench.channels.reconnecting import ReconnectingChannel
from kvcluster.bench.channels.tokens import Done
from kvcluster.bench.etcd.stream import WATCH
from kvcluster.wire import ClientConnection, Outcome, codes


def open_and_cancel_watch(channel: ReconnectingChannel, key: bytes, done: Done) -> None:
    """Watches a key as soon as there is a connection. Calls `done` when the watch is confirmed, or has failed."""
    request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key))
    channel.call_unary(WATCH, request.SerializeToString(), done, _adapt)


def _adapt(channel: BenchChannel) -> UnaryConnection:
    return channel.authenticate(_ShortWatches(channel.channel.connection))


class _ShortWatches:
    """Presents a watch as a unary call, so that an expired token is renewed as for any other call (tokens.py)."""

    def __init__(self, connection: ClientConnection) -> None:
        self._connection = connection

    def call_unary(self, path: str, payload: bytes, done: Done, metadata: Any = None) -> None:
        def on_message(message: bytes) -> None:
            if stream.is_open:  # an event may follow the confirmation in the same read
                stream.cancel()
                done(_judge_confirmation(message))

        def on_end(outcome: Outcome) -> None:
            if outcome.ok:
                outcome = Outcome(codes.UNKNOWN, "the watch stream ended without a confirmation")
            done(outcome)

        try:
            stream = self._connection.open_stream(path, on_message, on_end, metadata)
        except ConnectionError as error:
            done(Outcome(codes.UNAVAILABLE, str(error), was_sent=False))
        else:
            stream.send(payload)


def _judge_confirmation(message: bytes) -> Outcome:
    try:
        response = pb.WatchResponse.FromString(message)
    except DecodeError:
        return Outcome(codes.UNKNOWN, "a message of a watch stream is not a WatchResponse")
    if response.canceled:
        # The reason may be a whole gRPC error: "rpc error: code = … desc = (message)".
        _, _, reason = response.cancel_reason.rpartition(" desc = ")
        return Outcome(codes.UNKNOWN, reason or "the server cancelled the watch")
    if not response.created:
        return Outcome(codes.UNKNOWN, "the first message of a watch stream is no confirmation")
    return Outcome(codes.OK, "")
