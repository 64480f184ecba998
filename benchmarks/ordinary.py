"""Measures twelve phases of ordinary work on this checkout, an older commit and etcd: `make bench NAME=ordinary`.

    python -m benchmarks.ordinary [--pairs N] [--before COMMIT] [--client BINARY] [--python PYTHON] [--no-write]

This is the store's main benchmark. The workload (ordinary.go) has 100,000 keys with random values of 1 to 4 KB, and uses
etcd's own Go client, as most users of etcd do. The results go to results/ordinary.json, and to the tables in
benchmarks/README.md and README.md. It needs Linux. The client is built with Debian's packages:

    apt-get install golang-go golang-etcd-server-dev

PATH and GOPATH (default: /usr/share/gocode) can point to another installation.
"""

from __future__ import annotations

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.pairs import describe_run, write, write_table
from benchmarks.resets import ROOT, find_packages
from benchmarks.servers import Opener, Server, etcd_name, etcd_server, kvcluster_server, peak_rss_mb, precise_cpu_s

NAME = "ordinary"
BEFORE = "977b393b"
"""The last commit before large ranges were read in steps."""

PHASES = {
    "put-one-caller": "a put of 256 bytes, from one caller",
    "txn-100-puts": "a transaction with 100 puts of 1 KB",
    "get-then-swap-4k": "a get, then a compare-and-swap of 4 KB",
    "range-500": "a range of 500 keys",
    "range-500-keys-only": "the same with `keys_only`",
    "page-at-old-revision": "a page of 500 keys at an older revision",
    "count-100000": "the count of 100,000 keys",
    "oldest-of-500": "the oldest of 500 keys, as a lock asks",
    "lease-put-revoke": "a lease: grant, put and revoke",
    "put-100k-bytes": "a put of 100 KB",
    "delete-500": "a delete of 500 keys",
    "compact": "a physical compaction",
}
"""The titles of the phases of ordinary.go, in their order."""

Samples = dict[str, list[float]]
"""One figure in each pair, for each server: "now", "before" and "etcd"."""


def build_client(directory: Path) -> Path:
    """Builds ordinary.go and returns the path of the binary. Raises CalledProcessError."""
    binary = directory / NAME
    environment = {"GOPATH": "/usr/share/gocode", **os.environ, "GO111MODULE": "off"}
    subprocess.run(["go", "build", "-o", binary, Path(__file__).with_suffix(".go")], env=environment, check=True)
    return binary


def measure(client: Path, server: Server) -> dict[str, float]:
    """Runs all phases on a new server of one member.

    Returns:
        For each phase "PHASE per_s" and "PHASE cpu_us", the server's CPU time per operation; and "peak_mb".

    Raises:
        RuntimeError: The client has failed.
    """
    (pid,) = server.pids
    figures = {}
    command = [str(client), server.endpoint]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            for phase in PHASES:
                before_s = precise_cpu_s(pid)
                print(file=process.stdin, flush=True)
                line = process.stdout.readline()
                cpu_s = precise_cpu_s(pid) - before_s
                if not line.startswith(f"{phase} "):
                    raise RuntimeError(f"the phase {phase} has failed on {server.name}")
                _, operations, seconds = line.split()
                figures[f"{phase} per_s"] = int(operations) / float(seconds)
                figures[f"{phase} cpu_us"] = cpu_s / int(operations) * 1e6
        finally:
            process.kill()
    figures["peak_mb"] = peak_rss_mb(pid)
    return figures


def measure_pairs(client: Path, openers: Mapping[str, Opener], pairs: int) -> dict[str, Samples]:
    """Measures each server once per pair, and returns the samples of each figure."""
    figures: dict[str, Samples] = {}
    order = list(openers)
    for number in range(1, pairs + 1):
        for side in order:
            print(f"pair {number}: {side}", flush=True)
            with openers[side]() as server:
                for name, value in measure(client, server).items():
                    samples = figures.setdefault(name, {})
                    samples.setdefault(side, []).append(round(value, 3))
        order.reverse()  # so that a host that becomes slower or faster favors no server
    return figures


def build_table(results: dict[str, Any]) -> str:
    """Builds the table of benchmarks/README.md from the content of results/ordinary.json."""
    figures = results["figures"]
    lines = [
        f"{results['run']}; {results['etcd']}. *Before* is {results['before']}.",
        "",
        "| operation | kvcluster/s | etcd/s | throughput / etcd's | throughput / before "
        "| server CPU, µs: now / before / etcd | CPU / before |",
        "|---|---|---|---|---|---|---|",
    ]
    for phase, title in PHASES.items():
        per_s = figures[f"{phase} per_s"]
        cpu_us = figures[f"{phase} cpu_us"]
        cells = [
            title,
            f"{statistics.median(per_s['now']):,.1f}",
            f"{statistics.median(per_s['etcd']):,.1f}",
            _format_ratios(per_s, "etcd"),
            _format_ratios(per_s, "before"),
            _format_medians(cpu_us),
            _format_ratios(cpu_us, "before"),
        ]
        lines.append(f"| {' | '.join(cells)} |")
    lines += ["", f"Peak memory, now / before / etcd: {_format_medians(figures['peak_mb'])} MB."]
    return "\n".join(lines)


def build_summary(results: dict[str, Any]) -> str:
    """Builds the table of the project's README.md, which has only the throughput relative to etcd."""
    lines = [f"| operation | throughput relative to {results['etcd']} |", "|---|---|"]
    for phase, title in PHASES.items():
        ratios = _list_ratios(results["figures"][f"{phase} per_s"], "etcd")
        lines.append(f"| {title} | {statistics.median(ratios):.2f} × |")
    return "\n".join(lines)


def _list_ratios(samples: Samples, other: str) -> list[float]:
    return [ours / theirs for ours, theirs in zip(samples["now"], samples[other], strict=True)]


def _format_ratios(samples: Samples, other: str) -> str:
    ratios = _list_ratios(samples, other)
    of_pairs = ", ".join(f"{ratio:.2f}" for ratio in ratios)
    return f"**{statistics.median(ratios):.2f}** ({of_pairs})"


def _format_medians(samples: Samples) -> str:
    return " / ".join(f"{statistics.median(samples[side]):,.0f}" for side in ("now", "before", "etcd"))


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--before", default=BEFORE, help="a commit, or the directory of a checkout (%(default)s)")
    parser.add_argument("--client", type=Path, help="your own build of ordinary.go, such as with a newer Go client")
    parser.add_argument(
        "--python", help="measure what is installed for this interpreter, such as the compiled build; writes no files"
    )
    parser.add_argument("--no-write", action="store_true", help="only print the table")
    arguments = parser.parse_args(argv)
    if arguments.pairs < 1:
        parser.error("--pairs must be at least 1")
    if arguments.client is None and shutil.which("go") is None:
        parser.error("the client needs a Go compiler: apt-get install golang-go golang-etcd-server-dev")
    try:
        etcd = etcd_name()
    except RuntimeError as error:
        parser.error(str(error))

    now = partial(kvcluster_server, packages=ROOT)
    if arguments.python:
        now = partial(kvcluster_server, python=arguments.python)
    with tempfile.TemporaryDirectory(prefix="bench-ordinary-") as directory:
        before = partial(kvcluster_server, packages=find_packages(arguments.before, Path(directory, "before")))
        client = arguments.client or build_client(Path(directory))
        # This checkout is in the middle, so that it runs next to both servers that it is compared with.
        figures = measure_pairs(client.resolve(), {"before": before, "now": now, "etcd": etcd_server}, arguments.pairs)

    results = {"run": describe_run(), "etcd": etcd, "before": Path(arguments.before).name, "figures": figures}
    print(f"\n{build_table(results)}")
    if not (arguments.no_write or arguments.python):
        write(NAME, results)
        write_table(NAME, build_table(results))
        write_table(NAME, build_summary(results), ROOT / "README.md")
    return 0


if __name__ == "__main__":
    sys.exit(main())
