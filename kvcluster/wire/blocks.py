"""Encodes and decodes HTTP/2 header blocks with the hpack library, and caches decoded blocks where that is safe.

A gRPC client repeats the same block for every call. A block has the same meaning as long as the dynamic table has not
changed (RFC 7541 §2.3), so results are cached until a block changes the table. The blocks that we send never change the
peer's dynamic table, because every literal is sent as "never indexed"; so a block can be built once and sent on any
connection.

Upstream: golang.org/x/net/http2/hpack.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from hpack import Decoder, Encoder, HPACKError

from kvcluster.support.encoding.varints import encode_varint, read_varint

MAX_CACHED_BLOCKS: Final = 64
"""A client repeats about one block for each method that it calls. Beyond the limit, the cache is cleared."""
MAX_CACHED_BLOCK_BYTES: Final = 4096
"""Larger blocks are decoded each time, so that the cached blocks of a connection take at most 256 KiB."""


class BlockError(ValueError):
    """A block that cannot be decoded. The connection must be closed, because its compression state is lost."""


class BlockDecoder:
    """Decodes the header blocks that one connection receives. `cache` has the values from `store`, by block."""

    __slots__ = ("cache", "_decoder")

    def __init__(self, max_list_bytes: int) -> None:
        self._decoder = Decoder(max_header_list_size=max_list_bytes)
        self.cache: dict[bytes, Any] = {}

    def decode(self, block: bytes) -> tuple[list[Any], bool]:
        """Returns (headers, whether they may be cached). Raises BlockError."""
        try:
            headers = list(self._decoder.decode(block, raw=True))
            is_stable = not _changes_table(block)
        except (HPACKError, ValueError, IndexError, OverflowError) as error:
            raise BlockError(f"header block: {error}") from error
        if not is_stable:
            self.cache.clear()
        return headers, is_stable

    def store(self, block: bytes, parsed: Any) -> None:
        if len(block) > MAX_CACHED_BLOCK_BYTES:
            return
        if len(self.cache) >= MAX_CACHED_BLOCKS:
            self.cache.clear()
        self.cache[block] = parsed


def _changes_table(block: bytes) -> bool:
    """Whether a valid block adds a field to the dynamic table (01xxxxxx) or resizes it (001xxxxx); RFC 7541 §6."""
    at = 0
    while at < len(block):
        if block[at] & 0x80:  # an indexed field
            _, at = _read_integer(block, at, 0x7F)
        elif block[at] & 0x60:
            return True
        else:  # a literal that is not indexed: the index of its name, or 0 and the name; then the value
            name_index, at = _read_integer(block, at, 0x0F)
            for _ in range(1 if name_index else 2):
                length, at = _read_integer(block, at, 0x7F)
                at += length
    return False


def _read_integer(block: bytes, at: int, prefix_mask: int) -> tuple[int, int]:
    """Returns the integer that begins in the masked bits at `at`, and the position after it (RFC 7541 §5.1)."""
    value = block[at] & prefix_mask
    if value < prefix_mask:
        return value, at + 1
    rest, at = read_varint(block, at + 1)
    return value + rest, at


def encode_block(headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Encodes a block that is valid on every connection. Such blocks can be joined."""
    return bytes(Encoder().encode([(name, value, True) for name, value in headers], huffman=False))


def encode_field(name: bytes, value: bytes) -> bytes:
    """Encodes a field that differs in each response, as a literal that is never indexed (RFC 7541 §6.2.3).

    The result can be appended to a block. `encode_block` would take longer than the rest of a small response.
    """
    return b"".join((b"\x10", _encode_length(len(name)), name, _encode_length(len(value)), value))


def _encode_length(length: int) -> bytes:
    return bytes((length,)) if length < 0x7F else b"\x7f" + encode_varint(length - 0x7F)
