"""Measures the load generator's CPU time for a put and its four events, beside an older commit: `make bench NAME=etcd-watch`.

    python -m benchmarks.etcd_watch [--pairs N] [--before COMMIT] [--no-write]

`kvcluster bench watch` runs in an open loop. The time is that of all its workers, including the check, divided by the puts.
The results go to results/etcd-watch.json, and to benchmarks/README.md.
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

from benchmarks.pairs import describe_run, write, write_table
from benchmarks.resets import ROOT, find_packages
from benchmarks.servers import etcd_server, kvcluster_server

NAME = "etcd-watch"
BEFORE = "977b393b"
"""The last commit that checked only the number of events."""
LOADS = ((etcd_server, 4500), (kvcluster_server, 2000), (kvcluster_server, 11_000))
"""The server and the puts per second. The two higher rates are a little over half of each server's knee on two cores."""

Samples = dict[str, list[float]]
"""The CPU time for a put of each run in microseconds, for "now" and "before"."""


def measure(rate: int, packages: Path, endpoint: str, directory: Path) -> float:
    """Returns the CPU time for a put with the packages in a directory, in microseconds. Raises CalledProcessError."""
    file = directory / "result.json"
    command = [sys.executable, "-P", "-m", "kvcluster", "bench", "watch", "--endpoints", endpoint, "--rate", str(rate)]
    command += ["--conns", "4", "--streams", "4", "--watch-per-stream", "1", "--duration", "4", "--warm-up", "0.5"]
    # An older commit does not mark its values, so this one would take them for another client's. Each has its own keys.
    command += ["--prefix", "bench/" if packages == ROOT else "older/"]
    command += ["--no-progress", "--json", str(file)]
    subprocess.run(command, env={**os.environ, "PYTHONPATH": str(packages)}, check=True, capture_output=True)
    result = json.loads(file.read_text())
    assert result["watch"]["delivered"] == 4 * result["watch"]["puts"] > 0
    return round(result["generator"]["cpu_s"] / result["watch"]["puts"] * 1e6, 1)


def build_table(header: str, figures: dict[str, Samples]) -> str:
    lines = [header, "", "| server and rate | CPU for a put, µs: now / before | CPU / before |", "|---|---|---|"]
    for load, samples in figures.items():
        ratios = [now / before for now, before in zip(samples["now"], samples["before"], strict=True)]
        of_pairs = ", ".join(f"{ratio:.2f}" for ratio in ratios)
        times = f"{statistics.median(samples['now']):.1f} / {statistics.median(samples['before']):.1f}"
        lines.append(f"| {load} | {times} | **{statistics.median(ratios):.2f}** ({of_pairs}) |")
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
    with tempfile.TemporaryDirectory(prefix="bench-etcd-watch-") as directory:
        sides = [("before", find_packages(arguments.before, Path(directory, "before"))), ("now", ROOT)]
        for open_server, rate in LOADS:
            with open_server() as server:
                load = f"{server.name}, {rate:,} puts per second"
                samples = figures[load] = {"now": [], "before": []}
                for number in range(1, arguments.pairs + 1):
                    for side, packages in sides:
                        samples[side].append(measure(rate, packages, server.endpoints[0], Path(directory)))
                        print(f"{load}, pair {number}, {side}: {samples[side][-1]} µs", flush=True)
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
