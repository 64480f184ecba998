"""Decides what helps a saturated generator: how many workers to use, or why more workers cannot help. It is pure."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum
from typing import Protocol

from kvcluster.bench.doubts import (
    BUSY_HOST,
    MIN_IDLE_CORES,
    SATURATED_GENERATOR,
    STALLED_GENERATOR,
    THROTTLED,
    Evidence,
    find_doubts,
    has_waited,
)
from kvcluster.bench.engine.roles import assign_roles
from kvcluster.bench.plan import WATCH_WORKLOADS, Plan

TARGET_CPU_SHARE = 0.75
"""The share of a core that each advised worker should use. It leaves a margin below SATURATED for uneven shares."""


class Run(Evidence, Protocol):
    """The fields of a Result from which the advice follows."""

    @property
    def plan(self) -> Plan: ...
    @property
    def duration_s(self) -> float: ...


class Obstacle(Enum):
    """Why more workers cannot help."""

    CPU_QUOTA = "CPU quota"
    OTHER_PROCESSES = "other processes"
    NO_FREE_CORE = "no free core"
    INDIVISIBLE_LOAD = "indivisible load"


@dataclass(frozen=True)
class MoreWorkers:
    """The value of `--workers` for the next run. `has_free_cores` is False if the idle cores were not measured."""

    workers: int
    has_free_cores: bool


def choose_remedy(run: Run) -> MoreWorkers | Obstacle | None:
    """Returns what helps the saturated generator of a run, or None if the generator was not saturated."""
    doubts = find_doubts(run)
    if SATURATED_GENERATOR not in doubts:
        return None
    if THROTTLED in doubts:
        return Obstacle.CPU_QUOTA
    if BUSY_HOST in doubts:
        return Obstacle.OTHER_PROCESSES
    if has_waited(run):  # a worker that waits for a CPU shows that none is free
        return Obstacle.NO_FREE_CORE

    # A saturated worker does not show how much more CPU time it would use, so the number doubles. Only an open loop
    # can show more: if it took three times as long as planned, it needs three times the CPU time per second.
    plan = run.plan
    workers = 2 * plan.workers
    if plan.sending_s:
        needed_cores = plan.workers * run.generator.cpu_share * run.duration_s / plan.sending_s
        workers = max(workers, math.ceil(needed_cores / TARGET_CPU_SHARE))

    workers = min(workers, _count_parts_of_load(run) or workers)
    if workers <= plan.workers:
        return Obstacle.INDIVISIBLE_LOAD

    # Each further worker needs a core that was mostly idle, and on which the generator may run.
    idle_cores = run.host.idle_cores if run.host else None
    if idle_cores is not None:
        workers = min(workers, plan.workers + math.floor(idle_cores + 1 - MIN_IDLE_CORES))
    if run.host is not None:
        workers = min(workers, run.generator.usable_cpus or run.host.cpus or workers)
    if workers <= plan.workers:
        return Obstacle.NO_FREE_CORE
    return MoreWorkers(workers, has_free_cores=idle_cores is not None)


def _count_parts_of_load(run: Run) -> int | None:
    """Returns the most processes that can share the work of the saturated worker, or None if there is no limit."""
    plan = run.plan
    if plan.workload not in WATCH_WORKLOADS:
        limits = [plan.total] if plan.total else []
        # Each worker has at least one lease or one caller. So workers beyond their number would change the test.
        if plan.workload == "lease":
            limits.append(plan.leases)
        elif not plan.rate:
            limits.append(plan.clients)
        return min(limits, default=None)

    roles = assign_roles(plan, plan.build_model())
    if run.generator.saturated:
        suspects = [role for index, role in enumerate(roles) if index == run.generator.busiest_worker]
    else:  # only a catch-up was saturated, and the result does not say in which group of watchers
        suspects = [role for role in roles if role.group is not None]
    return max((role.max_workers for role in suspects if role.max_workers), default=None)


def find_advised_workers(run: Run) -> int | None:
    """Returns the value of `--workers` for the next run, or None if more workers are not needed or cannot help."""
    remedy = choose_remedy(run)
    return remedy.workers if isinstance(remedy, MoreWorkers) else None


def describe_remedies(runs: Iterable[Run]) -> list[str]:
    """Returns the advice for the runs with a saturated generator. Of several numbers of workers, it names the highest."""
    remedies = [remedy for run in runs if (remedy := choose_remedy(run)) is not None]
    more_workers = [remedy for remedy in remedies if isinstance(remedy, MoreWorkers)]
    if more_workers:
        highest = max(more_workers, key=lambda remedy: remedy.workers)
        condition = "" if highest.has_free_cores else ", if each worker can have a free core"
        return [f"Use --workers {highest.workers}{condition}."]
    sentences = {
        Obstacle.CPU_QUOTA: "Use a higher CPU quota.",
        Obstacle.OTHER_PROCESSES: "Use an idle host.",
        Obstacle.NO_FREE_CORE: "Use more cores: more workers cannot help, because no core is free for them.",
        Obstacle.INDIVISIBLE_LOAD: (
            "More workers cannot help, because this load cannot be divided further. "
            "Spread it over more streams, connections or clients."
        ),
    }
    return [sentence for obstacle, sentence in sentences.items() if obstacle in remedies]


def explain_doubts(run: Run) -> list[str]:
    """Returns a warning with a remedy for each doubt."""
    other_cores = run.host.other_cores if run.host else None
    cause = f"other processes used {other_cores:.1f} cores" if other_cores else "the generator often waited for a CPU"
    remedy = " ".join(describe_remedies([run]))
    warnings = {
        THROTTLED: "A CPU quota throttled the run: the result may measure the quota. Raise the container's CPU limit.",
        BUSY_HOST: f"The host is busy: {cause}. Use an idle host.",
        SATURATED_GENERATOR: f"The generator is saturated: the server may be faster than this. {remedy}",
        STALLED_GENERATOR: "The generator stalled: the highest latencies may be its own. Repeat the run.",
    }
    return [warnings.get(doubt, f"Doubtful: {doubt}.") for doubt in find_doubts(run)]
