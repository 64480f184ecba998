"""`Case`, the common interface of a fault and a check. The scheduler and the confirmation use only this interface."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Hashable, Sequence
from typing import NamedTuple, Self

from apiserver.explore.results import Check, PlannedFault, Run
from apiserver.explore.running.experiment import Experiment, Recording, Symptoms


class Control(NamedTuple):
    """A control run: it repeats a failed run without its fault or its check, to see whether the failure happens anyway.

    Attributes:
        key: Identifies the control. Failures with the same key share their control runs.
        experiment: The experiment.
        known_symptoms: The symptoms that other runs without a fault or a check have already shown.
    """

    key: Hashable
    experiment: Experiment
    known_symptoms: Symptoms = frozenset()


class Case(ABC):
    """A fault or a check that needs a verdict. It builds the experiments that test it, and judges their recordings.

    Attributes:
        planned: The fault or the check.
        position: The cases of a shared run are sorted by it.
        has_started: Whether a run has tried this id. The case then gets its verdict even if the budget is spent.
        why_vacuous: Why a pass would prove nothing, such as "the changed field has no effect"; otherwise "". `prepare`
            may set it. Such a case still runs if there is time, since it can reveal other bugs, such as a crash.
    """

    def __init__(self, planned: PlannedFault | Check, position: int) -> None:
        self.planned = planned
        self.position = position
        self.has_started = False
        self.why_vacuous = ""

    async def prepare(self) -> Recording | None:
        """Executes the runs that are needed to know the expected state, such as the direct create of a changed sample.

        Returns a recording if the case is to be judged by that recording instead of a first run of its own; otherwise
        None.
        """
        return None

    @abstractmethod
    def can_follow(self, earlier: Sequence[Case]) -> bool:
        """Returns whether this case may follow these cases in one run."""

    @classmethod
    @abstractmethod
    def build(cls, cases: Sequence[Self]) -> Experiment:
        """Returns an experiment that tries these cases one after another, in one run."""

    @abstractmethod
    def build_control(self, failure: Recording, hold_s: float) -> Control | None:
        """Returns the control run for a failure; None if this kind of case has no control.

        The control leaves out the fault or the check, and waits for `hold_s` seconds in the state that corresponds to the
        checkpoint at which the run failed.
        """

    @abstractmethod
    def judge(self, recording: Recording) -> Run:
        """Returns this case's result, given the recording of a run in which its fault was injected or its check has started."""

    async def refine(self, recording: Recording) -> bool:
        """Improves the expected state before the case is repeated alone, for example with a second direct create.

        Returns whether that explains the failure in `recording`: its differences were only random values, or the changed
        sample does not work even when it is created directly.
        """
        return False

    def tolerate(self, failure: Run, recording: Recording) -> Run:
        """Returns a failure as a warning if a tolerance for this kind of case applies. Otherwise returns the failure."""
        return failure

    def learn(self, recording: Recording) -> Case | None:
        """Learns from the run that has decided the case. Returns a variant of the case that is also worth a run, or None.

        For example, a fault that ended before the next step can also be tried so that it lasts through that step.
        """
        return None
