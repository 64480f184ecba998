"""The runtime.Unknown envelope of a protobuf message (apiVersion and kind), and the framing of lists and watches.

envelope    the bytes `k8s\\0`, then a runtime.Unknown: {1: {1: apiVersion, 2: kind}, 2: message}
list        the message {1: ListMeta, 2: message of each item}, in an envelope
watch       for each event: its length in four bytes (big endian), then a WatchEvent {1: type, 2: {1: object in its envelope}}

Upstream: apimachinery/pkg/runtime/serializer/protobuf.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from apiserver.objects.protobuf.decoder import decode_message
from apiserver.objects.protobuf.encoder import encode_message
from apiserver.objects.protobuf.wire import BYTES, ProtobufError, delimited, read_length, skip, tag_of, unexpected_end
from kvcluster.support.encoding.varints import encode_varint, read_varint

MAGIC = b"k8s\x00"
MEDIA_TYPE = "application/vnd.kubernetes.protobuf"
_MAGIC_IN_ERRORS = "[107 56 115 0]"
_ITEM_TAG = tag_of(2, BYTES)

MessageParts = Sequence[bytes]
"""An encoded message in consecutive parts. A list joins the parts of all its items at once, so it copies them only once."""


class Envelope(NamedTuple):
    """A decoded runtime.Unknown. `api_version` and `kind` may be empty."""

    api_version: str
    kind: str
    message: bytes


_TRAILER = b"\x1a\x00\x22\x00"


def wrap(api_version: str, kind: str, *message_parts: bytes) -> bytes:
    return b"".join((_header(api_version, kind, sum(map(len, message_parts))), *message_parts, _TRAILER))


def _header(api_version: str, kind: str, size_bytes: int) -> bytes:
    """Returns the bytes of an envelope that precede a message of `size_bytes`."""
    type_meta = delimited(1, api_version.encode()) + delimited(2, kind.encode())
    return b"".join((MAGIC, delimited(1, type_meta), tag_of(2, BYTES), encode_varint(size_bytes)))


def open_envelope(data: bytes) -> Envelope:
    """Parses an envelope. Raises ProtobufError."""
    if not data:
        raise ProtobufError("empty data")
    if not data.startswith(MAGIC):
        raise ProtobufError(
            f"provided data does not appear to be a protobuf message, expected prefix {_MAGIC_IN_ERRORS}"
        )
    try:
        return _open(data)
    except IndexError:
        raise unexpected_end() from None
    except OverflowError:
        raise ProtobufError("proto: integer overflow") from None
    except UnicodeDecodeError:
        raise ProtobufError("proto: string field contains invalid UTF-8") from None


def _open(data: bytes) -> Envelope:
    api_version = kind = ""
    message = b""
    at, end = len(MAGIC), len(data)
    while at < end:
        tag, at = read_varint(data, at)
        if tag == 0x0A:
            at, stop = read_length(data, at, end)
            while at < stop:
                inner, at = read_varint(data, at)
                if inner not in (0x0A, 0x12):
                    at = skip(data, at, stop, inner)
                    continue
                begin, at = read_length(data, at, stop)
                if inner == 0x0A:
                    api_version = data[begin:at].decode()
                else:
                    kind = data[begin:at].decode()
        elif tag == 0x12:
            begin, at = read_length(data, at, end)
            message = data[begin:at]
        else:
            at = skip(data, at, end, tag)
    return Envelope(api_version, kind, message)


def encode_object(message_name: str, obj: dict[str, Any]) -> bytes:
    """Encodes an object, which has apiVersion and kind, and puts it into an envelope."""
    return wrap(obj.get("apiVersion", ""), obj.get("kind", ""), encode_message(message_name, obj))


def decode_object(message_name: str, data: bytes) -> dict[str, Any]:
    """Decodes the object in an envelope. Raises ProtobufError."""
    api_version, kind, message = open_envelope(data)
    return {"kind": kind, "apiVersion": api_version, **decode_message(message_name, message)}


def encode_list(api_version: str, kind: str, metadata: dict[str, Any], messages: Iterable[MessageParts]) -> bytes:
    """Encodes a list in its envelope. `messages` are the encoded items."""
    items = _frame_items(messages)
    head, tail = frame_list(api_version, kind, metadata, sum(map(len, items)))
    return b"".join((head, *items, tail))


def encode_items(messages: Iterable[MessageParts]) -> bytes:
    """Encodes a batch of list items."""
    return b"".join(_frame_items(messages))


def measure_items(messages: Iterable[MessageParts]) -> int:
    """Returns the length of `encode_items(messages)`, without copying the messages."""
    return sum(map(len, _frame_items(messages)))


def _frame_items(messages: Iterable[MessageParts]) -> list[bytes]:
    framed: list[bytes] = []
    for parts in messages:
        framed.append(_ITEM_TAG + encode_varint(sum(map(len, parts))))
        framed += parts
    return framed


def frame_list(api_version: str, kind: str, metadata: dict[str, Any], items_bytes: int) -> tuple[bytes, bytes]:
    """Returns the bytes before and after the items of a list. `items_bytes` is the length of all encoded items."""
    own = delimited(1, encode_message("meta.v1.ListMeta", metadata))
    return _header(api_version, kind, len(own) + items_bytes) + own, _TRAILER


def watch_frame(type_: str, enveloped: bytes) -> bytes:
    """Encodes one watch event. `type_` is ADDED, MODIFIED, …, and `enveloped` is the object in its envelope."""
    raw_head = tag_of(1, BYTES) + encode_varint(len(enveloped))
    head = delimited(1, type_.encode()) + tag_of(2, BYTES) + encode_varint(len(raw_head) + len(enveloped)) + raw_head
    return b"".join(
        ((len(head) + len(enveloped)).to_bytes(4, "big"), head, enveloped)
    )  # it copies the object only once
