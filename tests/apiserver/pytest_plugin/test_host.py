"""The pytest plugin's footprint: it does not affect runs without our fixtures, and keeps others small and fast."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from apiserver.cluster.kubeconfig import write_kubeconfig
from tests.helpers.processes import RUN_PYTEST

ROOT = Path(__file__).resolve().parents[3]
MAX_GROWTH_BYTES = 10_000

WEB = """
WEB = {
    "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
    "spec": {
        "replicas": 2, "selector": {"matchLabels": {"app": "web"}},
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": "nginx"}]}},
    },
}

def deploy(kube):
    kube.apply(WEB)
    kube.wait("deployment/web", "Available")
"""
PLUGIN = {
    "kvcluster",
    "kvcluster.pytest_plugin",
    "kvcluster.testing",
    "kvcluster.testing.pytest_internals",
    "kvcluster.testing.pytest_run",
}
"""The modules that every run of every project loads."""


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty project, in which pytest finds our plugin as if our wheel were installed, with the list of its packages."""
    plugins = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["entry-points"]["pytest11"]
    info = tmp_path / "site/kvcluster-0.dist-info"
    info.mkdir(parents=True)
    (info / "METADATA").write_text("Name: kvcluster\nVersion: 0\n")
    (info / "entry_points.txt").write_text(f"[pytest11]\nkvcluster = {plugins['kvcluster']}\n")
    (info / "RECORD").write_text("apiserver/__init__.py,,\nkvcluster/__init__.py,,\n")
    for package in ("apiserver", "kvcluster"):
        (info.parent / package).symlink_to(ROOT / package)
    monkeypatch.setenv("PYTHONPATH", str(info.parent), prepend=os.pathsep)
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)
    (tmp_path / "project").mkdir()
    return tmp_path / "project"


def run_pytest(project: Path, suite: str, *options: str) -> str:
    (project / "test_suite.py").write_text(f"PLUGIN = {PLUGIN!r}\n{suite}")
    return subprocess.run(
        [*RUN_PYTEST, *options], cwd=project, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ).stdout


def test_a_run_without_our_fixtures_loads_only_the_plugin(project: Path):
    suite = """
import sys

def test_fails():
    assert False

def test_process():
    ours = {name for name in sys.modules if name.startswith(("apiserver", "kvcluster"))}
    assert ours == PLUGIN
    assert not [finder for finder in sys.meta_path if "kvcluster" in finder.__module__]
"""
    report = run_pytest(project, suite)
    assert "1 failed, 1 passed" in report, report


@pytest.mark.integration
def test_a_project_can_have_its_own_package_apiserver(project: Path):
    (project / "apiserver").mkdir()
    (project / "apiserver/__init__.py").write_text("NAME = 'theirs'")
    suite = """
import apiserver

def test_own_package():
    assert apiserver.NAME == "theirs"
    assert type(apiserver.__loader__).__name__ == "SourceFileLoader", "pytest has rewritten it"

def test_etcd(etcd):
    assert etcd.keys() == []

def test_kube(kube):
    pass
"""
    report = run_pytest(project, suite)
    assert "2 passed, 1 error" in report, report
    assert f"the package apiserver of kvcluster, but {project}/apiserver/__init__.py hides it" in report


@pytest.mark.integration
def test_pytest_rewrites_only_the_plugin(project: Path):
    """It would rewrite hundreds for the first test of each new environment, because an installed package has a plugin."""
    suite = """
import gc, sys

def test_modules(kube):
    kube.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}})
    ours = [module for name, module in sys.modules.items() if name.startswith(("apiserver", "kvcluster"))]
    assert len(ours) > 100
    rewritten = {module.__name__ for module in ours if "Rewriting" in type(module.__loader__).__name__}
    # pytest loads these to find the plugin.
    assert rewritten <= PLUGIN
    assert gc.get_freeze_count() == 0
"""
    report = run_pytest(project, suite)
    assert "1 passed" in report, report


@pytest.mark.integration
def test_the_settings_of_a_project_apply_although_the_kubeconfig_is_elsewhere(project: Path):
    """pytest takes the value of a plugin's option for a test path when it looks for pytest.ini."""
    kubeconfig = project.parent / "kubeconfig"
    write_kubeconfig(kubeconfig, "http://127.0.0.1:1")
    (project / "pytest.ini").write_text("[pytest]\naddopts = -k 'not destructive'")
    (project / "conftest.py").write_text("def pytest_addoption(parser): parser.addoption('--color-of-site')")
    suite = "def test_harmless(): pass\ndef test_destructive(): pass"
    report = run_pytest(project, suite, f"--kvcluster-kubeconfig={kubeconfig}", "--color-of-site=blue")
    assert "1 passed, 1 deselected" in report, report
    report = run_pytest(project, suite, "--kvcluster-kubeconfig", str(kubeconfig))
    assert f"write --kvcluster-kubeconfig={kubeconfig}" in report and "passed" not in report, report


def read_default_gc_threshold() -> str:
    """Returns the thresholds of the garbage collector in a new process, such as "(700, 10, 10)"."""
    command = [sys.executable, "-c", "import gc; print(gc.get_threshold())"]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def measure_growth(project: Path, measure: str, count: int) -> int:
    """Runs so many tests. Returns what each of the second half has added. measure: a function of host_process.py."""
    suite = f"""{WEB}
import gc, pytest
from tests.apiserver.cluster.host_process import {measure}

# A user's process has Python's defaults. With the threshold of RUN_PYTEST, the oldest generation is not collected even once
# in 2,000 tests, so garbage would count as growth.
gc.set_threshold(*{read_default_gc_threshold()})
sizes = []

@pytest.mark.parametrize("number", range(1, {count} + 1))
def test_web(kube, number):
    if number % {count // 2} == 0:
        kube.settle()  # while components restart after the reset, they have hundreds of objects more
        sizes.append({measure}())
    deploy(kube)

def test_print():
    print("growth:", (sizes[1] - sizes[0]) // {count // 2})
"""
    report = run_pytest(project, suite, "-s", "-o", f'pythonpath="{ROOT}"')
    assert f"{count + 1} passed" in report, report
    return int(re.findall(r"growth: (\S+)", report)[0])


@pytest.mark.integration
def test_tests_with_the_fixture_leave_no_objects_behind(project: Path):
    """The cheap variant of the next test. The number of timers varies a little; a leaked scheduler has 200 objects."""
    assert measure_growth(project, "count_objects", 20) < 20


@pytest.mark.slow(of="test_tests_with_the_fixture_leave_no_objects_behind")
@pytest.mark.timeout(900)
def test_memory_stays_level_over_2000_tests(project: Path):
    growth_bytes = measure_growth(project, "resident_bytes", 2000)
    print(f"{growth_bytes} bytes for each test")
    assert growth_bytes < MAX_GROWTH_BYTES
