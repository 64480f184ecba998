"""The command of an application that is not installed. `make test-core` really deletes the applications."""

from __future__ import annotations

import sys

import pytest
from click.testing import CliRunner

from apiserver.cli.app import app


def test_the_command_names_the_missing_package(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setitem(sys.modules, "apiserver.dashboard", None)  # None makes an import of this name fail
    result = CliRunner().invoke(app, ["dashboard"])
    assert result.exit_code == 2
    assert result.stderr == (
        "apiserver: this command needs the package apiserver.dashboard, which is not part of this installation\n"
    )
