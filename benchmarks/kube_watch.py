"""Measures the load generator's CPU time for a Kubernetes event, now and in an older commit: `make bench NAME=kube-watch`.

    python -m benchmarks.kube_watch [--pairs N] [--before COMMIT] [--no-write]

`kvcluster bench kube-watch` runs with 100 informers against our API server. The time is that of all its workers, including
the writer and the check, divided by the deliveries. The results go to results/kube-watch.json, and to benchmarks/README.md.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from apiserver import LocalCluster
from benchmarks.pairs import describe_run, write, write_table
from benchmarks.resets import ROOT, find_packages

NAME = "kube-watch"
BEFORE = "977b393b"
"""The last commit that read watches with aiohttp, and checked only the number of events."""

WORKLOADS = {
    "ConfigMaps, 100 writes per second": "--rate 100 --put-total 500",
    "ConfigMaps, 400 writes per second": "--rate 400 --put-total 2000",
    "pods of 5 KB, 100 writes per second": "--rate 100 --put-total 500 --resource pods --val-size 4096",
    "ConfigMaps, a closed loop of 8 writers": "--clients 8 --put-total 2000",
}

Samples = dict[str, list[float]]
"""The CPU time for an event of each run in microseconds, for "now" and "before"."""


def measure(flags: str, packages: Path, url: str, directory: Path) -> float:
    """Returns the CPU time for an event with the packages in a directory, in microseconds. Raises CalledProcessError."""
    file = directory / "result.json"
    command = [sys.executable, "-P", "-m", "kvcluster", "bench", "kube-watch", "--endpoints", url, "--informers", "100"]
    command += [*flags.split(), "--warm-up", "0.5", "--no-progress", "--json", str(file)]
    subprocess.run(command, env={**os.environ, "PYTHONPATH": str(packages)}, check=True, capture_output=True)
    result = json.loads(file.read_text())
    assert result["watch"]["delivered"] == result["watch"]["expected"] > 0
    return round(result["generator"]["cpu_s"] / result["watch"]["delivered"] * 1e6, 2)


def build_table(header: str, figures: dict[str, Samples]) -> str:
    lines = [header, "", "| 100 informers of | CPU for an event, µs: now / before | CPU / before |", "|---|---|---|"]
    for workload, samples in figures.items():
        ratios = [now / before for now, before in zip(samples["now"], samples["before"], strict=True)]
        of_pairs = ", ".join(f"{ratio:.2f}" for ratio in ratios)
        times = f"{statistics.median(samples['now']):.1f} / {statistics.median(samples['before']):.1f}"
        lines.append(f"| {workload} | {times} | **{statistics.median(ratios):.2f}** ({of_pairs}) |")
    return "\n".join(lines)


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--before", default=BEFORE, help="a commit, or the directory of a checkout (%(default)s)")
    parser.add_argument("--no-write", action="store_true", help="only print the table")
    arguments = parser.parse_args(argv)
    if arguments.pairs < 1:
        parser.error("--pairs must be at least 1")

    figures: dict[str, Samples] = {}
    with (
        tempfile.TemporaryDirectory(prefix="bench-kube-watch-") as directory,
        LocalCluster(nodes=0, scheduler=None, controllers=None) as kube,
    ):
        sides = [("before", find_packages(arguments.before, Path(directory, "before"))), ("now", ROOT)]
        for workload, flags in WORKLOADS.items():
            samples = figures[workload] = {"now": [], "before": []}
            for number in range(1, arguments.pairs + 1):
                for side, packages in sides:
                    samples[side].append(measure(flags, packages, kube.url, Path(directory)))
                    print(f"{workload}, pair {number}, {side}: {samples[side][-1]} µs", flush=True)
                sides.reverse()  # so that a host that becomes slower or faster favors neither side

    results = {"run": describe_run(), "before": Path(arguments.before).name, "figures": figures}
    table = build_table(f"{results['run']}. *Before* is {results['before']}.", figures)
    print(f"\n{table}")
    if not arguments.no_write:
        write(NAME, results)
        write_table(NAME, table)
    return 0


if __name__ == "__main__":
    sys.exit(main())
