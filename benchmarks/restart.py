"""Measures crash recovery time with 1,000,000 keys on disk, for kvcluster and etcd 3.5.1.

    python -m benchmarks.restart [PAIRS]

The measurement stops at the first successful read. Writing the keys takes some minutes before the first pair.
"""

from __future__ import annotations

import asyncio
import platform
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from benchmarks.memory import KEYS
from benchmarks.pairs import write
from benchmarks.servers import cpu_s, disk_dir, etcd_binary, member_flags, wait_healthy
from benchmarks.startup import POLL_S, is_ready
from kvcluster.bench import run_plan

NAME = "restart"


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


def _restart(command: list[str], port: int) -> tuple[float, float]:
    """Returns the milliseconds until the first successful read, and the CPU time in milliseconds until then."""
    started = time.perf_counter()
    with _running(command) as process:
        while not is_ready(port):
            if process.poll() is not None:
                raise RuntimeError(f"{command[0]} exited with code {process.returncode}")
            time.sleep(POLL_S)
        return (time.perf_counter() - started) * 1e3, cpu_s(process.pid) * 1e3


def main(pairs: int = 3) -> dict[str, Any]:
    ports, flags = member_flags(1)
    port = ports[0]
    with disk_dir() as directory:
        ours = [sys.executable, "-m", "kvcluster", "serve", *flags[0], "--data-dir", str(Path(directory, "ours"))]
        etcd = [etcd_binary(), *flags[0], "--data-dir", str(Path(directory, "etcd")), "--log-level", "error"]
        commands = ours, [*etcd, "--quota-backend-bytes", str(8 * 1024**3)]
        for command in commands:
            _fill(command, port)
        rows = [[_restart(command, port) for command in commands] for _ in range(pairs)]
    medians = [[round(statistics.median(row[side][n] for row in rows)) for side in (0, 1)] for n in (0, 1)]
    ratio = statistics.median(row[0][0] / row[1][0] for row in rows)
    title = "restart time with 1,000,000 keys on disk"
    summary = {
        "work": NAME, "title": title, "unit": "ms", "python": platform.python_version(), "pairs": pairs,
        "ours": medians[0][0], "etcd": medians[0][1], "ratio": ratio,
        "ratios": [round(row[0][0] / row[1][0], 3) for row in rows], "cpu_ms": medians[1],
    }  # fmt: skip
    write(NAME, summary)
    print(
        f"{title}: ours {medians[0][0]:,} ms, etcd {medians[0][1]:,} ms, ratio {ratio:.2f}; CPU {medians[1]} ms",
        flush=True,
    )
    return summary


if __name__ == "__main__":
    main(*map(int, sys.argv[1:2]))
