"""Which entries of the user's home directory are hidden from pods."""

import os
from pathlib import Path

import pytest

from apiserver.sandbox.home_dir import inspect_home


@pytest.fixture
def home(tmp_path: Path, monkeypatch) -> Path:
    home = tmp_path / "home"
    home.mkdir()
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("PATH", "/usr/bin")
    monkeypatch.chdir(home)
    return home


def create(home: Path, names: str) -> None:
    for name in names.split():
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).touch()


def find_hidden(home: Path) -> set[str]:
    return {os.path.relpath(path, home) for path in inspect_home().hidden if path.startswith(str(home.parent))}


def test_credentials_are_hidden_and_tools_are_not(home: Path):
    create(home, ".ssh/id .npmrc .gitconfig .config/gh/hosts .config/mise/config .pyenv/version code/.env")
    create(home, ".cargo/bin/cargo .cargo/credentials.toml")
    assert find_hidden(home) == {".ssh", ".npmrc", ".gitconfig", ".config/gh", ".cargo/credentials.toml"}


def test_the_working_directory_and_the_path_stay_visible(home: Path, monkeypatch):
    create(home, ".work/shop/main.py .work/notes .tool/bin/tool .tool/token .python/bin/python3 .ssh/id")
    create(home, ".envs/web/pyvenv.cfg .envs/web/lib/flask.py .envs/web/bin/flask .envs/other/pyvenv.cfg")
    (home / ".envs/web/bin/python3").symlink_to(home / ".python/bin/python3")
    monkeypatch.chdir(home / ".work/shop")
    monkeypatch.setenv("PATH", f"{home}/.tool/bin:{home}/.envs/web/bin:{home}:{home}/.ssh/missing:")
    assert find_hidden(home) == {".work/notes", ".tool/token", ".envs/other", ".ssh"}


def test_symlinks_hide_the_users_files_but_not_those_of_the_system(home: Path):
    create(home, "../disk/aws/credentials dotfiles/netrc dotfiles/readme")
    targets = {".aws": "../disk/aws", ".netrc": "dotfiles/netrc", ".history": "/dev/null", ".system": "/usr"}
    for name, target in {**targets, ".tmp": "/tmp", ".self": ".", ".loop": ".loop", ".broken": "missing"}.items():
        (home / name).symlink_to(target)
    assert find_hidden(home) == {"../disk/aws", "dotfiles/netrc"}
    assert not {"/dev/null", "/usr", "/usr/lib", "/tmp"} & set(inspect_home().hidden)
