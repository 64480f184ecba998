"""The peer wire protocol: a handshake, then length-prefixed messages.

    dialer   → HELLO      magic, cluster id, from, to, incarnation
               or MEET    like HELLO with another magic, from a member that the acceptor did not know
               or JOIN    like HELLO with another magic, from a new member that requests the membership
    acceptor → CHALLENGE  its nonce                       ┐ only if the acceptor has a secret (secret.py)
    dialer   → PROOF      its nonce, HMAC(DIALER, …)      ┘
    acceptor → WELCOME    its own incarnation, and its protocol versions; for a JOIN the membership as JSON instead
               or REJECTION with a reason, then closes      + HMAC(ACCEPTOR, …, this response), if there was a challenge
    dialer   → messages   after a MEET, the first one contains its addresses as JSON
               or PINGs   empty messages
    acceptor → PONG       one byte for each PING
               or ACK     one byte for each chunk of a snapshot that it has consumed (snapshots.py)

With a secret, neither side trusts anything before the other's proof: the acceptor only checks the length and magic of a HELLO,
and the dialer accepts no WELCOME or REJECTION without a proof. The acceptor sends its proof only for a HELLO with its own cluster
and id, so nobody can impersonate it by passing a HELLO on to another member.

Messages go one way, except for PONGs and ACKs; each direction has its own connection. The incarnation is chosen at random at
each start of a member that keeps its log in memory. If a member returns with another incarnation, it has lost its vote and log.
Under its old identity it could cause two leaders in a term or the loss of acknowledged writes, so both sides reject the
connection.

The dialer uses the newest protocol version that both sides support, and sends nothing if there is none.
Rules for changes, which make rolling upgrades possible (docs/store.md):

- The handshake never changes, except that a WELCOME may get more bytes at its end.
- A new optional message has a first byte of FIRST_OPTIONAL_KIND or more. Members skip unknown optional messages.
- Every other change raises `newest` of VERSIONS, and the dialer uses it only if the acceptor has that version.
- A release still supports the newest version of the release before it.

Upstream: server/etcdserver/api/rafthttp, which uses HTTP instead.
"""

from __future__ import annotations

import json
import struct
from typing import NamedTuple

MAGIC = b"kvpeer1\n"
MEET_MAGIC = b"kvmeet1\n"
JOIN_MAGIC = b"kvjoin1\n"
MAX_MESSAGE_BYTES = 1 << 30
"""The largest message. A snapshot is sent in chunks, so it may be larger.

The limit keeps a corrupt length from making the receiver buffer up to 4 GiB.
"""
LENGTH = struct.Struct(">I")
PING = LENGTH.pack(0)
PONG = b"\0"
ACK = b"\1"
FIRST_OPTIONAL_KIND = 0x80

_HELLO = struct.Struct(">8sQQQQ")
_RESPONSE = struct.Struct(">8sBQH")
_REJECTION, _WELCOME, _RETRY_LATER, _CHALLENGE = range(4)

HELLO_BYTES = _HELLO.size
RESPONSE_BYTES = _RESPONSE.size


Addresses = tuple[tuple[str, int], ...]
"""The addresses of one member; any of them can be used."""


class Versions(NamedTuple):
    """The range of protocol versions that a member supports."""

    oldest: int
    newest: int


VERSIONS = Versions(3, 3)
"""No release has had the versions 1 and 2."""
_VERSIONS = struct.Struct(">HH")


class IncompatibleVersionError(ValueError):
    """Two members have no protocol version in common."""


class Hello(NamedTuple):
    """The first message of the handshake.

    With `is_meeting` it is a MEET: the acceptor does not know the sender yet, so the sender's addresses follow.
    """

    cluster_id: int
    sender: int
    to: int
    incarnation: int
    is_meeting: bool = False


class HelloResponse(NamedTuple):
    """The fixed header of a response to a HELLO.

    Attributes:
        is_final: Whether a retry is useless.
        payload_bytes: The size of the payload that follows. In a CHALLENGE it is the nonce.
    """

    is_welcome: bool
    is_final: bool
    is_challenge: bool
    incarnation: int
    payload_bytes: int


def encode_join() -> bytes:
    return _HELLO.pack(JOIN_MAGIC, 0, 0, 0, 0)


def encode_hello(hello: Hello) -> bytes:
    return _HELLO.pack(MEET_MAGIC if hello.is_meeting else MAGIC, *hello[:4])


def decode_hello(data: bytes) -> Hello:
    """Decodes a HELLO or MEET. Raises ValueError for other bytes."""
    magic, *fields = _HELLO.unpack(data)
    if magic not in (MAGIC, MEET_MAGIC):
        raise ValueError("the peer is not a member of a kvcluster cluster")
    return Hello._make((*fields, magic == MEET_MAGIC))


def encode_addresses(addresses: Addresses) -> bytes:
    """Encodes the first message after a MEET, with its length."""
    data = json.dumps(addresses).encode()
    return LENGTH.pack(len(data)) + data


def decode_addresses(data: bytes) -> Addresses:
    """Decodes the addresses of a member. Raises ValueError if they are invalid."""
    try:
        addresses = tuple((str(host), int(port)) for host, port in json.loads(data))
    except (TypeError, RecursionError) as error:
        raise ValueError(f"not the addresses of a member: {error}") from error
    if not addresses or not all(0 < port < 1 << 16 for _, port in addresses):
        raise ValueError("the member has no address, or an invalid port")
    return addresses


def encode_welcome(incarnation: int, payload: bytes = b"") -> bytes:
    return _RESPONSE.pack(MAGIC, _WELCOME, incarnation, len(payload)) + payload


def encode_versions(versions: Versions) -> bytes:
    """Encodes the payload of the WELCOME for a HELLO or MEET."""
    return _VERSIONS.pack(*versions)


def negotiate_version(own: Versions, welcome_payload: bytes) -> int:
    """Returns the protocol version of a connection. Raises IncompatibleVersionError."""
    if len(welcome_payload) < _VERSIONS.size:
        raise IncompatibleVersionError("it names no version of the peer protocol")
    other = Versions(*_VERSIONS.unpack_from(welcome_payload))
    version = min(own.newest, other.newest)
    if version < max(own.oldest, other.oldest):
        raise IncompatibleVersionError(
            f"it speaks versions {other.oldest} to {other.newest} of the peer protocol, and this member {own.oldest} to "
            f"{own.newest}; upgrade by one release at a time, or stop all members and upgrade them together"
        )
    return version


def encode_rejection(incarnation: int, reason: str, *, is_final: bool = True) -> bytes:
    payload = reason.encode()[:65_535]
    return _RESPONSE.pack(MAGIC, _REJECTION if is_final else _RETRY_LATER, incarnation, len(payload)) + payload


def encode_challenge(nonce: bytes) -> bytes:
    return _RESPONSE.pack(MAGIC, _CHALLENGE, 0, len(nonce)) + nonce


def decode_response(data: bytes) -> HelloResponse:
    """Decodes the fixed header of a response to a HELLO. Raises ValueError for other bytes."""
    magic, kind, incarnation, payload_bytes = _RESPONSE.unpack(data)
    if magic != MAGIC or kind not in (_REJECTION, _WELCOME, _RETRY_LATER, _CHALLENGE):
        raise ValueError("the peer is not a member of a kvcluster cluster")
    return HelloResponse(kind == _WELCOME, kind == _REJECTION, kind == _CHALLENGE, incarnation, payload_bytes)


class KnownIncarnations:
    """The first incarnation seen of each member."""

    def __init__(self) -> None:
        self._first_seen: dict[int, int] = {}

    def matches(self, member_id: int, incarnation: int) -> bool:
        """Returns whether this is the member's first seen incarnation, and records it if there is none yet."""
        return self._first_seen.setdefault(member_id, incarnation) == incarnation


def lost_state_message(member_id: int) -> str:
    """Returns the message that rejects a member with another incarnation."""
    return (
        f"member {member_id:x} has restarted without its data: a memory-only member that restarts has forgotten its "
        "vote and its log, so it may not rejoin the cluster under its old identity"
    )
