"""Splitting a stream of chunks into lines."""

from __future__ import annotations

from collections.abc import AsyncIterator

from hypothesis import given
from hypothesis import strategies as st

from apiserver.objects.meta import split_lines


async def read(chunks: list[bytes]) -> list[bytes]:
    async def stream() -> AsyncIterator[bytes]:
        for chunk in chunks:
            yield chunk

    return [line async for line in split_lines(stream())]


async def test_lines_can_span_chunks():
    assert await read([b"first li", b"ne\n\nthird\n", b"no newl", b"ine"]) == [
        b"first line",
        b"",
        b"third",
        b"no newline",
    ]


@given(st.lists(st.text("a\n", max_size=6)))
async def test_lines_do_not_depend_on_the_chunks(texts: list[str]):
    chunks = [text.encode() for text in texts]
    assert await read(chunks) == await read([b"".join(chunks)])
