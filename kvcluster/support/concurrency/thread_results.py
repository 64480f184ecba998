"""Lets an event loop await the result of another thread, in the order in which that thread has worked."""

from __future__ import annotations

import asyncio
from concurrent.futures import Future


def wrap_in_order[T](source: Future[T]) -> asyncio.Future[T]:
    """Like `asyncio.wrap_future`, but the result never overtakes what the thread has sent with `call_soon_threadsafe`.

    If `source` has already finished, the future of `asyncio.wrap_future` is done at once. Its caller would then go on
    before the loop has handled the thread's earlier messages, such as the lines of a log.
    """
    wrapper = asyncio.wrap_future(source)  # noqa: TID251 - the one use
    if not wrapper.done():
        return wrapper
    delayed: asyncio.Future[T] = wrapper.get_loop().create_future()

    def copy_result(_: object) -> None:
        if wrapper.cancelled():
            delayed.cancel()
            return
        error = wrapper.exception()  # also if the caller has cancelled, so that asyncio does not log it as unread
        if delayed.cancelled():
            return
        if error is None:
            delayed.set_result(wrapper.result())
        else:
            delayed.set_exception(error)

    wrapper.add_done_callback(copy_result)  # it runs after the callbacks that the loop already has
    return delayed
