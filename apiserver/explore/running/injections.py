"""Injects the planned fault of one run, and ends it.

A lasting fault (held events, an operator that is down) ends when the run is blocked: nothing makes progress, because the
scenario is at a checkpoint, or waits for something that the fault prevents.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from apiserver.explore.planning.tracker import PointTracker, in_any_group
from apiserver.explore.results import PlannedFault, Point, Step
from apiserver.server.fault_injection import ApiFaults, FaultMatch
from apiserver.testing.operator.durations import QUIET_S, SETTLED_S
from apiserver.testing.operator.supervisor import Supervisor
from kvcluster.support.faults.rules import FaultRule

RETRY_AFTER_S = 1
"""The Retry-After header of status 429, as kube-apiserver sends it when it has too many requests in flight."""

AddRule = Callable[[FaultMatch], FaultRule[Any]]
"""Adds the rule of a fault for the request that its argument selects."""


class Injection:
    """The base class of all faults; a no-op in a run without one. The run calls these methods.

    Attributes:
        has_begun: Whether the fault has begun.
        is_lasting: Whether it has begun and waits for `end`.
        min_idle_s: How long the operator must have been idle before it ends, on the operator's clock.
    """

    min_idle_s = QUIET_S

    def __init__(self, faults: ApiFaults, operator: Supervisor) -> None:
        self.has_begun = False
        self.is_lasting = False
        self._faults = faults
        self._operator = operator

    def find_miss(self) -> str | None:
        """Returns None if the fault has happened. Otherwise returns the reason, or "" if the run did not get there."""
        return None if self.has_begun else ""

    def skips_checkpoint(self, next_step: int) -> bool:
        """Returns whether a step starts without waiting for the operator."""
        return False

    async def poll(self) -> None:
        """Handles any activity since the last call."""

    async def before_step(self, number: int) -> None:
        """Called before each step of the scenario."""

    async def after_scenario(self) -> None:
        """Called when the scenario has finished and the operator is idle."""

    async def end(self) -> None:
        """Ends a lasting fault."""
        self.is_lasting = False


class _AtRequest(Injection):
    """A fault that a rule of the server injects into one request."""

    def __init__(
        self, faults: ApiFaults, operator: Supervisor, tracker: PointTracker, point: Point, add_rule: AddRule
    ) -> None:
        super().__init__(faults, operator)
        self._tracker = tracker
        self._add_rule = add_rule
        self._rule: FaultRule[Any] | None = None
        tracker.on_point(point, self._arm)

    def _arm(self, request: FaultMatch) -> None:
        self._rule = self._add_rule(request)

    async def poll(self) -> None:
        if not self.has_begun and self._rule is not None and self._rule.hits:
            self.has_begun = True
            await self._on_hit(self._rule)

    async def _on_hit(self, rule: FaultRule[Any]) -> None:
        pass


class _Kill(_AtRequest):
    def find_miss(self) -> str | None:
        hit = self._tracker.find_hit(self._operator.own_requests)
        if hit is not None and hit.status >= 300:
            return f"the write failed by itself, with status {hit.status}"
        return super().find_miss()

    async def _on_hit(self, rule: FaultRule[Any]) -> None:
        await self._operator.kill()
        rule.end()
        await self._operator.start()


class _StaleCache(_AtRequest):
    min_idle_s = SETTLED_S

    async def _on_hit(self, rule: FaultRule[Any]) -> None:
        self.is_lasting = True

    async def end(self) -> None:
        await super().end()
        assert self._rule is not None
        self._rule.end()


class _AtStep(Injection):
    """A fault that begins right before a step."""

    def __init__(self, faults: ApiFaults, operator: Supervisor, step: Step) -> None:
        super().__init__(faults, operator)
        self._step = step

    async def before_step(self, number: int) -> None:
        if number == self._step.number:
            await self._begin()
            self.has_begun = True

    async def _begin(self) -> None:
        pass


class _EarlyStep(_AtStep):
    def skips_checkpoint(self, next_step: int) -> bool:
        return next_step == self._step.number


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


class _StaleRestart(Injection):
    def __init__(self, faults: ApiFaults, operator: Supervisor, tracker: PointTracker, point: Point) -> None:
        super().__init__(faults, operator)
        self._version = 0
        self._lag: FaultRule[Any] | None = None
        tracker.on_point(point, self._note_version)

    def _note_version(self, _: FaultMatch) -> None:
        versions = (int(request.written.get("resourceVersion") or 0) for request in self._operator.requests)
        self._version = max(versions, default=0)

    def find_miss(self) -> str | None:
        if self._lag is not None and not self._lag.hits:
            return "the operator made no read that can be stale"
        return super().find_miss()

    async def after_scenario(self) -> None:
        if self._version and not self.has_begun:
            await self._operator.kill()
            self._lag = self._faults.lag(self._version, process=self._operator.processes)
            await self._operator.start()
            self.has_begun = self.is_lasting = True

    async def end(self) -> None:
        await super().end()
        assert self._lag is not None
        self._lag.end()


def inject(fault: PlannedFault | None, faults: ApiFaults, operator: Supervisor, tracker: PointTracker) -> Injection:
    """Prepares a fault. Call it before the operator starts, whose first writes are points too."""
    if fault is None:
        return Injection(faults, operator)
    if isinstance(fault.at, Step):
        kinds = {"down": _OperatorDown, "expired": _WatchExpired, "early": _EarlyStep}
        return kinds[fault.kind](faults, operator, fault.at)
    place = (faults, operator, tracker, fault.at)
    match fault.kind:
        case "kill":
            return _Kill(*place, lambda request: faults.fence(**request))
        case "stale-cache":
            hold = partial(faults.hold_events, resource=in_any_group(fault.held), process=operator.processes)
            return _StaleCache(*place, lambda request: hold(after=request))
        case "stale-restart":
            return _StaleRestart(*place)
        case "lost-response":
            return _AtRequest(*place, lambda request: faults.lose_response(**request))
        case status:
            retry_after = RETRY_AFTER_S if status == "429" else None
            return _AtRequest(*place, lambda request: faults.fail(int(status), retry_after=retry_after, **request))
