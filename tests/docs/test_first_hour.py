"""What a new user types first works in a fresh copy of the repository: the commands of README.md, then the tutorial."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs.test_snippets import PAGES, list_test_files
from tests.helpers.shells import paste

ROOT = Path(__file__).resolve().parents[2]
FENCED = re.compile(r"^```.*?^```", re.M | re.S)


def list_commands(page: Path) -> list[str]:
    """Returns the blocks of indented lines, outside fenced code."""
    return re.findall(r"(?:^    .+\n)+", FENCED.sub("", page.read_text()), re.M)


def test_the_readme_installs_with_pip_before_its_two_make_commands():
    install, _, up, _, test = list_commands(ROOT / "README.md")
    assert "pip install ." in install
    assert (up.strip(), test.strip()) == ("make up", "make test")


def copy_repository(directory: Path) -> Path:
    """Copies the tracked files, without .venv and other results of earlier commands."""
    listed = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=True)
    for name in listed.stdout.splitlines():
        if (ROOT / name).exists():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, directory / name)
    return directory


def clean_environment(home: Path) -> dict[str, str]:
    """Nothing of the caller's shell, except where pip finds packages, and Rust, which the README asks for on older systems."""
    home.mkdir()
    path = f"{Path(sys.base_prefix) / 'bin'}:/usr/bin:/bin"
    environment = {name: text for name, text in os.environ.items() if name.startswith("PIP_")}
    if cargo := shutil.which("cargo"):
        path += f":{Path(cargo).parent}"
        environment["CARGO_HOME"] = os.environ.get("CARGO_HOME", str(Path.home() / ".cargo"))
        environment["RUSTUP_HOME"] = os.environ.get("RUSTUP_HOME", str(Path.home() / ".rustup"))
    return {"PATH": path, "HOME": str(home), **environment}


def test_an_environment_without_pip_is_made_again(tmp_path: Path):
    """Debian's python3 leaves one behind if the package python3-venv is missing."""
    (tmp_path / ".venv/bin").mkdir(parents=True)
    (tmp_path / ".venv/bin/python").symlink_to(sys.executable)
    for name in ("Makefile", "pyproject.toml", "constraints.txt"):
        shutil.copy(ROOT / name, tmp_path)
    environment = clean_environment(tmp_path / "home")  # not that of `make PYTHON=… test`
    planned = subprocess.run(
        ["make", "--dry-run", "up"], cwd=tmp_path, env=environment, capture_output=True, text=True, check=True
    )
    assert "python3 -m venv .venv" in planned.stdout


def test_no_page_installs_the_project_from_pypi():
    """It is not there."""
    assert [page.name for page in PAGES if re.search(r"pip install (?!\./)\S*kvcluster", page.read_text())] == []


def check_cluster_of_the_readme(clone: Path, environment: dict[str, str]) -> None:
    up, in_another_terminal = list_commands(ROOT / "README.md")[2:4]
    with subprocess.Popen(
        ["sh", "-ec", up], cwd=clone, env=environment, stdout=subprocess.PIPE, text=True, start_new_session=True
    ) as cluster:
        try:
            assert cluster.stdout is not None
            assert any(line.startswith("Ctrl-C") for line in cluster.stdout), "make up has failed"
            printed = paste("zsh", in_another_terminal, clone, environment)
        finally:
            os.killpg(cluster.pid, signal.SIGINT)
    assert printed.count("Running") == printed.count("/registry/pods/default/web-") == 3


@pytest.mark.integration
def test_the_cluster_of_the_readme_works(tmp_path_factory: pytest.TempPathFactory):
    """With the environment of this test run, so that `make up` has nothing to install."""
    clone = tmp_path_factory.mktemp("a b")  # short: the README's command needs the store's Unix socket in the clone
    for name in ("Makefile", "pyproject.toml", "constraints.txt", "examples"):
        (clone / name).symlink_to(ROOT / name)
    (clone / ".venv").mkdir()
    (clone / ".venv/bin").symlink_to(Path(sys.executable).parent)
    for stamp in (".installed-project", ".installed"):
        (clone / ".venv" / stamp).touch()
    check_cluster_of_the_readme(clone, clean_environment(clone / "home"))


@pytest.mark.third_party  # it downloads kubectl, etcdctl and all libraries, for three environments
@pytest.mark.timeout(1800)
def test_readme_and_tutorial_work_from_the_top(tmp_path_factory: pytest.TempPathFactory):
    tmp_path = tmp_path_factory.mktemp("new")
    clone = copy_repository(tmp_path / "kvcluster")
    environment = clean_environment(tmp_path / "home")
    check_cluster_of_the_readme(clone, environment)

    for page in (clone / "README.md", clone / "docs/testing.md"):
        install = list_commands(page)[0]
        for name, code in list_test_files()[page.stem].items():
            (tmp_path / name).write_text(code)
        subprocess.run(["sh", "-ec", f"{install}\nmv ../test_*.py .\npytest"], cwd=clone, env=environment, check=True)
