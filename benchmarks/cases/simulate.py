"""The CPU time of the scheduler's decisions without an API server: `simulate` with 300 pods on 5,000 nodes.

Each workload runs in a new process (simulate_process.py). Kubernetes has no such command; the case "kubernetes-scheduler"
compares the scheduler with kube-scheduler.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.servers import python_with

SCRIPT = Path(__file__).with_name("simulate_process.py")
ROWS = [
    Row("different", "each pod has another request, image and label", "s"),
    Row("occupied", "the same, and each node already has a pod with another request", "s"),
    Row("equal", "all pods are equal", "s"),
    Row("many", "5,000 pods of 50 kinds on 500 nodes", "s"),
    Row("plugin", "the same, with a user's score plugin that has `sign` and `reads`", "s"),
]


def measure(side: Side) -> Figures:
    assert side.packages is not None
    if side.is_quick:
        nodes, pods = 50, 10
    else:
        nodes, pods = 5000 // side.meter.size_divisor, 300 // side.meter.size_divisor
    figures = {}
    for row in ROWS:
        command = [*python_with(side.packages, side.meter), str(SCRIPT)]
        sizes = (nodes // 10, nodes) if row.figure in ("many", "plugin") else (nodes, pods)
        command += [row.figure, *map(str, sizes), side.meter.name]
        side.meter.read([])  # the process measures itself, so in lockstep only its start can wait for the other side
        figures[row.figure] = float(subprocess.check_output(command))
    return figures


CASE = Case(
    "simulate",
    "How long does it take to simulate scheduling?",
    measure,
    describe_peer=None,
    rows=ROWS,
    metered_rows=ROWS,
)
