"""Peer messages: Raft messages, and lease requests that are forwarded to the leader.

Lease requests (keep-alive, TTL) are not replicated. They are sent like Raft messages and may be lost, so the sender has
a timeout. A response carries the number of its request.

Upstream: server/lease/leasehttp (the forwarded lease requests).
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final, NamedTuple

from kvcluster.raft import Message, MessageType, check_message, decode_message, encode_message_chunks

RENEW: Final = 1
IN_SYNC: Final = 3
TIME_TO_LIVE: Final = 4

NOT_LEADER: Final = -2
"""The `ttl_s` in the response of a member that is not the leader: the request must be retried."""


class LeaseRequest(NamedTuple):
    """A follower's request to the leader. For IN_SYNC, `lease` is the id of a learner, as a signed number."""

    type: int
    to: int
    sender: int
    number: int
    lease: int


class LeaseResponse(NamedTuple):
    """The leader's response. `ttl_s` is in seconds, -1 for an unknown lease (0 for RENEW), or NOT_LEADER."""

    to: int
    sender: int
    number: int
    ttl_s: int
    granted_ttl_s: int


PeerMessage = Message | LeaseRequest | LeaseResponse

_RAFT: Final = b"\x00"
_REQUEST: Final = b"\x01"
_RESPONSE: Final = b"\x02"
_REQUEST_FORMAT: Final = struct.Struct("<BQQQq")
_RESPONSE_FORMAT: Final = struct.Struct("<QQQqq4x")  # the last four bytes are reserved


def is_for_client(message: PeerMessage) -> bool:
    """Returns whether the message is a forwarded write, a lease request, or the response to a lease request."""
    return not isinstance(message, Message) or message.type is MessageType.PROP


def encode_peer_message(message: PeerMessage) -> bytes:
    """Encodes one message, without its length."""
    return b"".join(encode_peer_message_chunks(message))


def encode_peer_message_chunks(message: PeerMessage) -> list[bytes]:
    """Encodes one message as a list of chunks, without copying its snapshot."""
    if isinstance(message, Message):
        return [_RAFT, *encode_message_chunks(message)]
    if isinstance(message, LeaseRequest):
        return [_REQUEST, _REQUEST_FORMAT.pack(*message)]
    return [_RESPONSE, _RESPONSE_FORMAT.pack(*message)]


def decode_peer_message(data: bytes, following: Sequence[bytes] = ()) -> PeerMessage:
    """Decodes one message, which may continue in `following`, as for `decode_message`. Raises ValueError if it is invalid."""
    kind, body = data[:1], data[1:]
    try:
        if kind == _RAFT:
            message = decode_message(body, following)
            check_message(message)
            return message
        body += b"".join(following)
        if kind == _REQUEST:
            return _decode_request(body)
        if kind == _RESPONSE:
            return LeaseResponse(*_RESPONSE_FORMAT.unpack(body))
    except struct.error as error:
        raise ValueError(f"a peer message is truncated, or has trailing bytes: {error}") from error
    raise ValueError(f"unknown type of peer message: {kind!r}")


def _decode_request(body: bytes) -> LeaseRequest:
    request = LeaseRequest(*_REQUEST_FORMAT.unpack(body))
    if request.type not in (RENEW, IN_SYNC, TIME_TO_LIVE):
        raise ValueError(f"unknown type of lease request: {request.type}")
    return request
