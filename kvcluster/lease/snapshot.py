"""The snapshot format of leases.

Layout, little endian (version 1):

    header   magic "kvls" | version u16 | reserved u16 | crc32 of the body u32 | length of the body u64
    body     number of leases u64, then for each: id i64 | TTL in seconds i64 | number of keys u32, then for each key:
             length u32 | key

Expiry times are not written, because only the leader has them (lessor.py). The decoder checks everything, and raises
CorruptSnapshotError for any corruption.

Upstream: the lease bucket in server/storage/schema/lease.go.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Sequence
from functools import partial
from struct import Struct
from typing import Final

from kvcluster.errors import CorruptSnapshotError
from kvcluster.support.encoding.deflate import crc32

_MAGIC: Final = b"kvls"
_VERSION: Final = 1
_HEADER: Final = Struct("<4sHHIQ")
_COUNT: Final = Struct("<Q")
_LEASE: Final = Struct("<qqI")
_LENGTH: Final = Struct("<I")

LeaseRecord = tuple[int, int, Sequence[bytes]]


Receive = Callable[[int], Generator[int, None, bytes]]
"""Returns the next bytes of a snapshot, and yields while it waits for them. Raises EOFError at the end of the snapshot."""

PART_ITEMS: Final = 2000
"""The number of leases and keys that are encoded together: about half a millisecond of work."""


def encode_snapshot(leases: Sequence[LeaseRecord]) -> bytes:
    """Encodes leases, each given as (id, ttl_s, keys), in this order."""
    body = b"".join(part() for part in split_body(leases))
    return encode_header(crc32(body), len(body)) + body


def encode_header(checksum: int, size_bytes: int) -> bytes:
    """Encodes the header for a body with this CRC-32 and size."""
    return _HEADER.pack(_MAGIC, _VERSION, 0, checksum, size_bytes)


def split_body(leases: Sequence[LeaseRecord]) -> Iterator[Callable[[], bytes]]:
    """Yields functions that each encode the next PART_ITEMS items of the body."""
    yield partial(_COUNT.pack, len(leases))
    items: list[LeaseRecord | bytes] = []
    for lease in leases:
        items.append(lease)
        for key in lease[2]:
            if len(items) >= PART_ITEMS:
                yield partial(_encode_items, items)
                items = []
            items.append(key)
        if len(items) >= PART_ITEMS:
            yield partial(_encode_items, items)
            items = []
    yield partial(_encode_items, items)


def _encode_items(items: list[LeaseRecord | bytes]) -> bytes:
    pieces: list[bytes] = []
    for item in items:
        if isinstance(item, bytes):
            pieces += (_LENGTH.pack(len(item)), item)
        else:
            id, ttl_s, keys = item
            pieces.append(_LEASE.pack(id, ttl_s, len(keys)))
    return b"".join(pieces)


def read_snapshot(
    receive: Receive, size_bytes: int, add_lease: Callable[[int, int], object], attach: Callable[[bytes, int], object]
) -> Iterator[int]:
    """Decodes a snapshot. Yields the size of each lease and key, and whatever `receive` yields.

    Args:
        receive: The source of the snapshot.
        size_bytes: The size of the snapshot.
        add_lease: Called with the ID and the TTL in seconds of each lease.
        attach: Called with each key and the ID of its lease.

    Raises:
        CorruptSnapshotError: The snapshot is invalid. The checksum is compared last, after the calls.
    """
    if size_bytes < _HEADER.size:
        raise CorruptSnapshotError(f"corrupt lease snapshot: {size_bytes} bytes is too short for a header")
    header = yield from receive(_HEADER.size)
    magic, version, _, expected_checksum, length = _HEADER.unpack(header)
    if magic != _MAGIC:
        raise CorruptSnapshotError(f"not a lease snapshot: it begins with {magic!r}, not {_MAGIC!r}")
    if version != _VERSION:
        raise CorruptSnapshotError(f"lease snapshot of version {version}; this release reads version {_VERSION}")
    checksum = read_bytes = 0

    def read(count: int) -> Generator[int, None, bytes]:
        nonlocal checksum, read_bytes
        read_bytes += count
        if _HEADER.size + read_bytes > size_bytes:
            raise CorruptSnapshotError("corrupt lease snapshot: the body ends too early")
        data = yield from receive(count)
        checksum = crc32(data, checksum)
        return data

    (lease_count,) = _COUNT.unpack((yield from read(_COUNT.size)))
    for _ in range(lease_count):
        id, ttl_s, key_count = _LEASE.unpack((yield from read(_LEASE.size)))
        add_lease(id, ttl_s)
        yield _LEASE.size
        for _ in range(key_count):
            (key_bytes,) = _LENGTH.unpack((yield from read(_LENGTH.size)))
            key = yield from read(key_bytes)
            attach(key, id)
            yield key_bytes
    if not read_bytes == length == size_bytes - _HEADER.size or checksum != expected_checksum:
        raise CorruptSnapshotError("corrupt lease snapshot: the length or the checksum does not match")


def receive_from(snapshot: bytes) -> Receive:
    """Returns the source of a snapshot that is in memory."""
    offset = 0

    def receive(count: int) -> Generator[int, None, bytes]:
        nonlocal offset
        yield 0
        offset += count
        return snapshot[offset - count : offset]

    return receive
