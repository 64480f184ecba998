"""Compares what an informer received with the changes of its resource. It is pure, and shares no code with the server.

The watches of a session are checked as one stream. So an event that is lost between two watches counts like one that is lost
within a watch.

Upstream: "Semantics for get and list" and "Semantics for watch" in the API concepts of Kubernetes.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from enum import Enum
from http import HTTPStatus
from itertools import pairwise
from operator import attrgetter

from tests.histories.history import Problem, Violation
from tests.histories.reads.history import (
    ADDED,
    BOOKMARK,
    DELETED,
    MODIFIED,
    Change,
    Event,
    Item,
    ListKind,
    Selector,
    Session,
)


class Case(Enum):
    """What must occur in a run, besides each kind of list."""

    SAME_SERVER = "a resume on the same server"
    OTHER_SERVER = "a resume on the other server"
    AFTER_ADDED = "a resume after ADDED"
    AFTER_MODIFIED = "a resume after MODIFIED"
    AFTER_DELETED = "a resume after DELETED"
    AFTER_BOOKMARK = "a resume after a bookmark"
    WITHIN_REVISION = "a resume between two events of one revision"
    EXPIRED = "a watch that got 410"
    ENTERED_BY_LABEL = "an object that entered a label selector"
    LEFT_BY_LABEL = "an object that left a label selector"
    ENTERED_BY_FIELD = "an object that entered a field selector"
    LEFT_BY_FIELD = "an object that left a field selector"


_RESUMES = {
    ADDED: Case.AFTER_ADDED,
    MODIFIED: Case.AFTER_MODIFIED,
    DELETED: Case.AFTER_DELETED,
    BOOKMARK: Case.AFTER_BOOKMARK,
}


def _count_until(changes: Sequence[Change], revision: int) -> int:
    return bisect_right(changes, revision, key=attrgetter("revision"))


def _select(changes: Sequence[Change], selector: Selector, revision: int) -> list[Item]:
    """Returns the selected objects at a revision, in the order of their keys."""
    count = _count_until(changes, revision)
    if not count:
        return []
    return sorted(filter(selector.selects, changes[count - 1].objects), key=attrgetter("key"))


def _expect_events(session: Session, changes: Sequence[Change]) -> Iterator[Event]:
    for index in range(_count_until(changes, session.revisions[0]), len(changes)):
        revision, before, after, _ = changes[index]
        if before is not None and not session.selector.selects(before):
            before = None
        if after is not None and session.selector.selects(after):
            yield Event(ADDED if before is None else MODIFIED, after)
        elif before is not None:  # the event has the last selected state, also if the object only left the selector
            yield Event(DELETED, before._replace(revision=revision))


def check_session(session: Session, changes: Sequence[Change]) -> list[Violation]:
    """Checks the list and the watches. Of the watches, it reports only the first violation, which causes others."""
    return list(filter(None, (_check_list(session, changes), _check_watches(session, changes))))


def _check_list(session: Session, changes: Sequence[Change]) -> Violation | None:
    """Checks that a list is as new as was asked, and equals the store at its resourceVersion."""
    revision = session.revisions[0]
    if revision < session.required:
        return Violation(Problem.STALE_LIST, (session, f"required {session.required}"))
    if session.kind is ListKind.EXACT:
        revision = session.required
    expected = _select(changes, session.selector, revision)
    if set(session.revisions) != {revision} or session.items != expected:
        return Violation(Problem.WRONG_LIST, (session, f"got {session.items}", f"at {revision}, expected {expected}"))
    return None


def _check_watches(session: Session, changes: Sequence[Change]) -> Violation | None:
    """Checks that the events are a prefix of the selected changes, and that no bookmark is ahead of them."""
    received = [(watch, event) for watch in session.watches for event in watch.events]
    events = [event for _, event in received]
    expected = _expect_events(session, changes)
    due = next(expected, None)
    for index, (watch, event) in enumerate(received):
        if event == due:
            due = next(expected, None)
            continue
        if event.type == BOOKMARK:
            if due is None or event.item.revision < due.item.revision:
                continue
            problem = Problem.EARLY_BOOKMARK
        elif event in events[:index]:
            problem = Problem.REPEATED_EVENT
        elif event not in expected:
            problem = Problem.WRONG_EVENT
        elif due in events[index:]:
            problem = Problem.SWAPPED_EVENTS
        else:
            problem = Problem.MISSED_EVENT
        where = f"the watch from {watch.after} on server {watch.server}"
        return Violation(problem, (session, where, f"got {event}", f"expected {due}"))
    return None


def check_final_state(session: Session, changes: Sequence[Change]) -> Violation | None:
    """Checks that the list and its events add up to the newest state of the store."""
    cache = {item.key: item for item in session.items}
    for watch in session.watches:
        for event in watch.events:
            if event.type == DELETED:
                cache.pop(event.item.key, None)
            elif event.type != BOOKMARK:
                cache[event.item.key] = event.item
    expected = _select(changes, session.selector, changes[-1].revision)
    if set(cache.values()) != set(expected):
        return Violation(Problem.STALE_INFORMER, (session, f"has {sorted(cache.values())}", f"expected {expected}"))
    return None


def find_cases(session: Session, changes: Sequence[Change]) -> Iterator[Case | ListKind]:
    """Yields each case that a session put to the test."""
    if session.items and (session.kind is not ListKind.PAGED or len(session.revisions) > 1):
        yield session.kind

    for previous, watch in pairwise(session.watches):
        if not previous.events:
            continue
        last = previous.events[-1]
        if watch.events:
            yield Case.SAME_SERVER if watch.server == previous.server else Case.OTHER_SERVER
            yield _RESUMES[last.type]
        if last.type != BOOKMARK and (watch.events or watch.error):
            final = changes[_count_until(changes, watch.after) - 1]
            item = final.after or final.before
            if item is not None and item.key != last.item.key:
                yield Case.WITHIN_REVISION

    for watch in session.watches:
        if watch.error == HTTPStatus.GONE:
            yield Case.EXPIRED
        for event in watch.events:
            if event.type not in (ADDED, DELETED):
                continue
            _, before, after, _ = changes[_count_until(changes, event.item.revision) - 1]
            if before is None or after is None:
                continue
            if session.selector.label and before.label != after.label:
                yield Case.ENTERED_BY_LABEL if event.type == ADDED else Case.LEFT_BY_LABEL
            elif session.selector.field:
                yield Case.ENTERED_BY_FIELD if event.type == ADDED else Case.LEFT_BY_FIELD
