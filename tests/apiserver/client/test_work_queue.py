"""The work queue, and the manual clock for tests."""

from __future__ import annotations

import asyncio

import pytest

from apiserver.client import QueueClosedError, WorkQueue
from tests.helpers.clocks import ManualTimerClock
from tests.helpers.waiting import WAIT_S


async def test_a_key_is_queued_once(clock):
    queue = WorkQueue(clock)
    for key in ("a", "b", "a"):
        queue.add(key)
    assert len(queue) == 2
    assert await queue.get() == "a" and await queue.get() == "b"


async def test_a_key_added_while_processing_is_queued_again_once(clock):
    queue = WorkQueue(clock)
    queue.add("a")
    await queue.get()
    queue.add("a")
    queue.add("a")
    assert len(queue) == 0, "a second worker could process the key at the same time"
    queue.done("a")
    assert len(queue) == 1
    await queue.get()
    queue.done("a")
    assert queue.is_idle()


async def test_the_shortest_delay_applies(clock):
    queue = WorkQueue(clock)
    queue.add_after("a", 10.0)
    queue.add_after("a", 2.0)
    queue.add_after("a", 5.0)
    clock.advance(1.9)
    assert len(queue) == 0
    clock.advance(0.2)
    assert len(queue) == 1
    await queue.get()
    queue.done("a")
    clock.advance(20.0)
    assert len(queue) == 0


async def test_delays_grow_with_each_failure_until_the_key_is_forgotten(clock):
    queue = WorkQueue(clock, base_delay_s=1.0, max_delay_s=8.0)
    waits = []
    for _ in range(6):
        queue.add_rate_limited("a")
        waits.append(clock.next_due_s())
        clock.advance(clock.next_due_s())
        await queue.get()
        queue.done("a")
    assert waits == [1.0, 2.0, 4.0, 8.0, 8.0, 8.0]
    queue.forget("a")
    queue.add_rate_limited("a")
    assert clock.next_due_s() == 1.0


async def test_a_key_is_not_lost_if_the_worker_that_should_get_it_is_cancelled(clock, settle):
    queue = WorkQueue(clock)
    first, second = asyncio.create_task(queue.get()), asyncio.create_task(queue.get())
    await settle()
    queue.add("a")
    first.cancel()  # after the key was added, but before the worker runs
    assert await asyncio.wait_for(second, WAIT_S) == "a"
    with pytest.raises(asyncio.CancelledError):
        await first


async def test_closing_ends_waiting_workers(clock, settle):
    queue = WorkQueue(clock)
    waiting = [asyncio.create_task(queue.get()) for _ in range(3)]
    queue.add_after("a", 1.0)
    await settle()
    queue.close()
    results = await asyncio.gather(*waiting, return_exceptions=True)
    assert all(isinstance(result, QueueClosedError) for result in results)
    assert clock.next_due_s() is None


async def test_timers_run_in_order_at_their_exact_time(settle):
    clock = ManualTimerClock()
    ran = []
    clock.call_later(2.0, lambda: ran.append(("late", clock.monotonic_s())))
    clock.call_later(1.0, lambda: clock.call_later(0.5, lambda: ran.append(("nested", clock.monotonic_s()))))
    clock.call_later(1.0, ran.append, "never").cancel()
    sleeper = asyncio.create_task(clock.sleep(3.0))
    await settle()
    clock.advance(2.5)
    assert ran == [("nested", 1.5), ("late", 2.0)] and not sleeper.done()
    clock.advance(0.5)
    await asyncio.wait_for(sleeper, WAIT_S)
    with pytest.raises(ValueError, match="does not go back"):
        clock.advance(-1.0)


async def test_the_number_of_keys_in_progress_is_limited(clock, settle):
    queue, handled, may_end = WorkQueue(clock), [], asyncio.Event()

    async def handle(key: str) -> None:
        handled.append(key)
        await may_end.wait()

    running = asyncio.create_task(queue.run(2, handle, lambda key, error: None))
    for key in "abc":
        queue.add(key)
        await settle()
    assert handled == ["a", "b"]
    may_end.set()
    await settle()
    assert handled == ["a", "b", "c"]
    queue.close()
    await running
