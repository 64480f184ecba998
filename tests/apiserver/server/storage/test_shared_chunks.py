"""The readers of a list share its encoded chunks, up to a limit."""

from __future__ import annotations

from apiserver.server.storage import MAX_SHARED_BYTES, SharedChunks


def test_a_chunk_that_two_readers_have_encoded_counts_once():
    shared = SharedChunks()
    half = bytes(MAX_SHARED_BYTES // 2)
    for key in ("first", "first", "second", "third"):
        shared.put(key, half, 1)
    assert [key for key in ("first", "second", "third") if shared.find(key)] == ["first", "second"]
