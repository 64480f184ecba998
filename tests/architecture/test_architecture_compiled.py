"""The compiled build: which modules it has, and that its wheel works without a compiler and without this checkout."""

from __future__ import annotations

import ast
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]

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


@pytest.mark.parametrize("table", ["COMPILED", "INTERPRETED"])
def test_setup_py_names_modules_that_exist(table: str):
    (value,) = (
        node.value
        for node in ast.parse((ROOT / "setup.py").read_text()).body
        if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == table
    )
    for directory, names in ast.literal_eval(value).items():
        for name in names.split():
            path = ROOT / directory / name
            assert path.is_dir() or path.with_suffix(".py").exists(), path


@pytest.mark.slow
def test_a_compiled_wheel_works_without_a_compiler(tmp_path: Path):
    wheels = list(ROOT.glob("build/fast/*.whl"))
    if not wheels:
        pytest.skip("make fast has built no wheel")
    subprocess.run([sys.executable, "-m", "venv", tmp_path / "venv"], check=True)
    binaries = tmp_path / "venv/bin"

    def run(binary: str, *arguments: object) -> str:
        command = [binaries / binary, *map(str, arguments)]
        return subprocess.run(
            command, cwd=tmp_path, env={"PATH": str(binaries)}, check=True, stdout=-1, text=True
        ).stdout

    run("pip", "install", "--quiet", "--only-binary", ":all:", "-c", ROOT / "constraints.txt", *wheels)
    assert " compiled " in run("kvcluster", "--version")
    run("python", "-c", SCRIPT, ROOT / "examples/web.yaml")
