"""Decides which differences of a run with a fault are violations, and which are only warnings."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.comparing.comparison import ExpectedState
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.comparing.predicates import is_condition_message
from apiserver.explore.differences import Difference, ObjectName, overlaps
from apiserver.explore.tolerances import HISTORY_FIELD, MISSED_STEP, RECREATED_DEPENDENT, Effect


class Tolerated(NamedTuple):
    """A difference that is only a warning, and the id of the tolerance that makes it one."""

    difference: Difference
    tolerance: str


class Assessment(NamedTuple):
    """The differences between a state and the expected state, sorted into violations and warnings.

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
    has_deleted: bool = False,
    equivalent: ExpectedState | None = None,
    may_lack_volumes: bool = False,
    previous: ExpectedState | None = None,
) -> Assessment:
    """Compares the state of a run after a step with that of the references, and applies the tolerances.

    Args:
        expected: The state of the references after that step.
        state: The state of the run.
        has_deleted_sample: Whether this step or an earlier one has deleted a sample.
        has_deleted: Whether such a step has deleted any object. The owner references then show which are its dependents.
        equivalent: If the operator may have missed steps, the state of the references at an earlier step with the same
            desired state. An operator that has missed a scale-up and its undo need not leave a volume behind.
        may_lack_volumes: Whether steps may have been missed, and only Kubernetes creates PVCs. If a StatefulSet is scaled
            down right after its creation, its last pods never get their volumes. The references have kept theirs.
        previous: The state of the references before that step. It shows which messages the step should have changed.
    """
    tolerances = expected.tolerances
    comparison = expected.compare(state)
    remaining = []
    warnings = []
    stale = []
    has_missed_steps = False

    # Leave out what only the missed steps would have caused.
    from_equivalent = None
    if equivalent is not None and comparison.differences:
        from_equivalent = equivalent.compare(state).differences
    deleted: set[ObjectName] = set()
    if comparison.differences and (equivalent is not None or may_lack_volumes):
        deleted = expected.list_deleted(state)
    for difference in comparison.differences:
        if tolerances.covers(MISSED_STEP, difference, from_equivalent, deleted, may_lack_volumes=may_lack_volumes):
            has_missed_steps = True
        else:
            remaining.append(difference)

    collected: set[ObjectName] = set()
    if comparison.recreated and has_deleted:
        collected = expected.list_collected(state)
    for difference in comparison.recreated:
        if tolerances.covers(
            RECREATED_DEPENDENT, difference, collected, has_deleted_sample=has_deleted_sample, has_deleted=has_deleted
        ):
            warnings.append(Tolerated(difference, RECREATED_DEPENDENT.id))
        else:
            remaining.append(difference)

    # A message that is still that of the previous step may be stale. But it may also say "Created" instead of "Updated".
    messages = [difference for difference in remaining if is_condition_message(difference.field)]
    if messages and previous is not None:
        from_previous = previous.compare(state).differences
        for message in messages:
            if not overlaps(message, from_previous):
                remaining.remove(message)
                if tolerances.apply(HISTORY_FIELD):
                    warnings.append(Tolerated(message, HISTORY_FIELD.id))
                else:
                    stale.append(message)

    rest = assess_differences([*remaining, *comparison.transient], tolerances)
    return Assessment((*stale, *rest.violations), (*warnings, *rest.warnings), has_missed_steps)


def assess_differences(differences: Iterable[Difference], tolerances: Tolerances) -> Assessment:
    """Sorts differences into violations and warnings, and drops those that a tolerance ignores.

    It is for two states that were reached by the same steps, so the tolerances for checks do not apply.
    """
    violations = []
    warnings = []
    for difference in differences:
        tolerance = tolerances.find(difference)
        if tolerance is None or not tolerances.apply(tolerance):
            violations.append(difference)
        elif tolerance.effect is Effect.WARN:
            warnings.append(Tolerated(difference, tolerance.id))
    return Assessment(tuple(violations), tuple(warnings))
