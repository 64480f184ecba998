"""Measures the per-test cost of a fake cluster or etcd: `make bench NAME=tests`, `python -m benchmarks.testing [RUNS]`

Prints a table with the CPU time and the elapsed time of each step, each the median of RUNS measurements. The last row
is the start of an etcd process, for comparison; its CPU time is not measured, because it mostly waits for its own
election.

After a reset, the controllers need more time to start. Only the row "reset, and a pod until it is Running" includes it.
"""

from __future__ import annotations

import compileall
import platform
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import apiserver
from apiserver import LocalCluster
from benchmarks.pairs import write
from benchmarks.servers import etcd_name
from benchmarks.startup import start_etcd
from kvcluster import Cluster

IMPORT = (
    "import time; cpu, began = time.process_time(), time.perf_counter(); from apiserver import LocalCluster; "
    "print((time.process_time() - cpu) * 1e3, (time.perf_counter() - began) * 1e3)"
)
POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "web"},
    "spec": {"containers": [{"name": "web", "image": "web:1"}]},
}


STORES = 5
"""The number of stores that each run starts, one after the other."""


class Timing(NamedTuple):
    """The CPU time (0 if not measured) and the elapsed time of a step."""

    cpu_ms: float
    ms: float


ROWS = {
    "import": "`from apiserver import LocalCluster`",
    "store": "store startup (`kvcluster.Cluster`)",
    "cluster": "cluster startup, until a node is Ready",
    "snapshot": "snapshot of 1,000 objects",
    "reset": "reset to 20 objects",
    "reset_1000": "reset to 1,000 objects",
    "pod": "reset, and a pod until it is Running",
    "etcd": "{etcd} startup, until its first response",
}
Timings = dict[str, list[Timing]]


@contextmanager
def timed(timings: Timings, name: str) -> Iterator[None]:
    cpu_s, began_s = time.process_time(), time.perf_counter()
    yield
    timing = Timing((time.process_time() - cpu_s) * 1e3, (time.perf_counter() - began_s) * 1e3)
    timings.setdefault(name, []).append(timing)


def config_maps(begin: int, end: int) -> list[dict[str, Any]]:
    return [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": f"c{each}"}} for each in range(begin, end)]


def measure(timings: Timings) -> None:
    """Adds one measurement to each row, except for the import and etcd, which run in other processes."""
    for _ in range(STORES):
        store = Cluster()
        with timed(timings, "store"):
            store.start()
        store.stop()
    with LocalCluster() as kube:  # loads the modules, which the measurements should not include
        kube.apply(POD)
    kube = LocalCluster()
    with timed(timings, "cluster"):
        kube.start()
    try:
        kube.apply(config_maps(0, 20))
        few = kube.snapshot()
        kube.apply(config_maps(20, 1000))
        with timed(timings, "snapshot"):
            many = kube.snapshot()
        for name, snapshot in (("reset", few), ("reset_1000", many)):
            kube.settle()
            with timed(timings, name):
                kube.restore(snapshot)
        kube.reset()
        kube.apply(POD)
        kube.settle()
        with timed(timings, "pod"):
            kube.reset()
            kube.apply(POD)
            kube.wait("pod/web", "Running")
    finally:
        kube.stop()


def main(runs: int = 7) -> dict[str, Any]:
    compileall.compile_dir(Path(apiserver.__file__).parent.parent / "apiserver", quiet=1)
    timings: Timings = {}
    for _ in range(runs):
        run = subprocess.run([sys.executable, "-c", IMPORT], capture_output=True, text=True, check=True)
        timings.setdefault("import", []).append(Timing(*map(float, run.stdout.split())))
        measure(timings)
        timings.setdefault("etcd", []).append(Timing(0.0, start_etcd(1)))
    summary = {"work": "testing", "python": platform.python_version(), "compared_with": etcd_name(), "runs": runs} | {
        name: {
            field: round(statistics.median(getattr(timing, field) for timing in timings[name]), 1)
            for field in Timing._fields
        }
        for name in ROWS
    }
    write("testing", summary)
    print("\n".join(table_rows(summary)))
    return summary


def table_rows(summary: dict[str, Any] | None) -> list[str]:
    """Returns the table rows for benchmarks/README.md."""
    if summary is None:
        return []
    lines = ["| test setup | CPU time | wall time |", "|---|---|---|"]
    for name, template in ROWS.items():
        title, timing = template.format(etcd=summary["compared_with"]), Timing(**summary[name])
        lines.append(f"| {title} | {f'{timing.cpu_ms:.1f} ms' if timing.cpu_ms else ''} | {timing.ms:.1f} ms |")
    return lines


if __name__ == "__main__":
    main(*map(int, sys.argv[1:2]))
