"""The CPU time of a test with the fixture `kube`, which builds a new cluster for each test.

For the rows of single tests, a pytest process runs many equal tests. The time is that of all its threads, from the body of one
test to the body of a later one. So it includes setup, teardown, pytest's own work and the garbage collector, which also runs
once at the end.

The rows about `apply=` and `install=` are wall times instead, because they show whether a test sleeps before it begins.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from apiserver.client import Object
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
STARTS = {
    "job": "a Job in `apply=`",
    "jobs": "20 Jobs in `apply=`",
    "autoscaler": "a Deployment and its HPA in `apply=`",
    "volume": "a pod whose volume is missing in `apply=`",
    "chart": "a chart with one Job in `install=`",
    "large-chart": "a chart with 20 Jobs in `install=`",
}
STARTING_TESTS = """
import json, os, statistics, time
import pytest

ARGUMENTS = json.load(open("starts.json"))
STARTS = [pytest.param(kind, marks=pytest.mark.kube(**arguments)) for kind, arguments in ARGUMENTS.items()]
wall_ms = {kind: [] for kind in ARGUMENTS}

@pytest.mark.parametrize("number", range(1 + int(os.environ["TESTS"])))
@pytest.mark.parametrize("kind", STARTS)
def test_start(request, kind, number):
    began_s = time.perf_counter()
    kube = request.getfixturevalue("kube")
    if number:  # the first test loads modules, and renders the chart
        wall_ms[kind].append((time.perf_counter() - began_s) * 1e3)
    assert kube.list("pods") and all(job["status"]["succeeded"] for job in kube.list("jobs"))

def test_save():
    with open("wall_ms.json", "w") as file:
        json.dump({kind: statistics.median(times_ms) for kind, times_ms in wall_ms.items()}, file)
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


def write_starts(directory: Path) -> None:
    """Writes the tests of `STARTS`, their charts, and the arguments of their markers."""

    def build(api_version: str, kind: str, name: str, **spec: object) -> Object:
        return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}

    container = {"name": "main", "image": "example.com/app:1"}
    template = {"spec": {"restartPolicy": "Never", "containers": [container]}}
    jobs = [build("batch/v1", "Job", f"job-{number}", template=template) for number in range(20)]
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    autoscaler = build("autoscaling/v2", "HorizontalPodAutoscaler", "web", maxReplicas=5, scaleTargetRef=target)
    mounting = {**container, "volumeMounts": [{"name": "tls", "mountPath": "/tls"}]}
    pod = build("v1", "Pod", "web", containers=[mounting], volumes=[{"name": "tls", "secret": {"secretName": "later"}}])
    for chart, objects in (("chart", jobs[:1]), ("large-chart", jobs)):
        (directory / chart / "templates").mkdir(parents=True)
        (directory / chart / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
        for obj in objects:
            (directory / chart / f"templates/{obj['metadata']['name']}.yaml").write_text(json.dumps(obj, indent=1))

    arguments = {
        "job": {"apply": jobs[:1]},
        "jobs": {"apply": jobs},
        "autoscaler": {"apply": ["web.yaml", autoscaler]},
        "volume": {"apply": [pod]},
        "chart": {"install": "chart"},
        "large-chart": {"install": "large-chart"},
    }
    (directory / "starts.json").write_text(json.dumps(arguments))
    (directory / "test_starts.py").write_text(STARTING_TESTS)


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
        if side.meter is not CPU_TIME:
            return cpu_ms

        write_starts(suite)
        run_pytest(suite, side.packages, "test_starts.py", tests=1 if side.is_quick else 5)
        wall_ms: Figures = json.loads((suite / "wall_ms.json").read_text())
    return cpu_ms | wall_ms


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
    rows=[
        *TEST_ROWS,
        Row("process", "a whole pytest process with one test of the first kind", "ms"),
        *(Row(kind, f"wall time until a test begins, with {title}", "ms") for kind, title in STARTS.items()),
    ],
    metered_rows=TEST_ROWS,
)
