"""Runs `apiserver explore`."""

from __future__ import annotations

import os
import signal
import traceback
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any

from apiserver.cli.clients import KNOWN_ERRORS
from apiserver.cli.explore.formats import FORMATS
from apiserver.cli.manifest_check import INVALID, NOT_RUN
from apiserver.cli.running import fail
from apiserver.client import ManifestError
from apiserver.explore.rbac import format_roles
from apiserver.explore.results import ExplorationError
from apiserver.explore.steps import read_scenario
from apiserver.features import KubernetesVersion
from apiserver.testing.sync import LocalCluster
from kvcluster.cli.running import UsageError
from kvcluster.configuration.settings import split_list
from kvcluster.process.listening import raise_open_files_limit
from kvcluster.terminal import echo, log_to_terminal

INTERRUPTED = 128 + signal.SIGINT


def run_explore(
    steps: Path,
    setup: Sequence[Path],
    *,
    nodes: int,
    controllers: str,
    version: KubernetesVersion,
    env: Sequence[str],
    output: str,
    rbac: Path | None,
    **options: Any,
) -> int:
    """Runs an exploration and prints its result. Returns the exit code: 0, INVALID for alarms, NOT_RUN or INTERRUPTED.

    Args:
        setup: The manifests that exist before each run.
        controllers: The built-in controllers to run, separated by commas.
        env: The values of `--env`.
        output: A key of FORMATS.
        rbac: The file to write the roles to.
        **options: The other arguments of `LocalCluster.explore`.
    """
    log_to_terminal("ERROR")
    raise_open_files_limit()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        scenario, variables = read_scenario(steps), dict(map(_parse_variable, env))
        if rbac is not None:
            _check_rbac_path(rbac)
        with LocalCluster(nodes=nodes, version=version, apply=setup, controllers=split_list(controllers)) as kube:
            exploration = kube.explore(scenario, env=variables, check=False, **options)
        echo(FORMATS[output](exploration), flush=True)
        if rbac is not None:
            rbac.write_text(format_roles(exploration))
    except KeyboardInterrupt:
        return fail("interrupted", INTERRUPTED)
    except (*KNOWN_ERRORS, ManifestError, ExplorationError, ValueError) as error:
        return fail(str(error), NOT_RUN)
    except Exception:  # unexpected, so print the traceback; exit code 1 would mean an alarm
        traceback.print_exc()
        return NOT_RUN
    return INVALID if exploration.alarms else 0


def _check_rbac_path(path: Path) -> None:
    """Raises UsageError if the roles could not be written after the exploration. It changes no file."""
    if path.is_dir() or not path.parent.is_dir():
        raise UsageError(f"--rbac {path}: expected a file in an existing directory")
    if not path.exists():
        try:
            TemporaryFile(dir=path.parent).close()
        except OSError:
            raise UsageError(f"--rbac {path}: the directory is not writable") from None
    elif not os.access(path, os.W_OK):
        raise UsageError(f"--rbac {path}: the file is not writable")


def _parse_variable(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not name or not equals:
        raise UsageError("--env: expected NAME=VALUE")
    return name, value
