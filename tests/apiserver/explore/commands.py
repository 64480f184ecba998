"""Runs `apiserver explore` in the process of the test, where it can use a recording."""

from __future__ import annotations

from contextlib import chdir
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from apiserver.cli.app import app
from apiserver.cli.explore import command


def run_explore(directory: Path, *arguments: str) -> Result:
    """Runs the command in a directory. The logging of this process stays as it is."""
    with chdir(directory), pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(command, "log_to_terminal", lambda level: None)
        return CliRunner().invoke(app, ["explore", *arguments])
