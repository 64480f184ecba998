"""A load test keeps its result and deletes its keys, whatever happens to its output."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from kvcluster import AsyncCluster, connect
from tests.helpers.waiting import WAIT_S

HANGUPS = """
import asyncio, signal, sys
from kvcluster.cli.running import run_command

async def send(number):
    # Signals are handled in order, so SIGUSR1 shows that the first one was handled.
    is_handled = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, is_handled.set)
    signal.raise_signal(number)
    signal.raise_signal(signal.SIGUSR1)
    await is_handled.wait()

async def command():
    try:
        await send(signal.SIGHUP)
        print("kept running")
    except asyncio.CancelledError:
        await send(signal.SIGHUP)
        print("cleaned up")
    return 0

signal.signal(signal.SIGHUP, getattr(signal, sys.argv[1]))
run_command(command, stop_s=600)
"""
MAIN = "import signal; signal.signal(signal.SIGHUP, signal.SIG_DFL); from kvcluster.cli import main; main()"
"""The command line with SIGHUP enabled, because these tests may run under `nohup`."""


@pytest.mark.parametrize(("handler", "expected"), [("SIG_DFL", "cleaned up"), ("SIG_IGN", "kept running")])
def test_hangups_stop_a_command_once_unless_they_are_ignored(handler: str, expected: str):
    output = subprocess.check_output([sys.executable, "-c", HANGUPS, handler], text=True, timeout=WAIT_S)
    assert output.strip() == expected


@pytest.mark.parametrize(("ending", "code"), [("hangup", 129), ("closed pipe", 141), ("ascii", 0)])
async def test_the_result_is_written_and_the_keys_are_deleted(tmp_path: Path, ending: str, code: int):
    file = tmp_path / "result.json"
    reader, writer = os.openpty() if ending == "hangup" else os.pipe()
    length = "--duration=600" if ending == "hangup" else "--total=5"
    async with AsyncCluster(members=1) as cluster, await connect([url := await cluster.listen()]) as client:
        flags = [f"--endpoints={url}", f"--json={file}", "--warm-up=0", "--delete"]
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-u", "-c", MAIN, "bench", "put", length, *flags),
            env={**os.environ, "PYTHONIOENCODING": "ascii"},
            stdout=writer,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )
        os.close(writer)
        with os.fdopen(reader, "rb") as output:
            async with asyncio.timeout(WAIT_S):
                if ending != "ascii":
                    output.close()
                if ending == "hangup":
                    await process.stderr.readuntil(b" done")
                    os.killpg(process.pid, signal.SIGHUP)
                await process.communicate()
        assert process.returncode == code
        assert not (await client.range(b"bench/", b"bench0")).kvs
    assert json.loads(file.read_text())["generator"]["workers"] == 1
