"""Compresses responses with gzip at level 1, as kube-apiserver does.

Go's clients accept gzip by default, and zlib would take 60 % of the CPU time of a long list. The library ISA-L compresses a
list of pods eight times as fast, and its result is a quarter smaller.
"""

from __future__ import annotations

import struct
import zlib

from kvcluster.support.encoding.deflate import Compressor, compressobj, crc32

LEVEL = 1
"""Upstream's defaultGzipContentEncodingLevel."""
_GZIP_WBITS = zlib.MAX_WBITS | 16
GZIP_HEADER = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x04\xff"
"""The start of a gzip stream: DEFLATE, no name, no time, the fastest level, an unknown system (RFC 1952, 2.3)."""
_LAST_BLOCK = b"\x03\x00"
"""An empty DEFLATE block that is marked as the last one (RFC 1951, 3.2.3)."""


def create_compressor() -> Compressor:
    return compressobj(LEVEL, zlib.DEFLATED, _GZIP_WBITS)


def compress(*parts: bytes) -> bytes:
    """Compresses a whole body, without joining its parts first."""
    compressor = create_compressor()
    compressed = [compressor.compress(part) for part in parts]
    compressed.append(compressor.flush())
    return b"".join(compressed)


def deflate_chunk(chunk: bytes) -> bytes:
    """Compresses a part of a body without references to other parts, so that responses can share the result.

    A gzip stream consists of GZIP_HEADER, any number of such results, and a GzipTrailer.
    """
    compressor = compressobj(LEVEL, zlib.DEFLATED, -zlib.MAX_WBITS)  # a negative size means no header or trailer
    return compressor.compress(chunk) + compressor.flush(zlib.Z_SYNC_FLUSH)


class GzipTrailer:
    """The end of a gzip stream, which has the checksum and the size of the uncompressed chunks."""

    def __init__(self) -> None:
        self._checksum = 0
        self._size_bytes = 0

    def add(self, chunk: bytes) -> int:
        """Records the next chunk, and returns the checksum of that chunk alone."""
        checksum = crc32(chunk)
        self._checksum = zlib.crc32_combine(self._checksum, checksum, len(chunk))
        self._size_bytes += len(chunk)
        return checksum

    def encode(self) -> bytes:
        return _LAST_BLOCK + struct.pack("<II", self._checksum, self._size_bytes % 2**32)
