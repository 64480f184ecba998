"""Splits concatenated events without the protobuf library."""

from __future__ import annotations

from kvcluster.encoding.varints import read_varint


def split_events(events: bytes, max_bytes: int) -> list[bytes]:
    """Splits concatenated events (each: tag 11, length, Event) into fragments of up to `max_bytes`, but at least one event."""
    parts: list[bytes] = []
    begin = at = 0
    while at < len(events):
        length, next_at = read_varint(events, at + 1)
        end = next_at + length
        if end - begin > max_bytes and at > begin:
            parts.append(events[begin:at])
            begin = at
        at = end
    parts.append(events[begin:])
    return parts
