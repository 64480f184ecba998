"""What the references have shown: the state to expect at each checkpoint, and how the operator behaves without a fault."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from apiserver.explore.comparing.comparison import ExpectedState, ReferencesDisagreeError
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import NotCompared
from apiserver.explore.planning.points import Trace
from apiserver.explore.results import ExplorationError, Run, Step
from apiserver.explore.tolerances import Tolerances
from apiserver.testing.operator.permissions import list_missing_rules
from apiserver.testing.operator.writes import is_write

REFERENCES = 3
"""The number of runs that define what is right.

Two could agree on a varying value by chance, which only the controls would reveal; each further one costs a run.
"""


class Checkpoint(NamedTuple):
    """What a reference has seen before a step, or at its end.

    Attributes:
        state: The state; None if objects kept changing.
        is_polling: Whether the operator kept sending requests.
    """

    state: EndState | None
    is_polling: bool


class Pace(NamedTuple):
    """The size of a reference.

    Attributes:
        requests: The number of the operator's requests.
        duration_s: The duration of the run.
        step_s: The longest time from the start of a step to its last change.
        pause_s: The longest time for which the operator was quiet while the scenario was not at a checkpoint.
    """

    requests: int
    duration_s: float
    step_s: float
    pause_s: float


class Reference(NamedTuple):
    """The result of a reference. `watched` has the resources that the operator watches once it has started."""

    run: Run
    trace: Trace
    checkpoints: Sequence[Checkpoint]
    watched: frozenset[str]
    pace: Pace


class Baseline:
    """The references together.

    Attributes:
        steps: The steps with which all references begin. Checkpoint n is before `steps[n]`.
        end: The number of the checkpoint at the end of the scenario.
        expected: The state to expect at each checkpoint; None if there is none.
        is_polling: Whether the operator polls, for each checkpoint.
        watched: The resources that the operator always watches.
        pace: The largest figures of any reference.

    Raises:
        ExplorationError: The operator has written nothing, or the references end with different objects.
    """

    def __init__(self, references: Sequence[Reference], masks: Tolerances) -> None:
        if not any(is_write(request) for reference in references for request in reference.run.requests):
            if missing := list_missing_rules(references[0].run.requests):
                raise ExplorationError(f"the operator wrote nothing, and was denied: {'; '.join(map(str, missing))}")
            raise ExplorationError(
                "the operator wrote nothing in the reference runs; the scenario must change objects that it manages, "
                "through the cluster that it receives as its argument"
            )
        self.steps: Sequence[Step] = references[0].trace.steps
        for reference in references:
            self.steps = self.steps[: _count_equal_steps(self.steps, reference.trace.steps)]
        self.end = len(self.steps)
        self._has_other_steps = any(len(reference.trace.steps) > self.end for reference in references)
        rows = [[reference.checkpoints[number] for reference in references] for number in (*range(self.end), -1)]
        self.expected = [_expect(row, masks) for row in rows]
        self.is_polling = [any(checkpoint.is_polling for checkpoint in row) for row in rows]
        self.watched = frozenset.intersection(*(reference.watched for reference in references))
        self.pace = Pace(*map(max, zip(*(reference.pace for reference in references), strict=True)))
        assert self.expected[-1] is not None
        try:
            self.expected[-1].check_agreement()
        except ReferencesDisagreeError as error:
            raise ExplorationError(str(error)) from None

    def has_checkpoint_after(self, steps: Sequence[Step]) -> bool:
        """Returns whether a run that has taken these steps has a state to expect before its next one."""
        number = len(steps)
        is_on_course = number < self.end and _count_equal_steps(self.steps, steps) == number
        return is_on_course and self.expected[number] is not None

    def list_not_compared(self) -> list[NotCompared]:
        """Returns what is not compared at one checkpoint or more."""
        return list(dict.fromkeys(entry for state in self.expected if state for entry in state.not_compared()))

    def list_notes(self) -> list[str]:
        """Returns a sentence for each checkpoint without a comparison."""
        notes = [
            f"Nothing was compared before {step}, because the operator did not become idle there without a fault."
            for step, state in zip(self.steps, self.expected, strict=False)
            if state is None
        ]
        if self._has_other_steps:
            notes.append(f"From step {self.end + 1} on, the steps vary between runs, so only their end was compared.")
        return notes


def _expect(checkpoints: Sequence[Checkpoint], masks: Tolerances) -> ExpectedState | None:
    states = [checkpoint.state for checkpoint in checkpoints if checkpoint.state is not None]
    return ExpectedState(states, masks) if len(states) == len(checkpoints) else None


def _count_equal_steps(first: Sequence[Step], second: Sequence[Step]) -> int:
    """Counts the steps with which two runs both begin. Only their methods count, since names may be generated."""
    methods = (
        (one.title.partition(" ")[0], other.title.partition(" ")[0]) for one, other in zip(first, second, strict=False)
    )
    return next((number for number, (one, other) in enumerate(methods) if one != other), min(len(first), len(second)))
