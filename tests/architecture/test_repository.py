"""The repository is complete: generated files, exports and dependencies."""

from __future__ import annotations

import importlib
import json
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from apiserver.config import KUBERNETES_VERSION
from apiserver.features import RELEASES
from tests.helpers.guides import list_pages

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.integration
def test_generated_protobuf_code_is_up_to_date():
    """kvcluster/pb is generated from proto/*.proto."""
    run = subprocess.run(
        [sys.executable, ROOT / "proto/build.py", "--check"], capture_output=True, text=True, check=False
    )
    assert run.returncode == 0, run.stdout + run.stderr


def test_tables_about_kubernetes_are_up_to_date():
    """They are made from the packages in tools/kinds.txt, and the server names the same version."""
    command = [sys.executable, ROOT / "tools/build_kinds.py", "--check"]
    run = subprocess.run(command, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stdout + run.stderr
    table = json.loads((ROOT / "apiserver/objects/kinds/schemas.json").read_text())
    assert table["kubernetes"] == KUBERNETES_VERSION
    assert [*reversed(table["older"])] == [*RELEASES][:-1]


def test_the_documentation_names_the_version_of_kubernetes_that_is_served():
    """Older versions are those `since` which something is as it is."""
    for path in [ROOT / "README.md", *list_pages()]:
        named = re.findall(r"(?<!since\s)Kubernetes\s1\.(\d+)", path.read_text())
        assert {f"1.{minor}" for minor in named} <= {*RELEASES}, path


def _packages() -> list[object]:
    names: list[object] = []
    for top in ("kvcluster", "apiserver"):
        for path in sorted((ROOT / top).rglob("__init__.py")):
            name = ".".join(path.relative_to(ROOT).parent.parts)
            if name == "apiserver":  # it also exports names of the applications
                names.append(pytest.param(name, marks=pytest.mark.integration))
            else:
                names.append(name)
    return names


@pytest.mark.parametrize("name", _packages())
def test_packages_have_a_docstring_and_all_their_exports(name: str):
    module = importlib.import_module(name)
    if name == "kvcluster.pb":
        return
    assert module.__doc__, f"{name} has no docstring"
    for public in getattr(module, "__all__", []):
        assert hasattr(module, public), f"{name}.__all__ contains {public}, which does not exist"


def test_dependencies_have_upper_bounds_and_tested_versions():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    locked = {
        re.split(r"[=<>]", line)[0].lower().replace("_", "-")
        for line in (ROOT / "constraints.txt").read_text().splitlines()
        if line and not line.startswith("#")
    }
    optional = project["optional-dependencies"]
    requirements = {*project["dependencies"], *optional["test"], *optional["integration"], *optional["lint"]}
    for requirement in requirements - {"kvcluster[test]"}:
        spec = requirement.split(";")[0]
        name = re.split(r"[=<>]", spec)[0].strip().lower()
        assert "<" in spec or "==" in spec, f"{spec} has no upper bound"
        assert name in locked, f"{name} is not in constraints.txt"


def _tracked_files() -> list[str]:
    listed = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=True)
    return listed.stdout.splitlines()


def test_no_file_contains_paths_of_one_machine():
    forbidden = re.compile(r"/(?:work|root|tmp/venv)/")
    for name in _tracked_files():
        path = ROOT / name
        if path.suffix in {".py", ".md", ".toml", ".yaml", ".txt"} and path.exists():
            assert not forbidden.search(path.read_text()), name


@pytest.mark.integration
def test_the_source_and_the_documentation_use_american_spelling():
    """These are the British forms that have crept in before. "Cancelled" is allowed, because asyncio spells it so."""
    british = r"(behavi|col|fav|hon|neighb)our|(judg|acknowledg)ement|(label|model)l(ed|ing)\b|licence"
    british += r"|(after|to)wards\b"
    command = ["git", "grep", "-niE", british, "--", "kvcluster", "apiserver", "benchmarks", "examples", "*.md"]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    lines = found.stdout.replace("model-labelled", "").splitlines()  # the fixed term for labels that a model has made
    assert ([line for line in lines if re.search(british, line, re.IGNORECASE)], found.stderr) == ([], "")


@pytest.mark.integration
def test_documentation_names_only_tests_that_exist():
    """docs/security.md says which test tries each protection."""
    named = set(re.findall(r"`(test_\w+)`", (ROOT / "docs/security.md").read_text()))
    found = {
        name for path in (ROOT / "tests").rglob("test_*.py") for name in re.findall(r"def (test_\w+)", path.read_text())
    }
    assert named and named <= found, named - found
