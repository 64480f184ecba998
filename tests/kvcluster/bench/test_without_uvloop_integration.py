"""The load tester and its worker processes also run where uvloop is not installed."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path

from kvcluster import AsyncCluster
from tests.helpers.waiting import WAIT_S


async def test_a_run_with_two_workers_needs_no_uvloop(tmp_path: Path):
    # This module comes before the installed one, also in the workers.
    (tmp_path / "uvloop.py").write_text("raise ModuleNotFoundError(\"No module named 'uvloop'\")")
    environment = {**os.environ, "PYTHONPATH": str(tmp_path)}
    result_file = tmp_path / "result.json"
    flags = ["--workers=2", "--clients=2", "--conns=2", "--total=100", "--warm-up=0", f"--json={result_file}"]
    async with AsyncCluster(members=1) as cluster:
        url = await cluster.listen()
        command = [sys.executable, "-m", "kvcluster", "bench", "put", f"--endpoints={url}", *flags]
        run = await asyncio.to_thread(
            subprocess.run, command, env=environment, capture_output=True, text=True, timeout=WAIT_S
        )
    assert run.returncode == 0, run.stderr
    assert json.loads(result_file.read_text())["operations"] == 100
