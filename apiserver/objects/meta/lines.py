"""Splits a stream of bytes, such as a watch or a log, into lines."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator


async def split_lines(chunks: AsyncIterable[bytes]) -> AsyncIterator[bytes]:
    """Yields the lines, of any length, without their newlines."""
    pending: list[bytes] = []
    async for chunk in chunks:
        head, newline, rest = chunk.partition(b"\n")
        pending.append(head)
        if not newline:
            continue
        yield b"".join(pending)
        lines = rest.split(b"\n")
        pending = [lines.pop()]
        for line in lines:
            yield line
    if any(pending):
        yield b"".join(pending)
