"""A call into a user's code holds the virtual clock, so that its real I/O takes no virtual time (decision 0065).

    callees = Callees()                         # one for each component that makes such calls
    with callees.hold("webhook https://…"):     # `settle`, `advance` and "auto" wait for this block
        await post(review)

holds.py records the calls, and moves.py decides from them. All times in this module are real seconds of the event loop.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import Context, ContextVar, copy_context

from kvcluster.virtual_time.holds import Call, Holds
from kvcluster.virtual_time.loop_records import find_holds, records_of
from kvcluster.virtual_time.moves import Hold

MIN_TIMEOUT_S = 0.05
"""An earlier TimeoutError, such as that of a mock, is an ordinary error. The 100 retries of a long advance then cost 5 s."""

IS_OUTSIDE_REQUEST: ContextVar[bool] = ContextVar("is_outside_request", default=True)
"""Whether the server's current request has come over a socket. The pipeline sets it from the request, for its duration."""

_current_call: ContextVar[Call | None] = ContextVar("current_call", default=None)
_NOTHING = nullcontext()


class Callees:
    """The users' code that one component calls. It remembers which callees are slow, so a new cluster starts afresh.

    Args:
        serves_requests: Whether the component makes its calls for the current request of the API server.
    """

    def __init__(self, *, serves_requests: bool = False) -> None:
        self._serves_requests = serves_requests
        self._slow: set[str] = set()

    @contextmanager
    def hold(
        self, callee: str, timeout_s: float = math.inf, *, is_poll: Callable[[], bool] | None = None
    ) -> Iterator[Call]:
        """Holds the running loop's virtual clock during the block. It does nothing in a loop without one.

        Args:
            callee: What the block calls, as messages name it.
            timeout_s: The call's own timeout, if the block does not raise TimeoutError when that has passed.
            is_poll: See `Call`.
        """
        loop = asyncio.get_running_loop()
        holds = find_holds(loop)
        call = self._build_call(callee, is_poll)
        if holds is None:
            yield call
            return

        records_of(loop).activity.on_call(callee)
        started_s = loop.time()
        deadline_s = started_s + timeout_s
        is_in_time = None
        outer_call = _current_call.get()
        # If a reconcile waits for a webhook, the webhook decides: one that hangs must not hold the clock through its caller.
        with waiting_for_clock():
            _current_call.set(call)
            holds.begin(call, loop.time())
            try:
                yield call
                is_in_time = loop.time() < deadline_s
            except Exception as error:
                has_timed_out = isinstance(error, TimeoutError) and loop.time() - started_s >= MIN_TIMEOUT_S
                is_in_time = loop.time() < deadline_s and not has_timed_out
                raise
            finally:
                holds.end(call, loop.time(), is_in_time=None if call.is_abandoned else is_in_time)
                _current_call.set(outer_call)

    def begin_hold(self, callee: str) -> Callable[[], None]:
        """Begins a hold that outlasts the calling function. Returns the function that ends it, which is idempotent."""
        loop = asyncio.get_running_loop()
        holds = find_holds(loop)
        if holds is None:
            return lambda: None
        call = self._build_call(callee)
        holds.begin(call, loop.time())
        return lambda: holds.end(call, loop.time(), is_in_time=True)

    def _build_call(self, callee: str, is_poll: Callable[[], bool] | None = None) -> Call:
        return Call(callee, self._slow, self._serves_requests and IS_OUTSIDE_REQUEST.get(), is_poll)


@contextmanager
def changing_process(description: str, *, is_waiting: Callable[[], bool] = lambda: False) -> Iterator[None]:
    """Marks the block as the stop or the start of a process (process_changes.py). It holds the clock without a limit.

    A timeout of `settle` shows the `description`. `is_waiting` returns the present value of `Hold.is_waiting`.
    """
    loop = asyncio.get_running_loop()
    changes = records_of(loop).process_changes
    holds = find_holds(loop) or Holds()
    hold = Hold(description, until_real_s=math.inf, allows_steps=True)
    changes.begin(loop.time())
    holds.process_changes.append((hold, is_waiting))
    try:
        yield
    finally:
        holds.process_changes.remove((hold, is_waiting))
        changes.end(loop.time())


@contextmanager
def calling_webhook() -> Iterator[None]:
    """Counts the block as a call to a webhook. A test's wait that is true at once is checked again after such a call."""
    records = records_of(asyncio.get_running_loop())
    records.webhook_calls += 1
    try:
        yield
    finally:
        records.webhook_calls -= 1


def list_holding_callees(loop: asyncio.AbstractEventLoop, *, only_calls: bool = False) -> set[str]:
    """Returns what holds the clock of this loop now. With `only_calls`, it leaves out the processes that stop or start."""
    holds, now_s = find_holds(loop), loop.time()
    if holds is None:
        return set()
    holders = [hold for hold in holds.list_running(now_s) if now_s < hold.find_end_real_s()]
    return {hold.callee for hold in holders if not (only_calls and hold.allows_steps)}


def begin_awaiting_step() -> Callable[[], None]:
    """Lets brief steps run beside calls into users' code, because a request needs them. Returns the function that ends this.

    The request may come from a webhook that calls the API server back. Over a socket, nothing shows which call it belongs to,
    so `waiting_for_clock` cannot suspend that call. Deadlines still wait for all calls.
    """
    holds = find_holds(asyncio.get_running_loop()) or Holds()
    holds.awaited_steps += 1

    def end() -> None:
        holds.awaited_steps -= 1

    return end


def copy_context_without_call() -> Context:
    """Returns the context for a task that goes on while the current call does other work, so that its waits suspend nothing."""
    context = copy_context()
    context.run(_current_call.set, None)
    return context


def waiting_for_clock() -> AbstractContextManager[None]:
    """Suspends the hold of the current call during a wait that may not end unless the clock moves."""
    call = _current_call.get()
    if call is None or call.is_over:
        return _NOTHING
    return _suspending(call)


@contextmanager
def _suspending(call: Call) -> Iterator[None]:
    loop = asyncio.get_running_loop()
    holds = find_holds(loop)
    if holds is None:  # `to_thread` copies the context, and that thread may run a loop of its own
        yield
        return
    holds.suspend(call, loop.time())
    try:
        yield
    finally:
        holds.resume(call, loop.time())
