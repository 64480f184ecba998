"""Applies the tolerances (tolerances.py) and the user's masks in one exploration, and records which of them were used."""

from __future__ import annotations

from collections.abc import Iterable

from apiserver.explore.comparing.masks import Mask
from apiserver.explore.comparing.predicates import CheckContext
from apiserver.explore.differences import Difference, ObjectName
from apiserver.explore.paths import Path
from apiserver.explore.tolerances import TOLERANCES, Effect, Tolerance, ToleranceWithCondition

Exclusion = Mask | Tolerance
"""The reason why an object or a field is not compared: a mask of the user, or a tolerance."""


def describe_exclusion(exclusion: Exclusion) -> str:
    """Returns the reason for the list of what was not compared."""
    if isinstance(exclusion, Mask):
        return "a mask excludes it"
    return f"the tolerance {exclusion.id} ignores it"


class Tolerances:
    """The tolerances and masks of one exploration. Several threads may use an instance.

    Args:
        masks: The user's masks.
        disabled: The ids of the tolerances that are turned off.

    Raises:
        ValueError: A mask is invalid, or an id is unknown.
    """

    def __init__(self, masks: Iterable[str] = (), disabled: Iterable[str] = ()) -> None:
        self._masks = [Mask(text) for text in ([masks] if isinstance(masks, str) else masks)]
        self._used_masks: set[Mask] = set()
        self._disabled = frozenset([disabled] if isinstance(disabled, str) else disabled)
        if unknown := self._disabled - TOLERANCES.keys():
            raise ValueError(f"the tolerance {min(unknown)!r} is unknown: expected one of {', '.join(TOLERANCES)}")
        self._applied: set[str] = set()
        self._enabled = [tolerance for tolerance in TOLERANCES.values() if tolerance.id not in self._disabled]
        self._exclusions: dict[tuple[ObjectName, Path], Exclusion | None] = {}

    def is_enabled(self, tolerance: Tolerance) -> bool:
        """Returns whether a tolerance is turned on. It does not count as applied."""
        return tolerance.id not in self._disabled

    def covers[**Facts](
        self, tolerance: ToleranceWithCondition[Facts], *facts: Facts.args, **named_facts: Facts.kwargs
    ) -> bool:
        """Returns whether the condition of a tolerance holds, and the tolerance is turned on. It then counts as applied."""
        return tolerance.holds(*facts, **named_facts) and self.apply(tolerance)

    def apply(self, tolerance: Tolerance) -> bool:
        """Marks a tolerance as applied, so that the report lists it, and returns True. Returns False if it is turned off.

        Unlike `covers`, it does not test the condition. The caller already knows that the condition holds.
        """
        if tolerance.id in self._disabled:
            return False
        self._applied.add(tolerance.id)
        return True

    def list_applied(self) -> list[Tolerance]:
        """Returns the tolerances that were applied so far, in the order of the table."""
        return [tolerance for tolerance in TOLERANCES.values() if tolerance.id in self._applied]

    def list_notes(self) -> list[str]:
        """Returns a sentence for each mask that has excluded nothing so far. It may be misspelled, or no longer needed."""
        return [f"The mask {mask.text} matched nothing." for mask in self._masks if mask not in self._used_masks]

    def is_excluded(self, name: ObjectName, path: Path) -> bool:
        """Returns whether a field is never compared; with the empty path, whether the object is."""
        return self.find_exclusion(name, path) is not None

    def find_exclusion(self, name: ObjectName, path: Path = ()) -> Exclusion | None:
        """Returns what excludes a field or an object. A tolerance does not count as applied until the field differs."""
        key = name, path
        if key not in self._exclusions:
            masks = [mask for mask in self._masks if mask.covers(name, path)]
            self._used_masks.update(masks)
            rows = (row for row in self._enabled if row.covers_field and row.covers_field(name, path))
            self._exclusions[key] = masks[0] if masks else next(rows, None)
        return self._exclusions[key]

    def find(self, difference: Difference, check: CheckContext | None = None) -> Tolerance | None:
        """Returns a tolerance that covers a difference, if possible one that ignores it. It does not count as applied."""
        warning = None
        for tolerance in self._enabled:
            if tolerance.covers_difference and tolerance.covers_difference(difference, check):
                if tolerance.effect is Effect.IGNORE:
                    return tolerance
                warning = tolerance
        return warning
