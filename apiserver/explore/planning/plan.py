"""Lists each fault that can happen at each request of the operator and at each step, and finds the redundant faults."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Any

from apiserver.explore.planning.points import Trace, find_points
from apiserver.explore.planning.tracker import NO_EFFECT, READS, UPDATES
from apiserver.explore.results import FaultKind, PlannedFault, Point
from apiserver.server.interception import LoggedRequest, is_builtin_component
from apiserver.testing.operator.writes import ChangeFilter, is_write

COMMANDS_CLIENT = "test"
"""The name of the client that executes the scenario's calls.

That client has the user agent of a built-in component, so that no fault is injected into its requests.
"""

Points = Mapping[LoggedRequest, Point]


def plan_faults(traces: Sequence[Trace]) -> dict[PlannedFault, Hashable]:
    """Returns all faults that can happen in the references, each with a key for its class.

    Faults with the same key would test the same code, so it is enough to try one of them.
    """
    all_points = find_points(traces)
    certain = set.intersection(*(set(points.values()) for points in all_points))
    plan: dict[PlannedFault, Hashable] = {}
    steps = {
        step.number: step for trace in reversed(traces) for step in trace.steps
    }  # a title may have a generated name
    for trace, points in zip(traces, all_points, strict=True):
        classes = _classify(trace, points)
        at_steps = _plan_steps(trace._replace(steps=[steps[step.number] for step in trace.steps]))
        for fault in (*_plan_requests(trace, points, certain), *at_steps):
            plan.setdefault(fault, (fault.kind, fault.held, classes.get(fault.at, fault.at)))
    return plan


def _plan_requests(trace: Trace, points: Points, certain: set[Point]) -> Iterator[PlannedFault]:
    """Yields the faults at the points of one trace. `certain` are the points that all traces have."""
    own = list(filter(trace.is_operator, trace.requests))
    watched = {request.resource for request in own if request.verb == "watch"}
    accepts_stale_reads = any(request.query.get("resourceVersion") == "0" for request in own)
    informer_lists = _find_informer_lists(own)
    is_change = ChangeFilter()
    latest = None
    for request in trace.requests:
        has_changed = is_change(request)
        if (point := points.get(request)) is None:
            pass
        elif point.verb in READS:
            if point in certain and request not in informer_lists:
                yield PlannedFault("500", point)
        elif point.effect == NO_EFFECT or request.status >= 300:
            # Only an error can matter here. An operator that polls repeats such writes; one of each is enough.
            if point in certain and point.occurrence == 1:
                yield PlannedFault("500", point)
        else:
            latest = point if point in certain else latest
            yield from (PlannedFault(kind, point) for kind in _applicable_fault_kinds(request))
            if accepts_stale_reads:
                yield PlannedFault("stale-restart", point)
        # Holding events back from an earlier point would hold the same events.
        if latest is not None and has_changed and request.resource in watched:
            yield PlannedFault("stale-cache", latest, request.resource)


def _find_informer_lists(requests: Sequence[LoggedRequest]) -> set[LoggedRequest]:
    """Returns the lists that a watch continues. The client library retries these, and no reconcile sees their errors."""
    lists = set()
    latest: dict[str, LoggedRequest] = {}
    for request in requests:
        if request.verb == "list":
            latest[request.path] = request
        elif request.verb == "watch" and request.path in latest:
            lists.add(latest.pop(request.path))
    return lists


def _applicable_fault_kinds(request: LoggedRequest) -> Iterator[FaultKind]:
    yield from ("kill", "lost-response", "500", "429")
    if request.verb == "update" or (request.verb != "create" and _has_precondition(request)):
        yield "409"


def _has_precondition(request: LoggedRequest) -> bool:
    """Returns whether a patch or a delete names a resourceVersion. A UID conflicts only if the object was replaced."""
    try:
        body: Any = request.json()
    except LookupError, ValueError:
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
        if step.number > 1:
            yield PlannedFault("early", step)


def _classify(trace: Trace, points: Points) -> dict[object, Hashable]:
    """Returns a key for each point that may be redundant. Points with the same key are equal, and only one needs a fault.

    Equal writes make the same changes to bystanders: objects that neither the scenario writes, nor the operator creates.
    The values of annotations may differ, since frameworks store a copy of the object there. Equal reads are repetitions
    between which the operator has changed nothing.
    """
    involved = {
        (request.resource, request.namespace, request.name)
        for request in filter(is_write, trace.requests)
        if (request.status == 201 if trace.is_operator(request) else _is_from_scenario(request))
    }
    classes: dict[object, Hashable] = {}
    writes = 0
    for request, point in points.items():
        changes = trace.observations[request.number].changes
        if point.verb in READS:
            classes[point] = point._replace(occurrence=0), writes
        elif point.effect != NO_EFFECT:
            writes += 1
        if point.verb in UPDATES and changes and (request.resource, request.namespace, request.name) not in involved:
            fields = {change.path if change.path.startswith("metadata.annotations.") else change for change in changes}
            classes[point] = point.verb, point.resource, point.step, point.occurrence, frozenset(fields)
    return classes


def _is_from_scenario(request: LoggedRequest) -> bool:
    return request.client == COMMANDS_CLIENT or not is_builtin_component(request.user_agent)
