"""Encodes the whole replicated state as bytes and decodes it: store, leases, members, alarms and users.

Layout: magic, then three sections: the store, the leases, and everything else as JSON after a CRC-32. Each section begins with
its length; store and leases contain checksums of their own.

`StateEncoder` and `StateDecoder` work in steps, because the store is large and in use. Leases and members are small, and are
copied at the beginning, at the same applied index. `encode_state` and `load_state` do the same in one call.
"""

from __future__ import annotations

import json
import struct
import zlib
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from kvcluster.apply import Membership, State
from kvcluster.auth import AuthStore
from kvcluster.errors import CorruptSnapshotError
from kvcluster.lease import Lessor
from kvcluster.mvcc import DEFAULT_LIMITS, ChunkReader, SnapshotDecoder, TierLimits

MAGIC: Final = b"kvcluster member 1\n"
LEASED_KEY_COST_BYTES: Final = 256
"""The cost of a key with a lease in a snapshot. It is high, because all leases are encoded in one step.

It is an estimate. With a lower one, a store of many leases would take that pause more often.
"""
_LENGTH: Final = struct.Struct("<Q")
_CHECKSUM: Final = struct.Struct("<I")


def encode_state(state: State) -> bytes:
    """Encodes the whole state in one call. Equal states give equal bytes on every member."""
    return MAGIC + b"".join(map(_encode_section, (state.store.snapshot(), *_small_sections(state))))


def estimate_snapshot_cost(state: State) -> int:
    """Estimates the work of a `StateEncoder`, in the unit of `Store.snapshot_cost_bytes`."""
    return state.store.snapshot_cost_bytes() + state.lessor.key_count * LEASED_KEY_COST_BYTES


def _small_sections(state: State) -> tuple[bytes, bytes]:
    attributes = {str(id): [name, list(urls)] for id, (name, urls) in sorted(state.attributes.items())}
    settings = {
        "members": attributes,
        "alarms": list(state.alarms),
        "auth": state.auth.to_json(),
        "downgrade": state.downgrade_target,
        "membership": state.membership.to_json(),
    }
    encoded = json.dumps(settings).encode()
    return state.lessor.snapshot(), _CHECKSUM.pack(zlib.crc32(encoded)) + encoded


def _encode_section(section: bytes) -> bytes:
    return _LENGTH.pack(len(section)) + section


class StateEncoder:
    """Encodes the current state in steps while it stays in use. Always call `close`.

    Unlike `encode_state`, it writes the store's slabs as they are, so equal states may give different bytes.
    """

    __slots__ = ("_state", "_store", "_rest")

    def __init__(self, state: State) -> None:
        self._state = state
        self._store = state.store.begin_snapshot()
        self._rest = b"".join(map(_encode_section, _small_sections(state)))

    def step(self, budget: int) -> bool:
        """Writes up to `budget` (>= 1) records. Returns whether there is more to do."""
        return self._store.step(budget)

    @property
    def size_bytes(self) -> int:
        """Size of the data so far."""
        return self._store.size_bytes + len(self._rest)

    def chunks(self) -> list[bytes]:
        """Returns the chunks that make up the snapshot. Call it after the last step."""
        return [MAGIC + _LENGTH.pack(self._store.size_bytes), *self._store.chunks, self._rest]

    def close(self) -> None:
        """Allows the store to free compacted data and to demote keys again."""
        self._state.store.end_snapshot()


class StateDecoder:
    """Decodes a snapshot in steps, without touching the current state. Any step may raise CorruptSnapshotError."""

    __slots__ = ("_source", "_limits", "_store", "_lessor", "_settings")

    def __init__(self, chunks: Iterable[bytes], limits: TierLimits = DEFAULT_LIMITS) -> None:
        self._source = ChunkReader(chunks)
        self._limits = limits
        self._store: SnapshotDecoder | None = None
        self._lessor = b""
        self._settings: _Settings | None = None

    def step(self, budget: int) -> bool:
        """Reads up to `budget` records, or all if it is 0, which is faster. Returns whether there is more to do."""
        try:
            if self._store is None:
                self._begin()
            assert self._store is not None
            if self._store.step(budget):
                return True
            self._lessor = self._read_section()
            self._settings = _decode_settings(self._read_section())
        except EOFError as error:
            raise CorruptSnapshotError("the snapshot is truncated") from error
        if not self._source.is_at_end():
            raise CorruptSnapshotError("the snapshot has trailing bytes")
        Lessor().restore(self._lessor)  # checks that it can be decoded, before anything is changed
        return False

    def adopt_into(self, state: State) -> None:
        """Replaces the content of `state`, after the last step. Its watchers are kept."""
        settings = self._settings
        assert self._store is not None and settings is not None
        state.store.adopt(self._store)
        state.lessor.restore(self._lessor)
        state.attributes, state.alarms = settings.attributes, settings.alarms
        state.auth.load_json(settings.auth)
        state.downgrade_target = settings.downgrade_target
        state.membership.load_json(settings.membership)
        state.hub.replace_store(state.store)

    def _begin(self) -> None:
        self._source.begin_section(len(MAGIC))
        if self._source.is_at_end() or self._source.read(len(MAGIC)) != MAGIC:
            raise CorruptSnapshotError("not a member snapshot")
        self._begin_section()
        self._store = SnapshotDecoder(self._source, self._limits)

    def _begin_section(self) -> None:
        self._source.begin_section(_LENGTH.size)
        (length,) = _LENGTH.unpack(self._source.read(_LENGTH.size))
        self._source.begin_section(length)

    def _read_section(self) -> bytes:
        self._begin_section()
        return self._source.read(self._source.remaining_bytes)


def load_state(state: State, chunks: Iterable[bytes]) -> None:
    """Replaces the content of `state` by a snapshot; its watchers are kept.

    If it raises CorruptSnapshotError, nothing has changed.
    """
    decoder = StateDecoder(chunks, state.store.limits)
    decoder.step(0)
    decoder.adopt_into(state)


class _Settings(NamedTuple):
    """The decoded last section. `auth` is the result of AuthStore.to_json."""

    attributes: dict[int, tuple[str, tuple[str, ...]]]
    alarms: dict[tuple[int, int], None]
    auth: dict[str, Any]
    downgrade_target: str
    membership: list[Any]


def _decode_settings(section: bytes) -> _Settings:
    body = section[_CHECKSUM.size :]
    if section[: _CHECKSUM.size] != _CHECKSUM.pack(zlib.crc32(body)):
        raise CorruptSnapshotError("the last section of the snapshot is corrupt")
    try:
        decoded = json.loads(body)
        attributes = {int(id): (name, tuple(urls)) for id, (name, urls) in decoded["members"].items()}
        alarms = {(int(kind), int(member)): None for kind, member in decoded["alarms"]}
        Membership().load_json(decoded["membership"])
        AuthStore().load_json(decoded["auth"])  # checks that it can be decoded, before anything is changed
        return _Settings(attributes, alarms, decoded["auth"], str(decoded["downgrade"]), decoded["membership"])
    except (ValueError, AttributeError, TypeError, KeyError) as error:
        raise CorruptSnapshotError(f"the last section of the snapshot is not readable: {error}") from error
