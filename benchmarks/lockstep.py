"""Runs two commits at the same time, so that the host's changes of speed affect both alike.

    one core        the servers of both commits, between which the kernel switches every few milliseconds
    other cores     the clients

Each reading of the meter waits for the same reading on the other side, so both sides begin each phase together.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor

from benchmarks.case import Case, Figures, Side
from benchmarks.meters import CPU_TIME, Meter, cpu_s


def measure_in_lockstep(case: Case, sides: Mapping[str, Side]) -> dict[str, Figures]:
    """Returns the figures of each side. If one side fails, the other stops at its next reading, and the error is raised."""
    server_core, *client_cores = sorted(os.sched_getaffinity(0))
    barrier = threading.Barrier(len(sides))

    def measure(side: Side) -> Figures:
        meter = _build_meter(server_core, barrier)
        try:
            if client_cores:
                os.sched_setaffinity(0, client_cores)  # on Linux, only for this thread and the processes that it starts
            return case.measure(side._replace(meter=meter))
        except BaseException:
            barrier.abort()
            raise

    with ThreadPoolExecutor(len(sides)) as threads:
        runs = {name: threads.submit(measure, side) for name, side in sides.items()}
    for run in runs.values():
        error = run.exception()
        if error is not None and not isinstance(error, threading.BrokenBarrierError):
            raise error
    return {name: run.result() for name, run in runs.items()}


def _build_meter(core: int, barrier: threading.Barrier) -> Meter:
    """Returns the meter of one side. It leaves out what the servers do in the background while they wait for the other side."""
    waiting_cpu_s = 0.0

    def read(pids: Iterable[int]) -> float:
        nonlocal waiting_cpu_s
        pids = list(pids)
        before_s = cpu_s(pids)
        reading_s = before_s - waiting_cpu_s
        barrier.wait()
        waiting_cpu_s += cpu_s(pids) - before_s
        return reading_s

    return CPU_TIME._replace(launcher=("taskset", "--cpu-list", str(core)), read=read)
