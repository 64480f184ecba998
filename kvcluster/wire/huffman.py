"""Decodes the Huffman code of HPACK (RFC 7541 §5.2), one byte at a time.

The library hpack decodes only whole header blocks, and half a byte at a time. Each new path of a request is such a string.

A sequence of bits is an integer with an additional leading 1, so 0b1_001 stands for 001. The state of the decoder is the
sequence since the last complete code.
"""

from __future__ import annotations

from functools import cache

from hpack import Encoder

_NO_BITS = 1
_END_OF_STRING = 2**31 - 1
"""The code EOS, which has 30 ones. It must not occur in a string."""
_PADDINGS = frozenset(2 ** (count + 1) - 1 for count in range(8))
"""The valid final states: up to seven ones."""


def decode_huffman(encoded: bytes) -> bytes:
    """Returns the decoded string. Raises ValueError for invalid padding, or for the code EOS."""
    state = _NO_BITS
    parts = []
    for byte in encoded:
        state, decoded = _read_byte(state, byte)
        parts.append(decoded)
    if state not in _PADDINGS:
        raise ValueError("a Huffman string has invalid padding")
    return b"".join(parts)


@cache  # there are 256 states, and ordinary headers use a few thousand of the pairs
def _read_byte(state: int, byte: int) -> tuple[int, bytes]:
    """Returns the next state, and the symbols that the byte completes."""
    symbols = _find_symbols()
    decoded = []
    for position in reversed(range(8)):
        state = (state << 1) | ((byte >> position) & 1)
        if state == _END_OF_STRING:
            raise ValueError("a Huffman string contains EOS")
        if state in symbols:
            decoded.append(symbols[state])
            state = _NO_BITS
    return state, bytes(decoded)


@cache
def _find_symbols() -> dict[int, int]:
    """Returns the symbol of each code. hpack's table is not public, so this asks its encoder."""
    encoder = Encoder()
    symbols = {}
    for symbol in range(256):
        # The block has one byte for the name and one for the length. Then eight codes of N bits take exactly N bytes.
        block = encoder.encode([(b":path", bytes([symbol]) * 8, True)], huffman=True)
        length_bits = len(block) - 2
        code = int.from_bytes(block[2:]) >> (7 * length_bits)
        symbols[(1 << length_bits) | code] = symbol
    return symbols
