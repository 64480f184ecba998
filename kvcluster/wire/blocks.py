"""Encodes and decodes HTTP/2 header blocks (HPACK, RFC 7541), and caches decoded blocks where that is safe.

A gRPC client repeats the same block for every call. A block has the same meaning as long as the dynamic table has not
changed (RFC 7541 §2.3), so results are cached until a block changes the table. The blocks that we send never change the
peer's dynamic table, because every literal is sent as "never indexed"; so a block can be built once and sent on any
connection.

A client of the API server sends a new path with most requests, so its blocks cannot be cached. The hpack library would need a
tenth of the time of a get for such a block. So the table lookups are here, and huffman.py decodes the strings.

Upstream: golang.org/x/net/http2/hpack.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Any, Final

from hpack import Decoder

from kvcluster.support.encoding.varints import encode_varint, read_varint
from kvcluster.wire.frames import DEFAULT_TABLE_SIZE
from kvcluster.wire.huffman import decode_huffman

MAX_CACHED_BLOCKS: Final = 64
"""A client repeats about one block for each method that it calls. Beyond the limit, the cache is cleared."""
MAX_CACHED_BLOCK_BYTES: Final = 4096
"""Larger blocks are decoded each time, so that the cached blocks of a connection take at most 256 KiB."""
FIELD_OVERHEAD_BYTES: Final = 32
"""What a field counts besides its name and value, in the dynamic table and in a header list (RFC 7541 §4.1)."""

Field = tuple[bytes, bytes]
_STATIC_TABLE: Final[list[Any]] = [tuple(field) for field in Decoder().decode(bytes(range(0x81, 0xBE)), raw=True)]
"""The 61 fields of RFC 7541, appendix A. The block that is decoded here names each of them by its index."""
_FIELD_INDEXES: Final = {field: index for index, field in enumerate(_STATIC_TABLE, 1)}
_NAME_INDEXES: Final = {name: index for (name, _), index in reversed(_FIELD_INDEXES.items())}


class BlockError(ValueError):
    """A block that cannot be decoded. The connection must be closed, because its compression state is lost."""


class BlockDecoder:
    """Decodes the header blocks that one connection receives. `cache` has the values from `store`, by block."""

    __slots__ = ("cache", "_max_list_bytes", "_table", "_table_bytes", "_max_table_bytes")

    def __init__(self, max_list_bytes: int) -> None:
        self.cache: dict[bytes, Any] = {}
        self._max_list_bytes = max_list_bytes
        self._table: deque[Field] = deque()
        """The dynamic table, with the newest field first."""
        self._table_bytes = 0
        self._max_table_bytes = DEFAULT_TABLE_SIZE

    def decode(self, block: bytes) -> tuple[list[Field], bool]:
        """Returns (headers, whether they may be cached). Raises BlockError."""
        try:
            headers, is_stable = self._decode_fields(block)
        except (ValueError, IndexError, OverflowError) as error:
            raise BlockError(f"header block: {error}") from error
        if not is_stable:
            self.cache.clear()
        return headers, is_stable

    def _decode_fields(self, block: bytes) -> tuple[list[Field], bool]:
        """The first bits of each field tell its representation (RFC 7541 §6)."""
        headers: list[Field] = []
        is_stable = True
        list_bytes = at = 0
        while at < len(block):
            first = block[at]
            if first & 0x80:  # 1: the index of a field
                index, at = _read_integer(block, at, 0x7F)
                field = self._find_field(index)
            elif first & 0x60 == 0x20:  # 001: a new size of the table
                self._max_table_bytes, at = _read_integer(block, at, 0x1F)
                if headers or self._max_table_bytes > DEFAULT_TABLE_SIZE:  # we never announce another size
                    raise ValueError("the new size of the table is too large, or follows a field")
                self._evict()
                is_stable = False
                continue
            else:  # 01: a literal that is added to the table; 0000 and 0001: one that is not
                is_added = first & 0x40 != 0
                index, at = _read_integer(block, at, 0x3F if is_added else 0x0F)
                if index:
                    name = self._find_field(index)[0]
                else:
                    name, at = _read_string(block, at)
                value, at = _read_string(block, at)
                field = name, value
                if is_added:
                    self._table.appendleft(field)
                    self._table_bytes += len(name) + len(value) + FIELD_OVERHEAD_BYTES
                    self._evict()
                    is_stable = False
            headers.append(field)
            list_bytes += len(field[0]) + len(field[1]) + FIELD_OVERHEAD_BYTES
            if list_bytes > self._max_list_bytes:
                raise ValueError(f"the header list is larger than {self._max_list_bytes} bytes")
        return headers, is_stable

    def _find_field(self, index: int) -> Field:
        """Raises IndexError if neither table has the index."""
        if index > len(_STATIC_TABLE):
            return self._table[index - len(_STATIC_TABLE) - 1]
        if index == 0:
            raise IndexError("a field has the index 0")
        field: Field = _STATIC_TABLE[index - 1]
        return field

    def _evict(self) -> None:
        while self._table_bytes > self._max_table_bytes:
            name, value = self._table.pop()
            self._table_bytes -= len(name) + len(value) + FIELD_OVERHEAD_BYTES

    def store(self, block: bytes, parsed: Any) -> None:
        if len(block) > MAX_CACHED_BLOCK_BYTES:
            return
        if len(self.cache) >= MAX_CACHED_BLOCKS:
            self.cache.clear()
        self.cache[block] = parsed


def _read_string(block: bytes, at: int) -> tuple[bytes, int]:
    """Returns the string that begins at `at`, and the position after it (RFC 7541 §5.2)."""
    length, start = _read_integer(block, at, 0x7F)
    end = start + length
    if end > len(block):
        raise ValueError("a string is cut off")
    if not block[at] & 0x80:
        return block[start:end], end
    return decode_huffman(block[start:end]), end


def _read_integer(block: bytes, at: int, prefix_mask: int) -> tuple[int, int]:
    """Returns the integer that begins in the masked bits at `at`, and the position after it (RFC 7541 §5.1)."""
    value = block[at] & prefix_mask
    if value < prefix_mask:
        return value, at + 1
    rest, at = read_varint(block, at + 1)
    return value + rest, at


def encode_block(headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Encodes a block that is valid on every connection. Such blocks can be joined.

    The encoder of hpack 4 would write each block to its debug log, with the client's token.
    """
    pieces: list[bytes] = []
    for name, value in headers:
        if (name, value) in _FIELD_INDEXES:
            pieces.append(bytes((0x80 | _FIELD_INDEXES[name, value],)))
        elif index := _NAME_INDEXES.get(name):
            prefix = bytes((0x10 | index,)) if index < 15 else bytes((0x1F, index - 15))
            pieces += (prefix, _encode_length(len(value)), value)
        else:
            pieces.append(encode_field(name, value))
    return b"".join(pieces)


def encode_field(name: bytes, value: bytes) -> bytes:
    """Encodes a field that differs in each response, as a literal that is never indexed (RFC 7541 §6.2.3).

    The result can be appended to a block.
    """
    return b"".join((b"\x10", _encode_length(len(name)), name, _encode_length(len(value)), value))


def _encode_length(length: int) -> bytes:
    return bytes((length,)) if length < 0x7F else b"\x7f" + encode_varint(length - 0x7F)
