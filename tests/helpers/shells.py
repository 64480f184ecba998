"""The shells into which users paste commands."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

from tests.helpers.waiting import WAIT_S

SHELLS = {
    "sh": ["sh", "-e"],
    "bash": ["bash", "--norc", "--noediting", "-i", "-e"],
    "zsh": ["zsh", "--no-rcs", "--no-zle", "-i", "-e"],
}
"""Only an interactive bash expands `!`, and only an interactive zsh has no comments."""


def paste(
    shell: str, commands: str, directory: Path, environment: Mapping[str, str], wrapper: Sequence[str] = ()
) -> str:
    """Gives commands to a shell as its input, and returns their output. Each of them must succeed.

    `wrapper` is the beginning of a command that starts the shell.
    """
    if not shutil.which(shell):
        pytest.skip(f"{shell} is not installed")
    done = subprocess.run(
        [*wrapper, *SHELLS[shell]],
        input=f"{commands}\n",
        cwd=directory,
        env={**environment, "HISTFILE": ""},
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        start_new_session=True,  # an interactive shell would take over the terminal of pytest
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
