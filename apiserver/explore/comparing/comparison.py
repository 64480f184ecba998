"""Compares a state with the states that the reference runs had at the same step.

    expected = ExpectedState([reference_1, reference_2, reference_3])
    expected.compare(state).differences     # such as "persistentvolumeclaim/shop-1 remains"
    expected.not_compared()                 # such as "secret/login: data.password: the value differs between …"

The references start with different incidental values (cluster_copy.py). So what is incidental differs between them by
itself, and what they agree on is compared. This module reads no clock and no cluster.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from operator import is_
from typing import NamedTuple

from apiserver.explore.active_tolerances import Tolerances, describe_exclusion
from apiserver.explore.comparing.copies import Copy, Location, collect_strings, find_copies
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.comparing.expectations import ExpectedItems, classify
from apiserver.explore.comparing.fields import Value, find_values
from apiserver.explore.comparing.lifetimes import (
    Lifetimes,
    agree,
    describe_writes,
    format_count,
    is_transient,
    read_lifetimes,
)
from apiserver.explore.comparing.names import NamePatterns, StableNames, learn_patterns
from apiserver.explore.comparing.places import Place
from apiserver.explore.comparing.stable_state import StableState
from apiserver.explore.differences import (
    DERIVED_KINDS,
    Difference,
    DifferenceKind,
    Disagreement,
    NotCompared,
    ObjectName,
)
from apiserver.explore.paths import Path, Role, Segment, ends_with_unnamed_item, fields, format_path
from apiserver.explore.tolerances import VARYING
from apiserver.objects.kinds.resource import Resource

DELETION = fields("metadata", "deletionTimestamp")
NO_RESTART = "the references do not restart the pod when this object changes"


class ReferencesDisagreeError(ValueError):
    """The reference runs end with different objects, so there is no state to expect."""


class Comparison(NamedTuple):
    """The differences that `ExpectedState.compare` has found, in three lists.

    Attributes:
        differences: The objects and fields that are wrong now. The operator may still repair them.
        recreated: The objects that are right, but were created or deleted more often than in the references.
        transient: The surplus objects that are gone again.
    """

    differences: list[Difference]
    recreated: list[Difference]
    transient: list[Difference]


class ExpectedState:
    """The objects and fields that all reference runs have in common.

    Objects that neither a reference nor the run has written are taken as equal. Several threads may use one instance.

    Args:
        references: The states of runs without a fault at one step. With only one, a value such as a password or a cluster
            IP cannot be recognized as random.
        tolerances: The tolerances and the user's masks.
        patterns: The patterns of the operator's random names, if other runs have shown them. By default, they are
            learned from `references`.
    """

    def __init__(
        self, references: Sequence[EndState], tolerances: Tolerances | None = None, patterns: NamePatterns | None = None
    ) -> None:
        self.tolerances = tolerances or Tolerances()
        if not self.tolerances.is_enabled(VARYING):
            references = references[:1]
        self.patterns = patterns or learn_patterns(references)
        self._has_placement = any(state.chosen_nodes for state in references)
        self._references = [self._stabilize(state) for state in references]
        self._written = {name for reference in self._references for name in reference.written}
        self._resources = {kind: resource for state in references for kind, resource in state.resources.items()}
        # These are filled on demand, because most objects are never written.
        self._roots: dict[ObjectName, Place] = {}
        self._expected: dict[ObjectName, ExpectedItems] = {}
        self._lifetimes: dict[ObjectName, list[Lifetimes]] = {}

    def check_agreement(self) -> None:
        """Raises ReferencesDisagreeError if an object exists in only some of the references."""
        for name in _sort(self._written):
            if len(set(counts := self._count(name))) > 1:
                raise ReferencesDisagreeError(
                    f"the reference runs disagree: they end with {', '.join(map(str, counts))} of {name}; "
                    f'let the scenario wait for its outcome, or add the mask "{name.kind.lower()}/{name.name}"'
                )

    def compare(self, state: EndState) -> Comparison:
        """Returns how a state differs from the references."""
        run = self._stabilize(state)
        differences = list(self._compare_copies(run))
        for name in _sort(self._written | run.written):
            counts = list(self._count(name))
            expected = counts[0]
            if VARYING.holds(counts):
                self.tolerances.apply(VARYING)
            elif len(run.list_objects(name)) != expected:
                differences.append(self._describe_count(name, run, expected))
            else:
                differences += self._compare_fields(name, run)
                differences += self._compare_lifetimes(name, run)
        differences += self._compare_inputs(run)
        comparison = Comparison([], [], [])
        lists = {"recreated": comparison.recreated, "transient": comparison.transient}
        for difference in dict.fromkeys(differences):
            lists.get(difference.kind, comparison.differences).append(difference)
        return comparison

    def list_deleted(self, state: EndState) -> set[ObjectName]:
        """Returns the stable names of the objects that a run has deleted."""
        names = StableNames(state, self.patterns)
        return {names.translate(change.name) for change in state.history if not change.is_create}

    def list_collected(self, state: EndState) -> set[ObjectName]:
        """Returns the stable names of the objects that a run has deleted, and whose owners are all deleted too."""
        names = StableNames(state, self.patterns)
        deleted_uids = {obj["metadata"]["uid"] for _, obj in state.deleted}
        collected = set()
        for name, obj in state.deleted:
            owner_uids = {owner["uid"] for owner in obj["metadata"].get("ownerReferences") or ()}
            if owner_uids and owner_uids <= deleted_uids:
                collected.add(names.translate(name))
        return collected

    def not_compared(self) -> list[NotCompared]:
        """Returns the objects and fields that `compare` leaves out, such as a random password, each with the reason.

        Only objects that the references have written are listed.
        """
        first = self._references[0]
        gaps: set[tuple[ObjectName, Path, str]] = set()
        for name in self._written:
            if len(set(self._count(name))) > 1:
                gaps.add((name, (), Disagreement.COUNT))
                continue
            for item in self._expect(name, first).items:
                gaps.update((name, path, reason) for path, reason in item.find_gaps(()))
            if not agree(self._usual_lifetimes(name)):
                gaps.add((name, (), Disagreement.WRITES))
        for reference in self._references:
            for name, exclusion in reference.left_out:
                gaps.add((name, (), describe_exclusion(exclusion)))
            for pod, source, is_refreshed in reference.outdated_inputs:
                if source in self._written and not self._must_be_current(pod, source, is_refreshed):
                    gaps.add((pod, (Segment(Role.INPUT, str(source)),), NO_RESTART))
        return sorted(
            {NotCompared(name, self._redact(format_path(path), first), reason) for name, path, reason in gaps}
        )

    def _stabilize(self, state: EndState) -> StableState:
        return StableState(state, self.patterns, self.tolerances, has_placement=self._has_placement)

    # ---- objects and fields ----

    def _count(self, name: ObjectName) -> list[int]:
        return [len(reference.list_objects(name)) for reference in self._references]

    def _describe_count(self, name: ObjectName, run: StableState, expected: int) -> Difference:
        objects = run.list_objects(name)
        metadata = objects[0]["metadata"] if objects else {}
        if not objects:
            predicate = "is missing"
        elif expected:
            predicate = f"exists {format_count(len(objects))} instead of {format_count(expected)}"
        elif "deletionTimestamp" in metadata and metadata.get("finalizers"):
            predicate = f"remains: its deletion waits for the finalizer {', '.join(metadata['finalizers'])}"
        else:
            predicate = "remains" if self._usual_lifetimes(name)[0].deletes else "exists, but should not"
        return self._describe(run, "missing" if len(objects) < expected else "surplus", name, f" {predicate}")

    def _find_resource(self, name: ObjectName, run: StableState) -> Resource | None:
        return self._resources.get(name.group_kind) or run.state.resources.get(name.group_kind)

    def _find_root(self, name: ObjectName, run: StableState) -> Place:
        if name not in self._roots:
            self._roots[name] = Place(name, self._find_resource(name, run), self.tolerances)
        return self._roots[name]

    def _expect(self, name: ObjectName, run: StableState) -> ExpectedItems:
        if name not in self._expected:
            trees = [reference.list_trees(self._find_root(name, run)) for reference in self._references]
            self._expected[name] = ExpectedItems(trees, self.tolerances)
        return self._expected[name]

    def _compare_fields(self, name: ObjectName, run: StableState) -> Iterator[Difference]:
        if all(map(is_, run.list_objects(name), self._references[0].list_objects(name), strict=False)):
            return  # the reference is an earlier state of this run, and nothing has written the objects since then
        trees = run.list_trees(self._find_root(name, run))
        mismatches = self._expect(name, run).find_mismatches(trees, ())
        for mismatch in sorted(mismatches, key=lambda one: [segment.label for segment in one.path]):
            path = mismatch.path
            if path == DELETION:
                predicate = " is not being deleted" if mismatch.is_missing else " is still being deleted"
                yield self._describe(run, "field", name, predicate, path)
                continue
            if ends_with_unnamed_item(path):
                path = path[:-1]
            kind: DifferenceKind = "order" if mismatch.is_of_order else "field"
            difference = self._describe(run, kind, name, f": {format_path(path)} {mismatch.predicate}", path)
            yield difference._replace(
                is_excess=mismatch.is_excess, is_number=mismatch.is_number, content=mismatch.content
            )

    # ---- copies of random values ----

    @cached_property
    def _copies(self) -> list[Copy]:
        if len(self._references) == 1:
            return []
        strings = []
        for run in self._references:
            strings.append(
                collect_strings((name, run.list_trees(self._find_root(name, run))) for name in self._written)
            )
        return find_copies(strings)

    def _read_strings(self, run: StableState, location: Location) -> list[Value]:
        trees = run.list_trees(self._find_root(location.name, run))
        return [value for tree in trees for value in find_values(tree, location.path) if value.is_string]

    def _compare_copies(self, run: StableState) -> Iterator[Difference]:
        for copy in self._copies:
            source, target, _ = copy
            values = self._read_strings(run, target)
            if copy.is_broken(self._read_strings(run, source), values):
                predicate = f": {format_path(target.path)} does not match {format_path(source.path)} of {source.name}"
                difference = self._describe(run, "field", target.name, predicate, target.path)
                yield difference._replace(content=classify(values[0]))

    # ---- how the state came about ----

    def _usual_lifetimes(self, name: ObjectName) -> list[Lifetimes]:
        if name not in self._lifetimes:
            self._lifetimes[name] = [read_lifetimes(reference, name) for reference in self._references]
        return self._lifetimes[name]

    def _compare_lifetimes(self, name: ObjectName, run: StableState) -> Iterator[Difference]:
        references = self._usual_lifetimes(name)
        actual = read_lifetimes(run, name)
        extra_creates = len(actual.creates) - len(references[0].creates)
        if not agree(references):
            self.tolerances.apply(VARYING)
        elif is_transient(name, actual, references):
            predicate = f" was created {format_count(extra_creates)} too often, and is gone again"
            yield self._describe(run, "transient", name, predicate)._replace(extra_creates=extra_creates)
        elif predicates := list(describe_writes(actual, references[0], self.tolerances)):
            predicate = f" {', and '.join(predicates)}"
            yield self._describe(run, "recreated", name, predicate)._replace(extra_creates=extra_creates)

    def _must_be_current(self, pod: ObjectName, source: ObjectName, is_refreshed: bool) -> bool:
        """Returns whether the references show that a pod must have started with the newest version of an object.

        A pod may follow the changes of a volume without a restart. Then it is up to chance which version it starts with.
        """
        key = pod, source, is_refreshed
        if any(
            key not in reference.outdated_inputs or reference.outdated_inputs[key] for reference in self._references
        ):
            return False
        return not is_refreshed or all(
            lifetimes.deletes or _has_restarted(reference, pod)
            for lifetimes, reference in zip(self._usual_lifetimes(pod), self._references, strict=True)
        )

    def _compare_inputs(self, run: StableState) -> Iterator[Difference]:
        for (pod, source, is_refreshed), count in sorted(run.outdated_inputs.items()):
            if count and self._must_be_current(pod, source, is_refreshed):
                predicate = f" started with an earlier version of {source}, and was not restarted"
                yield self._describe(run, "stale pod", pod, predicate, (Segment(Role.INPUT, str(source)),))

    # ---- sentences ----

    def _describe(
        self, run: StableState, kind: DifferenceKind, name: ObjectName, predicate: str, path: Path = ()
    ) -> Difference:
        """Returns a difference without any value of a Secret. In its sentence, `predicate` follows the object's name."""
        kinds = {*self._resources, *run.state.resources, *run.state.names_by_kind}
        is_ambiguous = any(other == name.kind and group != name.group for group, other in kinds)
        text = self._redact(name.describe(with_group=is_ambiguous) + predicate, run)
        printed = self._redact(format_path(path), run)
        if printed != format_path(path):
            # A field of an API keeps its meaning for the tolerances, even if a password happens to be "status".
            path = tuple(
                one if one.role is Role.FIELD else Segment(one.role, self._redact(one.label, run)) for one in path
            )
        resource = self._find_resource(name, run)
        return Difference(kind, name, printed, text, resource.plural if resource else "", field=path)

    def _redact(self, text: str, run: StableState) -> str:
        for one in (*self._references, run):
            text = one.state.redact(text)
        return text


def _has_restarted(run: StableState, pod: ObjectName) -> bool:
    starts = (run.state.starts[obj["metadata"]["uid"]] for obj in run.list_objects(pod))
    return any(start.restarts for containers in starts for start in containers.values())


def _sort(names: Iterable[ObjectName]) -> list[ObjectName]:
    return sorted(names, key=lambda name: (name.group_kind in DERIVED_KINDS, name))
