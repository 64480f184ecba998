"""WatchQueue, the bounded queue between a watch stream and the code that reads the events."""

from __future__ import annotations

import asyncio

import pytest

from kvcluster.client.queue import WatchQueue


async def test_batches_are_read_in_order():
    queue: WatchQueue[int] = WatchQueue(lambda: None)
    assert queue.put(1, 10) and queue.put(2, 10)
    assert [await queue.get(), await queue.get()] == [1, 2]


async def test_reader_waits_for_a_batch():
    queue: WatchQueue[int] = WatchQueue(lambda: None)
    reading = asyncio.ensure_future(queue.get())
    await asyncio.sleep(0)
    queue.put(1, 1)
    assert await reading == 1


@pytest.mark.parametrize(("max_bytes", "max_batches"), [(40, 1000), (1_000_000, 4)])
async def test_queue_is_full_by_size_or_number_until_half_is_read(max_bytes: int, max_batches: int):
    drained: list[int] = []
    queue: WatchQueue[int] = WatchQueue(lambda: drained.append(1), max_bytes, max_batches)
    assert [queue.put(number, 10) for number in range(4)] == [True, True, True, False]
    assert queue.is_full
    assert await queue.get() == 0 and not drained
    assert await queue.get() == 1 and drained == [1], "on_drain was not called when half of the queue had been read"
    assert not queue.is_full
    assert [await queue.get(), await queue.get()] == [2, 3] and drained == [1]


async def test_one_batch_may_exceed_the_limit():
    queue: WatchQueue[int] = WatchQueue(lambda: None, max_bytes=10)
    assert not queue.put(1, 1000)
    assert await queue.get() == 1 and not queue.is_full


async def test_a_large_batch_for_a_waiting_reader_does_not_pause_the_producer():
    """A pause would cancel the watch after each response of a large catch-up, and the next one would be sent twice."""
    queue: WatchQueue[int] = WatchQueue(lambda: None, max_bytes=10)
    reading = asyncio.ensure_future(queue.get())
    await asyncio.sleep(0)
    assert [queue.put(1, 1000), queue.put(2, 1000)] == [True, False]
    assert await reading == 1


async def test_error_is_raised_after_the_queued_batches_and_stays():
    queue: WatchQueue[int] = WatchQueue(lambda: None)
    queue.put(1, 1)
    queue.fail(ValueError("first"))
    queue.fail(ValueError("second"))
    assert queue.is_finished and queue.put(2, 1), "the queue reports that it is full after the error"
    assert await queue.get() == 1
    for _ in range(2):
        with pytest.raises(ValueError, match="first"):
            await queue.get()


async def test_close_wakes_the_reader_and_drops_the_rest():
    queue: WatchQueue[int] = WatchQueue(lambda: None)
    reading = asyncio.ensure_future(queue.get())
    await asyncio.sleep(0)
    queue.close()
    with pytest.raises(StopAsyncIteration):
        await reading
    assert queue.put(1, 1)
    with pytest.raises(StopAsyncIteration):
        await queue.get()
