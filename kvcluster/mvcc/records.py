"""KeyValue and Event: the records of the store, with their encoded bytes.

A `KeyValue` is one version of a key; a tombstone is a KeyValue whose version is 0. An `Event` is one change: the new version and
the one before it. The store creates both and never changes them. KeyValues are stored; events exist for a while after the change
(history.py), and are created again for watchers that start in the past.

Encoded bytes are created on first use and cached: a put that nobody watches or reads is never encoded, and one that a thousand
watchers see is encoded once. The cached bytes are as large as the values, so their amount is limited; dropped ones are encoded
again on the next use:

    for a watcher, small          cached in the event and its records for as long as the history keeps the event
    for a watcher, large          the same, but counted toward WIRE_CACHE_BYTES
    for a range read              only the fields before the value, in the record; the value is never copied into a cache
    for an unsynced watcher       cached only in the event, which is dropped after delivery

Each store has its own `WireCache`, which does the counting. Callers pass it in, because a reference in every record would cost
more memory than the cache saves.

These are classes with __slots__: tuples could not fill the bytes in later, and frozen dataclasses take four times as long to
create.

Upstream: api/mvccpb.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from operator import attrgetter
from struct import Struct
from typing import Any, Final, NamedTuple

from kvcluster.mvcc.encoding import (
    CREATED_LOW,
    KEY,
    LEASE,
    MODIFIED_LOW,
    REVISION_HIGH,
    VALUE,
    VERSION,
    TaggedVarints,
    encode_key_value,
    splice_event,
)
from kvcluster.support.encoding.deflate import crc32
from kvcluster.support.encoding.packed import MIN_BYTES, Packed

# mvccpb.Event.EventType
PUT: Final = 0
DELETE: Final = 1

WIRE_CACHE_BYTES: Final = 16 << 20
"""Limit on the cached encoded bytes of one store. Beyond it, the oldest are dropped, and encoded again on their next use.

It holds 4,096 events of SMALL_BYTES. The bytes are copies of the values, so a higher limit costs as much memory.
"""

SMALL_BYTES: Final = 4096
"""Size up to which an event's encoded bytes do not count toward WIRE_CACHE_BYTES.

At most two blocks of events (history.py) have such bytes. Responses to range reads share larger values with the store
instead of copying them. So the value bounds the uncounted bytes to 8 MiB for each copy, if every revision has one event.
"""

MAX_HEAD_BYTES: Final = 256
"""A record that has been read keeps its encoded key and revisions, up to this size, which covers Kubernetes' keys.

That halves the cost of the next read. For a key of 40 bytes it takes 96 bytes, a third of what a record takes anyway.
"""

_HASHED: Final = Struct("<IIIqqqq")
_FIELD_BYTES: Final = (0, *(1 + (bits + 6) // 7 for bits in range(1, 65)))
"""The size of a tag and a varint, by the number's length in bits. Zero is not written."""


class KeyValue:
    """One version of a key. `version` 0 marks a tombstone, which has only its key and mod_revision."""

    __slots__ = ("key", "_value", "create_revision", "mod_revision", "version", "lease", "_wire", "_head")

    def __init__(
        self, key: bytes, value: bytes, create_revision: int, mod_revision: int, version: int, lease: int = 0
    ) -> None:
        self.key = key
        self._value: bytes | Packed = value
        self.create_revision = create_revision
        self.mod_revision = mod_revision
        self.version = version
        self.lease = lease
        self._wire: bytes | None = None
        self._head: bytes | None = None  # the encoded fields before the value

    @property
    def value(self) -> bytes:
        value = self._value
        return value if isinstance(value, bytes) else value.unpack()

    @property
    def size_bytes(self) -> int:
        """The length of the value."""
        return len(self._value)

    @property
    def is_packed(self) -> bool:
        return isinstance(self._value, Packed)

    def pack(self, packed: Packed) -> None:
        """Replaces the value by its compressed form, for a version that is rarely read."""
        self._value = packed

    @property
    def wire(self) -> bytes:
        """The encoded mvccpb.KeyValue. It uses cached bytes, but caches none: it is for records that are sent once."""
        return self._wire or encode_key_value(
            self.key, self.value, self.create_revision, self.mod_revision, self.version, self.lease
        )

    @property
    def wire_size_bytes(self) -> int:
        """The length of `wire`."""
        key_bytes, value_bytes = len(self.key), len(self._value)
        size_bytes = key_bytes + _FIELD_BYTES[key_bytes.bit_length()]
        size_bytes += value_bytes + _FIELD_BYTES[value_bytes.bit_length()]
        size_bytes += _FIELD_BYTES[self.create_revision.bit_length()]
        size_bytes += _FIELD_BYTES[self.mod_revision.bit_length()]
        size_bytes += _FIELD_BYTES[self.version.bit_length()]
        if self.lease:
            size_bytes += len(LEASE[self.lease])
        return size_bytes

    def clear_wire_cache(self) -> None:
        self._wire = None

    def unpacked(self) -> KeyValue:
        """Returns this record, or a copy of it whose value is not compressed, for code that reads the value repeatedly."""
        if isinstance(self._value, bytes):
            return self
        return KeyValue(self.key, self.value, self.create_revision, self.mod_revision, self.version, self.lease)

    def without_value(self, *, with_lease: bool = True) -> KeyValue:
        """Returns a copy without the value, for keys_only responses."""
        lease = self.lease if with_lease else 0
        return KeyValue(self.key, b"", self.create_revision, self.mod_revision, self.version, lease)

    def _fields(self) -> tuple[bytes, bytes, int, int, int, int]:
        return (self.key, self.value, self.create_revision, self.mod_revision, self.version, self.lease)

    def __eq__(self, other: object) -> bool:
        return self._fields() == other._fields() if isinstance(other, KeyValue) else NotImplemented

    def __hash__(self) -> int:
        return hash((self.key, self.mod_revision))

    def __repr__(self) -> str:
        return (
            f"KeyValue({self.key!r}, {self.value!r}, create={self.create_revision}, mod={self.mod_revision}, "
            f"version={self.version}, lease={self.lease})"
        )


class Event:
    """One change of one key. `type` is PUT or DELETE; `prev` is None for a put that created the key.

    `is_past` marks an event that was recreated for an unsynced watcher. Its bytes are not cached in the records.
    """

    __slots__ = ("type", "kv", "prev", "is_past", "_wire", "_wire_with_prev")

    def __init__(self, type: int, kv: KeyValue, prev: KeyValue | None, is_past: bool = False) -> None:
        self.type = type
        self.kv = kv
        self.prev = prev
        self.is_past = is_past
        self._wire: bytes | None = None
        self._wire_with_prev: bytes | None = None

    def wire(self, cache: WireCache) -> bytes:
        """Returns the event as an element of WatchResponse.events (tag 11, length, mvccpb.Event), without prev_kv."""
        wire = self._wire
        if wire is None:
            kv = self.kv
            wire = self._wire = splice_event(self.type == DELETE, kv._wire or _wire_for(self, kv, cache))
            if len(wire) > SMALL_BYTES and not self.is_past:
                cache.add(self, len(wire))
        return wire

    def wire_with_prev(self, cache: WireCache) -> bytes:
        """Returns the same as `wire`, with prev_kv if there is a previous version."""
        prev = self.prev
        if prev is None:
            return self.wire(cache)
        wire = self._wire_with_prev
        if wire is None:
            kv = self.kv
            kv_wire = kv._wire or _wire_for(self, kv, cache)
            wire = splice_event(self.type == DELETE, kv_wire, prev._wire or _wire_for(self, prev, cache))
            self._wire_with_prev = wire
            if len(wire) > SMALL_BYTES and not self.is_past:
                cache.add(self, len(wire))
        return wire

    def on_dropped(self) -> KeyValue | None:
        """Clears the cached bytes of the event's records. Called when the history drops the event.

        Returns the previous version if it is large enough to compress.
        """
        self.is_past = True
        self.kv._wire = None
        prev = self.prev
        if prev is None:
            return None
        prev._wire = prev._head = None
        return prev if len(prev._value) >= MIN_BYTES else None

    def clear_wire_cache(self) -> None:
        self._wire = self._wire_with_prev = None

    def __repr__(self) -> str:
        return f"Event({'DELETE' if self.type else 'PUT'}, {self.kv!r}, prev={self.prev!r})"


class RangeResult(NamedTuple):
    """The result of a range read.

    Attributes:
        kvs: The pairs in key order, up to the limit.
        count: The number of pairs, regardless of the limit.
        revision: The store's current revision, not the requested one.
        more: Whether the limit has left out pairs.
    """

    kvs: list[KeyValue]
    count: int  # type: ignore[assignment]  # hides tuple.count
    revision: int
    more: bool


class WireCache:
    """Limits the encoded bytes that the records and events of one store keep. Only the store's thread may use it."""

    __slots__ = ("max_bytes", "size_bytes", "_owners")

    def __init__(self, max_bytes: int = WIRE_CACHE_BYTES) -> None:
        self.max_bytes = max_bytes
        self.size_bytes = 0
        self._owners: deque[tuple[KeyValue | Event, int]] = deque()  # with the sizes of their bytes, oldest first

    def add(self, owner: KeyValue | Event, size_bytes: int) -> None:
        """Accounts for the bytes that `owner` keeps. Over the limit it evicts the oldest, but never the newest."""
        owners = self._owners
        owners.append((owner, size_bytes))
        total = self.size_bytes + size_bytes
        if total > self.max_bytes:
            # Evicts a little more than needed, so that the next calls have nothing to evict.
            target = self.max_bytes - self.max_bytes // 256
            while total > target and len(owners) > 1:
                oldest, size_bytes = owners.popleft()
                total -= size_bytes
                oldest.clear_wire_cache()
        self.size_bytes = total


def _wire_for(event: Event, kv: KeyValue, cache: WireCache) -> bytes:
    """Encodes a record for one of its events, and caches the bytes where allowed."""
    wire = encode_key_value(kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease)
    if not event.is_past:
        kv._wire = wire
        if len(wire) > SMALL_BYTES:
            cache.add(kv, len(wire))
    return wire


def encode_for_hash(kvs: Iterator[KeyValue], max_bytes: int) -> tuple[bytes, int]:
    """Encodes the next records, each with the CRC-32 of its value in place of the value, until they have `max_bytes`.

    Returns the encoded records, and the size of their keys and values.
    """
    pack = _HASHED.pack
    parts: list[bytes] = []
    size_bytes = 0
    for kv in kvs:
        key, value = kv.key, kv._value
        key_bytes, value_bytes = len(key), len(value)
        checksum = crc32(value) if isinstance(value, bytes) else value.checksum
        parts.append(pack(key_bytes, value_bytes, checksum, kv.create_revision, kv.mod_revision, kv.version, kv.lease))
        parts.append(key)
        size_bytes += key_bytes + value_bytes
        if size_bytes >= max_bytes:
            break
    return b"".join(parts), size_bytes


def encode_change(kv: KeyValue, prev: KeyValue | None) -> bytes:
    """Returns the same bytes as `Event.wire_with_prev`, without an Event and without caching anything."""
    return splice_event(not kv.version, kv.wire, b"" if prev is None else prev.wire)


RANGE_KVS: Final = TaggedVarints(b"\x12")
"""The field RangeResponse.kvs, for `encode_pairs`."""
DELETED_KVS: Final = TaggedVarints(b"\x1a")
"""The field DeleteRangeResponse.prev_kvs, for `encode_pairs`."""

# The tag and the length of a pair that has only its head. A tuple is faster than the dict.
_HEAD_PREFIXES: Final = tuple(RANGE_KVS[size] for size in range(MAX_HEAD_BYTES + 1))

_stored_value_of: Final = attrgetter("_value")


def encode_pairs(
    kvs: Sequence[KeyValue], field: TaggedVarints = RANGE_KVS, *, keys_only: bool = False, with_lease: bool = True
) -> list[bytes]:
    """Encodes pairs as the elements of a repeated field. Returns pieces to concatenate.

    Values above SMALL_BYTES are pieces of their own, which the response shares with the store. So a step copies a bounded number
    of bytes, and a response that nobody reads takes little memory.
    """
    if keys_only and field is RANGE_KVS:
        encoded = _join_heads(kvs, with_lease)
        if encoded is not None:
            return [encoded]
    pieces: list[bytes] = []
    fields: list[bytes] = []
    # The values are fetched in a loop of their own, because the CPU then waits for several cache misses at the same time.
    values = [b""] * len(kvs) if keys_only else list(map(_stored_value_of, kvs))
    for kv, stored in zip(kvs, values):  # noqa: B905 - `strict` would slow down the read of one key
        # The head has the fields before the value.
        head = kv._head
        if head is None:
            key, created, modified = kv.key, kv.create_revision, kv.mod_revision
            if created >= 0x80 and modified >= 0x80 and key and kv.version:
                head = b"".join(
                    (
                        KEY[len(key)],
                        key,
                        CREATED_LOW[created & 0x7F],
                        REVISION_HIGH[created >> 7],
                        MODIFIED_LOW[modified & 0x7F],
                        REVISION_HIGH[modified >> 7],
                        VERSION[kv.version],
                    )
                )
            else:
                head = encode_key_value(key, b"", created, modified, kv.version, 0)
            if len(head) <= MAX_HEAD_BYTES:
                kv._head = head

        size = len(head)
        lease = b""
        if kv.lease and with_lease:
            lease = LEASE[kv.lease]
            size += len(lease)
        value = stored if type(stored) is bytes else kv.value
        value_size = len(value)
        if not value_size:
            fields += (field[size], head)
        else:
            value_prefix = VALUE[value_size]
            fields += (field[size + len(value_prefix) + value_size], head, value_prefix, value)
            if value_size > SMALL_BYTES:
                pieces += (b"".join(fields[:-1]), value)
                fields = []
        if lease:
            fields.append(lease)
    pieces.append(b"".join(fields))
    return pieces


def _join_heads(kvs: Sequence[KeyValue], with_lease: bool) -> bytes | None:
    """The fast path of keys_only, for pairs that consist of their cached heads. Returns None if a pair needs more."""
    heads: list[Any] = [kv._head for kv in kvs if not (kv.lease and with_lease)]
    if len(heads) < len(kvs) or not all(heads):
        return None
    fields = [b""] * (2 * len(heads))
    fields[0::2] = [_HEAD_PREFIXES[len(head)] for head in heads]
    fields[1::2] = heads
    return b"".join(fields)
