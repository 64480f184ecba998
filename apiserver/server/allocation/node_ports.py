"""The node port allocator for Services, backed by a bitmap in the store.

The bitmap is a RangeAllocation at /registry/ranges/servicenodeports, as in Kubernetes: one bit for each port of the range. It
changes in the transaction that stores or removes a Service, and only if it has not changed since it was read. So no port is
given to two Services, and none leaks if a write fails (decision 0058).

Only other writers make the bitmap differ from the Services: for example, a user who deletes a Service with etcdctl. `repair`
corrects that.

Upstream: pkg/registry/core/service/portallocator.
"""

from __future__ import annotations

import zlib
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable, Iterable, Sequence
from itertools import chain, islice
from typing import NamedTuple

import orjson

from apiserver.errors import internal_error
from apiserver.server.allocation.cluster_ips import GRACE_S
from apiserver.server.registry import ReservationLostError
from apiserver.server.storage import Replacement, put_if_unchanged, read_with_retries
from kvcluster.client import Client

PREFIX, NAME = "/registry/ranges", "servicenodeports"
KEY = f"{PREFIX}/{NAME}".encode()

MIN_STATIC, MAX_STATIC = 16, 128
"""The size limits of the static band: the first 32nd of the range, preferred for requested ports (KEP-3668)."""
DRY_RUN_PORT = 32769
"""The first node port that a dry run reports."""

OUT_OF_RANGE = "provided port is not in the valid range. The range of valid ports is {0}-{1}"
ALREADY_ALLOCATED = "provided port is already allocated"

FindUsed = Callable[[], Awaitable[Iterable[int]]]
"""A callback that returns the node ports of all stored Services. It must make a consistent read."""


class PortTakenError(Exception):
    """A requested port is in use or outside of the range; the message says which. `position` is that of the request."""

    def __init__(self, position: int, message: str) -> None:
        super().__init__(message)
        self.position = position


class _Bitmap(NamedTuple):
    """The allocated ports, of which the first port of the range is the lowest bit.

    Attributes:
        bits: The bitmap.
        revision: The mod_revision of its key, or 0 if the store has no such key.
        is_stored: False if the bits come from the Services, because the store has no usable bitmap.
    """

    bits: int
    revision: int
    is_stored: bool


class NodePortAllocator:
    """Chooses node ports, and plans the changes of the bitmap. It caches nothing, because other servers write too."""

    def __init__(self, kv: Client, ports: range, find_used: FindUsed) -> None:
        self._kv = kv
        self.ports = ports
        self._range_text = f"{ports[0]}-{ports[-1]}"
        self._find_used = find_used
        self._unused_since_s: dict[int, float] = {}  # for each allocated port without a Service

    async def choose(self, wanted: Sequence[int], seed: str) -> list[int]:
        """Returns the `wanted` ports, with a free one in place of each 0.

        `seed` determines where in the range the search starts. Raises PortTakenError, or StatusError 500 if the range
        is full.
        """
        bits = (await self._read()).bits
        for position, port in enumerate(wanted):
            if port and port not in self.ports:
                raise PortTakenError(position, OUT_OF_RANGE.format(self.ports[0], self.ports[-1]))
            if bits & self._mask([port]):
                raise PortTakenError(position, ALREADY_ALLOCATED)
            bits |= self._mask([port])
        free_ports = iter(self._find_free(bits, wanted.count(0), seed))
        return [port or next(free_ports) for port in wanted]

    async def simulate(self, wanted: Sequence[int]) -> list[int]:
        """Works like `choose` for a dry run. As in Kubernetes, it ignores the range, and counts up for free ports."""
        bits = (await self._read()).bits
        ports: list[int] = []
        for position, port in enumerate(wanted):
            if port in ports or bits & self._mask([port]):
                raise PortTakenError(position, ALREADY_ALLOCATED)
            ports.append(port or (ports[-1] + 1 if ports else DRY_RUN_PORT))
        return ports

    async def plan_changes(self, added: Iterable[int], removed: Iterable[int]) -> list[Replacement]:
        """Returns the change of the bitmap for a write of a Service, if the write needs one.

        Raises ReservationLostError if one of the `added` ports is no longer free.
        """
        added_bits, removed_bits = self._mask(added), self._mask(removed)
        if not added_bits and not removed_bits:
            return []
        bitmap = await self._read()
        if bitmap.bits & added_bits:
            raise ReservationLostError
        bits = (bitmap.bits & ~removed_bits) | added_bits
        return [Replacement(KEY, self._encode(bits), bitmap.revision)]

    def needs_repair(self, value: bytes | None, used: Iterable[int]) -> bool:
        """Returns whether `repair` has work, given the stored bitmap, if there is one, and the ports of all Services."""
        bits = None if value is None else self._decode(value)
        return (bits or 0) != self._mask(used) or bool(self._unused_since_s)

    async def repair(self, now_s: float) -> None:
        """Rebuilds the bitmap from the Services. A port without a Service stays allocated for GRACE_S.

        `now_s` is the time of a monotonic clock. If a Service changes the bitmap meanwhile, nothing is written.
        """
        # The bitmap is read first. A Service that gets or loses a port after that makes the condition of the write fail.
        bitmap = await self._read()
        used_bits = self._mask(await self._find_used())
        unused_bits = bitmap.bits & ~used_bits
        unused = [self.ports[offset] for offset in range(unused_bits.bit_length()) if unused_bits >> offset & 1]
        self._unused_since_s = {port: self._unused_since_s.get(port, now_s) for port in unused}
        in_grace_period = [port for port, since_s in self._unused_since_s.items() if now_s - since_s <= GRACE_S]

        bits = used_bits | self._mask(in_grace_period)
        stored_bits = bitmap.bits if bitmap.is_stored else 0
        if bits != stored_bits:
            await put_if_unchanged(self._kv, KEY, self._encode(bits), mod_revision=bitmap.revision)

    def _mask(self, ports: Iterable[int]) -> int:
        mask = 0
        for port in ports:
            if port in self.ports:
                mask |= 1 << self._offset(port)
        return mask

    def _offset(self, port: int) -> int:
        return port - self.ports[0]

    def _find_free(self, bits: int, count: int, seed: str) -> list[int]:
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

    async def _read(self) -> _Bitmap:
        kv = (await read_with_retries(lambda: self._kv.get(KEY))).kv
        revision = 0 if kv is None else kv.mod_revision
        bits = None if kv is None else self._decode(kv.value)
        if bits is None:
            return _Bitmap(self._mask(await self._find_used()), revision, is_stored=False)
        return _Bitmap(bits, revision, is_stored=True)

    def _encode(self, bits: int) -> bytes:
        data = b64encode(bits.to_bytes((bits.bit_length() + 7) // 8, "big")).decode()
        record = {
            "kind": "RangeAllocation",
            "apiVersion": "v1",
            "metadata": {},
            "range": self._range_text,
            "data": data,
        }
        return orjson.dumps(record)

    def _decode(self, value: bytes) -> int | None:
        """Returns the bits of a RangeAllocation, or None if it is not in JSON, or describes another range of ports."""
        try:
            record = orjson.loads(value)
            if record.get("range") != self._range_text:
                return None
            bits = int.from_bytes(b64decode(record.get("data") or ""), "big")
        except ValueError, TypeError, AttributeError:
            return None
        return bits if bits.bit_length() <= len(self.ports) else None
