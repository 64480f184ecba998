"""The result of a thread arrives after the messages that the thread has sent to the event loop."""

from __future__ import annotations

import asyncio
import gc
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from kvcluster.support.concurrency.thread_results import wrap_in_order


@pytest.mark.parametrize("outcome", ["result", "error", "cancellation"])
async def test_a_finished_future_does_not_overtake_the_messages_of_its_thread(outcome):
    loop, lines, source = asyncio.get_running_loop(), [], Future()
    error = OSError("no disk")

    def work():
        loop.call_soon_threadsafe(lines.append, "hello")
        if outcome == "result":
            source.set_result(7)
        elif outcome == "error":
            source.set_exception(error)
        else:
            source.cancel()

    with ThreadPoolExecutor() as executor:
        executor.submit(work)
    try:
        received = await wrap_in_order(source)
    except OSError as raised:
        received = raised
    except asyncio.CancelledError:
        received = "cancelled"
    assert lines == ["hello"]
    assert received == {"result": 7, "error": error, "cancellation": "cancelled"}[outcome]


async def test_a_cancellation_reaches_a_call_that_has_not_started():
    source = Future()
    wrapper = wrap_in_order(source)
    wrapper.cancel()
    await asyncio.wait([wrapper])
    assert source.cancelled()


@pytest.mark.usefixtures("small_heap")
async def test_the_error_of_a_call_that_the_caller_has_cancelled_is_not_logged(caplog):
    source = Future()
    source.set_exception(OSError("no disk"))
    wrapper = wrap_in_order(source)
    assert wrapper.cancel()
    await asyncio.wait([wrapper])
    gc.collect()
    assert not caplog.records
