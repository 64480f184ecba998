"""Runs the steps of a sweep against one server or cluster, and returns its curve."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass, replace
from typing import Any

from kvcluster.bench.channels.connections import LoadError
from kvcluster.bench.claims import BenchStatement, merge_claims
from kvcluster.bench.doubts import collect_doubts
from kvcluster.bench.engine.clients import explain_excess_writes
from kvcluster.bench.measurements import STOPPED_BY_USER
from kvcluster.bench.plan import Plan, PlanError
from kvcluster.bench.result import Result
from kvcluster.bench.sweep.search import History, find_bracket
from kvcluster.bench.sweep.settings import Sweep, build_search, build_step_plan, parse_slo
from kvcluster.bench.sweep.steps import Step, evaluate_step, find_failing_group, find_lost_work
from kvcluster.bench.workers import run_plan
from kvcluster.harness.claims import Claim, Outcome, derive_outcome
from kvcluster.support.predicates import check_callback
from kvcluster.support.wording import pluralize


@dataclass(frozen=True, kw_only=True)
class Curve:
    """The result of a sweep, as `run_sweep` returns it.

    Attributes:
        sweep: The settings.
        steps: The steps, in the order in which they ran.
        interrupted: Why the sweep stopped before the search was finished, or None.
        has_reached_write_limit: Whether it stopped because the next step has more writes than the load tester can check.
    """

    sweep: Sweep
    steps: list[Step]
    interrupted: str | None = None
    has_reached_write_limit: bool = False

    @property
    def knee(self) -> float | None:
        """The highest sustained load, or None if no step was sustained."""
        return find_bracket(_history(self.steps)).sustained

    @property
    def limit(self) -> Step | None:
        """The step with the lowest load that was not sustained, or None if all were."""
        load = find_bracket(_history(self.steps)).not_sustained
        return next((step for step in reversed(self.steps) if step.load == load), None)

    @property
    def failing_group(self) -> str | None:
        """The group of watchers that is worst off in the step `limit`, or None if no group has made that step fail."""
        limit = self.limit
        if limit is None or limit.verdict != "failed":
            return None
        return find_failing_group(limit.result, [parse_slo(expression) for expression in self.sweep.slo])

    @property
    def is_lower_bound(self) -> bool:
        """Whether the server may sustain much more than `knee`, because the search did not end at a failed step."""
        return self.interrupted is not None or self.limit is None or self.limit.verdict != "failed"

    @property
    def first_violating_step(self) -> Step | None:
        """The first step in which the events broke a guarantee of watches, or None. No load excuses a lost event."""
        for step in self.steps:
            if step.result.watch is not None and step.result.watch.violations:
                return step
        return None

    @property
    def doubts(self) -> list[str]:
        """The doubts about the steps that count: a retry replaces its step, and those above `limit` decide nothing."""
        highest = self.limit.load if self.limit else math.inf
        results = {step.load: step.result for step in self.steps if step.load <= highest}
        return collect_doubts(results.values())

    @property
    def claims(self) -> list[Claim]:
        """What a pass asserts. A step that fails is no violation, because the sweep looks for such a step."""
        limit = self.limit
        has_inconclusive_limit = limit is not None and limit.verdict == "inconclusive"

        sustained = [step for step in self.steps if step.verdict == "sustained"]
        proven = [step for step in sustained if step.result.outcome is Outcome.PASSED]
        sustains = BenchStatement.SUSTAINS.claim(right=len(proven), undecided=len(sustained) - len(proven))
        if self.knee is None and limit is not None and not has_inconclusive_limit:
            sustains = sustains._replace(wrong=1, detail="no step was sustained")
        elif len(proven) < len(sustained):
            sustains = sustains._replace(gap="the result of a sustained step did not pass")
        # A step with a reconnection fails or is repeated, and neither may hide that the store may have lost writes.
        if gaps := [step.result.durability_gap for step in self.steps if step.result.durability_gap]:
            sustains = sustains.with_doubt(gaps[0])

        ends = BenchStatement.SEARCH_ENDS.claim(right=1 if self.steps else 0)
        if self.interrupted is None:
            if has_inconclusive_limit:
                ends = ends.with_doubt("the search ended at an inconclusive step")
        elif (
            self.interrupted == STOPPED_BY_USER
            or self.has_reached_write_limit
            or len(self.steps) in (0, self.sweep.max_steps)
        ):
            ends = ends.with_doubt(self.interrupted)
        else:  # a later step could not start: the server has died
            ends = ends._replace(right=0, wrong=1, detail=self.interrupted)

        claims = [sustains, ends]
        watches = [step.result.watch for step in self.steps if step.result.watch is not None]
        if any(watch.watchers or watch.violations for watch in watches):
            wrong = sum(1 for watch in watches if watch.violations)
            # A step that overloads the server may end before its events are checked.
            checked = [watch for watch in watches if (watch.delivered or watch.lists) and not watch.unchecked]
            right = sum(1 for watch in checked if not watch.violations)
            claims.append(BenchStatement.KEEPS_GUARANTEES.claim(right=right, wrong=wrong))
        claims += merge_claims(claim for step in self.steps for claim in find_lost_work(step.result))
        return claims

    @property
    def outcome(self) -> Outcome:
        """Whether the sweep has passed, has failed, could not run its first step, or is inconclusive."""
        could_not_start = not self.steps and self.interrupted not in (None, STOPPED_BY_USER)
        return derive_outcome(self.claims, has_error=could_not_start)

    def to_json(self) -> dict[str, Any]:
        """Returns the curve as plain JSON values."""
        limit = self.limit
        return {
            "outcome": self.outcome.value,
            "claims": [claim.to_json() for claim in self.claims],
            "knee": self.knee,
            "is_lower_bound": self.is_lower_bound,
            "limit": limit and {"load": limit.load, "verdict": limit.verdict, "reasons": limit.reasons},
            "failing_group": self.failing_group,
            "doubts": self.doubts,
            "interrupted": self.interrupted,
            "has_reached_write_limit": self.has_reached_write_limit,
            "sweep": asdict(self.sweep),
            "steps": [step.to_json() for step in self.steps],
        }


async def run_sweep(
    plan: Plan,
    sweep: Sweep,
    on_step: Callable[[Step], object] | None = None,
    *,
    run: Callable[[Plan], Awaitable[Result]] = run_plan,
) -> Curve:
    """Finds the highest load that a server sustains: doubles the load until a step is not sustained, then bisects.

    If it is cancelled, it raises CancelledError. Use `on_step` to keep the finished steps.

    Args:
        plan: The load test of each step. Its `duration_s` is the length of a step (default: 3 s). Each step is an open
            loop; if the sweep does not vary the rate, it has the plan's rate (default: 100 per second).
        sweep: The SLO, and the load to vary.
        on_step: Called after each step.
        run: Runs the plan of one step.

    Returns:
        The steps and the knee. Problems after the first step are reported in its `interrupted`.

    Raises:
        PlanError: The sweep does not fit the workload, or its first step has more writes than a worker can check.
        LoadError: The first step cannot start.
        TypeError: A callback has other parameters, or `on_step` is defined with `async def`.
    """
    check_callback("on_step", on_step, ["step"], is_optional=True)
    check_callback("run", run, ["plan"], is_awaited=True)
    search = build_search(plan, sweep)
    slo = [parse_slo(expression) for expression in sweep.slo]
    steps: list[Step] = []
    while (load := search.next_load(_history(steps))) is not None:
        if len(steps) == sweep.max_steps:
            limit = pluralize(sweep.max_steps, "step")
            return Curve(sweep=sweep, steps=steps, interrupted=f"reached the limit of {limit}")
        step_plan = build_step_plan(plan, sweep, load)
        if excess := explain_excess_writes(step_plan):
            if not steps:
                raise PlanError(excess)
            return Curve(
                sweep=sweep, steps=steps, interrupted=f"in the next step, {excess}", has_reached_write_limit=True
            )
        if steps:  # the notice would appear between the rows of the table
            step_plan = replace(step_plan, is_announced=True)
        try:
            result = await run(step_plan)
        except LoadError as error:
            if not steps:
                raise
            return Curve(sweep=sweep, steps=steps, interrupted=str(error))
        steps.append(evaluate_step(load, result, slo, judges_groups=sweep.vary == "load"))
        if on_step is not None:
            on_step(steps[-1])
    return Curve(sweep=sweep, steps=steps)


def _history(steps: list[Step]) -> History:
    return [(step.load, step.verdict) for step in steps]
