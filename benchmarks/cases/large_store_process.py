"""A member for large_store.py, which appends the CPU time and the wall time of each turn to a file, in milliseconds.

    python large_store_process.py FILE serve FLAGS

The CPU time of the thread includes garbage collection, and leaves out the other work of the host.
"""

from __future__ import annotations

import asyncio
import sys
import time
from typing import TextIO
from unittest.mock import patch

from kvcluster.cli import run
from kvcluster.server import MemberServer

SAMPLE_S = 0.01
"""The time between two samples. A sample may include other turns of this much time."""


def sample_turns(file: TextIO, previous_cpu_s: float, previous_wall_s: float) -> None:
    cpu_s, wall_s = time.thread_time(), time.monotonic()
    file.write(f"{(cpu_s - previous_cpu_s) * 1000:.0f} {(wall_s - previous_wall_s) * 1000:.0f}\n")
    file.flush()
    asyncio.get_running_loop().call_later(SAMPLE_S, sample_turns, file, cpu_s, wall_s)


def main() -> None:
    path, *arguments = sys.argv[1:]
    start = MemberServer.start

    async def start_and_sample(server: MemberServer) -> None:
        await start(server)
        sample_turns(file, time.thread_time(), time.monotonic())

    with open(path, "a") as file, patch.object(MemberServer, "start", start_and_sample):
        run(arguments)


if __name__ == "__main__":
    main()
