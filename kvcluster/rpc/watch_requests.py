"""Parses the requests of a watch stream.

Creating a message of the protobuf library, and reading its fields one by one, would take a third of the time of opening a
watcher. So a short request is cut into its keys and its other fields, which many watchers have in common, and which the library
parses only once. A test compares this with the library.
"""

from __future__ import annotations

from enum import Enum, auto
from functools import lru_cache
from typing import Final, NamedTuple

from kvcluster import pb

SHORT_BYTES: Final = 130
"""A shorter request has only lengths of one byte."""


class WatchOptions(NamedTuple):
    """The fields of a WatchCreateRequest besides its keys."""

    start_revision: int
    prev_kv: bool
    no_put: bool
    no_delete: bool
    watch_id: int
    progress_notify: bool
    fragment: bool


class Other(Enum):
    PROGRESS = auto()
    EMPTY = auto()


WatchRequest = tuple[bytes, bytes, WatchOptions] | int | Other
"""The key, range end and options of a watcher to create; the id of one to cancel; or another request."""


def parse_watch_request(payload: bytes) -> WatchRequest:
    """Raises DecodeError."""
    size = len(payload)
    if not 4 <= size < SHORT_BYTES:
        return _parse_short(payload) if size < 4 else parse_with_library(payload)
    if payload[0] != 0x0A:
        return _parse_short(payload)
    # create_request { key, perhaps range_end, the options }
    key_end = at = 4 + payload[3]
    range_end = b""
    if at + 1 < size and payload[at] == 0x12:
        at += 2 + payload[at + 1]
        range_end = payload[key_end + 2 : at]
    if payload[1] == size - 2 and payload[2] == 0x0A and at <= size and (options := _parse_options(payload[at:])):
        return payload[4:key_end], range_end, options
    return parse_with_library(payload)


def parse_with_library(payload: bytes) -> WatchRequest:
    request = pb.WatchRequest.FromString(payload)
    match request.WhichOneof("request_union"):
        case "create_request":
            create = request.create_request
            return create.key, create.range_end, _read_options(create)
        case "cancel_request":
            return request.cancel_request.watch_id
        case "progress_request":
            return Other.PROGRESS
    return Other.EMPTY


# Every stream counts its ids from 0, so the requests to cancel repeat.
_parse_short: Final = lru_cache(maxsize=1024)(parse_with_library)


@lru_cache(maxsize=1024)
def _parse_options(fields: bytes) -> WatchOptions | None:
    """Returns None if the fields have a key again, which replaces the first one."""
    create = pb.WatchCreateRequest(key=bytes(SHORT_BYTES), range_end=bytes(SHORT_BYTES))  # longer than any in `fields`
    create.MergeFromString(fields)
    return _read_options(create) if len(create.key) == len(create.range_end) == SHORT_BYTES else None


def _read_options(create: pb.WatchCreateRequest) -> WatchOptions:
    filters = list(create.filters)
    return WatchOptions(
        create.start_revision,
        create.prev_kv,
        pb.WatchCreateRequest.NOPUT in filters,
        pb.WatchCreateRequest.NODELETE in filters,
        create.watch_id,
        create.progress_notify,
        create.fragment,
    )
