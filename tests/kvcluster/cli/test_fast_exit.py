"""Fast exit: exit code, output and atexit functions work as usual, but objects are not finalized."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys

import pytest

from kvcluster.cli.running import run_command
from tests.helpers.repetitions import integration_after, integration_after_rows
from tests.helpers.waiting import WAIT_S

SCRIPT = """
import atexit, sys
from kvcluster.support.process.fast_exit import fast_exit

class Record:
    def __del__(self): print("freed")

with fast_exit():
    kept = Record()
    atexit.register(print, "registered")
    print("printed", end=" ")
    {end}
"""


@pytest.mark.parametrize(
    ("end", "code", "error"),
    integration_after_rows(
        1,
        [
            ("pass", 0, ""),
            ("sys.exit()", 0, ""),
            ("sys.exit(3)", 3, ""),
            ("sys.exit('no')", 1, "no"),
            ("raise KeyboardInterrupt", -signal.SIGINT, ""),
            ("1 / 0", 1, "ZeroDivisionError"),
        ],
    ),
)
def test_a_fast_exit_keeps_exit_code_output_and_atexit_functions(end: str, code: int, error: str):
    command = [sys.executable, "-c", SCRIPT.format(end=end)]
    run = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert (run.returncode, run.stdout) == (code, "printed registered\n")
    assert error in run.stderr if error else not run.stderr


@pytest.mark.parametrize("lines", integration_after(1, [1, 100_000]))
def test_a_command_with_a_closed_stdout_exits_without_a_message(lines: int):
    script = f"""
import sys
from kvcluster.cli.running import run_command
from kvcluster.support.process.fast_exit import fast_exit

async def command():
    sys.stdin.read()
    for _ in range({lines}):
        print("line")
    return 0

with fast_exit():
    sys.exit(run_command(command, OSError))
"""
    command = [sys.executable, "-c", script]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as run:
        run.stdout.close()
        run.stdin.close()
        assert run.stderr.read() == b""
        assert run.wait(WAIT_S) == 128 + signal.SIGPIPE


@pytest.mark.integration
def test_an_error_is_reported_although_stdout_is_closed():
    """An example is a server that was started with `| head -1`, and whose disk fails later."""
    script = """
import sys
from kvcluster.cli.running import run_command
from kvcluster.support.process.fast_exit import fast_exit

async def command():
    print("ready", flush=True)
    sys.stdin.read()
    raise OSError("the disk has failed")

with fast_exit():
    sys.exit(run_command(command, OSError))
"""
    command = [sys.executable, "-c", script]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as run:
        assert run.stdout.readline() == b"ready\n"
        run.stdout.close()
        run.stdin.close()
        assert run.stderr.read() == b"kvcluster: the disk has failed\n"
        assert run.wait(WAIT_S) == 1


def test_a_command_that_cancels_itself_raises_the_error():
    async def command() -> int:
        asyncio.current_task().cancel()
        await asyncio.sleep(0)
        return 0

    with pytest.raises(asyncio.CancelledError):
        run_command(command)
