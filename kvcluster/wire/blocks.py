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
        table = self._decoder.header_table.dynamic_entries
        size, front = len(table), table[0] if table else None
        try:
            headers = list(self._decoder.decode(block, raw=True))
        except (HPACKError, ValueError, IndexError) as error:
            raise BlockError(f"header block: {error}") from error
        # A block may begin with a size change of the table (001xxxxx, RFC 7541 §6.3): it must be decoded every time.
        is_stable = len(table) == size and (table[0] if table else None) is front and not _resizes(block)
        if not is_stable:
            self.cache.clear()
        return headers, is_stable

    def store(self, block: bytes, parsed: Any) -> None:
        if len(block) > MAX_CACHED_BLOCK_BYTES:
            return
        if len(self.cache) >= MAX_CACHED_BLOCKS:
            self.cache.clear()
        self.cache[block] = parsed


def _resizes(block: bytes) -> bool:
    return bool(block) and block[0] & 0xE0 == 0x20


def encode_block(headers: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Encodes a block that is valid on every connection."""
    return bytes(Encoder().encode([(name, value, True) for name, value in headers], huffman=False))
