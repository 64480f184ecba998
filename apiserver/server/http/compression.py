"""Compresses responses with gzip at level 1, as kube-apiserver does.

Go's clients accept gzip by default, and zlib would take 60 % of the CPU time of a long list. The library ISA-L compresses a
list of pods eight times as fast, and its result is a quarter smaller.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import Protocol

LEVEL = 1
"""Upstream's defaultGzipContentEncodingLevel."""
_GZIP_WBITS = zlib.MAX_WBITS | 16


class Compressor(Protocol):
    """Compresses one body in parts. `flush` returns the end of the result."""

    def compress(self, data: bytes, /) -> bytes: ...

    def flush(self) -> bytes: ...


_compressobj: Callable[[int, int, int], Compressor]
try:
    from isal import isal_zlib

    _compressobj = isal_zlib.compressobj
except ImportError:  # it is a dependency only on the processors for which it has wheels
    _compressobj = zlib.compressobj


def create_compressor() -> Compressor:
    return _compressobj(LEVEL, zlib.DEFLATED, _GZIP_WBITS)


def compress(*parts: bytes) -> bytes:
    """Compresses a whole body, without joining its parts first."""
    compressor = create_compressor()
    compressed = [compressor.compress(part) for part in parts]
    compressed.append(compressor.flush())
    return b"".join(compressed)
