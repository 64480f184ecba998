"""A shortcut through a client connection, for a load generator: cheap unary calls, and cheap messages of streams.

The unary calls are those of one method, and have no stream object.
A request is a frame template with a new stream id. Its response is recognized by three frames:

    HEADERS (a known block, 200)  ─▶  DATA (one whole message)  ─▶  HEADERS (a known block, status OK)

At any other frame, the call is *adopted*: it gets its ClientStream, and the connection handles it like every other call. For
an ordinary stream, the shortcut takes only a DATA frame that does not end the stream, and needs no WINDOW_UPDATE. So
errors, resets, GOAWAY, flow control and the state of HPACK have one implementation, in client.py and http2.py.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from kvcluster.wire import frames
from kvcluster.wire.client import ClientConnection, ClientStream, Outcome
from kvcluster.wire.frames import DATA, DEFAULT_FRAME_SIZE, END_HEADERS, END_STREAM, HEADERS

_READ_FRAME_HEADER: Final = struct.Struct(">IBI").unpack_from
"""(length << 8 | type, flags, stream id)"""
_READ_MESSAGE_LENGTH: Final = struct.Struct(">xI").unpack_from
_TRAILER_FLAGS: Final = END_HEADERS | END_STREAM


class Pipeline:
    """Takes over the input of a connection. Its calls have no metadata and no timeout, and cannot be cancelled.

    Args:
        path: The method of `call`. It is not needed for a connection that has only streams.
        on_responses: Called with the tokens and the responses of the calls that one `receive` has completed.
        on_failure: Called with a call's token and its Outcome, if the status is not OK.
    """

    def __init__(
        self,
        connection: ClientConnection,
        path: str = "",
        on_responses: Callable[[list[int], list[bytes]], object] = lambda tokens, responses: None,
        on_failure: Callable[[int, Outcome], object] = lambda token, outcome: None,
    ) -> None:
        self.tokens: dict[int, int] = {}
        """The token of each call in flight that is not adopted, by stream id."""
        self._responses: dict[int, bytes] = {}
        self._connection = connection
        self._path = path
        self._on_responses = on_responses
        self._on_failure = on_failure
        self._block = connection._block(path, None, None)
        self._headers_start = frames.frame_header(HEADERS, END_HEADERS, 0, len(self._block))[:-4]
        # The HEADERS frame, the header of the DATA frame, and gRPC's prefix.
        self._pack = struct.Struct(f">5sI{len(self._block)}sIBIxI").pack
        self._last_piece = b""
        """The newest DATA frame that was not one whole message.

        A server sends a large event to many streams in turns, one frame to each. Their incomplete messages share this object.
        """
        self._buffer = connection.http2._buffer
        connection.http2._buffer = b""
        connection.pipeline = self

    def call(self, tokens: Sequence[int], payloads: Sequence[bytes]) -> None:
        """Starts calls. If they cannot all be sent at once, each in one frame, they become ordinary calls."""
        connection = self._connection
        http2 = connection.http2
        outbox = http2.outbox
        ids = range(connection._next_id, connection._next_id + 2 * len(tokens), 2)
        sizes = [len(payload) for payload in payloads]
        total_bytes = sum(sizes) + 5 * len(sizes)
        if len(self.tokens) + len(http2.streams) + len(ids) > http2.max_peer_streams:
            self.adopt_all()  # the connection must know all open streams, to queue further calls
        elif (
            total_bytes <= min(outbox.window, outbox.capacity)
            and max(sizes) + 5 <= min(outbox.max_frame, outbox.stream_window)
            and outbox.is_writable
            and ids.stop < frames.MAX_STREAM_ID
            and not (connection._waiting or outbox.needs_table_size_update or connection.is_draining or http2.is_closed)
        ):
            connection._next_id = ids.stop
            http2._highest_id = ids[-1]
            outbox.window -= total_bytes
            outbox.capacity -= total_bytes
            self.tokens.update(zip(ids, tokens, strict=True))
            pack, start, block = self._pack, self._headers_start, self._block
            requests = [
                pack(start, stream_id, block, size + 5 << 8 | DATA, END_STREAM, stream_id, size) + payload
                for stream_id, size, payload in zip(ids, sizes, payloads, strict=True)
            ]
            outbox.put(b"".join(requests))
            return
        for token, payload in zip(tokens, payloads, strict=True):
            connection.call_unary(self._path, payload, partial(self._on_outcome, token))

    def receive(self, data: bytes) -> None:
        """Handles the usual frames of this pipeline's calls, and passes all others to the connection, one at a time."""
        http2 = self._connection.http2
        tokens, responses, known_blocks = self.tokens, self._responses, http2._blocks.cache
        streams, half_window = http2.streams, self._connection.limits.stream_window_bytes // 2
        if self._buffer:
            data = self._buffer + data
        done_tokens: list[int] = []
        done_responses: list[bytes] = []
        at, end = 0, len(data)
        while end - at >= 9:
            length_and_kind, flags, stream_id = _READ_FRAME_HEADER(data, at)
            length = length_and_kind >> 8
            start = at + 9
            stop = start + length
            if stop > end and length <= DEFAULT_FRAME_SIZE:
                break
            kind = length_and_kind & 0xFF
            at = stop
            if length > DEFAULT_FRAME_SIZE or not http2._is_between_blocks:
                pass  # the connection reports the error, or continues its header block
            elif kind == DATA and not flags and length >= 5:
                stream = streams.get(stream_id)
                is_whole_message = (
                    _READ_MESSAGE_LENGTH(data, start)[0] == length - 5 and not data[start]
                )  # uncompressed
                if stream is None:
                    if is_whole_message and stream_id in tokens and stream_id not in responses:
                        http2._receive_window -= length
                        responses[stream_id] = data[start + 5 : stop]
                        continue
                elif stream._on_message and stream.receive_window - length >= half_window:
                    http2._receive_window -= length
                    stream.receive_window -= length
                    if is_whole_message and stream.partial is None:
                        stream._on_message(data[start + 5 : stop])
                    else:
                        if length != len(self._last_piece) or not data.startswith(self._last_piece, start):
                            self._last_piece = data[start:stop]
                        self._connection.on_data(stream, self._last_piece, False)
                    continue
            elif kind == HEADERS and stream_id in tokens and (headers := known_blocks.get(data[start:stop])):
                if flags == END_HEADERS and headers.http_status == b"200":
                    continue
                if flags == _TRAILER_FLAGS and headers.grpc_status == 0 and stream_id in responses:
                    done_tokens.append(tokens.pop(stream_id))
                    done_responses.append(responses.pop(stream_id))
                    continue
            if kind == frames.GOAWAY:
                self.adopt_all()
            elif stream_id & frames.MAX_STREAM_ID in tokens:
                self._adopt(stream_id & frames.MAX_STREAM_ID)
            http2.receive(data[start - 9 : stop])
            if http2.is_closed:
                break
        self._buffer = data[at:]
        if http2._receive_window < self._connection.limits.connection_window_bytes // 2:
            http2._replenish_connection_window()
        if done_tokens:
            http2._overhead_frames = max(http2._overhead_frames - len(done_tokens), 0)  # as in Http2._end_local
            self._on_responses(done_tokens, done_responses)

    def adopt_all(self) -> None:
        """Turns all calls in flight into ordinary calls."""
        for stream_id in list(self.tokens):
            self._adopt(stream_id)

    def _adopt(self, stream_id: int) -> None:
        http2 = self._connection.http2
        stream = ClientStream(
            self._connection, self._block, None, partial(self._on_outcome, self.tokens.pop(stream_id))
        )
        stream.id = stream_id
        stream.receive_window = http2.initial_receive_window
        stream.local_ended = True
        stream._payload = self._responses.pop(stream_id, None)
        http2.streams[stream_id] = stream

    def _on_outcome(self, token: int, outcome: Outcome) -> None:
        if outcome.ok:
            self._on_responses([token], [outcome.payload])
        else:
            self._on_failure(token, outcome)
