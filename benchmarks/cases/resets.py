"""The CPU time of a test with the fixture `kube`, which builds a new cluster for each test.

For the rows of single tests, a pytest process runs many equal tests. The time is that of all its threads, from the body of one
test to the body of a later one. So it includes setup, teardown, pytest's own work and the garbage collector, which also runs
once at the end.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from benchmarks.case import ROOT, Case, Figures, Row, Side
from benchmarks.cases.pipeline_crd import make_crd
from benchmarks.meters import CPU_TIME, Meter
from benchmarks.servers import exited_children_cpu_s, python_with

CRDS = 10
TESTS = 50
MANY_TESTS = """
import gc, json, os
import pytest
from benchmarks.meters import METERS

METER = METERS[os.environ["METER"]]
WARM_UP, TESTS = 3, int(os.environ["TESTS"])
repeated = pytest.mark.parametrize("number", range(WARM_UP + TESTS))
work_before, cpu_ms = {}, {}

def record(kind, number):
    if number == WARM_UP - 1:
        gc.collect()
        work_before[kind] = METER.read([os.getpid()])
    elif number == WARM_UP + TESTS - 1:
        gc.collect()
        cpu_ms[kind] = (METER.read([os.getpid()]) - work_before[kind]) / TESTS * 1e3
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


def write_suite(directory: Path) -> None:
    (directory / "crds").mkdir()
    for number in range(CRDS):
        (directory / f"crds/{number}.json").write_text(json.dumps(make_crd(f"bench{number}.example.com")))
    shutil.copy(ROOT / "examples/web.yaml", directory)
    (directory / "test_many.py").write_text(MANY_TESTS)
    (directory / "test_one.py").write_text(ONE_TEST)


def run_pytest(suite: Path, packages: Path, selection: str, tests: int, meter: Meter = CPU_TIME) -> None:
    """Runs the selected test `tests` times, with the packages in a directory. Raises RuntimeError if it fails."""
    environment = {**os.environ, "TESTS": str(tests), "METER": meter.name, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # pytest caches the modules that it rewrites, as for a user
    command = [*python_with(packages, meter), "-m", "pytest", "-q", "-p", "kvcluster.pytest_plugin", selection]
    meter.read([])  # the process measures itself, so in lockstep only its start can wait for the other side
    run = subprocess.run(command, cwd=suite, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    if run.returncode:
        raise RuntimeError(f"the tests failed with the packages in {packages}:\n{run.stdout}")


def measure(side: Side) -> Figures:
    assert side.packages is not None
    tests = 1 if side.is_quick else TESTS // side.meter.size_divisor
    cpu_ms: Figures = {}
    with tempfile.TemporaryDirectory() as directory:
        suite = Path(directory)
        write_suite(suite)
        # Each kind has its own process, because what one leaves in memory slows the garbage collector for the next.
        for kind in ("write", "crds", "web"):
            run_pytest(suite, side.packages, f"test_many.py::test_{kind}", tests, side.meter)
            cpu_ms |= json.loads((suite / "cpu_ms.json").read_text())

        before_s = exited_children_cpu_s()
        run_pytest(suite, side.packages, "test_one.py", tests=1)
        cpu_ms["process"] = (exited_children_cpu_s() - before_s) * 1e3
    return cpu_ms


TEST_ROWS = [
    Row("write", "a test that applies a ConfigMap", "ms"),
    Row("crds", f"the same, with {CRDS} large CRDs in `apply=`", "ms"),
    Row("web", "a test that applies examples/web.yaml, and waits", "ms"),
]
CASE = Case(
    "resets",
    "What does a test with the fixture `kube` cost?",
    measure,
    describe_peer=None,
    rows=[*TEST_ROWS, Row("process", "a whole pytest process with one test of the first kind", "ms")],
    metered_rows=TEST_ROWS,
)
