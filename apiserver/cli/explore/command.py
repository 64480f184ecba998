"""Runs `apiserver explore`."""

from __future__ import annotations

import os
import re
import traceback
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any

from apiserver.cli.clients import KNOWN_ERRORS
from apiserver.cli.exit_codes import NOT_RUN
from apiserver.cli.explore.formats import FORMATS, PLAN_FORMATS
from apiserver.cli.running import fail, parse_variable
from apiserver.client import ManifestError
from apiserver.explore.rbac import format_roles
from apiserver.explore.reporting.claims import explain_outcome, find_outcome
from apiserver.explore.results import ExplorationError, ExplorationInterrupted
from apiserver.explore.steps import read_scenario
from apiserver.features import KubernetesVersion
from apiserver.testing.local import LocalCluster
from kvcluster.cli.running import UsageError
from kvcluster.support.configuration.settings import parse_duration, split_list
from kvcluster.support.files.result_files import write_result
from kvcluster.support.sockets.listening import raise_open_files_limit
from kvcluster.support.terminal import echo, log_to_terminal


def run_explore(
    steps: Path | None,
    setup: Sequence[Path],
    *,
    nodes: int,
    controllers: str,
    version: KubernetesVersion,
    env: Sequence[str],
    output: str,
    rbac: Path | None,
    budget: str | None,
    shard: str | None,
    list_only: bool,
    **options: Any,
) -> int:
    """Runs an exploration and prints its result. Returns the exit code.

    Args:
        setup: The manifests that exist before each run.
        controllers: The built-in controllers to run, separated by commas.
        env: The values of `--env`.
        output: A key of FORMATS.
        rbac: The file to write the roles to.
        budget: The value of `--budget`.
        shard: The value of `--shard`.
        list_only: Whether to print the plan, and inject no fault.
        **options: The other arguments of `LocalCluster.explore`.
    """
    log_to_terminal("ERROR")
    raise_open_files_limit()
    try:
        if steps is None and options["samples"] is None:
            raise UsageError("expected --sample, --steps, or both")
        scenario, variables = None if steps is None else read_scenario(steps), dict(map(parse_variable, env))
        budget_s = None if budget is None else parse_duration("budget", budget)
        options |= {"env": variables, "budget_s": budget_s, "shard": _parse_shard(shard), "list_only": list_only}
        if list_only and (rbac is not None or output not in PLAN_FORMATS):
            raise UsageError("--list injects no fault, so it cannot be combined with --rbac or --output junit")
        if rbac is not None:
            _check_rbac_path(rbac)
        # The report has the failures of the simulation. They must not become a traceback if a test runs this command.
        cluster = LocalCluster(
            nodes=nodes, version=version, install=setup, controllers=split_list(controllers), strict_simulation=False
        )
        with cluster as kube:
            try:
                exploration = kube.explore(scenario, check=False, **options)
            except (ExplorationInterrupted, ExplorationError) as stopped:
                if stopped.exploration is None:
                    raise
                exploration, list_only = stopped.exploration, False
            # Before the cluster stops: a CI system sends SIGKILL a few seconds after its first signal.
            echo((PLAN_FORMATS if list_only else FORMATS)[output](exploration), flush=True)
        if list_only:
            return 0
        exit_code = find_outcome(exploration).exit_code
        if reason := explain_outcome(exploration):
            return fail(reason, exit_code)
        if rbac is not None:
            write_result(rbac, format_roles(exploration))
    except (*KNOWN_ERRORS, ManifestError, ExplorationError, ValueError) as error:
        return fail(str(error), NOT_RUN)
    except Exception:  # unexpected, so print the traceback; exit code 1 would mean an alarm
        traceback.print_exc()
        return NOT_RUN
    return exit_code


def _parse_shard(text: str | None) -> tuple[int, int] | None:
    if text is None:
        return None
    match = re.fullmatch(r"([0-9]+)/([0-9]+)", text)
    if match is None or not 1 <= int(match[1]) <= int(match[2]):
        raise UsageError(f"--shard {text}: expected a number from 1 and the number of shards, such as 2/4")
    return int(match[1]), int(match[2])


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
