"""The two encodings of watches and lists, JSON and protobuf.

The object of an event is decoded in full, because its contents are checked. Of the items of a list, only the names are read
at once, so that the time to sync is that of the server, and not that of the load generator. The items are decoded later.

Upstream: apimachinery/pkg/runtime/serializer.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple, Protocol

import orjson

from apiserver.client import Object
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects import protobuf
from apiserver.objects.protobuf.wire import BYTES, read_length, skip
from kvcluster.support.encoding.varints import read_varint

_MALFORMED = (ValueError, KeyError, TypeError, AttributeError, IndexError, OverflowError, StopIteration)
_LENGTH_BYTES = 4


class DecodeError(Exception):
    """The server has sent something that is not a watch event, an object or a list."""


class Frame(NamedTuple):
    """One message of a watch. For the type ERROR, the object is a Status."""

    type: str
    object: Object


class Page(NamedTuple):
    """The response to a list request. `items` has the object for each of the names, for `Encoding.decode_item`."""

    names: list[str]
    items: list[bytes]
    revision: int
    continue_token: str


class Encoding(Protocol):
    """Decodes what a server sends. The methods that decode raise DecodeError."""

    media_type: str

    def split(self, data: bytes) -> list[bytes]:
        """Returns the complete frames of a watch in `data`, followed by the remaining bytes, which may be empty."""

    def decode_frame(self, frame: bytes) -> Frame: ...

    def decode_added_name(self, frame: bytes) -> str | None:
        """Returns the name of the object if the frame is an event of the type ADDED."""

    def decode_page(self, body: bytes) -> Page: ...

    def decode_item(self, item: bytes, api_version: str, kind: str) -> Object:
        """Decodes an item of a page. Unlike other objects, it need not name its own apiVersion and kind."""

    def decode_object(self, body: bytes) -> Object: ...


class Json:
    media_type = "application/json"

    def split(self, data: bytes) -> list[bytes]:
        # `bytes.split` looks at one byte after the other, and is several times slower for objects of usual sizes.
        frames = []
        start = 0
        while (end := data.find(b"\n", start)) >= 0:
            frames.append(data[start:end])
            start = end + 1
        frames.append(data[start:])
        return frames

    def decode_frame(self, frame: bytes) -> Frame:
        with _decoding("a watch event", frame):
            event = orjson.loads(frame)
            return Frame(str(event["type"]), _with_metadata(event["object"]))

    def decode_added_name(self, frame: bytes) -> str | None:
        event_type, obj = self.decode_frame(frame)
        return str(obj["metadata"].get("name")) if event_type == "ADDED" else None

    def decode_page(self, body: bytes) -> Page:
        with _decoding("a list", body):
            page = orjson.loads(body)
            objects = page.get("items") or ()
            names = [str(obj["metadata"]["name"]) for obj in objects]
            # Bytes need a fraction of the memory, and are faster to compare with the items of the previous list.
            return _build_page(names, [orjson.dumps(obj) for obj in objects], page["metadata"])

    def decode_item(self, item: bytes, api_version: str, kind: str) -> Object:
        return {"apiVersion": api_version, "kind": kind, **self.decode_object(item)}

    def decode_object(self, body: bytes) -> Object:
        with _decoding("an object", body):
            return _with_metadata(orjson.loads(body))


class Protobuf:
    media_type = protobuf.MEDIA_TYPE

    def split(self, data: bytes) -> list[bytes]:
        frames = []
        at = 0
        while len(data) - at >= _LENGTH_BYTES:
            start = at + _LENGTH_BYTES
            end = start + int.from_bytes(data[at:start], "big")
            if end > len(data):
                break
            frames.append(data[start:end])
            at = end
        frames.append(data[at:])
        return frames

    def decode_frame(self, frame: bytes) -> Frame:
        with _decoding("a watch event", frame):
            event_type, enveloped = self._open_frame(frame)
            return Frame(event_type, self.decode_object(enveloped))

    def decode_added_name(self, frame: bytes) -> str | None:
        with _decoding("a watch event", frame):
            event_type, enveloped = self._open_frame(frame)
            return self._read_name(protobuf.open_envelope(enveloped).message) if event_type == "ADDED" else None

    def decode_page(self, body: bytes) -> Page:
        with _decoding("a list", body):
            items = []
            metadata: Object = {}
            for number, value in _read_fields(protobuf.open_envelope(body).message):
                if number == 1:
                    metadata = self._decode_message("v1", "ListMeta", value)
                elif number == 2:
                    items.append(value)
            return _build_page([self._read_name(item) for item in items], items, metadata)

    def decode_item(self, item: bytes, api_version: str, kind: str) -> Object:
        with _decoding("an object", item):
            obj = self._decode_message(api_version, kind, item)
            return _with_metadata({"apiVersion": api_version, "kind": kind, **obj})

    def decode_object(self, body: bytes) -> Object:
        with _decoding("an object", body):
            api_version, kind, message = protobuf.open_envelope(body)
        return self.decode_item(message, api_version, kind)

    @staticmethod
    def _decode_message(api_version: str, kind: str, message: bytes) -> Object:
        """Decodes with the messages of our default version, whatever the server's is. Unknown fields are skipped.

        Of a kind that this version does not have, only the metadata is decoded.
        """
        group, _, version = api_version.rpartition("/")
        package = "meta" if kind in ("Status", "ListMeta") else group.partition(".")[0] or "core"
        name = f"{package}.{version}.{kind}"
        with using_features(find_features(DEFAULT_VERSION)):
            if not protobuf.has_message(name):
                name = "meta.v1.PartialObjectMetadata"
            return protobuf.decode_message(name, message)

    @staticmethod
    def _open_frame(frame: bytes) -> tuple[str, bytes]:
        event = dict(_read_fields(frame))
        return event[1].decode(), dict(_read_fields(event[2]))[1]

    @staticmethod
    def _read_name(message: bytes) -> str:
        """The metadata is field 1 of every kind, and the name is field 1 of the metadata."""
        metadata = next(value for number, value in _read_fields(message) if number == 1)
        name = next(value for number, value in _read_fields(metadata) if number == 1)
        return name.decode()


JSON = Json()
ENCODINGS: dict[str, Encoding] = {"json": JSON, "protobuf": Protobuf()}


def revision_of(metadata: Object) -> int:
    """Returns the resourceVersion of an object or a list. Raises DecodeError."""
    version = metadata.get("resourceVersion")
    if not (isinstance(version, str) and re.fullmatch(r"[0-9]{1,18}", version)):
        raise DecodeError(f"the resourceVersion {version!r} is not a number")
    return int(version)


@contextmanager
def _decoding(what: str, data: bytes) -> Iterator[None]:
    try:
        yield
    except _MALFORMED:
        raise DecodeError(f"the server sent something that is not {what}: {data[:100]!r}") from None


def _with_metadata(obj: Object) -> Object:
    if not isinstance(obj.setdefault("metadata", {}), dict):
        raise TypeError("the metadata is not a mapping")
    return obj


def _build_page(names: list[str], items: list[bytes], metadata: Object) -> Page:
    return Page(names, items, revision_of(metadata), metadata.get("continue") or "")


def _read_fields(message: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the number and the bytes of each length-delimited field of a protobuf message."""
    at = 0
    while at < len(message):
        tag, at = read_varint(message, at)
        if tag & 7 == BYTES:
            start, at = read_length(message, at, len(message))
            yield tag >> 3, message[start:at]
        else:
            at = skip(message, at, len(message), tag)


def describe_failure(status: int, body: bytes) -> str:
    """Formats an error response: its HTTP status, and the message of its Status object or the start of its body."""
    try:
        if body.startswith(protobuf.MAGIC):
            message = ENCODINGS["protobuf"].decode_object(body)["message"]
        else:
            message = orjson.loads(body)["message"]
    except (*_MALFORMED, DecodeError):
        message = body[:200].decode("utf-8", "replace").strip()
    return f"{status} {message}".strip()
