"""Measures the server's CPU time for a watch event, on kvcluster and on etcd: `make bench NAME=watchers`.

    python -m benchmarks.watchers [--pairs N] [--no-write] [--sweep]

Every watcher receives every put. The rate of puts is low and constant, so that a put is rarely delivered together with another.
The results go to results/watchers.json, and to README.md. `--sweep` instead draws docs/watchers.png, an example of a sweep.
"""

from __future__ import annotations

import argparse
import statistics
import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from benchmarks.pairs import describe_run, measure_on, measure_plan, write
from benchmarks.phases import Figures, list_ratios, measure_pairs
from benchmarks.resets import ROOT
from benchmarks.servers import Opener, Server, etcd_name, etcd_server, kvcluster_server
from benchmarks.summary import Row, write_summary
from kvcluster.bench import Curve, Plan, Sweep, run_sweep
from kvcluster.bench.report import SweepReport, build_sweep_text, draw_knee_png, format_step, format_step_header

NAME = "watchers"
EVENTS = Plan(workload="watch", rate=20, duration_s=4, warm_up_s=0.5)
SHAPES = {
    "ten on each stream, on four connections": replace(EVENTS, conns=4, streams=50, watch_per_stream=10),
    "each on its own connection": replace(EVENTS, conns=500, streams=500, watch_per_stream=1),
}
"""The ways in which 500 watchers are connected. A connection of its own costs each event a system call."""

PICTURE = ROOT / "docs/watchers.png"
PLAN = Plan(workload="watch", conns=4, watch_per_stream=10, rate=100, duration_s=5, warm_up_s=0.5)
SWEEP = Sweep(slo=["p99_ms < 100"], vary="watchers", start=250)
EMPTY_REPORT = SweepReport(workload=PLAN.workload, vary=SWEEP.vary, slo=SWEEP.slo)


async def measure_shape(plan: Plan, server: Server) -> float:
    """Returns the server's CPU time for a delivered event, in microseconds."""
    figures = await measure_plan(replace(plan, endpoints=list(server.endpoints), server_pids=list(server.pids)))
    return figures.server_cpu_us


def measure_shapes(opener: Opener) -> Figures:
    """Measures each shape on a new server."""
    return {shape: measure_on(opener, partial(measure_shape, plan)) for shape, plan in SHAPES.items()}


def build_table(results: dict[str, Any]) -> str:
    """Builds the table that the command prints, from the content of results/watchers.json."""
    lines = [f"| 500 watchers | kvcluster | {results['etcd']} | ratio (range of the pairs) |", "|---|---|---|---|"]
    for shape, samples in results["figures"].items():
        ratios = list_ratios(samples, "etcd")
        cells = [
            shape,
            f"{statistics.median(samples['now']):.1f} µs",
            f"{statistics.median(samples['etcd']):.1f} µs",
            f"{statistics.median(ratios):.2f} × ({min(ratios):.2f} to {max(ratios):.2f})",
        ]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def list_rows(results: dict[str, Any]) -> list[Row]:
    """Returns the events per second of CPU time relative to etcd, for the project's README.md."""
    rows = []
    for shape, samples in results["figures"].items():
        cpu_ratio = statistics.median(list_ratios(samples, "etcd"))
        rows.append(Row(f"an event for 500 watchers, {shape}", results["etcd"], 1 / cpu_ratio, is_common=True))
    return rows


async def find_knee(server: Server) -> tuple[str, Curve]:
    """Runs the sweep, and prints its steps. Returns the server's name and its curve."""
    print(server.name, format_step_header(EMPTY_REPORT), sep="\n")
    plan = replace(PLAN, endpoints=list(server.endpoints), server_pids=list(server.pids))
    curve = await run_sweep(plan, SWEEP, lambda step: print(format_step(step), flush=True))
    if curve.interrupted or curve.knee is None:
        raise RuntimeError(f"{server.name} has no knee: {curve.interrupted or 'no step was sustained'}")
    return curve.steps[0].result.server_version, curve


def draw_sweep() -> None:
    report = replace(EMPTY_REPORT, curves=[measure_on(opener, find_knee) for opener in (kvcluster_server, etcd_server)])
    print(build_sweep_text(report), end="")
    draw_knee_png(report, PICTURE)


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument("--no-write", action="store_true", help="only print the table")
    parser.add_argument("--sweep", action="store_true", help="draw docs/watchers.png instead")
    arguments = parser.parse_args(argv)
    if arguments.pairs < 1:
        parser.error("--pairs must be at least 1")
    if arguments.sweep:
        draw_sweep()
        return 0

    runs = {"now": partial(measure_shapes, kvcluster_server), "etcd": partial(measure_shapes, etcd_server)}
    results = {"run": describe_run(), "etcd": etcd_name(), "figures": measure_pairs(runs, arguments.pairs)}
    print(f"\n{build_table(results)}")
    if not arguments.no_write:
        write(NAME, results)
        write_summary()
    return 0


if __name__ == "__main__":
    sys.exit(main())
