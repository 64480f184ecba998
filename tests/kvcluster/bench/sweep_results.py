"""Results of the steps of a sweep, for tests that send no load."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from kvcluster.bench import GeneratorUsage, GroupResult, Latency, Plan, Result, WatchResult, build_result

EMPTY = build_result(Plan(workload="watch"), [])


def make_result(plan: Plan, *, p99_ms: float = 5.0, achieved: float = 1.0, **changes: Any) -> Result:
    """The result of a step. `changes` replaces fields of the result, of its `watch` or of its `generator`."""
    rate = plan.rate * achieved
    operations = round(rate * plan.duration_s)
    watch = {"watchers": 100, "puts": operations, "puts_per_s": rate, "lost": 0, "duplicates": 0, "out_of_order": 0}
    groups = [GroupResult(name="watchers", watchers=1, delivered=operations, expected=operations)]
    watch |= {"delivered": operations, "expected": operations, "lists": 1, "groups": groups}
    generator = EMPTY.generator.to_json()
    for block in (watch, generator):
        block.update({name: changes.pop(name) for name in list(changes) if name in block})
    fields = {
        "operations": operations,
        "throughput": rate,
        "duration_s": plan.duration_s,
        "latency_ms": Latency(p50=p99_ms / 2, p99=p99_ms, max=p99_ms),
        "watch": WatchResult(**watch) if plan.workload != "put" else None,
    }
    return replace(EMPTY, plan=plan, generator=GeneratorUsage(**generator), **(fields | changes))
