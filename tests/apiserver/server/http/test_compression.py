"""Responses are valid gzip, with ISA-L and without it."""

from __future__ import annotations

import gzip
from random import Random

import pytest

from apiserver.server.http.encoding import compression
from tests.helpers.without_isal import hide_isal


@pytest.mark.parametrize("hides_isal", [False, True])
def test_a_body_in_parts_is_one_gzip_stream(monkeypatch: pytest.MonkeyPatch, hides_isal: bool):
    if hides_isal:
        hide_isal(monkeypatch, compression)
    parts = [b"", b"head", Random(1).randbytes(300_000), b"", b"item" * 300_000, b""]
    assert gzip.decompress(compression.compress(*parts)) == b"".join(parts)


def test_isal_is_used_where_it_is_installed():
    isal_zlib = pytest.importorskip("isal.isal_zlib")
    assert type(compression.create_compressor()) is type(isal_zlib.compressobj())


@pytest.mark.parametrize("hides_isal", [False, True])
def test_chunks_that_are_compressed_separately_form_one_gzip_stream(monkeypatch: pytest.MonkeyPatch, hides_isal: bool):
    if hides_isal:
        hide_isal(monkeypatch, compression)
    chunks = [b"", b"head", Random(1).randbytes(300_000), b"", b"item" * 300_000, b""]
    stream = compression.GZIP_HEADER
    trailer = compression.GzipTrailer()
    for chunk in chunks:
        stream += compression.deflate_chunk(chunk)
        trailer.add(chunk)
    assert gzip.decompress(stream + trailer.encode()) == b"".join(chunks)
