"""The cold section of a snapshot (snapshot.py): the slabs and the leaves of the cold index, as they are in memory.

    section   maximum keys of a leaf u32 | number of slabs u32 | number of leaves u32 | live bytes u64 | slabs | leaves
    slab      number u32 | number of promoted records u32 | their positions u32 | the slab (slabs.py)
    leaf      length of the bound u32 | number of keys u32 | is sorted u8 | bound | locations u64 | fingerprints u8

All numbers are little endian. The work depends on the number of slabs and leaves, not on the number or the order of the keys.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from struct import Struct
from typing import Final

from kvcluster.mvcc.chunks import ChunkReader, Part, encode_array
from kvcluster.mvcc.cold_index import ColdContent, Leaf
from kvcluster.mvcc.slabs import read_slab

_SECTION: Final = Struct("<IIIQ")
_SLAB: Final = Struct("<II")
_LEAF: Final = Struct("<II?")


def encode_slabs(content: ColdContent) -> Iterator[tuple[list[Part], int]]:
    """Yields the section up to its leaves: some parts at a time, and the size of their payload, which is not a copy."""
    yield [_SECTION.pack(content.leaf_keys, len(content.slabs), len(content.leaves), content.live_bytes)], 0
    for (number, slab), promoted in zip(content.slabs.items(), content.promoted, strict=True):
        header = _SLAB.pack(number, len(promoted)) + encode_array("I", promoted)
        yield [header, slab.encode_arrays, slab.payload()], slab.size_bytes


def encode_leaves(content: ColdContent) -> Iterator[bytes]:
    """Yields the rest of the section. The leaves are copied, because the index changes them later."""
    for bound, leaf in zip(content.bounds, content.leaves, strict=True):
        header = _LEAF.pack(len(bound), len(leaf.locations), leaf.is_sorted)
        yield header + bound + encode_array("Q", leaf.locations) + bytes(leaf.fingerprints)


def read_cold_section(source: ChunkReader) -> Generator[int, None, ColdContent]:
    """Reads the section, and yields the size of each slab and leaf. Raises EOFError or IndexError if it is corrupt."""
    yield from source.wait_for(_SECTION.size)
    leaf_keys, slab_count, leaf_count, live_bytes = _SECTION.unpack(source.read(_SECTION.size))
    content = ColdContent(leaf_keys, live_bytes, {}, [], [], [])
    for _ in range(slab_count):
        yield from source.wait_for(_SLAB.size)
        number, promoted_count = _SLAB.unpack(source.read(_SLAB.size))
        yield from source.wait_for(4 * promoted_count)
        content.promoted.append(source.read_array("I", promoted_count))
        slab = yield from read_slab(source)
        content.slabs[number] = slab
        yield slab.size_bytes
    for _ in range(leaf_count):
        yield from source.wait_for(_LEAF.size)
        bound_length, count, is_sorted = _LEAF.unpack(source.read(_LEAF.size))
        yield from source.wait_for(bound_length + 9 * count)
        content.bounds.append(source.read(bound_length))
        content.leaves.append(Leaf(source.read_array("Q", count), bytearray(source.read(count)), is_sorted))
        yield bound_length + 9 * count
    return content
