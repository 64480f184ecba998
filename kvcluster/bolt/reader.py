"""Reads a bbolt database: the items of its top-level buckets, in key order.

writer.py describes the page layout. The first two pages are meta pages, of which the valid one with the higher
transaction ID is used. A small bucket is inline: its only page is stored in the bucket's value in the parent page.

Upstream: go.etcd.io/bbolt.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from struct import error as StructError
from typing import Protocol

from kvcluster.bolt.writer import (
    BRANCH,
    BRANCH_ELEMENT,
    BUCKET,
    BUCKET_HEADER,
    CHECKSUM,
    LEAF,
    LEAF_ELEMENT,
    MAGIC,
    META_BODY,
    PAGE_HEADER,
    VERSION,
    Item,
    fnv1a,
)

PAGE_SIZES = (4096, 8192, 16384, 32768, 65536)
_CORRUPTION_ERRORS = (StructError, IndexError, OverflowError)
"""The exceptions raised by reading beyond a page or at an invalid offset."""


class BoltError(ValueError):
    """The data is not a bbolt database, or is corrupt."""


class Database(Protocol):
    """The content of a bbolt file: `bytes`, or an object that reads each slice when it is needed."""

    def __len__(self) -> int: ...

    def __getitem__(self, part: slice, /) -> bytes: ...


class BoltReader:
    """Reads the top-level buckets of a bbolt file, page by page."""

    def __init__(self, data: Database) -> None:
        """Finds the buckets. Raises BoltError."""
        self._data = data
        metas = [meta for at in (0, *PAGE_SIZES) if (meta := self._find_meta(at)) is not None]
        if not metas:
            raise BoltError("no valid bbolt meta page found")
        _, self._page_bytes, root = max(metas)
        try:
            self._buckets = dict(_read_elements(self._find_leaves(root), BUCKET))
        except _CORRUPTION_ERRORS as error:
            raise BoltError("the database is corrupt") from error

    def _find_meta(self, at: int) -> tuple[int, int, int] | None:
        """Returns (transaction ID, page size, root page) of the meta page at an offset, or None if it is invalid."""
        begin = at + PAGE_HEADER.size
        body = self._data[begin : begin + META_BODY.size]
        if len(self._data) < begin + META_BODY.size + CHECKSUM.size:
            return None
        magic, version, page_bytes, _, root, _, _, _, transaction = META_BODY.unpack(body)
        (checksum,) = CHECKSUM.unpack(self._data[begin + META_BODY.size : begin + META_BODY.size + CHECKSUM.size])
        is_intact = (magic, version, checksum) == (MAGIC, VERSION, fnv1a(body))
        is_valid = is_intact and page_bytes > 0 and at in (0, page_bytes)
        return (transaction, page_bytes, root) if is_valid else None

    def items(self, bucket: bytes) -> Iterator[Item]:
        """Yields the (key, value) items of a bucket, or nothing if it does not exist. Raises BoltError."""
        header = self._buckets.get(bucket)
        if header is None:
            return
        try:
            root, _ = BUCKET_HEADER.unpack_from(header)
            yield from _read_elements(self._find_leaves(root) if root else [header[BUCKET_HEADER.size :]])
        except _CORRUPTION_ERRORS as error:
            raise BoltError(f"the bucket {bucket.decode(errors='replace')} is corrupt") from error

    def _find_leaves(self, root: int) -> Iterator[bytes]:
        """Yields the pages below `root` that are no branches, in key order."""
        data, page_bytes = self._data, self._page_bytes
        is_visited = bytearray(len(data) // page_bytes + 1)  # corrupt pages may form a cycle
        pending = [root]
        while pending:
            number = pending.pop()
            if is_visited[number]:
                raise IndexError("a page is referenced twice")
            is_visited[number] = True
            begin = number * page_bytes
            page = data[begin : begin + page_bytes]
            _, flags, count, overflow = PAGE_HEADER.unpack_from(page)
            if overflow:
                page += data[begin + page_bytes : begin + (overflow + 1) * page_bytes]
            if flags & BRANCH and not flags & LEAF:
                for index in reversed(range(count)):
                    pending.append(BRANCH_ELEMENT.unpack_from(page, PAGE_HEADER.size + index * BRANCH_ELEMENT.size)[2])
            else:
                yield page


def _read_elements(leaves: Iterable[bytes], required_flags: int = 0) -> Iterator[Item]:
    """Yields (key, value) of the elements that have `required_flags`."""
    unpack, first, step = LEAF_ELEMENT.unpack_from, PAGE_HEADER.size, LEAF_ELEMENT.size
    for page in leaves:
        _, page_flags, count, _ = PAGE_HEADER.unpack_from(page)
        if not page_flags & LEAF:
            raise IndexError("unexpected page type")
        page_bytes = len(page)
        for at in range(first, first + count * step, step):
            flags, position, key_bytes, value_bytes = unpack(page, at)
            key = at + position
            value = key + key_bytes
            end = value + value_bytes
            if end > page_bytes:
                raise IndexError("an element extends beyond its page")
            if not required_flags or flags & required_flags:
                yield page[key:value], page[value:end]
