"""Measures crash recovery time with 1,000,000 keys on disk, for kvcluster and etcd.

    python -m benchmarks.restart [PAIRS]

The measurement stops at the first successful read. Writing the keys takes some minutes before the first pair.
"""

from __future__ import annotations

import asyncio
import os
import platform
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.memory import KEYS
from benchmarks.pairs import write
from benchmarks.servers import cpu_s, disk_dir, etcd_binary, etcd_name, member_flags, wait_healthy
from benchmarks.startup import POLL_S, is_ready
from kvcluster.bench import run_plan

NAME = "restart"


class Restart(NamedTuple):
    """The time from the start of the process to the first successful read, and its CPU time until then."""

    ms: float
    cpu_ms: float


@contextmanager
def _running(command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def _fill(command: list[str], port: int) -> None:
    with _running([*command, "--unsafe-no-fsync"]) as process:
        wait_healthy(command[0], port, process)
        result = asyncio.run(run_plan(replace(KEYS, endpoints=[f"127.0.0.1:{port}"])))
        assert not result.interrupted, result.interrupted


def _restart(command: list[str], port: int) -> Restart:
    started = time.perf_counter()
    with _running(command) as process:
        while not is_ready(port):
            if process.poll() is not None:
                raise RuntimeError(f"{command[0]} exited with code {process.returncode}")
            time.sleep(POLL_S)
        return Restart((time.perf_counter() - started) * 1e3, cpu_s(process.pid) * 1e3)


def measure_pairs(pairs: int) -> Iterator[tuple[Restart, Restart]]:
    """Fills a data directory for each server once, and yields the restarts of kvcluster and etcd from them."""
    ports, flags = member_flags(1)
    port = ports[0]
    with disk_dir() as directory:
        ours = [sys.executable, "-m", "kvcluster", "serve", *flags[0], "--data-dir", str(Path(directory, "ours"))]
        etcd = [etcd_binary(), *flags[0], "--data-dir", str(Path(directory, "etcd")), "--log-level", "error"]
        etcd += ["--quota-backend-bytes", str(8 * 1024**3)]
        _fill(ours, port)
        _fill(etcd, port)
        os.sync()  # otherwise the first fsync after a restart would wait for all that was written without one
        for _ in range(pairs):
            yield _restart(ours, port), _restart(etcd, port)


def main(pairs: int = 3) -> dict[str, Any]:
    rows = list(measure_pairs(pairs))
    medians = [[round(statistics.median(row[side][n] for row in rows)) for side in (0, 1)] for n in (0, 1)]
    ratio = statistics.median(row[0][0] / row[1][0] for row in rows)
    title = "restart time with 1,000,000 keys on disk"
    summary = {
        "work": NAME, "title": title, "unit": "ms", "python": platform.python_version(), "pairs": pairs,
        "compared_with": etcd_name(), "ours": medians[0][0], "etcd": medians[0][1], "ratio": ratio,
        "ratios": [round(row[0][0] / row[1][0], 3) for row in rows], "cpu_ms": medians[1],
    }  # fmt: skip
    write(NAME, summary)
    print(
        f"{title}: ours {medians[0][0]:,} ms, {etcd_name()} {medians[0][1]:,} ms, ratio {ratio:.2f}; CPU {medians[1]} ms",
        flush=True,
    )
    return summary


if __name__ == "__main__":
    main(*map(int, sys.argv[1:2]))
