"""The faults or checks of one run: which one is next, and when a lasting fault ends."""

from __future__ import annotations

from collections import deque

from apiserver.explore.planning.tracker import PointTracker
from apiserver.explore.results import Check
from apiserver.explore.running.durations import START_S, Timers
from apiserver.explore.running.experiment import Experiment
from apiserver.explore.running.injections import Injection, arm
from apiserver.explore.running.scenario import Scenario
from apiserver.server.fault_injection import ApiFaults
from apiserver.testing.operator.durations import BACKOFF_S, SETTLED_S
from apiserver.testing.operator.supervisor import Supervisor


class Trials:
    """Arms the trials of an experiment one after another.

    Attributes:
        current: The injection of the latest trial. Before the first trial, it does nothing.
        armed: The injections of all trials so far.
        takes_further: Whether further trials may begin. A run that has seen anything unusual takes none.
    """

    def __init__(
        self, experiment: Experiment, faults: ApiFaults, operator: Supervisor, tracker: PointTracker, scenario: Scenario
    ) -> None:
        self.current = Injection(faults, operator)
        self.armed: list[Injection] = []
        self.takes_further = True
        self._experiment = experiment
        self._faults = faults
        self._operator = operator
        self._tracker = tracker
        self._scenario = scenario
        self._unarmed = deque(experiment.trials)
        self._changes_before_step = -1

    @property
    def begun(self) -> int:
        """The number of trials that have begun."""
        return sum(injection.has_begun for injection in self.armed)

    @property
    def is_before_dropped_check(self) -> bool:
        """Whether the next step belongs to a check that the run does not take."""
        if self.takes_further or not self._unarmed:
            return False
        trial = self._unarmed[0]
        return isinstance(trial.planned, Check) and trial.step == len(self._scenario.steps) + 1

    @property
    def is_spanned(self) -> bool:
        """Whether the scenario is paused at a checkpoint beyond which the fault is to last."""
        scenario, injection = self._scenario, self.current
        return scenario.is_paused and injection.is_lasting and len(scenario.steps) < injection.spans_until

    def arm_for_step(self, step: int, compared_s: float | None) -> None:
        """Arms the trial of a step, if there is one.

        Args:
            step: The step that is about to begin; 0 before the operator starts.
            compared_s: When the state was compared before this step, on the run's clock; None if it was not.
        """
        if not self.takes_further or not self._unarmed or self._unarmed[0].step != step:
            return
        # The state must have been compared since the previous fault, which may have hit a late request only just now.
        previous = self.current
        is_compared = compared_s is not None and previous.began_s < compared_s and not previous.is_lasting
        if previous.has_begun and self._experiment.has_faults and not is_compared:
            self.takes_further = False
            return
        self._tracker.forget_point()  # the previous fault may have missed its point
        previous.disarm()
        self.current = arm(self._unarmed.popleft(), self._faults, self._operator, self._tracker)
        self.armed.append(self.current)

    async def begin_step(self, step: int, compared_s: float | None) -> None:
        """Arms the trial of a step, and begins a fault that precedes it. The arguments are those of `arm_for_step`."""
        await self.current.poll()
        self.arm_for_step(step, compared_s)
        await self.current.before_step(step)
        self._operator.note_change()
        self._changes_before_step = self._operator.changes

    def should_end_fault(self, timers: Timers) -> bool:
        """Returns whether a lasting fault blocks the run, so that nothing is gained by letting it last."""
        operator, scenario, injection = self._operator, self._scenario, self.current
        usual_duration_s = self._experiment.profile.duration_s
        # An operator that retries because of the fault never becomes idle.
        lasting_s = operator.now_s - injection.began_s
        if lasting_s > usual_duration_s + timers.scale(BACKOFF_S) and operator.has_connected:
            return True
        if lasting_s > usual_duration_s + START_S:
            return True
        if scenario.is_in_step and operator.changes == self._changes_before_step:
            return False  # a slow step has not written yet, so the operator would miss nothing
        if self.is_spanned:
            return False
        if scenario.is_in_call or scenario.has_ended:
            min_idle_s = timers.scale(injection.min_idle_s)
        else:
            min_idle_s = SETTLED_S  # the scenario's next step may be a moment away
        return min(lasting_s, operator.idle_s) >= min_idle_s
