"""Cuts a stream of bytes into chunks of one size."""

from __future__ import annotations

from collections.abc import Iterable, Iterator


def resize_chunks(chunks: Iterable[bytes], size_bytes: int) -> Iterator[bytes]:
    """Yields the same bytes in chunks of `size_bytes`. The last one may be shorter, but is not empty."""
    pieces: list[memoryview] = []
    missing_bytes = size_bytes
    for chunk in chunks:
        rest = memoryview(chunk)
        while len(rest) >= missing_bytes:
            yield b"".join([*pieces, rest[:missing_bytes]])
            rest = rest[missing_bytes:]
            pieces = []
            missing_bytes = size_bytes
        if rest:
            pieces.append(rest)
            missing_bytes -= len(rest)
    if pieces:
        yield b"".join(pieces)
