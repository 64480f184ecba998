"""A case is a fault or a check that needs a verdict. The scheduler knows both only through this interface."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Hashable, Sequence
from typing import NamedTuple, Self

from apiserver.explore.results import Check, PlannedFault, Run
from apiserver.explore.running.experiment import Experiment, Recording, Symptoms


class Control(NamedTuple):
    """An experiment that expects the same state as a failed run, but has neither its fault nor its check.

    Attributes:
        key: What is equal for all failures that this control serves.
        experiment: The experiment.
        known_symptoms: What other runs without a fault or a check have already shown.
    """

    key: Hashable
    experiment: Experiment
    known_symptoms: Symptoms = frozenset()


class Case(ABC):
    """A fault or a check.

    Attributes:
        planned: The fault or the check.
        position: The cases of a shared run are sorted by it.
        has_started: Whether a run has tried this id. The case then gets its verdict even if the budget is spent.
        why_vacuous: Why a pass would prove nothing about the claim; otherwise "". `prepare` may find that out. Such a
            case still runs if there is time, since it can reveal other bugs, such as a crash.
    """

    def __init__(self, planned: PlannedFault | Check, position: int) -> None:
        self.planned = planned
        self.position = position
        self.has_started = False
        self.why_vacuous = ""

    async def prepare(self) -> Recording | None:
        """Records what the expected state needs. Returns a recording that takes the place of the first run, if any."""
        return None

    @abstractmethod
    def can_follow(self, earlier: Sequence[Case]) -> bool:
        """Returns whether this case may follow these cases in one run."""

    @classmethod
    @abstractmethod
    def build(cls, cases: Sequence[Self]) -> Experiment:
        """Returns an experiment with a trial for each case."""

    @abstractmethod
    def build_control(self, failure: Recording, hold_s: float) -> Control | None:
        """Returns a control that stays for `hold_s` where a run has failed; None if there can be no control."""

    @abstractmethod
    def judge(self, recording: Recording) -> Run:
        """Returns the result of a run in which the case has begun."""

    async def refine(self, recording: Recording) -> bool:
        """Makes the expected state certain, before a run that is to decide. Returns whether that explains a failure."""
        return False

    def tolerate(self, failure: Run, recording: Recording) -> Run:
        """Returns a failure as a warning if a tolerance for this kind of case applies. Otherwise returns the failure."""
        return failure

    def learn(self, recording: Recording) -> Case | None:
        """Takes the run that has decided the case. Returns another way to try the same id, if the run has revealed one."""
        return None
