"""A header block may be cached exactly if it leaves HPACK's dynamic table alone."""

from hpack import Encoder, HeaderTuple, NeverIndexedHeaderTuple
from hypothesis import given
from hypothesis import strategies as st

from kvcluster.wire.blocks import BlockDecoder

# "authorization" has an index, and the long value a length, that need a second byte.
NAMES = st.sampled_from([b":path", b"authorization", b"token"])
LITERALS = st.builds(NeverIndexedHeaderTuple, NAMES, st.binary(max_size=8) | st.just(b"@" * 300))
FIELDS = st.lists(LITERALS | st.just(HeaderTuple(b":method", b"POST")), max_size=4)


def is_cached(block: bytes) -> bool:
    return BlockDecoder(65536).decode(block)[1]


@given(FIELDS, FIELDS, st.booleans())
def test_only_a_block_without_new_entries_is_cached(before: list[HeaderTuple], after: list[HeaderTuple], huffman: bool):
    assert is_cached(Encoder().encode([*before, *after], huffman))
    assert not is_cached(Encoder().encode([*before, HeaderTuple(b"new", b"entry"), *after], huffman))


def test_a_block_that_resizes_the_table_is_not_cached():
    encoder = Encoder()
    encoder.header_table_size = 100
    assert not is_cached(encoder.encode([(b":method", b"POST")]))
