"""The node port allocator for Services, backed by a bitmap in the store.

The bitmap is a RangeAllocation at /registry/ranges/servicenodeports, as in Kubernetes: one bit for each port of the range. A
server replaces it only if it has not changed since the server read it, so no port is given to two services. All ports of a
service are allocated by one write. Each write has a new uid, by which a server recognizes its own write if the store responds
with an error.

If a server crashes before it stores the Service, the allocated ports leak. This is acceptable: a range has thousands of ports.

Upstream: pkg/registry/core/service/portallocator.
"""

from __future__ import annotations

import zlib
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable, Iterable, Sequence
from itertools import chain, islice
from uuid import uuid4

import orjson

from apiserver.errors import StatusError, internal_error
from apiserver.server.storage import put_if_unchanged, read_with_retries
from kvcluster.client import Client

KEY = b"/registry/ranges/servicenodeports"
MAX_ATTEMPTS = 100
"""The attempts to update the bitmap of ports before the request fails.

Each conflict means that another writer has succeeded, so only this many concurrent writers can exhaust them.
"""

MIN_STATIC, MAX_STATIC = 16, 128
"""The size limits of the static band: the first 32nd of the range, preferred for requested ports (KEP-3668)."""
DRY_RUN_PORT = 32769
"""The first node port that a dry run reports."""

OUT_OF_RANGE = "provided port is not in the valid range. The range of valid ports is {0}-{1}"
ALREADY_ALLOCATED = "provided port is already allocated"

FindUsed = Callable[[], Awaitable[Iterable[int]]]
"""A callback that returns the node ports of all stored Services. It is called if the store has no bitmap."""


class PortTakenError(Exception):
    """A requested port is in use or outside of the range; the message says which. `position` is that of the request."""

    def __init__(self, position: int, message: str) -> None:
        super().__init__(message)
        self.position = position


class NodePortAllocator:
    def __init__(self, kv: Client, ports: range, find_used: FindUsed) -> None:
        self._kv = kv
        self.ports = ports
        self._find_used = find_used
        self._bits = 0
        self._revision = -1  # the bitmap's revision; -1 if not read yet, 0 if the store has none

    async def allocate(self, wanted: Sequence[int], seed: str) -> list[int]:
        """Allocates the `wanted` ports, and a free one for each 0 among them. Returns them in the same order.

        `seed` determines where in the range the search starts. Raises PortTakenError, or StatusError 500 if the range
        is full.
        """

        def change(bits: int) -> tuple[int, list[int]]:
            for position, port in enumerate(wanted):
                if port and port not in self.ports:
                    raise PortTakenError(position, OUT_OF_RANGE.format(self.ports[0], self.ports[-1]))
                if bits & self._mask([port]):
                    raise PortTakenError(position, ALREADY_ALLOCATED)
                bits |= self._mask([port])
            free_ports = iter(self._choose(bits, wanted.count(0), seed))
            ports = [port or next(free_ports) for port in wanted]
            return bits | self._mask(ports), ports

        return await self._change(change)

    async def simulate(self, wanted: Sequence[int]) -> list[int]:
        """Works like `allocate` for a dry run. As in Kubernetes, it ignores the range, and counts up for free ports."""
        await self._read()
        ports: list[int] = []
        for position, port in enumerate(wanted):
            if port in ports or self._bits & self._mask([port]):
                raise PortTakenError(position, ALREADY_ALLOCATED)
            ports.append(port or (ports[-1] + 1 if ports else DRY_RUN_PORT))
        return ports

    async def mark_allocated(self, ports: Iterable[int]) -> None:
        """Marks the ports of existing services as allocated."""
        mask = self._mask(ports)
        await self._change(lambda bits: (bits | mask, []))

    def _mask(self, ports: Iterable[int]) -> int:
        mask = 0
        for port in ports:
            if port in self.ports:
                mask |= 1 << self._offset(port)
        return mask

    async def release(self, ports: Iterable[int]) -> None:
        mask = self._mask(ports)
        if mask:
            await self._change(lambda bits: (bits & ~mask, []))

    def _offset(self, port: int) -> int:
        return port - self.ports[0]

    def _choose(self, bits: int, count: int, seed: str) -> list[int]:
        """Returns the first free ports after an offset derived from the seed, so that creation order matters little.

        The static band comes last.
        """
        size = len(self.ports)
        dynamic = min(max(size // 32, MIN_STATIC), MAX_STATIC) if size > MIN_STATIC else 0
        start = max(dynamic, zlib.crc32(seed.encode()) % size)
        offsets = chain(range(start, size), range(dynamic, start), range(dynamic))
        chosen = [
            self.ports[offset]
            for offset in islice((candidate for candidate in offsets if not bits >> candidate & 1), count)
        ]
        if len(chosen) < count:
            raise internal_error("failed to allocate a nodePort: range is full")
        return chosen

    async def _change(self, change: Callable[[int], tuple[int, list[int]]]) -> list[int]:
        """Applies `change` to the latest bitmap and stores the result. Retries if another server has written first."""
        if self._revision < 0:
            await self._read()
        for _ in range(MAX_ATTEMPTS):
            try:
                bits, ports = change(self._bits)
            except (PortTakenError, StatusError):
                seen = self._revision
                await self._read()  # another server may have released the port
                if self._revision == seen:
                    raise
                continue
            if bits == self._bits:
                return ports
            response = await put_if_unchanged(self._kv, KEY, self._encode(bits), mod_revision=self._revision)
            if response.succeeded:
                self._bits, self._revision = bits, response.revision
                return ports
            await self._read()
        raise internal_error("failed to allocate a nodePort: too many concurrent allocations")

    async def _read(self) -> None:
        kv = (await read_with_retries(lambda: self._kv.get(KEY))).kv
        if kv is None:
            self._bits, self._revision = self._mask(await self._find_used()), 0
        else:
            self._bits, self._revision = _decode(kv.value), kv.mod_revision

    def _encode(self, bits: int) -> bytes:
        data = b64encode(bits.to_bytes((bits.bit_length() + 7) // 8, "big")).decode()
        record = {
            "kind": "RangeAllocation",
            "apiVersion": "v1",
            "metadata": {"uid": str(uuid4())},
            "range": f"{self.ports[0]}-{self.ports[-1]}",
            "data": data,
        }
        return orjson.dumps(record)


def _decode(value: bytes) -> int:
    """Returns the bitmap of a RangeAllocation, or 0 if the value cannot be decoded. The next write replaces such a
    value.
    """
    try:
        return int.from_bytes(b64decode(orjson.loads(value).get("data") or ""), "big")
    except (ValueError, AttributeError):
        return 0
