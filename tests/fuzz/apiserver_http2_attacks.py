"""Denial-of-service attacks on `apiserver serve` by clients that build raw HTTP/2 frames, and that read nothing.

An attack without a token needs no credentials. The other client uses HTTP/1.1, which is served by the same event loop.
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from socket import create_connection

from hpack import Encoder

from kvcluster.wire import PREFACE, frames
from kvcluster.wire.blocks import encode_block
from tests.fuzz.apiserver_attacks import ADMIN, CONFIGMAPS, CONNECT_TIMEOUT_S, REVIEWS, USER, send, start
from tests.fuzz.measuring import Attack, Group, Target

TLS = ssl.create_default_context()
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE  # the server creates its certificate when it starts
TLS.set_alpn_protocols(["h2"])
HOLD_S = 0.5
"""How long an attack waits for a server that does not read, and how long it keeps its connections open at the end."""
STREAMS = range(1, 200, 2)
"""The ids of the 100 streams that a connection may have."""
NO_WINDOW = frames.settings_frame({frames.INITIAL_WINDOW_SIZE: 0})


@contextmanager
def connections(target: Target, count: int) -> Iterator[list[ssl.SSLSocket]]:
    """Opens HTTP/2 connections. They stay open a little longer than the block, so that the server handles what was sent."""
    with ExitStack() as stack:
        opened = []
        for _ in range(count):
            tcp = create_connection((target.host, target.port), timeout=CONNECT_TIMEOUT_S)
            connection = stack.enter_context(TLS.wrap_socket(tcp))
            assert connection.selected_alpn_protocol() == "h2"
            connection.sendall(PREFACE + frames.settings_frame({}))
            connection.settimeout(HOLD_S)
            opened.append(connection)
        yield opened
        time.sleep(HOLD_S)


def send_frames(target: Target, data: Iterable[bytes], connection_count: int = 1) -> None:
    """Sends the same frames on each connection, until the server closes it or stops reading."""
    joined = b"".join(data)
    with connections(target, connection_count) as opened:
        for connection in opened:
            with suppress(OSError):
                connection.sendall(joined)


def request_block(method: str, path: str, token: str = "") -> bytes:
    fields = {":method": method, ":scheme": "https", ":path": path, "content-type": "application/json"}
    if token:
        fields["authorization"] = f"Bearer {token}"
    return encode_block((name.encode(), value.encode()) for name, value in fields.items())


def headers(stream: int, block: bytes, *, has_body: bool = False) -> bytes:
    """A HEADERS frame, with as many CONTINUATION frames as the block needs."""
    size = frames.DEFAULT_FRAME_SIZE
    kind, flags = frames.HEADERS, 0 if has_body else frames.END_STREAM
    data = b""
    for offset in range(0, len(block), size):
        if offset + size >= len(block):
            flags |= frames.END_HEADERS
        data += frames.frame(kind, flags, stream, block[offset : offset + size])
        kind, flags = frames.CONTINUATION, 0
    return data


def body(stream: int, frame_count: int) -> bytes:
    """DATA frames of 16 KiB that do not end their stream."""
    return frames.frame(frames.DATA, 0, stream, b" " * frames.DEFAULT_FRAME_SIZE) * frame_count


# ---- floods of frames ----


def control_frames(target: Target) -> None:
    """20,000 frames of each kind that needs no request, each kind on a connection of its own."""
    kinds = (
        frames.frame(frames.PING, 0, 0, bytes(8)),
        frames.frame(frames.PING, frames.ACK, 0, bytes(8)),
        frames.settings_frame({}),
        frames.window_update(0, 1),
        frames.frame(frames.PRIORITY, 0, 1, bytes(5)),
    )
    with connections(target, len(kinds)) as opened:
        for connection, frame in zip(opened, kinds, strict=True):
            with suppress(OSError):
                connection.sendall(frame * 20_000)


def long_settings(target: Target) -> None:
    """SETTINGS frames that change the windows of 100 streams 2,700 times each."""
    block = request_block("GET", f"{CONFIGMAPS}?watch=1", ADMIN)
    setting = NO_WINDOW[9:]
    send_frames(
        target, [*(headers(n, block) for n in STREAMS), frames.frame(frames.SETTINGS, 0, 0, setting * 2700) * 200]
    )


def rapid_resets(target: Target) -> None:
    """Requests that are reset at once: without credentials, and with them."""
    for token in ("", ADMIN):
        block = request_block("GET", CONFIGMAPS, token)
        send_frames(target, (headers(n, block) + frames.rst_stream(n, frames.CANCEL) for n in range(1, 10_000, 2)), 2)


def late_resets(target: Target) -> None:
    """Lists that are reset just after the server has begun to serve them, so that the resets do not count as a flood."""
    block = request_block("GET", CONFIGMAPS, ADMIN)
    data = []
    for first in range(1, 5000, 200):
        streams = range(first, first + 200, 2)
        data += [headers(stream, block) for stream in streams]
        data += [frames.rst_stream(stream, frames.CANCEL) for stream in streams]
    send_frames(target, data)


def malformed_requests(target: Target) -> None:
    """Requests without a path, each of which the server resets."""
    block = encode_block([(b":method", b"GET")])
    send_frames(target, (headers(stream, block) for stream in range(1, 10_000, 2)), 2)


def tiny_data_frames(target: Target) -> None:
    """A body in 50,000 frames of one byte, and one in as many empty frames."""
    opening = headers(1, request_block("POST", REVIEWS, USER), has_body=True)
    for payload in (b" ", b""):
        send_frames(target, [opening, frames.frame(frames.DATA, 0, 1, payload) * 50_000])


# ---- header blocks ----


def huge_header_blocks(target: Target) -> None:
    """Blocks of 250 kB in Huffman code, which is slow to decode. Then a block that never ends."""
    block = request_block("GET", "/version") + Encoder().encode([(b"x", b"a" * 10_000, True)]) * 25
    send_frames(target, (headers(stream, block) for stream in STREAMS[:20]), 2)
    send_frames(
        target, [frames.frame(frames.HEADERS, 0, 1), frames.frame(frames.CONTINUATION, 0, 1, bytes(1000)) * 1000]
    )


def expanding_header_blocks(target: Target) -> None:
    """Blocks of 4 kB that name a field of the dynamic table thousands of times, or a long one 60 times."""
    newest_field = b"\xbe"  # index 62
    for value, count in ((b"a", 3900), (b"a" * 4000, 60)):
        data = [headers(1, request_block("GET", "/version") + Encoder().encode([(b"impersonate-group", value)]))]
        for stream in STREAMS[1:64]:
            data.append(headers(stream, request_block("GET", f"/version?n={stream}") + newest_field * count))
        send_frames(target, data, 8)


# ---- windows and bodies ----


def lists_with_a_closed_window(target: Target) -> None:
    """A list of 10 MB, 400 times, for clients whose windows allow no response."""
    objects = [{"metadata": {"name": f"big{number}"}, "data": {"a": "x" * 1_000_000}} for number in range(10)]
    path = CONFIGMAPS.replace("default", "kube-public")
    send(target, "POST", path, objects, ADMIN)
    block = request_block("GET", path, ADMIN)
    with connections(target, 4) as opened:
        for connection in opened:
            connection.sendall(NO_WINDOW + b"".join(headers(stream, block) for stream in STREAMS))
        time.sleep(2)  # until the server has checked its limit on unread responses
    send(target, "DELETE", path, [b""], ADMIN)


def watches_with_a_closed_window(target: Target) -> None:
    """1,000 watches of the object that the other client changes."""
    block = request_block("GET", f"{CONFIGMAPS}?watch=1", ADMIN)
    send_frames(target, [NO_WINDOW, *(headers(stream, block) for stream in STREAMS)], 10)


def rejected_bodies(target: Target) -> None:
    """Anonymous requests that fill the windows of their bodies. They stay open, because their rejections have no window."""
    block = request_block("POST", CONFIGMAPS)
    streams = STREAMS[:60]  # the server reads these before it sends GOAWAY
    openings = [headers(stream, block, has_body=True) for stream in streams]
    send_frames(target, [NO_WINDOW, *openings, *(body(stream, 16) for stream in streams)], 12)


def unfinished_bodies(target: Target) -> None:
    """800 bodies of a user without a role, which stop after 240 KiB."""
    block = request_block("POST", REVIEWS, USER)
    send_frames(target, (headers(stream, block, has_body=True) + body(stream, 15) for stream in STREAMS), 8)


_ATTACKS: tuple[Attack, ...] = (
    control_frames, long_settings, rapid_resets, late_resets, malformed_requests, tiny_data_frames, huge_header_blocks,
    expanding_header_blocks, lists_with_a_closed_window, watches_with_a_closed_window, rejected_bodies, unfinished_bodies,
)  # fmt: skip

API_SERVER_OVER_HTTP2 = Group("API server, HTTP/2", start, {attack.__name__: attack for attack in _ATTACKS})
