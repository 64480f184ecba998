"""The settings of a sweep, and the plan of each of its steps."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal

from kvcluster.bench.metrics import METRICS, FailCondition, FailConditionError, parse_condition
from kvcluster.bench.model import MAX_COUNT
from kvcluster.bench.plan import WATCH_WORKLOADS, Plan, PlanError
from kvcluster.bench.sweep.search import Search, round_down
from kvcluster.support.configuration.argument_types import check_choices

Varied = Literal["rate", "watchers", "val-size", "load"]

DEFAULT_RATE = 100
"""Operations per second if the plan has no rate. Every step is an open loop.

It is low, so that the first step passes on a slow server too.
"""
DEFAULT_STEP_S = 3.0
"""At the default rate, a step has 300 requests, and so a p99. The most steps of a default sweep measure for a minute."""
DEFAULT_MAXIMUM = {"rate": 1_000_000, "watchers": 100_000, "val-size": 256 * 1024, "load": 64}
"""Larger values would fill etcd's default quota of 2 GiB within one sweep. 64 times a load has 4,096 times its events."""
FACTOR_GRANULARITY = 0.01


@dataclass(frozen=True, kw_only=True)
class Sweep:
    """The settings of a sweep, for `run_sweep`.

    Attributes:
        slo: The conditions that a step must meet, such as "p99_ms < 100". Each is an upper limit of a metric.
        vary: The load that is raised: "rate" (operations per second; for watches, writes per second), "watchers",
            "val-size" (bytes), or "load": a factor for all rates and all groups of watchers in the plan's model.
        start: The first load. 0: the value in the plan, a rate of 100, or the factor 1.
        maximum: The highest load to try. 0: a rate of 1,000,000, 100,000 watchers, 256 KiB, or the factor 64.
        precision: The search stops when the knee is known to within this fraction.
        max_steps: The search stops after this number of steps.

    Raises:
        PlanError: A setting is invalid.
    """

    slo: Sequence[str] = ("p99_ms < 100",)
    vary: Varied = "rate"
    start: float = 0
    maximum: float = 0
    precision: float = 0.1
    max_steps: int = 20

    def __post_init__(self) -> None:
        check_choices(self, PlanError)
        if isinstance(self.slo, str) or not self.slo:
            raise PlanError("slo must be a list of at least one condition, such as ['p99_ms < 100']")
        for expression in self.slo:
            parse_slo(expression)
        for name in ("start", "maximum"):
            if getattr(self, name) < 0:
                raise PlanError(f"{name} must not be negative: {getattr(self, name):g}")
            if not math.isfinite(getattr(self, name)):
                raise PlanError(f"{name} must be a finite number, not {getattr(self, name)}")
            if getattr(self, name) % 1 and self.vary != "load":
                raise PlanError(f"{name} must be a whole number, not {getattr(self, name)}; only a load is a factor")
        if not 0 < self.precision <= 1:
            raise PlanError(f"precision must be above 0 and at most 1, not {self.precision}")
        if self.max_steps < 1:
            raise PlanError(f"max_steps must be at least 1, not {self.max_steps}")


def parse_slo(expression: str) -> FailCondition:
    """Parses an upper limit such as "p99_ms < 100". Raises PlanError."""
    try:
        condition = parse_condition(expression)
    except FailConditionError as error:
        raise PlanError(str(error).replace("--fail-if", "--slo").replace("p99_ms > 20", "p99_ms < 100")) from None
    is_upper_limit = condition.comparison in ("<", "<=") or (condition.comparison, condition.number) == ("==", 0)
    if METRICS[condition.metric].better != "less" or not is_upper_limit:
        raise PlanError(f"--slo {expression!r}: expected an upper limit of a latency or a cost, as in 'p99_ms < 100'")
    return condition


def build_search(plan: Plan, sweep: Sweep) -> Search:
    """Returns the limits of the search. Raises PlanError if the sweep does not fit the plan."""
    granularity: float = 1
    default_maximum = DEFAULT_MAXIMUM[sweep.vary]
    if sweep.vary == "rate":
        planned = round(offered_rate(plan))
    elif sweep.vary == "load":
        planned, granularity = 1, FACTOR_GRANULARITY
        default_maximum = min(default_maximum, _find_highest_factor(plan))
    elif sweep.vary == "val-size" and plan.model is not None and not plan.model.uses_plan_val_size:
        raise PlanError("each part has a val_size of its own; remove it from the parts whose size is to vary")
    elif sweep.vary == "val-size" and plan.workload != "lease" and not plan.range_key:
        planned = plan.val_size
    elif sweep.vary == "watchers" and plan.workload in WATCH_WORKLOADS and plan.build_model().watchers:
        planned = count_watchers(plan)
        if plan.model is None:  # the last stream of a model's group may have fewer watchers
            granularity = _watchers_per_stream(plan)
    else:
        raise PlanError(f"the workload {plan.workload} has no {sweep.vary} to vary")
    maximum = sweep.maximum or max(default_maximum, sweep.start, planned)
    start = max(sweep.start or min(planned, maximum), granularity)
    if start > maximum:
        raise PlanError(f"maximum must be at least the first load ({start:.12g}), not {maximum:.12g}")
    search = Search(round_down(start, granularity), round_down(maximum, granularity), sweep.precision, granularity)
    build_step_plan(plan, sweep, search.maximum)  # Plan rejects a load that is too high
    return search


def _find_highest_factor(plan: Plan) -> int:
    """Returns the highest whole factor that keeps the model within its limits. Raises PlanError if it cannot be scaled."""
    if plan.model is None:
        raise PlanError("--vary load multiplies the load that a file describes; name that file with --file")
    model = plan.build_model()
    if not model.rate:
        entries = "writers" if model.writers else "writers or readers"
        raise PlanError(f"--vary load needs {entries} that each have a rate, because it multiplies the rates")
    counts = [
        sum(group.count for group in model.watchers),
        sum(group.conns for group in model.watchers),
        sum(readers.clients for readers in model.readers),
    ]
    return MAX_COUNT // max(*counts, 1)


def build_step_plan(plan: Plan, sweep: Sweep, load: float) -> Plan:
    """Returns the plan of the step with this load: an open loop of a fixed duration."""
    plan = replace(plan, total=0, duration_s=plan.duration_s or DEFAULT_STEP_S)
    if sweep.vary == "load":
        model = plan.build_model().scale(load)
        return replace(plan, model=model, rate=model.rate)
    plan = replace(plan, rate=float(load) if sweep.vary == "rate" else offered_rate(plan))
    load = round(load)
    if sweep.vary == "val-size":
        return replace(plan, val_size=load)
    if sweep.vary == "watchers" and plan.model is not None:
        first, *others = plan.model.watchers
        return replace(plan, model=replace(plan.model, watchers=(replace(first, count=load), *others)))
    if sweep.vary == "watchers" and plan.workload == "kube-watch":
        return replace(plan, informers=load)
    if sweep.vary == "watchers":
        return replace(plan, streams=load // _watchers_per_stream(plan))
    return plan


def offered_rate(plan: Plan) -> float:
    """Returns the operations per second that a step of this plan sends; for watches, the writes per second."""
    return plan.rate or DEFAULT_RATE


def count_watchers(plan: Plan) -> int:
    """Returns the number of watchers that a sweep varies: all of them, or the first group of a model."""
    if plan.model is not None:
        return plan.model.watchers[0].count
    return plan.informers if plan.workload == "kube-watch" else plan.streams * _watchers_per_stream(plan)


def _watchers_per_stream(plan: Plan) -> int:
    return plan.build_model().watchers[0].per_stream
