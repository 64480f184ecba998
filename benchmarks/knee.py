"""Finds the highest rate of puts under four watchers, for the row `knee` of `make bench NAME=store`."""

from __future__ import annotations

from dataclasses import replace

from benchmarks import workloads
from benchmarks.servers import Server
from kvcluster.bench import Curve, Sweep, run_sweep

PLAN = replace(workloads.WATCH, streams=4, watch_per_stream=1, workers=1, duration_s=10, warm_up_s=0.5)
"""With ten or more watchers, the load tester is saturated below etcd's knee on two cores."""
SLO = "p99_ms < 100"
FIRST_RATES = {"kvcluster": 11_000, "etcd": 4500}
"""A little over half of each knee on two cores, so that a sweep needs few steps and no heavy overload."""
TITLE = f"knee of {PLAN.streams * PLAN.watch_per_stream:,} watchers at p99 < 100 ms"


async def find_knee(server: Server) -> Curve:
    """Runs the sweep, and prints its steps."""
    plan = replace(PLAN, endpoints=list(server.endpoints), server_pids=list(server.pids))
    curve = await run_sweep(plan, Sweep(slo=[SLO], start=FIRST_RATES[server.name.split()[0]]))
    print(f"    {server.name}: {', '.join(f'{step.load} {step.verdict}' for step in curve.steps)}", flush=True)
    if curve.interrupted or curve.knee is None:
        raise RuntimeError(f"{server.name} has no knee: {curve.interrupted or 'no step was sustained'}")
    return curve
