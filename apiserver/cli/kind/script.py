"""`apiserver kind`: writes a directory with the script `kind`, and prints its path."""

from __future__ import annotations

import os
from pathlib import Path

from apiserver.cli.running import fail
from apiserver.cli.script_directory import write_and_print
from apiserver.envtest.assets import build_python_script, choose_directory, default_parent
from kvcluster.cluster.processes.state import default_state_dir
from kvcluster.support.process.interpreter import python_command


def run_kind(parent: Path | None) -> int:
    """Writes the script below `parent` and returns the exit code."""
    if os.name != "posix":
        return fail("kind: the stand-in is a shell script, which needs Linux or macOS; on Windows, use WSL", 1)
    # The script names the state directory, so a suite that changes HOME still finds its clusters, as it does with Docker.
    state_dir = (default_state_dir() / "kind").absolute()
    scripts = {"kind": build_python_script(python_command("apiserver.cli.kind", str(state_dir)))}
    directory = choose_directory(parent or default_parent("kind"), "kind", scripts)
    return write_and_print(directory, scripts)
