"""The reader for bbolt files returns what our writer wrote, and raises BoltError for corrupt files."""

from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from kvcluster.bolt import BoltError, BoltReader
from kvcluster.bolt.writer import PAGE_BYTES
from tests.helpers.repetitions import more_examples
from tests.kvcluster.bolt.test_writer import write

BUCKETS = {b"few": {b"a": b"1", b"b": b""}, b"many": {b"%05d" % number: bytes(number % 99) for number in range(5000)},
           b"large": {b"k": bytes(3 * PAGE_BYTES)}, b"none": {}}  # fmt: skip
FILE = write(BUCKETS)


def test_items_are_returned_in_order():
    reader = BoltReader(FILE)
    assert {name: dict(reader.items(name)) for name in BUCKETS} == BUCKETS
    assert [key for key, _ in reader.items(b"many")] == sorted(BUCKETS[b"many"])
    assert list(reader.items(b"nothing")) == []


@pytest.mark.integration
@more_examples(4)
@given(st.lists(st.tuples(st.integers(0, len(FILE) - 1), st.integers(0, 255)), min_size=1, max_size=20), st.booleans())
@example([(len(FILE) - 1, 255)], False)
@example([(388_862, 255)], False)  # a page number that is too large for any file
def test_corrupt_files_raise_only_bolt_errors(changes: list[tuple[int, int]], is_cut: bool):
    """Damage that the format cannot detect gives different items."""
    corrupt = bytearray(FILE)
    for position, byte in changes:
        corrupt[position // PAGE_BYTES * PAGE_BYTES + position % 64] = byte  # within the headers of pages and items
    try:
        reader = BoltReader(bytes(corrupt[: changes[0][0]] if is_cut else corrupt))
        for name in BUCKETS:
            list(reader.items(name))
    except BoltError:
        pass


@pytest.mark.parametrize("data", [b"", bytes(PAGE_BYTES * 4), b"x" * PAGE_BYTES * 2])
def test_files_of_other_formats_are_rejected(data: bytes):
    with pytest.raises(BoltError, match="no valid bbolt meta page found"):
        BoltReader(data)
