"""The faults or checks of one run: which one is next, when it begins, and when a lasting fault ends.

A lasting fault (held events, an operator that is down) ends when the run is blocked: nothing makes progress, because the
scenario is at a checkpoint, or waits for something that the fault prevents. injections.py executes what is decided here.
"""

from __future__ import annotations

from dataclasses import dataclass

from apiserver.explore.results import Check, FaultKind, PlannedFault, Point, Step
from apiserver.explore.running.experiment import Experiment, Trial
from apiserver.explore.running.messages import Action, ArmFault, BeginFault, EndFault, ScenarioStatus

LASTING: tuple[FaultKind, ...] = ("stale-cache", "stale-restart", "down", "expired")
"""The faults that continue until the run ends them."""
REQUEST_ERRORS: tuple[FaultKind, ...] = ("lost-response", "500", "429", "409")
"""The faults that fail one request."""


@dataclass
class ArmedTrial:
    """A fault or a check that a run has prepared, with the times at which it began and ended.

    Attributes:
        position: Its index among the trials of the experiment.
        trial: The trial.
        has_begun: Whether the fault was injected, or the check has taken its first step.
        is_lasting: Whether the fault has begun and not ended.
        began_s: When it has begun, on the clock of the run.
        ended_s: When it has ended.
        could_span: Whether the next step was due while it lasted.
    """

    position: int
    trial: Trial
    has_begun: bool = False
    is_lasting: bool = False
    began_s: float = 0.0
    ended_s: float = 0.0
    could_span: bool = False

    @property
    def kind(self) -> str:
        return self.trial.planned.kind

    @property
    def first_step(self) -> int | None:
        """The step right before which the trial begins; None if a request of the operator defines it."""
        planned = self.trial.planned
        if isinstance(planned, Check):
            return self.trial.step
        if isinstance(planned.at, Step):
            return planned.at.number
        return None

    @property
    def awaited_point(self) -> Point | None:
        """The request that the fault is waiting for. None if the fault has begun, or does not begin at a request."""
        planned = self.trial.planned
        if self.has_begun or not isinstance(planned, PlannedFault) or not isinstance(planned.at, Point):
            return None
        if planned.kind == "stale-restart":  # it begins after the scenario; its request only defines the stale version
            return None
        return planned.at

    def begin(self, now_s: float) -> BeginFault:
        assert not self.has_begun
        self.has_begun = True
        self.is_lasting = self.kind in LASTING
        self.began_s = self.ended_s = now_s
        return BeginFault(self.position)

    def end(self, now_s: float) -> EndFault:
        assert self.is_lasting
        self.is_lasting = False
        self.ended_s = now_s
        return EndFault(self.position)


class Trials:
    """Prepares (arms) the faults or checks of an experiment one after another, as the run reaches their steps.

    Attributes:
        armed: The trials so far.
        current: The latest one; None before the first.
        takes_further: Whether further trials may begin. A run that has seen anything unusual takes none.
    """

    def __init__(self, experiment: Experiment) -> None:
        self.armed: list[ArmedTrial] = []
        self.current: ArmedTrial | None = None
        self.takes_further = True
        self._experiment = experiment

    @property
    def begun(self) -> int:
        """The number of trials that have begun."""
        return sum(1 for armed in self.armed if armed.has_begun)

    @property
    def is_lasting(self) -> bool:
        """Whether a fault has begun and not ended."""
        return self.current is not None and self.current.is_lasting

    def _find_unarmed(self, step: int) -> Trial | None:
        """Returns the next trial that is not armed yet, if it is due at this step; otherwise None."""
        for trial in self._experiment.trials[len(self.armed) :][:1]:
            if trial.step == step:
                return trial
        return None

    def is_dropped_check(self, step: int) -> bool:
        """Returns whether this step would start another check, although the run accepts no further checks. The run ends there."""
        trial = self._find_unarmed(step)
        return not self.takes_further and trial is not None and isinstance(trial.planned, Check)

    def is_spanned(self, scenario: ScenarioStatus) -> bool:
        """Returns whether the scenario is paused before a step through which the present fault is meant to last."""
        current = self.current
        if current is None or not current.is_lasting:
            return False
        return scenario.is_paused and len(scenario.steps) < current.trial.spans_until

    def is_early(self, step: int) -> bool:
        """Returns whether a step starts without waiting for the operator."""
        return self.current is not None and self.current.kind == "early" and self.current.first_step == step

    def arm_for_step(self, step: int, compared_s: float | None) -> list[Action]:
        """Arms the trial of a step, if there is one.

        Args:
            step: The step that is about to begin; 0 before the operator starts.
            compared_s: When the state was compared before this step, on the run's clock; None if it was not.
        """
        trial = self._find_unarmed(step)
        if trial is None or not self.takes_further:
            return []

        # The state must have been compared since the previous fault, which may have hit a late request only just now.
        previous = self.current
        if previous is not None and previous.has_begun and self._experiment.has_faults:
            is_compared = compared_s is not None and previous.began_s < compared_s and not previous.is_lasting
            if not is_compared:
                self.takes_further = False
                return []
        self.current = ArmedTrial(len(self.armed), trial)
        self.armed.append(self.current)
        return [ArmFault(trial)]
