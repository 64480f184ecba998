"""Pods that a permit plugin holds: they have a node, and wait to be allowed to use it."""

from __future__ import annotations

import asyncio

from apiserver.client import TimerClock
from apiserver.scheduler.framework import Code, Status
from apiserver.scheduler.pod_info import PodKey


class Permits:
    """The held pods, and the answers for them. `key in permits`: whether the pod is held."""

    def __init__(self, clock: TimerClock) -> None:
        self._clock = clock
        self._answers: dict[PodKey, asyncio.Future[Status]] = {}

    def __contains__(self, key: PodKey) -> bool:
        return key in self._answers

    def hold(self, key: PodKey) -> None:
        """Holds a pod from now on, until `wait` has returned."""
        self._answers[key] = asyncio.get_running_loop().create_future()

    async def wait(self, key: PodKey, held: Status) -> Status:
        """Returns the answer for a pod, or a rejection after `held.timeout_s` seconds; 0: no limit. held: the plugin's status."""
        answer = self._answers[key]
        timer = (
            self._clock.call_later(held.timeout_s, self._reject_late, answer, held.plugin) if held.timeout_s else None
        )
        try:
            return await answer
        finally:
            if timer is not None:
                timer.cancel()
            del self._answers[key]

    def _reject_late(self, answer: asyncio.Future[Status], plugin: str) -> None:
        if not answer.done():
            answer.set_result(Status(Code.UNSCHEDULABLE, "timed out waiting for a permit", plugin))

    def answer(self, key: PodKey, status: Status) -> None:
        """Ends the wait of a pod. Does nothing for a pod that is not held, or has an answer."""
        answer = self._answers.get(key)
        if answer is not None and not answer.done():
            answer.set_result(status)
