"""The compiled build: which modules it has, that it compiles, and that it works without a compiler and without this checkout."""

from __future__ import annotations

import ast
import os
import shutil
import subprocess
import sys
import sysconfig
from importlib.util import cache_from_source
from inspect import isfunction
from pathlib import Path
from typing import Any, get_type_hints

import orjson
import pytest

from apiserver.objects.protobuf.encoder import memoize
from tests.helpers.waiting import WAIT_S

ROOT = Path(__file__).resolve().parents[2]
CAN_COMPILE = shutil.which("cc") and Path(sysconfig.get_path("include"), "Python.h").exists()
SMALL_BUILD = {"kvcluster": "version lease"}
"""What CI compiles instead of COMPILED in setup.py. `make test-fast` compiles everything, and runs all tests on it."""
SAMPLE = "tests/kvcluster/lease/test_lessor.py"

SCRIPT = """
import sys
from apiserver import LocalCluster
from kvcluster import Cluster

with Cluster() as etcd:
    etcd.put("greeting", "hello")
with LocalCluster(nodes=1) as kube:
    kube.apply(sys.argv[1])
    kube.wait("deployment/web", "Available")
"""


def list_modules(table: str) -> set[Path]:
    """Returns the modules that a table of setup.py names."""
    (value,) = (
        node.value
        for node in ast.parse((ROOT / "setup.py").read_text()).body
        if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == table
    )
    paths = [ROOT / directory / name for directory, names in ast.literal_eval(value).items() for name in names.split()]
    return {module for path in paths for module in (path.rglob("*.py") if path.is_dir() else [path.with_suffix(".py")])}


@pytest.mark.parametrize("table", ["COMPILED", "INTERPRETED"])
def test_setup_py_names_modules_that_exist(table: str):
    assert [module for module in list_modules(table) if not module.exists()] == []


def test_no_compiled_module_has_a_coroutine():
    compiled = list_modules("COMPILED") - list_modules("INTERPRETED")
    assert [module for module in compiled if "async def" in module.read_text()] == []


def copy_bytecode(installed: Path) -> None:
    """Gives the installed modules the cached bytecode of this checkout, because compiling them again would take seconds."""
    for module in installed.glob("*/**/*.py"):
        original = ROOT / module.relative_to(installed)
        cached, copy = Path(cache_from_source(original)), Path(cache_from_source(module))
        if cached.exists():
            copy.parent.mkdir(exist_ok=True)
            shutil.copy(cached, copy)
            shutil.copystat(original, module)  # the bytecode is valid only for a source with this modification time


@pytest.mark.integration
@pytest.mark.skipif(not CAN_COMPILE, reason="needs a C compiler and the headers of Python")
def test_a_build_with_one_compiled_package_passes_its_tests(tmp_path: Path):
    """It is compiled without optimization, which takes the C compiler less time."""
    source, installed = tmp_path / "source", tmp_path / "installed"
    for package in ("kvcluster", "apiserver"):
        shutil.copytree(ROOT / package, source / package, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "README.md", "LICENSE", "NOTICE"):
        shutil.copy(ROOT / name, source)
    definitions, _, setup_call = (ROOT / "setup.py").read_text().rstrip().rpartition("\n")
    (source / "setup.py").write_text(f"{definitions}\nCOMPILED = {SMALL_BUILD!r}\n{setup_call}\n")

    def run_python(*arguments: str | Path, **variables: str) -> str:
        done = subprocess.run([sys.executable, *arguments], cwd=tmp_path, env=variables, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    offline = ["--no-index", "--no-deps", "--no-build-isolation"]
    compiler = {
        "PATH": os.environ["PATH"],
        "KVCLUSTER_COMPILE": "1",
        "MYPYC_OPT_LEVEL": "0",
    }
    run_python("-m", "pip", "install", *offline, "--no-compile", "--target", installed, source, **compiler)
    shutil.rmtree(source)
    assert list(installed.glob("kvcluster/lease/lessor.*.so"))
    copy_bytecode(installed)

    without_compiler = {"PATH": "", "PYTHONPATH": str(installed)}
    assert " compiled " in run_python("-m", "kvcluster", "--version", **without_compiler)
    run_python("-c", SCRIPT, ROOT / "examples/web.yaml", **without_compiler)

    pytest_command = ["-m", "pytest", "-p", "no:cacheprovider", "--basetemp", tmp_path / "sample", ROOT / SAMPLE]
    search_path = os.pathsep.join([str(installed), str(ROOT)])
    run_python(*pytest_command, PYTHONPATH=search_path, KVCLUSTER_TEST_WAIT_S=str(WAIT_S))


@pytest.mark.skipif(not isfunction(memoize), reason="the compiled function checks its argument itself")
def test_a_memoized_encoder_is_declared_to_accept_a_pair():
    """Compiled code raises TypeError for an argument that contradicts its annotation, and mypy cannot see this call.

    OpenAPI in protobuf memoizes each response together with its status code.
    """
    encode = memoize(orjson.dumps)
    assert encode(("200", {})) == b'["200",{}]'
    assert get_type_hints(encode)["value"] is Any
