"""Finds which of the changed keys a watcher selects, at a cost that depends only on the size of the answer. It is pure."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Sequence


class KeyIndex:
    """An index of some keys, which must not change afterward."""

    def __init__(self, keys: Collection[int]) -> None:
        self._keys = keys
        self._by_step: dict[int, dict[int, list[int]]] = {}
        """For each step of a selection: the keys in ascending order, by their remainder."""

    def select(self, selection: range) -> Sequence[int]:
        """Returns those of the keys that are in the selection."""
        if len(selection) == 1:
            return selection if selection.start in self._keys else ()
        step = selection.step
        if step not in self._by_step:
            self._by_step[step] = {}
            for key in sorted(self._keys):
                self._by_step[step].setdefault(key % step, []).append(key)
        keys = self._by_step[step].get(selection.start % step, ())
        return keys[bisect_left(keys, selection.start) : bisect_left(keys, selection.stop)]
