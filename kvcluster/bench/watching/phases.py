"""Synchronizes the warm-up and measurement phases of a watch benchmark between the writer and the readers.

    reader    reports "ready" ─▶ receives the warm-up ─▶ resets its metrics ─▶ reports "ready" ─▶ receives the measured phase
    writer    waits for all readers ─▶ writes the warm-up ─▶ waits for all readers ─▶ writes the measured phase

After each phase the writer reports what it has written. A reader waits for these events until none has arrived for QUIET_S.

So no warm-up event is measured, even if it is delivered late. Without a warm-up, its steps are skipped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from kvcluster.bench.watching.deliveries import Deliveries
from kvcluster.bench.workloads import WorkerContext

QUIET_S = 5.0
"""The quiet period: if no event arrives for this long after the last put, the missing events count as lost.

It outlasts an election and a reconnection. A run that has lost events takes this much longer.
"""
STOPPED_QUIET_S = 1.0
"""The quiet period if the run was stopped or a server is down. It is shorter, because the user is waiting for the result."""
POLL_S = 0.01
"""It delays only the end of a phase. Latencies are taken when events arrive."""


class WriteReport(NamedTuple):
    """The writer's progress: it has made puts 0..puts-1, of which those in `failed` may have had no effect."""

    puts: int
    failed: Sequence[int]
    is_last: bool
    revisions: Sequence[int] = ()
    """The revision of each put, or 0 if it was not acknowledged. Empty for Kubernetes."""


def report_written(context: WorkerContext, written: WriteReport) -> None:
    context.broadcast({"written": [written.puts, list(written.failed), written.is_last, list(written.revisions)]})


async def wait_for_readers(context: WorkerContext, readers: int) -> None:
    """Blocks the writer until all readers are ready for the next phase, or the run is stopped."""
    ready: set[int] = set()
    while len(ready) < readers:
        message = await _receive(context, None)
        if message is None:
            return
        if "ready" in message:
            ready.add(message["ready"])


async def run_reader_phases(
    context: WorkerContext,
    deliveries: Deliveries,
    missing: Callable[[WriteReport], int],
    reset: Callable[[WriteReport], object],
    on_message: Callable[[Mapping[str, Any]], object] = lambda message: None,
) -> WriteReport | None:
    """Runs a reader through all phases.

    Args:
        missing: Returns the number of events still expected.
        reset: Called at the end of the warm-up.
        on_message: Called with the other messages that arrive while the writer writes.

    Returns:
        The writer's final report, or None if the run was stopped before it arrived.
    """
    try:
        while True:
            context.broadcast({"ready": context.index})
            written = await _receive_written(context, on_message)
            if written is None:
                return None
            await _wait_for_missing_events(context, deliveries, partial(missing, written))
            if written.is_last:
                return written
            reset(written)
    finally:
        context.broadcast({"ready": context.index})  # the writer must not wait for this reader any more


async def _receive_written(
    context: WorkerContext, on_message: Callable[[Mapping[str, Any]], object]
) -> WriteReport | None:
    while True:
        message = await _receive(context, STOPPED_QUIET_S)
        if message is None:
            return None
        if "written" in message:
            puts, failed, is_last, revisions = message["written"]
            return WriteReport(puts, failed, is_last, tuple(revisions))
        on_message(message)


async def _receive(context: WorkerContext, grace_s: float | None) -> Any:
    """Returns the next message from another worker.

    Once the run is stopped, it waits at most `grace_s` (not at all if None) and then returns None.
    """
    receiving = asyncio.ensure_future(context.inbox.get())
    stopping = asyncio.ensure_future(context.stop.wait())
    try:
        await asyncio.wait((receiving, stopping), return_when=asyncio.FIRST_COMPLETED)
        if not receiving.done() and grace_s is not None:
            await asyncio.wait((receiving,), timeout=grace_s)
        return receiving.result() if receiving.done() else None
    finally:
        receiving.cancel()
        stopping.cancel()


async def _wait_for_missing_events(context: WorkerContext, deliveries: Deliveries, missing: Callable[[], int]) -> None:
    """Waits until no event is missing, or for the quiet period. The measurement stops at the last delivery.

    Counting the missing events of a long run blocks the event loop. So it waits for a pause in the deliveries, whose
    latencies would include that time.
    """
    loop = asyncio.get_running_loop()
    seen, since_s = -1, loop.time()
    plan = context.plan
    # In a scenario, a long silence may be the server's catch-up time, which is to be measured.
    running_quiet_s = plan.timeout_s if plan.scenarios else min(QUIET_S, plan.timeout_s)
    while True:
        if deliveries.events != seen:
            seen, since_s = deliveries.events, loop.time()
        elif not missing():
            return
        quiet_s = STOPPED_QUIET_S if context.stop.is_set() else running_quiet_s
        if loop.time() - since_s > quiet_s:
            return
        await asyncio.sleep(POLL_S)
