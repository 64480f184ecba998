"""Compares two builds of the servers: compiled (docs/fast.md) and pure Python, or those of two commits.

    make fast
    python -m benchmarks.builds [PAIRS [WORKLOAD [PYTHON [OTHER_PYTHON]]]]

WORKLOAD is a filter, such as put, "create pods" or pods; the default "" selects all. PYTHON is the interpreter of the
first build, by default that of `make fast`. OTHER_PYTHON defaults to the current interpreter.

Each pair restarts every server. A ratio above 1 means that the first build serves more requests, or needs less CPU
time.
"""

from __future__ import annotations

import asyncio
import statistics
import sys
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from benchmarks.apiserver import WORKLOADS, measure_api_server, run_alone, server
from benchmarks.pairs import measure_plan
from benchmarks.servers import kvcluster_server
from benchmarks.workloads import UNARY

COMPILED = Path(__file__).parent.parent / "build/fast/bin/python"
PLANS = {"put": UNARY, "range": replace(UNARY, workload="range"), "txn": replace(UNARY, workload="txn", mode="create")}


class Cost(NamedTuple):
    per_s: float
    cpu_us: float


def measure(python: str, work: str) -> dict[str, Cost]:
    """Returns the cost of each workload, on a store and then on an API server that `python` runs."""
    found = {}
    for name, plan in PLANS.items():
        if work not in name:
            continue
        with kvcluster_server(python=python) as store:
            plan = replace(plan, endpoints=list(store.endpoints), server_pids=list(store.pids))
            figures = asyncio.run(measure_plan(plan))
            found[name] = Cost(figures.throughput, figures.server_cpu_us)
    workloads = tuple(name for name in WORKLOADS if work in f"{name} pods")
    if workloads:
        with server("ours", python=python) as started:
            for name, each in run_alone(measure_api_server(started, workloads)).items():
                found[f"{name} pods"] = Cost(each.per_s, each.cpu_us)
    return found


def main(pairs: str = "5", work: str = "", python: str = str(COMPILED), other: str = sys.executable) -> None:
    rows = []
    for number in range(int(pairs)):  # the order alternates, because the host's speed may drift
        first, second = (python, other) if number % 2 == 0 else (other, python)
        costs = {first: measure(first, work), second: measure(second, work)}
        rows.append((costs[python], costs[other]))
        print(f"pair {number + 1} of {pairs}", flush=True)
    print("work           requests   CPU   CPU time of a request: first, second build")
    for name in rows[0][0]:
        requests = statistics.median(a[name].per_s / b[name].per_s for a, b in rows)
        cpu = statistics.median(b[name].cpu_us / a[name].cpu_us for a, b in rows)
        first_us, second_us = (statistics.median(row[index][name].cpu_us for row in rows) for index in (0, 1))
        print(f"{name:12} {requests:8.2f}x {cpu:5.2f}x {first_us:8.0f} µs {second_us:8.0f} µs")


if __name__ == "__main__":
    main(*sys.argv[1:5])
