"""Injects the planned fault of one run, and ends it.

A persistent fault (held events, an operator that is down) ends when the run is blocked: nothing makes progress, because
the scenario has finished or waits for something that the fault prevents.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from apiserver.explore.results import PlannedFault, Point, Step
from apiserver.explore.supervisor import Supervisor
from apiserver.explore.tracker import PointTracker, in_any_group
from apiserver.server.fault_injection import ApiFaults, FaultMatch
from kvcluster.faults.rules import FaultRule

RETRY_AFTER_S = 1


class Injection:
    """The base class of all faults; a no-op in a reference run. The run calls these methods.

    Attributes:
        is_reached: Whether the fault has happened.
        is_in_effect: Whether it is in effect and waits for `end`.
    """

    def __init__(self, faults: ApiFaults, operator: Supervisor) -> None:
        self.is_reached = False
        self.is_in_effect = False
        self._faults = faults
        self._operator = operator

    async def poll(self) -> None:
        """Handles any activity since the last call."""

    async def before_step(self, number: int) -> None:
        """Called before each step of the scenario."""

    async def after_scenario(self) -> None:
        """Called once, when the scenario has finished and the operator is idle."""

    async def end(self) -> None:
        """Ends a fault that is still in effect."""
        self.is_in_effect = False


class _AtRequest(Injection):
    """A fault that is injected into one request by a server-side rule."""

    _rule: FaultRule[Any] | None = None

    def arm(self, tracker: PointTracker, point: Point, add_rule: Callable[[FaultMatch], FaultRule[Any]]) -> Injection:
        def on_point(match: FaultMatch) -> None:
            self._rule = add_rule(match)

        tracker.on_point(point, on_point)
        return self

    async def poll(self) -> None:
        if not self.is_reached and self._rule and self._rule.hits:
            self.is_reached = True
            await self._on_hit()

    async def _on_hit(self) -> None:
        pass


class _Kill(_AtRequest):
    async def _on_hit(self) -> None:
        await self._operator.kill()
        assert self._rule is not None
        self._rule.end()
        self._operator.start()


class _StaleCache(_AtRequest):
    async def _on_hit(self) -> None:
        self.is_in_effect = True

    async def end(self) -> None:
        await super().end()
        assert self._rule is not None
        self._rule.end()


class _AtStep(Injection):
    """A fault that begins right before a step, and lasts through the steps that follow it without waiting."""

    def __init__(self, faults: ApiFaults, operator: Supervisor, step: Step) -> None:
        super().__init__(faults, operator)
        self._step = step

    async def before_step(self, number: int) -> None:
        if number == self._step.number:
            await self._begin()
            self.is_reached = self.is_in_effect = True

    async def _begin(self) -> None:
        raise NotImplementedError


class _OperatorDown(_AtStep):
    async def _begin(self) -> None:
        await self._operator.kill()

    async def end(self) -> None:
        await super().end()
        self._operator.start()


class _Early(Injection):
    async def before_step(self, number: int) -> None:
        self.is_reached = True


class _WatchExpired(_AtStep):
    async def _begin(self) -> None:
        self._held = self._faults.hold_events(user=self._operator.users)

    async def end(self) -> None:
        await super().end()
        await self._faults.expire_watches(user=self._operator.users)  # the held events are lost
        self._held.end()


class _StaleRestart(Injection):
    def __init__(self, faults: ApiFaults, operator: Supervisor, tracker: PointTracker, point: Point) -> None:
        super().__init__(faults, operator)
        self._version = 0
        tracker.on_point(point, self._note_version)
        self._lag: FaultRule[Any] | None = None

    async def after_scenario(self) -> None:
        if version := self._version:
            await self._operator.kill()
            self._lag = self._faults.lag(version, user=self._operator.users)
            self._operator.start()
            self.is_in_effect = True

    def _note_version(self, _: FaultMatch) -> None:
        versions = (int(request.written.get("resourceVersion") or 0) for request in self._operator.requests)
        self._version = max(versions, default=0)

    async def end(self) -> None:
        await super().end()
        assert self._lag is not None
        self.is_reached = self._lag.hits > 0
        self._lag.end()


def inject(fault: PlannedFault | None, faults: ApiFaults, operator: Supervisor, tracker: PointTracker) -> Injection:
    """Prepares a fault. Call it before the operator starts, whose first writes are points too."""
    if fault is None:
        tracker.record()
        return Injection(faults, operator)
    if fault.kind == "early":
        return _Early(faults, operator)
    if isinstance(fault.at, Step):
        return (_OperatorDown if fault.kind == "down" else _WatchExpired)(faults, operator, fault.at)
    match fault.kind:
        case "kill":
            return _Kill(faults, operator).arm(tracker, fault.at, lambda match: faults.fence(**match))
        case "stale-cache":
            hold = partial(faults.hold_events, resource=in_any_group(fault.held), user=operator.users)
            return _StaleCache(faults, operator).arm(tracker, fault.at, lambda match: hold(after=match))
        case "stale-restart":
            return _StaleRestart(faults, operator, tracker, fault.at)
        case "lost-response":
            return _AtRequest(faults, operator).arm(tracker, fault.at, lambda match: faults.lose_response(**match))
        case status:
            fail = partial(faults.fail, int(status), retry_after=RETRY_AFTER_S if status == "429" else None)
            return _AtRequest(faults, operator).arm(tracker, fault.at, lambda match: fail(**match))
