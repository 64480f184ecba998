"""Our Huffman decoder accepts and rejects the same strings as the library hpack."""

from __future__ import annotations

import pytest
from hpack import Decoder, Encoder, HPACKError
from hypothesis import example, given
from hypothesis import strategies as st

from kvcluster.wire.blocks import BlockDecoder
from kvcluster.wire.huffman import decode_huffman


def test_every_symbol_is_decoded():
    headers = [(b"name", bytes(range(256)))]
    assert BlockDecoder(4096).decode(Encoder().encode(headers, huffman=True))[0] == headers


@given(st.binary(max_size=12))
@example(bytes.fromhex("f1e3c2e5f23a6ba0ab90f4ff"))  # RFC 7541, C.4.1
@example(b"\xff")  # eight bits of padding
@example(b"\x00")  # padding with zeros
@example(b"\xff\xff\xff\xff")  # EOS
def test_any_bytes_have_the_result_of_the_library(encoded: bytes):
    try:
        ((_, expected),) = Decoder().decode(bytes([0x11, 0x80 | len(encoded)]) + encoded, raw=True)
    except HPACKError:
        with pytest.raises(ValueError, match="Huffman"):
            decode_huffman(encoded)
    else:
        assert decode_huffman(encoded) == expected
