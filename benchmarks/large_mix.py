"""The requests of large_requests.py: every kind whose work grows with the store. Each checks the size of its result.

Reads use the keys under STORED, whose values change but whose number does not. A large write first creates the keys that
it deletes, under TEMPORARY.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Any

from kvcluster import pb
from kvcluster.client.channel import Channel
from kvcluster.client.remote import receive_stream

STORED = {"key": b"stored/", "range_end": b"stored0"}
TEMPORARY = {"key": b"temporary/", "range_end": b"temporary0"}
PUTS_PER_TXN = 125
"""Just below etcd's limit of 128 operations."""
STALL_S = 3.0
"""How long the stalled client does not read: three election timeouts."""
EXPIRING_TTL_S = 10
"""Longer than the request timeout, so that a lease does not expire while its keys are written."""
CONCURRENT_RANGES = 20
"""Each has a tenth of the keys. At the default size, they are together several times a connection's 64 MiB."""
POLL_S = 0.1


class WrongResultError(Exception):
    """A response does not have the expected number of keys."""


def _expect_keys(expected: int, actual: int) -> None:
    if actual != expected:
        raise WrongResultError(f"{actual:,} keys instead of {expected:,}")


def _key(key_range: dict[str, bytes], number: int) -> bytes:
    return b"%b%09d" % (key_range["key"], number)


async def call(channel: Channel, method: str, request: Any) -> Any:
    """Calls a unary method, such as "KV/Range", without retries. Raises EtcdError, ConnectionLostError."""
    response_class = getattr(pb, type(request).__name__.replace("Request", "Response"))
    return response_class.FromString(await channel.call(f"/etcdserverpb.{method}", request.SerializeToString()))


def _watch(channel: Channel, ranges: list[dict[str, Any]]) -> aclosing[AsyncGenerator[bytes, None]]:
    requests = [pb.WatchRequest(create_request=fields).SerializeToString() for fields in ranges]
    return aclosing(receive_stream(channel, "/etcdserverpb.Watch/Watch", *requests))


Kinds = dict[str, Callable[[Channel], Awaitable[object]]]
"""Kinds of requests by name. Each function sends its kind to one member."""


class Mix:
    """The kinds of requests for one store. One of `list_reads` and one of `list_writes` may run at the same time.

    Args:
        keys: The number of stored keys.
        write_keys: The number of keys that a large write deletes.
        value_bytes: The size of each value.
    """

    def __init__(self, keys: int, write_keys: int, value_bytes: int) -> None:
        self._keys = keys
        self._write_keys = write_keys
        self._value_bytes = value_bytes
        self._old_revision = 0  # the oldest revision that has all stored keys and is not compacted
        self._history_lock = asyncio.Lock()  # a compaction would rightly cancel a watcher that is behind

    def list_reads(self) -> Kinds:
        """Returns the kinds that leave all keys in the store."""
        return {
            "range": self._range,
            "range, keys only": partial(self._range, keys_only=True),
            "range, sorted by value": partial(self._range, sort_target="VALUE", sort_order="ASCEND"),
            "range, newest 500": partial(self._range, sort_target="MOD", sort_order="DESCEND", limit=500),
            "range, filtered": self._range_filtered,
            "range, old revision": partial(self._range, is_old=True),
            "page, old revision": partial(self._range, is_old=True, limit=500),
            "count": partial(self._range, count_only=True),
            "count, old revision": partial(self._range, is_old=True, count_only=True),
            "stream": self._stream,
            "stream, old revision": partial(self._stream, is_old=True),
            "stream, stalled": partial(self._stream, stall_s=STALL_S),
            "Hash": partial(call, method="Maintenance/Hash", request=pb.HashRequest()),
            "HashKV": partial(call, method="Maintenance/HashKV", request=pb.HashKVRequest()),
            "txn, read-only": partial(self._txn, writes=[]),
            "txn, writing": partial(self._txn, writes=[{"request_put": {"key": b"written"}}]),
            "concurrent ranges": self._range_concurrently,
            "overlapping watchers": self._watch_overlapping,
            "compaction during a range": self._compact,
        }

    def list_writes(self) -> Kinds:
        """Returns the kinds that create many keys, and then delete them in one revision."""
        return {
            "delete": partial(self._delete, prev_kv=False),
            "delete, prev_kv": partial(self._delete, prev_kv=True),
            "delete, watched": self._delete_watched,
            "lease: list keys, revoke": self._revoke,
            "lease: expire": self._expire,
        }

    async def fill(self, channel: Channel) -> None:
        """Creates the stored keys."""
        await self._create(channel, STORED, self._keys)
        self._old_revision = await self.change_key(channel)

    async def change_key(self, channel: Channel) -> int:
        """Changes a random stored key, and returns the revision."""
        key = _key(STORED, random.randrange(self._keys))
        response = await call(channel, "KV/Put", pb.PutRequest(key=key, value=random.randbytes(self._value_bytes)))
        return response.header.revision

    async def delete_stored(self, channel: Channel) -> None:
        """Deletes all stored keys. No read works afterwards."""
        response = await call(channel, "KV/DeleteRange", pb.DeleteRangeRequest(**STORED))
        _expect_keys(self._keys, response.deleted)

    async def _create(self, channel: Channel, key_range: dict[str, bytes], count: int, lease: int = 0) -> None:
        firsts = iter(range(0, count, PUTS_PER_TXN))

        async def write() -> None:
            for first in firsts:
                request = pb.TxnRequest()
                for number in range(first, min(first + PUTS_PER_TXN, count)):
                    put = request.success.add().request_put
                    put.key = _key(key_range, number)
                    put.value = random.randbytes(self._value_bytes)
                    put.lease = lease
                await call(channel, "KV/Txn", request)

        async with asyncio.TaskGroup() as group:
            for _ in range(8):
                group.create_task(write())

    # -- reads ------------------------------------------------------------------------------------------------------

    async def _range(self, channel: Channel, is_old: bool = False, **options: Any) -> None:
        request = pb.RangeRequest(**STORED, revision=self._old_revision if is_old else 0, **options)
        response = await call(channel, "KV/Range", request)
        _expect_keys(self._keys, response.count)
        if not request.count_only:
            _expect_keys(request.limit or self._keys, len(response.kvs))

    async def _range_filtered(self, channel: Channel) -> None:
        revision = await self.change_key(channel)
        request = pb.RangeRequest(**STORED, revision=revision, min_mod_revision=revision)
        response = await call(channel, "KV/Range", request)
        _expect_keys(1, len(response.kvs))

    async def _range_concurrently(self, channel: Channel) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(CONCURRENT_RANGES):
                group.create_task(self._range(channel, limit=self._keys // 10))

    async def _stream(self, channel: Channel, is_old: bool = False, stall_s: float = 0.0) -> None:
        request = pb.RangeRequest(**STORED, revision=self._old_revision if is_old else 0)
        received = 0
        async for message in receive_stream(channel, "/etcdserverpb.KV/RangeStream", request.SerializeToString()):
            if received == 0:
                await asyncio.sleep(stall_s)
            received += len(pb.RangeStreamResponse.FromString(message).range_response.kvs)
        _expect_keys(self._keys, received)

    async def _txn(self, channel: Channel, writes: list[dict[str, Any]]) -> None:
        all_exist = pb.Compare(**STORED, target="VERSION", result="GREATER", version=0)
        request = pb.TxnRequest(compare=[all_exist], success=[*writes, {"request_range": STORED}])
        response = await call(channel, "KV/Txn", request)
        _expect_keys(self._keys, sum(len(result.response_range.kvs) for result in response.responses))

    async def _watch_overlapping(self, channel: Channel) -> None:
        """Opens a watcher for every twentieth key, with ranges that all overlap, and closes their stream."""
        count = self._keys // 20
        ranges = [{"key": b"w%09d" % number, "range_end": b"w%09d" % (number + count)} for number in range(count)]
        async with _watch(channel, ranges) as responses:
            for _ in ranges:
                response = pb.WatchResponse.FromString(await anext(responses))
                if response.canceled:
                    raise WrongResultError(response.cancel_reason)

    async def _compact(self, channel: Channel) -> None:
        async with self._history_lock, asyncio.TaskGroup() as group:
            group.create_task(self._range(channel))
            await asyncio.sleep(POLL_S)  # lets the range begin, so that its revision is compacted
            self._old_revision = await self.change_key(channel)
            await call(channel, "KV/Compact", pb.CompactionRequest(revision=self._old_revision, physical=True))

    # -- writes -----------------------------------------------------------------------------------------------------

    async def _delete(self, channel: Channel, prev_kv: bool) -> None:
        await self._create(channel, TEMPORARY, self._write_keys)
        response = await call(channel, "KV/DeleteRange", pb.DeleteRangeRequest(**TEMPORARY, prev_kv=prev_kv))
        _expect_keys(self._write_keys, len(response.prev_kvs) if prev_kv else response.deleted)

    async def _delete_watched(self, channel: Channel) -> None:
        """Deletes under a synced watcher. A second watcher then reads the same revision from the history."""
        await self._create(channel, TEMPORARY, self._write_keys)
        async with self._history_lock:
            async with _watch(channel, [{**TEMPORARY, "prev_kv": True}]) as responses:
                await anext(responses)
                deleted = await call(channel, "KV/DeleteRange", pb.DeleteRangeRequest(**TEMPORARY))
                _expect_keys(self._write_keys, len(pb.WatchResponse.FromString(await anext(responses)).events))
            async with _watch(channel, [{**TEMPORARY, "start_revision": deleted.header.revision}]) as responses:
                await anext(responses)
                _expect_keys(self._write_keys, len(pb.WatchResponse.FromString(await anext(responses)).events))

    async def _revoke(self, channel: Channel) -> None:
        lease = await call(channel, "Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=3600))
        await self._create(channel, TEMPORARY, self._write_keys, lease.ID)
        attached = await call(channel, "Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease.ID, keys=True))
        _expect_keys(self._write_keys, len(attached.keys))
        await call(channel, "Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease.ID))
        _expect_keys(0, await self._count_temporary(channel))

    async def _expire(self, channel: Channel) -> None:
        lease = await call(channel, "Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=EXPIRING_TTL_S))
        async with asyncio.TaskGroup() as group:
            creating = group.create_task(self._create(channel, TEMPORARY, self._write_keys, lease.ID))
            while not creating.done():
                await call(channel, "Lease/LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=lease.ID))
                await asyncio.sleep(POLL_S)
        while count := await self._count_temporary(channel):
            _expect_keys(self._write_keys, count)  # the expiry is atomic
            await asyncio.sleep(POLL_S)

    async def _count_temporary(self, channel: Channel) -> int:
        response = await call(channel, "KV/Range", pb.RangeRequest(**TEMPORARY, count_only=True))
        return response.count
