"""Checks the requests of a history against the changes that the store's watch has reported.

1. Each acknowledged write is exactly one change, which does what the write asked for, and was made during the request.
2. Each other change belongs to one request with an unknown outcome, and no such request has two changes.
3. Each read and each rejection fits a state that the object had during the request.

The watch gives the order of the changes, so no search for a linearization is needed. Values do not identify a writer,
because two clients may write equal ones: a response names its change by the resourceVersion, or by the UID that it deleted.
"""

from __future__ import annotations

import math
import re
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import accumulate
from typing import NamedTuple

from tests.histories.history import Change, Key, Problem, Request, State, Verb, Violation

_ALREADY_ALLOCATED = re.compile(
    r"(?P<port>\d+): provided port is already allocated|IP (?P<address>\S+): provided IP is already allocated"
)


class Verdict(NamedTuple):
    """The result of a check.

    Attributes:
        applied_unknown: The number of changes that belong to requests with an unknown outcome.
        applied_late: How many of those were certainly made after their request had ended.
    """

    violations: list[Violation]
    applied_unknown: int
    applied_late: int


class _Timeline:
    """Bounds the store's revision at each moment.

    Args:
        reached: Pairs of a moment and a revision that had been committed by then.
        pending: Pairs of a moment and a revision that had not been committed by then.
    """

    def __init__(self, reached: Iterable[tuple[int, int]], pending: Iterable[tuple[int, int]]) -> None:
        reached, pending = sorted(reached), sorted(pending)
        self._reached_moments = [moment for moment, _ in reached]
        self._floors = list(accumulate((revision for _, revision in reached), max, initial=0))
        self._pending_moments = [moment for moment, _ in pending]
        ceilings = accumulate((revision - 1.0 for _, revision in reversed(pending)), min, initial=math.inf)
        self._ceilings = list(ceilings)[::-1]

    def floor(self, request: Request) -> int:
        """Returns the highest revision that was certainly committed before the request started."""
        return self._floors[bisect_left(self._reached_moments, request.started)]

    def ceiling(self, request: Request) -> float:
        """Returns the highest revision that may have been committed when the request ended."""
        return self._ceilings[bisect_right(self._pending_moments, request.ended)]


def check_history(requests: Sequence[Request], changes: Sequence[Change], *, may_leak: bool = False) -> Verdict:
    """Checks a complete history.

    Args:
        requests: All requests that anybody has sent for these objects. Each has ended.
        changes: All changes of these objects, in the order of their revisions.
        may_leak: Whether a port or an address may be allocated for a while without a Service, as in kube-apiserver.
    """
    changes_by_key: dict[Key, list[Change]] = defaultdict(list)
    for change in changes:
        changes_by_key[change.key].append(change)
    writes_by_key: dict[Key, list[Request]] = defaultdict(list)
    for request in requests:
        if request.verb is not Verb.GET:
            writes_by_key[request.key].append(request)

    # Rule 1. The acknowledged writes also tell when the store had which revision.
    authors, violations = _attribute_acknowledged(requests, changes)
    reached = [(change.seen, change.revision) for change in changes]
    reached += [(request.ended, change.revision) for change, request in authors.items()]
    reached += [(request.ended, request.result.revision) for request in requests if request.result is not None]
    timeline = _Timeline(reached, [(request.started, change.revision) for change, request in authors.items()])
    for change, request in authors.items():
        if not _has_effect(request, change):
            violations.append(Violation(Problem.WRONG_EFFECT, (request, change)))
        elif not timeline.floor(request) < change.revision <= timeline.ceiling(request):
            violations.append(Violation(Problem.OUTSIDE_REQUEST, (request, change)))

    # Rule 2.
    suspects: dict[Change, list[Request]] = {}
    for change in changes:
        if change not in authors:
            suspects[change] = [write for write in writes_by_key[change.key] if _may_cause(write, change, timeline)]
    unknown_changes: dict[Request, Change] = {}
    for change in suspects:
        if not _assign(change, suspects, unknown_changes, set()):
            violations.append(_explain(change, suspects[change]))
    applied_late = sum(change.revision > timeline.ceiling(request) for request, change in unknown_changes.items())

    # Rule 3.
    for request in requests:
        if request.is_unknown:
            continue
        states = _states_during(request, changes_by_key[request.key], timeline)
        taken = _ALREADY_ALLOCATED.search(request.message)
        if taken is not None and not may_leak:
            candidates = [state for one in changes_by_key.values() for state in _states_during(request, one, timeline)]
            if not any(_has_allocation(state, taken["port"] or taken["address"]) for state in candidates):
                violations.append(Violation(Problem.WRONG_REJECTION, (request,)))
        elif not request.is_acknowledged:
            if not any(_justifies_rejection(state, request) for state in states):
                violations.append(Violation(Problem.WRONG_REJECTION, (request, *states)))
        elif request.verb is Verb.GET and request.result not in states:
            violations.append(Violation(Problem.WRONG_READ, (request, *states)))
    return Verdict(violations, len(unknown_changes), applied_late)


def _attribute_acknowledged(
    requests: Sequence[Request], changes: Sequence[Change]
) -> tuple[dict[Change, Request], list[Violation]]:
    """Finds the change that each acknowledged write names in its response."""
    puts = {(change.key, change.revision): change for change in changes}
    deletions: dict[tuple[Key, str], list[Change]] = defaultdict(list)
    for change in changes:
        if change.before is not None and change.after is None:
            deletions[change.key, change.before.uid].append(change)

    authors: dict[Change, Request] = {}
    violations = []
    for request in requests:
        if request.verb is Verb.GET or not request.is_acknowledged:
            continue
        assert request.result is not None
        if request.verb is Verb.DELETE:
            # A UID is deleted twice if its create was applied twice. Then rule 2 reports the create.
            candidates = deletions[request.key, request.result.uid]
            named = next((change for change in candidates if change.seen > request.started), None)
        else:
            named = puts.get((request.key, request.result.revision))
        if named is None:
            violations.append(Violation(Problem.LOST_WRITE, (request,)))
        elif named in authors:
            violations.append(Violation(Problem.SHARED_CHANGE, (authors[named], request, named)))
        else:
            authors[named] = request
            if request.verb is not Verb.DELETE and request.result != named.after:
                violations.append(Violation(Problem.WRONG_EFFECT, (request, named)))
    return authors, violations


def _meets_preconditions(state: State, request: Request) -> bool:
    return request.if_revision in (0, state.revision) and request.if_uid in ("", state.uid)


def _has_effect(request: Request, change: Change) -> bool:
    """Returns whether a change is what a write asks for."""
    before, after = change.before, change.after
    if (before is None) != (request.verb is Verb.CREATE) or (after is None) != (request.verb is Verb.DELETE):
        return False
    if before is not None and not _meets_preconditions(before, request):
        return False
    if after is None:
        return True
    counter = request.counter
    if before is not None:
        if after.uid != before.uid:
            return False
        if request.verb is Verb.PATCH:
            counter = before.counter
    if request.node_port and request.node_port not in after.node_ports:
        return False
    if request.cluster_ip and request.cluster_ip not in after.cluster_ips:
        return False
    return (after.counter, after.note) == (counter, request.note)


def _may_cause(request: Request, change: Change, timeline: _Timeline) -> bool:
    """Returns whether a write may have made a change, whatever its response was.

    The store may apply a write long after its request has ended. But the write is conditional on a version that the server
    has read during the request. Without that rule, any old DELETE with an unknown outcome would excuse any later deletion.
    """
    if request.started > change.seen or change.revision <= timeline.floor(request):
        return False
    if change.before is not None and change.before.revision > timeline.ceiling(request):
        return False
    return _has_effect(request, change)


def _assign(
    change: Change, suspects: dict[Change, list[Request]], assigned: dict[Request, Change], tried: set[Request]
) -> bool:
    """Assigns a change to a suspect with an unknown outcome, and returns whether that is possible.

    A suspect that has a change already passes it on to another one, if it can: an augmenting path of a bipartite matching.
    """
    for request in suspects[change]:
        if not request.is_unknown or request in tried:
            continue
        tried.add(request)
        if request not in assigned or _assign(assigned[request], suspects, assigned, tried):
            assigned[request] = change
            return True
    return False


def _explain(change: Change, suspects: Sequence[Request]) -> Violation:
    """Names the likely cause of a change for which no request with an unknown outcome is left."""
    used = [request for request in suspects if request.is_acknowledged or request.is_unknown]
    if used:
        return Violation(Problem.APPLIED_TWICE, (change, *used))
    if suspects:
        return Violation(Problem.REJECTED_BUT_APPLIED, (change, *suspects))
    return Violation(Problem.UNEXPLAINED_CHANGE, (change,))


def _states_during(request: Request, changes: Sequence[Change], timeline: _Timeline) -> list[State | None]:
    """Returns the states that an object may have had during a request. None means that it did not exist."""
    first = bisect_right(changes, timeline.floor(request), key=lambda change: change.revision)
    end = bisect_right(changes, timeline.ceiling(request), key=lambda change: change.revision)
    initial = changes[first - 1].after if first else None
    return [initial, *(change.after for change in changes[first:end])]


def _has_allocation(state: State | None, port_or_address: str) -> bool:
    return state is not None and port_or_address in (*map(str, state.node_ports), *state.cluster_ips)


def _justifies_rejection(state: State | None, request: Request) -> bool:
    match request.status, request.verb:
        case 404, Verb.GET | Verb.UPDATE | Verb.PATCH | Verb.DELETE:
            return state is None
        case 409, Verb.CREATE:
            return state is not None
        case 409, Verb.UPDATE if state is None:
            return bool(request.if_uid)  # kube-apiserver compares the UID even with that of a missing object
        case 409, Verb.UPDATE | Verb.PATCH | Verb.DELETE:
            return state is not None and not _meets_preconditions(state, request)
        case 422, Verb.CREATE | Verb.UPDATE | Verb.PATCH:
            # Validation rejects some changes of the type. `check_history` checks the rejections by the allocators.
            return request.key.resource == "services"
        case 429, _:
            return True
    return False
