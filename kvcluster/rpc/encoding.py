"""Splits concatenated watch events into fragments, without the protobuf library.

Upstream: sendFragments in server/etcdserver/api/v3rpc/watch.go.
"""

from __future__ import annotations

from kvcluster.support.encoding.varints import read_varint


def split_events(events: bytes, max_bytes: int) -> list[bytes]:
    """Splits concatenated events (each: tag 11, length, Event) into fragments of up to `max_bytes`, but at least one event."""
    fragments: list[bytes] = []
    begin = offset = 0
    while offset < len(events):
        length, next_offset = read_varint(events, offset + 1)
        end = next_offset + length
        if end - begin > max_bytes and offset > begin:
            fragments.append(events[begin:offset])
            begin = offset
        offset = end
    fragments.append(events[begin:])
    return fragments
