"""The start of what a test suite needs: a store, envtest's two binaries, or the cluster of kind."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Collection, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from benchmarks.case import Case, Figures, Row, Side
from benchmarks.control_planes import find_binary, kubernetes, kubernetes_name, processes_of
from benchmarks.envtest_binaries import Environment
from benchmarks.meters import cpu_s
from benchmarks.servers import (
    disk_dir,
    etcd_binary,
    etcd_name,
    exited_children_cpu_s,
    free_port,
    memory_dir,
    peak_rss_mb,
    python_with,
    rss_mb,
    start_store,
)
from kvcluster.client import PutOp, sync

STORED_KEYS, TXN_KEYS = 20_000, 100


def write_scripts(command: str, packages: Path, home: Path) -> Path:
    """Runs `apiserver envtest` or `apiserver kind`, and returns the directory of its scripts. All files are in `home`."""
    arguments = [*python_with(packages), "-m", "apiserver", command, f"--bin-dir={home}"]
    output = subprocess.check_output(arguments, env={**os.environ, "XDG_STATE_HOME": str(home)}, text=True)
    return Path(output.strip())


def pss_mb(pids: Collection[int]) -> float:
    """Returns the proportional set size of running processes, in megabytes. It divides each page among its users."""
    kibibytes = 0
    for pid in pids:
        rollup = Path(f"/proc/{pid}/smaps_rollup").read_text()
        kibibytes += int(rollup.partition("\nPss:")[2].split()[0])
    return kibibytes * 1024 / 1e6


def measure_up(packages: Path, state_dir: Path, *flags: str, new_keys: int = 0) -> tuple[float, float]:
    """Runs `kvcluster up`, writes keys of 1 KB, and runs `kvcluster down`.

    Returns:
        The wall time of `up`, and the CPU time of that command and of all processes that it starts, until it has exited.
    """
    command, flag = [*python_with(packages), "-m", "kvcluster"], f"--state-dir={state_dir}"
    before_s, began_s = exited_children_cpu_s(), time.perf_counter()
    subprocess.run([*command, "up", "--base-port=0", *flags, flag], check=True, stdout=subprocess.DEVNULL)
    try:
        wall_s = time.perf_counter() - began_s
        members = json.loads((state_dir / "cluster.json").read_text())["members"]
        times_s = wall_s, exited_children_cpu_s() - before_s + cpu_s(member["pid"] for member in members)
        with sync.connect(members[0]["client_url"]) as client:
            for first in range(0, new_keys, TXN_KEYS):
                client.txn(success=[PutOp(b"%d" % (first + number), os.urandom(1000)) for number in range(TXN_KEYS)])
        return times_s
    finally:
        subprocess.run([*command, "down", flag], check=True, stdout=subprocess.DEVNULL)


def measure_ups(packages: Path, keys: int) -> Figures:
    figures = {}
    with memory_dir() as state_dir:
        _, figures["up-cpu"] = measure_up(packages, state_dir, "--in-memory")
    with disk_dir() as state_dir, disk_dir() as data_dir:
        flag = f"--data-dir={data_dir}"
        figures["up-disk"], figures["up-disk-cpu"] = measure_up(packages, state_dir, flag, new_keys=keys)
        figures["up-large"], figures["up-large-cpu"] = measure_up(packages, state_dir, flag)
    return figures


def measure_store(side: Side) -> Figures:
    figures = {}
    for members in (1, 3):
        began_s = time.perf_counter()
        with start_store(side.packages, members) as store:
            figures[f"members-{members}"] = (time.perf_counter() - began_s) * 1e3
            if members == 3:
                figures["cpu"] = cpu_s(store.pids)
                figures["memory"] = pss_mb(store.pids)
    if side.packages is None:  # etcd has no such command, so its figure is that of its three members
        return figures | {"up-cpu": figures["cpu"]}
    return figures | measure_ups(side.packages, TXN_KEYS if side.is_quick else STORED_KEYS)


def measure_envtest(side: Side) -> Figures:
    with memory_dir() as home, memory_dir() as directory:
        if side.packages is None:
            binaries = {"etcd": etcd_binary(), "kube-apiserver": find_binary("kube-apiserver")}
        else:
            scripts = write_scripts("envtest", side.packages, home)
            binaries = {name: str(scripts / name) for name in ("etcd", "kube-apiserver")}

        with Environment(binaries, directory, [free_port() for _ in range(3)]) as environment:
            before_s = exited_children_cpu_s()
            began_s = time.perf_counter()
            environment.start_etcd()
            environment.start_api_server()
            figures = {"start": time.perf_counter() - began_s}
            pids = [process.pid for process in environment.processes.values()]
            help_s = exited_children_cpu_s() - before_s  # envtest first calls each binary with --help
            figures["cpu"] = help_s + cpu_s(pids)
            figures["memory"] = peak_rss_mb(pids)

            # The clients of a suite still have idle connections when envtest stops the binaries.
            with closing(environment.connect()) as connection:
                connection.request("GET", "/api/v1/namespaces/default")
                connection.getresponse().read()
                began_s = time.perf_counter()
                environment.stop("kube-apiserver")
                environment.stop("etcd")
                figures["stop"] = time.perf_counter() - began_s
    return figures


@contextmanager
def kind_cluster(script: Path, home: Path) -> Iterator[Collection[int]]:
    """Creates a cluster with our stand-in for kind, and yields the IDs of its processes."""
    flag = f"--kubeconfig={home / 'kubeconfig'}"
    subprocess.run([script, "--quiet", "create", "cluster", flag], check=True)
    try:
        state = json.loads((home / "kvcluster/kind/kind-kind/cluster.json").read_text())
        yield processes_of(state["members"][0]["pid"])
    finally:
        subprocess.run([script, "--quiet", "delete", "cluster", flag], check=True)


def measure_kind(side: Side) -> Figures:
    if side.packages is None:
        began_s = time.perf_counter()
        with kubernetes() as plane:
            return {"start": time.perf_counter() - began_s, "memory": rss_mb(plane.pids())}
    with memory_dir() as home:
        script = write_scripts("kind", side.packages, home) / "kind"
        began_s = time.perf_counter()
        with kind_cluster(script, home) as pids:
            return {"start": time.perf_counter() - began_s, "memory": rss_mb(pids)}


CASES = [
    Case(
        "startup-store",
        "How soon is a new store healthy?",
        measure_store,
        etcd_name,
        rows=[
            Row("members-1", "start of one member", "ms"),
            Row("members-3", "start of three members", "ms"),
            Row("cpu", "CPU time of three members until /health", "s"),
            Row("memory", "memory (PSS) of three new members", "MB"),
            Row("up-cpu", "CPU time of `kvcluster up`, with its members", "s"),
            Row("up-disk", "`kvcluster up` with its data on a disk", "s"),
            Row("up-disk-cpu", "CPU time of that command, with its members", "s"),
            Row("up-large", f"`kvcluster up` with {STORED_KEYS:,} keys of 1 KB on that disk", "s"),
            Row("up-large-cpu", "CPU time of that command, with its members", "s"),
        ],
        pairs=5,  # etcd waits for a random election timeout
    ),
    Case(
        "startup-envtest",
        "What do I save with the replacements for envtest's binaries?",
        measure_envtest,
        kubernetes_name,
        rows=[
            Row("start", "start of envtest's binaries", "s", is_common=True),
            Row("cpu", "CPU time of that start", "s"),
            Row("memory", "peak memory of envtest's binaries", "MB"),
            Row("stop", "stop of envtest's binaries", "s"),
        ],
    ),
    Case(
        "startup-kind",
        "What do I save with the stand-in for kind?",
        measure_kind,
        kubernetes_name,
        rows=[Row("start", "start of a whole cluster", "s"), Row("memory", "memory of a new cluster", "MB")],
        headlines=["start", "memory"],
    ),
]
