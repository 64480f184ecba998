"""Decides whether the state after a check meets the check's goal, such as "the same as for a newly created sample".

It uses the same comparison as the runs with a fault, and reads no clock and no cluster.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from apiserver.client import Object
from apiserver.explore.active_tolerances import Tolerances, describe_exclusion
from apiserver.explore.comparing.assessment import Assessment, Tolerated
from apiserver.explore.comparing.comparison import ExpectedState
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.comparing.predicates import CheckContext
from apiserver.explore.differences import Difference, NotCompared, ObjectName, overlaps
from apiserver.explore.paths import is_desired_state
from apiserver.explore.properties.samples import Sample
from apiserver.explore.properties.scripts import OTHER_PREFIX, Goal
from apiserver.explore.tolerances import (
    DESTROYED_OBJECT,
    OPAQUE_ANNOTATION,
    SHARED_NAME,
    SHARED_OBJECT,
    VARYING,
    Effect,
)


class Target(NamedTuple):
    """The state that a change must lead to: the state of a run in which the changed sample was created directly.

    Attributes:
        states: That state in one run or more.
        expected: What they have in common.
        effects: How the first of these states differs from the state of the unchanged sample.
    """

    states: Sequence[EndState]
    expected: ExpectedState
    effects: Sequence[Difference]


class Start(NamedTuple):
    """Two earlier states of a run, with which some goals compare.

    `empty` is the state before the sample was created, and `state` is the state before the present check. For the goal
    BESIDE, `state` is the state right before the sample is created.
    """

    empty: EndState
    state: EndState


class SampleStates:
    """The states that the checks of one sample must reach. Several threads may use it.

    Args:
        sample: The sample.
        empty: The states of the references before they created it.
        references: Their states afterward.
        own_resources: The resources that the operator has written in them.
        tolerances: The tolerances and the user's masks.
    """

    def __init__(
        self,
        sample: Sample,
        empty: Sequence[EndState],
        references: Sequence[EndState],
        own_resources: Collection[str],
        tolerances: Tolerances,
    ) -> None:
        self.sample = sample
        self.empty = empty
        self.references = references
        self.own_resources = set(own_resources)
        self.expected = ExpectedState(references, tolerances)
        self._ignored: dict[NotCompared, None] = {}
        self._expected_empty = ExpectedState(empty, tolerances, self.expected.patterns)
        self._tolerances = tolerances
        self._controlled = _list_controlled(sample, references[0])

    def learn_target(self, states: Sequence[EndState]) -> Target:
        """Returns the target of a change, given the states of runs that have created the changed sample directly.

        One state is enough for a pass, since the references of the unchanged sample already show which values are
        random.
        """
        effects = self.expected.compare(states[0]).differences
        return Target(states, ExpectedState(states, self._tolerances, self.expected.patterns), effects)

    def list_effects(self, differences: Iterable[Difference]) -> list[Difference]:
        """Returns the effects of a change, such as a Deployment's new image.

        These are the differences from the unchanged sample's state, except for the sample's own spec and what a
        tolerance covers.
        """
        return [
            one for one in differences if not self.is_in_spec(one) and not self._is_tolerated(one, is_affected=True)
        ]

    def is_in_spec(self, difference: Difference) -> bool:
        """Returns whether a difference is in the desired state of the sample itself."""
        return difference.name == self.sample.name and is_desired_state(difference.field)

    def assess(self, goal: Goal, state: EndState, start: Start, target: Target | None = None) -> Assessment:
        """Returns the differences between a state and a goal, sorted into violations and warnings."""
        tolerances = self._tolerances
        violations = []
        warnings = []
        differences = self._compare(goal, state, start, target)
        # How the state differs from the goal before the latest change, or before the undo of that change.
        from_previous: list[Difference] = []
        if differences and target is not None:
            previous = self.expected if goal is Goal.CHANGED else target.expected
            from_previous = previous.compare(state).differences
        for difference in differences:
            name = difference.name
            if self._is_shared(difference, goal, start):
                continue
            is_affected = target is not None and overlaps(difference, target.effects)
            context = CheckContext(
                is_own=difference.resource in self.own_resources,
                is_affected=is_affected,
                is_stale=is_affected and not overlaps(difference, from_previous),
                has_changed_spec=goal in (Goal.SAMPLE, Goal.CHANGED),
                has_restarted=goal is Goal.UNCHANGED,
                has_second_object=goal is Goal.UNDISTURBED,
            )
            tolerance = tolerances.find(difference, context)
            if tolerance is None and goal is Goal.BESIDE and self._is_named_by_both_specs(name, start):
                tolerance = SHARED_NAME
            if DESTROYED_OBJECT.holds(difference, is_sample_deleted=goal is Goal.GONE):
                tolerance = DESTROYED_OBJECT
            if tolerance is None or not tolerances.apply(tolerance):
                violations.append(difference)
            elif tolerance.effect is Effect.WARN:
                warnings.append(Tolerated(difference, tolerance.id))
            elif not difference.is_derived:
                self._ignored[NotCompared(name, difference.path, describe_exclusion(tolerance))] = None

        if violations and tolerances.covers(
            OPAQUE_ANNOTATION, violations, state.objects, self.sample.name, self.own_resources
        ):
            warnings += [Tolerated(one, OPAQUE_ANNOTATION.id) for one in violations]
            violations = []
        return Assessment(tuple(violations), tuple(warnings))

    def list_not_compared(self) -> list[NotCompared]:
        """Returns the fields that are not compared: those that vary between the references, and those that a tolerance
        has ignored.
        """
        return [*self.expected.not_compared(), *self._ignored.copy()]

    def has_moved_others(self, state: EndState, start: Start, noise: Collection[Hashable] = ()) -> bool:
        """Returns whether another object than the sample has changed during the check, in more than a time.

        `noise` has the keys of the differences that occur by chance.
        """
        for one in compare_within_run(start.state, state, self._tolerances):
            if one.name != self.sample.name and one.key not in noise and not self._is_tolerated(one, is_affected=False):
                return True
        return False

    def compare_changed(self, state: EndState, target: Target) -> list[Difference]:
        """Returns how the state after a change differs from that of the changed sample created directly."""
        differences = target.expected.compare(state).differences
        if not differences:
            return []
        # A field that is as in the sample on both ways differs between them only in what is random.
        unusual = [*target.effects, *self.expected.compare(state).differences]
        return [one for one in differences if overlaps(one, unusual) or not self._tolerances.apply(VARYING)]

    def _compare(self, goal: Goal, state: EndState, start: Start, target: Target | None) -> list[Difference]:
        """Returns the differences between a state and the state that a goal asks for, before any tolerance for checks."""
        match goal:
            case Goal.SAMPLE:
                return self.expected.compare(state).differences
            case Goal.CHANGED:
                assert target is not None
                return self.compare_changed(state, target)
            case Goal.GONE:
                return [
                    one
                    for one in self._expected_empty.compare(state).differences
                    if one.kind in ("surplus", "missing")
                    or (one.kind == "field" and one.resource in self.own_resources)
                ]
            case Goal.BESIDE:
                return [one for one in self.expected.compare(state).differences if one.kind != "surplus"]
            case Goal.UNCHANGED:
                return compare_with_times(start.state, state, self._tolerances)
            case Goal.UNDISTURBED | Goal.INTACT:
                names = start.state.objects.keys() - start.empty.objects.keys()
                return compare_within_run(_restrict(start.state, names), _restrict(state, names), self._tolerances)
        return []

    def _is_tolerated(self, difference: Difference, *, is_affected: bool) -> bool:
        context = CheckContext(
            difference.resource in self.own_resources, is_affected, is_stale=is_affected, has_changed_spec=True
        )
        return self._tolerances.find(difference, context) is not None

    def _is_shared(self, difference: Difference, goal: Goal, start: Start) -> bool:
        name, before = difference.name, start.state.objects
        if name == self.sample.name or goal not in (Goal.BESIDE, Goal.UNDISTURBED):
            return False
        if goal is Goal.BESIDE:
            has_controller = name in self._controlled
        else:
            has_controller = _find_controller(before.get(name, {})) is not None
        return self._tolerances.covers(
            SHARED_OBJECT,
            difference,
            is_sample_second=goal is Goal.BESIDE,
            existed=name in before,
            has_controller=has_controller,
        )

    def _is_named_by_both_specs(self, name: ObjectName, start: Start) -> bool:
        """Returns whether the sample and a second object want the same dependent because their specs have the same value.

        For example, both have the same `spec.host`, and the operator names an Ingress after that host.
        """
        if name not in self._controlled or name not in start.state.objects:
            return False
        sample = self.sample
        earlier = start.state.objects.get(sample.name._replace(name=OTHER_PREFIX + sample.name.name), {})
        stored = self.references[0].objects[sample.name]
        return SHARED_NAME.holds(name, _list_choices(stored, sample.schema), _list_choices(earlier, sample.schema))


def compare_within_run(before: EndState, after: EndState, tolerances: Tolerances) -> list[Difference]:
    """Returns what has changed in one run. With `before` as the only reference, random values count too."""
    comparison = ExpectedState([before], tolerances).compare(after)
    # A rollout creates each new pod before it deletes an old one, so by their numbers, the pods only look transient.
    lost = {
        change.name.group_kind
        for change in after.history[len(before.history) :]
        if not change.is_create and change.name in before.objects
    }
    replaced = [
        one._replace(kind="recreated", text=f"{one.name} was replaced")
        for one in comparison.transient
        if one.name.group_kind in lost
    ]
    return [*comparison.differences, *comparison.recreated, *replaced]


def compare_with_times(before: EndState, after: EndState, tolerances: Tolerances) -> list[Difference]:
    """Returns what has changed in one run, like `compare_within_run`, but also reports a changed time.

    A time in a status or in metadata may still change, because it may record the latest reconcile.
    """
    differences = compare_within_run(before, after, tolerances)
    literal = ExpectedState([replace(before, periods=[])], tolerances).compare(replace(after, periods=[])).differences
    times = [one for one in literal if one.kind == "field" and is_desired_state(one.field) and not one.is_derived]
    return [*differences, *(one for one in times if not overlaps(one, differences))]


def _restrict(state: EndState, names: Collection[ObjectName]) -> EndState:
    return replace(
        state,
        objects={name: obj for name, obj in state.objects.items() if name in names},
        deleted=[(name, obj) for name, obj in state.deleted if name in names],
        written={name for name in state.written if name in names},
        history=[change for change in state.history if change.name in names],
    )


def _find_controller(obj: Object) -> str | None:
    """Returns the UID of an object's controller, if it has one."""
    for owner in obj.get("metadata", {}).get("ownerReferences") or ():
        if owner.get("controller"):
            return str(owner["uid"])
    return None


def _list_controlled(sample: Sample, state: EndState) -> set[ObjectName]:
    """Returns the dependents whose controller is the sample. No second object may have them."""
    if sample.name not in state.objects:
        return set()
    uid = state.objects[sample.name]["metadata"]["uid"]
    return {name for name, obj in state.objects.items() if _find_controller(obj) == uid}


def _list_choices(obj: Object, schema: Object) -> set[str]:
    """Returns the values that a user has chosen in an object, outside of its metadata and its status."""
    desired = {key: value for key, value in obj.items() if key not in ("apiVersion", "kind", "metadata", "status")}
    return set(_walk_choices(desired, schema))


def _walk_choices(value: Any, schema: Object) -> Iterator[str]:
    """Yields the strings and numbers in a value, and the keys of its maps.

    The value of an enum is no free choice. Without a schema, a key may be a field.
    """
    if isinstance(value, dict):
        members = schema.get("additionalProperties")
        if isinstance(members, dict):
            yield from value
        for key, member in value.items():
            declared = members if isinstance(members, dict) else schema.get("properties", {}).get(key, {})
            yield from _walk_choices(member, declared)
    elif isinstance(value, list):
        for item in value:
            yield from _walk_choices(item, schema.get("items", {}))
    elif value is not None and not isinstance(value, bool) and "enum" not in schema:
        yield str(value)
