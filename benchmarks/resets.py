"""Measures the CPU time of a test with the fixture `kube`, in pairs with an older commit.

    make bench-resets
    python -m benchmarks.resets [BEFORE [PAIRS [TESTS]]]

Each run is a pytest process with TESTS equal tests of each kind. It measures all but the first WARM_UP of them, including
pytest's own work. A ratio is the median of the pairs. The older commit has no `apply`, so it does not run "crds".
"""

from __future__ import annotations

import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from apiserver.objects.meta import Object
from benchmarks.pairs import write, write_table
from benchmarks.pipeline_crd import make_crd

ROOT = Path(__file__).parent.parent
CRDS = 10
MORE_EMPTY_TESTS = 10
"""Empty tests run this many times as often, so that their cost includes the restore that is due every half second."""
SUITE = """
import json, os, time
import pytest

WARM_UP, TESTS, EMPTY_TESTS = 3, int(os.environ["TESTS"]), int(os.environ["EMPTY_TESTS"])
repeated = pytest.mark.parametrize("number", range(WARM_UP + TESTS))
repeated_empty = pytest.mark.parametrize("number", range(WARM_UP + EMPTY_TESTS))
with_crds = pytest.mark.kube(apply=["crds"])
began_s, cpu_ms = {}, {}

def record(kind, number, count=TESTS):
    if number == WARM_UP - 1:
        began_s[kind] = time.process_time()
    elif number == WARM_UP + count - 1:
        cpu_ms[kind] = (time.process_time() - began_s[kind]) / count * 1e3
        with open("cpu_ms.json", "w") as file:
            json.dump(cpu_ms, file)

@repeated_empty
def test_empty(kube, number):
    record("empty", number, EMPTY_TESTS)

@repeated
def test_write(kube, number):
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}})
    record("write", number)

@repeated
def test_web(kube, number):
    kube.apply("web.yaml")
    kube.wait("deployment/web", "Available")
    record("web", number)

@with_crds
@repeated_empty
def test_crds(kube, number):
    record("crds", number, EMPTY_TESTS)

@with_crds
@repeated
def test_crds_write(kube, number):
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}})
    record("crds_write", number)
"""
ROWS = {
    "empty": ("an empty test", "before", "empty"),
    "write": ("a test that creates a ConfigMap", "before", "write"),
    "web": ("a test that applies examples/web.yaml and waits", "before", "web"),
    "crds": (f"an empty test with {CRDS} large CRDs in `apply`", "now", "empty"),
    "crds_write": ("a test that creates a ConfigMap, with these CRDs", "now", "write"),
}
"""For each kind of test: its title, and the version and kind that it is compared with."""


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
    (directory / "test_costs.py").write_text(SUITE)


def extract(commit: str, directory: Path) -> Path:
    """Writes the packages of a commit into a new directory, and returns it."""
    directory.mkdir()
    files = subprocess.run(
        ["git", "archive", commit, "apiserver", "kvcluster"], cwd=ROOT, stdout=subprocess.PIPE, check=True
    )
    subprocess.run(["tar", "-xC", directory], input=files.stdout, check=True)
    return directory


def measure(suite: Path, packages: Path, tests: int) -> dict[str, float]:
    """Runs the suite with the packages in a directory. Returns the CPU time of each kind of test, in milliseconds."""
    environment = {
        **os.environ,
        "PYTHONPATH": str(packages),
        "TESTS": str(tests),
        "EMPTY_TESTS": str(tests * MORE_EMPTY_TESTS if packages == ROOT else tests),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }
    selection = [] if packages == ROOT else ["-k", "not crds"]
    command = [sys.executable, "-m", "pytest", "-q", "-p", "kvcluster.pytest_plugin", *selection]
    subprocess.run(command, cwd=suite, env=environment, stdout=subprocess.DEVNULL, check=True)
    cpu_ms: dict[str, float] = json.loads((suite / "cpu_ms.json").read_text())
    return cpu_ms


def main(before: str = "a0532f1b", pairs: str = "5", tests: str = "100") -> None:
    runs: list[dict[str, dict[str, float]]] = []
    with tempfile.TemporaryDirectory() as name:
        suite = Path(name, "suite")
        write_suite(suite)
        versions = [("before", extract(before, Path(name, "before"))), ("now", ROOT)]
        for _ in range(int(pairs)):
            runs.append({version: measure(suite, packages, int(tests)) for version, packages in versions})
            versions.reverse()  # the host's speed may drift
    write("resets", {"work": "resets", "before": before, "tests": int(tests), "cpu_ms": runs})
    rows = ["| test | CPU time | compared with | ratio |", "|---|---|---|---|"]
    for kind, (title, version, other) in ROWS.items():
        cpu_ms = statistics.median(run["now"][kind] for run in runs)
        ratio = statistics.median(run["now"][kind] / run[version][other] for run in runs)
        reference = f"commit {before}" if version == "before" else "the same test without CRDs"
        rows.append(f"| {title} | {cpu_ms:.1f} ms | {reference} | {ratio:.2f} |")
    write_table("resets", "\n".join(rows))
    print("\n".join(rows))


if __name__ == "__main__":
    main(*sys.argv[1:4])
