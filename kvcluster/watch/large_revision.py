"""Selects and encodes the events of one large revision, such as the deletion of a million keys, in steps.

A watcher gets a whole revision in one delivery. So the delivery of each group is built over many turns of the event loop, and
the hub hands it over at the end.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from kvcluster.mvcc import Event, KeyValue, ReadView, WireCache
from kvcluster.steps import RECORD_COST, STEP_BYTES, Steps
from kvcluster.watch.ranges import GroupTable
from kvcluster.watch.subscription import WatcherGroup


class LargeDelivery:
    """The events of a large revision for one group. `count` is their number."""

    __slots__ = ("count", "_records", "_chunks", "_unjoined", "_unjoined_bytes")

    def __init__(self) -> None:
        self.count = 0
        self._records: list[Event] = []
        self._chunks: list[bytes] = []
        self._unjoined: list[bytes] = []
        self._unjoined_bytes = 0

    def add(self, event: Event, group: WatcherGroup, cache: WireCache) -> int:
        """Adds an event in the form that the group wants. Returns the number of bytes that this has added."""
        self.count += 1
        if group.as_records:
            self._records.append(event)
            return 0
        wire = event.wire_with_prev(cache) if group.prev_kv else event.wire(cache)
        self._unjoined.append(wire)
        self._unjoined_bytes += len(wire)
        if self._unjoined_bytes >= STEP_BYTES:
            self.end_chunk()
        return len(wire)

    def end_chunk(self) -> int:
        """Joins the events since the last chunk. Returns their size in bytes."""
        size_bytes = self._unjoined_bytes
        if size_bytes:
            self._chunks.append(b"".join(self._unjoined))
            self._unjoined = []
            self._unjoined_bytes = 0
        return size_bytes

    def events(self) -> Any:
        """Returns the argument `events` of `EventReceiver.deliver`."""
        assert not self._unjoined
        if self._records:
            return self._records
        if len(self._chunks) == 1:
            return self._chunks[0]
        return tuple(self._chunks)


def collect_large_revision(
    view: ReadView,
    batches: Iterable[list[KeyValue]],
    table: GroupTable,
    is_wanted: Callable[[WatcherGroup], bool],
    cache: WireCache,
) -> Steps[dict[WatcherGroup, LargeDelivery]]:
    """Builds the delivery of each group that matches an event, and for which `is_wanted` returns True.

    `batches` has the records of the revision, one list for each step. A group's delivery is complete only if the group is in the
    table, and wanted, from the first step to the last.
    """
    deliveries: dict[WatcherGroup, LargeDelivery] = {}
    for kvs in batches:
        cost = RECORD_COST * len(kvs)
        for kv in kvs:
            event: Event | None = None  # created only if a group needs it
            for group in table.find(kv.key):
                cost += RECORD_COST
                is_filtered = group.no_put if kv.version else group.no_delete
                if is_filtered or not is_wanted(group):
                    continue
                if event is None:
                    event = view.event_of(kv)
                delivery = deliveries.get(group)
                if delivery is None:
                    delivery = deliveries[group] = LargeDelivery()
                cost += delivery.add(event, group, cache)
            if cost >= STEP_BYTES:
                yield cost
                cost = 0
        yield cost
    for complete in deliveries.values():
        yield complete.end_chunk()
    return deliveries
