"""Finds the injection points in the reference runs, and plans one run for each fault that can happen at each point."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from difflib import get_close_matches
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

from apiserver.explore.results import ExplorationError, FaultKind, PlannedFault, Point, Step
from apiserver.server.fault_injection import LoggedRequest
from apiserver.server.fault_injection.activity import ROUTINE_RESOURCES

WRITES = ("create", "update", "patch", "delete", "deletecollection")
REVIEW_GROUPS = ("authentication.k8s.io", "authorization.k8s.io")
"""The API groups of TokenReviews and access reviews, whose create requests persist nothing."""
REQUEST_ERRORS: tuple[FaultKind, ...] = ("lost-response", "500", "429", "409")
"""The kinds of faults after which a correct operator may wait for a retry timer."""


class Trace(NamedTuple):
    """The requests and steps of one reference run.

    Attributes:
        requests: The requests of all clients and components, oldest first.
        is_operator: Returns whether the operator sent a request.
        steps: The steps of the scenario.
    """

    requests: Sequence[LoggedRequest]
    is_operator: Callable[[LoggedRequest], bool]
    steps: Sequence[Step] = ()


def is_write(request: LoggedRequest) -> bool:
    """Returns whether a request tries to change an object that is part of the end state."""
    return (
        request.verb in WRITES
        and request.resource not in ("", *ROUTINE_RESOURCES)
        and request.group not in REVIEW_GROUPS
        and "dryRun" not in request.query
    )


class ChangeFilter:
    """Distinguishes the writes that changed an object from those that failed or had no effect. Pass it each request once."""

    def __init__(self) -> None:
        self._versions: set[str] = set()

    def __call__(self, request: LoggedRequest) -> bool:
        if not is_write(request) or not 200 <= request.status < 300:
            return False
        version = request.written.get("resourceVersion", "")
        is_new = request.verb == "delete" or version not in self._versions
        self._versions.add(version)
        return is_new


def plan_faults(traces: Sequence[Trace], kinds: Collection[str]) -> list[PlannedFault]:
    """Returns the faults of these kinds at the points and steps of all traces, each once."""
    points = find_points(traces)
    faults = [fault for trace in traces for fault in (*_plan_writes(trace, points), *_plan_steps(trace))]
    return list({fault.id: fault for fault in faults if fault.kind in kinds}.values())


def select_faults(faults: Sequence[PlannedFault], ids: Iterable[str]) -> list[PlannedFault]:
    """Returns the faults with these ids. Raises ExplorationError for an id that cannot belong to this scenario.

    The occurrence of a point need not be in the plan, since other reference runs may have had more requests.
    """
    planned = {fault.id: fault for fault in faults}
    selected = []
    for wanted in ids:
        variants = (variant for fault in faults for variant in _occurrence_variants(fault, wanted))
        chosen = planned.get(wanted) or next((variant for variant in variants if variant.id == wanted), None)
        if chosen is None:
            hint = "".join(f"; did you mean {similar}?" for similar in get_close_matches(wanted, planned, n=1))
            raise ExplorationError(f"this scenario has no run with the id {wanted}{hint}")
        selected.append(chosen)
    return selected


def order_for_execution(faults: Iterable[PlannedFault]) -> list[PlannedFault]:
    """Returns the faults with REQUEST_ERRORS first, so that their retry timers expire during the other runs."""
    return sorted(faults, key=lambda fault: fault.kind not in REQUEST_ERRORS)


def _occurrence_variants(fault: PlannedFault, wanted: str) -> Iterator[PlannedFault]:
    """Yields the faults at other occurrences of the same write that an id could name."""
    fields = wanted.split(":")
    if isinstance(fault.at, Point):
        for occurrence in (int(field) for field in fields[-2:] if field.isdecimal() and int(field)):
            at = fault.at._replace(occurrence=occurrence)
            yield fault._replace(at=at, held=fields[-1] if fault.held else "")


def _generalize_names(traces: Sequence[Trace]) -> Callable[[LoggedRequest], str]:
    """Returns a function that names the object of a request by a pattern that also holds in other runs."""
    prefixes = {
        request.name: prefix
        for trace in traces
        for request in trace.requests
        if request.has_generated_name and (prefix := request.written.get("generateName"))
        if request.name.startswith(prefix)
    }
    stable = set.intersection(*({request.name for request in trace.requests} for trace in traces)) - {""}

    def name_of(request: LoggedRequest) -> str:
        name = request.name
        if name in prefixes:
            return f"{prefixes[name]}*"
        return name if name in stable else "*"

    return name_of


def find_points(traces: Sequence[Trace]) -> dict[LoggedRequest, Point]:
    """Returns the point of each request of the operator, reads included, except those for Events and Leases."""
    name_of = _generalize_names(traces)
    points = {}
    for trace in traces:
        names: defaultdict[tuple[str, str], Counter[str]] = defaultdict(Counter)
        for request in filter(trace.is_operator, trace.requests):
            if request.resource not in ("", *ROUTINE_RESOURCES):
                so_far, pattern = names[request.verb, request.resource_path], name_of(request)
                so_far[request.name] += 1
                occurrence = sum(count for name, count in so_far.items() if fnmatchcase(name, pattern))
                points[request] = Point(request.verb, request.resource_path, pattern, occurrence)
    return points


def _plan_writes(trace: Trace, points: Mapping[LoggedRequest, Point]) -> Iterator[PlannedFault]:
    own = list(filter(trace.is_operator, trace.requests))
    watched = {request.resource for request in own if request.verb == "watch"}
    accepts_stale_reads = any(request.query.get("resourceVersion") == "0" for request in own)
    is_change = ChangeFilter()
    ineffective: set[tuple[str, str, str]] = set()
    latest = None
    for request in trace.requests:
        has_changed = is_change(request)
        point = points.get(request)
        # An operator that polls repeats writes without effect; one of each is enough.
        if point is not None and is_write(request) and (has_changed or point[:3] not in ineffective):
            latest = point
            yield from (PlannedFault(kind, point) for kind in _applicable_fault_kinds(request))
            if not has_changed:
                ineffective.add(point[:3])
            elif accepts_stale_reads:
                yield PlannedFault("stale-restart", point)
        # Holding events back from an earlier point would hold the same events.
        if latest is not None and has_changed and request.resource in watched:
            yield PlannedFault("stale-cache", latest, request.resource)


def _applicable_fault_kinds(request: LoggedRequest) -> Iterator[FaultKind]:
    yield from ("kill", "lost-response", "500", "429")
    if request.verb == "update" or (request.verb != "create" and _has_precondition(request)):
        yield "409"


def _has_precondition(request: LoggedRequest) -> bool:
    """Returns whether a patch or a delete names a resourceVersion. A UID conflicts only if the object was replaced."""
    try:
        body: Any = request.json()
    except (LookupError, ValueError):
        return False
    if isinstance(body, list):  # a failed "test" has status 422
        return any(
            operation.get("path") == "/metadata/resourceVersion" and operation.get("op") != "test" for operation in body
        )
    conditions = isinstance(body, dict) and body.get("metadata" if request.verb == "patch" else "preconditions")
    return isinstance(conditions, dict) and bool(conditions.get("resourceVersion"))


def _plan_steps(trace: Trace) -> Iterator[PlannedFault]:
    has_watches = any(request.verb == "watch" and trace.is_operator(request) for request in trace.requests)
    for step in trace.steps:
        yield PlannedFault("down", step)
        if has_watches:
            yield PlannedFault("expired", step)
