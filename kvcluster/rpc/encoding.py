"""Splits concatenated watch events (each: tag 11, length, Event) into fragments or revisions, without the protobuf library.

Upstream: sendFragments in server/etcdserver/api/v3rpc/watch.go.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from kvcluster.support.encoding.varints import read_varint

_KV_TAG: Final = 0x12
"""Event.kv. Only the event's type can precede it, which takes two bytes."""
_MOD_REVISION_TAG: Final = 0x18
"""KeyValue.mod_revision. Only the key and create_revision can precede it."""


def _find_events(events: bytes) -> Iterator[tuple[int, int, int]]:
    """Yields the offsets of each event's tag, of its content, and of its end."""
    start = 0
    while start < len(events):
        length, content = read_varint(events, start + 1)
        yield start, content, content + length
        start = content + length


def split_fragments(chunks: Sequence[bytes], max_bytes: int) -> list[list[bytes]]:
    """Fills fragments with as many events as stay below `max_bytes`, but at least one. Returns the chunks of each fragment.

    Only a chunk in which a fragment ends is parsed and copied.
    """
    fragments: list[list[bytes]] = [[]]
    size_bytes = 0
    for chunk in chunks:
        if size_bytes + len(chunk) < max_bytes:
            fragments[-1].append(chunk)
            size_bytes += len(chunk)
            continue
        taken = 0
        for start, _, end in _find_events(chunk):
            if size_bytes and size_bytes + end - start >= max_bytes:
                fragments[-1].append(chunk[taken:start])
                fragments.append([])
                taken = start
                size_bytes = 0
            size_bytes += end - start
        fragments[-1].append(chunk[taken:])
    return fragments


def split_revisions(events: bytes) -> list[tuple[int, bytes]]:
    """Returns each revision with its events."""
    starts: dict[int, int] = {}
    for start, content, _ in _find_events(events):
        starts.setdefault(_read_revision(events, content), start)
    ends = [*list(starts.values())[1:], len(events)]
    return [(revision, events[start:end]) for (revision, start), end in zip(starts.items(), ends, strict=True)]


def _read_revision(events: bytes, offset: int) -> int:
    """Returns the mod_revision of the Event whose content begins at `offset`."""
    if events[offset] != _KV_TAG:
        offset += 2
    _, offset = read_varint(events, offset + 1)
    key_bytes, offset = read_varint(events, offset + 1)
    offset += key_bytes
    if events[offset] != _MOD_REVISION_TAG:
        _, offset = read_varint(events, offset + 1)
    revision, _ = read_varint(events, offset + 1)
    return revision
