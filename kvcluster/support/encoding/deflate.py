"""The fastest installed implementation of DEFLATE and CRC-32: the library ISA-L, or else zlib.

The functions take the arguments of their namesakes in `zlib`, but ISA-L has only the levels 0 to 3. Each library reads what
the other has written, and their checksums are equal. Their compressed bytes differ, so never compare or hash those.
"""

from __future__ import annotations

import zlib
from collections.abc import Buffer, Callable
from typing import Protocol


class Compressor(Protocol):
    """Compresses one stream in parts. `flush` returns the end of the result."""

    def compress(self, data: bytes, /) -> bytes: ...

    def flush(self, mode: int = ..., /) -> bytes: ...


class Checksum(Protocol):
    """Returns the checksum of the data. `value` is that of the bytes before it."""

    def __call__(self, data: Buffer, value: int = 0, /) -> int: ...


compress: Callable[[bytes, int], bytes]
compressobj: Callable[[int, int, int], Compressor]
crc32: Checksum
decompress: Callable[[bytes], bytes]
try:
    from isal import isal_zlib

    compress = isal_zlib.compress
    compressobj = isal_zlib.compressobj
    crc32 = isal_zlib.crc32
    decompress = isal_zlib.decompress
except ImportError:  # isal is a dependency only on the CPUs for which it has wheels
    compress = zlib.compress
    compressobj = zlib.compressobj
    crc32 = zlib.crc32
    decompress = zlib.decompress
