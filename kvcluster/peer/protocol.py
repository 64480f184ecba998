"""The peer wire protocol: a handshake, then length-prefixed messages.

    dialer   → HELLO      who it is, whom it has dialed, and what it knows of that member
               or JOIN    like HELLO with another magic, from a new member that requests the membership
    acceptor → CHALLENGE  its nonce                       ┐ only if the acceptor has a secret (secret.py)
    dialer   → PROOF      its nonce, HMAC(DIALER, …)      ┘
    acceptor → RESPONSE   its own HELLO; for a JOIN the membership as JSON   + HMAC(ACCEPTOR, …), if there was a challenge
               or REJECTION if the dialer has another secret, or has one while the acceptor has none; then it closes
    dialer   → messages
               or URLS       its own peer URLs: at first, and after each change of the membership
               or PING       an empty message, to measure the round trip
               or KEEPALIVE  once in each period (silence.py)
    acceptor → PONG       one byte for each PING
               or RECEIPT one byte for each period in which any bytes arrived
               or ACK     one byte for each chunk of a snapshot that it has consumed (snapshots.py)

With a secret, neither side trusts anything before the other's proof: the acceptor only checks the length and magic of a HELLO,
and the dialer accepts no RESPONSE without a proof. That proof covers the acceptor's ID, so nobody can impersonate a member by
passing a HELLO on to another one.

Each side decides from the two HELLOs whether it accepts the other (identity.py). If not, it closes the connection.
Messages go one way, except for the acceptor's single bytes; each direction has its own connection.

The dialer uses the newest protocol version that both sides support, and sends nothing if there is none.
Rules for changes, which make rolling upgrades possible (docs/store-operations.md):

- The handshake never changes, except that a RESPONSE may get more bytes at its end.
- A new optional message has a first byte of FIRST_OPTIONAL_KIND or more. Members skip unknown optional messages.
- Every other change raises `newest` of VERSIONS, and the dialer uses it only if the acceptor has that version.
- A release still supports the newest version of the release before it.

Upstream: server/etcdserver/api/rafthttp, which uses HTTP instead.
"""

from __future__ import annotations

import json
import struct
from enum import IntEnum
from typing import NamedTuple

from kvcluster.config import parse_url
from kvcluster.errors import ConfigError

MAGIC = b"kvpeer3\n"
JOIN_MAGIC = b"kvjoin3\n"
MAX_MESSAGE_BYTES = 1 << 30
"""The largest message. A snapshot is sent in chunks, so it may be larger.

The limit keeps a corrupt length from making the receiver buffer up to 4 GiB.
"""
MAX_RESPONSE_BYTES = 16 << 20
"""The largest payload in the handshake. The response to a JOIN needs 70 bytes for each member that was ever removed."""
LENGTH = struct.Struct(">I")
PING = LENGTH.pack(0)
PONG = b"\0"
ACK = b"\1"
RECEIPT = b"\2"
# The kinds of messages that follow those in snapshots.py.
URLS_KIND = 5
KEEPALIVE_KIND = 6
FIRST_OPTIONAL_KIND = 0x80
KEEPALIVE = LENGTH.pack(1) + bytes([KEEPALIVE_KIND])

_HELLO = struct.Struct(">8sQQQQQQ??Q?HH?")
_RESPONSE = struct.Struct(">8sBI")
_NOT_A_MEMBER = "the peer is not a member of a kvcluster cluster"

HELLO_BYTES = _HELLO.size
RESPONSE_BYTES = _RESPONSE.size


class Announcement(NamedTuple):
    """The peer URLs that a member has in the newest membership that it knows, and the version of that membership."""

    version: int
    urls: tuple[str, ...]


class Versions(NamedTuple):
    """The range of protocol versions that a member supports."""

    oldest: int
    newest: int


VERSIONS = Versions(5, 5)
"""No release has had the versions 1 to 4."""


class HistoryId(NamedTuple):
    """Identifies a history: all entries that the members of one cluster have agreed on, and the state that they began with.

    Attributes:
        snapshot: A hash of the snapshot from which the cluster was restored, or 0 if it began empty.
        founding: A random number from the cluster's first leader, or from --force-new-cluster. It is 0 until the member
            has learned it, from a peer or from its log.
    """

    snapshot: int = 0
    founding: int = 0


class Hello(NamedTuple):
    """What one side of a connection tells the other in the handshake. The *receiver* is the member `to`.

    Attributes:
        cluster_id: The sender's cluster ID.
        sender: The sender's member ID.
        to: The member that the dialer expects; in the acceptor's Hello, the dialer.
        history_id: The sender's history.
        log_id: The random number that identifies the sender's log.
        has_entries: Whether that log has entries, apart from a restored snapshot.
        has_peers: Whether the sender knows the log ID of any peer.
        receiver_log_id: The log ID with which the sender knows the receiver, or 0.
        is_receiver_removed: Whether the sender knows that the receiver was removed.
        versions: The protocol versions that the sender supports.
        has_secret: Whether the dialer has a secret. If the acceptor has none, the dialer will not trust it.
    """

    cluster_id: int
    sender: int
    to: int
    history_id: HistoryId
    log_id: int
    has_entries: bool = False
    has_peers: bool = False
    receiver_log_id: int = 0
    is_receiver_removed: bool = False
    versions: Versions = VERSIONS
    has_secret: bool = False


class ResponseKind(IntEnum):
    """What the acceptor sends. The payload of a CHALLENGE is its nonce, and that of a REJECTION is the reason."""

    REJECTION = 0
    RESPONSE = 1
    CHALLENGE = 2


def encode_join() -> bytes:
    return JOIN_MAGIC.ljust(HELLO_BYTES, b"\0")


def encode_hello(hello: Hello) -> bytes:
    return _HELLO.pack(
        MAGIC,
        hello.cluster_id,
        hello.sender,
        hello.to,
        *hello.history_id,
        hello.log_id,
        hello.has_entries,
        hello.has_peers,
        hello.receiver_log_id,
        hello.is_receiver_removed,
        *hello.versions,
        hello.has_secret,
    )


def decode_hello(data: bytes) -> Hello:
    """Decodes the HELLO at the start of `data`. Raises ValueError for other bytes."""
    if len(data) < HELLO_BYTES or not data.startswith(MAGIC):
        raise ValueError(_NOT_A_MEMBER)
    fields = _HELLO.unpack_from(data)
    cluster_id, sender, to, snapshot, founding = fields[1:6]
    log_id, has_entries, has_peers, receiver_log_id, is_receiver_removed = fields[6:11]
    oldest, newest, has_secret = fields[11:]
    return Hello(
        cluster_id=cluster_id,
        sender=sender,
        to=to,
        history_id=HistoryId(snapshot, founding),
        log_id=log_id,
        has_entries=has_entries,
        has_peers=has_peers,
        receiver_log_id=receiver_log_id,
        is_receiver_removed=is_receiver_removed,
        versions=Versions(oldest, newest),
        has_secret=has_secret,
    )


def encode_announcement(announcement: Announcement) -> bytes:
    """Encodes the message URLS, with its length."""
    data = bytes([URLS_KIND]) + json.dumps(announcement).encode()
    return LENGTH.pack(len(data)) + data


def decode_announcement(data: bytes) -> Announcement:
    """Decodes the message URLS, without its length. Raises ValueError if it is invalid."""
    try:
        version, urls = json.loads(data[1:])
        announcement = Announcement(int(version), tuple(map(str, urls)))
        for url in announcement.urls:
            parse_url("initial-advertise-peer-urls", url)
    except (TypeError, OverflowError, RecursionError, ConfigError) as error:
        raise ValueError(f"not the peer URLs of a member: {error}") from error
    if not announcement.urls:
        raise ValueError("the member has no peer URL")
    return announcement


def encode_response(kind: ResponseKind, payload: bytes) -> bytes:
    return _RESPONSE.pack(MAGIC, kind, len(payload)) + payload


def decode_response(header: bytes) -> tuple[ResponseKind, int]:
    """Decodes the header of a response. Returns its kind and the size of its payload. Raises ValueError for other bytes."""
    magic, kind, payload_bytes = _RESPONSE.unpack(header)
    if magic != MAGIC or kind > max(ResponseKind) or payload_bytes > MAX_RESPONSE_BYTES:
        raise ValueError(_NOT_A_MEMBER)
    return ResponseKind(kind), payload_bytes
