"""Injects a planned fault, and ends it.

A lasting fault (held events, an operator that is down) ends when the run is blocked: nothing makes progress, because the
scenario is at a checkpoint, or waits for something that the fault prevents.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from apiserver.explore.planning.tracker import PointTracker, in_any_group
from apiserver.explore.results import Check, PlannedFault, Point, Step
from apiserver.explore.running.experiment import Trial, TrialRecord
from apiserver.server.fault_injection import ApiFaults, FaultMatch, LoggedRequest
from apiserver.server.fault_injection.activity import ROUTINE_RESOURCES
from apiserver.testing.operator.durations import QUIET_S, SETTLED_S
from apiserver.testing.operator.supervisor import Supervisor
from kvcluster.support.faults.rules import FaultRule

RETRY_AFTER_S = 1
"""The Retry-After header of status 429, as kube-apiserver sends it when it has too many requests in flight."""

AddRule = Callable[[FaultMatch], FaultRule[Any]]
"""Adds the rule of a fault for the request that its argument selects."""


class Injection:
    """The base class of all faults, which does nothing. The runner calls these methods.

    Attributes:
        has_begun: Whether the fault has begun.
        is_lasting: Whether it has begun and waits for `end`.
        began_s: When it has begun, on the clock of the run.
        ended_s: When it has ended.
        spans_until: As in its `Trial`.
        could_span: As in its `TrialRecord`. The runner sets it.
        min_idle_s: How long the operator must have been idle before it ends, on the operator's clock.
        is_at_step: Whether it begins right before a step, and not at a request.
    """

    min_idle_s = QUIET_S
    is_at_step = False

    def __init__(self, faults: ApiFaults, operator: Supervisor) -> None:
        self.has_begun = False
        self.is_lasting = False
        self.began_s = self.ended_s = 0.0
        self.spans_until = 0
        self.could_span = False
        self._faults = faults
        self._operator = operator

    def skips_checkpoint(self, number: int) -> bool:
        """Returns whether the step after a checkpoint starts without waiting for the operator."""
        return False

    def awaits_request(self, checkpoint: int, *, is_last: bool) -> bool:
        """Returns whether a checkpoint is the last chance for the request that the fault is to hit."""
        return False

    def awaits_retry(self) -> bool:
        """Returns whether the fault has failed a request, to which the operator has not reacted yet."""
        return False

    async def poll(self) -> None:
        """Handles any activity since the last call."""

    def disarm(self) -> None:
        """Called when the next fault is armed. If this one has not begun by then, it must not begin unnoticed."""

    async def before_step(self, number: int) -> None:
        """Called before each step of the scenario."""

    async def after_scenario(self) -> bool:
        """Called when the scenario has finished and the operator is idle. Returns whether the fault begins now."""
        return False

    async def end(self) -> None:
        """Ends a lasting fault."""
        self.is_lasting = False
        self.ended_s = self._operator.now_s

    def build_record(self) -> TrialRecord:
        return TrialRecord(self.has_begun, self._find_miss(), self._find_hit(), self.could_span)

    def _mark_begun(self) -> None:
        self.has_begun = True
        self.began_s = self.ended_s = self._operator.now_s

    def _find_miss(self) -> str:
        return ""

    def _find_hit(self) -> LoggedRequest | None:
        return None


class _AtPoint(Injection):
    """A fault that is defined by one request of the operator."""

    def __init__(self, faults: ApiFaults, operator: Supervisor, tracker: PointTracker, point: Point) -> None:
        super().__init__(faults, operator)
        self._point = point
        self._tracker = tracker
        self._hit_number: int | None = None
        tracker.on_point(point, self._on_point)

    def _on_point(self, request: FaultMatch) -> None:
        self._hit_number = self._tracker.hit_number

    def _find_hit(self) -> LoggedRequest | None:
        return next((request for request in self._operator.own_requests if request.number == self._hit_number), None)


class _WithRule(_AtPoint):
    """A fault that a rule of the server injects into that request."""

    def __init__(
        self, faults: ApiFaults, operator: Supervisor, tracker: PointTracker, point: Point, add_rule: AddRule
    ) -> None:
        super().__init__(faults, operator, tracker, point)
        self._add_rule = add_rule
        self._rule: FaultRule[Any] | None = None

    def _on_point(self, request: FaultMatch) -> None:
        super()._on_point(request)
        self._rule = self._add_rule(request)

    def disarm(self) -> None:
        if self._rule is not None and not self.has_begun:  # for example, there has been no event to hold back yet
            self._rule.stop()

    def awaits_request(self, checkpoint: int, *, is_last: bool) -> bool:
        if self.has_begun:
            return False
        return checkpoint == self._point.step if self._point.has_step else is_last

    async def poll(self) -> None:
        if not self.has_begun and self._rule is not None and self._rule.hits:
            self._mark_begun()
            await self._on_hit(self._rule)

    async def _on_hit(self, rule: FaultRule[Any]) -> None:
        pass


class _RequestError(_WithRule):
    def awaits_retry(self) -> bool:
        # An Event that reports the error is no retry, and neither is the renewal of a Lease.
        for request in reversed(self._operator.own_requests):
            if request.resource not in ROUTINE_RESOURCES:
                return self.has_begun and bool(request.faults)
        return False


class _Kill(_WithRule):
    def _find_miss(self) -> str:
        hit = self._find_hit()
        if hit is not None and hit.status >= 300:
            return f"the write failed by itself, with status {hit.status}"
        return ""

    async def _on_hit(self, rule: FaultRule[Any]) -> None:
        await self._operator.kill()
        rule.end()
        await self._operator.start()


class _StaleCache(_WithRule):
    min_idle_s = SETTLED_S

    async def _on_hit(self, rule: FaultRule[Any]) -> None:
        self.is_lasting = True

    async def end(self) -> None:
        await super().end()
        assert self._rule is not None
        self._rule.end()


class _StaleRestart(_AtPoint):
    _version = 0
    _lag: FaultRule[Any] | None = None

    def _on_point(self, request: FaultMatch) -> None:
        super()._on_point(request)
        versions = (int(earlier.written.get("resourceVersion") or 0) for earlier in self._operator.requests)
        self._version = max(versions, default=0)

    def _find_miss(self) -> str:
        if self._lag is not None and not self._lag.hits:
            return "the operator made no read that can be stale"
        return ""

    async def after_scenario(self) -> bool:
        if not self._version:
            return False
        await self._operator.kill()
        self._lag = self._faults.lag(self._version, process=self._operator.processes)
        await self._operator.start()
        self._mark_begun()
        self.is_lasting = True
        return True

    async def end(self) -> None:
        await super().end()
        assert self._lag is not None
        self._lag.end()


class _AtStep(Injection):
    """A fault that begins right before a step. This class itself only marks the beginning of a check."""

    is_at_step = True

    def __init__(self, faults: ApiFaults, operator: Supervisor, step: int) -> None:
        super().__init__(faults, operator)
        self._step = step

    async def before_step(self, number: int) -> None:
        if number == self._step:
            await self._begin()
            self._mark_begun()

    async def _begin(self) -> None:
        pass


class _EarlyStep(_AtStep):
    def skips_checkpoint(self, number: int) -> bool:
        return number == self._step - 1


class _OperatorDown(_AtStep):
    async def _begin(self) -> None:
        await self._operator.stand_by()
        self.is_lasting = True

    async def end(self) -> None:
        await super().end()
        await self._operator.start()


class _WatchExpired(_AtStep):
    async def _begin(self) -> None:
        self._held = self._faults.hold_events(process=self._operator.processes)
        self.is_lasting = True

    async def end(self) -> None:
        await super().end()
        await self._faults.expire_watches(process=self._operator.processes)  # the held events are lost
        self._held.end()


def arm(trial: Trial, faults: ApiFaults, operator: Supervisor, tracker: PointTracker) -> Injection:
    """Prepares the fault of a trial."""
    planned = trial.planned
    injection: Injection
    if isinstance(planned, Check):
        injection = _AtStep(faults, operator, trial.step)
    elif isinstance(planned.at, Step):
        kinds = {"down": _OperatorDown, "expired": _WatchExpired, "early": _EarlyStep}
        injection = kinds[planned.kind](faults, operator, planned.at.number)
    else:
        point = planned.at._replace(occurrence=planned.at.occurrence - trial.earlier_occurrences)
        injection = _arm_at_point(planned, point, faults, operator, tracker)
    injection.spans_until = trial.spans_until
    return injection


def _arm_at_point(
    fault: PlannedFault, point: Point, faults: ApiFaults, operator: Supervisor, tracker: PointTracker
) -> Injection:
    place = (faults, operator, tracker, point)
    match fault.kind:
        case "kill":
            return _Kill(*place, lambda request: faults.fence(**request))
        case "stale-cache":
            hold = partial(faults.hold_events, resource=in_any_group(fault.held), process=operator.processes)
            return _StaleCache(*place, lambda request: hold(after=request))
        case "stale-restart":
            return _StaleRestart(*place)
        case "lost-response":
            return _RequestError(*place, lambda request: faults.lose_response(**request))
        case status:
            retry_after = RETRY_AFTER_S if status == "429" else None
            return _RequestError(*place, lambda request: faults.fail(int(status), retry_after=retry_after, **request))
