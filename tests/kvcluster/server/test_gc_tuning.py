"""Settings of Python's garbage collector: when objects are frozen, restored settings, and connections without cycles."""

from __future__ import annotations

import asyncio
import gc
import itertools
import weakref

from kvcluster import connect
from kvcluster.server import MemberServer
from kvcluster.support.process.gc_tuning import MAX_YOUNG_TICKS, SLOW_COLLECTION_S, YOUNG, GcTuner


def test_objects_are_frozen_after_a_long_collection_of_an_older_generation():
    now, frozen = [0.0], []
    collector = GcTuner(clock=lambda: now[0], freeze=lambda: frozen.append(now[0]))

    def collect(generation: int, took_s: float) -> int:
        collector.on_collection("start", {"generation": generation})
        now[0] += took_s
        collector.on_collection("stop", {"generation": generation, "collected": 0, "uncollectable": 0})
        return collector.freezes

    assert collect(1, SLOW_COLLECTION_S / 2) == 0 and collect(2, SLOW_COLLECTION_S / 2) == 0
    assert collect(0, SLOW_COLLECTION_S * 2) == 0, "young objects, which may soon be freed, are frozen"
    assert collect(1, SLOW_COLLECTION_S * 2) == 1 and collect(2, SLOW_COLLECTION_S * 2) == 2 == len(frozen)


def test_collections_become_rarer_while_they_are_long_and_find_little():
    collector = GcTuner(
        clock=itertools.count(step=2 * SLOW_COLLECTION_S).__next__, freeze=lambda: None, max_young=4 * YOUNG
    )

    def collect(garbage: int) -> int:
        for phase in ("start", "stop"):
            collector.on_collection(phase, {"generation": 1, "collected": garbage, "uncollectable": 0})
        return gc.get_threshold()[0] // YOUNG

    before = gc.get_threshold()
    try:
        gc.set_threshold(YOUNG)
        assert [collect(garbage) for garbage in (0, 10, 0, 5000, 0)] == [2, 4, 4, 1, 2]
    finally:
        gc.set_threshold(*before)


def test_last_server_that_stops_restores_the_settings():
    thresholds, callbacks = gc.get_threshold(), list(gc.callbacks)
    first, second = GcTuner(), GcTuner()
    first.stop()
    first.start()
    second.start()
    tuned = gc.get_threshold()
    first.stop()
    first.stop()
    assert gc.get_threshold() == tuned != thresholds and gc.get_freeze_count() > 0
    second.stop()
    assert (gc.get_threshold(), gc.callbacks, gc.get_freeze_count()) == (thresholds, callbacks, 0)


async def _call(url: str) -> None:
    """Uses a connection for everything that needs a stream, and closes it."""
    client = await connect(url)
    watch = await client.watch(b"k", b"l")
    other = await client.watch(b"k", b"l")
    await client.put(b"k", b"v")
    await watch.__anext__()
    lease = await client.grant(60)
    await client.keep_alive_once(lease.id)
    await watch.close()
    await client.close()
    del other


async def test_closed_connection_leaves_no_reference_cycles(small_heap: None, server: MemberServer):
    """Frozen objects in a cycle would stay in memory until the server stops."""
    await _call(server.client_url)
    # The server of an earlier test may have finalizers, such as those of generators, and then outlives one collection.
    gc.collect()
    while gc.collect():
        pass
    gc.disable()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        await _call(server.client_url)
        await server.client_port.is_empty.wait()
        await asyncio.sleep(0)
        gc.collect()
        ours = ("kvcluster.server", "kvcluster.rpc", "kvcluster.watch", "kvcluster.wire.server")
        left = [garbage for garbage in gc.garbage if str(type(garbage).__module__).startswith(ours)]
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        gc.enable()
    assert left == []


def test_young_objects_are_collected_even_if_their_number_does_not_grow():
    tuner = GcTuner()
    tuner.start()
    try:
        cycle = type("Node", (), {})()
        cycle.itself = cycle
        reference = weakref.ref(cycle)
        del cycle
        for _ in range(MAX_YOUNG_TICKS):
            tuner.tick()
        assert reference() is None
    finally:
        tuner.stop()
