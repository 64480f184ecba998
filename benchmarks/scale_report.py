"""Fills in the table "Thousands of nodes" of README.md, for an older commit and the present one: `make bench NAME=scale`

    python -m benchmarks.scale_report BEFORE         # a commit; takes about half an hour

Both commits are installed in new environments, as users would. The compiled build is included if `make fast` has built it.

The speed of a shared host varies by a third from minute to minute. So the versions get their pods at the same time, on the same
core: then the ratio of their CPU times varies by a few percent. In the other measurements they alternate.
"""

from __future__ import annotations

import asyncio
import datetime
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TypeVar

from benchmarks.builds import COMPILED, PLANS
from benchmarks.control_planes import ControlPlane, up
from benchmarks.pairs import measure_plan, write, write_table
from benchmarks.scale import SCALED, STEP, Report, following
from benchmarks.servers import Server, etcd_name, etcd_server, kvcluster_server

T = TypeVar("T")
Pythons = Mapping[str, str]
"""The interpreter of each version: "before", "now" and perhaps "compiled"."""
Reports = Mapping[str, Report]

ROOT = Path(__file__).parent.parent
SIZES = (500, 1000, 2000, 5000)
NODES, MOST_NODES, MOST_PODS = 1000, SIZES[-1], 50_000
ROUNDS = 5
UPSTREAM = "original"
FURTHER_TESTS = 50

TEST = """
WEB = {
    "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
    "spec": {
        "replicas": 2, "selector": {"matchLabels": {"app": "web"}},
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": "nginx"}]}},
    },
}

def test_web(kube):
    kube.apply(WEB)
    kube.wait("deployment/web", "Available")

if __name__ == "__main__":
    import sys, time
    from apiserver import LocalCluster

    with LocalCluster() as kube:
        test_web(kube)
        began_s = time.process_time()
        for _ in range(int(sys.argv[1])):
            kube.reset()
            test_web(kube)
        print(time.process_time() - began_s)
"""
"""A pytest test that is also a script, which runs the test once and then as many more times as its argument."""


def install(commit: str, directory: Path) -> str:
    """Installs a commit and pytest in a new environment, with that commit's pins. Returns its interpreter."""
    source, python = directory / "source", str(directory / "bin/python")
    subprocess.run([sys.executable, "-m", "venv", directory], check=True)
    source.mkdir()
    files = subprocess.run(["git", "archive", commit], cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    subprocess.run(["tar", "-xC", source], input=files, check=True)
    pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-c", source / "constraints.txt"]
    subprocess.run([*pip, source, "pytest"], check=True)
    return python


def take_turns(
    versions: Mapping[str, T], measure: Callable[[T], dict[str, float]]
) -> dict[str, list[dict[str, float]]]:
    """Returns the results of each version in ROUNDS rounds, in alternating order."""
    found = defaultdict(list)
    for number in range(ROUNDS):
        for version in reversed([*versions]) if number % 2 else versions:
            found[version].append(measure(versions[version]))
    return found


def compare(
    openers: Mapping[str, Callable[[], AbstractContextManager[T]]],
    measure: Callable[[T], dict[str, float]],
    reports: Reports,
) -> None:
    """Reports the throughput of each version relative to UPSTREAM, as the median of the rounds."""

    def run(opener: Callable[[], AbstractContextManager[T]]) -> dict[str, float]:
        with opener() as server:
            return measure(server)

    found = take_turns(openers, run)
    upstream = found.pop(UPSTREAM)
    for version, rounds in found.items():
        for work in upstream[0]:
            ratios = [ours[work] / theirs[work] for ours, theirs in zip(rounds, upstream, strict=True)]
            reports[version].add(work, statistics.median(ratios), "times as many")


def measure_nodes(pythons: Pythons, reports: Reports) -> None:
    for nodes in SIZES:
        for version, python in pythons.items():
            try:
                with up(nodes, python=python) as plane:
                    reports[version].add(f"{nodes:,} nodes ready", plane.cpu_s(), "s of CPU")
            except RuntimeError as error:
                print(f"{version}: {error}", flush=True)


async def measure_pods(pythons: Pythons, reports: Reports) -> None:
    """Measures the CPU time per pod of all versions at the same time, on one core."""
    together = asyncio.Barrier(len(pythons))

    async def measure(plane: ControlPlane, report: Report, *, scales: bool) -> None:
        for pid in plane.pids():
            os.sched_setaffinity(pid, {max(os.sched_getaffinity(0))})
        async with following(plane, report, together) as pods:
            await pods.measure_idle(NODES)
            await (pods.scale(SCALED) if scales else pods.fill(STEP))

    for scales in (False, True):
        with ExitStack() as stack:
            planes = {version: stack.enter_context(up(NODES, python=python)) for version, python in pythons.items()}
            await asyncio.gather(*(measure(plane, reports[name], scales=scales) for name, plane in planes.items()))


async def measure_largest(python: str, report: Report) -> None:
    with up(MOST_NODES, python=python) as plane:
        found = Report("now")
        async with following(plane, found) as pods:
            await pods.measure_idle(MOST_NODES)
            command = ["kubectl", f"--kubeconfig={plane.kubeconfig}", "get", "nodes"]
            found.add("kubectl get nodes", statistics.median(run(command)[0] for _ in range(ROUNDS)), "s")
            await pods.fill(MOST_PODS)
        report.update({**found, **report})  # keeps the cost of the first pods on fewer nodes


def measure_txn(store: Server) -> dict[str, float]:
    plan = replace(PLANS["txn"], endpoints=list(store.endpoints), server_pids=list(store.pids))
    return {"txn": asyncio.run(measure_plan(plan)).throughput}


def run(command: list[str], directory: Path | None = None) -> tuple[float, float, bytes]:
    """Runs a command. Returns its elapsed time, CPU time and output. No bytecode is written, so each run is cold."""
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "1"}
    busy_s, began_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]), time.monotonic()
    output = subprocess.run(command, cwd=directory, env=environment, stdout=subprocess.PIPE, check=True).stdout
    return time.monotonic() - began_s, sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - busy_s, output


def measure_tests(directory: Path, python: str) -> dict[str, float]:
    (directory / "test_web.py").write_text(TEST)
    test_s = run([python, "-m", "pytest", "-q", "test_web.py"], directory)[1]
    script_s = run([python, "test_web.py", "0"], directory)[1]
    further_s = float(run([python, "test_web.py", str(FURTHER_TESTS)], directory)[2])
    return {"first test": test_s / script_s, "further test": further_s / FURTHER_TESTS * 1e3}


def table_rows(reports: Reports) -> Iterator[str]:
    before, now, compiled = (reports.get(version, Report()) for version in ("before", "now", "compiled"))

    def row(title: str, work: str, form: str) -> str:
        cells = [form.format(each[work]) if work in each else "" for each in (before, now, compiled)]
        if work.endswith("nodes ready") and work not in before:
            cells[0] = "timeout"
        return f"| {title} | {' | '.join(cells)} |"

    yield "| | before | now | compiled |"
    yield "|---|---|---|---|"
    for nodes in SIZES:
        yield row(f"{nodes:,} nodes ready, CPU time", f"{nodes:,} nodes ready", "{:.1f} s")
    for nodes in (NODES, MOST_NODES):
        yield row(f"{nodes:,} idle nodes, CPU usage (% of a core)", f"{nodes:,} idle nodes", "{:.1f} %")
    yield row("`kubectl get nodes` with 5,000 nodes", "kubectl get nodes", "{:.2f} s")
    yield row("CPU/pod until Running, 10,000 pods on 1,000 nodes", "pods 1 to 10,000, CPU/pod", "{:.2f} ms")
    yield row("CPU/pod until Running, last of 50,000 on 5,000 nodes", "pods 40,001 to 50,000, CPU/pod", "{:.2f} ms")
    yield row("memory with 10,000 pods on 1,000 nodes", "memory with 10,000 pods", "{:.0f} MB")
    yield row("memory with 50,000 pods on 5,000 nodes", "memory with 50,000 pods", "{:.0f} MB")
    for work in ("a Deployment of 5,000 pods, CPU/pod", "scale-down to 0, CPU/pod", "scale-up, CPU/pod"):
        yield row(work, work, "{:.2f} ms")
    yield row("first test with `kube`, CPU time relative to a script", "first test", "{:.2f} ×")
    yield row("each subsequent test, CPU time", "further test", "{:.0f} ms")
    yield row(f"txn, throughput relative to {etcd_name()}", "txn", "{:.2f} ×")


def measure_all(pythons: Pythons, directory: Path) -> Reports:
    reports = {version: Report(version) for version in pythons}
    pure = {version: pythons[version] for version in ("before", "now")}
    for version, rounds in take_turns(pure, partial(measure_tests, directory)).items():
        for work, unit in (("first test", "times a script"), ("further test", "ms of CPU")):
            reports[version].add(work, statistics.median(each[work] for each in rounds), unit)
    stores = {version: partial(kvcluster_server, python=python) for version, python in pythons.items()}
    compare({**stores, UPSTREAM: etcd_server}, measure_txn, reports)
    measure_nodes(pythons, reports)
    asyncio.run(measure_pods(pythons, reports))
    asyncio.run(measure_largest(pythons["now"], reports["now"]))
    return reports


def main(before: str) -> None:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        pythons = {"before": install(before, directory / "before"), "now": install("HEAD", directory / "now")}
        if COMPILED.exists():
            pythons["compiled"] = str(COMPILED)
        (directory / "tests").mkdir()
        reports = measure_all(pythons, directory / "tests")
    write("scale", {"work": "scale", "cpus": os.cpu_count(), **reports})
    head = f"{datetime.date.today().isoformat()}, {os.cpu_count()} CPUs. *Before* is commit {before}."
    write_table("scale", "\n".join([head, "", *table_rows(reports)]))


if __name__ == "__main__":
    main(*sys.argv[1:2])
