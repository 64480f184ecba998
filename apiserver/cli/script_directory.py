"""The last step of `apiserver envtest` and `apiserver kind`, which both print a directory of shell scripts."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from apiserver.cli.running import fail
from apiserver.envtest.assets import write_scripts
from kvcluster.support.files.own_dir import UnsafePathError
from kvcluster.support.terminal import echo


def write_and_print(directory: Path, scripts: Mapping[str, str]) -> int:
    """Writes the scripts, given by file name, and prints the directory. Returns the command's exit code."""
    try:
        write_scripts(directory, scripts)
    except UnsafePathError as error:  # it names the ways out
        return fail(f"cannot write to {directory}: {error}", 1)
    except OSError as error:
        return fail(f"cannot write to {directory}: {error.strerror}; choose another directory with --bin-dir", 1)
    echo(str(directory))
    return 0
