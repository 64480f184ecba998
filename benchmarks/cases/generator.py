"""The CPU time that `kvcluster bench watch` needs for an event, beside the time that etcd needs to send it.

Both sides run the same load test against etcd. kvcluster's side reads the generator's CPU time, and the peer's side reads etcd's.
With a million watchers, the load tester's side counts all of its processes, from their start to their exit.
Further rows, which only kvcluster's side has, show the cost and the precision of a comparison of two servers.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import tempfile
import time
from pathlib import Path

from benchmarks.case import ROOT, Case, Figures, Row, Side
from benchmarks.meters import cpu_s
from benchmarks.servers import etcd_name, etcd_server, peak_rss_mb, python_with

SHAPES = {
    "500 watchers on 50 streams, 8 writers": "--watchers=500 --streams=50 --clients=8",
    "100 watchers on 100 streams, 8 writers": "--watchers=100 --streams=100 --clients=8",
    "1,000 watchers on 100 streams, 30 writes per second": "--watchers=1000 --streams=100 --rate=30",
    "1,000 watchers on one stream, 8 writers": "--watchers=1000 --streams=1 --clients=8",
    "100 watchers on 100 streams, values of 20 KB": "--watchers=100 --streams=100 --rate=50 --val-size=20000",
    "100 watchers on 100 streams, values of 200 KB": "--watchers=100 --streams=100 --rate=10 --val-size=200000",
}
"""The flags of each load test."""
FILES = {
    "a file with two parts and 2,650 watchers": {
        "parts": {
            "services": {"prefixes": 300, "keys": 3000, "val_size": 200},
            "config": {"keys": 20, "val_size": 50_000},
        },
        "writers": [{"part": "services", "rate": 400}, {"part": "config", "rate": 0.5}],
        "watchers": [
            {"name": "proxies", "part": "services", "count": 1950, "watched": "prefix", "per_stream": 16},
            {"name": "leak", "part": "config", "count": 700},
        ],
    },
    "a file with 200 parts and 20,000 watchers": {
        "parts": {f"part-{number}": {"prefixes": 5, "keys": 50} for number in range(200)},
        "writers": [{"rate": 400}],
        "watchers": [{"count": 20_000, "watched": "prefix", "per_stream": 100}],
    },
}
"""The load tests that need a file."""
RATES = (200, 2000)
"""The puts per second, for each of two servers that the load tester compares."""
EXIT_INCONCLUSIVE = 3
MILLION = "1,000,000 watchers of one key each, on 20,000 streams and 5,000 connections, and 300 events"
POLL_S = 0.2


def read_line(report: str, metric: str) -> list[float]:
    """Returns a metric of the report that compares two servers: the value of each server, and the ratio."""
    (line,) = [line for line in report.splitlines() if line.startswith(metric)]
    return [float(cell.replace(",", "")) for cell in line.removeprefix(metric).split()[:3]]


def measure_comparison(duration_s: float) -> Figures:
    """Lets `kvcluster bench put` compare two equal servers. It writes no JSON then, so the figures come from its report."""
    figures = {}
    with etcd_server() as before, etcd_server() as after:
        for rate in RATES:
            command = [*python_with(ROOT), "-m", "kvcluster", "bench", "put", f"--rate={rate}", "--warm-up=0.3"]
            command += [f"--endpoints=before={before.endpoint}", f"--endpoints=after={after.endpoint}"]
            run = subprocess.run([*command, f"--duration={duration_s}"], stdout=subprocess.PIPE, text=True, check=False)
            if run.returncode not in (0, EXIT_INCONCLUSIVE):
                raise RuntimeError(f"the comparison of two servers exited with {run.returncode}")
            first_cores, second_cores, _ = read_line(run.stdout, "generator CPU, of a core per worker")
            figures[f"put {rate}"] = (first_cores + second_cores) / (2 * rate) * 1e6
            *_, figures[f"ratio {rate}"] = read_line(run.stdout, "server CPU per operation (µs)")
    return figures


def list_descendants(pid: int) -> list[int]:
    """Returns a process and all processes below it."""
    pids = [pid]
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        for child in children.read_text().split():
            pids += list_descendants(int(child))
    return pids


def measure_many_watchers(side: Side) -> Figures:
    """Polls the load tester's processes, because the workers are not children that anybody waits for."""
    watchers = 200 if side.is_quick else 1_000_000
    flags = f"--watchers={watchers} --watched=key --watched-keys={watchers} --streams={watchers // 50} --conns={watchers // 200}"
    flags += f" --rate=100 --put-total={10 if side.is_quick else 300} --warm-up=0.3 --timeout=300 --no-server-metrics"
    usage: dict[int, tuple[float, float]] = {}
    with etcd_server() as etcd:
        command = [
            *python_with(side.packages or ROOT),
            "-m",
            "kvcluster",
            "bench",
            "watch",
            f"--endpoints={etcd.endpoint}",
        ]
        with subprocess.Popen([*command, *flags.split()], stdout=subprocess.DEVNULL) as bench:
            while bench.poll() is None:
                with contextlib.suppress(OSError, IndexError):  # a process has just exited
                    for pid in list_descendants(bench.pid) if side.packages else etcd.pids:
                        usage[pid] = (cpu_s([pid]), peak_rss_mb([pid]))
                time.sleep(POLL_S)
    if bench.returncode:
        raise RuntimeError(f"the load test with {watchers:,} watchers exited with {bench.returncode}")
    return {"million s": sum(cpu for cpu, _ in usage.values()), "million MB": sum(peak for _, peak in usage.values())}


def measure(side: Side) -> Figures:
    figures = measure_many_watchers(side)
    if side.packages == ROOT:  # the commit of `--before` may be unable to compare
        figures |= measure_comparison(1 if side.is_quick else 3)
    shapes = [*SHAPES, *FILES] if side.packages in (None, ROOT) else list(SHAPES)  # it may lack parts too
    for shape in shapes:
        with etcd_server() as etcd, tempfile.TemporaryDirectory() as directory:
            if shape in FILES:
                Path(directory, "load.yaml").write_text(json.dumps(FILES[shape]))
                flags = [f"--file={directory}/load.yaml"]
            else:
                flags = SHAPES[shape].split()
            path = Path(directory, "result.json")
            command = [*python_with(side.packages or ROOT), "-m", "kvcluster", "bench", "watch", *flags]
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
    rows=[
        *(Row(shape, f"the load tester's CPU time for an event: {shape}", "µs") for shape in (*SHAPES, *FILES)),
        Row("million s", f"the load tester's CPU time for {MILLION}", "s"),
        Row("million MB", "the load tester's memory for those 1,000,000 watchers", "MB"),
        *(Row(f"put {rate}", f"its CPU time for a put, to two servers at {rate:,} per second", "µs") for rate in RATES),
        *(
            Row(f"ratio {rate}", f"the ratio that it reports for equal servers at {rate:,} per second", "×")
            for rate in RATES
        ),
    ],
    pairs=2,
)
