"""Compares how often the objects with one stable name were created and deleted.

Fewer creates and deletes are correct: an operator that was down acts only on the newest state. More of them are of two
kinds. An object that was deleted and made again has lost its data or was unavailable. A surplus object that is gone again
has done no such harm.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from apiserver.explore.active_tolerances import Tolerances
from apiserver.explore.comparing.stable_state import StableState
from apiserver.explore.differences import ObjectName
from apiserver.explore.tolerances import FEWER_WRITES, VARYING


@dataclass
class Lifetimes:
    """The creates and deletes of the objects with one stable name in one run.

    Attributes:
        initial: The number of objects at the start of the run.
        changes: For each create or delete, its step and the number of objects that exist after it.
        creates: The entries of `changes` that are creates.
    """

    initial: int = 0
    changes: list[tuple[int, int]] = field(default_factory=list)
    creates: list[tuple[int, int]] = field(default_factory=list)

    @property
    def deletes(self) -> int:
        """The number of deletes."""
        return len(self.changes) - len(self.creates)

    def find_peak(self, step: int) -> int:
        """Returns the largest number of objects during a step."""
        before = [self.initial, *(count for at, count in self.changes if at < step)][-1]
        return max([before, *(count for at, count in self.changes if at == step)])


def read_lifetimes(run: StableState, name: ObjectName) -> Lifetimes:
    """Returns the creates and deletes of the objects with one stable name."""
    changes = run.history.get(name, ())
    # Count the objects that exist, and go back to the start of the run.
    count = run.count_living(name)
    for change in changes:
        count -= 1 if change.is_create else -1
    lifetimes = Lifetimes(count)
    for change in changes:
        count += 1 if change.is_create else -1
        lifetimes.changes.append((change.step, count))
        if change.is_create:
            lifetimes.creates.append((change.step, count))
    return lifetimes


def agree(references: Sequence[Lifetimes]) -> bool:
    """Returns whether all references have the same numbers of creates and deletes."""
    return not VARYING.holds((len(reference.creates), reference.deletes) for reference in references)


def describe_writes(run: Lifetimes, usual: Lifetimes, tolerances: Tolerances) -> Iterator[str]:
    """Yields the ways in which an object was created or deleted too often, such as "was deleted twice instead of once"."""
    for verb, actual, expected in (
        ("deleted", run.deletes, usual.deletes),
        ("created", len(run.creates), len(usual.creates)),
    ):
        if actual == expected or tolerances.covers(FEWER_WRITES, actual, expected):
            continue
        if expected:
            yield f"was {verb} {format_count(actual)} instead of {format_count(expected)}"
        else:
            yield f"was {verb}, but should not have been"


def is_transient(name: ObjectName, run: Lifetimes, references: Sequence[Lifetimes]) -> bool:
    """Returns whether a run's extra creates only made surplus objects, which were deleted again.

    For example, a fourth pod existed briefly beside three. The result is False if a needed object was deleted and
    created again.
    """
    usual = references[0]
    extra = len(run.creates) - len(usual.creates)
    if extra <= 0 or run.deletes - usual.deletes != extra:
        return False
    if "*" not in name.name:
        return not usual.initial and not usual.creates
    surplus = sum(
        1 for step, count in run.creates if count > max(reference.find_peak(step) for reference in references)
    )
    return surplus >= extra


def format_count(count: int) -> str:
    """Returns "once", "twice", or a phrase such as "3 times"."""
    return {1: "once", 2: "twice"}.get(count, f"{count} times")
