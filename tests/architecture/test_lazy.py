"""Lazy imports are used only where they are safe, and the packages need no files on disk."""

from __future__ import annotations

import ast
import importlib
import os
import pkgutil
import re
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.helpers.repetitions import integration_if
from tests.helpers.waiting import WAIT_S

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = (ROOT / "kvcluster", ROOT / "apiserver")
SOURCES = {path: path.read_text() for package in PACKAGES for path in sorted(package.rglob("*.py"))}
LAZY = [path for path, source in SOURCES.items() if "\nlazy " in source]
EXPORTING = [path for path in LAZY if path.name == "__init__.py"]
API_REFERENCE = "".join(map(Path.read_text, sorted(ROOT.glob("docs/api/*.md"))))
PUBLIC_MODULES = re.findall(r"^::: (\S+)", API_REFERENCE, re.MULTILINE)

USE_BOTH_PACKAGES = """
import apiserver, kvcluster

assert ".zip" in apiserver.__file__ and ".zip" in kvcluster.__file__
with apiserver.LocalCluster(nodes=0, authorization="RBAC") as kube:
    kube.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}}")
    assert kube.get("clusterrole/cluster-admin")
"""


def list_lazy_imports(path: Path) -> list[tuple[str, str]]:
    """Returns the module and the name of each `lazy from MODULE import NAME`."""
    statements = [statement for statement in ast.parse(SOURCES[path]).body if isinstance(statement, ast.ImportFrom)]
    return [
        (statement.module, alias.name) for statement in statements if statement.is_lazy for alias in statement.names
    ]


def test_only_commands_and_exports_of_packages_are_lazy():
    """freezegun resolves every lazy import of every module that a user's test has loaded, and so does pytest in a plugin.

    mypyc makes them eager. No package's `__init__.py` and no command is compiled.
    """
    assert [path for path in LAZY if path not in EXPORTING and path.relative_to(ROOT).parts[1] != "cli"] == []


def test_no_name_of_another_library_is_imported_lazily():
    """If `lazy from m import f` is first used inside `mock.patch("m.f")`, it keeps the mock. `lazy import m` does not."""
    modules = {module for path in LAZY for module, _ in list_lazy_imports(path)}
    assert {module.partition(".")[0] for module in modules} == {"apiserver", "kvcluster"}


@pytest.mark.integration
def test_a_cluster_runs_from_a_zip_file(tmp_path: Path):
    with zipfile.PyZipFile(tmp_path / "packages.zip", "w") as archive:
        for package in PACKAGES:
            archive.writepy(package)  # the cached bytecode, so that the test compiles nothing
            for path in package.rglob("*"):
                if path.is_file() and path.suffix not in (".py", ".pyc"):
                    archive.write(path, path.relative_to(ROOT))
    environment = {**os.environ, "PYTHONPATH": archive.filename}
    subprocess.run([sys.executable, "-c", USE_BOTH_PACKAGES], cwd=tmp_path, env=environment, check=True, timeout=WAIT_S)


@pytest.mark.parametrize("path", EXPORTING, ids=lambda path: str(path.parent.relative_to(ROOT)))
def test_no_submodule_hides_a_lazy_export(path: Path):
    """Importing a submodule sets an attribute of its package, which replaces a lazy import of that name."""
    package = ".".join(path.parent.relative_to(ROOT).parts)
    names = {name for module, name in list_lazy_imports(path) if module != package}
    assert not names & {module.name for module in pkgutil.iter_modules([str(path.parent)])}


# `make test-core` deletes the applications, and runs no integration tests.
@pytest.mark.parametrize(
    "name", integration_if(lambda name: name in ("kvcluster.bench", "apiserver.explore"), PUBLIC_MODULES)
)
def test_dir_and_help_show_the_names_of_a_public_module(name: str):
    module = importlib.import_module(name)
    if name.endswith(".pytest_plugin"):  # pytest finds the hooks with `dir`
        assert set(module.__all__) <= set(dir(module))
    else:
        assert set(module.__all__) == set(dir(module))
