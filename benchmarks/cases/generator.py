"""The CPU time that `kvcluster bench watch` needs for an event, beside the time that etcd needs to send it.

Both sides run the same load test against etcd. kvcluster's side reads the generator's CPU time, and the peer's side reads etcd's.
"""

from __future__ import annotations

import json
import subprocess
import tempfile
from pathlib import Path

from benchmarks.case import ROOT, Case, Figures, Row, Side
from benchmarks.servers import etcd_name, etcd_server, python_with

SHAPES = {
    "500 watchers on 50 streams, 8 writers": "--watchers=500 --streams=50 --clients=8",
    "100 watchers on 100 streams, 8 writers": "--watchers=100 --streams=100 --clients=8",
    "1,000 watchers on 100 streams, 30 writes per second": "--watchers=1000 --streams=100 --rate=30",
    "1,000 watchers on one stream, 8 writers": "--watchers=1000 --streams=1 --clients=8",
    "100 watchers on 100 streams, values of 20 KB": "--watchers=100 --streams=100 --rate=50 --val-size=20000",
    "100 watchers on 100 streams, values of 200 KB": "--watchers=100 --streams=100 --rate=10 --val-size=200000",
}
"""The flags of each load test."""


def measure(side: Side) -> Figures:
    figures = {}
    for shape, flags in SHAPES.items():
        with etcd_server() as etcd, tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "result.json")
            command = [*python_with(side.packages or ROOT), "-m", "kvcluster", "bench", "watch", *flags.split()]
            command += [f"--endpoints={etcd.endpoint}", f"--server-pid={etcd.pids[0]}", f"--json={path}"]
            command += ["--warm-up=0.3", f"--duration={0.3 if side.is_quick else 2}"]
            subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
            result = json.loads(path.read_text())
        usage = result["generator"] if side.packages else result["servers"][0]
        figures[shape] = usage["cpu_s"] / result["operations"] * 1e6
    return figures


CASE = Case(
    "generator",
    "How many cores of etcd does one worker of the load tester keep up with?",
    measure,
    etcd_name,
    rows=[Row(shape, f"the load tester's CPU time for an event: {shape}", "µs") for shape in SHAPES],
    pairs=2,
)
