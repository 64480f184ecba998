"""The parser of watch requests agrees with the protobuf library, also about malformed ones."""

from __future__ import annotations

from google.protobuf.message import DecodeError
from hypothesis import example, given
from hypothesis import strategies as st

from kvcluster import pb
from kvcluster.rpc.watch_requests import parse_watch_request, parse_with_library

KEYS = st.binary(max_size=4) | st.integers(55, 130).map(bytes)
CREATES = st.builds(
    pb.WatchCreateRequest,
    key=KEYS,
    range_end=KEYS,
    start_revision=st.integers(-1, 300),
    prev_kv=st.booleans(),
    filters=st.lists(st.integers(0, 1), max_size=2),
    watch_id=st.integers(0, 1),
)
REQUESTS = st.builds(pb.WatchRequest, create_request=CREATES) | st.builds(
    pb.WatchRequest, cancel_request=st.builds(pb.WatchCancelRequest, watch_id=st.integers(-1, 300))
)


def outcome(parse, payload):
    try:
        return parse(payload)
    except DecodeError:
        return "invalid"


@given(REQUESTS.map(lambda request: request.SerializeToString()), st.integers(0, 12), st.binary(max_size=2))
@example(b"\x0a\x05\x0a\x01a\x0a\x00", 0, b"")  # an empty key replaces the first one
@example(b"\x0a\x03\x0a\x01a\x1a\x00", 0, b"")  # a progress request replaces the creation
def test_the_parser_agrees_with_the_library(payload: bytes, position: int, damage: bytes):
    for data in (payload, payload[:position] + damage + payload[position + 1 :], payload[:position]):
        assert outcome(parse_watch_request, data) == outcome(parse_with_library, data)
