"""Clients that list all keys and then watch from the list's revision, as a Kubernetes informer does.

Such a client misses nothing if the list is exactly the state at its revision, and the watch begins with the next revision.
Both are checked against the history. A list pauses halfway, so that writes and compactions happen during it.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import closing
from dataclasses import replace
from random import Random
from typing import NamedTuple

from kvcluster import pb
from kvcluster.client import KeyValue, RemoteClient, codec, connect
from kvcluster.client.channel import open_channel
from kvcluster.client.endpoints import parse_endpoints
from kvcluster.errors import CompactedError
from kvcluster.wire import CLIENT_LIMITS, HIGH_WATER_BYTES
from tests.simulation import ChangeHistory, EventSequence, KeyChange, Linearizability, Violation
from tests.torture.load import ALL_KEYS, FAILURES, RETRY_S, TIMEOUT_S, Compactor, group_by_revision

WINDOW_BYTES = 65_535
"""The flow-control window of a streamed list: the initial one of HTTP/2."""
BALLAST_KEY = b"ballast"
BALLAST_BYTES = HIGH_WATER_BYTES + 2 * WINDOW_BYTES
"""The first key of each list is so large that a member must pause a stream whose client does not read."""
FIRST_PAGE_KEYS = 5
"""Each further page is twice as large, so that small and large stores both need a few pages."""
MAX_PAUSE_S = 0.3
WATCHED_REVISIONS = 20


class Listing(NamedTuple):
    """A complete list, with the revision and the number of keys that the member has reported for it."""

    revision: int
    reported_keys: int
    kvs: list[KeyValue]


def check_listing(name: str, listing: Listing, history: ChangeHistory) -> None:
    """Raises Violation unless the list is the state at its revision. The history must have reached that revision."""
    name = f"{name} at revision {listing.revision}"
    keys = [kv.key for kv in listing.kvs]
    if keys != sorted(set(keys)):
        raise Violation(f"{name} has keys twice or out of order")
    if listing.reported_keys != len(keys):
        raise Violation(f"{name} has {len(keys)} keys, but the count {listing.reported_keys}")
    expected = history.list_keys(listing.revision)
    for kv in listing.kvs:
        mod_revision = expected.pop(kv.key, 0)
        if kv.mod_revision != mod_revision:
            raise Violation(f"{name} has {kv.key!r} with mod_revision {kv.mod_revision}, expected {mod_revision}")
        if KeyChange(kv.key, kv.value, kv.create_revision, kv.version, kv.lease) not in history.changes(mod_revision):
            raise Violation(f"{name} has a version of {kv.key!r} that was never written")
    if expected:
        raise Violation(f"{name} lacks {min(expected)!r}")


class Lister:
    """Lists and watches on one member, in pages and as a stream by turns.

    Attributes:
        checked: The lists that passed, and during which a write was acknowledged: "paged" and "streamed".
        compacted: The lists and watches that a compaction has ended.
    """

    def __init__(
        self,
        name: str,
        url: str,
        history: ChangeHistory,
        checker: Linearizability,
        compactor: Compactor,
        random: Random,
    ) -> None:
        self._name = name
        self._url = url
        self._history = history
        self._checker = checker
        self._compactor = compactor
        self._random = random
        self.checked: Counter[str] = Counter()
        self.compacted = 0

    async def run(self) -> None:
        """Runs until cancelled. Raises Violation."""
        while True:
            for form in ("streamed", "paged"):
                try:
                    async with await connect(self._url, timeout_s=TIMEOUT_S) as client:
                        await self._list_and_watch(client, form)
                except FAILURES:
                    await asyncio.sleep(RETRY_S)

    async def _list_and_watch(self, client: RemoteClient, form: str) -> None:
        name = f"the {form} list of {self._name}"
        acknowledged = self._checker.newest_acknowledged
        needed = acknowledged  # no revision before this one is read
        try:
            listing = await self._list_pages(client) if form == "paged" else await self._list_stream()
            if listing.revision < acknowledged:
                raise Violation(f"{name} has revision {listing.revision}, after {acknowledged} was acknowledged")
            had_writes = self._checker.newest_acknowledged > listing.revision
            while self._history.last_revision < listing.revision:  # noqa: ASYNC110 - the history has no event
                await asyncio.sleep(RETRY_S)
            check_listing(name, listing, self._history)

            needed = listing.revision + 1
            sequence = EventSequence(self._history, f"the watch after {name}")
            sequence.begin(listing.revision)
            async with await client.watch(*ALL_KEYS, start_revision=needed) as watcher:
                while needed <= listing.revision + WATCHED_REVISIONS:
                    changes = group_by_revision((await anext(watcher)).events)
                    sequence.add(changes)
                    needed += len(changes)
        except CompactedError:
            self._compactor.check_compacted(name, needed)
            self.compacted += 1
            return
        if had_writes:
            self.checked[form] += 1

    async def _list_pages(self, client: RemoteClient) -> Listing:
        first = page = await client.range(*ALL_KEYS, limit=FIRST_PAGE_KEYS)
        kvs = list(first.kvs)
        await asyncio.sleep(self._random.uniform(0, MAX_PAUSE_S))
        while page.more:
            page = await client.range(kvs[-1].key + b"\0", b"\0", revision=first.revision, limit=2 * len(page.kvs))
            remaining = first.count - len(kvs)
            if page.count != remaining:
                raise Violation(f"{self._name} counts {page.count} more keys at {first.revision}, expected {remaining}")
            kvs += page.kvs
        return Listing(first.revision, first.count, kvs)

    async def _list_stream(self) -> Listing:
        (endpoint,) = parse_endpoints(self._url, is_tls=False)
        limits = replace(CLIENT_LIMITS, stream_window_bytes=WINDOW_BYTES)
        receiver = _ChunkMerger()
        async with asyncio.timeout(TIMEOUT_S):
            with closing(await open_channel(endpoint, limits=limits)) as channel:
                stream = channel.open_stream("/etcdserverpb.KV/RangeStream", receiver, {})
                stream.hold()
                stream.send(pb.RangeRequest(key=b"\0", range_end=b"\0").SerializeToString())
                stream.half_close()
                await asyncio.sleep(self._random.uniform(0, MAX_PAUSE_S))
                stream.release()
                await receiver.ended.wait()
        if receiver.error is not None:
            raise receiver.error
        response = receiver.merged.range_response
        return Listing(response.header.revision, response.count, [codec.decode_key_value(kv) for kv in response.kvs])


class _ChunkMerger:
    """A StreamReceiver that merges the chunks of a RangeStream, as etcd's client does."""

    def __init__(self) -> None:
        self.merged = pb.RangeStreamResponse()
        self.error: Exception | None = None
        self.ended = asyncio.Event()

    def on_message(self, payload: bytes) -> None:
        self.merged.MergeFromString(payload)

    def on_end(self, error: Exception | None) -> None:
        self.error = error
        self.ended.set()
