"""Writes a bbolt database in one pass: the items of each bucket, then the tree of buckets, then the meta pages.

    page 0, 1   meta: the root page, the number of pages, and a checksum (FNV-1a)
    page 2 …    the leaf pages of a bucket, then its branch pages, level by level; then the next bucket; last the root bucket

The page size is PAGE_BYTES; a larger item overflows into the pages after it. There is no freelist, because no page is free;
bbolt rebuilds the list if it is missing. Numbers are little endian.

Upstream: go.etcd.io/bbolt.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from struct import Struct

PAGE_BYTES = 4096
MAGIC, VERSION = 0xED0CDAED, 2
BRANCH = 0x01
LEAF = 0x02
META = 0x04
BUCKET = 0x01
"""Flag of a leaf element whose value is the header of a nested bucket."""

NO_FREELIST = (1 << 64) - 1
FIRST_PAGE = 2

PAGE_HEADER = Struct("<QHHI")  # id, flags, count, overflow
BRANCH_ELEMENT = Struct("<IIQ")  # position, key size, page
LEAF_ELEMENT = Struct("<IIII")  # flags, position, key size, value size
BUCKET_HEADER = Struct("<QQ")  # root page, sequence
META_BODY = Struct("<IIIIQQQQQ")  # magic, version, page size, flags, root, sequence, freelist, pages, transaction
CHECKSUM = Struct("<Q")

Item = tuple[bytes, bytes]


def fnv1a(data: bytes) -> int:
    """Returns the 64-bit FNV-1a hash."""
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 & 0xFFFFFFFFFFFFFFFF
    return value


class BoltWriter:
    """Builds a bbolt file.

    Call `write` for each bucket, in the order of their names, then `finish`. The joined `chunks` are the file.

    A caller that cannot keep the file in memory calls `take_pages` as it goes. The meta pages are known only at the end.
    To learn them in advance, it first writes the same items with `is_dry`, which builds no other page.
    """

    def __init__(self, *, is_dry: bool = False) -> None:
        self._is_dry = is_dry
        self.chunks: list[bytes] = [b""]  # the meta pages; filled in by `finish`
        self._next_page = FIRST_PAGE
        self._buckets: list[Item] = []

    @property
    def size_bytes(self) -> int:
        return self._next_page * PAGE_BYTES

    def take_pages(self) -> list[bytes]:
        """Removes and returns the pages that were written since the last call. The meta pages stay in `chunks`."""
        pages = self.chunks[1:]
        del self.chunks[1:]
        return pages

    def write(self, name: bytes, items: Iterable[Item | None]) -> Generator[None]:
        """Writes a bucket. Yields after each item, so that the caller can work incrementally.

        Args:
            name: The name of the bucket.
            items: Sorted by key, without duplicates. None makes this generator yield without writing.
        """
        root = yield from self._write_tree(None if item is None else (0, *item) for item in items)
        self._buckets.append((name, BUCKET_HEADER.pack(root, 0)))

    def finish(self) -> None:
        tree = self._write_tree((BUCKET, name, header) for name, header in self._buckets)
        while True:
            try:
                next(tree)
            except StopIteration as end:
                root: int = end.value
                break
        pages = self._next_page
        metas = []
        for number in range(FIRST_PAGE):
            body = META_BODY.pack(MAGIC, VERSION, PAGE_BYTES, 0, root, 0, NO_FREELIST, pages, number)
            page = PAGE_HEADER.pack(number, META, 0, 0) + body + CHECKSUM.pack(fnv1a(body))
            metas.append(page.ljust(PAGE_BYTES, b"\0"))
        self.chunks[0] = b"".join(metas)

    def _write_tree(self, items: Iterable[tuple[int, bytes, bytes] | None]) -> Generator[None, None, int]:
        """Writes a B+tree bottom-up, and returns the ID of its root page."""
        level: list[tuple[bytes, int]] = []  # first key and page of each node
        node: list[tuple[int, bytes, bytes]] = []
        size = PAGE_HEADER.size
        for item in items:
            if item is None:
                yield
                continue
            item_size = LEAF_ELEMENT.size + len(item[1]) + len(item[2])
            if node and size + item_size > PAGE_BYTES:
                level.append((node[0][1], self._add_leaf(node, size)))
                node, size = [], PAGE_HEADER.size
            node.append(item)
            size += item_size
            yield
        if node or not level:
            level.append((node[0][1] if node else b"", self._add_leaf(node, size)))
        while len(level) > 1:
            children, level = level, []
            for branch in self._branches(children):
                level.append(branch)
                yield
        return level[0][1]

    def _branches(self, level: list[tuple[bytes, int]]) -> Generator[tuple[bytes, int]]:
        node: list[tuple[bytes, int]] = []
        size = PAGE_HEADER.size
        for child in level:
            item_size = BRANCH_ELEMENT.size + len(child[0])
            if len(node) >= 2 and size + item_size > PAGE_BYTES:
                yield node[0][0], self._add_branch(node)
                node, size = [], PAGE_HEADER.size
            node.append(child)
            size += item_size
        yield node[0][0], self._add_branch(node)

    def _add_leaf(self, node: list[tuple[int, bytes, bytes]], size_bytes: int) -> int:
        if self._is_dry:
            return self._reserve(size_bytes)
        headers: list[bytes] = []
        payloads: list[bytes] = []
        position = len(node) * LEAF_ELEMENT.size  # the offset of the first item from the first element
        for number, (flags, key, value) in enumerate(node):
            headers.append(LEAF_ELEMENT.pack(flags, position - number * LEAF_ELEMENT.size, len(key), len(value)))
            payloads += (key, value)
            position += len(key) + len(value)
        return self._add_page(LEAF, len(node), b"".join((*headers, *payloads)))

    def _add_branch(self, node: list[tuple[bytes, int]]) -> int:
        headers = []
        position = len(node) * BRANCH_ELEMENT.size
        for number, (key, page) in enumerate(node):
            headers.append(BRANCH_ELEMENT.pack(position - number * BRANCH_ELEMENT.size, len(key), page))
            position += len(key)
        return self._add_page(BRANCH, len(node), b"".join((*headers, *(key for key, _ in node))))

    def _add_page(self, flags: int, count: int, body: bytes) -> int:
        page = self._reserve(PAGE_HEADER.size + len(body))
        if not self._is_dry:
            pages = self._next_page - page
            self.chunks.append(
                (PAGE_HEADER.pack(page, flags, count, pages - 1) + body).ljust(pages * PAGE_BYTES, b"\0")
            )
        return page

    def _reserve(self, size_bytes: int) -> int:
        """Returns the ID of a new page, which may overflow into the next ones."""
        page = self._next_page
        self._next_page += -(-size_bytes // PAGE_BYTES)
        return page
