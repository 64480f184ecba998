"""Tunes Python's garbage collector to avoid long GC pauses in a server with millions of records.

A collection visits every tracked object of its generation. The store's records are tracked objects that live for hours
and are never part of a reference cycle: reference counting frees them. Visiting them costs 50 ns each, so a full
collection of a million keys pauses for 100 ms or more.

The young generation is therefore collected often, and the middle generation soon after, so that a collection visits
tens of thousands of objects in a few milliseconds. A collection that takes longer than SLOW_COLLECTION_S has found many
live objects; gc.freeze() then exempts them from all later collections. The few remaining objects are collected as
usual.

The trade-off: a cycle that becomes garbage after it was frozen is not freed until the server stops. Objects are frozen
only while a store grows by tens of thousands of records; a small server freezes only what existed at its start.
Connections, calls and watchers are short-lived and break their own cycles when they close
(ServerConnection.break_cycles); a test checks this.

The collector belongs to the process, and freezing affects all of its objects. So only our own commands, and embedded
clusters with `tune_gc=True`, use this module. The last GcTuner to stop restores the thresholds and unfreezes
everything.
"""

from __future__ import annotations

import gc
import time
from collections.abc import Callable, Mapping
from typing import Any

YOUNG = 10_000
"""Number of new objects, minus freed ones, between two collections of the young generation.

Each collection also visits the objects of all requests in flight, a few thousand in a busy API server. With a threshold
below half of this value, such a server spends a tenth of its time on collections.
"""

MAX_YOUNG_EMBEDDED = 160_000
"""The highest young threshold while an embedded store grows.

A whole cluster creates dozens of objects for each record, and would spend a twelfth of its time on collections that
find nothing. The price: while 10,000 pods start, a few pauses of 0.1 to 0.2 s.
"""
GARBAGE_THRESHOLD = 1000
"""A collection that frees more objects than this resets the threshold to YOUNG.

That is a tenth of YOUNG. With that much garbage, rare collections would let the memory grow.
"""

MIDDLE = 0
"""Every other collection includes the middle generation, so it visits at most 2 * YOUNG objects."""

OLD = 30
"""Collections of the middle generation for each full one: three times Python's default, because a full one is the longest pause.
"""
SLOW_COLLECTION_S = 0.002
"""A lower value freezes more objects that would have become garbage; a higher one allows longer pauses."""

MAX_YOUNG_TICKS = 5
"""A member collects its young objects at least this often: every 0.5 s, in which it creates about 100,000 records."""


_running: list[GcTuner] = []
_saved_thresholds = gc.get_threshold()


class GcTuner:
    """Sets the collector's thresholds, and freezes long-lived objects.

    Args:
        clock: Returns the thread's CPU time, because time spent waiting for a CPU says nothing about objects.
        freeze: Freezes all current objects.
        max_young: The limit of the young generation's threshold, which doubles after each long collection that finds
            little garbage.
    """

    def __init__(
        self,
        clock: Callable[[], float] = time.thread_time,
        freeze: Callable[[], object] = gc.freeze,
        max_young: int = YOUNG,
    ) -> None:
        self.freezes = 0
        self._max_young = max_young
        self._clock = clock
        self._freeze = freeze
        self._began_s = 0.0
        self._young_ticks = 0  # since the last collection of the middle generation

    def start(self) -> None:
        """Freezes all current objects, which stay for the life of the server."""
        global _saved_thresholds
        if not _running:
            _saved_thresholds = gc.get_threshold()
        _running.append(self)
        gc.set_threshold(YOUNG, MIDDLE, OLD)
        gc.freeze()
        gc.callbacks.append(self.on_collection)

    def stop(self) -> None:
        """Stops tuning. Safe to call twice, or without `start`."""
        if self not in _running:
            return
        _running.remove(self)
        gc.callbacks.remove(self.on_collection)
        if not _running:
            gc.set_threshold(*_saved_thresholds)
            gc.unfreeze()

    def tick(self) -> None:
        """Collects the young objects if Python has not done that for MAX_YOUNG_TICKS.

        Python counts new objects minus freed ones. While a compaction frees as many records as writes create, it starts no
        collection. The next one would then visit all of these new records, and has taken 0.2 s.
        """
        self._young_ticks += 1
        if self._young_ticks >= MAX_YOUNG_TICKS:
            gc.collect(1)

    def collect_frozen(self) -> None:
        """Frees frozen objects that have become garbage. Visits every object of the process."""
        gc.unfreeze()
        gc.collect()
        gc.freeze()

    def on_collection(self, phase: str, info: Mapping[str, Any]) -> None:
        """Freezes the survivors of a long collection. The `gc` module calls it before and after each collection."""
        if phase == "start":
            self._began_s = self._clock()
            return
        if info["generation"] > 0:
            self._young_ticks = 0
        young = gc.get_threshold()[0]
        if info["generation"] > 0 and self._clock() - self._began_s > SLOW_COLLECTION_S:
            self.freezes += 1
            self._freeze()
            young = min(2 * young, self._max_young)
        if self._max_young > YOUNG:
            gc.set_threshold(YOUNG if info["collected"] > GARBAGE_THRESHOLD else young)
