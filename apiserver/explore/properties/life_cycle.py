"""The scenario for the faults, if the user has written none.

    create ▸ change ▸ delete ▸ create again ▸ change and undo, for each integer and boolean

Many of the bugs that Sieve has published need a second create with the same name, or a scale down and up. The scenario
ends while the samples exist, so that a restart with a stale view of an earlier step has something to destroy.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Sequence
from typing import NamedTuple

from apiserver.client import Object
from apiserver.explore.properties.changes import Change
from apiserver.explore.properties.first_reference import FirstReference, find_defect
from apiserver.explore.properties.samples import Sample, identify
from apiserver.explore.running.experiment import Ending, Expectation, Recording
from apiserver.explore.running.fault_cases import StepMeanings

BUDGET_PER_TOGGLE_S = 40
"""The seconds of budget for each integer or boolean that the scenario changes and changes back.

For example, a budget of 120 s allows three such fields.

A change and its undo take about four seconds in a reference, so all such steps take about a tenth of the budget.
"""


class Part(NamedTuple):
    """A part of the derived scenario, such as one change and its undo.

    The part is left out if the operator fails on it even without a fault.
    """

    key: Hashable
    description: str


SECOND_CREATE = Part(None, "the second create of the samples, and the changes after it")


class LifeCycle:
    """The scenario that is derived from the samples: create, change, delete, create again, and change and undo.

    Args:
        samples: The first reference of each sample.
        budget_s: The duration of the budget; infinite if there is none.
        omitted: The parts to leave out.

    Attributes:
        steps: The steps and waits, in the format of `--steps`.
        expectations: What a reference expects at each checkpoint.
        fields_over_budget: The fields that get no change and undo because of the budget.
    """

    def __init__(self, samples: Sequence[FirstReference], budget_s: float, omitted: Collection[Part]) -> None:
        self.steps: list[Object] = []
        self.expectations = [Expectation()]
        self.fields_over_budget: list[str] = []
        self._parts: dict[int, Part] = {}
        self._deletions: list[int] = []
        self._returns: dict[int, int] = {}

        # Two samples may be the same object in two versions of its API.
        by_name = {first.sample.name: first for first in reversed(samples)}
        samples = [first for first in samples if by_name[first.sample.name] is first]

        # Create and change each sample.
        applied = set()
        for first in samples:
            sample, change = first.sample, first.changes.main
            for obj in (*sample.companions, sample.obj):
                if identify(obj) not in applied:
                    applied.add(identify(obj))
                    self._add({"apply": obj}, is_companion=obj is not sample.obj)
            if change is not None and (part := _name_part(sample, change)) not in omitted:
                self._add(sample.build_step("patch") | {"with": change.patch}, part)

        # Delete all of them.
        before_create = len(samples[0].sample.companions)
        for first in reversed(samples):
            self._add(first.sample.build_step("delete") | {"wait": False})
            self._deletions.append(self._checkpoint)
        self._returns[self._checkpoint] = before_create
        if SECOND_CREATE in omitted:
            return

        # Create them again. While a finalizer holds the old object, an apply would only change that object.
        for first in samples:
            self.steps.append(first.sample.build_step("wait") | {"until": "deleted"})
        for first in samples:
            self._add({"apply": first.sample.obj}, SECOND_CREATE)
        if len(samples) == 1:
            self._returns[self._checkpoint] = before_create + 1

        # Change each integer and boolean, and undo that.
        toggles = [(first.sample, change) for first in samples for change in first.changes.toggles]
        for count, (sample, change) in enumerate(toggles, 1):
            if count > 1 and count * BUDGET_PER_TOGGLE_S > budget_s:
                self.fields_over_budget.append(f"{change.field} of {sample.label}")
            elif (part := _name_part(sample, change)) not in omitted:
                self._add_toggle(sample, change, part)

    def _add_toggle(self, sample: Sample, change: Change, part: Part) -> None:
        self._add(sample.build_step("patch") | {"with": change.patch}, part)
        # A number that cannot be lowered is raised a second time, so that a scale up still follows a scale down.
        for patch in [change.undo, change.patch] if change.is_increase else [change.undo]:
            self._add(sample.build_step("patch") | {"with": patch}, part)
            self._returns[self._checkpoint] = self._checkpoint - 2

    def _add(self, step: Object, part: Part | None = None, *, is_companion: bool = False) -> None:
        self.steps.append(step)
        # The handler of a companion may fail until a later object exists.
        self.expectations.append(Expectation(awaits_retries=not is_companion))
        if part is not None:
            self._parts[self._checkpoint] = part

    @property
    def _checkpoint(self) -> int:
        return len(self.expectations) - 1

    @property
    def meanings(self) -> StepMeanings:
        return StepMeanings(self._deletions, self._returns)

    def find_failed_part(self, reference: Recording) -> Part | None:
        """Returns the part in which a reference has failed; None if the scenario cannot do without that step."""
        if reference.ending is Ending.SCENARIO_FAILED:  # the only wait is the one before the second create
            return self._parts.get(reference.last.number + 1)
        return self._parts.get(reference.last.number)

    def find_defective_part(self, reference: Recording) -> tuple[Part, str] | None:
        """Returns the first change that has not worked in a reference, with the evidence; None if all have worked."""
        checkpoints = reference.checkpoints
        for number, part in self._parts.items():
            if part is not SECOND_CREATE and (
                defect := find_defect(checkpoints[number], checkpoints[number - 1 :: -1])
            ):
                return part, defect
        return None


def _name_part(sample: Sample, change: Change) -> Part:
    return Part((sample.name, change.id, change.text), f"the change of {sample.label} ({change.field}: {change.text})")
