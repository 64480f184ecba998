"""The puts of a watch benchmark by revision: which events a watcher must receive, and which were compacted.

A put that failed may have been applied nevertheless, for example during a leader change. If any watcher receives its event, all
watchers of its key must. Otherwise that event would hide a lost one, because events are counted.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence

from kvcluster.bench.watching.phases import WriteReport
from kvcluster.bench.watching.selection import KeySelection


class History:
    """The puts of one WriteReport. Watchers are numbered across all workers, as in selection.py.

    Attributes:
        expect: Returns the number of events that were written for a watcher.
    """

    def __init__(self, selection: KeySelection, written: WriteReport) -> None:
        self.written = written
        self._selection = selection
        self._revisions: dict[int, list[int]] = {}
        """Key number → the sorted revisions of its puts, filled on demand."""
        self._counts: dict[tuple[int, int, range], int] = {}
        self._unknown: dict[int, list[int]] = {}
        """Key number → its failed puts that are not known to have been applied."""
        for put in written.failed:
            if put >= len(written.revisions) or not written.revisions[put]:
                self._unknown.setdefault(put % selection.keys, []).append(put)
        self.expect = self._build_expect()

    def resolve_failed_puts(self, seen_revisions: Callable[[bytes], Sequence[int]]) -> None:
        """Adds the failed puts whose events were delivered. `seen_revisions` returns the delivered revisions of a key."""
        is_changed = False
        for key, puts in self._unknown.items():
            if not puts:
                continue
            known = self._revisions_of(key)
            applied = sorted(set(seen_revisions(self._selection.key(key))).difference(known))[: len(puts)]
            if applied:
                del puts[: len(applied)]
                self._revisions[key] = sorted(known + applied)
                is_changed = True
        if is_changed:
            self._counts.clear()
            self.expect = self._build_expect()

    def count(self, watcher: int, revisions: range) -> int:
        """Returns the number of events that were written for a watcher in a range of revisions."""
        start, stop = self._selection.span(watcher)
        if (start, stop, revisions) not in self._counts:
            self._counts[start, stop, revisions] = sum(
                bisect_left(known, revisions.stop) - bisect_left(known, revisions.start)
                for known in map(self._revisions_of, range(start, min(stop, self.written.puts)))
            )
        return self._counts[start, stop, revisions]

    def _revisions_of(self, key: int) -> list[int]:
        if key not in self._revisions:
            self._revisions[key] = sorted(filter(None, self.written.revisions[key :: self._selection.keys]))
        return self._revisions[key]

    def _build_expect(self) -> Callable[[int], int]:
        return self._selection.expected(self.written.puts, [put for puts in self._unknown.values() for put in puts])
