"""Compares the end state of a run with those of the reference runs, and describes the differences in words.

A difference reads like "persistentvolumeclaim/shop-1 remains", or "pod/shop-1 was deleted twice instead of once".

Only values common to all references are expected. A field whose value varies between them, such as a random password, must
still exist, and must still match its copies.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from functools import reduce
from operator import and_
from typing import NamedTuple

from apiserver.diagnosis.differences import truncate
from apiserver.explore.copies import find_copies
from apiserver.explore.end_state import EndState, ObjectName, is_secret
from apiserver.explore.fields import OUTDATED, Field, FlatState
from apiserver.explore.masks import Masks
from apiserver.explore.names import learn_patterns

DELETION = "metadata.deletionTimestamp"
DERIVED_KINDS = ("ReplicaSet", "Pod", "Endpoints", "EndpointSlice", "IPAddress")
"""The kinds whose differences are listed last, because they are often just consequences of others."""


class ReferencesDisagreeError(ValueError):
    """The reference runs end with different objects, so there is no state to expect."""


class _Values(NamedTuple):
    """The expected values at one path.

    Attributes:
        fixed: The values that all references have.
        varying: The number of further values; None if that varies too.
    """

    fixed: Counter[str]
    varying: int | None

    def accepts(self, actual: Counter[str]) -> bool:
        return actual >= self.fixed and self.varying in (None, actual.total() - self.fixed.total())


class _Group(NamedTuple):
    """The expected fields of the objects with one stable name.

    Attributes:
        values: The values by path.
        open_paths: The paths of the maps and lists whose keys vary between the references. They may have any other keys.
    """

    values: dict[str, _Values]
    open_paths: set[str]


class ExpectedState:
    """The expected end state: the objects and fields that all reference runs have in common.

    Args:
        references: The end states of one or more runs without a fault.
        masks: The user's exclusions from the comparison.

    Raises:
        ReferencesDisagreeError: An object exists at the end of only some of the references.
    """

    def __init__(self, references: Sequence[EndState], masks: Masks | None = None) -> None:
        self._masks = masks or Masks()
        self._patterns = learn_patterns(references)
        self._references = [FlatState(state, self._patterns, self._masks) for state in references]
        self._written: set[ObjectName] = set().union(*(reference.written for reference in self._references))
        self._groups: dict[ObjectName, _Group] = {}
        for name in sorted(self._written):
            counts = [len(reference.groups.get(name, ())) for reference in self._references]
            if len(set(counts)) > 1:
                raise ReferencesDisagreeError(
                    f"the reference runs disagree: they end with {', '.join(map(str, counts))} of {name}; "
                    f'let the scenario wait for its outcome, or add the mask "{name.kind.lower()}/{name.name}"'
                )
        self._copies = find_copies(self._references, self._written)

    def differences(self, state: EndState) -> list[str]:
        """Returns a sentence for each way in which a state is wrong. None contains the value of a Secret."""
        run = FlatState(state, self._patterns, self._masks)
        lines = [str(copy) for copy in self._copies if copy.is_broken(run)]
        for name in sorted(self._written | run.written, key=_sort_key):
            expected, actual = (len(flat_state.groups.get(name, ())) for flat_state in (self._references[0], run))
            if expected != actual:
                lines.append(self._describe_count(name, run, expected, actual))
            elif actual:
                lines += self._compare_fields(name, run)
        return lines

    def extra_writes(self, state: EndState) -> list[str]:
        """Returns a sentence for each object that was created or deleted more often than in the references.

        Fewer writes are correct: an operator that was down acts only on the newest state. A number that varies between
        the references is not compared.
        """
        run = FlatState(state, self._patterns, self._masks)
        lines = []
        for name in sorted(run.written, key=_sort_key):
            for verb, actual, usual in (
                ("deleted", run.deletes[name], {reference.deletes[name] for reference in self._references}),
                ("created", run.creates[name], {reference.creates[name] for reference in self._references}),
            ):
                if len(usual) == 1 and actual > (expected := usual.pop()):
                    how = (
                        f" {_format_count(actual)} instead of {_format_count(expected)}"
                        if expected
                        else ", but should not have been"
                    )
                    lines.append(f"{name} was {verb}{how}")
        return lines

    def _describe_count(self, name: ObjectName, run: FlatState, expected: int, actual: int) -> str:
        if not actual:
            return f"{name} is missing"
        if expected:
            return f"{name} exists {_format_count(actual)} instead of {_format_count(expected)}"
        metadata = run.groups[name][0]["metadata"]
        if "deletionTimestamp" in metadata and metadata.get("finalizers"):
            return f"{name} remains: its deletion waits for the finalizer {', '.join(metadata['finalizers'])}"
        return f"{name} remains" if self._references[0].deletes[name] else f"{name} exists, but should not"

    def _expected_group(self, name: ObjectName) -> _Group:
        """Returns the fields common to all references. They are computed on demand, because most objects are never written."""
        if name not in self._groups:
            runs = [reference.fields(name) for reference in self._references]
            paths = {path for run in runs for path in run}
            values = {path: self._expect_values([run.get(path, []) for run in runs]) for path in paths}
            self._groups[name] = _Group(values, _find_open_paths(runs))
        return self._groups[name]

    def _expect_values(self, runs: Sequence[Sequence[Field]]) -> _Values:
        fixed = reduce(and_, map(_count_values, runs))
        del fixed[OUTDATED]  # the operator does not maintain this observedGeneration
        for field in runs[0]:
            if all(field.original in reference.state.versions for reference in self._references):
                del fixed[field.value]  # a copy of a resourceVersion, on which the references agree by chance
        varying = {len(fields) - fixed.total() for fields in runs}
        return _Values(fixed, varying.pop() if len(varying) == 1 else None)

    def _compare_fields(self, name: ObjectName, run: FlatState) -> list[str]:
        group, fields = self._expected_group(name), run.fields(name)
        usual = {path for path, values in group.values.items() if values.fixed or values.varying}
        lines = []
        for path in sorted({*group.values, *fields}):
            actual = _count_values(fields.get(path, ()))
            is_open = not group.open_paths.isdisjoint(_prefixes(path))
            expected = group.values.get(path, _Values(Counter(), None if is_open else 0))
            if expected.accepts(actual):
                continue
            if path == DELETION:
                lines.append(f"{name} is {'still' if actual else 'not'} being deleted")
            elif not actual:
                lines.append(f"{name}: {_outermost_absent(path, fields)} is missing")
            elif path not in usual and (added := _outermost_absent(path, usual)) != path and added.endswith("]"):
                lines.append(f"{name}: {added} is set, but should not be")
            elif self._is_secret(name, path, run):
                lines.append(f"{name}: {path} {'has another value' if path in usual else 'is set, but should not be'}")
            else:
                lines.append(f"{name}: {path.removesuffix('[]')} {_describe_values(expected, actual)}")
        return list(dict.fromkeys(lines))

    def _is_secret(self, name: ObjectName, path: str, run: FlatState) -> bool:
        """Returns whether a field holds Secret data, or a copy of such data in any run."""
        if is_secret(run.groups[name][0]) and path.startswith(("data", "metadata.annotations")):
            return True
        values = [
            (flat_state, str(field.original))
            for flat_state in (run, *self._references)
            for field in flat_state.fields(name).get(path, ())
        ]
        return any(flat_state.state.redact(value) != value for flat_state, value in values)


def _sort_key(name: ObjectName) -> tuple[bool, ObjectName]:
    return name.kind in DERIVED_KINDS, name


def _count_values(fields: Iterable[Field]) -> Counter[str]:
    return Counter(field.value for field in fields)


def _prefixes(path: str) -> list[str]:
    """Returns the paths of the containers of a field, outermost first, and then its own path."""
    ends = [
        position
        for position, char in enumerate(path)
        if position and char in ".[" and path.count("[", 0, position) == path.count("]", 0, position)
    ]
    return [*(path[:end] for end in ends), path]


def _outermost_absent(path: str, paths: Iterable[str]) -> str:
    """Returns the shortest prefix of a path under which none of `paths` lies."""
    present = {prefix for other_path in paths for prefix in _prefixes(other_path)}
    return next((prefix for prefix in _prefixes(path) if prefix not in present), path)


def _find_open_paths(runs: Sequence[Collection[str]]) -> set[str]:
    """Returns the maps and lists in which each reference has a key that the others lack."""
    open_paths = []
    for run in runs:
        others = {prefix for other in runs if other is not run for path in other for prefix in _prefixes(path)}
        shared = ([prefix for prefix in _prefixes(path) if prefix in others] for path in run if path not in others)
        open_paths.append({prefixes[-1] for prefixes in shared if prefixes})
    return set.intersection(*open_paths)


def _describe_values(expected: _Values, actual: Counter[str]) -> str:
    """Describes how the values at a path are wrong, such as "is 2 instead of 3"."""
    missing, extra = (
        truncate(", ".join(sorted(values))) for values in (expected.fixed - actual, actual - expected.fixed)
    )
    if missing:
        return f"is {extra} instead of {missing}" if extra else f"lacks {missing}"
    if expected.varying:
        return f"has {actual.total()} values instead of {expected.fixed.total() + expected.varying}"
    return f"also has {extra}" if expected.fixed else f"is {extra}, but should not be set"


def _format_count(count: int) -> str:
    return {1: "once", 2: "twice"}.get(count, f"{count} times")
