"""Builds and judges the runs with a fault.

Such a run takes the same steps as the references, and must have the same state after each step.
"""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Collection, Hashable, Mapping, Sequence
from functools import partial
from typing import NamedTuple, Self

from apiserver.explore import kopf
from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.comparing.assessment import Assessment, assess_step
from apiserver.explore.comparing.comparison import ExpectedState, ReferencesDisagreeError
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import NotCompared
from apiserver.explore.planning.points import Location, locate_points
from apiserver.explore.planning.tracker import READS
from apiserver.explore.results import ExplorationError, FaultKind, PlannedFault, Run, Step
from apiserver.explore.running.cases import Case, Control
from apiserver.explore.running.experiment import (
    Checkpoint,
    Ending,
    Expectation,
    Experiment,
    Recording,
    Trial,
    Wait,
    count_equal_steps,
)
from apiserver.explore.running.references import merge_activities, merge_profiles
from apiserver.explore.running.verdicts import mark_not_checked, report_exits, report_stack_traces, summarize
from apiserver.testing.operator.writes import is_write
from apiserver.testing.processes.permissions import list_missing_rules

RESETTING: tuple[FaultKind, ...] = ("kill", "down", "expired", "stale-restart")
"""The faults after which the operator starts again or lists again.

That would repair what an earlier fault has left in the operator's memory, so they share runs only with care
(`can_follow`).
"""
UNTIL_THE_END = sys.maxsize


class StepMeanings(NamedTuple):
    """Which steps of a derived scenario delete a sample, and which steps restore an earlier spec.

    Attributes:
        deletions: The steps that delete a sample.
        returns: For each checkpoint at which the desired state is an earlier one again, that earlier checkpoint. For
            example, an undo returns to the state before its change. No fault lasts beyond such a checkpoint.
    """

    deletions: Collection[int] = ()
    returns: Mapping[int, int] = frozendict()


class ExpectedScenario:
    """The state that the references of a scenario have after each step, which each run with a fault must reach too.

    Attributes:
        experiment: An experiment that expects this, and has no fault yet.
        locations: The step of each point, if the references agree on it.
        chance_symptoms: For each checkpoint, what has differed in runs before their fault began.

    Raises:
        ExplorationError: The operator has written nothing, or a user's scenario ends with different objects.
    """

    def __init__(self, references: Sequence[Recording], meanings: StepMeanings, tolerances: Tolerances) -> None:
        first = references[0]
        if not any(is_write(request) for reference in references for request in reference.requests):
            if missing := list_missing_rules(first.requests):
                raise ExplorationError(f"the operator wrote nothing, and was denied: {'; '.join(map(str, missing))}")
            raise ExplorationError(
                "the operator wrote nothing in the reference runs; the scenario must change objects that it manages, "
                "through the cluster that it receives as its argument"
            )
        self._creates_volumes = any(
            request.status == 201 and request.resource == "persistentvolumeclaims" for request in first.requests
        )
        self.meanings = meanings
        self.tolerances = tolerances
        self.locations = locate_points([reference.trace for reference in references])
        self.chance_symptoms: defaultdict[int, set[Hashable]] = defaultdict(set)

        # A user's function may take other steps in each run. After the common ones, only its end is compared.
        common = min(count_equal_steps(first.trace.steps, reference.trace.steps) for reference in references)
        self._steps = first.trace.steps[:common]
        self._has_other_steps = any(len(reference.trace.steps) > common for reference in references)
        self._first_handled_step = min(map(_find_first_handled_step, references))
        self._ignored_steps = set.intersection(*map(_find_ignored_steps, references))
        self._states: dict[int, ExpectedState] = {}
        expectations = []
        for number in range(common + 1):
            checkpoints = [reference.checkpoints[number if number < common else -1] for reference in references]
            usual = merge_activities(checkpoints)
            if any(checkpoint.is_skipped for checkpoint in checkpoints):
                expectations.append(Expectation(Wait.NONE, usual=usual._replace(is_polling=True)))
                continue
            self._states[number] = ExpectedState([checkpoint.state for checkpoint in checkpoints], tolerances)
            expectations.append(Expectation(Wait.QUIET, partial(self._assess, number), usual))

        if not first.experiment.is_derived:
            try:
                self._states[common].check_agreement()
            except ReferencesDisagreeError as error:
                raise ExplorationError(str(error)) from None
        self.experiment = Experiment(
            "run",
            first.experiment.scenario,
            expectations,
            profile=merge_profiles(references),
            is_derived=first.experiment.is_derived,
            usual_steps=self._steps,
        )

    def is_compared(self, checkpoint: int) -> bool:
        """Returns whether every run compares the state at a checkpoint that is followed by a step."""
        return checkpoint in self._states and checkpoint < len(self._steps)

    def explain_vacuity(self, fault: PlannedFault) -> str:
        """Returns why a run with this fault would prove nothing; "" if it would prove something.

        For example, an operator that is down before its first work has only an ordinary start.
        """
        if not isinstance(fault.at, Step):
            return ""
        if fault.kind == "down" and fault.at.number <= self._first_handled_step:
            return "an operator that is down before it has handled a step has only an ordinary start"
        is_ignored = fault.at.number < self._first_handled_step or fault.at.number in self._ignored_steps
        if fault.kind in ("down", "expired") and is_ignored:
            return "the operator misses no event to which it reacts"
        return ""

    def _assess(self, number: int, earlier: Sequence[Checkpoint], state: EndState) -> Assessment:
        last_compared = max((checkpoint.number for checkpoint in earlier if not checkpoint.is_skipped), default=-1)
        new_steps = range(min(last_compared + 1, number), number + 1)
        equivalent = None
        if len(new_steps) > 1 and number in self.meanings.returns:
            equivalent = self._states[self.meanings.returns[number]]
        return assess_step(
            self._states[number],
            state,
            has_deleted_sample=any(step in self.meanings.deletions for step in new_steps),
            has_deleted=any(step.number in new_steps and step.method == "delete" for step in self._steps),
            equivalent=equivalent,
            may_lack_volumes=len(new_steps) > 1 and not self._creates_volumes,
            previous=self._states.get(number - 1),
        )

    def list_not_compared(self) -> list[NotCompared]:
        """Returns what is not compared at one checkpoint or more."""
        return [entry for state in self._states.values() for entry in state.not_compared()]

    def list_notes(self) -> list[str]:
        """Returns a sentence for each checkpoint without a comparison."""
        notes = [
            f"Nothing was compared before {step}, because the operator did not become idle there without a fault."
            for step in self._steps
            if step.number - 1 not in self._states
        ]
        if self._has_other_steps:
            number = len(self._steps) + 1
            notes.append(f"From step {number} on, the steps vary between runs, so only their end was compared.")
        return notes


def _find_first_handled_step(reference: Recording) -> int:
    """Returns the first step after which the operator writes. Earlier steps only prepare, for example a namespace.

    Returns 0 if the scenario begins with a change of what the operator has found and handled at its start.
    """
    begins_with_create = any(step.method in ("apply", "create") for step in reference.trace.steps[:1])
    for checkpoint in reference.checkpoints:
        if checkpoint.number == 0 and begins_with_create:
            continue  # these writes belong to any start: for example, the operator installs its CRD
        if any(verb not in READS for verb, _ in checkpoint.activity.requests):
            return checkpoint.number
    return UNTIL_THE_END


def _find_ignored_steps(reference: Recording) -> set[int]:
    """Returns the steps after which the operator writes nothing, such as the change of a field without an effect.

    A deletion is never among them: an operator may have prepared its cleanup with ownerReferences.
    """
    quiet = set()
    for checkpoint in reference.checkpoints:
        if not checkpoint.is_skipped and all(verb in READS for verb, _ in checkpoint.activity.requests):
            quiet.add(checkpoint.number)
    return {step.number for step in reference.trace.steps if step.number in quiet and step.method != "delete"}


class FaultCase(Case):
    """One fault in the scenario, as a `Case` that the scheduler can run and judge.

    Args:
        spans: Whether a lasting fault continues when the next step is due. Otherwise it ends there, for a comparison.
    """

    planned: PlannedFault

    def __init__(self, expected: ExpectedScenario, fault: PlannedFault, *, spans: bool = False) -> None:
        self._expected = expected
        location = Location(fault.at.number) if isinstance(fault.at, Step) else expected.locations.get(fault.at)
        self._location = location or Location(0)
        step = self._location.step
        self._spans_until = 0
        if spans:
            later_returns = (checkpoint for checkpoint in expected.meanings.returns if checkpoint > step)
            self._spans_until = min(later_returns, default=UNTIL_THE_END)
        # No other fault may be between `position` and this step. If its own step is unknown, a fault needs a whole run.
        self._last_step = max(step, self._spans_until) if location else UNTIL_THE_END
        super().__init__(fault, position=step - 1 if fault.kind == "early" else step)
        self.why_vacuous = expected.explain_vacuity(fault)

    def can_follow(self, earlier: Sequence[Case]) -> bool:
        if not self._expected.is_compared(self.position - 1):
            return False
        for other in earlier:
            if not isinstance(other, FaultCase) or other._last_step >= self.position:
                return False
            # "stale-restart" restarts the operator at the end of the scenario, whatever its step is.
            has_later_reset = self.planned.kind in RESETTING or other.planned.kind == "stale-restart"
            if has_later_reset and other.planned.kind != self.planned.kind:
                return False
        return True

    @classmethod
    def build(cls, cases: Sequence[Self]) -> Experiment:
        first, *others = cases
        trials = [Trial(first.planned, 0, spans_until=first._spans_until)]
        # The retries after an earlier fault must not count as occurrences, so a later fault is armed only at its step.
        for case in others:
            trials.append(Trial(case.planned, case.position, case._location.earlier_occurrences, case._spans_until))
        return first._expected.experiment._replace(trials=trials, is_fast=True)

    def build_control(self, failure: Recording, hold_s: float) -> Control:
        experiment, number = self._expected.experiment, failure.last.number
        expectations = list(experiment.expectations)
        expectations[number] = expectations[number]._replace(hold_s=hold_s)
        experiment = experiment._replace(role="control", expectations=expectations)
        if number < len(expectations) - 1:
            experiment = experiment._replace(last_checkpoint=number)
        return Control(number, experiment, frozenset(self._expected.chance_symptoms[number]))

    def judge(self, recording: Recording) -> Run:
        _, record = recording.find_trial(self.planned)
        steps = recording.trace.steps
        run = summarize(recording, self.planned)._replace(hit=record.hit)
        hurried_steps = [checkpoint.number + 1 for checkpoint in recording.checkpoints if checkpoint.is_skipped]

        if recording.ending is Ending.STEP_REJECTED and len(steps) in hurried_steps:
            reason = f"step {len(steps)} cannot start before the operator has finished: {recording.error}"
            return mark_not_checked(run, reason, is_applicable=False)
        # An operator that is down still serves its webhooks, but cannot write. A webhook may have to.
        is_down = self.planned.kind == "down" and len(steps) == self._location.step
        if recording.ending is Ending.STEP_REJECTED and is_down:
            reason = f"step {len(steps)} needs an operator that is running: {recording.error}"
            return mark_not_checked(run, reason, is_applicable=False)
        # If the run has failed, the operator was killed, though not quite as planned, and must recover from that too.
        if record.miss and not recording.has_failed:
            return mark_not_checked(run, record.miss, is_applicable=self.planned.kind != "stale-restart")

        remarks = []
        if self._spans_until and hurried_steps:
            remarks.append(f"the fault lasted until step {hurried_steps[-1]}")
        if recording.has_failed and kopf.find_failing_handler(recording.last.state):
            remarks.append(kopf.PENDING_RETRY)
        if recording.has_failed and recording.has_ended_midway and steps:
            run = run._replace(step=steps[-1])
        if recording.ending is Ending.SCENARIO_FAILED and recording.experiment.is_derived and run.differences:
            run = run._replace(verdict="wrong state", error="")  # the user has not written the wait that has timed out
        run = report_exits(run._replace(remark="; ".join(remarks)), recording, self._expected.tolerances)
        return report_stack_traces(run, recording, self._expected.tolerances)

    def learn(self, recording: Recording) -> Case | None:
        # With a faster clock, a difference may come from libfaketime, and says nothing about a run at normal speed.
        for checkpoint in recording.checkpoints:
            if not checkpoint.is_tested and not recording.experiment.is_fast:
                keys = (difference.key for difference in checkpoint.assessment.violations)
                self._expected.chance_symptoms[checkpoint.number].update(keys)

        # Some bugs need a lasting fault to span the next step, and that step hides other bugs.
        _, record = recording.find_trial(self.planned)
        if record.could_span and not self._spans_until:
            return FaultCase(self._expected, self.planned, spans=True)
        return None
