"""Compares what each watcher has received with the history. It is the one place that decides what a violation is. It is pure.

    lost           The event is missing, and a later event or a progress notification proves that it will not come.
    undelivered    The event is missing, and nothing later has arrived either.
    compacted      The event is missing, but it lies in a gap that the server has announced. That is no violation.
    duplicate      The watcher already had the event.
    out of order   The event arrives after a later one, or after a progress notification that covers it.
    wrong          The event differs from its write, was never written, or was not asked for.

Upstream: the guarantees in etcd's "Watch APIs" (ordered, unique, reliable, resumable, bookmarkable).
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from kvcluster.bench.engine.deliveries import GAP, PROGRESS, Watcher
from kvcluster.bench.engine.history import History
from kvcluster.bench.measurements import Violation


@dataclass
class Tally:
    """The events of one or more watchers, by what has happened to them.

    Attributes:
        received: The due events that have arrived, each counted once. Changes by other clients are only in `foreign`.
        gaps: The number of watchers that have had an announced gap.
        wrong_watchers: As in GroupResult, and so are `starved_watchers` and `idle_watchers`.
    """

    received: int = 0
    foreign: int = 0
    compacted: int = 0
    gaps: int = 0
    lost: int = 0
    undelivered: int = 0
    duplicates: int = 0
    out_of_order: int = 0
    wrong: int = 0
    wrong_watchers: int = 0
    starved_watchers: int = 0
    idle_watchers: int = 0

    def add(self, other: Tally, times: int = 1) -> None:
        for name, count in vars(other).items():
            if count:
                setattr(self, name, getattr(self, name) + count * times)


def check_watchers(
    history: History, watchers: Sequence[Watcher], group: str, *, may_be_behind: bool = False
) -> tuple[Tally, Violation | None]:
    """Returns the sum over the watchers, and the violation with the lowest revision.

    With `may_be_behind`, undelivered events are counted, but are no violation, and a watcher that has not started is left
    out. Otherwise all events are due for such a watcher.
    """
    total = Tally()
    first: Violation | None = None
    irregular = sorted({*history.judgment.wrong, *history.judgment.foreign, *history.judgment.expiries})
    # Watchers that have received the same events are checked once.
    tallies: dict[tuple[range, int, bytes], Tally] = {}
    counts: Counter[tuple[range, int, bytes]] = Counter()
    for watcher in watchers:
        is_untouched = watcher.is_empty() and not history.concerns(watcher.keys)
        if is_untouched or (may_be_behind and not watcher.revision):
            total.idle_watchers += 1
            continue
        record = watcher.record()
        identity = (watcher.keys, watcher.since, record.tobytes())
        if identity not in tallies:
            replay = _Replay(history, watcher, f"{watcher.number} of {group}", irregular)
            replay.run(record, may_be_behind=may_be_behind)
            tallies[identity] = replay.tally
            if replay.first is not None and (first is None or replay.first.revision < first.revision):
                first = replay.first
        counts[identity] += 1
    for identity, count in counts.items():
        total.add(tallies[identity], count)
    return total, first


class _Replay:
    """Goes through the record of one watcher, and through the revisions that are due, side by side."""

    def __init__(self, history: History, watcher: Watcher, name: str, irregular: list[int]) -> None:
        self.tally = Tally()
        self.first: Violation | None = None
        self._history = history
        self._watcher = watcher
        self._name = name
        self._irregular = irregular
        self._due = history.due(watcher.keys)
        self._next = bisect_right(self._due, watcher.since)
        """The index in `_due` of the event that should come next."""
        self._passed = watcher.since
        """The highest revision that the server has claimed to have sent."""
        self._passed_by = "an event"
        self._skipped: Counter[int] = Counter()
        """The due revisions that were passed without their event. They are lost, unless the event still comes."""
        self._gaps: list[tuple[int, int]] = []
        self._foreign_seen: set[int] = set()
        self._expiries_seen: set[tuple[int, int | str]] = set()
        """(revision, key). The keys of a lease expire at one revision, so the revision alone does not identify the event."""

    def run(self, record: Sequence[int], *, may_be_behind: bool) -> None:
        for first, second in zip(record[::2], record[1::2], strict=True):
            if first == PROGRESS:
                self._on_progress(second)
            elif first == GAP:
                self._on_gap(second)
            elif first < second:
                self._on_run(first, second)
        self.tally.gaps = int(bool(self._gaps))

        self._skip_until(bisect_left(self._due, self._passed))
        lost = sorted(self._skipped.elements())
        # Nobody waits for the changes of other clients.
        undelivered = [revision for revision in self._due[self._next :] if self._find_missing_key(revision) is not None]
        for deletion in self._history.find_missing_deletions(self._watcher.keys):
            # If the key's previous write is older than the watch, the deletion may be too, unless the watch was there first.
            is_due = self._history.rules.precedes_writers or deletion.after >= self._watcher.since
            if not is_due:
                continue
            if any(after < deletion.before and deletion.after < until for after, until in self._gaps):
                self.tally.compacted += 1
            elif deletion.before <= self._passed:
                self.tally.lost += 1
                self._report("lost", deletion.after, deletion.key, "the deletion that follows this revision is missing")
            else:
                self.tally.undelivered += 1
                if not may_be_behind:
                    detail = "the deletion that follows this revision has not arrived"
                    self._report("undelivered", deletion.after, deletion.key, detail)
        self.tally.lost += len(lost)
        self.tally.undelivered += len(undelivered)
        if lost:
            detail = f"it is missing, although the watch has reached revision {self._passed}"
            self._report("lost", lost[0], self._find_missing_key(lost[0]), detail)
        if undelivered and not may_be_behind:
            detail = f"the watch stayed at revision {self._passed}"
            self._report("undelivered", undelivered[0], self._find_missing_key(undelivered[0]), detail)

        if self.first is not None:
            self.tally.wrong_watchers = 1
        elif not self.tally.received:
            if self.tally.compacted or self.tally.undelivered:
                self.tally.starved_watchers = 1
            else:
                self.tally.idle_watchers = 1

    def _find_missing_key(self, revision: int) -> int | None:
        """Returns the key of a missing event at this revision, or None if the change is that of another client."""
        for key in self._history.expired_keys.get(revision, ()):
            if key in self._watcher.keys and (revision, key) not in self._expiries_seen:
                return key
        return self._history.key_at(revision)

    def _on_run(self, start: int, stop: int) -> None:
        revisions = self._history.tape_revisions[start:stop]
        is_regular = bisect_left(self._irregular, start) == bisect_left(self._irregular, stop)
        is_next = revisions == self._due[self._next : self._next + len(revisions)]
        if is_regular and is_next and revisions[0] > self._passed:
            self._next += len(revisions)
            self.tally.received += len(revisions)
            self._pass(revisions[-1], "an event")
        else:
            for position in range(start, stop):
                self._on_event(position)

    def _on_event(self, position: int) -> None:
        revision, key = self._history.tape[position][:2]
        tally = self.tally
        problem = self._history.judgment.wrong.get(position)
        is_foreign = position in self._history.judgment.foreign
        if problem is None and isinstance(key, int) and key not in self._watcher.keys:
            problem = "the watcher did not select this key"
        if problem is None and revision <= self._watcher.since:
            problem = f"the watch begins after revision {self._watcher.since}"
        if problem is not None:
            tally.wrong += 1
            self._report("wrong", revision, key, problem)

        # A wrong event at a due revision takes the place of the right one, which then does not also count as lost.
        index = bisect_left(self._due, revision, self._next)
        if is_foreign and isinstance(key, str):  # keys outside the data set are never due
            is_new = position not in self._foreign_seen
            self._foreign_seen.add(position)
            is_late = revision < self._passed
        elif (revision, key) in self._expiries_seen:
            is_new = is_late = False
        elif index < len(self._due) and self._due[index] == revision:
            self._skip_until(index)
            self._next += 1
            is_new = True
            is_late = revision < self._passed
        else:
            is_new = is_late = self._skipped[revision] > 0
            if is_new:
                self._skipped[revision] -= 1

        if not is_new:
            if problem is None:
                tally.duplicates += 1
                self._report("duplicate", revision, key, "the watcher already had this change")
            return
        if position in self._history.judgment.expiries:
            self._expiries_seen.add((revision, key))
        if is_foreign:
            tally.foreign += 1
        else:
            tally.received += 1
        if is_late:
            tally.out_of_order += 1
            self._report(
                "out_of_order", revision, key, f"it arrived after {self._passed_by} at revision {self._passed}"
            )
        self._pass(revision, "an event")

    def _on_progress(self, revision: int) -> None:
        if revision > self._history.rules.newest:
            self.tally.wrong += 1
            detail = (
                f"a progress notification or bookmark is ahead of the server's revision {self._history.rules.newest}"
            )
            self._report("wrong", revision, None, detail)
        self._skip_until(bisect_right(self._due, revision))
        self._pass(revision, "a progress notification or bookmark")

    def _on_gap(self, revision: int) -> None:
        self._skip_until(bisect_left(self._due, self._passed))
        index = max(bisect_right(self._due, revision), self._next)
        self.tally.compacted += index - self._next
        self._next = index
        self._gaps.append((self._passed, revision))
        self._pass(revision, "a relist or compaction")

    def _skip_until(self, index: int) -> None:
        if index > self._next:
            self._skipped.update(self._due[self._next : index])
            self._next = index

    def _pass(self, revision: int, by: str) -> None:
        if revision > self._passed:
            self._passed = revision
            self._passed_by = by

    def _report(self, kind: str, revision: int, key: int | str | None, detail: str) -> None:
        if self.first is None or revision < self.first.revision:
            key_name = "" if key is None else str(key)
            self.first = Violation(kind=kind, watcher=self._name, key=key_name, revision=revision, detail=detail)
