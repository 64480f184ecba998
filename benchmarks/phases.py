"""What the two benchmarks of ordinary work share: ordinary.py for the store, and ordinary_kubernetes.py for the control plane.

Each has a client in Go, which runs a sequence of phases (phases.go has the protocol). This module builds such a client,
drives it, and compares the figures of several servers. It needs Linux.
"""

from __future__ import annotations

import os
import statistics
import subprocess
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path

from benchmarks.servers import peak_rss_mb, precise_cpu_s, rss_mb

BEFORE = "977b393b"
"""The last commit that was tuned only for uniform work: small values, and identical pods in JSON."""

Figures = dict[str, float]
"""The result of one run: "PHASE per_s", "PHASE cpu_us" (the servers' CPU time per operation), and "peak_mb".

"PHASE memory_kb" is the growth of the servers' resident memory per operation.
"""
Samples = dict[str, list[float]]
"""One figure in each pair, for each side: "now", "before" and the original server."""


def build_client(source: Path, directory: Path) -> Path:
    """Builds a Go file with Debian's libraries, and returns the path of the binary. Raises CalledProcessError."""
    binary = directory / source.stem
    environment = {"GOPATH": "/usr/share/gocode", **os.environ, "GO111MODULE": "off"}
    command = ["go", "build", "-o", str(binary), str(source), str(Path(__file__).with_suffix(".go"))]
    subprocess.run(command, env=environment, check=True)
    return binary


def run_phases(
    command: Sequence[str], phases: Iterable[str], name: str, pids: Collection[int], skipped: Collection[str] = ()
) -> Figures:
    """Runs a client against a new server.

    Args:
        command: The client and its arguments.
        phases: All phases of the client, in their order.
        name: The name of the server, for errors.
        pids: The processes of the server. Their CPU times are added up, and so are the peaks of their memory.
        skipped: The phases that do not run.

    Raises:
        RuntimeError: The client has failed.
    """
    figures = {}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            for phase in phases:
                if phase in skipped:
                    print("skip", file=process.stdin, flush=True)
                    continue
                before_mb = sum(map(rss_mb, pids))
                before_s = sum(map(precise_cpu_s, pids))
                print("run", file=process.stdin, flush=True)
                line = process.stdout.readline()
                cpu_s = sum(map(precise_cpu_s, pids)) - before_s
                if not line.startswith(f"{phase} "):
                    raise RuntimeError(f"the phase {phase} has failed on {name}")
                _, operations, seconds = line.split()
                figures[f"{phase} per_s"] = int(operations) / float(seconds)
                figures[f"{phase} cpu_us"] = cpu_s / int(operations) * 1e6
                figures[f"{phase} memory_kb"] = (sum(map(rss_mb, pids)) - before_mb) / int(operations) * 1e3
        finally:
            process.kill()
    figures["peak_mb"] = sum(map(peak_rss_mb, pids))
    return figures


def measure_pairs(runs: Mapping[str, Callable[[], Figures]], pairs: int) -> dict[str, Samples]:
    """Calls the function of each side once per pair, and returns the samples of each figure."""
    figures: dict[str, Samples] = {}
    order = list(runs)
    for number in range(1, pairs + 1):
        for side in order:
            print(f"pair {number}: {side}", flush=True)
            for name, value in runs[side]().items():
                samples = figures.setdefault(name, {})
                samples.setdefault(side, []).append(round(value, 3))
        order.reverse()  # so that a host that becomes slower or faster favors no server
    return figures


def list_ratios(samples: Samples, other: str) -> list[float]:
    """Returns the figure of this checkout divided by that of the side `other`, for each pair."""
    return [ours / theirs for ours, theirs in zip(samples["now"], samples[other], strict=True)]


def format_ratios(samples: Samples, other: str) -> str:
    """Returns the median of `list_ratios`, and each of them in brackets; "" if the side `other` was not measured."""
    if other not in samples:
        return ""
    ratios = list_ratios(samples, other)
    of_pairs = ", ".join(f"{ratio:.2f}" for ratio in ratios)
    return f"**{statistics.median(ratios):.2f}** ({of_pairs})"


def format_median(samples: Samples, side: str, decimals: int = 0) -> str:
    if side not in samples:
        return "–"
    return f"{statistics.median(samples[side]):,.{decimals}f}"


def format_medians(samples: Samples, original: str) -> str:
    return " / ".join(format_median(samples, side) for side in ("now", "before", original))


def format_phases(figures: Mapping[str, Samples], titles: Mapping[str, str], original: str) -> list[str]:
    """Returns the lines of a table with a row for each phase in `titles`. `original` is the name of the third side."""
    lines = [
        f"| operation | kvcluster/s | {original}/s | throughput / {original} | throughput / before "
        f"| server CPU, µs: now / before / {original} | CPU / before |",
        "|---|---|---|---|---|---|---|",
    ]
    for phase, title in titles.items():
        per_s = figures[f"{phase} per_s"]
        cpu_us = figures[f"{phase} cpu_us"]
        cells = [
            title,
            format_median(per_s, "now", decimals=1),
            format_median(per_s, original, decimals=1),
            format_ratios(per_s, original),
            format_ratios(per_s, "before"),
            format_medians(cpu_us, original),
            format_ratios(cpu_us, "before"),
        ]
        lines.append(f"| {' | '.join(cells)} |")
    return lines
