"""Runs invalid commands without a process of their own, whose start would take half a second of CPU time."""

from __future__ import annotations

import gc
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from kvcluster import cli

RunInvalid = Callable[..., str]


class Output(NamedTuple):
    """Exit code, standard output and standard error of a command."""

    code: int
    out: str
    err: str


@pytest.fixture
def run_invalid(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> RunInvalid:
    """`run_invalid("up", "--members", "0")` checks that the command exits with code 2, and returns its standard error."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(gc, "disable", lambda: None)  # `serve` would disable it for all later tests

    def run(*arguments: str) -> str:
        with pytest.raises(SystemExit) as exit:
            cli.run(list(arguments))
        assert exit.value.code == 2
        return capsys.readouterr().err

    return run
