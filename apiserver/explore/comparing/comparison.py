"""Compares a state with the states that the reference runs had at the same step.

    expected = ExpectedState([reference_1, reference_2, reference_3])
    expected.compare(state).differences     # such as "persistentvolumeclaim/shop-1 remains"
    expected.not_compared()                 # such as "secret/login: data.password: the value differs between …"

The references start with different incidental values (variation.py). So what is incidental differs between them by
itself, and what they agree on is compared. This module reads no clock and no cluster.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

from apiserver.explore.comparing.copies import Copy, Strings, collect_strings, find_copies
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.comparing.expectations import ExpectedItems
from apiserver.explore.comparing.fields import StableState
from apiserver.explore.comparing.lifetimes import (
    Lifetimes,
    agree,
    describe_extra_writes,
    format_count,
    is_transient,
    read_lifetimes,
)
from apiserver.explore.comparing.masks import summarize_path
from apiserver.explore.comparing.names import NamePatterns, learn_patterns
from apiserver.explore.differences import (
    COUNT_VARIES,
    DERIVED_KINDS,
    WRITES_VARY,
    Difference,
    DifferenceKind,
    NotCompared,
    ObjectName,
)
from apiserver.explore.tolerances import Tolerances
from apiserver.objects.kinds import Resource

DELETION = "metadata.deletionTimestamp"
NO_RESTART = "the references do not restart the pod when this object changes"


class ReferencesDisagreeError(ValueError):
    """The reference runs end with different objects, so there is no state to expect."""


class Comparison(NamedTuple):
    """The result of a comparison.

    Attributes:
        differences: What is wrong in the state. It may still become right.
        recreated: The objects that are right, but were created or deleted more often than in the references.
        transient: The surplus objects that are gone again.
    """

    differences: list[Difference]
    recreated: list[Difference]
    transient: list[Difference]


class _Finding(NamedTuple):
    """A difference whose sentence lacks the name of its object: `predicate` follows it."""

    kind: DifferenceKind
    name: ObjectName
    path: str
    predicate: str
    is_excess: bool = False
    is_number: bool = False


class ExpectedState:
    """The objects and fields that all reference runs have in common.

    Objects that neither a reference nor the run has written are taken as equal. Several threads may use one instance.

    Args:
        references: The states of runs without a fault at one step. With only one, a value such as a password or a cluster
            IP cannot be recognized as random.
        tolerances: The user's exclusions from the comparison.
        patterns: The operator's random names, if other runs have shown them. By default, these references do.
    """

    def __init__(
        self, references: Sequence[EndState], tolerances: Tolerances | None = None, patterns: NamePatterns | None = None
    ) -> None:
        self.tolerances = tolerances or Tolerances()
        self.patterns = patterns or learn_patterns(references)
        self._references = [StableState(state, self.patterns, self.tolerances) for state in references]
        self._lifetimes = [*map(read_lifetimes, self._references)]
        self._written = {name for reference in self._references for name in reference.written}
        self._resources = {kind: resource for state in references for kind, resource in state.resources.items()}
        self._expected: dict[ObjectName, ExpectedItems] = {}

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
        run = StableState(state, self.patterns, self.tolerances)
        lifetimes = read_lifetimes(run)
        findings = list(self._compare_copies(run))
        for name in _sort(self._written | run.written):
            expected, *others = set(self._count(name))
            if others:
                continue
            if run.count(name) != expected:
                findings.append(self._describe_count(name, run, expected))
            else:
                findings += [*self._compare_fields(name, run), *self._compare_lifetimes(name, lifetimes[name])]
        findings += self._compare_inputs(run)
        comparison = Comparison([], [], [])
        lists = {"recreated": comparison.recreated, "transient": comparison.transient}
        for finding in dict.fromkeys(findings):
            lists.get(finding.kind, comparison.differences).append(self._complete(finding, run))
        return comparison

    def list_deleted(self, state: EndState) -> set[ObjectName]:
        """Returns the stable names of the objects that a run has deleted."""
        run = StableState(state, self.patterns, self.tolerances)
        return {run.names[change.name] for change in state.history if not change.is_create}

    def not_compared(self) -> list[NotCompared]:
        """Returns what `compare` leaves out of the objects that the references have written."""
        gaps = [(name, "", reason) for reference in self._references for name, reason in reference.left_out]
        for name in self._written:
            if len(set(self._count(name))) > 1:
                gaps.append((name, "", COUNT_VARIES))
                continue
            items = self._expect(name, self._resources.get(name.group_kind)).items
            gaps += [(name, path, reason) for item in items for path, reason in item.find_gaps("")]
            if not agree(self._usual_lifetimes(name)):
                gaps.append((name, "", WRITES_VARY))
        for reference in self._references:
            for pod, source, is_refreshed in reference.outdated_inputs:
                if source in self._written and not self._must_be_current(pod, source, is_refreshed):
                    gaps.append((pod, f"its version of {source}", NO_RESTART))
        return sorted({NotCompared(name, self._redact(summarize_path(path)), reason) for name, path, reason in gaps})

    # ---- objects and fields ----

    def _count(self, name: ObjectName) -> list[int]:
        return [reference.count(name) for reference in self._references]

    def _describe_count(self, name: ObjectName, run: StableState, expected: int) -> _Finding:
        actual = run.count(name)
        metadata = run.groups[name][0]["metadata"] if actual else {}
        if not actual:
            predicate = "is missing"
        elif expected:
            predicate = f"exists {format_count(actual)} instead of {format_count(expected)}"
        elif "deletionTimestamp" in metadata and metadata.get("finalizers"):
            predicate = f"remains: its deletion waits for the finalizer {', '.join(metadata['finalizers'])}"
        else:
            predicate = "remains" if self._usual_lifetimes(name)[0].deletes else "exists, but should not"
        return _Finding("missing" if actual < expected else "surplus", name, "", f" {predicate}")

    def _find_resource(self, name: ObjectName, run: StableState) -> Resource | None:
        return self._resources.get(name.group_kind) or run.state.resources.get(name.group_kind)

    def _expect(self, name: ObjectName, resource: Resource | None) -> ExpectedItems:
        """Learns the objects of a group on demand, because most objects are never written."""
        if name not in self._expected:
            self._expected[name] = ExpectedItems([reference.trees(name, resource) for reference in self._references])
        return self._expected[name]

    def _compare_fields(self, name: ObjectName, run: StableState) -> Iterator[_Finding]:
        resource = self._find_resource(name, run)
        mismatches = self._expect(name, resource).find_mismatches(run.trees(name, resource), "")
        for path, predicate, is_of_order, *excess in mismatches:
            if path == DELETION:
                yield _Finding(
                    "field", name, path, f" is {'not' if predicate == 'is missing' else 'still'} being deleted"
                )
            else:
                shown = path.removesuffix("[]")
                predicate = f"has {predicate[3:]}" if shown != path and predicate.startswith("is ") else predicate
                yield _Finding("order" if is_of_order else "field", name, shown, f": {shown} {predicate}", *excess)

    # ---- copies of random values ----

    @cached_property
    def _copies(self) -> list[Copy]:
        return find_copies([self._read_strings(reference, self._written) for reference in self._references])

    def _read_strings(self, run: StableState, names: Iterable[ObjectName]) -> Strings:
        return collect_strings((name, run.trees(name, self._find_resource(name, run))) for name in names)

    def _compare_copies(self, run: StableState) -> Iterator[_Finding]:
        strings = self._read_strings(
            run, {location.name for copy in self._copies for location in (copy.source, copy.target)}
        )
        for copy in self._copies:
            if copy.is_broken(strings):
                source, target, _ = copy
                predicate = f": {target.path} does not match {source.path} of {source.name}"
                yield _Finding("field", target.name, target.path, predicate)

    # ---- how the state came about ----

    def _usual_lifetimes(self, name: ObjectName) -> list[Lifetimes]:
        return [lifetimes.get(name) or Lifetimes() for lifetimes in self._lifetimes]

    def _compare_lifetimes(self, name: ObjectName, run: Lifetimes) -> Iterator[_Finding]:
        references = self._usual_lifetimes(name)
        if not agree(references):
            return
        if is_transient(name, run, references):
            surplus = format_count(len(run.creates) - len(references[0].creates))
            yield _Finding("transient", name, "", f" was created {surplus} too often, and is gone again")
        elif predicates := list(describe_extra_writes(run, references[0])):
            yield _Finding("recreated", name, "", f" {', and '.join(predicates)}")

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

    def _compare_inputs(self, run: StableState) -> Iterator[_Finding]:
        for (pod, source, is_refreshed), count in sorted(run.outdated_inputs.items()):
            if count and self._must_be_current(pod, source, is_refreshed):
                predicate = f" has started with an earlier version of {source}, and was not restarted"
                yield _Finding("stale pod", pod, f"its version of {source}", predicate)

    # ---- sentences ----

    def _complete(self, finding: _Finding, run: StableState) -> Difference:
        name = finding.name
        namesakes = Counter(kind for _, kind in {*self._kinds, *(other.group_kind for other in run.names)})
        text = name.describe(with_group=namesakes[name.kind] > 1) + finding.predicate
        path, text = (run.state.redact(self._redact(part)) for part in (finding.path, text))
        resource = self._find_resource(name, run)
        plural = resource.plural if resource else ""
        return Difference(finding.kind, name, path, text, plural, finding.is_excess, finding.is_number)

    @cached_property
    def _kinds(self) -> set[tuple[str, str]]:
        return {name.group_kind for reference in self._references for name in reference.names}

    def _redact(self, text: str) -> str:
        for reference in self._references:
            text = reference.state.redact(text)
        return text


def _has_restarted(run: StableState, pod: ObjectName) -> bool:
    starts = (run.state.starts[obj["metadata"]["uid"]] for obj in run.groups[pod])
    return any(start.restarts for containers in starts for start in containers.values())


def _sort(names: Iterable[ObjectName]) -> list[ObjectName]:
    return sorted(names, key=lambda name: (name.group_kind in DERIVED_KINDS, name))
