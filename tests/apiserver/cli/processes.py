"""Starts the commands of this project as processes, as a user does."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]


def strip_waiting_notice(output: str) -> str:
    """Removes the line that a command prints if the host is so busy that the API server needs over a second."""
    return re.sub(r"\Aapiserver: the API server does not respond; waiting .*\n", "", output)


async def start(
    directory: Path, *arguments: str, module: str = "apiserver", **variables: str
) -> asyncio.subprocess.Process:
    """Starts `python -m module arguments…` in `directory`, which is also the user's home, with these environment variables."""
    environment = {"PATH": os.environ["PATH"], "HOME": str(directory), "PYTHONPATH": str(ROOT), "COLUMNS": "160"}
    return await asyncio.create_subprocess_exec(
        sys.executable, "-m", module, *arguments, cwd=directory, env=environment | variables,
        stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE,
    )  # fmt: skip
