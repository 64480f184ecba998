"""Records the lists of watchers and readers, and compares them with the history. This module is pure.

A list claims to be the state of its keys at its revision. It is wrong in any of these cases:

    its revision is above that of the server, or below that of a write which was acknowledged before the list was requested
    it lacks a key that existed at its revision, or has one that was deleted
    an item is not the last change of its key up to that revision, or differs from that write
    it has a key twice, or a key that was not selected

The logs of the writers are complete only at the end of a phase, so the lists wait until then. A thousand watchers may list
the same objects, so only the difference to the previous list of the same keys is kept, and only that is checked again.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from typing import NamedTuple

from kvcluster.bench.engine.events import CREATE, DAMAGED, DELETE, Event
from kvcluster.bench.engine.history import Change, History, find_reported_fields
from kvcluster.bench.measurements import Violation

MAX_UNDECODED_BYTES = 64 * 1024 * 1024
"""Items are decoded after the measurement, which their decoding would disturb, unless they need more memory than this."""
STAMP_MARGIN_NS = 50_000_000
"""A stamp is the time at which a write was due. This is far more than a timer may fire early, and so send the write early."""


class Listed(NamedTuple):
    """The response to a list, with all its pages.

    Attributes:
        items: The key and the bytes of each item that belongs to the data set.
        decode: Returns the item for a key and its bytes, with the stamp DAMAGED if its contents are wrong.
    """

    revision: int
    items: Sequence[tuple[int, bytes]]
    decode: Callable[[int, bytes], Event]


class Listing(NamedTuple):
    """A recorded list.

    Attributes:
        changes: The items that differ from the previous list of the same keys. None stands for a key that has gone.
        repeated: A key that the list has twice.
    """

    owner: str
    keys: range
    began_ns: int
    revision: int
    changes: dict[int, Event | None]
    repeated: int | None


class ListLog:
    """The lists of one group of clients in one worker."""

    def __init__(self) -> None:
        self._listings: list[Listing] = []
        self._last_items: dict[range, dict[int, bytes]] = {}
        self._undecoded: list[tuple[Listing, Listed]] = []
        self._undecoded_bytes = 0

    def record(self, owner: str, keys: range, began_ns: int, listed: Listed) -> None:
        """Records a list.

        Args:
            owner: Who has listed, as a violation names it.
            keys: The keys that the list selects.
            began_ns: A time before the request was sent. 0 if the request permits a stale response.
        """
        items = dict(listed.items)
        repeated = None
        if len(items) < len(listed.items):
            repeated = Counter(key for key, _ in listed.items).most_common(1)[0][0]
        previous = self._last_items.get(keys, {})
        self._last_items[keys] = items
        listing = Listing(
            owner, keys, began_ns, listed.revision, dict.fromkeys(previous.keys() - items.keys()), repeated
        )
        self._listings.append(listing)
        if items == previous:
            return

        changed = [(key, item) for key, item in items.items() if previous.get(key) != item]
        self._undecoded.append((listing, listed._replace(items=changed)))
        self._undecoded_bytes += sum(len(item) for _, item in changed)
        if self._undecoded_bytes > MAX_UNDECODED_BYTES:
            self._decode()

    def listings(self) -> Sequence[Listing]:
        """Returns all lists so far, in the order in which they were recorded."""
        self._decode()
        return self._listings

    def _decode(self) -> None:
        for listing, listed in self._undecoded:
            for key, item in listed.items:
                listing.changes[key] = listed.decode(key, item)
        self._undecoded.clear()
        self._undecoded_bytes = 0


class Acknowledgments:
    """Which revision the writers knew at which time. `marks` has (time in ns, acknowledged revision), in any order."""

    def __init__(self, marks: Iterable[Sequence[int]]) -> None:
        ordered = sorted((time_ns, revision) for time_ns, revision in marks)
        self._times_ns = [time_ns for time_ns, _ in ordered]
        self._revisions = [0, *accumulate((revision for _, revision in ordered), max)]

    def revision_before(self, time_ns: int) -> int:
        """Returns a revision that the server had certainly reached before this time, or 0."""
        return self._revisions[bisect_left(self._times_ns, time_ns)]


@dataclass
class ListTally:
    """The result of a check of lists.

    Attributes:
        unexplained: The keys that a list lacks, and that another client may have deleted. The server can tell.
        unconfirmed: The lists whose revision may be invented, because the server has not told its own revision.
    """

    checked: int = 0
    wrong: int = 0
    unconfirmed: int = 0
    first_violation: Violation | None = None
    unexplained: set[int] = field(default_factory=set)


@dataclass
class _State:
    """The last list of some keys.

    Attributes:
        open_keys: The keys whose item is not simply their last known change. They are checked again in each list.
    """

    revision: int
    items: dict[int, Event | None] = field(default_factory=dict)
    open_keys: set[int] = field(default_factory=set)


def check_lists(
    logs: Sequence[ListLog],
    history: History,
    acknowledgments: Acknowledgments,
    newest: float,
    gone: Collection[int] = (),
) -> ListTally:
    """Compares each list with the history.

    Args:
        newest: The server's revision after the last list, or infinity.
        gone: Keys that the server no longer has, although we have not deleted them.
    """
    checker = _Checker(history, acknowledgments, newest, gone)
    for log in logs:
        checker.check(log.listings())
    return checker.tally


class _Checker:
    def __init__(
        self, history: History, acknowledgments: Acknowledgments, newest: float, gone: Collection[int]
    ) -> None:
        self.tally = ListTally()
        self._history = history
        self._acknowledgments = acknowledgments
        self._newest = newest
        self._gone = gone
        self._reported = (False, False)

    def check(self, listings: Sequence[Listing]) -> None:
        items = [item for listing in listings for item in listing.changes.values() if item is not None]
        self._reported = find_reported_fields(items)
        states: dict[range, _State] = {}
        for listing in listings:
            # An item that was right in the previous list is still right, unless the item or its key has changed.
            state = states.get(listing.keys)
            if state is None:
                state = states[listing.keys] = _State(listing.revision)
                written: Iterable[int] = listing.keys
            else:
                lower, higher = sorted((state.revision, listing.revision))
                written = self._history.find_changed_keys(listing.keys, lower, higher)
            keys = sorted({*written, *listing.changes, *state.open_keys})
            state.revision = listing.revision
            state.items.update(listing.changes)
            state.open_keys.clear()

            problems: list[tuple[int | None, str]] = []
            acknowledged = self._acknowledgments.revision_before(listing.began_ns)
            if listing.revision > self._newest:
                problems.append((None, f"the server has only reached revision {self._newest}"))
            if listing.revision < acknowledged:
                problems.append(
                    (None, f"it is stale: revision {acknowledged} was acknowledged before it was requested")
                )
            if listing.repeated is not None:
                problems.append((listing.repeated, "the list has this key twice"))
            for key in keys:
                if problem := self._check_key(key, listing, state):
                    problems.append((key, problem))
                    state.open_keys.add(key)

            self.tally.checked += 1
            if problems:
                self._report(listing, *problems[0])

    def _check_key(self, key: int, listing: Listing, state: _State) -> str | None:
        """Returns what is wrong with the item of a key, or with its absence."""
        item = state.items.get(key)
        if key not in listing.keys:
            return None if item is None else "the list has this key, which was not selected"
        last, following = self._history.find_changes_around(key, listing.revision)
        if item is None:
            if last is None or last[2] == DELETE:
                return None
            state.open_keys.add(key)
            if self._may_be_deleted(last, following, listing.revision):
                return None
            return f"the list lacks this key, which was written at revision {last[0]}"

        revision, _, _, stamp = item[:4]
        if stamp == DAMAGED:
            return "no write has this key and value"
        if revision > listing.revision:
            return f"the item has the revision {revision}, which is newer than the list"
        if last is not None and (revision < last[0] or (revision == last[0] and last[2] == DELETE)):
            change = "deleted" if last[2] == DELETE else "written"
            return f"the item has the revision {revision}, but the key was {change} at revision {last[0]}"
        write = self._history.own_change_at(revision)
        if write is None:  # a change by another client, or a failed write that was applied
            state.open_keys.add(key)
            if self._history.may_have_stamp(key, revision, stamp):
                return None
            return f"no write of this value was applied at revision {revision}"
        if write[1] != key:
            return f"the write at revision {revision} was for key {write[1]}"
        if write[3] != stamp:
            return "its value is not the one that was written"
        return self._history.compare_lineage(item, self._reported)

    def _may_be_deleted(self, last: Change, following: Change | None, revision: int) -> bool:
        """Returns whether a deletion with an unknown revision may lie between the last change of a key and `revision`."""
        written, key = last[:2]
        if not self._history.has_unknown_revision(written, revision):
            return False

        # One of our own deletions. Its revision is above all that the server had acknowledged when it was sent.
        deletions = [deletion for deletion in self._history.find_unplaced_deletions(key) if deletion.before > written]
        for deletion in deletions:
            acknowledged = self._acknowledgments.revision_before(deletion.stamp - STAMP_MARGIN_NS)
            if max(deletion.after, acknowledged) < revision:
                return True
        if any(deletion.is_certain and deletion.after <= written for deletion in deletions):
            return False  # we have deleted the key later, so it was still there

        # A deletion by another client. Then our next write has had to create the key, or the key is still gone.
        if following is not None:
            return following[2] == CREATE
        if key not in self._gone:
            self.tally.unexplained.add(key)
        return key in self._gone

    def _report(self, listing: Listing, key: int | None, detail: str) -> None:
        self.tally.wrong += 1
        if self.tally.first_violation is None:
            self.tally.first_violation = Violation(
                kind="wrong list",
                watcher=listing.owner,
                key="" if key is None else str(key),
                revision=listing.revision,
                detail=detail,
            )
