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
PAUSE_BYTES = 32 * 1024
"""`BoltWriter.write` yields when it has written this much. A pause after each page would cost a tenth of the time."""

PAGE_HEADER = Struct("<QHHI")  # id, flags, count, overflow
BRANCH_ELEMENT = Struct("<IIQ")  # position, key size, page
LEAF_ELEMENT = Struct("<IIII")  # flags, position, key size, value size
BUCKET_HEADER = Struct("<QQ")  # root page, sequence
META_BODY = Struct("<IIIIQQQQQ")  # magic, version, page size, flags, root, sequence, freelist, pages, transaction
CHECKSUM = Struct("<Q")
_ZEROS = bytes(PAGE_BYTES)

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

    def __init__(self, *, is_dry: bool = False, pause_items: int = 512) -> None:
        self._is_dry = is_dry
        self._pause_items = pause_items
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

    def write(self, name: bytes, items: Iterable[Item]) -> Generator[int]:
        """Writes a bucket incrementally.

        It yields after PAUSE_BYTES, or after `pause_items` items: the number of items since the last time.

        Args:
            name: The name of the bucket.
            items: Sorted by key, without duplicates.
        """
        root = yield from self._write_tree(items, 0)
        self._buckets.append((name, BUCKET_HEADER.pack(root, 0)))

    def finish(self) -> None:
        tree = self._write_tree(self._buckets, BUCKET)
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

    def _write_tree(self, items: Iterable[Item], flags: int) -> Generator[int, None, int]:
        """Writes a B+tree bottom-up, and returns the ID of its root page. All its elements have these flags."""
        level: list[tuple[bytes, int]] = []  # first key and page of each node
        node: list[Item] = []
        size = PAGE_HEADER.size
        element_bytes = LEAF_ELEMENT.size
        count = written_bytes = 0  # since the last pause
        for item in items:
            key, value = item
            item_size = element_bytes + len(key) + len(value)
            if size + item_size > PAGE_BYTES and node:
                level.append((node[0][0], self._add_leaf(node, size, flags)))
                written_bytes += size
                node, size = [], PAGE_HEADER.size
            node.append(item)
            size += item_size
            count += 1
            if count == self._pause_items or written_bytes >= PAUSE_BYTES:
                yield count
                count = written_bytes = 0
        if node or not level:
            level.append((node[0][0] if node else b"", self._add_leaf(node, size, flags)))
        yield count
        while len(level) > 1:
            children, level = level, []
            for branch in self._branches(children):
                level.append(branch)
                yield 1
        return level[0][1]

    def _branches(self, level: list[tuple[bytes, int]]) -> Generator[tuple[bytes, int]]:
        node: list[tuple[bytes, int]] = []
        size = PAGE_HEADER.size
        for child in level:
            item_size = BRANCH_ELEMENT.size + len(child[0])
            if len(node) >= 2 and size + item_size > PAGE_BYTES:
                yield node[0][0], self._add_branch(node, size)
                node, size = [], PAGE_HEADER.size
            node.append(child)
            size += item_size
        yield node[0][0], self._add_branch(node, size)

    def _add_leaf(self, node: list[Item], size_bytes: int, flags: int) -> int:
        if self._is_dry:
            return self._reserve(size_bytes)
        pack, element_bytes = LEAF_ELEMENT.pack, LEAF_ELEMENT.size
        headers: list[bytes] = []
        payloads: list[bytes] = []
        position = len(node) * element_bytes  # the offset of an item from its element
        for item in node:
            key_bytes, value_bytes = len(item[0]), len(item[1])
            headers.append(pack(flags, position, key_bytes, value_bytes))
            payloads += item
            position += key_bytes + value_bytes - element_bytes
        return self._add_page(LEAF, headers, payloads, size_bytes)

    def _add_branch(self, node: list[tuple[bytes, int]], size_bytes: int) -> int:
        if self._is_dry:
            return self._reserve(size_bytes)
        headers = []
        position = len(node) * BRANCH_ELEMENT.size
        for key, page in node:
            headers.append(BRANCH_ELEMENT.pack(position, len(key), page))
            position += len(key) - BRANCH_ELEMENT.size
        return self._add_page(BRANCH, headers, [key for key, _ in node], size_bytes)

    def _add_page(self, flags: int, headers: list[bytes], payloads: list[bytes], size_bytes: int) -> int:
        """Builds a page from the headers of its elements, and their keys and values. `size_bytes` includes its own header."""
        page = self._reserve(size_bytes)
        header = PAGE_HEADER.pack(page, flags, len(headers), self._next_page - page - 1)
        self.chunks.append(b"".join([header, *headers, *payloads, _ZEROS[: -size_bytes % PAGE_BYTES]]))
        return page

    def _reserve(self, size_bytes: int) -> int:
        """Returns the ID of a new page, which may overflow into the next ones."""
        page = self._next_page
        self._next_page += -(-size_bytes // PAGE_BYTES)
        return page
