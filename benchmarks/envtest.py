"""Benchmarks the binaries of `apiserver envtest` against the real ones: `make bench NAME=envtest`.

    python -m benchmarks.envtest [PAIRS]

It measures the CPU time and the peak memory until the API server is healthy, and the time to stop both processes. The
results are written to results/envtest.json, and to the table in README.md. It needs Linux.
"""

from __future__ import annotations

import platform
import re
import resource
import statistics
import subprocess
import sys
import time
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from benchmarks.control_planes import find_binary
from benchmarks.envtest_binaries import Environment
from benchmarks.pairs import write, write_table
from benchmarks.servers import cpu_s, etcd_binary, etcd_name, free_port, memory_dir


class Costs(NamedTuple):
    """The costs of one run, for both processes together."""

    cpu_s: float
    memory_mb: float
    start_s: float
    stop_s: float


ROWS = {
    "cpu_s": "CPU time of the start, s",
    "memory_mb": "peak memory, MB",
    "start_s": "start, s",
    "stop_s": "stop, s",
}


def _exited_children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _peak_mb(pid: int) -> float:
    return int(re.findall(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text())[0]) / 1024


def measure(binaries: Mapping[str, str]) -> Costs:
    """Starts and stops the binaries once."""
    with memory_dir() as directory, Environment(binaries, directory, [free_port() for _ in range(3)]) as environment:
        before_s, started_s = _exited_children_cpu_s(), time.perf_counter()
        environment.start_etcd()
        environment.start_api_server()
        start_s = time.perf_counter() - started_s
        pids = [process.pid for process in environment.processes.values()]
        used_s = _exited_children_cpu_s() - before_s + sum(map(cpu_s, pids))
        memory_mb = sum(map(_peak_mb, pids))
        with closing(environment.connect()) as idle:
            idle.request("GET", "/api/v1/namespaces/default")
            idle.getresponse().read()
            stopping_s = time.perf_counter()
            environment.stop("kube-apiserver")
            environment.stop("etcd")
            return Costs(used_s, memory_mb, start_s, time.perf_counter() - stopping_s)


def main(pairs: str = "5") -> None:
    real = {"etcd": etcd_binary(), "kube-apiserver": find_binary("kube-apiserver")}
    version = subprocess.check_output([real["kube-apiserver"], "--version"], text=True).split()[-1]
    with memory_dir() as directory:
        command = [sys.executable, "-m", "apiserver", "envtest", f"--bin-dir={directory}"]
        assets = Path(subprocess.check_output(command, text=True).strip())
        ours = {name: str(assets / name) for name in real}
        measure(ours)  # caches the bytecode, as an installation does
        rows = [(measure(ours), measure(real)) for _ in range(int(pairs))]
    theirs = f"kube-apiserver {version} and {etcd_name()}"
    lines = [f"| {pairs} pairs | kvcluster | {theirs} | median ratio |", "|---|---|---|---|"]
    results = {}
    for field, title in ROWS.items():
        values = [(getattr(one, field), getattr(other, field)) for one, other in rows]
        our_median, real_median = (round(statistics.median(side), 3) for side in zip(*values, strict=True))
        ratios = [round(one / other, 3) for one, other in values]
        ratio = statistics.median(ratios)
        results[field] = {"ours": our_median, "kubernetes": real_median, "ratio": ratio, "ratios": ratios}
        lines.append(f"| {title} | {our_median:.3g} | {real_median:.3g} | **{ratio:.2f}** |")
    write("envtest", {"work": "envtest", "python": platform.python_version(), "kubernetes": version, **results})
    write_table("envtest", "\n".join(lines))
    print("\n".join(lines))


if __name__ == "__main__":
    main(*sys.argv[1:2])
