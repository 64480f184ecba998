"""Limits of a connection, and what happens when each one is reached."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class WireLimits:
    """Sizes are in bytes.

    max_message_bytes: a larger gRPC message ends its call with RESOURCE_EXHAUSTED (etcd: 1.5 MiB + 512 KiB).
    connection_window_bytes, stream_window_bytes: the peer may send this much before it has to wait for a WINDOW_UPDATE.
    max_concurrent_streams: further streams are rejected, and the client may retry them.
    max_queued_bytes: total size of the responses that wait because of flow control. Above it, new streams are rejected, and these
        calls end with RESOURCE_EXHAUSTED: unary ones whose response would have to wait, and streams with many unread responses
        whose client sends a further request.
    max_header_list_bytes: a larger header block ends the connection.
    max_overhead_frames: these frames cost work but transfer no data: SETTINGS, PRIORITY, a frame of unknown type, empty
        DATA or CONTINUATION, a PING without DATA since the previous PING, the cancellation of a pending call, a stream error.
        Completed calls and time (Http2.forgive) lower the count. Above the limit, the connection ends with ENHANCE_YOUR_CALM, as
        in other servers since CVE-2023-44487 ("rapid reset").
    max_taken_at_once: number of frames and streamed messages that one call of `receive` handles. If there are more, it sets
        Http2.has_more, and the next call handles the rest, even if it gets no new bytes.
    max_unsent_frames: if the peer sends without reading, and more frames than this wait for it, the connection ends.
    """

    max_message_bytes: int = 2 * 1024 * 1024
    connection_window_bytes: int = 16 * 1024 * 1024
    stream_window_bytes: int = 1024 * 1024
    max_concurrent_streams: int = 1_000_000
    max_queued_bytes: int = 64 * 1024 * 1024
    max_header_list_bytes: int = 64 * 1024
    max_overhead_frames: int = 1000
    max_taken_at_once: int = 2**62
    max_unsent_frames: int = 200_000
