"""The Python and YAML snippets of README.md and docs/ work, and the commands and flags that these pages name exist."""

from __future__ import annotations

import functools
import io
import os
import re
import shutil
import subprocess
import sys
import tomllib
from contextlib import redirect_stdout, suppress
from pathlib import Path

import pytest
import yaml
from packaging.specifiers import SpecifierSet

from apiserver.cli.app import app as apiserver_app
from kvcluster.cli.app import app as kvcluster_app
from kvcluster.cli.serving import main_serve
from tests.helpers.guides import list_pages
from tests.helpers.processes import RUN_PYTEST, run_etcd
from tests.helpers.waiting import WAIT_S

ROOT = Path(__file__).resolve().parents[2]
PAGES = [ROOT / "README.md", *list_pages()]
LIFECYCLE_PAGE = ROOT / "docs/operator-lifecycle.md"
"""Its snippets form one test file and start processes, so test_operator_lifecycle_integration.py runs them."""
SNIPPET = re.compile(r"^```(\w+)\n(.*?)^```", re.M | re.S)
TEST = re.compile(r"^(async )?def test_", re.M)
"""Pytest runs the snippets that contain a test function."""
OUTPUT = re.compile(r'^```text title="output"\n(.*?)^```', re.M | re.S)
"""What a page shows as the output of its snippets."""
ETCD_URL = "http://127.0.0.1:12379"
"""The address at which the pages tell the reader to start a real etcd. The tests replace it with that of their own etcd."""


def snippets(language: str) -> list[pytest.param]:
    """The snippets in one language, with ids such as "bench.md-2"."""
    found = []
    for page in PAGES:
        for number, match in enumerate(SNIPPET.finditer(page.read_text()), 1):
            if match[1] == language and (page, language) != (LIFECYCLE_PAGE, "python"):
                directory = "reference_" if page.parent.name == "reference" else ""  # a guide may have the same name
                found.append(pytest.param(match[2], id=f"{directory}{page.name}-{number}"))
    return found


def scripts() -> dict[str, str]:
    """One script for each page: its Python snippets without test functions. They may use names from earlier snippets."""
    found: dict[str, str] = {}
    for snippet in snippets("python"):
        if not TEST.search(snippet.values[0]):
            page = snippet.id.rpartition("-")[0]
            found[page] = found.get(page, "") + snippet.values[0]
    return found


RUN_SCRIPTS = """
import os, runpy, sys
from apiserver import LocalCluster
from apiserver.server.http.transport.connections import HttpServer
from kvcluster.support.process.fast_exit import fast_exit

failed = []
for script in sys.argv[1:]:
    if os.fork() == 0:
        os.chdir(os.path.dirname(script))
        with fast_exit():
            runpy.run_path(script, run_name="__main__")
        sys.exit()
    if os.wait()[1]:
        failed.append(script)
sys.exit(f"failed: {failed}" if failed else 0)
"""
"""Runs each script in a fork of one process, because loading the modules takes longer than the scripts."""


@pytest.mark.integration
def test_python_snippets_run(tmp_path: Path):
    environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT), "HOME": str(tmp_path)}
    with run_etcd(tmp_path / "etcd") as url:
        files = []
        for page, script in scripts().items():
            files.append(tmp_path / page / "script.py")
            files[-1].parent.mkdir()
            files[-1].write_text(script.replace(ETCD_URL, url))
        run = subprocess.run(
            [sys.executable, "-W", "error::DeprecationWarning:__main__", "-c", RUN_SCRIPTS, *map(str, files)],
            cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=WAIT_S, check=False,
        )  # fmt: skip
    assert run.returncode == 0, run.stderr
    shown = "".join(OUTPUT.findall((ROOT / "docs/apiserver-embedding.md").read_text()))
    assert shown and shown in run.stdout


MANY_NODES, MANY_PODS = "nodes=5000", '"replicas": 500'


def list_test_files() -> dict[str, dict[str, str]]:
    """For each page, its snippets for test files and for conftest.py, by file name."""
    found: dict[str, dict[str, str]] = {}
    for number, snippet in enumerate(snippets("python")):
        code = snippet.values[0]
        if TEST.search(code) or code.startswith("# conftest.py"):
            file = f"test_{number}.py" if TEST.search(code) else "conftest.py"
            found.setdefault(snippet.id.partition(".")[0], {})[file] = code
    return found


@pytest.mark.integration
def test_snippets_with_tests_pass(tmp_path: Path):
    """In a new directory without settings of pytest, as for a reader."""
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    for page, files in list_test_files().items():
        (tmp_path / page).mkdir()
        for file, code in files.items():
            smaller = code.replace(MANY_NODES, "nodes=12").replace(MANY_PODS, '"replicas": 24')
            (tmp_path / page / file).write_text(smaller)
    command = [*RUN_PYTEST, "-p", "tests.plugins.strict_skips", "--ignore=examples"]
    run = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=WAIT_S)
    assert run.returncode == 0, run.stdout + run.stderr


@pytest.mark.slow(of="test_snippets_with_tests_pass")
def test_snippets_with_thousands_of_nodes_pass(tmp_path: Path):
    codes = [code for files in list_test_files().values() for code in files.values() if MANY_NODES in code]
    assert codes
    for number, code in enumerate(codes):
        (tmp_path / f"test_{number}.py").write_text(code)
    run = subprocess.run(RUN_PYTEST, cwd=tmp_path, capture_output=True, text=True)
    assert run.returncode == 0, run.stdout + run.stderr


@pytest.mark.parametrize("text", snippets("yaml"))
def test_yaml_snippets_are_valid(text: str):
    documents = list(yaml.safe_load_all(text))
    if isinstance(
        documents[0], list
    ):  # a scenario of `apiserver explore`, or its accepted alarms; its tests check the keys
        documents = documents[0]
    assert all(isinstance(document, dict) for document in documents)
    for document in documents:
        if document.get("kind") == "KubeSchedulerConfiguration":
            from apiserver.scheduler import parse_config

            parse_config(document)


COMMAND = re.compile(
    r"^(?:    |\| `)((?:kvcluster bench sweep|kvcluster bench|kvcluster snapshot|apiserver scheduler) [a-z][a-z-]*"
    r"|(?:kvcluster|apiserver) [a-z-]+)(.*)"
)


def commands() -> list[tuple[str, str]]:
    """(command, flag) for each flag in the lines that start with a command of this project; the flag may be ""."""
    found = set()
    for page in PAGES:
        for line in page.read_text().splitlines():
            match = COMMAND.match(line)
            if match:
                flags = re.findall(r"--[a-z][a-z-]*", match[2].partition(" -- ")[0])  # another command may follow
                found.update((match[1], flag) for flag in flags or [""])
    return sorted(found)


@functools.cache
def read_help(command: str) -> str:
    """The output of a command with --help-all. Runs in this process, because forty processes would take half a minute."""
    executable, *subcommands = command.split()
    if command == "kvcluster serve":
        main, arguments = main_serve, ["--help-all"]  # not a click command
    else:
        main, arguments = (
            {"kvcluster": kvcluster_app, "apiserver": apiserver_app}[executable],
            [*subcommands, "--help-all"],
        )
    with redirect_stdout(io.StringIO()) as printed, suppress(SystemExit):
        main(arguments)
    return printed.getvalue()


@pytest.mark.parametrize(("command", "flag"), commands())
def test_commands_and_flags_exist(command: str, flag: str, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("COLUMNS", "200")
    assert (flag or "Usage: ") in read_help(command)


def test_each_workflow_sets_up_the_python_of_the_project_before_it_installs_the_project():
    """A runner's own Python is older than `requires-python` allows."""
    recipes = [parts for page in PAGES if len(parts := page.read_text().split("run: pip install ./.kvcluster")) > 1]
    assert len(recipes) >= 4
    for parts in recipes:
        for before in parts[:-1]:
            assert "python-version-file: .kvcluster/.python-version" in before.rpartition("steps:")[2]
    required = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["requires-python"]
    assert (ROOT / ".python-version").read_text().strip() in SpecifierSet(required)


@pytest.mark.integration
@pytest.mark.skipif(not shutil.which("actionlint"), reason="actionlint is missing: python tools/binaries actionlint")
def test_actionlint_accepts_each_workflow():
    blocks = [block for page in PAGES for block in re.findall(r"^```yaml.*?\n(.*?)^```", page.read_text(), re.M | re.S)]
    workflows = [block for block in blocks if "runs-on:" in block]
    assert len(workflows) >= 3
    for workflow in workflows:
        run = subprocess.run(["actionlint", "-"], input=workflow, capture_output=True, text=True, timeout=WAIT_S)
        assert run.returncode == 0, run.stdout + run.stderr
