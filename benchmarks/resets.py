"""Measures the CPU time of a test with the fixture `kube`, in pairs with an older commit.

    make bench NAME=resets
    python -m benchmarks.resets [--before COMMIT_OR_DIRECTORY] [--pairs 5] [--tests 100] [--rows write crds web process]

For the rows of single tests, a pytest process runs many equal tests. The time is that of all its threads,
from the body of one test to the body of a later one. So it includes setup, teardown, pytest's own work and the garbage
collector, which also runs once at the end. The row "process" is a whole pytest process with one test. A ratio is the
median of the pairs. Only a run with all defaults updates the table in README.md.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from apiserver.objects.meta import Object
from benchmarks.pairs import write, write_table
from benchmarks.pipeline_crd import make_crd

ROOT = Path(__file__).parent.parent
BEFORE = "5927dad4"
"""The last commit in which tests shared a cluster, which was reset between them."""
CRDS = 10
PROCESSES = 3
"""The processes of which one measurement of the row "process" is the median."""
MANY_TESTS = """
import gc, json, os, time
import pytest

WARM_UP, TESTS = 3, int(os.environ["TESTS"])
repeated = pytest.mark.parametrize("number", range(WARM_UP + TESTS))
began_s, cpu_ms = {}, {}

def record(kind, number):
    if number == WARM_UP - 1:
        gc.collect()
        began_s[kind] = time.process_time()
    elif number == WARM_UP + TESTS - 1:
        gc.collect()
        cpu_ms[kind] = (time.process_time() - began_s[kind]) / TESTS * 1e3
        with open("cpu_ms.json", "w") as file:
            json.dump(cpu_ms, file)

@repeated
def test_write(kube, number):
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}})
    record("write", number)

@pytest.mark.kube(apply=["crds"])
@repeated
def test_crds(kube, number):
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}})
    record("crds", number)

@repeated
def test_web(kube, number):
    kube.apply("web.yaml")
    kube.wait("deployment/web", "Available")
    record("web", number)
"""
ONE_TEST = """
def test_write(kube):
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}})
"""


class Row(NamedTuple):
    """A row of the table. It is compared with the row `reference` of this commit, or else with the older commit."""

    title: str
    target: float
    reference: str = ""


ROWS = {
    "write": Row("applies a ConfigMap", 0.5),
    "web": Row("applies examples/web.yaml, and waits", 0.8),
    "crds": Row(f"the first, with {CRDS} large CRDs in `apply=`", 1.3, reference="write"),
    "process": Row("a whole process with one test of the first kind", 0.7),
}
Run = dict[str, dict[str, float]]
"""The CPU times of one pair in milliseconds, by version ("before" or "now") and row."""


def build_crd(number: int) -> Object:
    crd = make_crd()
    group = crd["spec"]["group"] = f"bench{number}.example.com"
    crd["metadata"]["name"] = f"pipelines.{group}"
    return crd


def write_suite(directory: Path) -> None:
    (directory / "crds").mkdir(parents=True)
    for number in range(CRDS):
        (directory / f"crds/{number}.json").write_text(json.dumps(build_crd(number)))
    shutil.copy(ROOT / "examples/web.yaml", directory)
    (directory / "test_many.py").write_text(MANY_TESTS)
    (directory / "test_one.py").write_text(ONE_TEST)


def find_packages(before: str, directory: Path) -> Path:
    """Returns `before` if it is a checkout. Otherwise writes the packages of that commit into a new directory."""
    if Path(before, "apiserver").is_dir():
        return Path(before).resolve()
    directory.mkdir()
    files = subprocess.run(
        ["git", "archive", before, "apiserver", "kvcluster"], cwd=ROOT, stdout=subprocess.PIPE, check=True
    )
    subprocess.run(["tar", "-xC", directory], input=files.stdout, check=True)
    return directory


def run_pytest(suite: Path, packages: Path, selection: list[str], tests: int = 0) -> float:
    """Runs tests with the packages in a directory. Returns the CPU time of the process, in milliseconds."""
    environment = {
        **os.environ,
        "PYTHONPATH": str(packages),
        "TESTS": str(tests),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package has its bytecode
    command = [sys.executable, "-m", "pytest", "-q", "-p", "kvcluster.pytest_plugin", *selection]
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    result = subprocess.run(command, cwd=suite, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    if result.returncode:
        raise RuntimeError(f"the tests have failed with the packages in {packages}:\n{result.stdout}")
    return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1e3


def measure(suite: Path, packages: Path, rows: Collection[str], tests: int) -> dict[str, float]:
    """Returns the CPU time of each row, in milliseconds."""
    cpu_ms: dict[str, float] = {}
    for row in ("write", "crds", "web"):
        if (
            row in rows
        ):  # a process for each, because what one leaves in memory slows the garbage collector for the next
            run_pytest(suite, packages, [f"test_many.py::test_{row}"], tests)
            cpu_ms |= json.loads((suite / "cpu_ms.json").read_text())
    if "process" in rows:
        run_pytest(suite, packages, ["test_one.py"])  # writes the bytecode
        cpu_ms["process"] = statistics.median(run_pytest(suite, packages, ["test_one.py"]) for _ in range(PROCESSES))
    return cpu_ms


def format_table(runs: list[Run], rows: Collection[str]) -> str:
    lines = ["| test | CPU time | compared with | median ratio | pair ratios | target |", "|---|---|---|---|---|---|"]
    for name, row in ROWS.items():
        if name in rows:
            ours = [run["now"][name] for run in runs]
            others = [run["now"][row.reference] if row.reference else run["before"][name] for run in runs]
            ratios = [our_ms / other_ms for our_ms, other_ms in zip(ours, others, strict=True)]
            reference = f"{statistics.median(others):.1f} ms {'without CRDs' if row.reference else 'with a reset'}"
            lines.append(
                f"| {row.title} | {statistics.median(ours):.1f} ms | {reference} | **{statistics.median(ratios):.2f}** "
                f"| {', '.join(f'{ratio:.2f}' for ratio in ratios)} | ≤ {row.target} |"
            )
    return "\n".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the CPU time of a test with the fixture `kube`.")
    parser.add_argument("--before", default=BEFORE, help="a commit, or the directory of a checkout")
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument("--tests", type=int, default=100, help="the tests in one process")
    parser.add_argument("--rows", nargs="+", choices=list(ROWS), default=list(ROWS))
    options = parser.parse_args()
    rows = {*options.rows, *(ROWS[name].reference or name for name in options.rows)}
    measured = {"before": {name for name in rows if not ROWS[name].reference}, "now": rows}
    runs: list[Run] = []
    with tempfile.TemporaryDirectory() as name:
        suite = Path(name, "suite")
        write_suite(suite)
        versions = [("before", find_packages(options.before, Path(name, "before"))), ("now", ROOT)]
        for _ in range(options.pairs):
            runs.append({version: measure(suite, path, measured[version], options.tests) for version, path in versions})
            versions.reverse()  # the host's speed may drift
    table = format_table(runs, rows)
    print(table)
    if options == parser.parse_args([]):
        write("resets", {"work": "resets", "before": options.before, "tests": options.tests, "cpu_ms": runs})
        write_table("resets", table)


if __name__ == "__main__":
    main()
