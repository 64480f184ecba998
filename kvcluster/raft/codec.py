"""Encodes messages between members as bytes: little-endian, fixed widths, with a version number.

    message   version u8, type u8, flags u8 (1 reject, 2 snapshot), to u64, sender u64, term u64, log_term u64, index u64,
              commit u64, reject_hint u64, context length u32, number of entries u32; context; entries; snapshot
    entry     type u8, term u64, index u64, data length u32; data
    snapshot  index u64, term u64, voters u32, learners u32, data length u64; ids u64 each; data

The transport marks where a message ends in a stream. The bytes must match exactly; anything else raises ValueError, so that data
of another protocol is never mistaken for a message.

Upstream: raftpb, which uses protobuf instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from struct import Struct
from struct import error as StructError
from typing import Final

from kvcluster.raft.types import ConfState, Entry, EntryType, Message, MessageType, Snapshot, chunks_of, new_tuple

VERSION: Final = 1

_HEADER: Final = Struct("<BBBQQQQQQQII")
_ENTRY: Final = Struct("<BQQI")
_SNAPSHOT: Final = Struct("<QQIIQ")
_REJECT: Final = 1
_HAS_SNAPSHOT: Final = 2

_MESSAGE_TYPES: Final = {int(type): type for type in MessageType}
_ENTRY_TYPES: Final = {int(type): int(type) for type in EntryType}


def encode_message(m: Message) -> bytes:
    """Encodes a message for the transport. Raises ValueError if a field does not fit, such as a negative index."""
    return b"".join(encode_message_chunks(m))


def encode_message_chunks(m: Message) -> list[bytes]:
    """Encodes a message as a list of chunks, without copying its entries or its snapshot.

    Raises:
        ValueError: A field does not fit, such as a negative index or 4 GiB of data.
    """
    flags = (_REJECT if m.reject else 0) | (_HAS_SNAPSHOT if m.snapshot is not None else 0)
    try:
        chunks = [
            _HEADER.pack(
                VERSION,
                m.type,
                flags,
                m.to,
                m.sender,
                m.term,
                m.log_term,
                m.index,
                m.commit,
                m.reject_hint,
                len(m.context),
                len(m.entries),
            ),
            m.context,
        ]
        for term, index, type, data in m.entries:
            chunks.append(_ENTRY.pack(type, term, index, len(data)))
            chunks.append(data)
        if m.snapshot is not None:
            chunks.extend(encode_snapshot(m.snapshot))
    except StructError as error:
        raise ValueError(f"{m.type!r} cannot be encoded: {error}") from None
    return chunks


def encode_snapshot(snapshot: Snapshot) -> list[bytes]:
    """Encodes a snapshot as a list of chunks, without copying its data."""
    return [encode_snapshot_header(snapshot), *chunks_of(snapshot.data)]


def encode_snapshot_header(snapshot: Snapshot) -> bytes:
    """Encodes what precedes the data in `encode_snapshot`, for a caller that writes the data chunk by chunk."""
    voters, learners = snapshot.conf_state
    ids = Struct(f"<{len(voters) + len(learners)}Q").pack(*voters, *learners)
    header = _SNAPSHOT.pack(snapshot.index, snapshot.term, len(voters), len(learners), snapshot.size_bytes)
    return header + ids


def decode_message(data: bytes | memoryview, following: Sequence[bytes] = ()) -> Message:
    """Decodes a message that was received from the transport.

    Args:
        data: The message, or its start up to the data of its snapshot or further.
        following: The rest of the message. These chunks are not copied if they are the data of a snapshot.

    Raises:
        ValueError: The bytes are not what `encode_message` produces.
    """
    data = bytes(data)
    try:
        (version, type_number, flags, to, sender, term, log_term, index, commit, reject_hint, context_size, count) = (
            _HEADER.unpack_from(data)
        )
    except StructError:
        raise ValueError(f"a raft message has at least {_HEADER.size} bytes, not {len(data)}") from None
    type = _MESSAGE_TYPES.get(type_number)
    if version != VERSION or type is None or flags & ~(_REJECT | _HAS_SNAPSHOT):
        raise ValueError(f"not a raft message: version {version}, type {type_number}, flags {flags}")
    if following and not flags & _HAS_SNAPSHOT:
        data = b"".join((data, *following))
    context, offset = _take(data, _HEADER.size, context_size)
    if count * _ENTRY.size > len(data) - offset:
        raise ValueError(f"{count} entries do not fit into {len(data) - offset} bytes")
    entries, offset = _decode_entries(data, offset, count)
    snapshot = None
    if flags & _HAS_SNAPSHOT:
        snapshot = decode_snapshot(data, offset, following)
    elif offset != len(data):
        raise ValueError(f"{len(data) - offset} bytes are left over after a raft message")
    reject = bool(flags & _REJECT)
    fields = (type, to, sender, term, log_term, index, entries, commit, reject, reject_hint, context, snapshot)
    return new_tuple(Message, fields)


def _take(data: bytes, offset: int, size: int) -> tuple[bytes, int]:
    end = offset + size
    if end > len(data):
        raise ValueError(f"a raft message ends {end - len(data)} bytes early")
    return data[offset:end], end


def _decode_entries(data: bytes, offset: int, count: int) -> tuple[list[Entry], int]:
    entries = []
    for _ in range(count):
        try:
            type, term, index, size = _ENTRY.unpack_from(data, offset)
        except StructError:
            raise ValueError("a raft message ends within an entry") from None
        if type not in _ENTRY_TYPES:
            raise ValueError(f"entry type {type} is not known")
        start = offset + _ENTRY.size
        offset = start + size
        entries.append(new_tuple(Entry, (term, index, type, data[start:offset])))
    if offset > len(data):
        raise ValueError(f"a raft message ends {offset - len(data)} bytes early")
    return entries, offset


def decode_snapshot(data: bytes, offset: int = 0, following: Sequence[bytes] = ()) -> Snapshot:
    """Decodes the joined chunks of `encode_snapshot`.

    Args:
        data: The bytes that contain the snapshot.
        offset: The offset at which the snapshot begins.
        following: The rest of the snapshot's data, if `data` has only its start. These chunks are not copied.

    Raises:
        ValueError: The bytes are not a valid snapshot.
    """
    snapshot, size_bytes, start = decode_snapshot_header(data, offset)
    excess_bytes = len(data) - start + sum(map(len, following)) - size_bytes
    if excess_bytes > 0:
        raise ValueError(f"{excess_bytes} bytes are left over after a snapshot")
    if excess_bytes < 0:
        raise ValueError(f"a raft message ends {-excess_bytes} bytes early")
    if following:
        return snapshot._replace(data=[data[start:], *following])
    return snapshot._replace(data=data[start:])


def decode_snapshot_header(data: bytes, offset: int = 0) -> tuple[Snapshot, int, int]:
    """Decodes the result of `encode_snapshot_header`.

    Args:
        data: The bytes that contain the header.
        offset: The offset at which the header begins.

    Returns:
        The snapshot without its data, the size of its data, and the offset after the header.

    Raises:
        ValueError: The header is truncated.
    """
    try:
        index, term, voters, learners, size = _SNAPSHOT.unpack_from(data, offset)
    except StructError:
        raise ValueError("a raft message ends within a snapshot") from None
    count = voters + learners
    ids_bytes, offset = _take(data, offset + _SNAPSHOT.size, 8 * count)
    ids = Struct(f"<{count}Q").unpack(ids_bytes)
    return Snapshot(index, term, ConfState(ids[:voters], ids[voters:])), size, offset
