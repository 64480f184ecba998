"""Runs the commands of this project: as processes, as a user does, or in the process of the test."""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, chdir, contextmanager
from pathlib import Path

from click.testing import CliRunner, Result

from apiserver.cli.app import app
from tests.helpers.processes import run_process

ROOT = Path(__file__).resolve().parents[3]


def strip_waiting_notice(output: str) -> str:
    """Removes the line that a command prints if the host is so busy that the API server needs over a second."""
    return re.sub(r"\Aapiserver: the API server does not respond; waiting .*\n", "", output)


def build_environment(home: Path) -> dict[str, str]:
    return {"PATH": os.environ["PATH"], "HOME": str(home), "PYTHONPATH": str(ROOT), "COLUMNS": "160"}


async def start(
    directory: Path, *arguments: str, module: str = "apiserver", **variables: str
) -> asyncio.subprocess.Process:
    """Starts `python -m module arguments…` in `directory`, which is also the user's home, with these environment variables."""
    return await asyncio.create_subprocess_exec(
        sys.executable, "-m", module, *arguments, cwd=directory, env=build_environment(directory) | variables,
        stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
    )  # fmt: skip


def spawn(directory: Path, *arguments: str) -> AbstractContextManager[subprocess.Popen[str]]:
    """Like `start`, for a synchronous test. The process is killed at the end of the block."""
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    command = [sys.executable, "-m", "apiserver", *arguments]
    return run_process(command, cwd=directory, env=build_environment(directory), text=True, **pipes)


def run(directory: Path, *arguments: str) -> tuple[int, str, str]:
    """Runs `apiserver arguments…` as a process, and returns its exit code, output and errors."""
    with spawn(directory, *arguments) as process:
        out, err = process.communicate()
    return process.returncode, out, err


def invoke(directory: Path, *arguments: str) -> Result:
    """Runs `apiserver arguments…` in this process, which saves up to a second. The test must be synchronous.

    A successful `up --detach` needs `run`, because it passes `sys.argv` on to the process of the cluster.
    """
    variables = {**dict.fromkeys(os.environ), **build_environment(directory)}
    with chdir(directory), logging_to_stderr():
        return CliRunner(env=variables).invoke(app, arguments, catch_exceptions=False)


@contextmanager
def logging_to_stderr() -> Iterator[None]:
    """Removes pytest's handlers, with which a command would not set up its own, and its log would be missing in its errors.

    The garbage of earlier tests is not collected meanwhile, because asyncio would log their abandoned tasks there too.
    """
    handlers, level = logging.root.handlers, logging.root.level
    logging.root.handlers = []
    gc.freeze()
    try:
        yield
    finally:
        gc.unfreeze()
        logging.root.handlers = handlers
        logging.root.setLevel(level)
