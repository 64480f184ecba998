"""What the server must have sent, according to the logs of all writers; and whether the contents of each event are right.

A write that was acknowledged has its revision in the log, so its event is known in full. Four kinds of changes are known only
from their events:

    a failed write that was applied nevertheless    It is recognized by its stamp, or for a deletion by its key.
    a deletion whose response had no revision       It is recognized by its key. It must lie between the key's other writes.
    the expiry of a key                             It is the deletion after a put with a lease. Keys may share its revision.
    a change by another client                      It has a revision that none of our writes has.

Once one watcher has received such an event, all watchers of its key in the same worker must receive it. This module is pure.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, zip_longest
from typing import NamedTuple

from kvcluster.bench.engine.events import CREATE, DAMAGED, DELETE, FOREIGN, PUT, UPDATE, VERB_NAMES, Event, Lineage
from kvcluster.bench.engine.expiries import EARLY_MARGIN_NS, Lease
from kvcluster.bench.engine.key_index import KeyIndex

# What a log has instead of a revision.
APPLIED = 0
"""The write has succeeded, but its response had no revision."""
AMBIGUOUS = -1
"""The write has failed or has no response yet, and the server may have applied it."""
REJECTED = -2
"""The write certainly had no effect."""

Change = tuple[int, int, int, int]
"""(revision, key, verb, stamp)"""


class WriteLog(NamedTuple):
    """The writes of one writer, in the order in which they were sent. Entry i of each list belongs to write i."""

    revisions: list[int]
    keys: list[int]
    verbs: list[int]
    stamps: list[int]


@dataclass
class UnplacedDeletion:
    """A deletion whose revision is only known to be above `after` and below `before`."""

    key: int
    stamp: int
    is_certain: bool
    after: int
    before: float = math.inf


@dataclass(frozen=True, kw_only=True)
class Rules:
    """What is known about the server and the watchers.

    Attributes:
        has_prev_kv: Whether the watchers have asked for the previous value.
        keeps_stamps: As in `Driver`.
        compacted: The highest revision of a compaction or of an announced gap. Up to it, etcd may omit `prev_kv`.
        newest: The server's revision after the last delivery, if it is known.
        precedes_writers: Whether the watchers have started before the first write after the preload.
        lineages: By revision, the lineages in the responses to the writes. None if they follow from the order of the
            writes instead, as in etcd.
        listed: The revisions of the items that the watchers have listed before they began to watch.
        leases: The lease of each put that has one, by the put's stamp.
        arrivals_ns: When the deletions on the tape first arrived, by position. Empty if the writers have another clock.
    """

    has_prev_kv: bool = False
    keeps_stamps: bool = False
    compacted: int = 0
    newest: float = math.inf
    precedes_writers: bool = False
    lineages: Mapping[int, Lineage] | None = None
    listed: Collection[int] = ()
    leases: Mapping[int, Lease] = field(default_factory=dict)
    arrivals_ns: Mapping[int, int] = field(default_factory=dict)


@dataclass
class Judgment:
    """The events of a tape that are not simply right, by their positions.

    Attributes:
        wrong: What is wrong with each of these events.
        foreign: The changes by other clients.
        expiries: The lease with which each of these keys has expired.
    """

    wrong: dict[int, str] = field(default_factory=dict)
    foreign: set[int] = field(default_factory=set)
    expiries: dict[int, Lease] = field(default_factory=dict)


class History:
    """All changes of the data set, and the judgment on the events of one tape.

    Attributes:
        expired_keys: The keys that have expired at each revision.
        uncheckable: The number of acknowledged writes whose response has the revision of another write, or has none
            although the write is no deletion. The loss of their events would go unnoticed.
    """

    def __init__(self, logs: Sequence[WriteLog], tape: Sequence[Event], rules: Rules) -> None:
        self.tape = tape
        self.rules = rules
        self.judgment = Judgment()
        self.uncheckable = 0
        self.expired_keys: dict[int, list[int]] = {}
        self.tape_revisions = [event[0] for event in tape]
        self._own: dict[int, Change] = {}
        self._pending_by_stamp: dict[int, Change] = {}
        self._pending_deletions: dict[int, list[UnplacedDeletion]] = {}
        self._foreign: dict[tuple[int, int], Change] = {}
        """The changes that no writer has sent, by revision and key: those of other clients, and expiries."""
        self._revisions_by_key: defaultdict[int, list[int]] = defaultdict(list)
        self._due: dict[range, list[int]] = {}
        self._revisions_by_stamp: dict[int, tuple[int, int]] | None = None

        self._read_logs(logs)
        for position, revision in enumerate(self.tape_revisions):
            if revision not in self._own:
                self._explain(position)
        self._own_revisions = sorted(self._own)
        self._check_contents()
        self._lineages = self._find_lineages()
        self._check_lineages()
        if rules.leases:
            self._expect_expiries()
            self._check_expiries()
        self._changed_keys = KeyIndex(self._revisions_by_key.keys() | self._pending_deletions.keys())

    def concerns(self, keys: range) -> bool:
        """Returns whether one of these keys may have changed."""
        return keys in self._due or bool(self._changed_keys.select(keys))

    def due(self, keys: range) -> list[int]:
        """Returns the revisions of all changes of these keys, in ascending order."""
        if keys not in self._due:
            changed = self._changed_keys.select(keys)
            if not changed:
                return []
            by_key = self._revisions_by_key
            self._due[keys] = sorted(chain.from_iterable(by_key.get(key, ()) for key in changed))
        return self._due[keys]

    def find_missing_deletions(self, keys: range) -> list[UnplacedDeletion]:
        """Returns the deletions of these keys that have succeeded, and the expiries that are due, which no watcher has had."""
        if not self._pending_deletions:
            return []
        deletions = chain.from_iterable(map(self.find_unplaced_deletions, self._changed_keys.select(keys)))
        return [deletion for deletion in deletions if deletion.is_certain]

    def key_at(self, revision: int) -> int | None:
        """Returns the key that this run has changed at a revision."""
        change = self._own.get(revision)
        return None if change is None else change[1]

    def own_change_at(self, revision: int) -> Change | None:
        """Returns the change that this run has made at a revision."""
        return self._own.get(revision)

    def find_changes_around(self, key: int, revision: int) -> tuple[Change | None, Change | None]:
        """Returns the last known change of a key up to a revision, and the first one after it."""
        revisions = self._revisions_by_key.get(key, [])
        index = bisect_right(revisions, revision)
        last = self._change_of(key, revisions[index - 1]) if index else None
        following = self._change_of(key, revisions[index]) if index < len(revisions) else None
        return last, following

    def find_changed_keys(self, keys: range, after: int, until: int) -> Iterable[int]:
        """Returns at least those of the keys that have a known change in these revisions."""
        start, stop = bisect_right(self._own_revisions, after), bisect_right(self._own_revisions, until)
        if stop - start + len(self._foreign) >= len(keys):
            return keys
        changed = [self._own[revision][1] for revision in self._own_revisions[start:stop]]
        changed += [key for revision, key in self._foreign if after < revision <= until]
        return [key for key in changed if key in keys]

    def has_unknown_revision(self, after: int, until: int) -> bool:
        """Returns whether one of these revisions is not known to be ours, so that it may have changed any key."""
        own_count = bisect_right(self._own_revisions, until) - bisect_right(self._own_revisions, after)
        return own_count < until - after

    def find_unplaced_deletions(self, key: int) -> Sequence[UnplacedDeletion]:
        """Returns our deletions of a key whose revision is unknown, including those that may have had no effect."""
        return self._pending_deletions.get(key, ())

    def may_have_stamp(self, key: int, revision: int, stamp: int) -> bool:
        """Returns whether a key may have this stamp at a revision that is in no log."""
        if stamp in self._pending_by_stamp:
            return self._pending_by_stamp[stamp][1] == key
        return stamp == FOREIGN or (self.rules.keeps_stamps and self._was_written_before(stamp, key, revision))

    def compare_lineage(self, event: Event, reported: tuple[bool, bool]) -> str | None:
        """Returns how the lineage of an event or a listed item is wrong. `reported` is from `find_reported_fields`."""
        revision, _, verb, _, previous_revision, _, origin, version = event
        expected = self._lineages.get(revision)
        if expected is None or expected == (origin, version):
            return None
        has_origin, has_version = reported
        if verb == DELETE and not previous_revision:  # it need not have a lineage
            has_origin, has_version = origin != 0, version != 0
        is_derived = self.rules.lineages is None
        if has_origin and origin != expected[0]:
            if is_derived:
                return f"its create_revision is {origin}, and not {expected[0]}"
            return "its uid or creationTimestamp is not that of the object that was written"
        if has_version and version != expected[1]:
            if is_derived:
                return f"its version is {version}, and not {expected[1]}"
            return "its metadata, such as generation or managedFields, is not that of the response to its write"
        return None

    def _change_of(self, key: int, revision: int) -> Change:
        return self._own.get(revision) or self._foreign[revision, key]

    def _find_lineages(self) -> dict[int, Lineage]:
        """Returns the lineage of each of our changes, as far as it is known. A deletion has that of the change before it."""
        events = {event[0]: event for event in reversed(self.tape)}
        lineages: dict[int, Lineage] = {}
        own = self._own_revisions
        has_unknown_revisions = bool(own) and self.has_unknown_revision(own[0], own[-1])
        for revisions in self._revisions_by_key.values():
            lineage: Lineage | None = None
            previous = 0
            for revision in revisions:
                # The lineage carries over only if no change of the key can be hidden since its previous one.
                was_seen = previous in events or previous in self.rules.listed
                was_watched = was_seen and previous >= self.rules.compacted
                if not was_watched and has_unknown_revisions and self.has_unknown_revision(previous, revision):
                    lineage = None
                previous = revision

                change, event = self._own.get(revision), events.get(revision)
                if change is None:
                    lineage = None
                elif change[2] == DELETE:
                    pass
                elif self.rules.lineages is not None:
                    lineage = self.rules.lineages.get(revision)
                elif change[2] == CREATE:
                    lineage = (revision, 1)
                elif lineage is not None:
                    lineage = (lineage[0], lineage[1] + 1)
                elif event is not None and event[2] == CREATE:
                    lineage = (revision, 1)
                elif event is not None:  # the key is older than the run, so its first event is all that is known
                    lineage = (event[6], event[7])

                if lineage is not None:
                    lineages[revision] = lineage
                if change is not None and change[2] == DELETE:
                    lineage = None
        return lineages

    def _check_lineages(self) -> None:
        reported = find_reported_fields(self.tape)
        for position, event in enumerate(self.tape):
            if problem := self.compare_lineage(event, reported):
                self.judgment.wrong.setdefault(position, problem)

    def _read_logs(self, logs: Sequence[WriteLog]) -> None:
        changes = list(chain.from_iterable(zip(*log, strict=True) for log in logs))
        self._own = {change[0]: change for change in changes if change[0] > 0}
        if len(self._own) == len(changes):
            return
        self.uncheckable = sum(1 for change in changes if change[0] > 0) - len(self._own)
        # Only one writer deletes a key, and it has one write of that key in flight. So its log has the order of the server.
        last_revisions: dict[int, int] = {}
        for change in changes:
            revision, key, verb, stamp = change
            if revision > 0:
                last_revisions[key] = revision
                for deletion in reversed(self._pending_deletions.get(key, ())):
                    if deletion.is_certain and deletion.before < revision:
                        break
                    if deletion.is_certain:
                        deletion.before = revision
            elif revision != REJECTED and verb == DELETE:
                deletion = UnplacedDeletion(key, stamp, revision == APPLIED, last_revisions.get(key, 0))
                self._pending_deletions.setdefault(key, []).append(deletion)
            elif revision != REJECTED:
                self._pending_by_stamp[stamp] = change
                if revision == APPLIED:
                    self.uncheckable += 1

    def _explain(self, position: int) -> None:
        """Decides where an event comes from whose revision is in no log."""
        revision, key, verb, stamp = self.tape[position][:4]
        wrong = self.judgment.wrong
        if revision > self.rules.newest:
            wrong[position] = f"the server has only reached revision {self.rules.newest}"
        elif stamp == DAMAGED:
            wrong[position] = "no write has this key and value"
        elif isinstance(key, str):
            if stamp == FOREIGN or self.rules.keeps_stamps:
                self.judgment.foreign.add(position)
            else:
                wrong[position] = "this run never wrote this key"
        elif verb == DELETE and self._claim_deletion(key, revision):
            self._own[revision] = (revision, key, DELETE, FOREIGN)
        elif verb != DELETE and stamp in self._pending_by_stamp:
            self._own[revision] = (revision, *self._pending_by_stamp.pop(stamp)[1:])
        elif stamp == FOREIGN or (self.rules.keeps_stamps and self._was_written_before(stamp, key, revision)):
            self.judgment.foreign.add(position)
            self._foreign[revision, key] = (revision, key, verb, stamp)
        else:
            wrong[position] = "no write of this value was applied at this revision"

    def _claim_deletion(self, key: int, revision: int) -> bool:
        deletions = self._pending_deletions.get(key, [])
        candidates = [deletion for deletion in deletions if deletion.after < revision < deletion.before]
        if not candidates:
            return False
        deletions.remove(max(candidates, key=lambda deletion: deletion.is_certain))
        return True

    def _was_written_before(self, stamp: int, key: int, revision: int) -> bool:
        if stamp in self._pending_by_stamp:
            return True
        if self._revisions_by_stamp is None or stamp not in self._revisions_by_stamp:
            self._revisions_by_stamp = {change[3]: change[:2] for change in self._own.values()}
        written_revision, written_key = self._revisions_by_stamp.setdefault(stamp, (0, -1))
        return written_key == key and written_revision < revision

    def _check_contents(self) -> None:
        """Compares the event at each of our revisions with its write, and with the change of the key before it."""
        for revision, key, _, _ in chain(self._own.values(), self._foreign.values()):
            self._revisions_by_key[key].append(revision)
        for revisions in self._revisions_by_key.values():
            revisions.sort()

        own, has_prev_kv = self._own, self.rules.has_prev_kv
        delivered: set[int] | None = None
        for position, event in enumerate(self.tape):
            change = own.get(event[0])
            if change is None:
                continue
            # Nearly every event is an update with the key and the value of its write.
            is_update = event[2] == UPDATE and change[2] in (PUT, UPDATE)
            is_right_update = is_update and event[1] == change[1] and event[3] == change[3]
            if is_right_update and not has_prev_kv:
                continue
            before = self._find_change_before(change)
            if is_right_update and before is not None and event[4] == before[0] and event[5] == before[3]:
                continue
            # If the change before it was delivered, and no gap lies between them, then no unknown change does either.
            delivered = delivered or set(self.tape_revisions)
            is_adjacent = before is not None and before[0] in delivered and before[0] >= self.rules.compacted
            problem = _compare(event, change, before if is_adjacent else None)
            if problem is None and has_prev_kv:
                problem = self._compare_prev_kv(event, before, is_adjacent=is_adjacent)
            if problem is not None:
                self.judgment.wrong[position] = problem

    def _expect_expiries(self) -> None:
        """Notes an unplaced deletion after each put with a lease whose expiry is not on the tape."""
        for key, revisions in self._revisions_by_key.items():
            changes = [self._change_of(key, revision) for revision in revisions]
            for change, following in zip_longest(changes, changes[1:]):
                lease = self.rules.leases.get(change[3])
                if lease is None or (following is not None and following[2] == DELETE):
                    continue
                # A later put detaches the key from its lease, so only the last put is certain to expire.
                deletion = UnplacedDeletion(key, lease.expires_ns - EARLY_MARGIN_NS, following is None, change[0])
                if following is not None:
                    deletion.before = following[0]
                self._pending_deletions.setdefault(key, []).append(deletion)

    def _check_expiries(self) -> None:
        """Finds the expiries among the events that no writer has sent, and judges them."""
        judgment = self.judgment
        origins = {event[0]: event[6] for event in self.tape if event[2] != DELETE}
        # A failed put that no watcher has seen may have given its key another lease.
        uncertain_keys = {change[1] for change in self._pending_by_stamp.values()}
        revisions_by_lease: dict[Lease, int] = {}
        leases_by_revision: dict[int, Lease] = {}
        for position in sorted(judgment.foreign):
            revision, key, verb = self.tape[position][:3]
            if verb != DELETE or isinstance(key, str):
                continue
            put, _ = self.find_changes_around(key, revision - 1)
            if put is None or put[3] not in self.rules.leases:
                continue
            lease = judgment.expiries[position] = self.rules.leases[put[3]]
            judgment.foreign.remove(position)
            self.expired_keys.setdefault(revision, []).append(key)
            if key in uncertain_keys:
                continue
            _, following = self.find_changes_around(key, revision)
            if problem := self._compare_expiry(position, put, lease):
                judgment.wrong[position] = problem
            elif revisions_by_lease.setdefault(lease, revision) != revision:
                judgment.wrong[position] = f"its lease expired at revision {revisions_by_lease[lease]}"
            elif leases_by_revision.setdefault(revision, lease) != lease:
                judgment.wrong[position] = "another lease expired at this revision"
            elif following is not None and 0 < origins.get(following[0], 0) < revision:
                judgment.wrong[position] = f"the key still existed at revision {following[0]}"

        # The revision of an expiry has no other changes.
        for position in judgment.foreign:
            revision, key = self.tape[position][:2]
            if revision in leases_by_revision and key not in uncertain_keys:
                judgment.wrong[position] = "the lease that expired at this revision did not have this key"

    def _compare_expiry(self, position: int, put: Change, lease: Lease) -> str | None:
        """Returns how the event of an expiry contradicts the last put of its key."""
        event = self.tape[position]
        early_ns = lease.expires_ns - self.rules.arrivals_ns.get(position, lease.expires_ns)
        if early_ns > EARLY_MARGIN_NS:
            return f"the key was deleted {early_ns / 1e6:,.0f} ms before its lease could expire"
        if not self.rules.has_prev_kv:
            return None
        problem = self._compare_prev_kv(event, put, is_adjacent=put[0] >= self.rules.compacted)
        # The lineage of a deletion is that of its prev_kv, and so that of the put.
        return problem or self.compare_lineage((put[0], *event[1:]), (event[6] != 0, event[7] != 0))

    def _find_change_before(self, change: Change) -> Change | None:
        revision, key = change[:2]
        revisions = self._revisions_by_key[key]
        index = bisect_left(revisions, revision)
        if not index:
            return None
        return self._change_of(key, revisions[index - 1])

    def _compare_prev_kv(self, event: Event, before: Change | None, *, is_adjacent: bool) -> str | None:
        revision, _, verb, _, previous_revision, previous_stamp = event[:6]
        if verb == CREATE:
            return "it creates its key, but has a prev_kv" if previous_revision else None
        if not previous_revision:
            return "its prev_kv is missing" if revision > self.rules.compacted else None
        if before is not None and (previous_revision, previous_stamp) == (before[0], before[3]):
            return None
        # The previous value may be one that no watcher has seen: from before the run, or from within a gap.
        known_revision = 0 if before is None else before[0]
        is_unseen = known_revision < previous_revision < revision and previous_revision not in self._own
        if is_unseen and not is_adjacent and (previous_stamp == FOREIGN or previous_stamp in self._pending_by_stamp):
            return None
        return "its prev_kv is not the previous value of the key"


def find_reported_fields(events: Sequence[Event]) -> tuple[bool, bool]:
    """Returns whether the server reports origins, and whether it reports versions. Some servers leave a field 0 throughout."""
    return any(event[6] for event in events), any(event[7] for event in events)


def _compare(event: Event, change: Change, before: Change | None) -> str | None:
    """Returns how an event differs from the write at its revision. `before` is the key's previous change, if certain."""
    _, key, verb, stamp = event[:4]
    _, written_key, written_verb, written_stamp = change
    if key != written_key:
        return f"the write at this revision was for key {written_key}"
    if written_verb == PUT and before is not None:
        written_verb = CREATE if before[2] == DELETE else UPDATE
    if verb != written_verb and (written_verb != PUT or verb == DELETE):
        return f"its type is {VERB_NAMES[verb]}, but that of the write was {VERB_NAMES[written_verb]}"
    if verb != DELETE:
        return None if stamp == written_stamp else "its value is not the one that was written"
    # A deletion in Kubernetes carries the last value.
    if stamp == DAMAGED or (stamp != FOREIGN and before is not None and stamp != before[3]):
        return "its value is not the last one of the key"
    return None
