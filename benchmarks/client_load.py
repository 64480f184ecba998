"""Measures what a change costs the fake cluster in `apiserver load`: `python -m benchmarks.client_load [RUNS]`

The client is the official Python client, which watches pods of 5 KB in JSON. The result is the ratio of the fake cluster's
CPU time to the client's, in the same run. Our side includes the store, the API server, TLS and the measurement itself. The
lower the ratio, the faster the clients that can be measured. The target is 0.25.
"""

from __future__ import annotations

import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from benchmarks.pairs import describe_run, write, write_table
from kvcluster.bench.report import read_runs

CLIENTS = Path(__file__).resolve().parents[1] / "examples/load/clients"
OBJECTS = 5000
RATE = 1000
"""About two thirds of what the client sustains. At lower rates, the fixed cost of each tick weighs more."""
DURATION_S = 6


def measure() -> tuple[float, float]:
    """Returns the CPU time of a change in µs, for the fake cluster and for the client."""
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory) / "result.json"
        flags = f"--objects {OBJECTS} --rate {RATE} --duration {DURATION_S}".split()
        command = [sys.executable, "-m", "apiserver", "load", "--sample", CLIENTS / "pod.yaml", *flags, "--json", file]
        subprocess.run([*command, "--", sys.executable, CLIENTS / "official.py"], stdout=subprocess.DEVNULL, check=True)
        [result] = read_runs(file)
    return result.metrics["our_cpu_us_per_change"], result.metrics["cpu_us_per_change"]


def main(runs: int = 3) -> None:
    pairs = [measure() for _ in range(runs)]
    ratios = [round(ours_us / client_us, 3) for ours_us, client_us in pairs]
    ours_us, client_us = (round(statistics.median(side)) for side in zip(*pairs, strict=True))
    ratio = statistics.median(ratios)
    write("client_load", {"ours_us": ours_us, "client_us": client_us, "ratio": ratio, "ratios": ratios})
    lines = [
        f"{describe_run()}.",
        "",
        "| work | the fake cluster, µs | the official Python client, µs | ratio | target |",
        "|---|---|---|---|---|",
        f"| a change of one of {OBJECTS:,} pods of 5 KB, in JSON, at {RATE:,} per second | {ours_us} | {client_us} "
        f"| **{ratio:.2f}** ({', '.join(f'{one:.2f}' for one in ratios)}) | ≤ 0.25 |",
    ]
    write_table("client_load", "\n".join(lines))
    print("\n".join(lines))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:2]))
