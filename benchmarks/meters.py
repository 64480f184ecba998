"""The two ways to measure the work of a process: its CPU time, or the instructions that it executes.

CPU time is what users pay, but on a shared host two equal runs often differ by more than 10 %. A count of instructions hardly
depends on the host's other work. It leaves out the kernel, and the time that a process waits for memory.

Processes under test import this module too, so it uses only the standard library.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

_NOT_COUNTING = "instrumentation is switched off"


class Meter(NamedTuple):
    """A way to measure work.

    Attributes:
        name: Its key in `METERS`.
        launcher: What has to precede the command of a process that is measured.
        read: Returns the sum of the work of running processes, by their IDs: seconds, or billions of instructions. The work of
            an operation is the difference between two readings.
        size_divisor: A case divides its numbers of objects and of operations by this.
    """

    name: str
    launcher: tuple[str, ...]
    read: Callable[[Iterable[int]], float]
    size_divisor: int


def cpu_s(pids: Iterable[int]) -> float:
    """Returns the CPU time of running processes, including their threads that have exited. Raises OSError."""
    # /proc counts in ticks of 10 ms, but the CPU clock of a process counts nanoseconds. Python lacks
    # clock_getcpuclockid(3), so this is the ID that it returns on Linux.
    return sum(time.clock_gettime((~pid << 3) | 2) for pid in pids)


def count_instructions(pids: Iterable[int]) -> float:
    """Returns the billions of instructions that processes have executed since the first call for each of them.

    Raises:
        RuntimeError: One of the processes does not run under callgrind, or callgrind has not responded.
    """
    instructions = 0
    for pid in pids:
        status = _control_callgrind("-e", pid)
        if _NOT_COUNTING in status:  # this is the first call
            _start_counting(pid)
            continue
        # Each thread that has run since the first call has a line such as "Th 1  36,182,170", also after its exit.
        thread_counts = re.findall(r"^ +Th *\d+ +([\d,]+)", status, re.MULTILINE)
        if not thread_counts:
            raise RuntimeError(f"the instructions of process {pid} cannot be counted: {status.strip()}")
        instructions += sum(int(count.replace(",", "")) for count in thread_counts)
    return instructions / 1e9


def _start_counting(pid: int) -> None:
    _control_callgrind("--instr=on", pid)  # it prints "OK." without checking the result
    if _NOT_COUNTING in _control_callgrind("-e", pid):
        raise RuntimeError(f"the instructions of process {pid} cannot be counted: {_NOT_COUNTING}")


def _control_callgrind(option: str, pid: int) -> str:
    command = ["callgrind_control", option, str(pid)]
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout


def require_valgrind() -> None:
    """Raises RuntimeError if a program that `INSTRUCTIONS` needs is missing."""
    for program in ("valgrind", "callgrind_control"):
        if shutil.which(program) is None:
            raise RuntimeError(f"{program} was not found. To count instructions, install the package valgrind")


CPU_TIME = Meter("CPU time", launcher=(), read=cpu_s, size_divisor=1)
INSTRUCTIONS = Meter(
    "instructions",
    launcher=(
        "env",
        "PYTHONHASHSEED=0",  # the collisions in dictionaries are then the same in each run
        "valgrind",
        "--quiet",
        "--tool=callgrind",
        "--callgrind-out-file=/dev/null",
        "--instr-atstart=no",  # a server would otherwise need a minute for its imports
    ),
    read=count_instructions,
    size_divisor=10,  # Python is about 50 times slower under callgrind; this keeps a run within a few minutes
)
METERS = {meter.name: meter for meter in (CPU_TIME, INSTRUCTIONS)}
