"""PendingReactions: what webhooks, and the processes of `run` and `run_operator`, have yet to do about a change.

A wait that is true when it begins may see a status from before the test's last action. So it asks here, and then looks again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from apiserver.server.fault_injection import ClientActivity
from apiserver.testing.local_backend.cluster_time import ClusterTime
from apiserver.testing.local_backend.planes import Planes
from kvcluster.support.timing import unpatched
from kvcluster.virtual_time.loop_records import records_of

MAX_WAIT_S = 0.9
"""How long a wait gives the processes, so that its second check is over within a second.

A change that a process has not answered for this long is no longer pending, because many changes need no answer.
"""
JUST_STARTED_S = 3.0
"""For how long a process that is not yet ready and quiet counts as just started. A Job's process never becomes quiet."""
POLL_S = 0.01


class PendingReactions:
    """The reactions of the webhooks and processes of one cluster. `wait_at_rest` lets the cluster's own components react."""

    def __init__(self, time: ClusterTime, planes: Planes, wait_at_rest: Callable[[], Awaitable[None]]) -> None:
        self._time = time
        self._planes = planes
        self._wait_at_rest = wait_at_rest
        self._are_webhooks_restless = False  # whether they have outlasted a wait, and have been busy ever since

    async def wait(self) -> bool:
        """Waits for the pending reactions, for at most MAX_WAIT_S. Returns whether there were any."""
        quiet_s = self._planes.current.server.config.reaction_time_s
        if not quiet_s:
            return False
        reacting = [process for process in self._list_unblocked() if self._is_pending(process)]
        if not reacting and not self._is_starting() and not self._is_webhook_pending():
            return False

        # A reaction may have several requests, so one that has begun lasts until its process is quiet.
        deadline_s = unpatched.monotonic() + MAX_WAIT_S
        with self._time.keeping_deadlines():
            while unpatched.monotonic() < deadline_s:
                await unpatched.sleep(POLL_S)
                if not self._is_starting() and not any(
                    self._is_pending(process) or (process in reacting and process.since_write_s < quiet_s)
                    for process in self._list_unblocked()
                ):
                    await self._wait_at_rest()  # a controller may go on from one webhook to the next
                    if not self._is_webhook_pending():
                        return True
            self._are_webhooks_restless = records_of(asyncio.get_running_loop()).webhook_calls > 0
            await self._wait_at_rest()
        return True

    def _is_webhook_pending(self) -> bool:
        if not records_of(asyncio.get_running_loop()).webhook_calls:
            self._are_webhooks_restless = False
            return False
        return not self._are_webhooks_restless

    def _list_unblocked(self) -> list[ClientActivity]:
        """Returns the processes that have got a change lately, except those for which a fault holds a request."""
        injector = self._planes.current.builtin.fault_injector
        if injector is None:
            return []
        return [
            process
            for process in injector.tracked.values()
            if min(process.since_change_s, process.since_write_s) < MAX_WAIT_S
            and not process.has_held_request
            and process.watches
        ]

    def _is_pending(self, process: ClientActivity) -> bool:
        if process.since_change_s >= MAX_WAIT_S:
            return False
        if process.since_change_s <= process.since_write_s or process.has_open_request:
            return True
        clock = self._time.virtual_clock
        return clock is not None and clock.is_client_computing()

    def _is_starting(self) -> bool:
        loop = asyncio.get_running_loop()
        return records_of(loop).process_changes.is_changing_since(loop.time() - JUST_STARTED_S)
