"""Measures the CPU time of `simulate` with 300 pods on 5,000 nodes, now and in an older commit: `make bench NAME=simulate`.

    python -m benchmarks.simulate [--pairs N] [--before COMMIT] [--no-write] [WORKLOAD ...]

Each run is a new process (simulate_process.py). The time includes loading the nodes and pods. The results go to
results/simulate.json, and to the table in benchmarks/README.md.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from benchmarks.pairs import describe_run, write, write_table
from benchmarks.resets import ROOT, find_packages

NAME = "simulate"
BEFORE = "977b393b"
"""The last commit in which only equivalent pods shared the results of plugins."""

WORKLOADS = {
    "different": "each pod has another request, image and label",
    "occupied": "the same, and each node already has a pod with another request",
    "equal": "all pods are equal",
}

Samples = dict[str, list[float]]
"""The CPU time of each run in seconds, for "now" and "before"."""


def measure(workload: str, packages: Path) -> float:
    """Returns the CPU time of one run with the packages in a directory, in seconds. Raises CalledProcessError."""
    command = [sys.executable, "-P", str(Path(__file__).with_name("simulate_process.py")), workload]
    output = subprocess.check_output(command, env={**os.environ, "PYTHONPATH": str(packages)}, text=True)
    return round(float(output), 3)


def build_table(header: str, figures: dict[str, Samples]) -> str:
    lines = [header, "", "| 300 pods on 5,000 nodes | CPU, s: now / before | CPU / before |", "|---|---|---|"]
    for workload, samples in figures.items():
        ratios = [now / before for now, before in zip(samples["now"], samples["before"], strict=True)]
        of_pairs = ", ".join(f"{ratio:.3f}" for ratio in ratios)
        times = f"{statistics.median(samples['now']):.2f} / {statistics.median(samples['before']):.2f}"
        lines.append(f"| {WORKLOADS[workload]} | {times} | **{statistics.median(ratios):.3f}** ({of_pairs}) |")
    return "\n".join(lines)


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("workloads", nargs="*", help=f"some of {', '.join(WORKLOADS)}; writes no files")
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--before", default=BEFORE, help="a commit, or the directory of a checkout (%(default)s)")
    parser.add_argument("--no-write", action="store_true", help="only print the table")
    arguments = parser.parse_args(argv)
    if arguments.pairs < 1:
        parser.error("--pairs must be at least 1")
    if not set(arguments.workloads) <= WORKLOADS.keys():
        parser.error(f"the workloads are {', '.join(WORKLOADS)}")

    figures: dict[str, Samples] = {}
    with tempfile.TemporaryDirectory(prefix="bench-simulate-") as directory:
        sides = [("before", find_packages(arguments.before, Path(directory, "before"))), ("now", ROOT)]
        for workload in arguments.workloads or WORKLOADS:
            samples = figures[workload] = {"now": [], "before": []}
            for number in range(1, arguments.pairs + 1):
                for side, packages in sides:
                    samples[side].append(measure(workload, packages))
                    print(f"{workload}, pair {number}, {side}: {samples[side][-1]} s", flush=True)
                sides.reverse()  # so that a host that becomes slower or faster favors neither side

    results = {"run": describe_run(), "before": Path(arguments.before).name, "figures": figures}
    table = build_table(f"{results['run']}. *Before* is {results['before']}.", figures)
    print(f"\n{table}")
    if not (arguments.no_write or arguments.workloads):
        write(NAME, results)
        write_table(NAME, table)
    return 0


if __name__ == "__main__":
    sys.exit(main())
