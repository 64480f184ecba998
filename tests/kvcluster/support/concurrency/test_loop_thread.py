"""An event loop in a thread of its own."""

from __future__ import annotations

import asyncio
import concurrent.futures
import gc
import sys
import threading
from collections.abc import Callable
from typing import Any

import pytest

from kvcluster.support.concurrency.loop_thread import LoopThread
from tests.helpers.waiting import WAIT_S


class InterruptedLoop(asyncio.SelectorEventLoop):
    """Ctrl-C comes while another thread passes the first call to this loop."""

    was_interrupted = False

    def call_soon_threadsafe(self, callback: Callable[..., Any], *arguments: Any, context: Any = None) -> Any:
        if not self.was_interrupted:
            self.was_interrupted = True
            raise KeyboardInterrupt
        return super().call_soon_threadsafe(callback, *arguments, context=context)


@pytest.mark.usefixtures("small_heap")
def test_an_interrupted_call_leaves_no_coroutine_behind(recwarn: pytest.WarningsRecorder):
    thread = LoopThread("the loop", InterruptedLoop)
    with pytest.raises(KeyboardInterrupt):
        thread.run(asyncio.sleep, 0)
    gc.collect()
    assert [str(each.message) for each in recwarn] == []
    assert thread.run(asyncio.sleep, 0, "done") == "done"
    thread.stop()


class ExitingLoop(asyncio.SelectorEventLoop):
    """A callback calls `sys.exit` in the last iteration of this loop, so that asyncio forgets the request to stop."""

    def stop(self) -> None:
        super().stop()
        raise SystemExit


@pytest.mark.logs_errors("tried to exit")
def test_the_thread_stops_although_a_callback_exits_at_that_moment():
    thread = LoopThread("the loop", ExitingLoop)
    thread.start()
    thread.stop()
    assert not thread.is_running


class DyingLoop(asyncio.SelectorEventLoop):
    """It fails as soon as it is stopped."""

    def run_forever(self) -> None:
        super().run_forever()
        raise OSError("planted")


@pytest.mark.parametrize("is_eager", [False, True])
def test_a_blocking_call_raises_if_the_thread_dies_meanwhile(is_eager: bool):
    thread = LoopThread("the loop", DyingLoop, is_eager=is_eager)

    async def stop_loop() -> None:
        asyncio.get_running_loop().stop()
        asyncio.current_task()._log_destroy_pending = False  # the dead loop never ends this task
        await asyncio.sleep(0)

    for call in (lambda: thread.run(stop_loop), thread.stop):
        with pytest.raises(RuntimeError, match=r"the thread of the loop died: .*planted"):
            call()


@pytest.mark.parametrize("is_eager", [False, True])
@pytest.mark.parametrize(
    ("error", "raised"), [(TimeoutError, TimeoutError), (asyncio.CancelledError, concurrent.futures.CancelledError)]
)
def test_a_blocking_call_raises_its_error(is_eager: bool, error: type[BaseException], raised: type[Exception]):
    async def fail() -> None:
        raise error

    thread = LoopThread("the loop", is_eager=is_eager)
    with pytest.raises(raised):
        thread.run(fail)
    thread.stop()


@pytest.mark.logs_errors("tried to exit")
@pytest.mark.parametrize("is_eager", [False, True])
def test_a_call_that_exits_in_its_first_step_reaches_its_caller(is_eager: bool):
    thread = LoopThread("the loop", is_eager=is_eager)
    assert isinstance(thread.submit(sys.exit).exception(WAIT_S), SystemExit)
    with pytest.raises(SystemExit):
        thread.run(sys.exit)
    thread.stop()


@pytest.mark.parametrize("is_sent", [False, True], ids=["before", "after"])
def test_ctrl_c_while_a_call_is_sent_leaves_no_call_running(monkeypatch: pytest.MonkeyPatch, is_sent: bool):
    thread = LoopThread("test")
    loop, has_ended = thread.start(), threading.Event()
    send = loop.call_soon_threadsafe

    def interrupt(*arguments):
        monkeypatch.undo()
        if is_sent:
            send(*arguments)
        raise KeyboardInterrupt

    async def wait_forever() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            has_ended.set()

    monkeypatch.setattr(loop, "call_soon_threadsafe", interrupt)
    try:
        with pytest.raises(KeyboardInterrupt):
            thread.run(wait_forever)
        assert thread.run(lambda: "usable") == "usable"
        assert has_ended.wait(WAIT_S if is_sent else 0) == is_sent
    finally:
        thread.stop()
