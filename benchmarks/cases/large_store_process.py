"""A member for large_store.py, which appends the CPU time of its event loop's turns to a file, in milliseconds.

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

SAMPLE_S = 0.005
"""The time between two samples. A sample may include other turns of this much time."""


def sample_turns(file: TextIO, previous_s: float) -> None:
    now_s = time.thread_time()
    print(round((now_s - previous_s) * 1000), file=file, flush=True)
    asyncio.get_running_loop().call_later(SAMPLE_S, sample_turns, file, now_s)


def main() -> None:
    path, *arguments = sys.argv[1:]
    start = MemberServer.start

    async def start_and_sample(server: MemberServer) -> None:
        await start(server)
        sample_turns(file, time.thread_time())

    with open(path, "a") as file, patch.object(MemberServer, "start", start_and_sample):
        run(arguments)


if __name__ == "__main__":
    main()
