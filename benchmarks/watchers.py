"""Sweeps the number of watchers on kvcluster and on etcd, and draws docs/watchers.png: `make bench NAME=watchers`.

The rate of puts is low and constant, and every watcher receives every put. So the sweep measures the delivery of events.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from benchmarks.pairs import measure_on
from benchmarks.servers import Server, etcd_server, kvcluster_server
from kvcluster.bench import Curve, Plan, Sweep, run_sweep
from kvcluster.bench.report import SweepReport, build_sweep_text, draw_knee_png, format_step, format_step_header

PICTURE = Path(__file__).resolve().parents[1] / "docs/watchers.png"
PLAN = Plan(workload="watch", conns=4, watch_per_stream=10, rate=100, duration_s=5, warm_up_s=0.5)
SWEEP = Sweep(slo=["p99_ms < 100"], vary="watchers", start=250)
EMPTY_REPORT = SweepReport(workload=PLAN.workload, vary=SWEEP.vary, slo=SWEEP.slo)


async def find_knee(server: Server) -> tuple[str, Curve]:
    """Runs the sweep, and prints its steps. Returns the server's name and its curve."""
    print(server.name, format_step_header(EMPTY_REPORT), sep="\n")
    plan = replace(PLAN, endpoints=list(server.endpoints), server_pids=list(server.pids))
    curve = await run_sweep(plan, SWEEP, lambda step: print(format_step(step), flush=True))
    if curve.interrupted or curve.knee is None:
        raise RuntimeError(f"{server.name} has no knee: {curve.interrupted or 'no step was sustained'}")
    return curve.steps[0].result.server_version, curve


def main() -> None:
    report = replace(EMPTY_REPORT, curves=[measure_on(opener, find_knee) for opener in (kvcluster_server, etcd_server)])
    print(build_sweep_text(report), end="")
    draw_knee_png(report, PICTURE)


if __name__ == "__main__":
    main()
