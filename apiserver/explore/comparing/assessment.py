"""Decides which differences of a run with a fault are violations, and which are only warnings."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from apiserver.explore.comparing.comparison import ExpectedState
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.differences import Difference, overlaps
from apiserver.explore.tolerances import MISSED_STEP, RECREATED_DEPENDENT, TRANSIENT_OBJECT


class Tolerated(NamedTuple):
    """A difference that is only a warning, and the id of the tolerance that makes it one."""

    difference: Difference
    tolerance: str


class Assessment(NamedTuple):
    """What is wrong with a state.

    Attributes:
        violations: The differences that no tolerance covers.
        warnings: The differences that a tolerance turns into warnings.
        has_missed_steps: Whether a difference was ignored because the operator may have missed steps.
    """

    violations: Sequence[Difference] = ()
    warnings: Sequence[Tolerated] = ()
    has_missed_steps: bool = False


def assess_step(
    expected: ExpectedState,
    state: EndState,
    *,
    has_deleted_sample: bool = False,
    equivalent: ExpectedState | None = None,
) -> Assessment:
    """Assesses the state of a run after a step.

    Args:
        expected: The state of the references after that step.
        state: The state of the run.
        has_deleted_sample: Whether this step or an earlier one has deleted a sample.
        equivalent: If the operator may have missed steps, the state of the references at an earlier step with the same
            desired state. An operator that has missed a scale-up and its undo need not leave a volume behind.
    """
    tolerances = expected.tolerances
    comparison = expected.compare(state)
    violations = []
    warnings = []
    has_missed_steps = False

    if equivalent is None or not comparison.differences:
        violations += comparison.differences
    else:
        from_equivalent = equivalent.compare(state).differences
        deleted = expected.list_deleted(state)
        for difference in comparison.differences:
            is_lost = difference.kind == "missing" and difference.name in deleted
            if not is_lost and not overlaps(difference, from_equivalent) and tolerances.apply(MISSED_STEP):
                has_missed_steps = True
            else:
                violations.append(difference)

    for difference in comparison.recreated:
        if has_deleted_sample and tolerances.apply(RECREATED_DEPENDENT):
            warnings.append(Tolerated(difference, RECREATED_DEPENDENT))
        else:
            violations.append(difference)

    for difference in comparison.transient:
        if tolerances.apply(TRANSIENT_OBJECT):
            warnings.append(Tolerated(difference, TRANSIENT_OBJECT))
        else:
            violations.append(difference)
    return Assessment(tuple(violations), tuple(warnings), has_missed_steps)
