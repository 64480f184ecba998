"""tools/binaries, which `make up` and `make test` run: where it takes kubectl from. The binaries are small scripts."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = Path(__file__).resolve().parents[2] / "tools" / "binaries"


def write_binary(path: Path, *lines: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("\n".join(["#!/bin/sh", *lines]))
    path.chmod(0o755)
    return path


@pytest.fixture
def environment(tmp_path: Path) -> Path:
    """A virtual environment without pip, so that nothing can be downloaded."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", str(tmp_path / "venv")], check=True)
    return tmp_path / "venv"


def install(environment: Path, *directories: Path, name: str = "kubectl") -> subprocess.CompletedProcess[str]:
    """directories: the PATH, besides that of the environment and of the system's basic binaries."""
    path = os.pathsep.join(map(str, [environment / "bin", *directories]))
    command = [environment / "bin" / "python", SCRIPT, name]
    return subprocess.run(command, env={"PATH": path}, capture_output=True, text=True)


def test_the_first_binary_that_is_new_enough_is_taken_from_the_path(environment: Path, tmp_path: Path):
    for version in ("1.33.9", "1.34.0", "1.40.1"):
        write_binary(tmp_path / version / "kubectl", f"echo Client Version: v{version}")
    done = install(environment, tmp_path / "1.33.9", tmp_path / "1.34.0", tmp_path / "1.40.1")
    assert (done.returncode, done.stderr) == (0, "")
    assert (environment / "bin" / "kubectl").readlink() == tmp_path / "1.34.0" / "kubectl"
    assert install(environment, tmp_path / "1.40.1").returncode == 0, "the second installation failed"
    assert (environment / "bin" / "kubectl").readlink() == tmp_path / "1.40.1" / "kubectl"


@pytest.mark.integration
@pytest.mark.parametrize("tool", ["micromamba", "conda", "pixi"])
def test_otherwise_it_comes_from_conda_forge(environment: Path, tmp_path: Path, tool: str):
    write_binary(tmp_path / "bin" / "kubectl", "echo Client Version: v1.33.0")
    write_binary(tmp_path / "bin" / tool, f'echo "$@" > {tmp_path}/arguments')
    done = install(environment, tmp_path / "bin")
    assert done.returncode == 0, done.stderr
    arguments = (tmp_path / "arguments").read_text()
    assert "-c conda-forge kubernetes-client>=1.34" in arguments
    binary = environment / "binaries" / "kubernetes-client" / "bin" / "kubectl"
    assert (environment / "bin" / "kubectl").readlink() == binary
    write_binary(binary)
    write_binary(tmp_path / "bin" / "etcdctl", "echo etcdctl version: 3.5.0")
    assert install(environment, tmp_path / "bin", name="etcdctl").returncode == 0
    assert binary.exists(), "the next binary has replaced the first one"


def test_a_binary_that_cannot_be_installed_is_named(environment: Path):
    done = install(environment)
    assert done.returncode == 1
    assert "kubectl could not be installed. To try again: " in done.stderr
    assert not (environment / "bin" / "kubectl").exists()
