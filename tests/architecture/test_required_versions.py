"""With an older Python or Node.js, or without a build of orjson, the first commands say what they need."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tools.host_node import NoNodeError, find_node

ROOT = Path(__file__).resolve().parents[2]
NEEDS_PYTHON = "kvcluster needs Python 3.15 or newer"


def write_program(path: Path, script: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return path


def write_old_python(path: Path) -> Path:
    """Writes a Python that reports the version 3.14. It runs `-c CODE`, or a file."""
    code = (
        "import pathlib, sys; sys.version_info = (3, 14, 0); "
        'exec(sys.argv[2] if sys.argv[1] == "-c" else pathlib.Path(sys.argv[1]).read_text())'
    )
    return write_program(path, f"exec '{sys.executable}' -c '{code}' \"$@\"")


def make(directory: Path, *arguments: str) -> list[str]:
    """Runs make with our Makefile, which must fail. Returns the lines of stderr, except for that of make itself."""
    for name in ("Makefile", "pyproject.toml", "constraints.txt"):
        shutil.copy(ROOT / name, directory)
    done = subprocess.run(
        ["make", *arguments], cwd=directory, env={"PATH": os.environ["PATH"]}, capture_output=True, text=True
    )
    assert done.returncode == 2, done.stdout
    return [line for line in done.stderr.splitlines() if not line.startswith("make: ***")]


@pytest.mark.parametrize("target", ["up", "test", "fast", "dist"])
def test_make_names_the_python_that_it_needs(tmp_path: Path, target: str):
    (sentence,) = make(tmp_path, target, f"PYTHON={write_old_python(tmp_path / 'python3')}")
    assert sentence.startswith(NEEDS_PYTHON) and sentence.endswith(f"run `make {target} PYTHON=python3.15`.")
    assert not (tmp_path / ".venv").exists()


def test_make_says_the_same_without_any_python(tmp_path: Path):
    (sentence,) = make(tmp_path, "up", f"PYTHON={tmp_path / 'missing'}")
    assert sentence.startswith(NEEDS_PYTHON)


def test_make_does_not_use_an_environment_of_an_older_python(tmp_path: Path):
    write_old_python(tmp_path / ".venv/bin/python")
    write_program(tmp_path / ".venv/bin/pip", "exit 0")
    (sentence,) = make(tmp_path, "up", f"PYTHON={sys.executable}")
    assert sentence.startswith(NEEDS_PYTHON) and sentence.endswith("run `make clean && make up PYTHON=python3.15`.")


@pytest.mark.parametrize(
    "program", ["tools/binaries/__main__.py", pytest.param("setup.py", marks=pytest.mark.integration)]
)
def test_the_programs_of_the_installation_name_the_python_that_they_need(tmp_path: Path, program: str):
    done = subprocess.run([write_old_python(tmp_path / "python3"), ROOT / program], capture_output=True, text=True)
    assert done.returncode == 1
    assert done.stderr.startswith(NEEDS_PYTHON) and done.stderr.count("\n") == 1


def test_a_failed_installation_says_what_orjson_needs(tmp_path: Path):
    write_program(tmp_path / ".venv/bin/python", 'test "$1" = -c')  # it is new enough, but `-m pip` fails
    write_program(tmp_path / ".venv/bin/pip", "exit 0")
    (advice,) = make(tmp_path, "up")
    assert "orjson" in advice and "glibc 2.39" in advice and "Rust" in advice


@pytest.mark.parametrize(
    ("script", "reason"),
    [(None, "is not on the PATH"), ("echo v24.19.0", "is Node.js v24.19.0"), ("exit 1", "does not report a version")],
)
def test_an_unfit_node_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str | None, reason: str):
    if script:
        write_program(tmp_path / "node", script)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(NoNodeError, match=f"{reason}.*install Node.js 26 or newer"):
        find_node()


@pytest.mark.parametrize("version", ["v26.0.0", "v100.1.0"])
def test_a_new_node_is_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: str):
    node = write_program(tmp_path / "node", f"echo {version}")
    monkeypatch.setenv("PATH", str(tmp_path))
    assert find_node() == str(node)
