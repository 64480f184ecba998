"""The time of a simulated pod, and the timers for its next steps."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import inf
from typing import NamedTuple

from apiserver.client import TimerHandle
from apiserver.nodes.simulated.pods.simulated_pod import SimulatedPod
from kvcluster.support.timing.timers import BRIEF_S, for_step

SHORT_S = 1.0
"""A later step of a pod, such as a restart after its backoff, is routine: a virtual clock does not skip ahead to it."""
LONG_S = 3600.0
"""A container that runs this long counts as a service: a virtual clock does not skip ahead to its exit.

`sleep 3600` is the usual way to keep a pod running.
"""


class Due(NamedTuple):
    """A scheduled step.

    Attributes:
        at_s: Its time.
        duration_s: The whole duration of the wait for it, which decides whether it is a brief step (`for_step`). Without
            one, it is a deadline.
        is_routine: Whether nothing waits for it (TimerClock.routine).
    """

    at_s: float
    duration_s: float = inf
    is_routine: bool = False


class StepTimers:
    """Wakes a pod for its next brief step, its next deadline and its next routine step."""

    __slots__ = ("_next_step_s", "_pod", "_timers", "has_brief_step")

    def __init__(self, pod: SimulatedPod, now_s: float) -> None:
        self._pod = pod
        self._timers: list[TimerHandle] = []
        self._next_step_s = now_s
        self.has_brief_step = False

    @property
    def now_s(self) -> float:
        """The time of the pod. After a StateGate has held the pod, it catches up with the clock one step at a time.

        Otherwise all overdue steps would share one status. For example, a backoff would be over before it was reported.
        """
        now_s = self._pod.context.steady.now_s()
        return now_s if self._pod.context.gate is None else min(now_s, self._next_step_s)

    @property
    def has_next_step(self) -> bool:
        """Whether the last call of `schedule` set a timer."""
        return bool(self._timers)

    def schedule(self, steps: Iterable[Due], wake: Callable[[], None], now_s: float, *, is_waiting: bool) -> None:
        """Replaces the timers. `is_waiting` means that a step is due, but waits until clients can see the pod's state."""
        self.cancel()
        self._timers = []
        due = list(steps)
        if self._pod.context.gate is not None:
            next_s = min((deadline.at_s for deadline in due), default=now_s if is_waiting else inf)
            self._next_step_s = inf if self._is_before_first_run else max(next_s, now_s)
            now_s = self._pod.context.steady.now_s()
            if due and next_s <= now_s:
                due = [Due(now_s, 0.0)]  # an overdue step is not routine
        brief_s = deadline_s = routine_s = inf
        for step in due:
            if step.is_routine:
                routine_s = min(routine_s, step.at_s)
            elif step.duration_s <= BRIEF_S:
                brief_s = min(brief_s, step.at_s)
            else:
                deadline_s = min(deadline_s, step.at_s)
        clock = self._pod.context.clock
        self.has_brief_step = brief_s < inf
        if brief_s < inf:
            self._timers.append(for_step(clock, BRIEF_S).call_later(brief_s - now_s, wake))
        if deadline_s < brief_s:  # otherwise the brief step comes first, and sets the timers again
            self._timers.append(clock.call_later(deadline_s - now_s, wake))
        if routine_s < inf:
            self._timers.append(clock.routine.call_later(routine_s - now_s, wake))

    def cancel(self) -> None:
        for timer in self._timers:
            timer.cancel()

    @property
    def _is_before_first_run(self) -> bool:
        """Whether the pod is on its way to starting its main containers, and nothing has failed so far.

        Such a pod has no backoff to report, so it catches up with the clock at once. Otherwise its containers would start
        in the past, and the time for which the pod was held would be missing from their run.
        """
        machine = self._pod.machine
        if machine.is_terminating or any(tracker.current is not None for tracker in machine.of_role("main")):
            return False
        for tracker in machine.trackers.values():
            if tracker.waiting is not None or (tracker.has_exited and tracker.may_start):
                return False
        return True
