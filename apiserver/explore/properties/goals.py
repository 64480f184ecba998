"""Decides whether a state meets a goal, with the comparison of the runs with a fault. It reads no clock and no cluster."""

from __future__ import annotations

import re
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from apiserver.client import Object, is_deleting
from apiserver.explore.comparing.assessment import Assessment
from apiserver.explore.comparing.comparison import ExpectedState
from apiserver.explore.comparing.end_state import POD, EndState
from apiserver.explore.differences import Difference, NotCompared, ObjectName, overlaps
from apiserver.explore.properties.history import CONSEQUENCE, MARK, find_excuse
from apiserver.explore.properties.samples import Sample
from apiserver.explore.properties.scripts import Goal
from apiserver.explore.tolerances import Tolerances

NAMED_BY_SPEC = "two objects share it, and its name may follow from a value that is in both of their specs"


class Target(NamedTuple):
    """The state of a changed sample that is created directly.

    Attributes:
        states: That state in one run or more.
        expected: What they have in common.
        effects: How the first differs from the sample's.
    """

    states: Sequence[EndState]
    expected: ExpectedState
    effects: Sequence[Difference]


class Start(NamedTuple):
    """The states of one run before its sample was created, and before the present check. For BESIDE, the second
    is the state right before the sample is created."""

    empty: EndState
    state: EndState


class SampleStates:
    """Knows the states of one sample. Several threads may use it.

    Args:
        sample: The sample.
        empty: The states of the references before they created it.
        references: Their states afterwards.
        own_resources: The resources that the operator has written in them.
        tolerances: The user's exclusions from the comparison.

    Attributes:
        excused: The differences that were seen, but depend on history.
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
        self.tolerances = tolerances
        self._controlled = _list_controlled(sample, references[0])
        self._named_by_spec = _find_named_by_spec(sample, references[0], self._controlled)

    def learn_target(self, states: Sequence[EndState]) -> Target:
        """Returns the goal of a change. One state is enough for a pass, since the sample's references show what is random."""
        effects = self.expected.compare(states[0]).differences
        return Target(states, ExpectedState(states, self.tolerances, self.expected.patterns), effects)

    def list_effects(self, differences: Iterable[Difference]) -> list[Difference]:
        """Returns the differences from the sample's state that are more than the change itself."""
        return [
            difference
            for difference in differences
            if not self.is_in_spec(difference) and not find_excuse(difference, self.own_resources, is_affected=True)
        ]

    def is_in_spec(self, difference: Difference) -> bool:
        """Returns whether a difference is in the desired state of the sample itself."""
        is_desired = bool(difference.path) and not difference.path.startswith(("metadata", "status"))
        return difference.name == self.sample.name and is_desired

    def assess(self, goal: Goal, state: EndState, start: Start, target: Target | None = None) -> Assessment:
        """Returns what keeps a state from meeting a goal."""
        effects = target.effects if target else ()
        violations = []
        for difference in self._compare(goal, state, start, target):
            if goal is Goal.BESIDE and difference.name in self._named_by_spec & start.state.objects.keys():
                self._ignored[NotCompared(difference.name, "", NAMED_BY_SPEC)] = None
                continue
            excuse = find_excuse(difference, self.own_resources, is_affected=overlaps(difference, effects))
            if excuse == MARK and goal is Goal.UNCHANGED and "template" in difference.path:
                excuse = ""  # it replaces the pods
            # A Service that also selects the pods of a second object shows only in its endpoints.
            if not excuse or (excuse == CONSEQUENCE and goal is Goal.UNDISTURBED):
                violations.append(difference)
            elif excuse != CONSEQUENCE:
                self._ignored[NotCompared(difference.name, difference.path, excuse)] = None
        return Assessment(tuple(violations))

    def list_not_compared(self) -> list[NotCompared]:
        """Returns what the references leave open, and the differences that were ignored so far."""
        return [*self.expected.not_compared(), *self._ignored.copy()]

    def has_moved_others(self, state: EndState, start: Start, noise: Collection[Hashable] = ()) -> bool:
        """Returns whether another object than the sample has changed during the check, in more than a time.

        `noise` has the keys of the differences that occur by chance.
        """
        return any(
            one.name != self.sample.name
            and one.key not in noise
            and not find_excuse(one, self.own_resources, is_affected=False)
            for one in compare_within_run(start.state, state, self.tolerances)
        )

    def compare_changed(self, state: EndState, target: Target) -> list[Difference]:
        """Returns how the state after a change differs from that of the changed sample created directly."""
        # A field that is as in the sample on both ways differs between them only in what is random.
        unusual = [*target.effects, *self.expected.compare(state).differences]
        return [one for one in target.expected.compare(state).differences if overlaps(one, unusual)]

    def _compare(self, goal: Goal, state: EndState, start: Start, target: Target | None) -> list[Difference]:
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
                    if one.kind == "surplus" or (one.kind == "field" and one.resource in self.own_resources)
                ]
            case Goal.BESIDE:
                shared = start.state.objects.keys() - self._controlled
                differences = self.expected.compare(state).differences
                return [one for one in differences if one.kind != "surplus" and one.name not in shared]
            case Goal.UNCHANGED:
                return compare_with_times(start.state, state, self.tolerances)
            case Goal.UNDISTURBED | Goal.INTACT:
                names = start.state.objects.keys() - start.empty.objects.keys()
                differences = compare_within_run(
                    _restrict(start.state, names), _restrict(state, names), self.tolerances
                )
                return [
                    one
                    for one in differences
                    if not (one.is_excess and goal is Goal.UNDISTURBED and _may_be_shared(one, start.state))
                ]
        return []


def compare_within_run(before: EndState, after: EndState, tolerances: Tolerances) -> list[Difference]:
    """Returns what has changed in one run. With `before` as the only reference, random values count too."""
    comparison = ExpectedState([before], tolerances).compare(after)
    # A rollout creates each new pod before it deletes an old one, so by their numbers, the pods only look transient.
    lost = {change.name.group_kind for change in after.history[len(before.history) :]
            if not change.is_create and change.name in before.objects}  # fmt: skip
    replaced = [
        one._replace(kind="recreated", text=f"{one.name} was replaced")
        for one in comparison.transient
        if one.name.group_kind in lost
    ]
    return [*comparison.differences, *comparison.recreated, *replaced]


def compare_with_times(before: EndState, after: EndState, tolerances: Tolerances) -> list[Difference]:
    """Like `compare_within_run`, but a new time counts too. Only a status and the metadata may record when it was checked."""
    differences = compare_within_run(before, after, tolerances)
    literal = ExpectedState([replace(before, periods=[])], tolerances).compare(replace(after, periods=[])).differences
    times = [
        one
        for one in literal
        if one.kind == "field" and not one.path.startswith(("metadata", "status")) and not one.is_derived
    ]
    return [*differences, *(one for one in times if not overlaps(one, differences))]


def _restrict(state: EndState, names: Collection[ObjectName]) -> EndState:
    return replace(
        state,
        objects={name: obj for name, obj in state.objects.items() if name in names},
        deleted=[(name, obj) for name, obj in state.deleted if name in names],
        written={name for name in state.written if name in names},
        history=[change for change in state.history if change.name in names],
    )


def _may_be_shared(difference: Difference, state: EndState) -> bool:
    """Returns whether an object may serve several custom resources, as a list of routes does."""
    owners = state.objects.get(difference.name, {}).get("metadata", {}).get("ownerReferences") or ()
    return not difference.is_derived and not any(owner.get("controller") for owner in owners)


def _list_controlled(sample: Sample, state: EndState) -> set[ObjectName]:
    """Returns the dependents whose controller is the sample. No second object may have them."""
    uid = state.objects.get(sample.name, {}).get("metadata", {}).get("uid")
    return {
        name
        for name, obj in state.objects.items()
        if any(
            owner.get("controller") and owner["uid"] == uid for owner in obj["metadata"].get("ownerReferences") or ()
        )
    }


def _find_named_by_spec(sample: Sample, state: EndState, dependents: Iterable[ObjectName]) -> set[ObjectName]:
    """Returns the dependents whose names contain a choice of the user, who would choose differently for a second object."""
    stored = state.objects.get(sample.name, {})
    desired = {key: value for key, value in stored.items() if key not in ("apiVersion", "kind", "metadata", "status")}
    properties = sample.schema.get("properties", {})
    choices = {
        _as_words(choice) for key, value in desired.items() for choice in _walk_choices(value, properties.get(key, {}))
    }
    return {name for name in dependents if any(choice in _as_words(name.name) for choice in choices)}


def _walk_choices(value: Any, schema: Object) -> Iterator[str]:
    """Yields the strings and numbers in a value, and the keys of its maps. Without a schema, a key may be a field."""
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
    elif value is not None and not isinstance(value, bool):
        yield str(value)


def _as_words(text: str) -> str:
    """Returns "-blog-example-com-" for "Blog.example.com", since operators turn values into valid names in that way."""
    return "-{}-".format("-".join(re.findall(r"[a-z0-9]+", text.lower())))


def list_pods(state: EndState) -> list[Object]:
    """Returns the pods that the run has written, and that are not being deleted."""
    written = (state.objects.get(name) for name in state.written if name.group_kind == POD)
    return [pod for pod in written if pod is not None and not is_deleting(pod)]


def has_stuck_pod(state: EndState) -> bool:
    """Returns whether a pod does not start, in a state that is final."""
    return any(pod.get("status", {}).get("phase") == "Pending" for pod in list_pods(state))


def is_warming_up(state: EndState) -> bool:
    """Returns whether a pod runs, but waits for its probe or for `minReadySeconds`. The state is then quiet, but not final."""
    for pod in list_pods(state):
        containers = pod.get("status", {}).get("containerStatuses") or ()
        if any("running" in (container.get("state") or ()) and not container["ready"] for container in containers):
            return True
    statuses = (state.objects.get(name, {}).get("status") or {} for name in state.written if name.group == "apps")
    return any(status.get("availableReplicas", 0) < status.get("readyReplicas", 0) for status in statuses)
