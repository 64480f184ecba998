"""Benchmarks the stand-in for kind against Kubernetes' own control plane: `make bench NAME=kind`.

    python -m benchmarks.kind [PAIRS [COMMAND...]]

It measures the time until `kind create cluster` returns, and the resident memory of the idle cluster. The other side is etcd,
kube-apiserver, kube-controller-manager and kube-scheduler until the default ServiceAccount exists. The real kind starts these
too, and also Docker containers, a kubelet and more, so it needs longer.

COMMAND starts the other side in another way: it must print one line when it is ready, and stop on SIGTERM. Without COMMAND,
the results are written to results/kind.json, and to the table in README.md. It needs Linux.
"""

from __future__ import annotations

import json
import os
import platform
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from benchmarks.control_planes import find_binary, kubernetes, processes_of
from benchmarks.pairs import write, write_table
from benchmarks.servers import etcd_name, memory_dir, rss_mb

IDLE_S = 10.0
"""How long a cluster idles before its memory is read. Its nodes have renewed their Leases by then."""
ROWS = {"start_s": "start, s", "memory_mb": "memory of the idle cluster, MB"}

Start = Callable[[], AbstractContextManager[Collection[int]]]
"""Starts a cluster, and yields the IDs of its processes as soon as it is ready."""


class Costs(NamedTuple):
    """The costs of one run."""

    start_s: float
    memory_mb: float


@contextmanager
def stand_in(script: Path, home: Path) -> Iterator[Collection[int]]:
    flag = f"--kubeconfig={home / 'kubeconfig'}"
    subprocess.run([script, "--quiet", "create", "cluster", flag], check=True)
    try:
        state = json.loads((home / "kvcluster" / "kind" / "kind-kind" / "cluster.json").read_text())
        yield processes_of(state["members"][0]["pid"])
    finally:
        subprocess.run([script, "--quiet", "delete", "cluster", flag], check=True)


@contextmanager
def upstream() -> Iterator[Collection[int]]:
    with kubernetes() as plane:
        yield plane.pids()


@contextmanager
def other_command(command: Sequence[str]) -> Iterator[Collection[int]]:
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        try:
            if not process.stdout.readline():
                raise RuntimeError(f"{command[0]} has exited before it was ready")
            yield processes_of(process.pid)
        finally:
            process.terminate()


def measure(start: Start, idle_s: float = IDLE_S) -> Costs:
    started_s = time.perf_counter()
    with start() as pids:
        start_s = time.perf_counter() - started_s
        time.sleep(idle_s)
        return Costs(start_s, sum(map(rss_mb, pids)))


def main(pairs: str = "3", *command: str) -> None:
    with memory_dir() as home:
        write_script = [sys.executable, "-m", "apiserver", "kind", f"--bin-dir={home}"]
        directory = subprocess.check_output(write_script, env={**os.environ, "XDG_STATE_HOME": str(home)}, text=True)
        ours = partial(stand_in, Path(directory.strip(), "kind"), home)
        theirs = partial(other_command, command) if command else upstream
        os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
        measure(ours, idle_s=0)  # caches the bytecode, as an installation does
        rows = [(measure(ours), measure(theirs)) for _ in range(int(pairs))]

    version = subprocess.check_output([find_binary("kube-apiserver"), "--version"], text=True).split()[-1]
    other = Path(command[0]).name if command else f"Kubernetes {version} and {etcd_name()}"
    lines = [f"| {pairs} pairs | `kind create cluster` of kvcluster | {other} | ratios |", "|---|---|---|---|"]
    results = {}
    for field, title in ROWS.items():
        values = [(getattr(one, field), getattr(other, field)) for one, other in rows]
        our_median, real_median = (round(statistics.median(side), 3) for side in zip(*values, strict=True))
        ratios = [round(one / other, 2) for one, other in values]
        results[field] = {"ours": our_median, "kubernetes": real_median, "ratios": ratios}
        lines.append(f"| {title} | {our_median:.3g} | {real_median:.3g} | {', '.join(map(str, ratios))} |")
    print("\n".join(lines))
    if not command:
        write("kind", {"work": "kind", "python": platform.python_version(), "kubernetes": version, **results})
        write_table("kind", "\n".join(lines))


if __name__ == "__main__":
    main(*sys.argv[1:])
