"""The limits of a connection, and what happens when each one is reached.

Upstream: grpc-go's server options (MaxRecvMsgSize, MaxConcurrentStreams, InitialWindowSize, MaxHeaderListSize).
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class WireLimits:
    """The limits of one gRPC connection.

    Attributes:
        max_message_bytes: The size of the largest gRPC message (etcd: 1.5 MiB + 512 KiB). A larger one fails its call
            with RESOURCE_EXHAUSTED. It applies both before and after decompression.
        connection_window_bytes: The receive window of the connection: what the peer may send before a WINDOW_UPDATE.
        stream_window_bytes: The receive window of each stream.
        max_concurrent_streams: The number of open streams. Further streams are rejected, and the client may retry them.
        max_queued_bytes: The total size of the responses that flow control blocks. Above it, large reads wait
            (backlog.py), and a stream with many unread responses gets no window for further requests.
        max_unfinished_bytes: The total size of the requests that a server is still receiving. Above it, further requests
            wait until earlier ones are complete (intake.py). It also limits the complete requests that are deferred.
        max_bulk_streams: The number of bulk streams, such as RangeStream, that run at a time. Further ones wait.
        max_header_list_bytes: The size of the largest header block. A larger one closes the connection.
        max_overhead_frames: The number of frames that cost work but transfer no data: SETTINGS, PRIORITY, a frame of
            unknown type, empty DATA or CONTINUATION, a PING without DATA since the previous PING, the cancellation of a
            pending call, a stream error. Completed calls and time (Http2.decay_overhead) lower the count. Above the
            limit, the connection is closed with ENHANCE_YOUR_CALM, as in other servers since CVE-2023-44487 ("rapid
            reset").
        max_frames_per_receive: The number of frames and streamed messages that one call of `receive` handles. If there are
            more, it sets Http2.has_more, and the next call handles the rest, even if it gets no new bytes.
        max_unsent_frames: The number of frames that may wait for a peer that sends without reading. More close the
            connection.
    """

    max_message_bytes: int = 2 * 1024 * 1024
    # A peer sends at most one window for each round trip: 100 MiB/s on a stream at 10 ms. Larger windows let it send more
    # that we must buffer.
    connection_window_bytes: int = 16 * 1024 * 1024
    stream_window_bytes: int = 1024 * 1024
    # Like etcd's default (2**32 - 1), no limit in practice: a client may have a stream for each watch.
    max_concurrent_streams: int = 1_000_000
    # 32 responses of the largest request size.
    max_queued_bytes: int = 64 * 1024 * 1024
    # Eight requests of the largest size, so that large writes still share a round of Raft.
    max_unfinished_bytes: int = 16 * 1024 * 1024
    # Each holds up to 1 MiB while it is not read, so together they cost as much as the unary responses.
    max_bulk_streams: int = 128
    # Far above real headers, whose largest part is a token.
    max_header_list_bytes: int = 64 * 1024
    # It allows a client to cancel a thousand calls at once.
    max_overhead_frames: int = 1000
    max_frames_per_receive: int = 2**62
    # A response is about three frames, so a correct client can have some 60,000 calls in flight.
    max_unsent_frames: int = 200_000
